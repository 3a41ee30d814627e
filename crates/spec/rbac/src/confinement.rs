//! Limits for code that the user who deploys it has not written. They apply in addition to that user's
//! permissions.

use crate::{Kind, Operation, Verb};
use gantry_model::reference::Reference;
use gantry_model::service::LABEL_STACK;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::Path;

/// The host paths that a branch may mount read-only.
const BRANCH_MOUNTS: [&str; 4] = ["/etc/localtime", "/etc/timezone", "/etc/ssl/certs", "/usr/share"];
/// The capabilities that a branch may add, which databases ask for.
const BRANCH_CAPABILITIES: [&str; 2] = ["IPC_LOCK", "SYS_NICE"];

/// The registries that a fork may name. Any other name could be a private address, which a node would connect
/// to.
const PUBLIC_REGISTRIES: [&str; 8] = [
    "docker.io",
    "gcr.io",
    "ghcr.io",
    "mcr.microsoft.com",
    "public.ecr.aws",
    "quay.io",
    "registry.gitlab.com",
    "registry.k8s.io",
];

/// Where confined code comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Level {
    /// A branch of the repository, whose preview must not reach production by mistake.
    Branch,
    /// A pull request from a fork, which is untrusted.
    Fork,
    /// A template from a catalog, which is untrusted.
    Template,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Branch => "a preview",
            Self::Fork => "a pull request from a fork",
            Self::Template => "a template",
        })
    }
}

/// Keeps everything that a client writes inside one application.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confinement {
    /// Where the code comes from.
    pub level: Level,
    /// The name of the application.
    pub application: String,
    /// The domain of a preview's hostnames.
    pub domain: String,
    /// The names of the secrets, configs and add-ons of other applications that a branch may use, and of the
    /// registries that a fork may use. For a template, the [`host_access`] that an administrator has allowed.
    pub allowed: Vec<String>,
    /// The add-ons that were created for this preview.
    pub addons: Vec<String>,
}

/// Returns the name under which an administrator can allow a template this operation, such as
/// `host-mount=/etc/localtime:ro`. Returns `None` unless the operation is access to the host, and for one
/// without a name, which stands for all of its kind.
pub fn host_access(Operation { verb, kind, name, .. }: &Operation<'_>) -> Option<String> {
    use Kind::{Capability, Device, HostMount, HostNetwork, Privileged};
    let mode = match (kind, verb) {
        (HostMount, Verb::Read) => ":ro",
        (HostMount, _) => ":rw",
        _ => "",
    };
    (matches!(kind, HostMount | HostNetwork | Capability | Device | Privileged) && !name.is_empty())
        .then(|| format!("{kind}={name}{mode}"))
}

impl Confinement {
    /// Returns whether a name has the prefix of the application's objects.
    pub fn is_own_name(&self, name: &str) -> bool {
        name.strip_prefix(&self.application).is_some_and(|rest| rest.starts_with(['_', '-']))
    }

