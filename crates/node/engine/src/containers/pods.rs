//! Operations on the containers of Kubernetes pods.

use super::{Containers, init_layer, observe};
use crate::container::Container;
use crate::context::blocking;
use crate::error::{Error, Result, io};
use crate::pod::{PodContainer, PodUser};
use crate::record::{Record, Rootfs};
use crate::request::CreateRequest;
use crate::stats::Stats;
use crate::{devices, monitor, rootfs};
use gantry_linux::process::output_within;
use gantry_model::container::Spec;
use gantry_model::id::ContainerId;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::Duration;

/// One sandbox that hangs must not hold up the statistics of the whole node.
const SANDBOX_STATS_TIMEOUT: Duration = Duration::from_secs(2);

impl Containers {
    /// Generates a random ID for a pod or a container.
    ///
    /// # Errors
    ///
    /// Fails if the kernel provides no random bytes.
    pub fn new_id() -> Result<ContainerId> {
        super::create::new_id()
    }

    /// Creates a container of a pod, with the given ID. `image` is the ID of its image. Without an image, the
    /// root file system is empty.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::create`], or if the container's user does not exist in the image.
    pub async fn create_in_pod(
        &self,
        id: ContainerId,
        image: Option<String>,
        mut spec: Spec,
        pod: PodContainer,
    ) -> Result<()> {
        let (this, name) = (self.clone(), format!("k8s_{id}"));
        let create = async move {
            let mut record = if image.is_some() {
                let request = CreateRequest { name: Some(name), spec, image_id: image, ..Default::default() };
                this.new_record(id, request)?.0
            } else {
                this.complete(&mut spec, &mut Vec::new())?;
                super::create::check(&spec)?;
                this.index.take_name(&name, &id)?;
                Record { mounts: spec.mounts.clone(), ..Record::new(id, name, spec) }
            };
            record.pod = Some(Box::new(pod));
            let filler = this.clone();
            this.make_or_roll_back(record, Vec::new(), move |record| filler.complete_pod_record(record)).await
        };
        gantry_task::spawn(create).await.map_err(|_| Error::Cancelled("creating a container"))?
    }

    /// Resolves the user, and creates the root file system of a container without an image. Blocking.
    fn complete_pod_record(&self, record: &mut Record) -> Result<()> {
        if record.image_id.is_none() {
            let dir = self.context.container_dir(&record.id);
            let empty = Rootfs { lower: Vec::new(), upper: dir.join("upper"), work: dir.join("work") };
            for path in [&empty.upper, &empty.work] {
                std::fs::create_dir(path)
                    .and_then(|()| std::fs::set_permissions(path, PermissionsExt::from_mode(0o755)))
                    .map_err(io("create directory", path))?;
            }
            record.rootfs = self.with_init_layer(empty, init_layer::LayerKind::Container)?;
        }
        let Some(pod) = &mut record.pod else { return Ok(()) };
        let (wanted, groups) = (record.spec.program.user.as_str(), &record.spec.groups);
        let found = rootfs::identity(&record.rootfs, wanted, groups)?;
        // Unlike Docker, Kubernetes adds the user's groups from the image even if a primary group is given.
        let user = wanted.split_once(':').map_or(wanted, |(user, _)| user);
        let member = if pod.strict_groups { format!("{user}:{}", found.gid) } else { user.to_owned() };
        let groups = rootfs::identity(&record.rootfs, &member, groups)?.groups;
        pod.user = PodUser { uid: found.uid, gid: found.gid, groups, home: found.home };
        Ok(())
    }

    /// Returns the settings that a container was given in [`Self::create_in_pod`].
    pub fn pod_settings(&self, reference: &str) -> Option<PodContainer> {
        let container = self.index.find(reference).ok()?;
        container.record().pod.as_deref().cloned()
    }

    /// Makes a running container write its log to a new file at the same path, after the old one was renamed.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist or is not running, or if the file cannot be created.
    pub async fn reopen_log(&self, reference: &str) -> Result<()> {
        let container: &Container = &*self.index.find(reference)?;
        let run = container.run().ok_or_else(|| Error::NotRunning(container.id.to_string()))?;
        let path = container.record().pod.as_ref().and_then(|pod| pod.log_path.clone());
        let Some(path) = path else { return Ok(()) };
        let reopened = monitor::reopen_log(&run.dir).await.and_then(|()| path.metadata());
        reopened.map(drop).map_err(io("reopen", &path))
    }

    /// Returns whether a running container is in a sandbox, such as gVisor's.
    pub fn is_sandboxed(&self, reference: &str) -> bool {
        self.index.find(reference).ok().and_then(|it| it.run()?.sandboxed_root()).is_some()
    }

    /// Asks the runtime for the usage of a container in a shared sandbox, whose own cgroup is empty. Leaves
    /// `stats` unchanged if the runtime does not answer. Blocking.
    pub(super) fn add_sandbox_stats(&self, container: &Container, stats: &mut Stats) {
        let name = container.record().spec.runtime.clone();
        let Some(runtime) = self.context.config.runtimes.get(&name) else { return };
        let mut command = Command::new(&runtime.path);
        command.arg("--root").arg(self.context.runtime_root(&name)).stdin(Stdio::null());
        command.args(["events", "--stats", container.id.as_str()]);
        let output = output_within(&mut command, SANDBOX_STATS_TIMEOUT).map(|it| it.stdout);
        let Ok(event) = serde_json::from_slice::<serde_json::Value>(&output.unwrap_or_default()) else {
            return;
        };
        let number = |pointer: &str| event.pointer(pointer).and_then(|it| it.as_u64()).unwrap_or(0);
        stats.cpu.usage = number("/data/cpu/usage/total");
        stats.memory.usage = number("/data/memory/usage/usage");
        stats.pids = number("/data/pids/current");
    }

    /// Creates an empty cgroup in every hierarchy.
    ///
    /// # Errors
    ///
    /// Fails if the path is invalid or a directory cannot be created.
    pub async fn create_cgroup(&self, path: String) -> Result<()> {
        let create =
            move || devices::cgroup(&path)?.create().map_err(|error| devices::cgroup_error(&path, &error));
        blocking("creating a cgroup", create).await
    }

    /// Removes a cgroup of [`Self::create_cgroup`], if it exists.
    ///
    /// # Errors
    ///
    /// Fails if a directory cannot be removed.
    pub async fn remove_cgroup(&self, path: String) -> Result<()> {
        let remove = move || match devices::cgroup(&path) {
            Ok(cgroup) if cgroup.exists() => {
                cgroup.remove().map_err(|error| devices::cgroup_error(&path, &error))
            }
            _ => Ok(()),
        };
        blocking("removing a cgroup", remove).await
    }

    /// Returns the resource usage of a pod's cgroup, and the network counters that the process `pid` sees.
    ///
    /// # Errors
    ///
    /// Fails if `cgroup` is not a valid cgroup path.
    pub async fn pod_stats(&self, cgroup: String, pid: i32) -> Result<Stats> {
        blocking("reading statistics", move || observe::read_stats(&cgroup, pid)).await
    }
}
