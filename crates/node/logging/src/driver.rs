//! The names of the built-in drivers, and the input and output types that all drivers share.

use crate::line::Format;
use crate::origin::Origin;
use crate::route::Route;
use std::collections::BTreeMap;

/// The built-in drivers. Any other name is that of a plug-in.
pub const NAMES: [&str; 5] = ["fluentd", "gelf", "journald", "splunk", "syslog"];

/// What is sent with each line.
pub(crate) struct Metadata<'a> {
    pub origin: &'a Origin,
    pub tag: String,
    pub attributes: BTreeMap<String, String>,
}

/// What a driver makes of its own options.
pub(crate) struct Driver {
    pub format: Box<dyn Format>,
    pub route: Route,
    /// Whether the container starts only if its receiver is there; `None`: as its mode says.
    pub needs_receiver: Option<bool>,
}
