//! The verbs and object kinds used in grants, and the limits of teams.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The error returned for an unknown verb or kind.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown {what} {text:?}: expected one of {known}")]
pub struct UnknownTerm {
    what: &'static str,
    text: String,
    known: String,
}

macro_rules! string_enum {
    ($(#[$about:meta])* $name:ident, $what:literal: $($variant:ident = $word:literal, $meaning:literal;)+) => {
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema)]
        pub enum $name {
            $(#[doc = $meaning] #[serde(rename = $word)] $variant,)+
        }

        impl $name {
            /// All variants, in declaration order.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// Returns the keyword used in grants.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $word,)+ }
            }

            /// Returns a description for the documentation.
            pub const fn meaning(self) -> &'static str {
                match self { $(Self::$variant => $meaning,)+ }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl FromStr for $name {
            type Err = UnknownTerm;

            /// Parses the keyword in its singular or plural form.
            fn from_str(text: &str) -> Result<Self, UnknownTerm> {
                let is = |word: &str| text == word || text.strip_suffix('s') == Some(word);
                Self::ALL.iter().copied().find(|one| is(one.as_str())).ok_or_else(|| UnknownTerm {
                    what: $what,
                    text: text.to_owned(),
                    known: [$($word),+].join(", "),
                })
            }
        }
    };
}

string_enum! {
    /// An action that a grant can allow.
    Verb, "verb":
    Read = "read", "list or inspect objects; follow events and statistics; pull from the registry";
    Logs = "logs", "read container output";
    Operate = "operate", "start, stop, restart, kill or pause a container; scale or move a service; run a job; drain a node";
    Exec = "exec", "run commands in a container, attach to its input, or copy its files; export or commit a container; share a container's namespaces or volumes";
    Use = "use", "use an object in a container or service; save or push an image; back up a volume";
    Create = "create", "create an object; pull, build or tag an image; push to the registry";
    Update = "update", "update, rename or connect an object";
    Delete = "delete", "remove or prune objects";
}

string_enum! {
    /// A kind of object or privilege that a grant can cover.
    Kind, "kind":
    Container = "container", "containers, including task containers";
    Service = "service", "services, functions and their tasks";
    Job = "job", "jobs and their runs";
    Volume = "volume", "volumes";
    Network = "network", "networks";
    Secret = "secret", "secrets; their data can never be read";
    Config = "config", "configs, including their data";
    Image = "image", "local images and builds";
    Route = "route", "hostnames and middleware names of HTTP routes, which teams can share";
    Repository = "repository", "repositories in the built-in registry";
    Node = "node", "cluster nodes";
    Setting = "setting", "QoS classes, quotas, maintenance windows, silences, HTTP ingress certificates";
    System = "system", "data that spans all teams: metrics, history, alerts, disk usage, garbage collection";
    Fault = "fault", "fault injection";
    Plugin = "plugin", "plugins";
    Audit = "audit", "the audit log";
    Socket = "socket", "scoped sockets";
    Rights = "rights", "users, groups, roles, providers, and other users' tokens";
    Swarm = "swarm", "join tokens, cluster keys, the cluster store, store backups, and migration from Docker";
    Privileged = "privileged", "`--privileged` and other options that weaken container isolation";
    Capability = "capability", "capabilities added with `--cap-add`. Use `name=` to select a capability, such as `NET_ADMIN`";
    Device = "device", "devices added with `--device` or `--gpus`. Use `name=` to select a device path, a CDI name or `gpu`";
    HostMount = "host-mount", "mounts of host paths. Use `name=` to select a path. The `read` verb allows a read-only mount";
    HostNetwork = "host-network", "the host network, as well as any network or log driver that can access the host network";
}

string_enum! {
    /// Something of which a team can have only so much.
    Limit, "limit":
    Tasks = "tasks", "tasks that the team's services and jobs can have at once, pending ones included";
    Objects = "objects", "services, applications, secrets, configs and other objects of each kind in the cluster, and standalone containers and volumes on each node";
    Networks = "networks", "networks in the cluster, and local ones on each node";
    SecretBytes = "secret-bytes", "bytes of secrets and configs in the cluster, and in the containers on each node";
    Connections = "connections", "API connections of each member on each node, including watches and log streams";
}

impl Kind {
    /// Returns whether this is a workload kind, meaning that its objects belong to teams. A grant without
    /// `kind=` applies to all workload kinds.
    pub fn is_workload(self) -> bool {
        self <= Self::Repository
    }

    /// Returns whether a permission on this kind could be escalated to root access.
    pub fn grants_host_access(self) -> bool {
        self >= Self::Rights
    }

    /// Returns whether a `read` grant without `kind=` also covers this non-workload kind.
    pub(crate) fn is_shown(self) -> bool {
        matches!(self, Self::Node | Self::Setting | Self::System)
    }

    /// Returns the verbs that apply to this kind.
    pub fn verbs(self) -> &'static [Verb] {
        use Verb::{Create, Delete, Logs, Operate, Read, Update, Use};
        match self {
            Self::Container => &[Read, Logs, Operate, Verb::Exec, Create, Update, Delete],
            Self::Service | Self::Job => &[Read, Logs, Operate, Create, Update, Delete],
            Self::Volume | Self::Network => &[Read, Use, Create, Delete],
            Self::Secret | Self::Config | Self::Image | Self::Plugin | Self::Socket => {
                &[Read, Use, Create, Update, Delete]
            }
            Self::Repository => &[Read, Create, Delete],
            Self::Node => &[Read, Operate, Update, Delete],
            Self::Setting | Self::Rights => &[Read, Create, Update, Delete],
            Self::System => &[Read, Delete],
            Self::Fault => &[Read, Operate, Create, Delete],
            Self::Audit => &[Read],
            Self::Swarm => &[Read, Update],
            Self::HostMount => &[Read, Use],
            Self::Route | Self::Privileged | Self::Capability | Self::Device | Self::HostNetwork => &[Use],
        }
    }
}
