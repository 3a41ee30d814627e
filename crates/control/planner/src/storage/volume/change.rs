//! Detects service changes that would leave existing data behind.

use super::{local_path, record};
use crate::state::State;
use gantry_model::container::{Mount, clean_path};
use gantry_model::job::is_job;
use gantry_model::reference::Reference;
use gantry_model::service::{LABEL_STACK, Service, ServiceMode, ServiceSpec};
use gantry_model::task_volume::{Replica, SHARED_VOLUMES_LABEL};
use gantry_resources::application::LABEL_SERVICE;
use gantry_resources::footprint::Footprint;
use gantry_resources::volume::Volume;
use std::collections::BTreeSet;
use std::fmt;

/// A volume or a host path that the first replica of a service writes to.
struct Data<'s> {
    name: String,
    mount_point: &'s str,
    is_anonymous: bool,
}

fn first_replica<'s>(service: &'s Service, spec: &'s ServiceSpec) -> Replica<'s> {
    let slot = u64::from(!spec.mode.is_by_node());
    Replica { service_id: &service.id, service_name: &spec.name, labels: &spec.labels, slot }
}

fn has_data(state: &State, name: &str) -> bool {
    record(state, name).is_some_and(|bound| !bound.provisional)
}

/// Returns the directory that a mount shows, given the name of its volume or its host path.
fn with_subpath(mount: &Mount, name: &str) -> String {
    let subpath = mount.volume_options.as_ref().map_or("", |volume| &volume.subpath);
    let path = clean_path(&format!("{name}/{subpath}")).to_string_lossy().into_owned();
    if mount.is_volume() { path.trim_start_matches('/').to_owned() } else { path }
}

/// Returns the existing data that `service` would mount under `spec`.
fn data<'s>(state: &State, service: &'s Service, spec: &'s ServiceSpec) -> Vec<Data<'s>> {
    let (replica, template) = (first_replica(service, spec), &spec.task_template);
    let named = template.mounts().iter().filter(|mount| mount.is_writable_data()).filter_map(|mount| {
        let name = match mount.is_volume() {
            true => replica.bound_volume(mount).filter(|name| has_data(state, name))?,
            false => mount.source.clone(),
        };
        Some(Data {
            name: with_subpath(mount, &name),
            mount_point: &mount.target,
            is_anonymous: mount.is_anonymous(),
        })
    });
    let anonymous = Footprint::from_service(service).with_spec(spec).anonymous_paths().map(|path| Data {
        name: replica.anonymous_volumes().name(path),
        mount_point: path,
        is_anonymous: true,
    });
    named.chain(anonymous.filter(|it| has_data(state, &it.name))).collect()
}

/// Returns the volumes and host paths that `old` mounts but that `new` no longer mounts at the same mount
/// point. Each result is paired with the mount that `new` has at that mount point, if any.
fn dropped<'s>(state: &State, old: &'s Service, new: &'s ServiceSpec) -> Vec<(Data<'s>, Option<&'s Mount>)> {
    let (kept, mounts) = (data(state, old, new), new.task_template.mounts());
    let is_dropped = |(it, mount): &(Data<'_>, Option<&Mount>)| {
        let is_same = |other: &Data<'_>| {
            other.name == it.name && clean_path(other.mount_point) == clean_path(it.mount_point)
        };
        !kept.iter().any(is_same) && mount.is_none_or(|mount| with_subpath(mount, &mount.source) != it.name)
    };
    let with_replacement = |it: Data<'s>| {
        let mount = mounts.iter().find(|mount| clean_path(&mount.target) == clean_path(it.mount_point));
        (it, mount)
    };
    data(state, old, &old.spec).into_iter().map(with_replacement).filter(is_dropped).collect()
}

