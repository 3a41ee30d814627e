//! Compatibility with cluster feature version 0, the formats of commit 1108bca9.
//!
//! That release has no resources, and stores quotas, QoS classes, maintenance windows, faults and releases in
//! configs. Until the feature version is raised, the store must use only those formats so that any node can
//! be downgraded.
//!
//! A *carrier* is a config or secret that holds a resource. [`State`] decodes carriers on write and exposes
//! only the resources, while [`encode`] turns resource writes into carrier writes. Kinds unknown to version 0
//! are stored in secrets, which it ignores. After [`raise`], [`convert`] replaces the carriers.
//!
//! This module and its call sites can be deleted when upgrades from version 0 are no longer supported.

use super::State;
use crate::change::Change;
use crate::error::ValidationError;
use crate::object::{ClusterRecord, Object, ObjectRef};
use crate::table::Keyed;
use gantry_model::id::{ConfigId, ResourceId, SecretId};
use gantry_model::node::EngineDescription;
use gantry_model::secret::{Config, DataSpec, Secret};
use gantry_model::service::{ContainerSpec, ResourceRequirements, Version};
use gantry_model::swarm::FEATURE_VERSION;
use gantry_model::task::TaskStatus;
use gantry_resources::application::{LABEL_STACK, is_part_of};
use gantry_resources::{Metadata, RawResource, ResourceKey, Settings};
use serde_json::{Value, json};
use std::sync::Arc;

/// Kinds whose settings are stored as labels. The config `PREFIX.NAME` has the labels `PREFIX=NAME` and
/// `PREFIX.KEY=VALUE`.
const SETTINGS_PREFIXES: [(&str, &str); 3] =
    [("quota", "gantry.quota"), ("qos-class", "gantry.class"), ("maintenance-window", "gantry.maintenance")];
const FAULT_LABEL: &str = "gantry.fault";
const FAULT_STOPPED_LABEL: &str = "gantry.fault.stopped";
const FAULT_ROUND_LABEL: &str = "gantry.fault.round";
/// Label that marks a config as a successful application release. Feature version 0 records only successful
/// releases.
const RELEASE_LABEL: &str = "gantry.release";
/// Label of a release that has not succeeded.
const ATTEMPT_LABEL: &str = "gantry.release.attempt";
/// Suffix added to the name of an application release that has not succeeded. A manager at feature version 0
/// ignores such a release and gives the same number to a new release. The suffix keeps the names of the two
/// releases distinct.
const ATTEMPT_SUFFIX: &str = ".attempt";
/// Driver name that marks a secret as a carrier. No version of Gantry lets clients set a secret's driver, so
/// clients cannot forge resources.
const SECRET_DRIVER: &str = "gantry.resource";
/// Number of carriers converted per batch. The number is low because the carrier of a single application
/// release can hold a megabyte of data.
const CONVERSIONS_PER_BATCH: usize = 4;

/// A config or secret that holds the resource `key`.
#[derive(Debug)]
pub(super) struct Carrier {
    key: ResourceKey,
    object: Object,
}

impl Carrier {
    fn parts(&self) -> Option<(&str, &DataSpec)> {
        parts(&self.object)
    }
}

impl Keyed for Carrier {
    fn key(&self) -> &str {
        self.parts().map_or("", |(id, _)| id)
    }
}

fn parts(object: &Object) -> Option<(&str, &DataSpec)> {
    match object {
        Object::Config(config) => Some((config.id.as_str(), &config.spec)),
        Object::Secret(secret) => Some((secret.id.as_str(), &secret.spec)),
        _ => None,
    }
}

// Managers of both releases apply the same log, so these must accept and reject the same changes as
// version 0.
impl State {
    /// If `object` is a carrier, inserts it together with the resource that it holds and returns `None`. Any
    /// other object is returned unchanged.
    pub(super) fn insert_if_carrier(&mut self, index: u64, object: Object) -> Option<Object> {
        let Some((id, _)) = parts(&object) else { return Some(object) };
        // A label update can turn a carrier into a plain config or vice versa.
        self.remove_carrier(index, id);
        let Some(resource) = decode(&object) else { return Some(object) };
        self.configs.remove(id);
        let key = resource.key();
        self.put_resource(index, resource);
        self.carriers.insert(Arc::new(Carrier { key, object }));
        None
    }

