//! Switchover: stops Docker, then creates and starts the workloads on Gantry. Any failure triggers a
//! rollback.

use crate::docker::api::Api;
use crate::docker::{Inventory, logs};
use crate::error::{Error, Result, blocking, failed};
use crate::journal::Journal;
use crate::plan::{ContainerImport, ExecutionPlan};
use crate::{Node, Reporter, files, firewall, rollback, swarm};
use futures_util::future::try_join_all;
use gantry_api::migration::Phase;
use gantry_engine::{ContainerView, ErrorKind, HealthStatus, VolumeRequest};
use gantry_model::container::{ContainerStatus, NetworkMode};
use gantry_model::error::chain;
use jiff::Timestamp;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Uptime after which a container counts as successfully started.
const MIN_UPTIME: Duration = Duration::from_secs(2);
/// How long a container may crash-loop while its dependencies become ready.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(45);
/// Number of times to restart a failed container that has no restart policy.
const START_RETRIES: usize = 2;
const RETRY_DELAY: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub async fn run(node: &Arc<Node>, docker: Inventory, work: ExecutionPlan, reports: &Reporter) -> Result<()> {
    let bridge = node.networks.inspect(NetworkMode::BRIDGE).map_err(failed("find the default network"))?;
    let journal = Journal::new(&docker, &work, bridge.spec.ipam.config);
    journal.enter(Phase::Switching, &node.dir)?;
    let switched = take_over(node, &docker, work, &journal, reports).await;
    let Err(error) = switched.and_then(|()| journal.enter(Phase::Switched, &node.dir)) else {
        reports.report("All workloads are now running on Gantry.");
        return Ok(());
    };
    reports.report(format!("Migration failed: {}", chain(&error)));
    match rollback::run(node, journal, reports).await {
        Ok(()) => Err(failed("migrate (rolled back to Docker)")(error)),
        Err(other) => Err(failed(format!(
            "migrate ({}) and to roll back (retry with `gantry migrate --back`)",
            chain(&error)
        ))(other)),
    }
}

async fn take_over(
    node: &Arc<Node>,
    docker: &Inventory,
    mut work: ExecutionPlan,
    journal: &Journal,
    reports: &Reporter,
) -> Result<()> {
    // Volumes can be set up while Docker is still running, which shortens the downtime.
    for volume in &work.volumes {
        let request = VolumeRequest {
            name: Some(volume.name.clone()),
            driver: volume.driver.clone(),
            options: volume.options.clone(),
            labels: volume.labels.clone(),
        };
        let made = match volume.options.is_empty() {
            true => node.engine.volumes.share(request, docker.dir.volume(&volume.name)).await,
            false => node.engine.volumes.create(request).await,
        };
        made.map_err(failed(format!("migrate volume {}", volume.name)))?;
    }
    let stopped = stop_docker(docker.api(), journal, reports).await?;
    reports.report("Creating networks.");
    let (own, bridges, bridge, networks) =
        (Arc::clone(node), docker.networks.clone(), work.bridge.take(), std::mem::take(&mut work.networks));
    blocking(move || {
        firewall::clear(&bridges)?;
        if let Some(subnets) = bridge {
            own.networks
                .renumber_default(subnets)
                .map_err(failed("assign Docker's subnet to the default network"))?;
        }
        networks.iter().try_for_each(|network| {
            own.networks.import(network).map_err(failed(format!("create network {}", network.spec.name)))
        })
    })
    .await?;
    journal.link_socket(node.engine.config().api_socket.as_deref())?;
    let services = match work.swarm.take() {
        Some(work) => swarm::make(&node.cluster, work, reports).await?,
        None => Vec::new(),
    };
    let run = Run { node, docker, all: &work.containers, stopped, reports };
    for moved in &work.containers {
        run.import_container(moved)
            .await
            .map_err(failed(format!("migrate container {}", moved.request.name)))?;
    }
    reports.report("Waiting for workloads to become ready.");
    try_join_all(
        work.containers
            .iter()
            .filter(|moved| moved.status == ContainerStatus::Running)
            .map(|moved| run.confirm(moved)),
    )
    .await?;
    swarm::confirm(&node.cluster, &services).await?;
    // The copied data must be durable before the journal marks the switchover as complete.
    let dir = node.dir.clone();
    blocking(move || files::sync(&dir)).await
}

/// Stops the containers and then dockerd. Returns the time at which the downtime began.
async fn stop_docker(api: Option<Api>, journal: &Journal, reports: &Reporter) -> Result<Instant> {
    let (daemon, dir) = (journal.daemon.clone(), journal.docker.clone());
    blocking(move || daemon.block_start(&dir)).await?;
    let mut stopped = Instant::now();
    if let Some(api) = api {
        reports.report("Stopping Docker's containers.");
        // Stop containers that ignore the signal first. They keep serving until they are killed, so their
        // grace period adds no downtime.
        for is_deaf in [true, false] {
            stopped = Instant::now();
            try_join_all(journal.ran.iter().filter(|ran| ran.is_deaf == is_deaf).map(|ran| ran.stop(&api)))
                .await?;
        }
        reports.report("Stopping Docker.");
    }
    let (daemon, dir) = (journal.daemon.clone(), journal.docker.clone());
    blocking(move || daemon.stop(&dir)).await?;
    Ok(stopped)
}

