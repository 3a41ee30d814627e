//! Task volumes: detection of mounts that hold persistent data, and the volume information exchanged by
//! managers and nodes.

use crate::container::Mount;
use crate::digest::Digest;
use crate::id::ServiceId;
use crate::service::{LABEL_STACK, ServiceSpec, TaskSpec};
use crate::task::{Task, TaskState, TaskStatus, TaskVolume};
use crate::task_template::{TaskValues, TemplateInput};
use crate::team::{APPLICATION_LABELS, COPY_APPLICATION_LABEL, TEAM_LABEL};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Label that, when `true`, marks a volume as disposable. Such a volume does not pin its service to a node.
pub const CACHE_LABEL: &str = "gantry.cache";

/// Service label that, when `false`, lets a service move away from the directories that it bind-mounts.
pub const PIN_LABEL: &str = "gantry.pin";

/// Service label that lets an identical service of the same stack write to the same local volume if `true`.
pub const SHARED_VOLUMES_LABEL: &str = "gantry.shared-volumes";

/// Label that reserves disk space for a volume without limiting its size.
pub const SIZE_LABEL: &str = "gantry.size";

/// The option of the local driver that sets a volume's size.
pub const SIZE_OPTION: &str = "size";
/// The option of the local driver that gives a volume its own file system.
pub const FILESYSTEM_OPTION: &str = "filesystem";
/// The option of the local driver that compresses a volume with its own file system.
pub const COMPRESSION_OPTION: &str = "compression";

/// The label that Docker puts on anonymous volumes.
pub const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";

/// Placeholder for the node in a volume name template, used when the node is not known. Like `ANY_TASK` and
/// `ANY_SLOT`, it is a control character, which cannot occur in a valid volume name.
const ANY_NODE: &str = "\u{1}";
const ANY_TASK: &str = "\u{2}";
const ANY_SLOT: &str = "\u{3}";

/// System directories, which exist on every node. A service that bind-mounts one of these directories expects
/// the directory of whichever node it runs on. The contents therefore do not count as application data.
const SYSTEM_DIRECTORIES: [&str; 12] = [
    "/bin", "/boot", "/dev", "/lib", "/lib64", "/proc", "/run", "/sbin", "/sys", "/usr", "/var/log",
    "/var/run",
];
/// Paths that count as system paths only on an exact match. Their subdirectories may hold application data.
/// In contrast, each entry in `SYSTEM_DIRECTORIES` also covers everything below it.
const SYSTEM_PATHS: [&str; 16] = [
    "",
    "/etc",
    "/etc/group",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/passwd",
    "/etc/resolv.conf",
    "/etc/ssl/certs",
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/timezone",
    "/tmp",
    "/var",
    "/var/lib",
];

/// The named volumes of a node, by [`inventory_key`].
pub type Inventory = BTreeMap<String, LocalVolume>;

/// The bytes that each volume reserves on its node, by [`inventory_key`]. Volumes without a size are omitted.
/// Of the volumes that share their space, all but one have the size 0.
pub type VolumeSizes = BTreeMap<String, i64>;

/// The state of a named volume on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LocalVolume {
    /// A volume that is not tied to this node, because it is a cache or is configured with a driver or mount
    /// options.
    Portable,
    /// An empty directory that no task has used.
    Empty,
    /// A volume that contains data. The value is the volume's [`TaskVolume::id`]. If no task has used the
    /// volume yet, the ID is empty.
    Data(String),
}

/// Returns a volume's key in an [`Inventory`]. The key is a hash of the volume name. Hashing hides the name
/// from users who may inspect the node but may not see the volume.
pub fn inventory_key(name: &str) -> String {
    short_hash(name)
}

fn short_hash(text: &str) -> String {
    Digest::from_content(text.as_bytes()).hex().chars().take(16).collect()
}

/// Returns whether a volume with the given driver, options and labels holds data that exists only on its
/// node.
pub fn is_node_bound(
    driver: &str,
    options: &BTreeMap<String, String>,
    labels: &BTreeMap<String, String>,
) -> bool {
    matches!(driver, "" | "local") && has_own_storage(options) && !is_cache(labels)
}