    pub(super) fn remove_carrier(&mut self, index: u64, id: &str) {
        if let Some(carrier) = self.carriers.remove(id) {
            self.remove_resource(index, &carrier.key);
        }
    }

    pub(super) fn carrier_version(&self, id: &str) -> Option<Version> {
        self.carriers.get(id).map(|carrier| carrier.object.version())
    }

    pub(super) fn is_carrier_name_taken(&self, object: &Object) -> bool {
        let Some((id, spec)) = parts(object) else { return false };
        let same_type = self
            .carriers
            .iter()
            .filter(|other| matches!(other.object, Object::Config(_)) == matches!(object, Object::Config(_)));
        same_type
            .filter_map(|other| other.parts())
            .any(|(other_id, other)| other.name == spec.name && other_id != id)
    }

    pub(super) fn is_carried(&self, resource: &RawResource) -> bool {
        self.carriers.contains(resource.metadata.id.as_str())
    }

    pub(super) fn carrier_configs(&self) -> impl Iterator<Item = &Config> {
        self.carriers.sorted().into_iter().filter_map(|carrier| match &carrier.object {
            Object::Config(config) => Some(&**config),
            _ => None,
        })
    }

    pub(super) fn carrier_secrets(&self) -> impl Iterator<Item = &Secret> {
        self.carriers.sorted().into_iter().filter_map(|carrier| match &carrier.object {
            Object::Secret(secret) => Some(&**secret),
            _ => None,
        })
    }
}

/// Sets the feature version and capability flags that a node advertises.
pub fn advertise(engine: &mut EngineDescription) {
    (engine.feature_version, engine.knows_jobs, engine.knows_handover) = (FEATURE_VERSION, true, true);
}

/// Returns whether a version 0 manager marked the task as waiting for quota. Checks the status message,
/// because version 0 does not store `pending_cause`.
pub(crate) fn waits_for_quota(status: &TaskStatus) -> bool {
    status.pending_cause.is_none() && status.message == "pending quota"
}

/// Finds a config that stores a resource (a carrier) by its ID. Used when a manager at feature version 0
/// forwards a request to update or remove the config.
pub fn carrier_config(state: &State, id: &ConfigId) -> Option<Arc<Config>> {
    state.carrier_configs().find(|config| config.id == *id).cloned().map(Arc::new)
}

/// Rejects a client's config if this or the previous version of Gantry would interpret it as a resource.
///
/// # Errors
///
/// Returns [`ValidationError::Spec`] if the config has a reserved label.
pub fn check_config(spec: &DataSpec) -> Result<(), ValidationError> {
    let mut reserved = SETTINGS_PREFIXES.iter().map(|(_, prefix)| *prefix).chain([
        FAULT_LABEL,
        RELEASE_LABEL,
        ATTEMPT_LABEL,
    ]);
    match reserved.find(|label| spec.labels.contains_key(*label)) {
        Some(label) => Err(ValidationError::Spec(format!(
            "config {}: the label {label} is reserved; see `gantry resource ls`",
            spec.name
        ))),
        None => Ok(()),
    }
}

/// Rejects a container spec that version 0 nodes could not run.
pub(crate) fn check_container(state: &State, container: &ContainerSpec) -> Result<(), ValidationError> {
    if !container.init_containers().is_empty() {
        require_current(state, "init containers (pre_start) are")?;
    }
    let has_soft_limit = container.host.as_ref().is_some_and(|host| host.resources.memory_reservation != 0);
    if has_soft_limit && state.feature_version() == 0 {
        return Err(ValidationError::Precondition(
            "GantryHostConfig.MemoryReservation is not available at the cluster's current feature version. Either use Resources.Reservations.MemoryBytes instead, or raise the feature version with `gantry swarm finalize-upgrade`".to_owned(),
        ));
    }
    Ok(())
}

