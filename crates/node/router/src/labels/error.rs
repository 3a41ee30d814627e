//! Errors in a service's routing labels.

use crate::auth::UsersError;
use crate::forward_auth::AddressError;
use crate::rate::InvalidLimit;
use crate::rule::RuleError;

/// An invalid label, route or middleware, reported as a service warning.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LabelError {
    #[error("{value:?} is not a valid {expected}")]
    Value { value: String, expected: &'static str },
    #[error("{option} {value:?} is not a valid {expected}")]
    OptionValue { option: String, value: String, expected: &'static str },
    #[error("headers.{0} is not a valid header value")]
    HeaderValue(String),
    #[error("invalid scheme {0:?}: expected http, https or h2c")]
    Scheme(String),
    #[error("expected one or more certificates in PEM format")]
    BackendCa,
    #[error("invalid value {0:?}: expected true or a cookie name")]
    Sticky(String),
    #[error("invalid TLS mode {0:?}: expected auto, only, off or both")]
    TlsMode(String),
    #[error("{0} is not supported")]
    Unsupported(String),
    #[error("{kind}.{option} is not supported")]
    UnsupportedOption { kind: String, option: String },
    #[error("{kind} requires {option}")]
    MissingOption { kind: String, option: String },
    #[error("unknown entry point {name}: expected {expected}. To add a name, use `gantry ingress update`")]
    UnknownEntryPoint { name: String, expected: String },
    #[error("the router names no entry point, and the ingress configuration has no default entry point")]
    NoEntryPoint,
    #[error("rule {text}")]
    Rule { text: String, source: RuleError },

    #[error("middleware {name}")]
    Middleware { name: String, source: Box<LabelError> },
    #[error("middleware {0} is not defined by any service")]
    UndefinedMiddleware(String),
    #[error(
        "shared middleware {0} does not exist. Add it with `gantry ingress import` or `gantry ingress middleware set`"
    )]
    UndefinedSharedMiddleware(String),
    #[error("middleware {0} has no options")]
    EmptyMiddleware(String),
    #[error("{first} and {second} have conflicting definitions of middleware {name}")]
    ConflictingMiddleware { name: String, first: String, second: String },
    #[error("middleware chain {name} is cyclic, or the chain has more than {limit} entries")]
    ChainTooLong { name: String, limit: usize },

    #[error("service {0} is not defined in the labels of this application")]
    UndefinedService(String),
    #[error("service {0} is defined in the labels of several other services")]
    ConflictingService(String),
    #[error("servers transport {0} does not exist. Add it with `gantry ingress import`")]
    UndefinedTransport(String),
    #[error("RootCAs must hold certificates in PEM format, and no private keys")]
    TransportCa,
    #[error("multiple services are defined, but the router does not specify which service to use")]
    AmbiguousService,
    #[error("{option} of service {service} is not supported")]
    UnsupportedServiceOption { service: String, option: String },
    #[error(
        "{option} of service {service} is not supported. To split traffic between services, give each \
         service the same rule and a loadbalancer.server.weight label"
    )]
    WeightedService { service: String, option: String },
    #[error("unsupported backend scheme {0}: use http, https or h2c")]
    ServerScheme(String),

    #[error("no rule is defined")]
    NoTcpRule,
    #[error("only HostSNI(`…`) is supported, not {0}")]
    TcpRule(String),
    #[error(
        "a TCP route without TLS cannot match on the server name (SNI). To expose a plain TCP service, \
         publish the port instead"
    )]
    TcpWithoutTls,
    #[error("the label traefik.tcp.services.{0}.loadbalancer.server.port is missing")]
    NoTcpPort(String),

    /// An invalid regular expression or subnet in a label other than a routing rule.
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
