//! Teams: the labels that say to whom services and nodes belong (docs/teams.md).

use crate::http_ingress::all_labels;
use crate::names::InvalidName;
use crate::service::ServiceSpec;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The label with the name of an owner: on a service that belongs to it, and on a node that is reserved for it.
pub const OWNER_LABEL: &str = "gantry.owner";
/// The label of a job that stands for a task of this outside scheduler.
pub const SCHEDULER_LABEL: &str = "gantry.scheduler";
/// The longest name of an owner or of a maintenance window. With a prefix it is the name of a config.
const MAX_NAME_LEN: usize = 40;

/// The value of [`OWNER_LABEL`] is not a valid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("label {OWNER_LABEL}: {0}")]
pub struct InvalidOwnerLabel(InvalidName);

/// Checks the name of an owner or of a maintenance window.
pub fn check_name(name: &str) -> Result<(), InvalidName> {
    crate::names::check_short_name(name, MAX_NAME_LEN)
}

/// The owner that the labels of a service name, or else those of its containers. Empty if there is none.
pub fn named_owner(spec: &ServiceSpec) -> Result<String, InvalidOwnerLabel> {
    let Some((_, name)) = all_labels(spec).filter(|(key, _)| *key == OWNER_LABEL).last() else {
        return Ok(String::new());
    };
    check_name(name).map(|()| name.clone()).map_err(InvalidOwnerLabel)
}

/// How an owner stands (`GET /gantry/quotas`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct QuotaStatus {
    /// The name of the owner.
    pub name: String,
    /// Whether it has a quota. Otherwise only services name it.
    pub has_quota: bool,
    /// The quota as it was written.
    pub settings: BTreeMap<String, String>,
    /// The quota as numbers; `None` means no limit.
    pub limits: QuotaValues<Option<i64>>,
    /// What its tasks hold now.
    pub used: QuotaValues<i64>,
    /// What the steady tasks of its services ask for.
    pub asked: QuotaValues<i64>,
    /// Its weight.
    pub weight: u32,
    /// Its part of the cluster's processors or memory, whichever is larger, from 0 to 1.
    pub share: f64,
    /// How many of its tasks wait for the quota or for a node.
    pub waiting: u64,
    /// Its services from before the quota that lack a limit.
    pub unbounded: Vec<String>,
}

/// One figure for each thing that a quota limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(inline)]
pub struct QuotaValues<T> {
    /// Billionths of a CPU.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: T,
    /// Bytes.
    pub memory_bytes: T,
    /// Bytes.
    pub storage_bytes: T,
    /// Services and jobs.
    pub services: T,
}