/// Returns how many bytes a volume with the given driver, options and labels reserves on its node.
pub fn reserved_bytes(
    driver: &str,
    options: &BTreeMap<String, String>,
    labels: &BTreeMap<String, String>,
) -> Option<i64> {
    let text = options.get(SIZE_OPTION).or_else(|| labels.get(SIZE_LABEL))?;
    let is_local = matches!(driver, "" | "local") && has_own_storage(options);
    crate::size::parse(text).ok().filter(|bytes| is_local && *bytes > 0).map(u64::cast_signed)
}

/// Returns whether the local driver stores a volume with these options itself, instead of mounting a device.
pub fn has_own_storage(options: &BTreeMap<String, String>) -> bool {
    options.keys().all(|key| [SIZE_OPTION, FILESYSTEM_OPTION, COMPRESSION_OPTION].contains(&key.as_str()))
}

/// Separates a volume's name from the time in the name of the volume that keeps its replaced data.
pub const SET_ASIDE_INFIX: &str = ".replaced-";

/// Returns whether a volume keeps data that was set aside. Such a volume is removed only by name.
pub fn is_set_aside(name: &str) -> bool {
    name.contains(SET_ASIDE_INFIX)
}

/// Label of a volume that is a part of a release's snapshot. The value is the name of the application.
pub const SNAPSHOT_LABEL: &str = "gantry.snapshot";
/// Label with the name of the volume, or the host path, that such a volume is a copy of.
pub const SNAPSHOT_SOURCE_LABEL: &str = "gantry.snapshot.source";
const SNAPSHOT_INFIX: &str = ".snapshot-";

/// Returns the name of the volume that has the snapshot `id` of `source`, which is a volume or a host path.
pub fn snapshot_name(source: &str, id: &str) -> String {
    match source.starts_with('/') {
        true => format!("bind-{}{SNAPSHOT_INFIX}{id}", short_hash(source)),
        false => format!("{source}{SNAPSHOT_INFIX}{id}"),
    }
}

/// Returns the ID in a [`snapshot_name`]. IDs sort by time.
pub fn snapshot_id(name: &str) -> Option<&str> {
    Some(name.rsplit_once(SNAPSHOT_INFIX)?.1)
}

/// Returns the name of the volume that keeps what `volume` had before the restore with this ID.
pub fn aside_name(volume: &str, restore: &str) -> String {
    format!("{volume}{SET_ASIDE_INFIX}{restore}")
}

/// Returns whether `name` has the form of a [`snapshot_name`] or an [`aside_name`]. Rollbacks trust those
/// names, so users cannot create such a volume.
pub fn is_copy_name(name: &str) -> bool {
    original_name(name).is_some()
}

/// Returns the name of the volume that the volume `name` is a copy of, if it [is one](is_copy_name).
pub fn original_name(name: &str) -> Option<&str> {
    let is_time =
        |id: &str| id.split_once('T').is_some_and(|(day, _)| day.len() == 8 && day.parse::<u32>().is_ok());
    let mut parts = [SNAPSHOT_INFIX, SET_ASIDE_INFIX].into_iter().filter_map(|infix| name.rsplit_once(infix));
    parts.find(|(_, id)| is_time(id)).map(|(original, _)| original)
}

/// Returns the labels that a copy of a volume keeps, so that the same users have access to it. It belongs to
/// no project or service.
pub fn copied_labels(mut labels: BTreeMap<String, String>) -> BTreeMap<String, String> {
    let application = APPLICATION_LABELS.iter().find_map(|key| labels.get(*key)).cloned();
    labels
        .retain(|key, _| key == TEAM_LABEL || !key.starts_with("com.docker.") && !key.starts_with("gantry."));
    labels.extend(application.map(|name| (COPY_APPLICATION_LABEL.to_owned(), name)));
    labels
}

fn is_cache(labels: &BTreeMap<String, String>) -> bool {
    labels.get(CACHE_LABEL).is_some_and(|value| value == "true")
}

