//! The detailed reasons that some variants of [`Cause`](super::Cause) contain.

use super::Limit;

/// Why a template has no value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// `${` that does not begin a variable.
    #[error("{0:?} is not a variable; write $$ for a dollar sign")]
    Syntax(String),
    /// `${A?}` or `${A:?}`, and the variable has no value.
    #[error("the variable {name} is required{}{reason}", if reason.is_empty() { "" } else { ": " })]
    Required {
        /// The variable's name.
        name: String,
        /// The message behind the question mark.
        reason: String,
    },
    /// The value would be too large, or is nested too deeply.
    #[error("{0}")]
    Limit(#[from] Limit),
}

/// What is wrong with a line of an environment file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidEnvLine {
    /// This name contains a space.
    #[error("the name {0:?} has a space")]
    SpaceInName(String),
    /// A name contains this character.
    #[error("{0:?} cannot be in a variable's name")]
    CharacterInName(char),
    /// This name in a file of the `raw` format is empty or contains whitespace.
    #[error("{0:?} cannot be a variable's name")]
    RawName(String),
    /// A quoted value has no closing quote.
    #[error("a quote is not closed")]
    UnclosedQuote,
    /// The variables in a value cannot be interpolated.
    #[error(transparent)]
    Template(#[from] TemplateError),
    /// An inherited value is too large.
    #[error(transparent)]
    Limit(#[from] Limit),
}

/// What is wrong with the short form of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPort {
    /// Another word behind the slash.
    #[error("has a protocol other than tcp, udp and sctp")]
    Protocol,
    /// The host's address.
    #[error("has an invalid IP address")]
    Address,
    /// The last number.
    #[error("has no valid container port")]
    Target,
    /// The number before the last one.
    #[error("has no valid host port")]
    Published,
    /// Two ranges that cannot be matched.
    #[error("has ranges of different lengths")]
    Lengths,
}

/// What is wrong with the short form of a mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMount {
    /// No text at all.
    #[error("is empty")]
    Empty,
    /// Nothing between two colons.
    #[error("has nothing between two colons")]
    Part,
    /// More than source, target and options.
    #[error("has too many colons")]
    Colons,
}

/// Keys whose values do not fit each other.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Contradiction {
    /// An old key and a new one say different things.
    #[error("the value differs from that of {0}")]
    Differs(&'static str),
    /// A container name for several containers.
    #[error("only one container can have this name, but the service has several")]
    Several,
    /// Two services with one container name.
    #[error("the service {0} has the same container name")]
    ContainerName(String),
    /// An image that is needed for a build, of a service that has none.
    #[error("the service {0} is not built")]
    NotBuilt(String),
    /// An image that would not run.
    #[error("the service's platform {0} is not among those of its build")]
    Platform(String),
    /// Two mounts in one place.
    #[error("{target} is already mounted by {other}")]
    Mounted {
        /// The path in the container.
        target: String,
        /// The key of the first mount.
        other: String,
    },
}
