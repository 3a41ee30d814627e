//! The volumes of tasks: which mounts hold data, and what managers and nodes tell each other about them.

use crate::container::Mount;
use crate::digest::Digest;
use crate::id::ServiceId;
use crate::service::{LABEL_STACK, ServiceSpec, TaskSpec};
use crate::task::{Task, TaskState, TaskStatus, TaskVolume};
use crate::task_template::{TaskValues, TemplateInput};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// With the value `true`, this label marks a volume whose content may be lost. It does not tie its service to a node.
pub const CACHE_LABEL: &str = "gantry.cache";

/// The label that Docker puts on anonymous volumes.
pub const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";

/// Stand for the values of templates that are not known. They cannot occur in a volume's name.
const ANY_NODE: &str = "\u{1}";
const ANY_TASK: &str = "\u{2}";
const ANY_SLOT: &str = "\u{3}";

/// Directories of the operating system. A bind mount of one means that of whichever node runs the container.
const SYSTEM_DIRECTORIES: [&str; 12] = [
    "/bin", "/boot", "/dev", "/lib", "/lib64", "/proc", "/run", "/sbin", "/sys", "/usr", "/var/log",
    "/var/run",
];
/// Other paths that every node has. What is below them may be an application's data.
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

/// What a node has under a volume's name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LocalVolume {
    /// A cache, or a volume with a driver or mount options. Its data does not depend on the node.
    Portable,
    /// An empty directory that no task has used.
    Empty,
    /// A directory with data, and its [`TaskVolume::id`]. The id is empty if no task has used it.
    Data(String),
}

/// Returns the key of a volume in an [`Inventory`]. It is a hash, because a user may read nodes but not all volumes.
pub fn inventory_key(name: &str) -> String {
    short_hash(name)
}

fn short_hash(text: &str) -> String {
    Digest::from_content(text.as_bytes()).hex().chars().take(16).collect()
}

/// Whether a volume with this driver, these options and these labels keeps data that exists only on its node.
pub fn is_node_bound(
    driver: &str,
    options: &BTreeMap<String, String>,
    labels: &BTreeMap<String, String>,
) -> bool {
    matches!(driver, "" | "local") && options.keys().all(|key| key == "size") && !is_cache(labels)
}

fn is_cache(labels: &BTreeMap<String, String>) -> bool {
    labels.get(CACHE_LABEL).is_some_and(|value| value == "true")
}

/// Whether a clean absolute path belongs to the operating system or is a socket, and so is no application's data.
pub fn is_system_path(path: &str) -> bool {
    let path = path.trim_end_matches('/');
    SYSTEM_PATHS.contains(&path)
        || SYSTEM_DIRECTORIES.iter().any(|directory| is_below(path, directory))
        || is_socket(path)
}

/// Whether a clean absolute path may hold the data of the application in `project_dir`, which may itself be below a
/// system directory such as `/usr`.
pub fn is_application_path(path: &str, project_dir: &str) -> bool {
    !is_system_path(path) || is_below(path, project_dir) && !is_socket(path)
}

/// Whether what a container writes to a clean absolute path is an application's data.
pub fn is_data_path(path: &str) -> bool {
    // People keep projects and databases in these system directories.
    ["/usr/local", "/usr/src"].iter().any(|projects| is_application_path(path, projects))
}