/// Returns whether a normalized absolute path is a system path or a socket, rather than application data.
pub fn is_system_path(path: &str) -> bool {
    let path = path.trim_end_matches('/');
    SYSTEM_PATHS.contains(&path)
        || SYSTEM_DIRECTORIES.iter().any(|directory| is_below(path, directory))
        || is_socket(path)
}

/// Returns whether a normalized absolute path may hold application data. Paths inside `project_dir` qualify
/// even if the project is under a system directory such as `/usr`. Sockets never qualify.
pub fn is_application_path(path: &str, project_dir: &str) -> bool {
    !is_system_path(path) || is_below(path, project_dir) && !is_socket(path)
}

/// Returns whether a normalized absolute path may hold application data. The result is `false` for system
/// paths. Directories under `/usr/local` and `/usr/src` are not treated as system paths here.
pub fn is_data_path(path: &str) -> bool {
    // These system directories commonly hold projects and databases.
    ["/usr/local", "/usr/src"].iter().any(|projects| is_application_path(path, projects))
}

/// Returns whether `path` equals `directory` or is inside it. Always false if `directory` is the root.
pub fn is_below(path: &str, directory: &str) -> bool {
    let directory = directory.trim_end_matches('/');
    !directory.is_empty()
        && path.strip_prefix(directory).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn is_socket(path: &str) -> bool {
    path.rsplit_once('.').is_some_and(|(_, end)| end == "sock")
}

impl Mount {
    /// Returns whether this is a volume mount.
    pub fn is_volume(&self) -> bool {
        matches!(self.r#type.as_str(), "" | "volume")
    }

    /// Returns whether this mounts an anonymous volume.
    pub fn is_anonymous(&self) -> bool {
        let is_marked =
            self.volume_options.as_ref().is_some_and(|it| it.labels.contains_key(ANONYMOUS_LABEL));
        self.is_volume() && (self.source.is_empty() || is_marked)
    }

    /// Returns whether the mounted volume's data exists on only one node (see [`is_node_bound`]). The result
    /// is based on the options in this mount. If the volume already exists with different options, those
    /// options are not considered.
    pub fn is_node_bound(&self) -> bool {
        let Some(volume) = &self.volume_options else { return self.is_volume() };
        let driver = volume.driver_config.clone().unwrap_or_default();
        self.is_volume() && is_node_bound(&driver.name, &driver.options, &volume.labels)
    }

    /// Returns how many bytes the volume reserves if this mount creates it.
    pub fn reserved_bytes(&self) -> Option<i64> {
        let volume = self.volume_options.as_ref().filter(|_| self.is_volume())?;
        match &volume.driver_config {
            Some(driver) => reserved_bytes(&driver.name, &driver.options, &volume.labels),
            None => reserved_bytes("", &BTreeMap::new(), &volume.labels),
        }
    }

    /// Returns whether the options in this mount describe a volume that supports snapshots.
    pub fn supports_snapshots(&self) -> bool {
        let driver = self.volume_options.as_ref().and_then(|volume| volume.driver_config.as_ref());
        self.is_node_bound() && driver.is_some_and(|driver| driver.options.contains_key(FILESYSTEM_OPTION))
    }

    /// Returns the name of the QoS class that the volume's labels in this mount select.
    pub fn class_name(&self) -> Option<&String> {
        self.volume_options.as_ref()?.labels.get(crate::qos_class::LABEL)
    }

    /// Returns whether the mount gives write access to persistent data, which a replacement task would also
    /// use. Named volumes hold persistent data unless they are caches. Bind mounts hold persistent data
    /// unless they mount a system path.
    pub fn is_writable_data(&self) -> bool {
        let is_data = match self.r#type.as_str() {
            "bind" => is_data_path(&self.source),
            "cluster" => true,
            _ => {
                self.is_volume()
                    && !self.volume_options.as_ref().is_some_and(|volume| is_cache(&volume.labels))
            }
        };
        let is_per_task = [".Task.ID", ".Task.Name"].iter().any(|field| self.source.contains(field));
        is_data && !self.read_only && !self.source.is_empty() && !is_per_task
    }
}

impl TaskSpec {
    /// Returns the container's mounts.
    pub fn mounts(&self) -> &[Mount] {
        self.container_spec.as_ref().map_or(&[], |container| &container.mounts)
    }

    /// Returns the services whose namespaces or volumes the containers use.
    pub fn companions(&self) -> impl Iterator<Item = &str> {
        self.container_spec.iter().flat_map(|it| &it.host).flat_map(|host| host.companions())
    }

    /// Returns whether the containers can write persistent data.
    pub fn writes_data(&self) -> bool {
        self.mounts().iter().any(Mount::is_writable_data) || self.writable_volumes_from().next().is_some()
    }

    /// Returns the `volumes_from` entries that are not read-only.
    pub fn writable_volumes_from(&self) -> impl Iterator<Item = &String> {
        let options = self.container_spec.iter().filter_map(|container| container.host.as_deref());
        options.flat_map(|host| &host.volumes_from).filter(|from| !from.ends_with(":ro"))
    }

    /// Returns whether two services of an application might write to the same data even though their mount
    /// sources differ. The result is `true` in two cases:
    ///
    /// - Both services write persistent data, and at least one service inherits writable mounts through
    ///   `volumes_from`.
    /// - Both services have a writable bind mount at the same container path. One host path could be inside
    ///   the other host path, or be a symlink to it.
    pub fn may_alias(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|spec| {
            let binds = spec.mounts().iter().filter(|mount| !mount.is_volume() && mount.is_writable_data());
            binds.map(|mount| &mount.target).collect::<BTreeSet<_>>()
        });
        !own.is_disjoint(&others) || self.may_inherit(other)
    }

    /// Returns whether the two specs might share data through `volumes_from`. Sharing is possible if both
    /// specs write persistent data and at least one spec inherits writable mounts.
    pub fn may_inherit(&self, other: &Self) -> bool {
        let inherits = self.writable_volumes_from().chain(other.writable_volumes_from()).next().is_some();
        inherits && self.writes_data() && other.writes_data()
    }
}

