//! Locates a service's containers and the nodes that run them.

use crate::client::{Call, Query, segment};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use gantry_api::container::ContainerSummary;
use gantry_compose::application::{LABEL_PROJECT, LABEL_SERVICE, service_name};
use gantry_endpoints::plans::ListMembers;
use gantry_model::member::PRIMARY;
use gantry_model::task::TaskCondition;
use serde_json::Value;

/// A running container.
pub struct Container {
    /// Container ID.
    pub id: String,
    /// Replica number within the service, or 0 for global services and one-off containers.
    pub number: i64,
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
        let info: Value = context.client.get("/info").await?;
        // A standalone node reports an empty ID, as Docker clients expect.
        Ok(Nodes { here: info.text("Swarm.NodeID").to_owned(), context: context.clone() })
    }

    /// Returns a command context whose API requests go to node `id`.
    pub fn at(&self, id: &str) -> Context {
        let is_here = self.here.is_empty() || id == self.here;
        if is_here { self.context.clone() } else { self.context.on_node(id) }
    }

    /// Returns a context for each ready node.
    pub async fn all(context: &Context) -> Result<Vec<Context>> {
        let nodes = Nodes::read(context).await?;
        let known: Value = match context.client.get("/nodes").await {
            // The daemon is not part of a cluster, so it is the only node.
            Err(Error::Daemon { status: 503, .. }) => return Ok(vec![context.clone()]),
            known => known?,
        };
        let ready = known.list("").iter().filter(|node| node.text("Status.State") == "ready");
        Ok(ready.map(|node| nodes.at(node.text("ID"))).collect())
    }
}

/// Returns filters that match an application's service containers, excluding one-off containers.
pub fn filters(name: &str) -> [String; 2] {
    [format!("label={LABEL_PROJECT}={name}"), "label=com.docker.compose.oneoff=False".to_owned()]
}

/// Returns the current container of each replica that matches `filters`, with the context of its node. Omits
/// the containers of earlier tasks, which nodes keep for their logs.
pub async fn current(filters: &[String], context: &Context) -> Result<Vec<(ContainerSummary, Context)>> {
    let query = Query::new().flag("all", true).filters(filters)?;
    let mut found: Vec<(ContainerSummary, Context)> = Vec::new();
    for node in Nodes::all(context).await? {
        let listed: Vec<ContainerSummary> =
            node.client.json(Call::get("/containers/json").query(query.clone())).await?;
        found.extend(listed.into_iter().map(|container| (container, node.clone())));
    }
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
    let query = Query::new().flag("all", true).filters(&filters)?;
    let found: Value = context.client.json(Call::get("/containers/json").query(query)).await?;
    let single = |one: &Value| Container { id: one.text("Id").to_owned(), number: 0, node: context.clone() };
    Ok(found.list("").iter().map(single).collect())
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
pub fn is_alive(task: &Value) -> bool {
    matches!(task.text("Status.State"), "starting" | "running") && !is_stopped(task)
}

/// Returns whether a user has stopped the task's container.
pub fn is_stopped(task: &Value) -> bool {
    task.text("Status.GantryCondition") == TaskCondition::Stopped.as_str()
}

/// Returns whether `task` runs the unpromoted version of a blue-green or canary update of `service`.
pub fn is_candidate(task: &Value, service: &Value) -> bool {
    let stable = service.at("GantryStagedUpdate.StableVersion").as_i64();
    stable.is_some_and(|stable| task.int("GantrySpecVersion") > stable)
}

/// Returns a service's running containers, ordered by replica number. A replica's stable container precedes
/// its candidate.
pub async fn running(service: &str, context: &Context) -> Result<Vec<Container>> {
    let filters = [format!("service={service}"), "desired-state=running".to_owned()];
    let query = Query::new().filters(&filters)?;
    let tasks: Value = context.client.json(Call::get("/tasks").query(query)).await?;
    if tasks.list("").is_empty() {
        // Distinguish a missing service from one without tasks.
        let _service: Value = context.client.get(format!("/services/{}", segment(service))).await?;
    }
    let mut running: Vec<&Value> = tasks.list("").iter().filter(|task| is_alive(task)).collect();
    // Include a task that is not yet healthy only if it is alone in its slot.
    let slot = |task: &Value| {
        (task.int("Slot"), if task.int("Slot") == 0 { task.text("NodeID").to_owned() } else { String::new() })
    };
    running.sort_by_key(|task| {
        (slot(task), task.text("Status.State") == "starting", task.int("GantrySpecVersion"))
    });
    running.dedup_by(|later, first| slot(later) == slot(first) && later.text("Status.State") == "starting");
    let nodes = Nodes::read(context).await?;
    let container = |task: &&Value| Container {
        id: task.text("Status.ContainerStatus.ContainerID").to_owned(),
        number: task.int("Slot"),
        node: nodes.at(task.text("NodeID")),
    };
    Ok(running.iter().map(container).collect())
}

/// Returns the container of a service's primary, or else of a ready member, or else its first one.
pub async fn preferred(service: &str, context: &Context) -> Result<Container> {
    let mut running = running(service, context).await?;
    if running.len() > 1 {
        // A service that is not stateful has no members.
        let members = context.client.call(ListMembers { id: service.to_owned() }).await.unwrap_or_default();
        let member = |number: i64| members.iter().find(|it| it.slot.cast_signed() == number);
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
