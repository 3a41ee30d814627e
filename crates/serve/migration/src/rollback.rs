//! Rollback: removes the migrated objects from Gantry and restarts the workloads under Docker.
//!
//! Docker is not started while any Gantry container still uses a volume shared with Docker. Imported images
//! are kept to speed up the next migration attempt.

use crate::docker::api::{Api, REQUEST_TIMEOUT};
use crate::docker::daemon;
use crate::error::{Error, Result, blocking, failed};
use crate::journal::Journal;
use crate::plan::overlapping;
use crate::{Node, Reporter, swarm};
use futures_util::future::{join_all, try_join_all};
use gantry_engine::{ContainerView, ErrorKind, RemoveOptions};
use gantry_model::container::{ContainerStatus, NetworkMode};
use gantry_model::error::chain;
use gantry_model::network::Network;
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const SERVICE_LABEL: &str = "com.docker.swarm.service.name";
/// The delay between attempts to remove the remaining containers.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Returns the networks that a rollback must remove, with config-only networks last.
///
/// The list contains the migrated networks. It also contains any newer network whose name or subnet conflicts
/// with a Docker network, because the newer network's bridge would capture Docker's traffic. For example,
/// running `docker compose down` and `up` after the switchover creates such a network.
fn networks(node: &Node, journal: &Journal) -> Vec<Network> {
    let goes = |network: &Network| {
        let spec = &network.spec;
        let is_new =
            spec.scope != "swarm" && network.created.parse::<Timestamp>().is_ok_and(|at| at > journal.begun);
        let is_in_the_way = journal.theirs.iter().any(|theirs| theirs.name == spec.name)
            || overlapping(spec, journal.theirs.iter()).is_some();
        journal.networks.contains(&network.id) || is_new && is_in_the_way
    };
    let mut networks: Vec<Network> = node.networks.list().into_iter().filter(goes).collect();
    networks.sort_by_key(|network| network.spec.config_only);
    networks
}

/// Returns the containers that were migrated or that use a migrated object.
fn affected(node: &Node, journal: &Journal) -> Vec<ContainerView> {
    let networks = networks(node, journal);
    let is_affected = |view: &ContainerView| {
        let cluster = journal.cluster.as_ref();
        let in_network = view.network.networks.iter().any(|(name, membership)| {
            networks.iter().any(|network| network.id == membership.network_id)
                || cluster.is_some_and(|made| made.networks.contains(name))
        });
        let is_task = service_of(view)
            .zip(cluster)
            .is_some_and(|(name, made)| made.is_new || made.services.contains(name));
        let has_volume =
            view.mounts.iter().any(|mount| mount.r#type == "volume" && journal.volumes.contains(&mount.name));
        let is_shared = |source: &str| journal.binds.iter().any(|bind| bind == Path::new(source));
        let has_dir = view.created > journal.begun
            && view.mounts.iter().any(|mount| mount.rw && is_shared(&mount.source));
        // A container recreated under the same name would keep the ports bound.
        let has_name =
            journal.ran.iter().any(|ran| ran.name == view.name && journal.containers.contains(&ran.id));
        journal.containers.iter().any(|id| id == view.id.as_str())
            || in_network
            || is_task
            || has_volume
            || has_dir
            || has_name
    };
    node.engine.containers.list().into_iter().filter(is_affected).collect()
}

fn service_of(view: &ContainerView) -> Option<&String> {
    view.spec.program.labels.get(SERVICE_LABEL)
}

/// Returns the names of the services to remove.
async fn services(node: &Node, journal: &Journal) -> BTreeSet<String> {
    let mut names: BTreeSet<String> =
        affected(node, journal).iter().filter_map(service_of).cloned().collect();
    names.extend(journal.cluster.iter().flat_map(|made| made.services.clone()));
    for service in node.cluster.services().await.unwrap_or_default() {
        let mut mounts =
            service.spec.task_template.container_spec.iter().flat_map(|container| &container.mounts);
        if journal.cluster.as_ref().is_some_and(|made| made.is_new)
            || mounts.any(|mount| journal.volumes.contains(&mount.source))
        {
            names.insert(service.spec.name);
        }
    }
    names
}

/// Lists the objects that a rollback would remove and that do not exist in Docker.
async fn added_since_switch(node: &Node, journal: &Journal) -> Vec<String> {
    let is_new = |view: &&ContainerView| {
        service_of(view).is_none() && !journal.containers.iter().any(|id| id == view.id.as_str())
    };
    let mut new: Vec<String> = affected(node, journal)
        .iter()
        .filter(is_new)
        .map(|view| format!("container {}", view.name))
        .collect();
    let was_taken = |name: &String| journal.cluster.as_ref().is_some_and(|made| made.services.contains(name));
    new.extend(
        services(node, journal)
            .await
            .iter()
            .filter(|name| !was_taken(name))
            .map(|name| format!("service {name}")),
    );
    if journal.cluster.as_ref().is_some_and(|made| made.is_new) && node.cluster.info().nodes > 1 {
        new.push("the multi-node cluster".to_owned());
    }
    new
}

/// Fails if a rollback would remove objects created after the switchover.
pub async fn refuse_if_added(node: &Node, journal: &Journal) -> Result<()> {
    let new = added_since_switch(node, journal).await;
    if new.is_empty() {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "cannot roll back because these objects were created after the migration and depend on migrated \
         resources: {}. To remove the listed objects and restore Docker's previous state, use --force",
        new.join(", ")
    )))
}