impl ServiceSpec {
    /// Returns the volumes and host paths that the first replica writes to through `mounts`.
    pub fn writable_data<'m>(&self, mounts: impl IntoIterator<Item = &'m Mount>) -> BTreeSet<String> {
        let service_id = &ServiceId::default();
        Replica { service_id, service_name: &self.name, labels: &self.labels, slot: 1 }.writable_data(mounts)
    }

    /// Returns the volumes, host paths and `volumes_from` entries that both services write to.
    pub fn common_data(&self, other: &Self) -> BTreeSet<String> {
        let [own, others] = [self, other].map(|spec| {
            let mut data = spec.writable_data(spec.task_template.mounts());
            data.extend(spec.task_template.writable_volumes_from().cloned());
            data
        });
        &own & &others
    }

    /// Returns whether two services in an application may write to the same data, even under different names.
    pub fn shares_data_with(&self, other: &Self) -> bool {
        !self.common_data(other).is_empty() || self.task_template.may_alias(&other.task_template)
    }
}

impl TaskStatus {
    /// Returns the container's local volumes. Empty until the container exists.
    pub fn volumes(&self) -> &[TaskVolume] {
        self.container_status.as_ref().map_or(&[], |container| &container.volumes)
    }
}

impl Task {
    /// Returns the task's service and slot.
    pub fn replica(&self) -> Replica<'_> {
        Replica {
            service_id: &self.service_id,
            service_name: &self.service_name,
            labels: &self.service_labels,
            slot: self.slot,
        }
    }

    /// Returns the volumes that the node reported for this task.
    pub fn reported_volumes(&self) -> &[TaskVolume] {
        self.status.volumes()
    }

    /// Returns whether the task's anonymous volumes are kept after the task is removed. They are not kept for
    /// global services and jobs, except for a plan's job that uses the volumes of a replica.
    pub fn keeps_anonymous_volumes(&self) -> bool {
        self.slot != 0 && !self.is_job() && self.plan_job().is_none_or(|job| job.mounts_volumes)
    }

    /// Returns the sizes that the task's mounts ask for. Omits a volume whose name depends on the node or on
    /// the task, because it cannot be matched with the node's report.
    pub fn volume_sizes(&self) -> VolumeSizes {
        let sized = |mount: &Mount| {
            let bytes = mount.reserved_bytes()?;
            let name = match mount.source.as_str() {
                "" if self.keeps_anonymous_volumes() => {
                    let path = crate::container::clean_path(&mount.target);
                    self.replica().anonymous_volumes().name(&path.to_string_lossy())
                }
                source if self.slot == 0 && source.contains("{{") => return None,
                _ => self.replica().source(mount)?,
            };
            (!name.is_empty() && !name.contains(char::is_control)).then(|| (inventory_key(&name), bytes))
        };
        self.spec.mounts().iter().filter_map(sized).collect()
    }

    /// Returns whether this task must wait for the task `stopping` to exit before it starts. Waiting is
    /// required if both tasks use the same container, or write to the same data on the same node.
    ///
    /// There are two exceptions. A task does not wait for a different replica of its own service. In a
    /// handover, the new task does not wait for the old task.
    pub fn waits_for(&self, stopping: &Task) -> bool {
        let is_sibling = self.service_id == stopping.service_id && self.slot != stopping.slot;
        let is_handover = self.service_id == stopping.service_id && !self.spec.handover.is_empty();
        let stack = self.service_labels.get(LABEL_STACK);
        // Suspected aliasing justifies a delay only if the other task could be this task's predecessor.
        let is_renamed = stopping.desired_state >= TaskState::Remove
            && stack.is_some()
            && stack == stopping.service_labels.get(LABEL_STACK);
        let shares_data = !self.writable_data().is_disjoint(&stopping.writable_data())
            || (is_renamed || self.service_id == stopping.service_id) && self.spec.may_alias(&stopping.spec);
        !is_sibling && !is_handover && shares_data
            || self.reused_container().is_some_and(|it| stopping.container_id() == Some(&it.container_id))
    }

    /// Returns the source of each cluster mount with its template expanded, and whether it is read-only.
    pub fn cluster_sources(&self) -> impl Iterator<Item = (String, bool)> {
        let mounts =
            self.spec.mounts().iter().filter(|mount| mount.is_cluster() && !self.borrows_container());
        mounts.map(|mount| (self.replica().source(mount).unwrap_or_default(), mount.read_only))
    }

    /// Returns the volume names and host paths to which the task can write data.
    pub fn writable_data(&self) -> BTreeSet<String> {
        // An invocation of a resident job has no mounts of its own.
        let (replica, mounts) =
            (self.replica(), if self.call().is_some() { &[] } else { self.spec.mounts() });
        let named: Vec<String> = mounts.iter().filter_map(|mount| replica.source(mount)).collect();
        let reported = self.reported_volumes().iter().filter(|volume| !volume.anonymous_path.is_empty());
        let anonymous = self.volumes.iter().filter(|volume| !named.contains(&volume.name)).chain(reported);
        let mut data = replica.writable_data(mounts);
        data.extend(anonymous.map(|volume| volume.name.clone()));
        data
    }
}

