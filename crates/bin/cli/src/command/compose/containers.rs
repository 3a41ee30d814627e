//! The containers of a service, with the way to the nodes that run them.

use super::{Files, project};
use crate::client::{Call, Query, segment};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use gantry_compose::application::{LABEL_PROJECT, LABEL_SERVICE, service_name};
use gantry_model::task::TaskCondition;
use serde_json::Value;

/// A running container.
pub struct Container {
    /// Its id.
    pub id: String,
    /// Its number among those of its service.
    pub number: i64,
    /// Talks to the container's node.
    pub node: Context,
}

/// The way to nodes.
pub struct Nodes {
    here: String,
    context: Context,
}

impl Nodes {
    /// The nodes of the cluster of the daemon that is asked.
    pub async fn read(context: &Context) -> Result<Nodes> {
        let info: Value = context.client.get("/info").await?;
        // A node that is a cluster of its own does not tell its id, because Docker's clients see none.
        Ok(Nodes { here: info.text("Swarm.NodeID").to_owned(), context: context.clone() })
    }

    /// Talks to a node.
    pub fn at(&self, id: &str) -> Context {
        let is_here = self.here.is_empty() || id == self.here;
        if is_here { self.context.clone() } else { self.context.on_node(id) }
    }

    /// Talks to each node that is up.
    pub async fn all(context: &Context) -> Result<Vec<Context>> {
        let nodes = Nodes::read(context).await?;
        let known: Value = match context.client.get("/nodes").await {
            // A node in no cluster is the only one.
            Err(Error::Daemon { status: 503, .. }) => return Ok(vec![context.clone()]),
            known => known?,
        };
        let ready = known.list("").iter().filter(|node| node.text("Status.State") == "ready");
        Ok(ready.map(|node| nodes.at(node.text("ID"))).collect())
    }
}

/// The filters that select the containers of an application's services, but not those of `gantry compose run`.
pub fn filters(name: &str) -> [String; 2] {
    [format!("label={LABEL_PROJECT}={name}"), "label=com.docker.compose.oneoff=False".to_owned()]
}

/// The containers that `gantry compose run` has made of a service on the node that is asked.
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

/// The running containers of an application's service, by their numbers.
pub async fn of_application(project: &str, service: &str, context: &Context) -> Result<Vec<Container>> {
    match running(&service_name(project, service), context).await {
        Err(error) if error.is_not_found() => {
            Err(Error::invalid(format!("the application {project} runs no service {service}")))
        }
        other => other,
    }
}

/// Warns of the containers of services that cannot be stopped now, because their nodes are down. A user who may not
/// read nodes or tasks gets no warning.
pub async fn warn_of_unreachable(services: &[Value], context: &Context) -> Result<()> {
    let nodes: Value = context.client.get("/nodes").await.unwrap_or_default();
    for node in nodes.list("").iter().filter(|node| node.text("Status.State") == "down") {
        let query = Query::new().filters(&[format!("node={}", node.text("ID"))])?;
        let tasks: Value = context.client.json(Call::get("/tasks").query(query)).await.unwrap_or_default();
        let runs = |service: &&Value| {
            tasks.list("").iter().any(|task| is_alive(task) && task.text("ServiceID") == service.text("ID"))
        };
        for key in services.iter().filter(runs).map(project::key) {
            let host = node.text("Description.Hostname");
            eprintln!(
                "WARNING: node {host} is down, so {key} may still run there. It is removed when the node is back"
            );
        }
    }
    Ok(())
}

/// Whether the container of a task was running when its node last reported.
pub fn is_alive(task: &Value) -> bool {
    matches!(task.text("Status.State"), "starting" | "running") && !is_stopped(task)
}

/// Whether a user has stopped the container of a task.
pub fn is_stopped(task: &Value) -> bool {
    task.text("Status.GantryCondition") == TaskCondition::Stopped.as_str()
}

/// The running containers of a service, by their numbers.
pub async fn running(service: &str, context: &Context) -> Result<Vec<Container>> {
    let filters = [format!("service={service}"), "desired-state=running".to_owned()];
    let query = Query::new().filters(&filters)?;
    let tasks: Value = context.client.json(Call::get("/tasks").query(query)).await?;
    if tasks.list("").is_empty() {
        // This fails if there is no such service.
        let _service: Value = context.client.get(format!("/services/{}", segment(service))).await?;
    }
    let mut running: Vec<&Value> = tasks.list("").iter().filter(|task| is_alive(task)).collect();
    // One that is not healthy yet counts only if it is alone in its slot.
    let slot = |task: &Value| {
        (task.int("Slot"), if task.int("Slot") == 0 { task.text("NodeID").to_owned() } else { String::new() })
    };
    running.sort_by_key(|task| (slot(task), task.text("Status.State") == "starting"));
    running.dedup_by(|later, first| slot(later) == slot(first) && later.text("Status.State") == "starting");
    let nodes = Nodes::read(context).await?;
    let container = |task: &&Value| Container {
        id: task.text("Status.ContainerStatus.ContainerID").to_owned(),
        number: task.int("Slot"),
        node: nodes.at(task.text("NodeID")),
    };
    Ok(running.iter().map(container).collect())
}

/// One of them, by its number. Those of a global service have none, and are counted.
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
                _ if is_counted => format!("it has {}", running.len()),
                numbers => format!("there are {numbers}"),
            };
            Err(Error::Stream(format!("service {service} has no running container {index}: {there}")))
        }
    }
}

/// The running containers of the named services, or of all, each with a name such as `web-1`.
pub async fn of_services(
    files: Files,
    wanted: &[String],
    context: &Context,
) -> Result<Vec<(String, Container)>> {
    let name = project::name(files, context).await?;
    let mut all = Vec::new();
    for service in project::chosen(&name, wanted, context).await? {
        let key = project::key(&service);
        let running = of_application(&name, key, context).await?;
        all.extend(running.into_iter().map(|container| (format!("{key}-{}", container.number), container)));
    }
    Ok(all)
}