/// Rejects a feature that version 0 lacks. `subject` begins the error message, as in `CA rotation is`.
///
/// # Errors
///
/// Returns [`ValidationError::Precondition`] at feature version 0.
pub fn require_current(state: &State, subject: &str) -> Result<(), ValidationError> {
    if state.feature_version() > 0 {
        return Ok(());
    }
    Err(ValidationError::Precondition(format!(
        "{subject} not available at the cluster's current feature version. Raise it with `gantry swarm \
         finalize-upgrade`"
    )))
}

/// Rejects swap settings, which version 0 nodes would silently drop.
pub(crate) fn check_resources(
    state: &State,
    resources: &ResourceRequirements,
) -> Result<(), ValidationError> {
    if resources.swap_bytes.or(resources.memory_swappiness).is_some() && state.feature_version() == 0 {
        return Err(ValidationError::Precondition(
            "--memory-swap and --memory-swappiness are not available at the cluster's current feature \
             version. Raise the feature version with `gantry swarm finalize-upgrade`"
                .to_owned(),
        ));
    }
    Ok(())
}

/// Returns the application's secret key from the config in which feature version 0 stores the key. If there
/// is no such config, returns an empty string. The first deployment copies the key into the application.
pub fn secret_key(state: &State, application: &str) -> String {
    let config =
        state.configs().iter().map(|config| &config.spec).find(|spec| spec.name == key_config(application));
    let config = config.filter(|spec| is_part_of(&spec.labels, application));
    config.map(|spec| spec.data.clone()).unwrap_or_default()
}

/// Returns the name of the config that holds the application's secret key, or `None` if the feature version
/// is above 0. Without that config, a version 0 manager would rename all secrets.
pub fn needed_key_config(state: &State, application: &str) -> Option<String> {
    (state.feature_version() == 0).then(|| key_config(application))
}

fn key_config(application: &str) -> String {
    format!("{application}.key")
}

/// Given an unfinished application release, returns whether another release has the same number. This happens
/// when a manager at feature version 0 reuses the number.
pub fn is_number_taken(state: &State, release: &RawResource) -> bool {
    let name = release.metadata.name.strip_suffix(ATTEMPT_SUFFIX);
    name.is_some_and(|name| state.resources.raw(&ResourceKey::new(&release.kind, name)).is_some())
}

/// Returns the changes that raise the cluster's feature version to that of this release.
///
/// # Errors
///
/// Returns [`ValidationError::Precondition`] if any node last ran an older release, even if it is down.
pub fn raise(state: &State) -> Result<Vec<Change>, ValidationError> {
    let Some(record) = state.cluster().filter(|_| state.feature_version() < FEATURE_VERSION) else {
        return Ok(Vec::new());
    };
    let nodes = state.nodes().sorted().into_iter().map(|node| &node.description);
    let older = nodes.filter(|node| {
        !node.engine.engine_version.is_empty() && node.engine.feature_version < FEATURE_VERSION
    });
    let older: Vec<&str> = older.map(|node| node.hostname.as_str()).collect();
    if !older.is_empty() {
        return Err(ValidationError::Precondition(format!(
            "cannot raise the cluster's feature version to {FEATURE_VERSION} because these nodes run an \
             older release: {}. Upgrade or remove those nodes first",
            older.join(", ")
        )));
    }
    let mut record = ClusterRecord::clone(record);
    record.cluster.feature_version = FEATURE_VERSION;
    // This no-op is unparsable for version 0, which stops an old manager from continuing past the batch.
    let barrier = Change::delete(ObjectRef::Resource(ResourceKey::new("", "")));
    Ok(vec![Change::replace(Object::Cluster(Box::new(record))), barrier])
}

/// Returns changes that convert a batch of carriers to native resources, once the feature version allows it.
pub fn convert(state: &State) -> Vec<Change> {
    let carriers = state.carriers.iter().filter(|_| state.feature_version() > 0).take(CONVERSIONS_PER_BATCH);
    let resources = carriers.filter_map(|carrier| state.resources.raw(&carrier.key));
    resources.map(|resource| Change::replace(resource.clone().into())).collect()
}

