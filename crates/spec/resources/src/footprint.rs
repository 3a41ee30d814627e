//! The footprint of a service: what its tasks hold that limits how they can be replaced or moved.
//!
//! Updates, drains, rebalancing, live migration and the defaults for Compose files all ask [`Footprint`]. A
//! new kind of volume, address or device needs one [`Obstacle`], and one row in `Obstacle::prevents`.
//!
//! # Examples
//!
//! ```
//! use gantry_resources::footprint::{Footprint, Obstacle};
//!
//! let spec = serde_json::from_value(serde_json::json!({
//!     "TaskTemplate": {"ContainerSpec": {"Mounts": [{"Source": "pgdata", "Target": "/data"}]}}
//! }))?;
//! assert_eq!(Footprint::from_spec(&spec).may_overlap(), Err(Obstacle::ExclusiveData("pgdata")));
//! # Ok::<(), serde_json::Error>(())
//! ```

use crate::application::LABEL_DIR;
use crate::volume::Volume;
use gantry_model::container::{Mount, clean_path};
use gantry_model::job;
use gantry_model::service::{
    NetworkAttachmentConfig, PortConfig, PublishMode, Service, ServiceMode, ServiceSpec, TaskSpec,
};
use gantry_model::task::Task;

/// What limits the replacement or movement of a service's tasks. The message is a reason for users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle<'s> {
    /// The service is a Swarm job, or has job labels.
    #[error("it is a job")]
    Job,
    /// The service is global.
    #[error("a global service runs one task on each node")]
    Global,
    /// A task that has exited is not started again.
    #[error("a new task would repeat work that runs only once")]
    OneOff,
    /// A local volume or a pinned host path ties the tasks to their nodes.
    #[error("it has data on its nodes")]
    LocalData,
    /// The service is stateful.
    #[error("each member of a stateful service has one task, which stays on its node")]
    Members,
    /// The service is a singleton.
    #[error("a singleton never runs two tasks at the same time")]
    Singleton,
    /// The tasks hand over sockets or state.
    #[error("with handover, a new task takes over from the old one on the same node")]
    Handover,
    /// A port is published in host mode.
    #[error("clients reach its host-mode port at the address of its node")]
    HostPort,
    /// The tasks use the network namespace of their node.
    #[error("it uses the host network, so clients reach it at the address of its node")]
    HostNetwork,
    /// The tasks use the network namespace of another container.
    #[error("it uses the network namespace of another container")]
    SharedNetwork,
    /// The tasks use namespaces or volumes of other containers.
    #[error("it must run next to another container")]
    Companion,
    /// The tasks request an IP or MAC address.
    #[error("only one task at a time can have its static address")]
    StaticAddress,
    /// The tasks open a device of their node by its path.
    #[error("it uses the device {0} of its node")]
    Device(&'s str),
    /// The tasks request devices such as GPUs, or generic resources.
    #[error("it reserves devices")]
    DeviceRequest,
    /// The tasks mount this CSI volume.
    #[error("it mounts the cluster volume {0}")]
    ClusterVolume(&'s str),
    /// Only one task may write to this volume or host path at a time.
    #[error("two tasks would write to {0}")]
    ExclusiveData(&'s str),
    /// Like `ExclusiveData`, for the volume that the image declares at this path.
    #[error("two tasks would write to the anonymous volume at {0}")]
    AnonymousVolume(&'s str),
    /// The tasks write to this volume or host path, possibly together.
    #[error("it writes to {0}")]
    Data(&'s str),
    /// The tasks can write to this mount, which may be only a cache or a system path.
    #[error("it mounts {0} for writing")]
    WritableMount(&'s str),
}

/// The operations that the `may_…` methods of [`Footprint`] ask about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Overlap,
    DefaultOverlap,
    Stage,
    Move,
    Migrate,
}

impl Obstacle<'_> {
    fn prevents(self) -> &'static [Operation] {
        use Operation::{DefaultOverlap, Migrate, Move, Overlap, Stage};
        match self {
            Self::Members | Self::Singleton => &[Overlap, DefaultOverlap, Stage, Move, Migrate],
            Self::StaticAddress | Self::ExclusiveData(_) | Self::AnonymousVolume(_) => {
                &[Overlap, DefaultOverlap, Stage, Move]
            }
            Self::HostPort | Self::HostNetwork | Self::SharedNetwork => &[DefaultOverlap, Stage, Move],
            Self::Device(_) | Self::Data(_) => &[DefaultOverlap, Move],
            Self::DeviceRequest | Self::WritableMount(_) => &[DefaultOverlap],
            Self::Job | Self::Global | Self::Handover => &[Stage, Move, Migrate],
            Self::ClusterVolume(_) => &[Move, Migrate],
            Self::OneOff | Self::LocalData | Self::Companion => &[Move],
        }
    }
}

/// Answers whether a service's tasks may run side by side or move. Each refusal is the first [`Obstacle`]
/// that applies.
#[derive(Debug, Clone, Copy)]
pub struct Footprint<'s> {
    spec: &'s ServiceSpec,
    template: &'s TaskSpec,
    /// The mount points of the anonymous volumes that nodes have reported.
    anonymous_volumes: &'s [String],
}

impl<'s> Footprint<'s> {
    /// Describes a spec. The volumes that its image declares are not known yet.
    pub fn from_spec(spec: &'s ServiceSpec) -> Self {
        Self { spec, template: &spec.task_template, anonymous_volumes: &[] }
    }

    /// Describes a stored service.
    pub fn from_service(service: &'s Service) -> Self {
        Self { anonymous_volumes: &service.anonymous_volumes, ..Self::from_spec(&service.spec) }
    }

    /// Describes one task, whose template may be older than the service's.
    pub fn from_task(service: &'s Service, task: &'s Task) -> Self {
        Self { template: &task.spec, ..Self::from_service(service) }
    }

    /// Describes the same service with another spec.
    #[must_use]
    pub fn with_spec(self, spec: &'s ServiceSpec) -> Self {
        Self { spec, template: &spec.task_template, ..self }
    }

    /// Checks that a task may start while the one that it replaces still runs, whatever the update order.
    ///
    /// # Errors
    ///
    /// Returns why the old task must stop first.
    pub fn may_overlap(self) -> Result<(), Obstacle<'s>> {
        self.check(Operation::Overlap)
    }

    /// Like [`Self::may_overlap`], for a user who has not chosen an update order.
    ///
    /// # Errors
    ///
    /// Also returns what only some programs can share, such as a device.
    pub fn may_overlap_by_default(self) -> Result<(), Obstacle<'s>> {
        self.check(Operation::DefaultOverlap)
    }

    /// Checks that two versions can run side by side in a blue-green or canary update.
    ///
    /// # Errors
    ///
    /// Returns why they cannot, or why traffic cannot be switched between them.
    pub fn may_stage(self) -> Result<(), Obstacle<'s>> {
        self.check(Operation::Stage)
    }

    /// Checks that a healthy task can be replaced by one on another node without anyone noticing.
    ///
    /// # Errors
    ///
    /// Returns why the task should stay.
    pub fn may_move(self) -> Result<(), Obstacle<'s>> {
        self.check(Operation::Move)
    }

    /// Checks that a task can be live-migrated. The scheduler decides whether a given node can run it.
    ///
    /// # Errors
    ///
    /// Returns why it cannot.
    pub fn may_migrate(self) -> Result<(), Obstacle<'s>> {
        self.check(Operation::Migrate)
    }

    fn check(self, operation: Operation) -> Result<(), Obstacle<'s>> {
        let mut all = self.kind().chain(self.network()).chain(self.devices()).chain(self.data());
        all.find(|obstacle| obstacle.prevents().contains(&operation)).map_or(Ok(()), Err)
    }

    fn kind(self) -> impl Iterator<Item = Obstacle<'s>> {
        let Self { spec, template, .. } = self;
        // Validation copies the label into the template.
        let is_singleton = template.singleton || job::is_singleton(spec) == Ok(true);
        present([
            (spec.mode.is_job() || job::is_job(spec), Obstacle::Job),
            (spec.mode == ServiceMode::Global, Obstacle::Global),
            (self.is_bound(), Obstacle::LocalData),
            (spec.is_stateful(), Obstacle::Members),
            (is_singleton, Obstacle::Singleton),
            (!template.handover.is_empty(), Obstacle::Handover),
            (template.lifecycle.is_one_off(), Obstacle::OneOff),
        ])
    }

    fn network(self) -> impl Iterator<Item = Obstacle<'s>> {
        let networks = self.spec.effective_networks();
        let host = self.template.container_spec.as_ref().and_then(|container| container.host.as_deref());
        // In a handover, both tasks are in one network namespace.
        let has_address = networks.iter().any(NetworkAttachmentConfig::has_static_address)
            && self.template.handover.is_empty();
        present([
            (self.spec.ports().iter().any(|it| it.publish_mode == PublishMode::Host), Obstacle::HostPort),
            (networks.iter().any(|network| network.target == "host"), Obstacle::HostNetwork),
            (host.is_some_and(|host| !host.network_mode.is_empty()), Obstacle::SharedNetwork),
            (host.is_some_and(|it| it.companions().chain(it.containers()).count() > 0), Obstacle::Companion),
            (has_address, Obstacle::StaticAddress),
        ])
    }

    fn devices(self) -> impl Iterator<Item = Obstacle<'s>> {
        let hosts = self.template.container_spec.iter().flat_map(|container| &container.host);
        let is_requested = hosts.clone().any(|host| !host.resources.device_requests.is_empty())
            || self.template.resources.reservations.iter().any(|it| !it.generic_resources.is_empty());
        let devices = hosts.flat_map(|host| &host.resources.devices);
        devices
            .map(|device| Obstacle::Device(&device.path_on_host))
            .chain(is_requested.then_some(Obstacle::DeviceRequest))
    }

    fn data(self) -> impl Iterator<Item = Obstacle<'s>> {
        let (mounts, is_alone) = (self.template.mounts(), self.template.handover.is_empty());
        let cluster =
            mounts.iter().filter(|it| it.is_cluster()).map(|it| Obstacle::ClusterVolume(&it.source));
        let anonymous = self.anonymous_paths().filter(move |_| is_alone).map(Obstacle::AnonymousVolume);
        // A spec that lets several replicas write to the same data shows that concurrent writes are safe.
        let is_shared = self.shares_node();
        let written = self.written().map(move |source| {
            let is_exclusive = is_alone && (!is_shared || source.contains(".Task.Slot"));
            if is_exclusive { Obstacle::ExclusiveData(source) } else { Obstacle::Data(source) }
        });
        let is_writable = |it: &&Mount| !it.read_only && (it.is_volume() || it.r#type == "bind");
        let writable = mounts.iter().filter(is_writable).map(|mount| Obstacle::WritableMount(&mount.target));
        cluster.chain(written).chain(anonymous).chain(writable)
    }

    fn written(self) -> impl Iterator<Item = &'s str> {
        let mounts = self.template.mounts().iter().filter(|mount| mount.is_writable_data());
        mounts.map(|mount| &mount.source).chain(self.template.writable_volumes_from()).map(String::as_str)
    }

    /// Returns whether the tasks can write data that outlives them.
    pub fn writes_data(self) -> bool {
        self.written().chain(self.anonymous_paths()).next().is_some()
    }

    /// Returns the mount points of the anonymous volumes that the template does not override.
    pub fn anonymous_paths(self) -> impl Iterator<Item = &'s str> {
        self.anonymous_volumes.iter().map(String::as_str).filter(move |path| {
            let mount = self.template.mounts().iter().find(|it| clean_path(&it.target).as_os_str() == *path);
            mount.is_none_or(|mount| mount.source.is_empty() && mount.is_node_bound())
        })
    }

    /// Returns the host paths that pin the first replica of a service from `service create` or
    /// `stack deploy`, if its node reports them as local directories and the user has not decided otherwise.
    pub fn pinnable_paths(self) -> impl Iterator<Item = &'s str> {
        let Self { spec, template, .. } = self;
        let is_path = |mount: &&Mount| {
            mount.r#type == "bind" && mount.is_writable_data() && !mount.source.contains("{{")
        };
        template.mounts().iter().filter(is_path).map(|mount| mount.source.as_str()).filter(move |_| {
            matches!(spec.mode, ServiceMode::Replicated { .. })
                && !spec.labels.contains_key(LABEL_DIR)
                && !spec.is_stateful()
                && !job::is_job(spec)
        })
    }

    /// Returns whether the tasks may use data that is stored on one node, so that slots are not
    /// interchangeable.
    pub fn has_local_data(self) -> bool {
        self.is_bound() || self.pinnable_paths().next().is_some()
    }

    fn is_bound(self) -> bool {
        self.template.mounts().iter().any(Mount::is_node_bound)
            || self.anonymous_paths().next().is_some()
            || !self.spec.mode.is_by_node()
                && !Volume::host_path_records(&self.spec.labels, self.template).is_empty()
    }

    /// Returns the mounts that need a single writer, although nothing keeps the replacement of a task on a
    /// lost node from writing to them. They may be on shared storage.
    pub fn unfenced_mounts(self) -> impl Iterator<Item = &'s Mount> {
        let fails_over = matches!(self.spec.mode, ServiceMode::Replicated { .. })
            && !self.is_bound()
            && matches!(self.may_overlap(), Err(Obstacle::ExclusiveData(_) | Obstacle::StaticAddress));
        let is_unfenced = move |mount: &&Mount| {
            let options = mount.volume_options.iter().flat_map(|it| &it.driver_config).map(|it| &it.options);
            let is_memory = options.filter_map(|it| it.get("type")).any(|kind| kind == "tmpfs");
            fails_over && mount.is_writable_data() && !mount.is_cluster() && !is_memory
        };
        self.template.mounts().iter().filter(is_unfenced)
    }

    /// Returns whether at most one replica fits on a node. Each one then has its own volumes, as in Swarm.
    pub fn is_one_per_node(self) -> bool {
        is_one_per_node(self.template, self.spec.ports())
    }

    /// Returns whether there are several replicas, and they may run on the same node.
    fn shares_node(self) -> bool {
        matches!(self.spec.mode, ServiceMode::Replicated { replicas: 2.. }) && !self.is_one_per_node()
    }

    /// Returns a local volume that all replicas write to, so that they must run on the same node.
    pub fn shared_volume(self) -> Option<&'s str> {
        let mut mounts = self.template.mounts().iter().filter(|mount| !mount.source.contains("{{"));
        let shared = mounts.find(|mount| mount.is_node_bound() && mount.is_writable_data());
        shared.filter(|_| self.shares_node()).map(|mount| mount.source.as_str())
    }
}