    /// Returns whether the application may refer to an object, or have access to the host.
    pub fn allows(&self, operation: &Operation<'_>) -> bool {
        let (name, is_branch) = (operation.name, self.level == Level::Branch);
        let owner = operation.labels.get(LABEL_STACK);
        let is_allowed = |name: &str| is_branch && self.allowed.iter().any(|it| it == name);
        // A service is bound to an add-on by its network, and its URL or a part of that.
        let is_binding = |suffix| {
            name.strip_suffix(suffix)
                .is_some_and(|name| is_allowed(name) || self.addons.iter().any(|it| it == name))
        };
        if let Some(access) = host_access(operation).filter(|_| self.level == Level::Template) {
            return self.allowed.contains(&access);
        }
        match operation.kind {
            Kind::Image if self.level == Level::Fork => Reference::parse(name).ok().is_none_or(|image| {
                PUBLIC_REGISTRIES.contains(&image.domain())
                    || self.allowed.iter().any(|it| it == image.domain())
            }),
            Kind::Image => true,
            // A volume may be on another node, or not exist yet.
            Kind::Volume => self.is_own_name(name) && owner.is_none_or(|it| *it == self.application),
            Kind::Service | Kind::Job => owner == Some(&self.application) && self.is_own_name(name),
            Kind::Network => owner == Some(&self.application) || is_binding("_default"),
            Kind::Secret => {
                owner == Some(&self.application)
                    || is_allowed(name)
                    || ["_url", "_user", "_password"].into_iter().any(is_binding)
            }
            Kind::Config => owner == Some(&self.application) || is_allowed(name),
            // Any other path could have production's data, or a socket.
            Kind::HostMount => {
                let is_listed = BRANCH_MOUNTS.iter().any(|dir| Path::new(name).starts_with(dir));
                is_branch && operation.verb == Verb::Read && is_listed && !name.contains("..")
            }
            Kind::Capability => is_branch && BRANCH_CAPABILITIES.contains(&name),
            Kind::HostNetwork => is_branch && name == "download",
            Kind::Container
            | Kind::Route
            | Kind::Repository
            | Kind::Node
            | Kind::Setting
            | Kind::System
            | Kind::Fault
            | Kind::Plugin
            | Kind::Audit
            | Kind::Socket
            | Kind::Rights
            | Kind::Swarm
            | Kind::Privileged
            | Kind::Device => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_gets_exactly_the_access_to_the_host_that_was_allowed() {
        let confinement = Confinement {
            level: Level::Template,
            application: "app".into(),
            domain: String::new(),
            allowed: ["host-mount=/srv:ro", "host-mount=:rw", "capability=NET_ADMIN", "secret=key"]
                .map(str::to_owned)
                .into(),
            addons: Vec::new(),
        };
        for (verb, kind, name, expected) in [
            (Verb::Read, Kind::HostMount, "/srv", true),
            (Verb::Use, Kind::HostMount, "/srv", false),
            (Verb::Use, Kind::HostMount, "", false),
            (Verb::Use, Kind::HostMount, "/srv:ro", false),
            (Verb::Read, Kind::HostMount, "/srv/other", false),
            (Verb::Use, Kind::Capability, "NET_ADMIN", true),
            (Verb::Use, Kind::Capability, "SYS_ADMIN", false),
            (Verb::Use, Kind::Secret, "key", false),
        ] {
            assert_eq!(confinement.allows(&Operation::named(verb, kind, name)), expected, "{kind} {name}");
        }
    }

    #[test]
    fn only_a_branch_gets_anything_outside_its_application() {
        for (verb, kind, name, owner, expected) in [
            (Verb::Use, Kind::Secret, "app_key", "app", [true; 3]),
            (Verb::Use, Kind::Secret, "app_key", "", [false; 3]),
            (Verb::Use, Kind::Secret, "key", "", [true, false, false]),
            (Verb::Use, Kind::Secret, "db_url", "db", [true, false, false]),
            (Verb::Use, Kind::Secret, "db_password", "db", [true, false, false]),
            (Verb::Use, Kind::Secret, "db_internal", "db", [false; 3]),
            (Verb::Use, Kind::Network, "db_default", "db", [true, false, false]),
            (Verb::Use, Kind::Secret, "own_url", "own", [true; 3]),
            (Verb::Use, Kind::Secret, "own_internal", "own", [false; 3]),
            (Verb::Use, Kind::Network, "shop_default", "shop", [false; 3]),
            (Verb::Use, Kind::Volume, "app_data", "", [true; 3]),
            (Verb::Use, Kind::Volume, "apple_data", "", [false; 3]),
            (Verb::Read, Kind::HostMount, "/usr/share/zoneinfo", "app", [true, false, false]),
            (Verb::Use, Kind::HostMount, "/usr/share/zoneinfo", "app", [false; 3]),
            (Verb::Read, Kind::HostMount, "/usr/shared", "app", [false; 3]),
            (Verb::Use, Kind::Capability, "IPC_LOCK", "app", [true, false, false]),
            (Verb::Use, Kind::Capability, "SYS_ADMIN", "app", [false; 3]),
            (Verb::Use, Kind::Image, "nginx:1", "", [true; 3]),
            (Verb::Use, Kind::Image, "registry.test/web", "", [true; 3]),
            (Verb::Create, Kind::Image, "192.0.2.1:8080/web", "", [true, false, true]),
            (Verb::Use, Kind::HostNetwork, "host", "app", [false; 3]),
        ] {
            let labels =
                (!owner.is_empty()).then(|| (LABEL_STACK.to_owned(), owner.to_owned())).into_iter().collect();
            let allows = |level| {
                let allowed = vec!["key".to_owned(), "db".to_owned(), "registry.test".to_owned()];
                let confinement = Confinement {
                    level,
                    application: "app".into(),
                    domain: String::new(),
                    allowed,
                    addons: vec!["own".into()],
                };
                confinement.allows(&Operation::new(verb, kind, name, &labels))
            };
            assert_eq!([Level::Branch, Level::Fork, Level::Template].map(allows), expected, "{kind} {name}");
        }
    }
}