/// One replica of a service, identified by the service and a slot number. Used to derive the replica's volume
/// names.
#[derive(Debug, Clone, Copy)]
pub struct Replica<'a> {
    /// The service ID.
    pub service_id: &'a ServiceId,
    /// The service's name.
    pub service_name: &'a str,
    /// The service's labels.
    pub labels: &'a BTreeMap<String, String>,
    /// The slot; 0 for a global service.
    pub slot: u64,
}

impl Replica<'_> {
    /// If `mount` uses a volume whose data ties this replica to one node, returns the volume's name. Returns
    /// `None` if the service is global, if the volume is anonymous, or if the volume's name depends on the
    /// node or task.
    pub fn bound_volume(&self, mount: &Mount) -> Option<String> {
        let name = self.source(mount).filter(|_| self.slot != 0 && mount.is_node_bound())?;
        (!name.is_empty() && !name.contains(ANY_NODE) && !name.contains(ANY_TASK)).then_some(name)
    }

    /// Returns the naming scheme for this replica's anonymous volumes.
    pub fn anonymous_volumes(&self) -> AnonymousVolumes {
        AnonymousVolumes {
            service_id: self.service_id.clone(),
            service_name: self.service_name.to_owned(),
            slot: self.slot,
        }
    }

    /// Returns a pattern for the volume names that `mount` can have on the given node. The pattern matches
    /// every slot number.
    pub fn pattern(&self, mount: &Mount, node_id: &str, hostname: &str) -> Option<NamePattern> {
        let slot = if self.slot == 0 { node_id } else { ANY_SLOT };
        self.expand(&mount.source, slot, node_id, hostname).filter(|_| mount.is_volume()).map(NamePattern)
    }

    fn writable_data<'m>(&self, mounts: impl IntoIterator<Item = &'m Mount>) -> BTreeSet<String> {
        let sources =
            mounts.into_iter().filter(|mount| mount.is_writable_data()).filter_map(|it| self.source(it));
        sources.map(|source| source.trim_end_matches('/').to_owned()).collect()
    }

    fn source(&self, mount: &Mount) -> Option<String> {
        self.expand(&mount.source, &self.slot.to_string(), ANY_NODE, ANY_NODE)
    }

    fn expand(&self, text: &str, slot: &str, node_id: &str, hostname: &str) -> Option<String> {
        if !text.contains("{{") {
            return Some(text.to_owned());
        }
        let values = TaskValues::from_input(&TemplateInput {
            service_id: self.service_id.as_str(),
            service_name: self.service_name,
            service_labels: self.labels,
            node_id,
            hostname,
            platform: ("linux", std::env::consts::ARCH),
            task_id: ANY_TASK,
            task_name: ANY_TASK,
            slot,
        });
        values.expand(text).ok()
    }
}

