//! Team ownership labels for services and nodes, and quota status (docs/guides/quotas.md).

use crate::http_ingress::all_labels;
use crate::names::InvalidName;
use crate::service::ServiceSpec;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Label whose value is an owner's name. On a service, the label sets the service's owner. On a node, the
/// label reserves the node for that owner.
pub const OWNER_LABEL: &str = "gantry.owner";
/// Label on jobs that run an external scheduler's tasks. Its value names the scheduler.
pub const SCHEDULER_LABEL: &str = "gantry.scheduler";
/// Label that lists the keys of a request's ownership labels, separated by commas. Every volume and container
/// that the request references must have matching values for those labels. A volume keeps this label from the
/// request that created it.
pub const LABEL_SAME: &str = "gantry.same";
/// Maximum length of the name of an owner or maintenance window.
const MAX_NAME_LEN: usize = 40;

/// The value of [`OWNER_LABEL`] is not a valid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("label {OWNER_LABEL}: {0}")]
pub struct InvalidOwnerLabel(InvalidName);

/// If a label-restricted user has created the volume or mount with the labels `volume`, returns an ownership
/// label of that user that none of the label sets in `own` has, as `KEY=VALUE`.
///
/// Such a user can create a volume under any name, including one that another team's service is going to use.
pub fn missing_creator_label(
    volume: &BTreeMap<String, String>,
    own: &[&BTreeMap<String, String>],
) -> Option<String> {
    let mut labels = volume.get(LABEL_SAME)?.split(',').filter_map(|key| volume.get_key_value(key));
    let (key, value) = labels.find(|(key, value)| own.iter().all(|own| own.get(*key) != Some(value)))?;
    Some(format!("{key}={value}"))
}

/// Validates the name of an owner or maintenance window.
///
/// # Errors
///
/// Fails unless the name consists of up to 40 letters, digits, `-`, `_` or `.`, and starts and ends with a
/// letter or digit.
pub fn check_name(name: &str) -> Result<(), InvalidName> {
    crate::names::check_short_name(name, MAX_NAME_LEN)
}

/// Returns the owner from the service labels, falling back to the container labels. Empty if neither names an
/// owner.
///
/// # Errors
///
/// Fails if [`check_name`] rejects the label's value.
pub fn named_owner(spec: &ServiceSpec) -> Result<String, InvalidOwnerLabel> {
    let Some((_, name)) = all_labels(spec).filter(|(key, _)| *key == OWNER_LABEL).last() else {
        return Ok(String::new());
    };
    check_name(name).map(|()| name.clone()).map_err(InvalidOwnerLabel)
}

/// An owner's quota and usage, as returned by `GET /gantry/quotas`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct QuotaStatus {
    /// The name of the owner.
    pub name: String,
    /// Whether the owner has a quota. This can be `false` because the list of owners includes everyone who
    /// owns a service.
    pub has_quota: bool,
    /// Quota settings as the user wrote them.
    pub settings: BTreeMap<String, String>,
    /// Parsed limits. An unset value means unlimited.
    pub limits: QuotaValues<Option<i64>>,
    /// Resources currently held by the owner's tasks.
    pub used: QuotaValues<i64>,
    /// Resources that the owner's services request in steady state.
    pub asked: QuotaValues<i64>,
    /// Fair-share weight.
    pub weight: u32,
    /// The owner's dominant resource share, from 0 to 1. This is the owner's fraction of the cluster's CPU or
    /// of the cluster's memory, whichever is larger.
    pub share: f64,
    /// Number of tasks waiting for quota or for a node.
    pub waiting: u64,
    /// The owner's services that lack a resource limit. Such services can exist if they were created before
    /// the quota was set.
    pub unbounded: Vec<String>,
}

/// One value for each resource that a quota limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(inline)]
pub struct QuotaValues<T> {
    /// CPU amount in billionths of a CPU.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: T,
    /// Memory in bytes.
    pub memory_bytes: T,
    /// Storage in bytes.
    pub storage_bytes: T,
    /// Number of services and jobs.
    pub services: T,
}