/// Whether a path is a directory or lies in it. Nothing counts as lying in the root directory.
pub fn is_below(path: &str, directory: &str) -> bool {
    let directory = directory.trim_end_matches('/');
    !directory.is_empty()
        && path.strip_prefix(directory).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn is_socket(path: &str) -> bool {
    path.rsplit_once('.').is_some_and(|(_, end)| end == "sock")
}

impl Mount {
    /// Whether it mounts a volume.
    pub fn is_volume(&self) -> bool {
        matches!(self.r#type.as_str(), "" | "volume")
    }

    /// Whether it mounts a volume that the user has not named.
    pub fn is_anonymous(&self) -> bool {
        let is_marked =
            self.volume_options.as_ref().is_some_and(|it| it.labels.contains_key(ANONYMOUS_LABEL));
        self.is_volume() && (self.source.is_empty() || is_marked)
    }

    /// Whether it mounts a volume for which [`is_node_bound`] holds, as far as the mount tells.
    pub fn is_node_bound(&self) -> bool {
        let Some(volume) = &self.volume_options else { return self.is_volume() };
        let driver = volume.driver_config.clone().unwrap_or_default();
        self.is_volume() && is_node_bound(&driver.name, &driver.options, &volume.labels)
    }

    /// Whether a container can write to data that its successor would mount too: a named volume that is no cache, or
    /// a host path that is no system path.
    pub fn is_writable_data(&self) -> bool {
        let is_data = match self.r#type.as_str() {
            "bind" => is_data_path(&self.source),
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
    /// The mounts of its container.
    pub fn mounts(&self) -> &[Mount] {
        self.container_spec.as_ref().map_or(&[], |container| &container.mounts)
    }

    /// Whether its containers can write to data that outlives them.
    pub fn writes_data(&self) -> bool {
        self.mounts().iter().any(Mount::is_writable_data) || self.writable_volumes_from().next().is_some()
    }

    /// The entries of `volumes_from` that are not read-only.
    pub fn writable_volumes_from(&self) -> impl Iterator<Item = &String> {
        let options = self.container_spec.iter().filter_map(|container| container.host.as_deref());
        options.flat_map(|host| &host.volumes_from).filter(|from| !from.ends_with(":ro"))
    }

    /// Whether two services of one application may write to the same data under different names: through
    /// `volumes_from`, or through host paths at the same mount point, which may be nested or symbolic links.
    pub fn may_alias(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|spec| {
            let binds = spec.mounts().iter().filter(|mount| !mount.is_volume() && mount.is_writable_data());
            binds.map(|mount| &mount.target).collect::<BTreeSet<_>>()
        });
        !own.is_disjoint(&others) || self.may_inherit(other)
    }

    /// Whether both write data, and one of them does so through `volumes_from`.
    pub fn may_inherit(&self, other: &Self) -> bool {
        let inherits = self.writable_volumes_from().chain(other.writable_volumes_from()).next().is_some();
        inherits && self.writes_data() && other.writes_data()
    }
}

impl ServiceSpec {
    /// Whether the first replicas of two services of one application may write to the same volume or host path.
    pub fn shares_data_with(&self, other: &Self) -> bool {
        let service_id = &ServiceId::default();
        let [own, others] = [self, other].map(|spec| {
            let replica = Replica { service_id, service_name: &spec.name, labels: &spec.labels, slot: 1 };
            replica.writable_data(spec.task_template.mounts())
        });
        !own.is_disjoint(&others) || self.task_template.may_alias(&other.task_template)
    }
}

impl TaskStatus {
    /// The local volumes of the task's container. Empty until the container exists.
    pub fn volumes(&self) -> &[TaskVolume] {
        self.container_status.as_ref().map_or(&[], |container| &container.volumes)
    }
}

impl Task {
    /// Its service and slot.
    pub fn replica(&self) -> Replica<'_> {
        Replica {
            service_id: &self.service_id,
            service_name: &self.service_name,
            labels: &self.service_labels,
            slot: self.slot,
        }
    }

    /// The volumes that its node has reported.
    pub fn reported_volumes(&self) -> &[TaskVolume] {
        self.status.volumes()
    }

    /// Whether its anonymous volumes outlive it. Those of global services and of jobs do not.
    pub fn keeps_anonymous_volumes(&self) -> bool {
        self.slot != 0 && self.work.is_none() && self.job_iteration.is_none()
    }

    /// Whether it must not start while the container of `stopping`, on the same node, still runs. Replicas may share
    /// data, and so may the tasks of a handover.
    pub fn waits_for(&self, stopping: &Task) -> bool {
        let is_sibling = self.service_id == stopping.service_id && self.slot != stopping.slot;
        let is_handover = self.service_id == stopping.service_id && !self.spec.handover.is_empty();
        let stack = self.service_labels.get(LABEL_STACK);
        // Only a possible predecessor is worth a delay on a mere suspicion.
        let is_renamed = stopping.desired_state >= TaskState::Remove
            && stack.is_some()
            && stack == stopping.service_labels.get(LABEL_STACK);
        let shares_data = !self.writable_data().is_disjoint(&stopping.writable_data())
            || (is_renamed || self.service_id == stopping.service_id) && self.spec.may_alias(&stopping.spec);
        !is_sibling && !is_handover && shares_data
    }

    /// The names of the volumes and the host paths that it can write data to.
    pub fn writable_data(&self) -> BTreeSet<String> {
        // A call to a resident job has no container of its own.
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

/// A slot of a service. The names of its volumes follow from it.
#[derive(Debug, Clone, Copy)]
pub struct Replica<'a> {
    /// The service's id.
    pub service_id: &'a ServiceId,
    /// The service's name.
    pub service_name: &'a str,
    /// The service's labels.
    pub labels: &'a BTreeMap<String, String>,
    /// The slot; 0 for a global service.
    pub slot: u64,
}

impl Replica<'_> {
    /// Returns the name of the volume that a mount ties to one node. Anonymous volumes have none here, and neither
    /// have those whose template names the node or the task.
    pub fn bound_volume(&self, mount: &Mount) -> Option<String> {
        let name = self.source(mount).filter(|_| self.slot != 0 && mount.is_node_bound())?;
        (!name.is_empty() && !name.contains(ANY_NODE) && !name.contains(ANY_TASK)).then_some(name)
    }

    /// Returns how its anonymous volumes are named.
    pub fn anonymous_volumes(&self) -> AnonymousVolumes {
        AnonymousVolumes {
            service_id: self.service_id.clone(),
            service_name: self.service_name.to_owned(),
            slot: self.slot,
        }
    }

    /// Returns the names that a volume mount has on a node, in any slot.
    pub fn pattern(&self, mount: &Mount, node_id: &str, hostname: &str) -> Option<NamePattern> {
        let slot = if self.slot == 0 { node_id } else { ANY_SLOT };
        self.expand(&mount.source, slot, node_id, hostname).filter(|_| mount.is_volume()).map(NamePattern)
    }

    fn writable_data(&self, mounts: &[Mount]) -> BTreeSet<String> {
        let sources = mounts.iter().filter(|mount| mount.is_writable_data()).filter_map(|it| self.source(it));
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

/// Names the anonymous volumes of a slot, so that each of its tasks gets the same ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnonymousVolumes {
    service_id: ServiceId,
    service_name: String,
    slot: u64,
}

impl AnonymousVolumes {
    /// Returns the name of the volume at a mount point. It depends on the service's id, because a later service with
    /// the same name may belong to another team.
    pub fn name(&self, path: &str) -> String {
        format!("{}{}", self.prefix(path), self.slot)
    }

    /// Returns the names of that volume in all slots.
    pub fn pattern(&self, path: &str) -> NamePattern {
        NamePattern(self.prefix(path) + ANY_SLOT)
    }

    fn prefix(&self, path: &str) -> String {
        format!("{}_{}_", self.service_name, short_hash(&format!("{}{path}", self.service_id)))
    }
}

/// A volume name that may contain a slot number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamePattern(String);

impl NamePattern {
    /// Returns those of `names` that match, each with its slot, or with 0 if the pattern has none.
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
