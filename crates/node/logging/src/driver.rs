//! The names of the built-in drivers, and the input and output types that all drivers share.

use crate::line::Format;
use crate::origin::Origin;
use crate::route::Route;
use std::collections::BTreeMap;

/// Names of the built-in forwarding drivers. Any other name refers to a plugin.
pub const NAMES: [&str; 5] = ["fluentd", "gelf", "journald", "splunk", "syslog"];

/// Container metadata sent with each line.
pub(crate) struct Metadata<'a> {
    pub origin: &'a Origin,
    pub tag: String,
    pub attributes: BTreeMap<String, String>,
}

/// A configured log driver: a message format and a transport.
pub(crate) struct Driver {
    pub format: Box<dyn Format>,
    pub route: Route,
    /// Whether the log receiver must be reachable for the container to start. If `None`, the receiver must be
    /// reachable only when the log mode is `blocking`.
    pub needs_receiver: Option<bool>,
}
