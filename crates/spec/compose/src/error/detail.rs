//! Detailed error reasons carried by some [`Cause`](super::Cause) variants.

use super::Limit;

/// Error from variable interpolation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// `${` is not followed by a valid variable expression.
    #[error("invalid interpolation {0:?}; write $$ for a literal dollar sign")]
    Syntax(String),
    /// A required variable (`${A?}` or `${A:?}`) has no value.
    #[error("the variable {name} is required{}{reason}", if reason.is_empty() { "" } else { ": " })]
    Required {
        /// The variable's name.
        name: String,
        /// The custom message after the question mark.
        reason: String,
    },
    /// The value would be too large, or is nested too deeply.
    #[error("{0}")]
    Limit(#[from] Limit),
}

/// Error in a line of an environment file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidEnvLine {
    /// A variable name contains a space.
    #[error("variable name {0:?} contains a space")]
    SpaceInName(String),
    /// A variable name contains an invalid character.
    #[error("invalid character {0:?} in variable name")]
    CharacterInName(char),
    /// A variable name in a `raw` file is empty or contains whitespace.
    #[error("invalid variable name {0:?}")]
    RawName(String),
    /// A quoted value has no closing quote.
    #[error("unterminated quoted value")]
    UnclosedQuote,
    /// The variables in a value cannot be interpolated.
    #[error(transparent)]
    Template(#[from] TemplateError),
    /// A value taken from the surrounding environment exceeds the size limit.
    #[error(transparent)]
    Limit(#[from] Limit),
}

/// Error in the short syntax of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPort {
    /// The protocol suffix is unknown.
    #[error("has an invalid protocol: expected tcp, udp or sctp")]
    Protocol,
    /// The host IP address is invalid.
    #[error("has an invalid IP address")]
    Address,
    /// The container port is missing or invalid.
    #[error("has no valid container port")]
    Target,
    /// The host port is invalid.
    #[error("has no valid host port")]
    Published,
    /// The host and container port ranges differ in length.
    #[error("has host and container port ranges of different lengths")]
    Lengths,
}

/// Error in the short syntax of a mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMount {
    /// The string is empty.
    #[error("is empty")]
    Empty,
    /// A colon-separated section is empty.
    #[error("has an empty section between colons")]
    Part,
    /// The mount has too many colons to match `SOURCE:TARGET:OPTIONS`.
    #[error("has too many colons")]
    Colons,
}

/// A conflict between two settings.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Contradiction {
    /// A service-level key disagrees with its `deploy` equivalent.
    #[error("conflicts with the value of {0}")]
    Differs(&'static str),
    /// `container_name` is set on a service with multiple replicas.
    #[error("cannot be set on a service with more than one replica")]
    Several,
    /// Two services have the same `container_name`.
    #[error("the service {0} has the same container name")]
    ContainerName(String),
    /// An additional build context refers to a service without a `build` section.
    #[error("the service {0} has no build section")]
    NotBuilt(String),
    /// The service's `platform` is missing from `build.platforms`.
    #[error("must include the service's platform {0}")]
    Platform(String),
    /// A job and a service have the same name.
    #[error("a job and a service cannot have the same name")]
    JobAndService,
    /// A job has a key that only services can have.
    #[error("this key applies only to services, not to jobs")]
    NotInJob,
    /// A service depends on a job.
    #[error("a service cannot depend on a job. To run something before the service starts, use pre_start")]
    DependsOnJob,
    /// A job has several schedules.
    #[error("a job can have only one schedule")]
    SeveralSchedules,
    /// Two mounts have the same target.
    #[error("{target} is already mounted by {other}")]
    Mounted {
        /// The path in the container.
        target: String,
        /// The key of the first mount.
        other: String,
    },
}
