//! The permissions that endpoints require.

use gantry_rbac::{Kind, Verb};

/// The permission check that runs before a handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    /// No check. Any authenticated client may call the endpoint.
    Nothing,
    /// The handler checks permissions itself, and the request is audited.
    Handler,
    /// Requires the verb on the resource named in the path.
    On(Verb, ResourceParam),
    /// Requires at least one grant for the verb on this resource kind. A grant that covers only some
    /// resources is enough. The handler must therefore filter its results or make further checks.
    Any(Verb, Kind),
    /// Requires the verb on all resources of the kind.
    All(Verb, Kind),
    /// Requires all permissions.
    Everything,
}

/// The type of resource that the first path parameter identifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum ResourceParam {
    Container,
    /// An exec instance, authorized through its container.
    Exec,
    Volume,
    Network,
    Service,
    /// A task, authorized through its service.
    Task,
    Job,
    Secret,
    Config,
}

impl ResourceParam {
    /// Returns the default RBAC kind for this type of resource.
    pub fn kind(self) -> Kind {
        match self {
            Self::Container | Self::Exec => Kind::Container,
            Self::Volume => Kind::Volume,
            Self::Network => Kind::Network,
            Self::Service | Self::Task => Kind::Service,
            Self::Job => Kind::Job,
            Self::Secret => Kind::Secret,
            Self::Config => Kind::Config,
        }
    }
}
