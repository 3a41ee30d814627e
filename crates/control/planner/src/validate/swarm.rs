//! Checks of the cluster's own specification.

use super::{ValidationError, spec};
use gantry_model::swarm::SwarmSpec;

/// Shortest lifetime of a node's certificate, in nanoseconds, the same as in Docker.
const MIN_CERT_EXPIRY: i64 = 3_600_000_000_000;
/// Longest time between two heartbeats of an agent, in nanoseconds. A lost node must be noticed within the
/// day.
const MAX_HEARTBEAT_PERIOD: i64 = 3_600_000_000_000;

/// Checks the cluster's specification.
pub fn swarm_spec(mut wanted: SwarmSpec) -> Result<SwarmSpec, ValidationError> {
    if wanted.name.is_empty() {
        wanted.name = "default".to_owned();
    }
    if wanted.name != "default" {
        return spec(format!("invalid Name {:?}: swarm spec must be named \"default\"", wanted.name));
    }
    let expiry = wanted.ca_config.node_cert_expiry;
    if expiry != 0 && expiry < MIN_CERT_EXPIRY {
        return spec("minimum certificate expiry time is 1h0m0s");
    }
    if !wanted.ca_config.external_cas.is_empty() {
        return spec("external CAs are not supported: the cluster signs its certificates itself");
    }
    if !(wanted.ca_config.signing_ca_cert.is_empty() && wanted.ca_config.signing_ca_key.is_empty()) {
        return spec("a signing CA of one's own is not supported: the cluster makes its own");
    }
    if wanted.task_defaults.log_driver.as_ref().is_some_and(|driver| !driver.name.is_empty()) {
        return spec(
            "a log driver for all tasks is not supported here: give each node its default by --log-driver",
        );
    }
    let heartbeat = wanted.dispatcher.heartbeat_period;
    if heartbeat < 0 {
        return spec("heartbeat time period cannot be a negative duration");
    }
    if heartbeat > MAX_HEARTBEAT_PERIOD {
        return spec("heartbeat time period cannot be longer than 1h0m0s");
    }
    Ok(wanted)
}
