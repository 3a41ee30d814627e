//! `gantry compose ps`: lists an application's containers across all nodes.

use super::containers::{self, Nodes, is_alive};
use super::{Files, project};
use crate::client::parse_filters;
use crate::command::container::ps::row;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use clap::{ArgAction, Args};
use futures_util::future::join_all;
use gantry_api::container::{ContainerSummary, Port};
use gantry_compose::application::{LABEL_PROJECT, LABEL_STACK};
use gantry_deploy::containers::container_id;
use gantry_endpoints::docker::{ListNodes, ListTasks};
use gantry_model::node::{Node, NodeState};
use gantry_model::service::Service;
use gantry_model::task::{Task, TaskState};
use jiff::Timestamp;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Arguments of `gantry compose ps`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Show all containers, including stopped ones
    #[arg(short, long)]
    all: bool,
    /// Filter by status (e.g., running, exited, paused)
    #[arg(long, value_name = "STATE")]
    status: Vec<String>,
    /// Filter by a property (supported: status=STATE)
    #[arg(long, value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    listing: ListOptions,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,

    /// Only display service names
    #[arg(long = "services")]
    only_services: bool,
    /// Include orphaned services (not declared by the project)
    #[arg(long, action = ArgAction::Set, default_value = "true", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    orphans: bool,
    /// Services to list containers for [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Lists the containers.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let (name, project) = files.find(context).await?;
    let mut chosen = project::chosen(&name, &arguments.services, context).await?;
    if let Some(project) = project.filter(|_| !arguments.orphans) {
        let is_known = |key: &str| project.services.contains_key(key) || project.disabled.contains_key(key);
        chosen.retain(|service| is_known(project::key(service)));
    }
    super::mention_jobs(&chosen, "history");
    let mut states: BTreeSet<&str> = arguments.status.iter().map(String::as_str).collect();
    for filter in &arguments.filter {
        let bad = || Error::invalid(format!("--filter {filter:?}: expected status=STATE"));
        states.insert(filter.strip_prefix("status=").ok_or_else(bad)?);
    }
    let options = &arguments.listing;
    // A node that has never run an application cannot list tasks.
    if chosen.is_empty() {
        return if arguments.only_services {
            Ok(())
        } else {
            list(Vec::new(), &HashMap::new(), false).print(options)
        };
    }
    let mut filters = vec![format!("label={LABEL_STACK}={name}")];
    // Hide exited containers by default.
    if !arguments.all && states.is_empty() {
        filters.extend(["desired-state=running", "desired-state=ready"].map(str::to_owned));
    }
    let mut tasks = context.client.call(ListTasks { filters: parse_filters(&filters)? }).await?;
    let service = |task: &Task| chosen.iter().find(|service| service.id == task.service_id);
    let is_current = |task: &Task| {
        !task.is_stopped_by_user() && (task.desired_state != TaskState::Ready || is_restarting(task))
    };
    tasks.retain(|task| service(task).is_some() && (arguments.all || !states.is_empty() || is_current(task)));
    tasks.sort_by_cached_key(|task| {
        (service(task).map(project::key), task.slot, task.node_id.clone(), std::cmp::Reverse(task.created_at))
    });
    // A container that was restarted has had several tasks. The newest describes it.
    let mut seen = BTreeSet::new();
    tasks.retain(|task| task.container_id().is_none_or(|id| seen.insert(id.clone())));
    let containers = Containers::read(&name, &tasks, context).await?;
    let mut rows: Vec<Row> = tasks
        .iter()
        .filter_map(|task| {
            Some(containers.row(service(task)?, &name, task, arguments.no_trunc || options.quiet))
        })
        .collect();
    rows.retain(|row| {
        states.is_empty()
            || row.iter().any(|(field, text)| *field == "State" && states.contains(text.as_str()))
    });
    if arguments.only_services {
        let names: BTreeSet<&String> =
            rows.iter().flatten().filter(|(field, _)| *field == "Service").map(|(_, name)| name).collect();
        names.into_iter().for_each(|name| table::line(name));
        return Ok(());
    }
    // Tasks without a container have no ID to print.
    if options.quiet && options.format.is_none() {
        rows.retain(|row| row.iter().any(|(field, text)| *field == "ID" && !text.is_empty()));
    }
    list(rows, &containers.by_id, containers.hosts.len() > 1).print(options)
}

