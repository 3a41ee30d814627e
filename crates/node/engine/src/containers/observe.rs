//! Container introspection (`top`, `stats`, `diff`) and `commit`.

use super::image_config::run_config;
use super::{Containers, image_error, merge, ps};
use crate::context::blocking;
use crate::devices;
use crate::error::{Conflict, Error, Result, rejected};
use crate::request::{Change, CommitRequest, ProcessList, ResultStream};
use crate::stats::{self, MemoryStats, Stats};
use crate::view::OomKills;
use gantry_dockerfile::apply_changes;
use gantry_images::create::{LayerSource, NewImage, NewLayer};
use gantry_model::container::ContainerStatus;
use gantry_model::digest::ImageId;
use gantry_model::reference::Reference;
use jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;

impl Containers {
    /// Lists a container's processes. `arguments` selects the `ps` columns: `-ef`, `aux` or `-o LIST`.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist or is not running, the arguments are unsupported, or cgroups are
    /// unavailable.
    pub async fn top(&self, reference: &str, arguments: &str) -> Result<ProcessList> {
        let container = self.index.find(reference)?;
        if container.status() == ContainerStatus::Restarting {
            return Err(Conflict::Restarting(container.id.clone()).into());
        }
        if container.run().is_none() {
            return Err(Error::NotRunning(container.id.to_string()));
        }
        self.context.need_cgroups("list the processes of a container")?;
        crate::rootfs::check_not_sandboxed(&container, "list the processes of")?;
        let columns = ps::columns(arguments)?;
        let path = self.cgroup_of(&container);
        let record = container.record().clone();
        let processes = blocking("listing processes", move || {
            let mut table = ps::table(&columns, &devices::cgroup(&path)?.processes());
            let variables = record.secret_variables()?;
            let secrets = variables.iter().filter_map(|it| Some(it.split_once('=')?.1));
            // A shorter one could be a part of any number or word.
            for secret in secrets.filter(|it| it.len() >= 6) {
                table.rows.iter_mut().flatten().for_each(|cell| *cell = cell.replace(secret, "<redacted>"));
            }
            Ok(table)
        })
        .await?;
        self.index.event(&container, "top", &[]);
        Ok(processes)
    }

    /// Records new OOM kills in running containers and emits `oom` events. Performs blocking I/O.
    ///
    /// Polling is needed because a monitor reports OOM kills only when the container exits. A container may
    /// keep running after an OOM kill, for example if a database loses only a worker process.
    pub fn poll_oom_kills(&self) {
        for container in self.index.all().iter().filter(|_| self.context.config.has_cgroups) {
            let Some(run) = container.run() else { continue };
            let count = devices::cgroup(&self.cgroup_of(container)).map_or(0, |cgroup| cgroup.oom_kills());
            {
                let state = &mut container.record().state;
                if count <= state.oom_kills.map_or(0, |known| known.count) || run.has_ended() {
                    continue;
                }
                state.oom_killed = true;
                state.oom_kills = Some(OomKills { count, last_at: Timestamp::now() });
            }
            self.index.save_later(container);
            self.index.event(container, "oom", &[]);
        }
    }

    /// Returns a container's cgroup path, or `None` if the engine runs without cgroups.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist.
    pub fn cgroup(&self, reference: &str) -> Result<Option<String>> {
        let container = self.index.find(reference)?;
        Ok(self.context.config.has_cgroups.then(|| self.cgroup_of(&container)))
    }

    /// Returns a container's current resource usage. All values are zero if it is not running.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist or its cgroup cannot be opened.
    pub async fn stats(&self, reference: &str) -> Result<Stats> {
        let container = self.index.find(reference)?;
        let Some(run) = container.run() else { return Ok(Stats::default()) };
        let path = self.cgroup_of(&container);
        let (this, container) = (self.clone(), Arc::clone(&container));
        blocking("reading statistics", move || {
            let mut stats = read_stats(&path, run.pid)?;
            if container.is_in_pod && run.sandboxed_root().is_some() {
                this.add_sandbox_stats(&container, &mut stats);
            }
            Ok(stats)
        })
        .await
    }

    /// Streams resource usage once per second until the container is removed.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist.
    pub fn stats_stream(&self, reference: &str) -> Result<ResultStream<Stats>> {
        let container = self.index.find(reference)?;
        let (this, closing) = (self.clone(), self.context.closing.clone());
        let life = container.life.subscribe();
        let mut timer = tokio::time::interval(Duration::from_secs(1));
        timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let state = (this, container, life, timer, closing);
        Ok(Box::pin(futures_util::stream::unfold(state, |state| async move {
            let (this, container, mut life, mut timer, closing) = state;
            tokio::select! {
                _ = timer.tick() => {}
                _ = life.wait_for(|now| now.removed) => return None,
                () = closing.cancelled() => return None,
            }
            let stats = this.stats(container.id.as_str()).await;
            Some((stats, (this, container, life, timer, closing)))
        })))
    }

