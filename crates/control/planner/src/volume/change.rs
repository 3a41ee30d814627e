//! Detects service changes that would leave existing data behind.

use super::record;
use crate::state::State;
use gantry_model::container::{Mount, clean_path};
use gantry_model::service::{Service, ServiceMode, ServiceSpec};
use gantry_model::task_volume::Replica;
use gantry_resources::application::LABEL_SERVICE;
use gantry_resources::footprint::Footprint;
use gantry_resources::volume::Volume;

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

/// Returns the existing data that `service` would mount under `spec`.
fn data<'s>(state: &State, service: &'s Service, spec: &'s ServiceSpec) -> Vec<Data<'s>> {
    let (replica, template) = (first_replica(service, spec), &spec.task_template);
    let named = template.mounts().iter().filter(|mount| mount.is_writable_data()).filter_map(|mount| {
        let name = match mount.is_volume() {
            true => replica.bound_volume(mount).filter(|name| has_data(state, name))?,
            false => mount.source.clone(),
        };
        Some(Data { name, mount_point: &mount.target, is_anonymous: mount.is_anonymous() })
    });
    let anonymous = Footprint::of(service).with_spec(spec).anonymous_paths().map(|path| Data {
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
        !kept.iter().any(is_same) && mount.is_none_or(|mount| mount.source != it.name)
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

/// Returns a warning for each mount point whose data changes when `new` updates or replaces `old`.
pub fn warnings(state: &State, old: &Service, new: &ServiceSpec) -> Vec<String> {
    let inherits = old.spec.name == new.name && new.task_template.writable_volumes_from().next().is_some();
    let replaced = dropped(state, old, new).into_iter().filter(|(_, mount)| mount.is_some() || inherits);
    let warning = |(Data { name, mount_point, .. }, _)| {
        format!(
            "service {} will not see the data that {} had at {mount_point}. The data remains in {name} and \
             is not copied. To keep using the data, mount {name} at {mount_point}",
            new.name,
            if old.spec.name == new.name { "it" } else { &old.spec.name }
        )
    };
    replaced.map(warning).collect()
}

/// Warns if the replicas would switch between a shared volume and per-replica volumes. The check uses volume
/// records, so it also works after the service was scaled to zero or removed.
pub(crate) fn sharing_warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let has_second = |name: &str| has_data(state, &Volume::slot_record(name, 2));
    if let Some(name) = Footprint::of_spec(spec).shared_volume().filter(|name| has_second(name)) {
        return Some(format!(
            "all replicas will share the first replica's volume {name}. The other replicas will no longer \
             use their own instances of the volume. To keep a separate volume for each replica, allow only \
             one replica per node"
        ));
    }
    let is_spread = matches!(spec.mode, ServiceMode::Replicated { replicas: 2.. })
        && Footprint::of_spec(spec).is_one_per_node();
    let mounts = spec.task_template.mounts().iter().filter(|mount| is_spread && mount.is_writable_data());
    let name = mounts.map(|mount| &mount.source).find(|name| has_data(state, name) && !has_second(name))?;
    Some(format!(
        "only the first replica can access the data in volume {name}. The other replicas run on other \
         nodes, each with its own volume"
    ))
}
