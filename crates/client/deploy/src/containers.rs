//! Locates a service's containers and the nodes that run them.

use crate::client::parse_filters;
use crate::context::Context;
use crate::error::{Error, Result};
use gantry_api::container::ContainerSummary;
use gantry_compose::application::{LABEL_PROJECT, LABEL_SERVICE, service_name};
use gantry_endpoints::docker::{GetInfo, InspectService, ListContainers, ListNodes, ListTasks};
use gantry_endpoints::plans::ListMembers;
use gantry_model::member::PRIMARY;
use gantry_model::node::NodeState;
use gantry_model::task::{Task, TaskState};

/// A running container.
pub struct Container {
    /// Container ID.
    pub id: String,
    /// Replica number within the service, or 0 for global services and one-off containers.
    pub number: u64,
    /// Command context whose API requests go to the container's node.
    pub node: Context,
}

/// A factory that creates a [`Context`] for sending API requests to a specific cluster node.
pub struct Nodes {
    here: String,
    context: Context,
}

impl Nodes {
    /// Queries the connected daemon for its node ID.
    pub async fn read(context: &Context) -> Result<Nodes> {
        let info = context.client.call(GetInfo {}).await?;
        // A standalone node reports an empty ID, as Docker clients expect.
        Ok(Nodes { here: info.swarm.node_id, context: context.clone() })
    }

    /// Returns a command context whose API requests go to node `id`.
    pub fn at(&self, id: &str) -> Context {
        let is_here = self.here.is_empty() || id == self.here;
        if is_here { self.context.clone() } else { self.context.on_node(id) }
    }

    /// Returns a context for each ready node.
    pub async fn all(context: &Context) -> Result<Vec<Context>> {
        let nodes = Nodes::read(context).await?;
        let known = match context.client.call(ListNodes::default()).await {
            // The daemon is not part of a cluster, so it is the only node.
            Err(Error::Daemon { status: 503, .. }) => return Ok(vec![context.clone()]),
            known => known?,
        };
        let ready = known.iter().filter(|node| node.status.state == NodeState::Ready);
        Ok(ready.map(|node| nodes.at(node.id.as_str())).collect())
    }
}

/// Returns filters that match an application's service containers, excluding one-off containers.
pub fn filters(name: &str) -> [String; 2] {
    [format!("label={LABEL_PROJECT}={name}"), "label=com.docker.compose.oneoff=False".to_owned()]
}

/// Returns the containers that match `filters`, each with the context of its node. `all` adds stopped ones.
pub async fn on_all_nodes(
    filters: &[String],
    all: bool,
    context: &Context,
) -> Result<Vec<(ContainerSummary, Context)>> {
    let mut found = Vec::new();
    for node in Nodes::all(context).await? {
        found.extend(list(filters, all, &node).await?.into_iter().map(|container| (container, node.clone())));
    }
    Ok(found)
}

/// Like [`on_all_nodes`], for one node.
pub async fn list(filters: &[String], all: bool, node: &Context) -> Result<Vec<ContainerSummary>> {
    node.client.call(ListContainers { all, filters: parse_filters(filters)?, ..Default::default() }).await
}

/// Returns the current container of each replica that matches `filters`, with the context of its node. Omits
/// the containers of earlier tasks, which nodes keep for their logs.
pub async fn current(filters: &[String], context: &Context) -> Result<Vec<(ContainerSummary, Context)>> {
    let mut found = on_all_nodes(filters, true, context).await?;
    // A task's name is `SERVICE.SLOT.ID`.
    let replica = |container: &ContainerSummary| {
        Some(container.labels.get("com.docker.swarm.task.name")?.rsplit_once('.')?.0.to_owned())
    };
    found.retain(|(it, _)| replica(it).is_some());
    found.sort_by_cached_key(|(it, _)| (replica(it), it.state == "exited", std::cmp::Reverse(it.created)));
    found.dedup_by_key(|(it, _)| replica(it));
    Ok(found)
}

