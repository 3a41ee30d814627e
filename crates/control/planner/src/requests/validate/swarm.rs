//! Swarm spec validation.

use super::{ValidationError, spec};
use gantry_model::swarm::SwarmSpec;

/// Minimum node certificate lifetime, in nanoseconds. Matches Docker.
const MIN_CERT_EXPIRY: i64 = 3_600_000_000_000;
/// Maximum agent heartbeat period, in nanoseconds. Ensures that a lost node is detected within a day.
const MAX_HEARTBEAT_PERIOD: i64 = 3_600_000_000_000;

/// Validates the swarm spec and fills in its name.
///
/// # Errors
///
/// Fails if the name is not `default`, the certificate expiry or heartbeat period is out of range, or an
/// external CA, signing CA or default log driver is set.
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
        return spec("a custom signing CA is not supported because the cluster generates its own CA");
    }
    if wanted.task_defaults.log_driver.as_ref().is_some_and(|driver| !driver.name.is_empty()) {
        return spec("a cluster-wide default log driver is not supported; set --log-driver on each node");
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