/// Context for importing and starting containers during a switchover.
struct Run<'r> {
    node: &'r Node,
    docker: &'r Inventory,
    all: &'r [ContainerImport],
    stopped: Instant,
    reports: &'r Reporter,
}

impl Run<'_> {
    /// Creates a container and restores the status that it had under Docker.
    async fn import_container(&self, moved: &ContainerImport) -> Result<()> {
        let (containers, id) = (&self.node.engine.containers, moved.request.id.as_str());
        let dir = self.docker.dir.container(id);
        let log = Box::new(move |to: &mut dyn std::io::Write| {
            logs::copy(&dir, to).map_err(|error| std::io::Error::other(chain(&error)))
        });
        let created = containers.import(moved.request.clone(), log).await.map_err(failed("create it"))?;
        for warning in created.warnings {
            self.reports.report(format!("{}: {warning}", moved.request.name));
        }
        if !moved.starts() {
            return Ok(());
        }
        for other in self.all.iter().filter(|other| moved.awaits.contains(&other.request.id)) {
            // In a dependency cycle, the other container does not exist yet.
            if containers.get(other.request.id.as_str()).is_ok() {
                self.until_it_works(other, Duration::ZERO).await?;
            }
        }
        match containers.start(id).await.map_err(failed("start it")) {
            // Not fatal, because the container was already crash-looping under Docker.
            Err(error) if moved.status == ContainerStatus::Restarting => {
                self.reports.report(format!("{}: {}", moved.request.name, chain(&error)))
            }
            started => started?,
        }
        if moved.status == ContainerStatus::Paused {
            containers.pause(id).await.map_err(failed("pause it"))?;
        }
        let away = self
            .docker
            .version
            .as_ref()
            .map(|_| format!(" after {:.1} s", self.stopped.elapsed().as_secs_f64()));
        self.reports.report(format!("Started {}{}.", moved.request.name, away.unwrap_or_default()));
        Ok(())
    }

    async fn confirm(&self, moved: &ContainerImport) -> Result<()> {
        self.until_it_works(moved, MIN_UPTIME).await
    }

    /// Waits until a migrated container is running. If the container was healthy under Docker, also waits
    /// until it is healthy again.
    ///
    /// If Docker was already stopped before the migration, there is no evidence that the container ever
    /// worked. In that case, a container failure is reported to the user but does not fail the migration.
    async fn until_it_works(&self, moved: &ContainerImport, steady: Duration) -> Result<()> {
        let (containers, id, name) =
            (&self.node.engine.containers, moved.request.id.as_str(), &moved.request.name);
        let (begun, mut starts) = (Instant::now(), 0);
        loop {
            let view = containers.get(id).map_err(failed(format!("inspect container {name}")))?;
            let Some(trouble) = problem(&view, moved, steady) else { return Ok(()) };
            let has_ended = view.state.status == ContainerStatus::Exited;
            if begun.elapsed() > SETTLE_TIMEOUT + moved.recovery.unwrap_or_default()
                || has_ended && starts == START_RETRIES
            {
                let error: Error = failed(format!("run container {name}"))(trouble);
                if self.docker.version.is_some() {
                    return Err(error);
                }
                self.reports.report(chain(&error));
                return Ok(());
            }
            tokio::time::sleep(if has_ended { RETRY_DELAY } else { POLL_INTERVAL }).await;
            if has_ended {
                starts += 1;
                match containers.start(id).await {
                    Err(error) if error.kind() != ErrorKind::NotModified => {
                        return Err(failed(format!("start container {name}"))(error));
                    }
                    _ => {}
                }
            }
        }
    }
}

/// Returns the reason that a container is not ready, or `None` if it is ready.
fn problem(view: &ContainerView, moved: &ContainerImport, steady: Duration) -> Option<String> {
    let state = &view.state;
    let has_run =
        state.started_at.is_some_and(|at| Timestamp::now().duration_since(at).unsigned_abs() >= steady);
    let health = state
        .health
        .as_ref()
        .filter(|health| moved.recovery.is_some() && health.status != HealthStatus::Healthy);
    match state.status {
        // The container ran to completion.
        ContainerStatus::Exited if state.exit_code == 0 => None,
        ContainerStatus::Paused => None,
        ContainerStatus::Running if has_run => health.map(|health| {
            let said = health.log.last().map(|check| check.output.trim()).unwrap_or_default();
            format!("it did not become healthy; last health check output: {said}")
        }),
        _ if state.error.is_empty() => Some(format!("it exited with code {}", state.exit_code)),
        _ => Some(state.error.clone()),
    }
}
