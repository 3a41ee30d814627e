//! Creates swarm objects in Gantry's cluster and removes them on rollback.

use crate::Reporter;
use crate::error::{Result, failed};
use crate::journal;
use crate::plan::SwarmPlan;
use gantry_cluster::{Cluster, ErrorKind, LocalNodeState};
use gantry_model::id::ServiceId;
use gantry_model::network::NetworkSpec;
use gantry_model::node::NodeSpec;
use gantry_planner::status::service_status;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Timeout for services to converge and for the cluster to become available.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(120);
/// How often the state of the cluster is checked while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Creates all planned objects. Returns each service ID with the number of tasks to wait for.
pub async fn make(cluster: &Cluster, work: SwarmPlan, reports: &Reporter) -> Result<Vec<(ServiceId, u64)>> {
    reports.report("Creating services.");
    if let Some(init) = work.init {
        cluster.init(init).await.map_err(failed("initialize the cluster"))?;
        set_ingress(cluster, work.ingress).await.map_err(failed("create the ingress network"))?;
        label_node(cluster, work.node).await.map_err(failed("label this node"))?;
    }
    for spec in work.networks {
        let operation = format!("create network {}", spec.name);
        cluster.create_network(spec).await.map_err(failed(operation))?;
    }
    let (mut secrets, mut configs, mut services) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for spec in work.secrets {
        let operation = format!("create secret {}", spec.name);
        secrets.insert(spec.name.clone(), cluster.create_secret(spec).await.map_err(failed(operation))?);
    }
    for spec in work.configs {
        let operation = format!("create config {}", spec.name);
        configs.insert(spec.name.clone(), cluster.create_config(spec).await.map_err(failed(operation))?);
    }
    for (mut spec, tasks) in work.services {
        if let Some(container) = &mut spec.task_template.container_spec {
            for secret in &mut container.secrets {
                secret.secret_id = secrets.get(&secret.secret_name).cloned().unwrap_or_default();
            }
            for config in &mut container.configs {
                config.config_id = configs.get(&config.config_name).cloned().unwrap_or_default();
            }
        }
        let name = spec.name.clone();
        let (id, warnings) =
            cluster.create_service(spec).await.map_err(failed(format!("create service {name}")))?;
        warnings.iter().for_each(|warning| reports.report(format!("{name}: {warning}")));
        services.push((id, tasks));
    }
    Ok(services)
}

/// Makes a new cluster's ingress network match Docker's.
///
/// A new cluster has a default ingress network on the address pool's first subnet. That network is replaced
/// if Docker used different subnets, or removed if Docker had no ingress network.
async fn set_ingress(cluster: &Cluster, theirs: Option<NetworkSpec>) -> gantry_cluster::Result<()> {
    let own = cluster.networks().await?.into_iter().find(|network| network.spec.ingress);
    let subnets = |spec: &NetworkSpec| spec.subnets().map(|(subnet, _)| subnet).collect::<Vec<_>>();
    if own.as_ref().map(|own| subnets(&own.spec)) == theirs.as_ref().map(subnets) {
        return Ok(());
    }
    if let Some(own) = own {
        cluster.remove_network(own.id.as_str()).await?;
    }
    match theirs {
        Some(spec) => cluster.create_network(spec).await.map(drop),
        None => Ok(()),
    }
}

async fn label_node(cluster: &Cluster, theirs: NodeSpec) -> gantry_cluster::Result<()> {
    let id = cluster.info().node_id;
    loop {
        let node = cluster.node(id.as_str()).await?;
        let spec = NodeSpec { labels: theirs.labels.clone(), availability: theirs.availability, ..node.spec };
        match cluster.update_node(id.as_str(), node.version, spec).await {
            // The update raced with the node reporting its description.
            Err(error) if error.kind == ErrorKind::OutOfSequence => tokio::time::sleep(POLL_INTERVAL).await,
            updated => return updated,
        }
    }
}

/// Waits until each service has as many running tasks as it had under Docker.
pub async fn confirm(cluster: &Cluster, services: &[(ServiceId, u64)]) -> Result<()> {
    let begun = Instant::now();
    for (id, wanted) in services {
        loop {
            let state = cluster.state().await.map_err(failed("read the cluster state"))?;
            let Some(service) =
                state.service(id).filter(|service| service_status(&state, service).running_tasks < *wanted)
            else {
                break;
            };
            if begun.elapsed() > CONVERGE_TIMEOUT {
                let troubled = state.tasks_of_service(id).filter(|task| !task.status.err.is_empty());
                let reason = troubled
                    .max_by_key(|task| task.version)
                    .map_or("timed out waiting for its tasks", |task| &task.status.err);
                return Err(failed(format!("start service {}", service.spec.name))(reason));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Removes services by name, retrying while the cluster is still starting.
pub async fn remove_services(cluster: &Cluster, names: &[String]) -> Result<()> {
    let begun = Instant::now();
    for name in names {
        while let Err(error) = remove_service(cluster, name).await {
            match error.kind {
                ErrorKind::NotInSwarm => break,
                _ if cluster.info().local_node_state == LocalNodeState::Inactive && !cluster.info().alone => {
                    break;
                }
                _ if begun.elapsed() > CONVERGE_TIMEOUT => {
                    return Err(failed(format!("remove service {name}"))(error));
                }
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
    Ok(())
}

async fn remove_service(cluster: &Cluster, name: &str) -> gantry_cluster::Result<()> {
    match cluster.state().await?.service_named(name) {
        Some(service) => cluster.remove_service(service.id.as_str()).await,
        None => Ok(()),
    }
}

/// Removes the migrated networks, secrets and configs. If the migration created the cluster, the node leaves
/// the cluster instead, which frees the swarm ports for Docker.
pub async fn remove_rest(cluster: &Cluster, made: &journal::Cluster, reports: &Reporter) -> Result<()> {
    if made.is_new {
        return match cluster.leave(true).await {
            Err(error) if error.kind != ErrorKind::NotInSwarm => Err(failed("leave the cluster")(error)),
            _ => Ok(()),
        };
    }
    let tell = |kind: &str, name: &str, removed: gantry_cluster::Result<()>| match removed {
        Err(error) if error.kind != ErrorKind::NotFound => {
            reports.report(format!("Failed to remove {kind} {name} from Gantry: {error}"))
        }
        _ => {}
    };
    for name in &made.networks {
        tell("network", name, cluster.remove_network(name).await);
    }
    for name in &made.secrets {
        tell("secret", name, cluster.remove_secret(name).await);
    }
    for name in &made.configs {
        tell("config", name, cluster.remove_config(name).await);
    }
    Ok(())
}