/// Returns a service's one-off containers (`gantry compose run`) on the connected node.
pub async fn singles(project: &str, service: &str, context: &Context) -> Result<Vec<Container>> {
    let filters = [
        format!("label={LABEL_PROJECT}={project}"),
        format!("label={LABEL_SERVICE}={service}"),
        "label=com.docker.compose.oneoff=True".to_owned(),
    ];
    let found = list(&filters, true, context).await?;
    Ok(found.into_iter().map(|it| Container { id: it.id, number: 0, node: context.clone() }).collect())
}

/// Returns the running containers of an application's service, ordered by replica number.
pub async fn of_application(project: &str, service: &str, context: &Context) -> Result<Vec<Container>> {
    match running(&service_name(project, service), context).await {
        Err(error) if error.is_not_found() => {
            Err(Error::invalid(format!("application {project} has no service {service}")))
        }
        other => other,
    }
}

/// Returns whether the task's last reported state is starting or running.
pub fn is_alive(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Starting | TaskState::Running) && !task.is_stopped_by_user()
}

/// Returns the ID of the task's container, or an empty string.
pub fn container_id(task: &Task) -> &str {
    task.container_id().map_or("", |id| id.as_str())
}

/// Returns the task's replica number, and the node if it has none.
pub fn slot(task: &Task) -> (u64, Option<gantry_model::id::NodeId>) {
    (task.slot, (task.slot == 0).then(|| task.node_id.clone()))
}

/// Returns a service's running containers, ordered by replica number. A replica's stable container precedes
/// its candidate.
pub async fn running(service: &str, context: &Context) -> Result<Vec<Container>> {
    let filters = [format!("service={service}"), "desired-state=running".to_owned()];
    let mut running = context.client.call(ListTasks { filters: parse_filters(&filters)? }).await?;
    if running.is_empty() {
        // Distinguish a missing service from one without tasks.
        context.client.call(InspectService { id: service.into() }).await?;
    }
    running.retain(is_alive);
    // Include a task that is not yet healthy only if it is alone in its slot.
    let is_starting = |task: &Task| task.status.state == TaskState::Starting;
    running.sort_by_key(|task| (slot(task), is_starting(task), task.spec_version));
    running.dedup_by(|later, first| slot(later) == slot(first) && is_starting(later));
    let nodes = Nodes::read(context).await?;
    let container = |task: &Task| Container {
        id: container_id(task).to_owned(),
        number: task.slot,
        node: nodes.at(task.node_id.as_str()),
    };
    Ok(running.iter().map(container).collect())
}

/// Returns the container of a service's primary, or else of a ready member, or else its first one.
pub async fn preferred(service: &str, context: &Context) -> Result<Container> {
    let mut running = running(service, context).await?;
    if running.len() > 1 {
        // A service that is not stateful has no members.
        let members = context.client.call(ListMembers { id: service.to_owned() }).await.unwrap_or_default();
        let member = |number: u64| members.iter().find(|it| it.slot == number);
        running
            .sort_by_key(|it| std::cmp::Reverse(member(it.number).map(|it| (it.role == PRIMARY, it.ready))));
    }
    chosen(service, running, None)
}

/// Selects the container whose replica number is `index`. If `index` is `None`, selects the first container.
/// The containers of a global service have no replica numbers, so for those containers `index` is a position
/// in `running`, starting at 1.
pub fn chosen(service: &str, mut running: Vec<Container>, index: Option<usize>) -> Result<Container> {
    let Some(index) = index else {
        let first = (!running.is_empty()).then(|| running.swap_remove(0));
        return first.ok_or_else(|| Error::Stream(format!("service {service} has no running container")));
    };
    let is_counted = running.iter().all(|container| container.number == 0);
    let place = match is_counted {
        true => index.checked_sub(1).filter(|place| *place < running.len()),
        false => running.iter().position(|container| usize::try_from(container.number) == Ok(index)),
    };
    match place {
        Some(place) => Ok(running.swap_remove(place)),
        None => {
            let numbers: Vec<String> = running.iter().map(|container| container.number.to_string()).collect();
            let there = match numbers.join(", ") {
                _ if is_counted => format!("{} running", running.len()),
                numbers => format!("running: {numbers}"),
            };
            Err(Error::Stream(format!("service {service} has no running replica {index} ({there})")))
        }
    }
}
