//! Container record formats and the migrations between them.
//!
//! | Format | Since | Change |
//! |---|---|---|
//! | 1 | 0.1 (December 2026) | `config` and `host` use Docker API types |
//! | 2 | 0.1 (December 2026) | The engine's own `spec` replaces both |
//! | 3 | 0.1 (December 2026) | `networks` holds memberships instead of Docker endpoint settings |

use super::{FORMAT, Record};
use gantry_api::config::{ContainerConfig, EndpointSettings, HostConfig, Invalid};
use gantry_linux::netlink::link::Mac;
use gantry_model::container::ReadOnlyDepth;
use gantry_model::endpoint::Membership;
use gantry_model::format::{FormatHeader, NewerFormatError};
use gantry_model::id::NetworkId;
use gantry_runtime::monitor::report::mentions_lost_lease;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// An error from parsing a record.
#[derive(Debug, thiserror::Error)]
pub(super) enum FormatError {
    /// The record was written by a newer version.
    #[error(transparent)]
    Newer(#[from] NewerFormatError),
    /// The JSON is malformed.
    #[error("the record is corrupt")]
    Damaged(#[from] serde_json::Error),
    /// The record contains invalid settings.
    #[error("the record contains invalid settings")]
    Meaningless(#[from] Invalid),
}

type Document = Map<String, Value>;

/// Parses a container record in the current or any earlier format.
pub(super) fn container(bytes: &[u8]) -> Result<Record, FormatError> {
    let mut record = parse(bytes)?;
    record.state.lease_expired |= record.spec.leased && mentions_lost_lease(&record.state.error);
    Ok(record)
}

fn parse(bytes: &[u8]) -> Result<Record, FormatError> {
    let head @ FormatHeader { format } = serde_json::from_slice(bytes)?;
    head.check(FORMAT)?;
    if format == FORMAT {
        return Ok(serde_json::from_slice(bytes)?);
    }
    let mut record: Document = serde_json::from_slice(bytes)?;
    if format < 2 {
        to_v2(&mut record)?;
    }
    to_v3(&mut record)?;
    record.insert("format".to_owned(), FORMAT.into());
    Ok(serde_json::from_value(Value::Object(record))?)
}

fn to_v2(record: &mut Document) -> Result<(), FormatError> {
    let mut take = |key: &str| record.remove(key).unwrap_or_default();
    let config: ContainerConfig = serde_json::from_value(take("config"))?;
    let host: HostConfig = serde_json::from_value(take("host"))?;
    // Ports are recovered from the running container's sandbox.
    drop(take("ports"));
    let spec = gantry_api::config::spec(config, host, ReadOnlyDepth::All)?;
    record.insert("spec".to_owned(), serde_json::to_value(spec)?);
    Ok(())
}

fn to_v3(record: &mut Document) -> Result<(), FormatError> {
    let old = record.remove("networks").unwrap_or_default();
    let mut networks = BTreeMap::new();
    for (name, mut settings) in serde_json::from_value::<BTreeMap<String, EndpointSettings>>(old)? {
        let ip =
            if settings.ip_address.is_empty() { &settings.global_ipv6_address } else { &settings.ip_address };
        // A MAC address derived from the IP address was generated, not user-specified.
        if ip.parse().is_ok_and(|ip| Mac::parse(&settings.mac_address) == Some(Mac::of_ip(ip))) {
            settings.mac_address.clear();
        }
        let network_id = NetworkId::parse(&std::mem::take(&mut settings.network_id)).unwrap_or_default();
        // The endpoint is recovered from the running container's sandbox.
        let wanted = gantry_api::config::endpoint(settings)?;
        networks.insert(name, Membership { network_id, wanted, endpoint: None });
    }
    record.insert("networks".to_owned(), serde_json::to_value(networks)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::container::{NetworkMode, RestartPolicy};

    /// Written by a build of commit 9637184.
    const RECORD_V1: &str = include_str!("../../tests/records/container-1.json");
    /// Written by a build of commit e3da302.
    const RECORD_V2: &str = include_str!("../../tests/records/container-2.json");

    #[test]
    fn records_of_older_formats_are_migrated() {
        for old in [RECORD_V1, RECORD_V2] {
            let record = container(old.as_bytes()).unwrap();
            assert_eq!((record.format, record.name.as_str()), (FORMAT, "web"));
            assert_eq!(record.spec.network, NetworkMode::Named("front".to_owned()));
            assert_eq!(record.spec.restart, RestartPolicy::OnFailure { retries: 3 });
            assert_eq!(record.spec.program.command_line(), ["sleep", "1000"]);
            assert_eq!(record.spec.published.len(), 1);
            assert_eq!(record.mounts.len(), 2);
            let front = &record.networks["front"];
            assert!(!front.network_id.is_empty() && front.wanted.mac.is_none());
            let written = serde_json::to_vec(&record).unwrap();
            assert_eq!(container(&written).unwrap().networks, record.networks);
        }
    }

    #[test]
    fn a_lost_lease_is_recognized_by_its_text_in_an_older_record() {
        let mut record = container(RECORD_V2.as_bytes()).unwrap();
        record.state.error =
            "start the program: the node's lease has run out, because it has lost touch with the managers"
                .into();
        for leased in [true, false] {
            record.spec.leased = leased;
            assert_eq!(container(&serde_json::to_vec(&record).unwrap()).unwrap().state.lease_expired, leased);
        }
    }

    #[test]
    fn a_newer_record_is_refused_by_its_format() {
        let newer = RECORD_V1.replace("\"format\":1", "\"format\":99");
        let told = container(newer.as_bytes()).unwrap_err().to_string();
        assert!(told.starts_with("format 99 is newer"), "{told}");
    }

    #[test]
    fn the_record_of_this_release_is_read() {
        let record = container(include_bytes!("../../tests/records/container-3.json")).unwrap();
        assert_eq!(record.spec.restart, RestartPolicy::OnFailure { retries: 3 });
        assert_eq!((record.mounts.len(), record.ports.len()), (2, 1));
        assert_eq!(record.networks["front"].endpoint.as_ref().unwrap().interface, "eth0");
    }
}
