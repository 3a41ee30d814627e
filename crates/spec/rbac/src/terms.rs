//! The words of which rights are made: a verb, and a kind of thing.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A text that is no verb, or no kind.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is no {what}: expected one of {known}")]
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
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// Its word in grants.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $word,)+ }
            }

            /// What it stands for, for documents.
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

            /// The plural is understood, too.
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
    /// What somebody does.
    Verb, "verb":
    Read = "read", "list, inspect, follow events and statistics; pull from the registry";
    Logs = "logs", "read what a program writes";
    Operate = "operate", "start, stop, restart, kill, pause; scale or move a service; run a job; drain a node";
    Exec = "exec", "get inside: exec, attach with input, copy files, export, commit, share its namespaces or volumes";
    Use = "use", "give it to a container or a service; save or push an image; back a volume up";
    Create = "create", "make a new one; pull, build or name an image; push to the registry";
    Update = "update", "change, rename or connect it";
    Delete = "delete", "remove or prune it";
}

string_enum! {
    /// The kinds of things.
    Kind, "kind":
    Container = "container", "containers, also those of tasks";
    Service = "service", "services and functions, with their tasks";
    Job = "job", "jobs, with their runs";
    Volume = "volume", "volumes";
    Network = "network", "networks";
    Secret = "secret", "secrets; nobody reads their data";
    Config = "config", "configs, with their data";
    Image = "image", "the images of a node, and builds";
    Repository = "repository", "the repositories of Gantry's own registry";
    Node = "node", "the nodes of the cluster";
    Setting = "setting", "classes, quotas, maintenance windows, silences, certificates of the front door";
    System = "system", "what shows all teams at once: metrics, history, alerts, disk use, the collector";
    Fault = "fault", "faults on purpose";
    Plugin = "plugin", "plug-ins";
    Audit = "audit", "the audit log";
    Socket = "socket", "scoped sockets";
    Rights = "rights", "users, groups, roles, providers, and the tokens of others";
    Swarm = "swarm", "join tokens, keys, the store with its backups, the migration from Docker";
    Privileged = "privileged", "`--privileged`, and all else that loosens a container's confinement";
    Capability = "capability", "`--cap-add`; the name is that of the capability: `NET_ADMIN`";
    Device = "device", "`--device` and `--gpus`; the name is a path, a CDI name or `gpu`";
    HostMount = "host-mount", "paths of the host; the name is the path, and `read` allows a read-only mount";
    HostNetwork = "host-network", "the host's network, and networks or log drivers that reach into it";
}

impl Kind {
    /// Whether teams have things of this kind. A grant without `kind=` is about these.
    pub fn is_workload(self) -> bool {
        self <= Self::Repository
    }

    /// Whether a right of this kind may make its holder root.
    pub fn grants_host_access(self) -> bool {
        self >= Self::Rights
    }

    /// Whether a grant without `kind=` may read it, too.
    pub(crate) fn is_shown(self) -> bool {
        matches!(self, Self::Node | Self::Setting | Self::System)
    }

    /// The verbs that something asks for with this kind.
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
            Self::Privileged | Self::Capability | Self::Device | Self::HostNetwork => &[Use],
        }
    }
}
