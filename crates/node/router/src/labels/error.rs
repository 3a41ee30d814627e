//! The errors in the routing labels of a service.

use crate::auth::UsersError;
use crate::forward_auth::AddressError;
use crate::rate::InvalidLimit;
use crate::rule::RuleError;

/// Why a label, a route or a middleware is invalid. It is reported as a warning of the service.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LabelError {
    #[error("{value:?} is no {expected}")]
    Value { value: String, expected: &'static str },
    #[error("{option} {value:?} is no {expected}")]
    OptionValue { option: String, value: String, expected: &'static str },
    #[error("headers.{0} is no value of a header")]
    HeaderValue(String),
    #[error("{0:?} is neither http nor h2c")]
    Scheme(String),
    #[error("{0:?} is neither true nor the name of a cookie")]
    Sticky(String),
    #[error("{0:?} is none of auto, only, off, both")]
    TlsMode(String),
    #[error("{0} is not supported")]
    Unsupported(String),
    #[error("{kind}.{option} is not supported")]
    UnsupportedOption { kind: String, option: String },
    #[error("{kind} needs {option}")]
    MissingOption { kind: String, option: String },
    #[error("entry point {0} is not known: there are web (port 80) and websecure (port 443)")]
    UnknownEntryPoint(String),
    #[error("rule {text}")]
    Rule { text: String, source: RuleError },

    #[error("middleware {name}")]
    Middleware { name: String, source: Box<LabelError> },
    #[error("middleware {0} is defined by no service")]
    UndefinedMiddleware(String),
    #[error("{first} and {second} define middleware {name} differently")]
    ConflictingMiddleware { name: String, first: String, second: String },
    #[error("the chains of middleware {name} have no end, or more than {limit} links")]
    ChainTooLong { name: String, limit: usize },

    #[error("service {0} is defined by no service")]
    UndefinedService(String),
    #[error("it does not say which of the services it leads to")]
    AmbiguousService,
    #[error("{option} of service {service} is not supported")]
    UnsupportedServiceOption { service: String, option: String },
    #[error(
        "{option} of service {service} is not supported: give each service the same rule and a loadbalancer.server.weight"
    )]
    WeightedService { service: String, option: String },
    #[error("containers can't be asked by {0}: use http or h2c")]
    ServerScheme(String),

    #[error("it has no rule")]
    NoTcpRule,
    #[error("only HostSNI(`…`) is supported, not {0}")]
    TcpRule(String),
    #[error("without TLS there is no name to tell connections apart: publish the port")]
    TcpWithoutTls,
    #[error("the label traefik.tcp.services.{0}.loadbalancer.server.port is missing")]
    NoTcpPort(String),

    /// A regular expression or a subnet outside a rule.
    #[error(transparent)]
    Matcher(#[from] RuleError),
    #[error(transparent)]
    Users(#[from] UsersError),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Limit(#[from] InvalidLimit),
}

impl LabelError {
    pub fn value(value: &str, expected: &'static str) -> Self {
        Self::Value { value: value.to_owned(), expected }
    }

    pub fn option_value(option: &str, value: &str, expected: &'static str) -> Self {
        Self::OptionValue { option: option.to_owned(), value: value.to_owned(), expected }
    }

    pub fn unsupported_option(kind: &str, option: &str) -> Self {
        Self::UnsupportedOption { kind: kind.to_owned(), option: option.to_owned() }
    }
}