    /// Lists a container's file system changes relative to its image.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist or its layers cannot be read.
    pub async fn changes(&self, reference: &str) -> Result<Vec<Change>> {
        let container = self.index.find(reference)?;
        let (images, id) = (Arc::clone(&self.context.images), container.id.to_string());
        let changes =
            blocking("comparing with the image", move || images.changes(&id).map_err(image_error)).await?;
        Ok(changes
            .into_iter()
            .map(|c| Change { path: c.path.to_string_lossy().into_owned(), kind: c.kind })
            .collect())
    }

    /// Creates an image from a container and returns the image ID.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist or cannot be paused, the reference, configuration or changes are
    /// invalid, or the image cannot be stored.
    pub async fn commit(&self, reference: &str, request: CommitRequest) -> Result<ImageId> {
        let container = self.index.find(reference)?;
        let own = container.record().spec.program.clone();
        // Settings omitted from the request are inherited from the container.
        let given = request.program.clone().map(|given| merge::merge(given, &own));
        let (program, changes) = (given.transpose()?.unwrap_or(own), request.changes.clone());
        let mut program =
            blocking("applying changes", move || apply_changes(program, &changes).map_err(rejected)).await?;
        program.labels.extend(request.labels.clone());
        let config = run_config(&program);
        let image = {
            let record = container.record();
            let name = request
                .reference
                .as_deref()
                .map(|name| Reference::parse(name).map_err(rejected))
                .transpose()?;
            let layer = NewLayer {
                source: LayerSource::Container(container.id.to_string()),
                created_by: record.spec.program.command_line().join(" "),
                comment: request.comment.clone(),
            };
            NewImage {
                base: Some(self.context.images.resolve(&record.image_reference()).map_err(image_error)?),
                layers: vec![layer],
                config,
                platform: None,
                author: request.author.clone(),
                comment: request.comment.clone(),
                created: Timestamp::now(),
                name,
            }
        };
        let operation = container.operation.lock().await;
        let mut frozen = request.pause
            && self.context.config.has_cgroups
            && container.status() == ContainerStatus::Running;
        if frozen {
            match self.freeze(&container).await {
                Err(Error::NotRunning(_)) => frozen = false,
                other => other?,
            }
        }
        // A container that keeps running must be able to exit during the commit. Otherwise keep the lock to
        // prevent removal.
        let still = frozen || container.run().is_none_or(|run| run.has_ended());
        let operation = still.then_some(operation);
        let images = Arc::clone(&self.context.images);
        let made = blocking("creating an image", move || images.create(image).map_err(image_error)).await;
        let thawed = if frozen { self.thaw(&container).await } else { Ok(()) };
        drop(operation);
        let id = made?;
        // The commit succeeded, so return the image ID even if the container stays frozen.
        if let Err(error) = thawed {
            tracing::error!(
                container = container.id.short(),
                error = error.full_message(),
                "failed to unpause container after commit"
            );
        }
        let name = request.reference.unwrap_or_default();
        self.index.event(
            &container,
            "commit",
            &[("comment", request.comment), ("imageID", id.to_string()), ("imageRef", name)],
        );
        Ok(id)
    }
}

pub(super) fn read_stats(path: &str, pid: i32) -> Result<Stats> {
    let used = devices::cgroup(path)?.stats();
    let online = std::thread::available_parallelism().map_or(1, usize::from);
    let proc_stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let interfaces = std::fs::read_to_string(format!("/proc/{pid}/net/dev")).unwrap_or_default();
    let all_memory = ps::host_memory();
    // The kernel's files show "no limit" as a very large number.
    let limit = if used.memory.limit == 0 { all_memory } else { used.memory.limit.min(all_memory) };
    Ok(Stats {
        read: Timestamp::now(),
        cpu: used.cpu,
        host_cpu: stats::host_cpu(&proc_stat, rustix::param::clock_ticks_per_second()),
        online_cpus: u32::try_from(online).unwrap_or(u32::MAX),
        memory: MemoryStats { limit, ..used.memory },
        pids: used.pids.current,
        pids_limit: used.pids.limit,
        blkio: used.block,
        networks: stats::interfaces(&interfaces),
    })
}