/// Returns whether at most one task with this template and these ports fits on a node.
pub fn is_one_per_node(template: &TaskSpec, ports: &[PortConfig]) -> bool {
    let is_fixed = |port: &PortConfig| port.publish_mode == PublishMode::Host && port.published_port != 0;
    template.placement.max_replicas == 1 || ports.iter().any(is_fixed)
}

fn present<const N: usize>(all: [(bool, Obstacle<'_>); N]) -> impl Iterator<Item = Obstacle<'_>> {
    all.into_iter().filter_map(|(applies, obstacle)| applies.then_some(obstacle))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn spec(container: &Value, template: Value, replicas: u64) -> ServiceSpec {
        let mut spec = json!({"Mode": {"Replicated": {"Replicas": replicas}}, "TaskTemplate": template});
        spec["TaskTemplate"]["ContainerSpec"] = container.clone();
        serde_json::from_value(spec).unwrap()
    }

    /// Lists the operations that are refused.
    fn refused(spec: &ServiceSpec) -> String {
        let it = Footprint::from_spec(spec);
        let answers = [
            ("overlap", it.may_overlap()),
            ("default", it.may_overlap_by_default()),
            ("stage", it.may_stage()),
            ("move", it.may_move()),
            ("migrate", it.may_migrate()),
        ];
        Vec::from_iter(answers.iter().filter(|(_, it)| it.is_err()).map(|(name, _)| *name)).join(" ")
    }

    #[test]
    fn mounts_limit_a_service_according_to_who_writes() {
        let all = "overlap default stage move";
        for (mount, one, several) in [
            (json!({"Source": "v"}), all, "default move"),
            (json!({"Source": "v-{{.Task.Slot}}"}), all, all),
            (json!({"Source": "v", "ReadOnly": true}), "move", "move"),
            (json!({"Type": "bind", "Source": "/srv/db"}), all, "default move"),
            (json!({"Type": "bind", "Source": "/var/log"}), "default", "default"),
            (json!({"Type": "cluster", "Source": "v", "ReadOnly": true}), "move migrate", "move migrate"),
            (json!({"Type": "tmpfs"}), "", ""),
        ] {
            let answers = [1, 2].map(|count| refused(&spec(&json!({"Mounts": [mount]}), json!({}), count)));
            assert_eq!(answers, [one, several], "{mount}");
        }
    }

    #[test]
    fn addresses_limit_a_service() {
        let mac = json!({NetworkAttachmentConfig::OPTION_MAC: "02:00:00:00:00:01"});
        for (network, expected) in [
            (json!({"Target": "overlay"}), ""),
            (json!({"Target": "host"}), "default stage move"),
            (json!({"Target": "lan", "Addresses": ["10.0.0.9"]}), "overlap default stage move"),
            (json!({"Target": "lan", "DriverOpts": mac}), "overlap default stage move"),
        ] {
            assert_eq!(refused(&spec(&json!({}), json!({"Networks": [network]}), 1)), expected, "{network}");
        }
    }

    #[test]
    fn only_a_single_writer_that_can_fail_over_is_unfenced() {
        let volume =
            |kind| json!({"Source": "v", "VolumeOptions": {"DriverConfig": {"Options": {"type": kind}}}});
        for (mounts, replicas, count) in [
            (json!([volume("nfs")]), 1, 1),
            (json!([volume("nfs")]), 2, 0),
            (json!([volume("tmpfs")]), 1, 0),
            (json!([volume("nfs"), {"Source": "local"}]), 1, 0),
            (json!([{"Type": "cluster", "Source": "v"}]), 1, 0),
        ] {
            let mut spec = spec(&json!({"Mounts": mounts}), json!({}), replicas);
            assert_eq!(Footprint::from_spec(&spec).unfenced_mounts().count(), count, "{mounts}");
            spec.task_template.singleton = true;
            assert_eq!(Footprint::from_spec(&spec).unfenced_mounts().count(), 0, "{mounts}");
        }
    }

    /// The agent delays a task while its predecessor stops. It cannot do so if the managers keep that
    /// predecessor running, and the managers stop it for nothing if the agent sees no conflict.
    #[test]
    fn the_managers_and_the_agent_agree_on_who_must_wait() {
        let cache = json!({"Labels": {gantry_model::task_volume::CACHE_LABEL: "true"}});
        let sources = ["v", "v-{{.Task.Slot}}", "v-{{.Task.ID}}", "{{.Node.ID}}", "/srv/db/", "/run/a.sock"];
        let mut mounts = Vec::new();
        for (source, kind) in
            sources.iter().flat_map(|it| ["volume", "bind", "cluster"].map(|kind| (it, kind)))
        {
            for (read_only, options) in [(false, &Value::Null), (true, &Value::Null), (false, &cache)] {
                mounts.push(
                    json!({"Type": kind, "Source": source, "ReadOnly": read_only, "VolumeOptions": options}),
                );
            }
        }
        for pair in mounts.iter().flat_map(|first| mounts.iter().map(move |second| json!([first, second]))) {
            let spec = spec(&json!({"Mounts": pair}), json!({}), 1);
            let task = Task { spec: spec.task_template.clone().into(), slot: 1, ..Task::default() };
            assert_eq!(Footprint::from_spec(&spec).may_overlap().is_err(), task.waits_for(&task), "{pair}");
        }
    }
}