/// A naming scheme for anonymous volumes. The names are stable, so a replacement task reuses the volumes of
/// the previous task in its slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnonymousVolumes {
    service_id: ServiceId,
    service_name: String,
    slot: u64,
}

impl AnonymousVolumes {
    /// Returns the name of the anonymous volume mounted at `path`. The volume name depends on the service ID.
    /// If another team later creates a service with the same name, that service has a different ID and so
    /// does not get this volume.
    pub fn name(&self, path: &str) -> String {
        format!("{}{}", self.prefix(path), self.slot)
    }

    /// Returns a pattern that matches the volume mounted at `path` for any slot.
    pub fn pattern(&self, path: &str) -> NamePattern {
        NamePattern(self.prefix(path) + ANY_SLOT)
    }

    fn prefix(&self, path: &str) -> String {
        format!("{}_{}_", self.service_name, short_hash(&format!("{}{path}", self.service_id)))
    }
}

/// A pattern for volume names, which may contain a placeholder that matches any slot number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamePattern(String);

impl NamePattern {
    /// Returns the entries of `names` that match the pattern, each with its slot number. The slot number is 0
    /// if the pattern has no slot placeholder.
    pub fn matches<'n>(&self, names: &'n BTreeSet<String>) -> Vec<(&'n String, u64)> {
        let Some((prefix, _)) = self.0.split_once(ANY_SLOT) else {
            return names.get(&self.0).map(|name| (name, 0)).into_iter().collect();
        };
        let slot = |name: &'n String| {
            let rest = &name[prefix.len()..];
            let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
            let mut slots = (1..=digits).map(|length| &rest[..length]);
            Some((name, slots.find(|slot| self.0.replace(ANY_SLOT, slot) == *name)?.parse().ok()?))
        };
        names
            .range(prefix.to_owned()..)
            .take_while(|name| name.starts_with(prefix))
            .filter_map(slot)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn mount(value: Value) -> Mount {
        serde_json::from_value(value).unwrap()
    }

    fn task(slot: u64) -> Task {
        Task { service_name: "db".to_owned(), slot, ..Task::default() }
    }

    #[test]
    fn only_a_local_volume_of_a_replica_is_bound_to_a_node() {
        let bound = |slot, value| task(slot).replica().bound_volume(&mount(value));
        let with = |options| bound(1, json!({"Source": "v", "VolumeOptions": options}));
        assert_eq!(bound(2, json!({"Source": "{{.Service.Name}}-{{.Task.Slot}}"})).unwrap(), "db-2");
        assert_eq!(with(json!({"DriverConfig": {"Options": {"size": "1g"}}})).unwrap(), "v");
        for exempt in [
            bound(0, json!({"Source": "v"})),
            bound(1, json!({"Source": "v-{{.Node.Hostname}}"})),
            bound(1, json!({"Source": "v-{{.Task.ID}}"})),
            bound(1, json!({"Type": "bind", "Source": "/srv"})),
            with(json!({"DriverConfig": {"Name": "rclone"}})),
            with(json!({"DriverConfig": {"Options": {"type": "nfs"}}})),
            with(json!({"Labels": {CACHE_LABEL: "true"}})),
        ] {
            assert_eq!(exempt, None);
        }
    }

    #[test]
    fn system_paths_caches_and_read_only_mounts_are_not_writable_data() {
        let bind = |source| mount(json!({"Type": "bind", "Source": source})).is_writable_data();
        assert!(bind("/var/lib/postgresql") && bind("/runner"));
        assert!(!bind("/var/run/docker.sock") && !bind("/srv/app.sock") && !bind("/") && !bind("/etc/"));
        assert!(!mount(json!({"Source": "v", "ReadOnly": true})).is_writable_data());
        assert!(
            !mount(json!({"Source": "v", "VolumeOptions": {"Labels": {CACHE_LABEL: "true"}}}))
                .is_writable_data()
        );
    }

    #[test]
    fn services_share_data_if_their_sources_mean_the_same() {
        let service = |name: &str, kind: &str, source: &str| -> ServiceSpec {
            let container = json!({"Mounts": [{"Type": kind, "Source": source}]});
            serde_json::from_value(json!({"Name": name, "TaskTemplate": {"ContainerSpec": container}}))
                .unwrap()
        };
        assert!(service("db", "bind", "/srv/db/").shares_data_with(&service("pg", "bind", "/srv/db")));
        let own = |name: &str| service(name, "volume", "{{.Service.Name}}");
        assert!(!own("db").shares_data_with(&own("pg")));
        assert!(own("db").shares_data_with(&service("pg", "volume", "db")));
    }

    #[test]
    fn a_pattern_matches_the_volumes_of_all_slots_and_no_others() {
        let names = ["db-1", "db-12", "db-120", "db-backup", "db-", "db", "host1"].map(str::to_owned).into();
        let matches = |source: &str| {
            let pattern =
                task(1).replica().pattern(&mount(json!({"Source": source})), "id", "host1").unwrap();
            Vec::from_iter(pattern.matches(&names).into_iter().map(|(name, slot)| (name.as_str(), slot)))
        };
        assert_eq!(matches("db-{{.Task.Slot}}"), [("db-1", 1), ("db-12", 12), ("db-120", 120)]);
        assert_eq!(matches("db-{{.Task.Slot}}0"), [("db-120", 12)]);
        assert_eq!(matches("{{.Node.Hostname}}"), [("host1", 0)]);
    }

    #[test]
    fn other_host_paths_at_the_same_mount_point_delay_only_a_possible_successor() {
        let task = |service: u8, source: &str, desired_state| {
            let container = json!({"Mounts": [{"Type": "bind", "Source": source, "Target": "/data"}]});
            Task {
                service_id: ServiceId::from_random([service; 17]),
                service_labels: [(LABEL_STACK.to_owned(), "shop".to_owned())].into(),
                spec: serde_json::from_value(json!({"ContainerSpec": container})).unwrap(),
                desired_state,
                ..Task::default()
            }
        };
        let new = task(1, "/shop/link", TaskState::Running);
        assert!(new.waits_for(&task(2, "/shop/data", TaskState::Remove)));
        assert!(!new.waits_for(&task(2, "/shop/data", TaskState::Shutdown)));
    }
}