/// If switching a service between `gantry up` and `stack deploy` would leave an anonymous volume behind,
/// returns the reason to reject the switch. The two commands name anonymous volumes differently, so the
/// service would start with an empty volume even though the Compose file is the same.
pub(crate) fn refusal(state: &State, old: &Service, new: &ServiceSpec) -> Option<String> {
    if old.spec.labels.contains_key(LABEL_SERVICE) == new.labels.contains_key(LABEL_SERVICE) {
        return None;
    }
    let (Data { name, mount_point, .. }, _) = dropped(state, old, new)
        .into_iter()
        .find(|(data, mount)| data.is_anonymous && mount.is_none_or(Mount::is_anonymous))?;
    Some(format!(
        "{mount_point} would become empty because `gantry up` and `stack deploy` use different anonymous \
         volumes. To keep the data, mount {name} at that path as an external volume. To start with an empty \
         volume, run `gantry service rm {}` first",
        new.name
    ))
}

/// A mount point at which a service would no longer see data that still exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Switch {
    /// The name of the service.
    pub service: String,
    /// The path in the container.
    pub mount_point: String,
    /// The volume or host path that has the data.
    pub data: String,
    /// The volume or host path that the new spec names instead, if any.
    pub replacement: Option<String>,
    /// Whether the new spec mounts something else there.
    pub is_replaced: bool,
    /// Whether the user has asked for this, by naming another volume or by removing a named one.
    pub is_explicit: bool,
}

impl Switch {
    fn implicit(spec: &ServiceSpec, mount: &Mount, data: String) -> Self {
        let (service, mount_point) = (spec.name.clone(), mount.target.clone());
        Self { service, mount_point, data, replacement: None, is_replaced: true, is_explicit: false }
    }
}

impl fmt::Display for Switch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, mount_point, data, replacement, .. } = self;
        let instead =
            replacement.as_ref().map(|name| format!(", because it mounts {name} there")).unwrap_or_default();
        // Compose would prefix the name of any other volume.
        let form = if data.starts_with('/') { "" } else { " (in a Compose file, as an external volume)" };
        write!(
            f,
            "service {service} will not see the data in {data} at {mount_point}{instead}. The data remains in {data} \
             and is not copied. To keep using it, mount {data} at {mount_point}{form}"
        )
    }
}

/// Returns the mount points whose data changes when `new` updates `old`, or replaces it under another name.
pub fn switches(state: &State, old: &Service, new: &ServiceSpec) -> Vec<Switch> {
    let is_same = old.spec.name == new.name;
    let inherits = new.task_template.writable_volumes_from().next().is_some();
    let all = dropped(state, old, new).into_iter().filter(|(_, mount)| is_same || mount.is_some());
    let switch = |(data, mount): (Data<'_>, Option<&Mount>)| Switch {
        service: new.name.clone(),
        mount_point: data.mount_point.to_owned(),
        replacement: mount.filter(|it| !it.is_anonymous()).map(|it| with_subpath(it, &it.source)),
        is_replaced: mount.is_some() || inherits,
        is_explicit: match mount {
            // Two services that merely use the same path need not be related.
            Some(mount) => !mount.is_anonymous() || !is_same && !data.is_anonymous,
            None => inherits || !data.is_anonymous,
        },
        data: data.name,
    };
    all.map(switch).collect()
}

/// Returns the writable mounts of a service that does not exist yet whose volumes have no data, each with
/// the first replica's volume.
fn empty_volumes<'s>(state: &State, spec: &'s ServiceSpec) -> Vec<(&'s Mount, String)> {
    let mounts = spec.task_template.mounts().iter().filter(|mount| mount.is_node_bound());
    let named = mounts.filter_map(|mount| Some((mount, spec.writable_data([mount]).pop_first()?)));
    named.filter(|(_, name)| !has_data(state, name)).collect()
}