/// Rewrites a batch into the storage format of the cluster's feature version, so that every Gantry version
/// allowed in the cluster can apply the batch.
pub fn encode(state: &State, mut changes: Vec<Change>) -> Vec<Change> {
    if state.feature_version() > 0 {
        return changes;
    }
    for change in &mut changes {
        match change {
            Change::Put { object: Object::Cluster(record), .. } if record.cluster.feature_version > 0 => {
                break;
            }
            Change::Put { object, .. } => {
                if let Object::Resource(resource) = object {
                    *object = to_carrier(resource);
                }
            }
            Change::Delete { object, .. } => {
                if let ObjectRef::Resource(key) = object {
                    let carrier =
                        state.resources.raw(key).and_then(|old| state.carriers.get(old.metadata.id.as_str()));
                    *object =
                        carrier.map_or(ObjectRef::Config(ConfigId::default()), |old| old.object.reference());
                }
            }
            Change::Status { .. } | Change::Desire { .. } => {}
        }
    }
    changes
}

fn to_carrier(resource: &RawResource) -> Object {
    let Metadata { id, name, version, created_at, updated_at, .. } = resource.metadata.clone();
    if let Some(spec) = encode_config(resource) {
        let id = ConfigId::parse(id.as_str()).unwrap_or_default();
        return Object::Config(Box::new(Config { id, version, created_at, updated_at, spec }));
    }
    let mut spec = DataSpec {
        name: format!("{SECRET_DRIVER}.{}.{name}", resource.kind),
        data: encoded(&json!(resource)),
        ..DataSpec::default()
    };
    SECRET_DRIVER.clone_into(&mut spec.driver.get_or_insert_default().name);
    let id = SecretId::parse(id.as_str()).unwrap_or_default();
    Object::Secret(Box::new(Secret { id, version, created_at, updated_at, spec }))
}

fn encoded(value: &Value) -> String {
    DataSpec::encoded(value.to_string().as_bytes())
}

/// Encodes a resource as a version 0 config. Returns `None` if version 0 does not support the kind.
fn encode_config(resource: &RawResource) -> Option<DataSpec> {
    let name = &resource.metadata.name;
    if resource.kind == "release" {
        return Some(encode_release(resource));
    }
    let (prefix, mut labels, data) = if resource.kind == "fault" {
        let status = [(FAULT_STOPPED_LABEL, "StoppedAt"), (FAULT_ROUND_LABEL, "LastRound")];
        let labels = status.into_iter().filter_map(|(label, field)| match &resource.status[field] {
            Value::Null => None,
            Value::String(text) => Some((label.to_owned(), text.clone())),
            other => Some((label.to_owned(), other.to_string())),
        });
        let data = json!({"Name": name, "Labels": resource.metadata.labels, "Settings": resource.spec});
        (FAULT_LABEL, labels.collect::<Settings>(), encoded(&data))
    } else {
        let (_, prefix) = SETTINGS_PREFIXES.iter().find(|(kind, _)| *kind == resource.kind)?;
        let settings: Settings = gantry_resources::from_value(&resource.spec).ok()?;
        let labels = settings.into_iter().map(|(key, value)| (format!("{prefix}.{key}"), value));
        (*prefix, labels.collect(), DataSpec::encoded(b"See the labels.\n"))
    };
    labels.insert(prefix.to_owned(), name.clone());
    Some(DataSpec { name: format!("{prefix}.{name}"), labels, data, ..DataSpec::default() })
}