type Row = Vec<(&'static str, String)>;

fn list(rows: Vec<Row>, containers: &HashMap<String, ContainerSummary>, has_nodes: bool) -> List {
    let mut columns = vec![
        ("NAME", "Name"),
        ("IMAGE", "Image"),
        ("COMMAND", "Command"),
        ("SERVICE", "Service"),
        ("CREATED", "RunningFor"),
        ("STATUS", "Status"),
        ("PORTS", "Ports"),
    ];
    if rows.iter().flatten().any(|(field, count)| *field == "Restarts" && count != "0") {
        columns.insert(columns.len() - 1, ("RESTARTS", "Restarts"));
    }
    if has_nodes {
        columns.push(("NODE", "Node"));
    }
    let mut list = List::new(&columns, "ID").with_fields(&[
        ("CONTAINER ID", "ID"),
        ("STATE", "State"),
        ("HEALTH", "Health"),
        ("PROJECT", "Project"),
        ("EXIT CODE", "ExitCode"),
        ("RESTARTS", "Restarts"),
        ("ERROR", "Error"),
        ("PUBLISHERS", "Publishers"),
        ("NODE", "Node"),
    ]);
    rows.into_iter().for_each(|row| list.push_object(typed(row, containers)));
    list
}

/// Adds the fields that are not strings in Docker Compose's output.
fn typed(row: Row, containers: &HashMap<String, ContainerSummary>) -> Map<String, Value> {
    let field =
        |name: &str| row.iter().find(|(field, _)| *field == name).map_or("", |(_, text)| text.as_str());
    let publisher = |port: &Port| {
        json!({
            "URL": port.ip,
            "TargetPort": port.private_port,
            "PublishedPort": port.public_port.unwrap_or_default(),
            "Protocol": port.r#type,
        })
    };
    let id = field("ID");
    let container = containers.values().filter(|it| !id.is_empty() && it.id.starts_with(id));
    let publishers: Value = container.flat_map(|it| &it.ports).map(publisher).collect();
    let exit_code = Value::from(field("ExitCode").parse::<i64>().unwrap_or_default());
    let fields = row.into_iter().map(|(field, text)| (field, Value::from(text)));
    fields
        .chain([("ExitCode", exit_code), ("Publishers", publishers)])
        .map(|(field, value)| (field.to_owned(), value))
        .collect()
}

/// An application's containers as reported by their nodes.
struct Containers {
    by_id: HashMap<String, ContainerSummary>,
    /// Hostnames, keyed by node ID.
    hosts: BTreeMap<String, String>,
    /// IDs of the nodes that are down.
    down: BTreeSet<String>,
}

impl Containers {
    async fn read(name: &str, tasks: &[Task], context: &Context) -> Result<Containers> {
        let known = context.client.call(ListNodes::default()).await?;
        let host = |node: &Node| (node.id.to_string(), node.description.hostname.clone());
        let nodes = Nodes::read(context).await?;
        let filters = &[format!("label={LABEL_PROJECT}={name}")];
        let busy: BTreeSet<&str> =
            tasks.iter().map(|task| task.node_id.as_str()).filter(|id| !id.is_empty()).collect();
        // For an unreachable node, fall back to the managers' task status.
        let ask =
            |node: Context| async move { containers::list(filters, true, &node).await.unwrap_or_default() };
        let found = join_all(busy.into_iter().map(|id| ask(nodes.at(id)))).await;
        let by_id = found.into_iter().flatten().map(|container| (container.id.clone(), container)).collect();
        let down = known.iter().filter(|node| node.status.state == NodeState::Down);
        let down = down.map(|node| node.id.to_string()).collect();
        Ok(Containers { by_id, down, hosts: known.iter().map(host).collect() })
    }

    /// Builds the table row for a task. If the task has no container, the row shows the task's own state and
    /// error.
    fn row(&self, service: &Service, project: &str, task: &Task, whole: bool) -> Row {
        let key = project::key(service);
        let id = container_id(task);
        let (state, error) = (task.status.state.as_str(), &task.status.err);
        let mut row: Row = match self.by_id.get(id) {
            Some(container) => {
                let mut row = row(container, whole, Timestamp::now());
                let health = health_in_status(&container.status);
                let name = row.iter().find(|(field, _)| *field == "Names").map(|(_, name)| name.clone());
                row.extend([("Name", name.unwrap_or_default()), ("Health", health.to_owned())]);
                row
            }
            None => {
                let status = if error.is_empty() { state.to_owned() } else { format!("{state}: {error}") };
                let image = task.spec.image();
                vec![
                    ("ID", String::new()),
                    ("Name", format!("{project}-{key}-{}", task.slot)),
                    ("Image", image.split('@').next().unwrap_or(image).to_owned()),
                    ("State", state.to_owned()),
                    ("Status", status),
                ]
            }
        };
        let node = task.node_id.as_str();
        let is_unknown = is_alive(task) && self.down.contains(node);
        let unknown = is_unknown.then_some(("unknown", "Unknown (node is down)"));
        if let Some((state, status)) = unknown.or(is_restarting(task).then_some(("restarting", "Restarting")))
        {
            row.retain(|(field, _)| !matches!(*field, "State" | "Status"));
            row.extend([("State", state.to_owned()), ("Status", status.to_owned())]);
        }
        if service.is_candidate(task)
            && let Some((_, status)) = row.iter_mut().find(|(field, _)| *field == "Status")
        {
            status.push_str(" (candidate)");
        }
        row.extend([
            ("Service", key.to_owned()),
            ("Project", project.to_owned()),
            ("ExitCode", task.status.container_status.as_ref().map_or(0, |it| it.exit_code).to_string()),
            ("Restarts", task.restart_count.to_string()),
            ("Error", error.to_owned()),
            ("Node", self.hosts.get(node).cloned().unwrap_or_else(|| node.to_owned())),
        ]);
        row
    }
}

/// Returns whether a replacement task is waiting out its restart delay.
fn is_restarting(task: &Task) -> bool {
    task.restart_count > 0 && task.desired_state == TaskState::Ready && task.status.err.is_empty()
}

/// Extracts the health state from a status string such as `Up 3 minutes (health: starting)`, because Docker's
/// container list has no health field.
fn health_in_status(status: &str) -> &'static str {
    let mut states = ["unhealthy", "healthy", "starting"].into_iter();
    states.find(|health| status.contains(&format!("{health})"))).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_marks_a_candidate() {
        let containers = Containers { by_id: HashMap::new(), hosts: BTreeMap::new(), down: BTreeSet::new() };
        let staged = json!({"GantryStagedUpdate": {"StableVersion": 1}});
        for (service, version, status) in
            [(&staged, 2, "running (candidate)"), (&staged, 1, "running"), (&json!({}), 2, "running")]
        {
            let task = json!({"GantrySpecVersion": version, "Status": {"State": "running"}});
            let row = containers.row(
                &serde_json::from_value(service.clone()).unwrap(),
                "shop",
                &serde_json::from_value(task).unwrap(),
                false,
            );
            assert!(row.contains(&("Status", status.to_owned())), "{row:?}");
        }
    }
}