/// Returns the volumes that a new service leaves behind because it ran before, and has since become stateful
/// or ceased to be. The volume `data` is then `data-1` for the first member. `declared` are the volumes of
/// the Compose files.
pub(crate) fn stateful_switches(
    state: &State,
    spec: &ServiceSpec,
    declared: &BTreeSet<String>,
) -> Vec<Switch> {
    let switch = |(mount, name): (&Mount, String)| {
        let earlier = match spec.is_stateful() {
            true => name.strip_suffix("-1").filter(|stem| declared.contains(*stem))?.to_owned(),
            false => {
                Some(format!("{name}-1")).filter(|it| declared.contains(&name) && !declared.contains(it))?
            }
        };
        has_data(state, &earlier).then(|| Switch::implicit(spec, mount, earlier))
    };
    empty_volumes(state, spec).into_iter().filter_map(switch).collect()
}

/// Splits `SERVICE_HASH_1`, the name of a first replica's anonymous volume. Under `gantry up`, the hash is
/// that of the mount point.
fn parts(volume: &str) -> Option<(&str, &str)> {
    volume.strip_suffix("_1")?.rsplit_once('_')
}

/// Warns if a service from `service create` or `stack deploy` does not get the anonymous volume that an
/// earlier service of its name has left.
pub fn leftover_warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let is_own = |(service, hash): (&str, &str)| {
        service == spec.name && hash.len() >= 8 && hash.bytes().all(|digit| digit.is_ascii_hexdigit())
    };
    let is_mounted = |name: &str| spec.task_template.mounts().iter().any(|mount| mount.source == name);
    let mut names = state.resources().all::<Volume>().map(|record| &record.metadata.name);
    let name =
        names.find(|name| parts(name).is_some_and(is_own) && has_data(state, name) && !is_mounted(name))?;
    Some(format!(
        "service {} will not see the data in {name}, an anonymous volume of an earlier service with that name. \
         To keep using it, mount it by name",
        spec.name
    ))
}

/// Returns the reason to refuse a new service of a stack that is probably an existing one under another name.
///
/// `docker stack deploy` sends one service at a time and keeps those that are no longer in the file, so only
/// their similarity reveals a rename.
pub fn rename_refusal(state: &State, spec: &ServiceSpec) -> Option<String> {
    let twins = possible_predecessors(state, spec).filter(|it| is_twin(spec, &it.spec));
    let common_path = |other: &ServiceSpec| {
        let is_local = |path: &&str| local_path::pin(state, other, &other.task_template, path).is_some();
        Footprint::from_spec(spec).pinnable_paths().find(is_local).map(str::to_owned)
    };
    let common_data = |other| common_volume(spec, other).or_else(|| common_path(other));
    let (other, data) = twins.filter_map(|it| Some((&it.spec.name, common_data(&it.spec)?))).next()?;
    Some(format!(
        "service {} would write to {data}, but service {other} already runs the same command on it. If you \
         renamed that service, remove it first, for example with `docker stack deploy --prune`. If both can \
         safely write to it, set the service label {SHARED_VOLUMES_LABEL}=true on both",
        spec.name
    ))
}

/// Warns if a new service would run the same image on the same local volume as another one. It may be that
/// service under another name, with a changed setting.
pub fn second_writer_warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let mut others = possible_predecessors(state, spec);
    let (other, volume) = others.find_map(|it| Some((&it.spec.name, common_volume(spec, &it.spec)?)))?;
    Some(format!(
        "services {} and {other} run the same image on volume {volume}. If one replaces the other, remove the old \
         one now, because two databases on one volume destroy its data",
        spec.name
    ))
}

/// Returns the other services of a stack that `spec` may be a renamed version of.
fn possible_predecessors<'s>(state: &'s State, spec: &'s ServiceSpec) -> impl Iterator<Item = &'s Service> {
    let is_allowed = spec.labels.get(SHARED_VOLUMES_LABEL).is_some_and(|value| value == "true");
    let stack = spec.labels.get(LABEL_STACK).filter(|_| !is_allowed && is_persistent(spec));
    let all = stack.into_iter().flat_map(|stack| state.services_of_stack(stack)).map(AsRef::as_ref);
    all.filter(|it| it.spec.name != spec.name && is_persistent(&it.spec))
}