fn encode_release(release: &RawResource) -> DataSpec {
    let RawResource { metadata, spec, status, .. } = release;
    let mut data = spec.as_object().cloned().unwrap_or_default();
    let source = data.remove("Source");
    let more = [
        ("Origin", json!(source)),
        ("Created", json!(metadata.updated_at)),
        ("Status", status.clone()),
        ("Owner", json!(metadata.owner)),
    ];
    data.extend(more.map(|(key, value)| (key.to_owned(), value)));
    let mut labels = metadata.labels.clone();
    let (label, suffix) =
        if status["State"] == "succeeded" { (RELEASE_LABEL, "") } else { (ATTEMPT_LABEL, ATTEMPT_SUFFIX) };
    let name = format!("{}{suffix}", metadata.name.trim_end_matches(ATTEMPT_SUFFIX));
    labels.insert(label.to_owned(), spec["Number"].to_string());
    DataSpec { name, labels, data: encoded(&data.into()), ..DataSpec::default() }
}

/// Decodes an application release from the format of feature version 0. The stored owner is not trusted,
/// because version 0 lets users write arbitrary data into a successful release. The owner is instead set to
/// the application that the release belongs to.
fn decode_release(config: &DataSpec) -> Option<RawResource> {
    let mut labels = config.labels.clone();
    let has_succeeded = labels.remove(RELEASE_LABEL).is_some();
    if !has_succeeded {
        labels.remove(ATTEMPT_LABEL)?;
    }
    let mut release = RawResource::new("release", &config.name, &content(config));
    release.status = json!({"State": "succeeded", "Reason": ""});
    if let Some(data) = release.spec.as_object_mut() {
        let [source, status, owner, _] =
            ["Origin", "Status", "Owner", "Created"].map(|key| data.remove(key).unwrap_or_default());
        data.insert("Source".to_owned(), source.as_str().unwrap_or_default().into());
        release.metadata.owner = labels
            .get(LABEL_STACK)
            .filter(|_| !owner.is_null())
            .map(|name| ResourceKey::new("application", name));
        if !has_succeeded {
            release.status = status;
        }
    }
    release.metadata.labels = labels;
    Some(release)
}

fn decode(object: &Object) -> Option<RawResource> {
    let (mut resource, id, version, created_at, updated_at) = match object {
        Object::Config(it) => {
            (decode_config(&it.spec)?, it.id.as_str(), it.version, it.created_at, it.updated_at)
        }
        Object::Secret(it) if it.spec.driver.as_ref()?.name == SECRET_DRIVER => {
            let resource: RawResource = serde_json::from_slice(&it.spec.content()?).ok()?;
            (resource, it.id.as_str(), it.version, it.created_at, it.updated_at)
        }
        _ => return None,
    };
    resource.metadata =
        Metadata { id: ResourceId::parse(id).ok()?, version, created_at, updated_at, ..resource.metadata };
    Some(resource)
}

fn decode_config(config: &DataSpec) -> Option<RawResource> {
    let named =
        |prefix: &str| config.labels.get(prefix).filter(|name| config.name == format!("{prefix}.{name}"));
    if let Some(release) = decode_release(config) {
        return Some(release);
    }
    if let Some(name) = named(FAULT_LABEL) {
        let data = content(config);
        let mut fault = RawResource::new("fault", name, data.get("Settings").unwrap_or(&data));
        fault.metadata.labels = gantry_resources::from_value(&data["Labels"]).unwrap_or_default();
        let round = config.labels.get(FAULT_ROUND_LABEL).and_then(|round| round.parse::<u64>().ok());
        let status =
            json!({"StoppedAt": config.labels.get(FAULT_STOPPED_LABEL), "LastRound": round.unwrap_or(0)});
        return Some(fault.with_status(&status));
    }
    let (kind, prefix, name) =
        SETTINGS_PREFIXES.iter().find_map(|(kind, prefix)| Some((kind, prefix, named(prefix)?)))?;
    let setting = |(key, value): (&String, &String)| {
        Some((key.strip_prefix(prefix)?.strip_prefix('.')?.to_owned(), value.clone()))
    };
    Some(RawResource::new(kind, name, &config.labels.iter().filter_map(setting).collect::<Settings>()))
}

/// Parses a config's data as JSON. If parsing fails, returns the raw data as a JSON string, so that the
/// resource is reported as invalid instead of disappearing.
fn content(config: &DataSpec) -> Value {
    let parsed = config.content().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    parsed.unwrap_or_else(|| config.data.as_str().into())
}