pub async fn run(node: &Arc<Node>, journal: Journal, reports: &Reporter) -> Result<()> {
    reports.report("Rolling back to Docker.");
    Journal::begin_rollback(&node.dir)?;
    let new = added_since_switch(node, &journal).await;
    if !new.is_empty() {
        reports.report(format!("Removing objects created after the migration: {}.", new.join(", ")));
    }
    swarm::remove_services(&node.cluster, &Vec::from_iter(services(node, &journal).await)).await?;
    remove_containers(node, &journal).await?;
    if let Some(made) = &journal.cluster {
        swarm::remove_rest(&node.cluster, made, reports).await?;
    }
    give_back_volumes(node, &journal, reports).await?;
    give_back_networks(node, &journal, reports).await?;
    journal.unlink_socket()?;
    let api = journal.daemon.socket.as_deref().filter(|_| journal.daemon.was_running()).map(Api::at);
    if let Some(api) = &api {
        if daemon::is_start_blocked(&journal.docker) && api.answers().await {
            // Docker may still be stopping a container for the switchover, in which case a start request
            // would be a no-op.
            join_all(journal.ran.iter().map(|ran| ran.stop(api))).await;
        }
        reports.report("Starting Docker.");
    }
    let (daemon, dir) = (journal.daemon.clone(), journal.docker.clone());
    blocking(move || daemon.release(&dir)).await?;
    match &api {
        Some(api) => start_docker(api, &journal, reports).await?,
        None => reports.report("Docker was not running before the migration. You can now start it again."),
    }
    Journal::remove(&node.dir)
}

/// Stops and removes the containers that the rollback affects. The containers are stopped gracefully, so that
/// their data stays consistent. Task containers are removed when their services are removed.
async fn remove_containers(node: &Node, journal: &Journal) -> Result<()> {
    let (containers, begun) = (&node.engine.containers, Instant::now());
    let remove = async |view: &ContainerView| {
        let _stopped = containers.stop(view.id.as_str(), None, None).await;
        match containers
            .remove(view.id.as_str(), RemoveOptions { force: true, volumes: false, link: false })
            .await
        {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(failed(format!("remove container {}", view.name))(error))
            }
            _ => Ok(()),
        }
    };
    loop {
        let left = affected(node, journal);
        if left.is_empty() {
            return Ok(());
        }
        // Retry, because the agent may be removing a container concurrently.
        match try_join_all(left.iter().map(remove)).await {
            Err(error) if begun.elapsed() > REQUEST_TIMEOUT => return Err(error),
            _ => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

/// Unregisters the migrated volumes from Gantry, so that only Docker uses their data. If a volume was
/// recreated after the switchover, Gantry keeps that volume, because it holds data that Docker does not have.
async fn give_back_volumes(node: &Node, journal: &Journal, reports: &Reporter) -> Result<()> {
    for volume in journal.volumes.iter().filter_map(|name| node.engine.volumes.get(name).ok()) {
        let name = &volume.name;
        if volume.options.is_empty() && !volume.mountpoint.is_symlink() {
            reports.report(format!(
                "Keeping Gantry's volume {name}, which was created after the migration. Docker still has \
                 the original volume with that name."
            ));
            continue;
        }
        node.engine.volumes.remove(name, true).await.map_err(failed(format!("release volume {name}")))?;
    }
    Ok(())
}

async fn give_back_networks(node: &Arc<Node>, journal: &Journal, reports: &Reporter) -> Result<()> {
    let bridge = node.networks.inspect(NetworkMode::BRIDGE).map_err(failed("find the default network"))?;
    let before = journal.bridge.clone().filter(|before| *before != bridge.spec.ipam.config);
    let members = before.iter().flat_map(|_| node.networks.members(&bridge.id)).collect::<Vec<_>>();
    for member in &members {
        reports.report(format!(
            "Stopping {} because its IP address is being returned to Docker. Start the container again to \
             give it a new address.",
            member.container_name
        ));
    }
    join_all(
        members.iter().map(|member| node.engine.containers.stop(member.sandbox_id.as_str(), None, None)),
    )
    .await;
    let (node, networks, reports) = (Arc::clone(node), networks(node, journal), reports.clone());
    blocking(move || {
        for network in networks {
            node.networks
                .remove(network.id.as_str())
                .map_err(failed(format!("remove network {}", network.spec.name)))?;
        }
        if let Some(Err(error)) = before.map(|subnets| node.networks.renumber_default(subnets)) {
            reports.report(format!(
                "Failed to restore the subnet of Gantry's default network, so the default networks of \
                 Gantry and Docker still overlap: {}",
                chain(&error)
            ));
        }
        Ok(())
    })
    .await
}

async fn start_docker(api: &Api, journal: &Journal, reports: &Reporter) -> Result<()> {
    journal.daemon.start(&journal.docker, api).await?;
    let mut all = true;
    for ran in &journal.ran {
        let mut started = api.container_action(&ran.id, "start", REQUEST_TIMEOUT).await;
        if ran.status == ContainerStatus::Paused && started.is_ok() {
            started = api.container_action(&ran.id, "pause", REQUEST_TIMEOUT).await;
        }
        if let Err(error) = started {
            all = false;
            reports.report(format!("Docker failed to start {}: {}", ran.name, chain(&error)));
        }
    }
    reports.report(if all {
        "All workloads are running on Docker again."
    } else {
        "The remaining workloads are running on Docker again."
    });
    Ok(())
}
