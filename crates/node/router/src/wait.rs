//! How long requests wait for a task, and what clients are told if none becomes available.

use gantry_model::duration;
use gantry_model::http_ingress::HttpIngressService;
use std::time::Duration;

/// The label that sets the timeout for all routes of a service, including those in Traefik's syntax.
const LABEL: &str = "gantry.http.wait-timeout";
/// The default for services that scale up from zero. It allows for an image pull and a slow start, and ends
/// before browsers give up.
const SCALE_FROM_ZERO_TIMEOUT: Duration = Duration::from_secs(120);

/// Parses the value of the label. Zero is invalid, because only a waiting request scales a service up.
pub fn parse_timeout(value: &str) -> Option<Duration> {
    duration::parse(value.trim()).ok().filter(|timeout| !timeout.is_zero())
}

/// Returns how long clients wait for a task of `service`, or `None` if the protocol's default applies.
pub fn timeout(service: &HttpIngressService) -> Option<Duration> {
    let configured = service.labels.get(LABEL).and_then(|value| parse_timeout(value));
    configured.or(service.wakes.then_some(SCALE_FROM_ZERO_TIMEOUT))
}

/// Explains why a request got no task of the service `name`. `port` is set if the service has tasks, but
/// none accepted a connection.
pub fn failure_message(name: &str, port: Option<u16>, waited: Duration, is_locked: bool) -> String {
    let waited = duration::format(Duration::from_secs(waited.as_secs()));
    match port {
        Some(port) => format!(
            "no container of service {name} listens on port {port} after {waited}. If the service is still \
             starting, raise the {LABEL} label. If it uses a different port, set the gantry.http.port label. \
             `gantry service hosts` shows where it does listen"
        ),
        None if is_locked => format!(
            "service {name} is unavailable because the swarm is locked on this node. Run `gantry swarm \
             unlock`"
        ),
        None => format!(
            "service {name} has no available tasks after {waited}. To see why, run `gantry service ps \
             {name}`. If the service is still starting, raise the {LABEL} label"
        ),
    }
}