/// A stopped service counts, because it can be started again.
fn is_persistent(spec: &ServiceSpec) -> bool {
    !spec.mode.is_job() && !is_job(spec)
}

/// Returns whether two services differ in nothing that would tell deliberate copies apart.
fn is_twin(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let [own, others] = [one, other].map(|spec| {
        let mut container = spec.task_template.container_spec.clone().unwrap_or_default();
        // The image is compared without its version.
        (container.image, container.image_id, container.pull_auth) = Default::default();
        (container, &spec.task_template.placement.constraints, spec.ports())
    });
    own == others && has_same_repository(one, other)
}

/// Returns a local volume on which both services run the same image, in any version.
pub(crate) fn common_volume(one: &ServiceSpec, other: &ServiceSpec) -> Option<String> {
    let mounts = one.task_template.mounts().iter().filter(|mount| mount.is_node_bound());
    let local = (&one.writable_data(mounts) & &one.common_data(other)).pop_first();
    local.filter(|_| has_same_repository(one, other))
}

fn has_same_repository(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let repository = |spec: &ServiceSpec| {
        Some(Reference::parse(&spec.task_template.container_spec.as_ref()?.image).ok()?.repository())
    };
    repository(one).is_some_and(|own| Some(own) == repository(other))
}

/// Returns the anonymous volumes that an application without services would leave behind: those of a renamed
/// service, and those whose mount point the image has changed. `is_other` recognizes the names of services
/// that keep their volumes.
pub(crate) fn anonymous_switches(
    state: &State,
    application: &str,
    specs: &[&ServiceSpec],
    is_other: impl Fn(&str) -> bool,
) -> Vec<Switch> {
    let used: BTreeSet<String> =
        specs.iter().flat_map(|spec| spec.writable_data(spec.task_template.mounts())).collect();
    let prefix = format!("{application}_");
    let records = state.resources().all::<Volume>().map(|record| &record.metadata.name);
    let unused: Vec<&String> = records
        .filter(|name| name.starts_with(&prefix) && !used.contains(*name) && has_data(state, name))
        .collect();
    let switch = |spec: &ServiceSpec, (mount, name): (&Mount, String)| {
        let (service, hash) = parts(&name).filter(|_| mount.is_anonymous())?;
        let is_earlier = |(owner, other): (&str, &str)| match owner == service {
            true => other.len() == hash.len(),
            false => other == hash && !is_other(owner),
        };
        let earlier = unused.iter().find(|name| parts(name).is_some_and(is_earlier))?;
        Some(Switch::implicit(spec, mount, String::clone(earlier)))
    };
    let all = specs.iter().flat_map(|spec| empty_volumes(state, spec).into_iter().map(move |it| (spec, it)));
    all.filter_map(|(spec, empty)| switch(spec, empty)).collect()
}

/// Warns if the replicas would switch between a shared volume and per-replica volumes. The check uses volume
/// records, so it also works after the service was scaled to zero or removed.
pub(crate) fn sharing_warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let has_second = |name: &str| has_data(state, &Volume::slot_record(name, 2));
    if let Some(name) = Footprint::from_spec(spec).shared_volume().filter(|name| has_second(name)) {
        return Some(format!(
            "all replicas will share the first replica's volume {name}. The other replicas will no longer \
             use their own instances of the volume. To keep a separate volume for each replica, allow only \
             one replica per node"
        ));
    }
    let is_spread = matches!(spec.mode, ServiceMode::Replicated { replicas: 2.. })
        && Footprint::from_spec(spec).is_one_per_node();
    let mounts = spec.task_template.mounts().iter().filter(|mount| is_spread && mount.is_writable_data());
    let name = mounts.map(|mount| &mount.source).find(|name| has_data(state, name) && !has_second(name))?;
    Some(format!(
        "only the first replica can access the data in volume {name}. The other replicas run on other \
         nodes, each with its own volume"
    ))
}
