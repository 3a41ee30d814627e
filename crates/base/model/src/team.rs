//! The team that an object belongs to (docs/guides/access-control.md), and quota status
//! (docs/guides/quotas.md).

use crate::names::InvalidName;
use crate::service::{LABEL_PROJECT, LABEL_STACK, ServiceSpec};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The label in which the server stores an object's team. Admission sets it, and only a [`Transfer`] changes
/// it. On a node, the label reserves the node for that team.
pub const TEAM_LABEL: &str = "gantry.team";
/// The team of the objects without [`TEAM_LABEL`]. An image without the label belongs to no team.
pub const DEFAULT_TEAM: &str = "default";
/// Label on a container that may share namespaces and volumes only with containers that have no access to the
/// host. Admission sets it, because the other container can be replaced after the check.
pub const CONFINED_LABEL: &str = "gantry.confined";
/// Label on jobs that run an external scheduler's tasks. Its value names the scheduler.
pub const SCHEDULER_LABEL: &str = "gantry.scheduler";
/// Label of a copy of an application's volume. Unlike the others, it does not make `down -v` remove the copy.
pub const COPY_APPLICATION_LABEL: &str = "gantry.copy.application";
/// The labels that can name the application of a container or a volume.
pub const APPLICATION_LABELS: [&str; 3] = [LABEL_STACK, LABEL_PROJECT, COPY_APPLICATION_LABEL];
/// Maximum length of the name of a team or maintenance window.
const MAX_NAME_LEN: usize = 40;

/// The value of [`TEAM_LABEL`] is not a valid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("label {TEAM_LABEL}: {0}")]
pub struct InvalidOwnerLabel(InvalidName);

/// Returns the team of the object with these labels.
pub fn team_of(labels: &BTreeMap<String, String>) -> &str {
    labels.get(TEAM_LABEL).map_or(DEFAULT_TEAM, String::as_str)
}

/// Stores a team in an object's labels. The default team has no label, so that it shows nowhere.
pub fn set_team(labels: &mut BTreeMap<String, String>, team: &str) {
    match team {
        DEFAULT_TEAM => labels.remove(TEAM_LABEL),
        _ => labels.insert(TEAM_LABEL.to_owned(), team.to_owned()),
    };
}

/// Returns the labels of an object of `team` that has no others.
pub fn team_labels(team: &str) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    set_team(&mut labels, team);
    labels
}

/// Returns the suffix, with its leading dot, of the DNS names that `team` has on a network of `owner`. It is
/// empty on the team's own networks. With it, a team cannot take a name that another one looks up.
pub fn dns_suffix(team: &str, owner: &str) -> String {
    if team == owner { String::new() } else { format!(".{team}.internal") }
}

/// Returns the labels that name an object's team and application.
pub fn owner_labels(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    [TEAM_LABEL, LABEL_STACK]
        .iter()
        .filter_map(|key| Some(((*key).to_owned(), labels.get(*key)?.clone())))
        .collect()
}

/// Validates the name of a team or maintenance window.
///
/// # Errors
///
/// Fails unless the name consists of up to 40 letters, digits, `-`, `_` or `.`, and starts and ends with a
/// letter or digit.
pub fn check_name(name: &str) -> Result<(), InvalidName> {
    crate::names::check_short_name(name, MAX_NAME_LEN)
}

/// Returns the team that a service counts against in quotas and shares. Empty for the default team.
///
/// # Errors
///
/// Fails if [`check_name`] rejects the label's value.
pub fn named_owner(spec: &ServiceSpec) -> Result<String, InvalidOwnerLabel> {
    let Some(name) = spec.labels.get(TEAM_LABEL) else { return Ok(String::new()) };
    check_name(name).map(|()| name.clone()).map_err(InvalidOwnerLabel)
}

/// The record that an application has changed its team. Each node applies it to its own objects, whenever it
/// learns of it, so a transfer needs no node to be up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Transfer {
    /// The key of the record. The keys sort in the order of the transfers.
    pub name: String,
    /// The name of the application.
    pub application: String,
    /// The team that had it.
    pub from: String,
    /// The team that has got it.
    pub to: String,
    /// When that happened. What the former team creates later stays with it.
    pub time: Timestamp,
    /// The names of the application's services, which are a part of the names of their anonymous volumes.
    pub services: BTreeSet<String>,
    /// The IDs of the application's networks.
    pub networks: BTreeSet<String>,
    /// The IDs of the images that it runs. The label of an image cannot change, so this record overrides that
    /// of those that were built for the application.
    pub images: BTreeSet<String>,
}

impl Transfer {
    /// Returns whether a container or volume with these labels is a part of the application, in either team.
    pub fn has(&self, labels: &BTreeMap<String, String>) -> bool {
        APPLICATION_LABELS.iter().any(|key| labels.get(*key) == Some(&self.application))
    }

    /// Returns the team of an object after `transfers`, which must be in order. `covers` says whether a
    /// transfer is about the object. Applying the same transfers to the result changes nothing.
    pub fn final_team<'t>(transfers: &'t [Self], team: &'t str, covers: impl Fn(&Self) -> bool) -> &'t str {
        transfers.iter().fold(team, |team, it| if it.from == team && covers(it) { &it.to } else { team })
    }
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

/// What a standalone container has on its node, and a service of another team could therefore not have there.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Claim {
    /// The name of its Compose project.
    Project(String),
    /// A host port that it publishes.
    Port(crate::container::Port),
}

/// The claims on one node, by team.
pub type Claims = BTreeMap<String, BTreeSet<Claim>>;
