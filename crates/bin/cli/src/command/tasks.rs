//! The table of tasks that `service ps` and `node ps` print.

use crate::client::{Call, Query};
use crate::command::container::{self, stats};
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table::{List, ListOptions, capital};
use crate::units;
use clap::Args;
use futures_util::{StreamExt, stream};
use gantry_deploy::containers::is_candidate;
use gantry_model::qos_class::{QosClass, QosClassUsage};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use std::collections::HashMap;
use std::time::Duration;

/// Display options for task lists.
#[derive(Debug, Args)]
#[group(skip)]
pub struct View {
    /// Filter output based on conditions provided
    #[arg(short, long)]
    filter: Vec<String>,
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Do not map IDs to Names
    #[arg(long)]
    no_resolve: bool,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Only display task IDs
    #[arg(short, long)]
    quiet: bool,
}

/// Service and node names, keyed by ID.
#[derive(Debug, Default)]
pub struct Names {
    services: HashMap<String, String>,
    nodes: HashMap<String, String>,
    /// Routing mesh ports formatted for display, keyed by service ID. Empty unless `with_mesh` was called.
    meshed: HashMap<String, Vec<String>>,
    /// The services that have a staged update, keyed by ID.
    staged: HashMap<String, Value>,
}

impl Names {
    /// Fetches the names of all services and nodes.
    pub async fn read(context: &Context) -> Result<Names> {
        let map = |list: &Value, path: &str| -> HashMap<String, String> {
            list.list("")
                .iter()
                .map(|item| (item.text("ID").to_owned(), item.text(path).to_owned()))
                .collect()
        };
        let services: Value = context.client.get("/services").await?;
        let staged = services.list("").iter().filter(|service| !service.at("GantryStagedUpdate").is_null());
        Ok(Names {
            services: map(&services, "Spec.Name"),
            staged: staged.map(|service| (service.text("ID").to_owned(), service.clone())).collect(),
            nodes: map(&context.client.get("/nodes").await?, "Description.Hostname"),
            meshed: HashMap::new(),
        })
    }

    /// Adds the services' routing mesh ports so that they are shown with their tasks.
    pub fn with_mesh(mut self, services: &[Value]) -> Names {
        let ports = |service: &Value| {
            service
                .list("Endpoint.Ports")
                .iter()
                .filter(|port| port.text("PublishMode") != "host")
                .map(port)
                .collect()
        };
        self.meshed =
            services.iter().map(|service| (service.text("ID").to_owned(), ports(service))).collect();
        self
    }

    /// Returns a task's name, such as `web.3`. For a global service, the suffix is the node ID instead of the
    /// slot number.
    pub fn task(&self, task: &Value) -> String {
        let service = task.text("ServiceID");
        let service = self.services.get(service).map_or(service, String::as_str);
        match task.int("Slot") {
            0 => format!("{service}.{}", task.text("NodeID")),
            slot => format!("{service}.{slot}"),
        }
    }

    /// Returns a node's hostname, or its ID if the node is unknown.
    pub fn node(&self, id: &str) -> String {
        self.nodes.get(id).cloned().unwrap_or_else(|| id.to_owned())
    }
}

/// Prints the tasks that match the filters.
pub async fn print(view: &View, filters: Vec<String>, context: &Context) -> Result<()> {
    print_with(view, filters, &[], context).await
}

/// Prints tasks like [`print()`], including the published ports of `services`.
pub async fn print_with(
    view: &View,
    mut filters: Vec<String>,
    services: &[Value],
    context: &Context,
) -> Result<()> {
    filters.extend(view.filter.iter().cloned());
    let query = Query::new().filters(&filters)?;
    let tasks = context.client.json(Call::get("/tasks").query(query)).await?;
    let names = if view.no_resolve { Names::default() } else { Names::read(context).await? };
    let names = names.with_mesh(services);
    let format = context.format(view.format.as_deref(), "tasksFormat")?;
    // Quiet output is passed to other commands, which need full IDs.
    let whole = view.no_trunc || (view.quiet && format.is_none());
    let uses = if view.quiet { HashMap::new() } else { qos_class_uses(&tasks, context).await };
    list(&tasks, &names, &uses, whole, Timestamp::now())
        .print(&ListOptions { format: format.as_deref(), quiet: view.quiet })
}

/// Returns the QoS usage of each task that has a QoS class, keyed by task ID. Nodes sample the usage for one
/// second.
async fn qos_class_uses(tasks: &Value, context: &Context) -> HashMap<String, QosClassUsage> {
    /// Maximum number of concurrent stats requests, and the timeout for each.
    const STATS_CONCURRENCY_AND_TIMEOUT: (usize, Duration) = (64, Duration::from_secs(5));
    let with_class = tasks
        .list("")
        .iter()
        .filter_map(|task| Some((task, QosClass::deserialize(task.at("Spec.GantryClass")).ok()?)));
    let ask = async |(task, class): (&Value, QosClass)| {
        let call = Call::get(container::path(task.text("Status.ContainerStatus.ContainerID"), "/stats"));
        let (node, call) =
            (context.client.on_node(task.text("NodeID")), call.query(Query::new().set("stream", 0)));
        let sample = match task.text("Status.State") {
            "running" => tokio::time::timeout(STATS_CONCURRENCY_AND_TIMEOUT.1, node.json(call))
                .await
                .ok()
                .and_then(Result::ok),
            _ => None,
        };
        // If there is no sample, show only the class name.
        let named = QosClassUsage {
            class: QosClass { name: class.name, ..QosClass::default() },
            ..QosClassUsage::default()
        };
        (task.text("ID").to_owned(), sample.as_ref().and_then(stats::qos_class_use).unwrap_or(named))
    };
    stream::iter(with_class).map(ask).buffer_unordered(STATS_CONCURRENCY_AND_TIMEOUT.0).collect().await
}

fn list(
    tasks: &Value,
    names: &Names,
    uses: &HashMap<String, QosClassUsage>,
    whole: bool,
    now: Timestamp,
) -> List {
    let usual = [
        ("ID", "ID"),
        ("NAME", "_indented"),
        ("IMAGE", "Image"),
        ("NODE", "Node"),
        ("DESIRED STATE", "DesiredState"),
        ("CURRENT STATE", "CurrentState"),
        ("ERROR", "Error"),
        ("PORTS", "Ports"),
    ];
    let columns = [&usual[..], if uses.is_empty() { &[] } else { &stats::QOS_CLASS_COLUMNS }].concat();
    let mut list = List::new(&columns, "ID").with_fields(&[("NAME", "Name")]);
    let mut sorted: Vec<&Value> = tasks.list("").iter().collect();
    let staged = |task: &Value| names.staged.get(task.text("ServiceID"));
    let is_new = |task: &Value| staged(task).is_some_and(|service| is_candidate(task, service));
    // Within a slot, list the newest task first, followed by its predecessors. A staged update has such a
    // list for each version, and the candidates of aborted updates are newer than the stable task that runs.
    sorted.sort_by(|a, b| {
        let place = |task: &Value| {
            let has_ended =
                staged(task).is_some() && matches!(task.text("DesiredState"), "shutdown" | "remove");
            (task.text("ServiceID").to_owned(), task.int("Slot"), slot_node(task), is_new(task), has_ended)
        };
        place(a).cmp(&place(b)).then_with(|| b.text("CreatedAt").cmp(a.text("CreatedAt")))
    });
    let mut previous = String::new();
    for task in sorted {
        let name = names.task(task);
        let marked = if is_new(task) { format!("{name} (candidate)") } else { name.clone() };
        let indented = if marked == previous { format!(" \\_ {marked}") } else { marked.clone() };
        previous = marked;
        let of_class =
            (!uses.is_empty()).then(|| stats::qos_class_fields(uses.get(task.text("ID")).cloned()));
        list.push(
            row(task, names, (name, indented), whole, now).into_iter().chain(of_class.into_iter().flatten()),
        );
    }
    list
}

/// Returns the node ID to use when grouping tasks by replica. A global service has no slot numbers, so its
/// tasks are grouped by node ID. For a replicated service, returns an empty string, because tasks in the same
/// slot can run on different nodes.
fn slot_node(task: &Value) -> String {
    if task.int("Slot") == 0 { task.text("NodeID").to_owned() } else { String::new() }
}

fn row(
    task: &Value,
    names: &Names,
    (name, indented): (String, String),
    whole: bool,
    now: Timestamp,
) -> Vec<(&'static str, String)> {
    let id = task.text("ID");
    let error = task.text("Status.Err");
    let error = match error {
        "" => String::new(),
        text if whole => format!("\"{text}\""),
        text => format!("\"{}\"", units::ellipsis(text, 30)),
    };
    let state = capital(task.text("Status.State"));
    let since = units::moment(task.text("Status.Timestamp"));
    let mut ports: Vec<String> = task.list("Status.PortStatus.Ports").iter().map(port).collect();
    if task.text("Status.State") == "running" {
        ports.extend(names.meshed.get(task.text("ServiceID")).into_iter().flatten().cloned());
    }
    let image_text = task.text("Spec.ContainerSpec.Image");
    vec![
        ("ID", if whole { id.to_owned() } else { units::short_id(id) }),
        ("Name", name),
        ("_indented", indented),
        ("Image", if whole { image_text.to_owned() } else { image(image_text) }),
        ("Node", names.node(task.text("NodeID"))),
        ("DesiredState", capital(task.text("DesiredState"))),
        ("CurrentState", format!("{state} {}", units::ago(now, since).to_lowercase())),
        ("Error", error),
        ("Ports", ports.join(",")),
    ]
}

/// Strips the pinned digest from a tagged image reference.
pub fn image(text: &str) -> String {
    match text.split_once('@') {
        Some((name, _)) if name.rsplit('/').next().is_some_and(|last| last.contains(':')) => name.to_owned(),
        _ => text.to_owned(),
    }
}

/// Formats a port as `*:8080->80/tcp`. If the port is restricted to a host IP address, that address replaces
/// the `*`.
pub fn port(port: &Value) -> String {
    let at = match port.text("GantryHostIP") {
        "" => "*".to_owned(),
        address if address.contains(':') => format!("[{address}]"),
        address => address.to_owned(),
    };
    format!("{at}:{}->{}/{}", port.int("PublishedPort"), port.int("TargetPort"), port.text("Protocol"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_history_of_a_slot_is_below_its_task() {
        let task = |id: &str, created: &str, state: &str, err: &str| {
            json!({"ID": id, "ServiceID": "s", "Slot": 1, "NodeID": "n", "CreatedAt": created, "DesiredState": "running",
                "Status": {"State": state, "Timestamp": "2024-01-01T00:00:00Z", "Err": err},
                "Spec": {"ContainerSpec": {"Image": "a:1@sha256:x"}}})
        };
        let tasks = json!([
            task("old", "2024-01-01T00:00:00Z", "failed", "task: non-zero exit (3) and a long text"),
            task("new", "2024-01-01T00:01:00Z", "running", "")
        ]);
        let names = Names { services: [("s".to_owned(), "web".to_owned())].into(), ..Names::default() };
        let now = "2024-01-01T00:02:00Z".parse().unwrap();
        let text = list(&tasks, &names, &HashMap::new(), false, now).render(&ListOptions::default()).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[1].starts_with("new       web.1"), "{text}");
        assert!(lines[1].contains("Running 2 minutes ago"), "{text}");
        assert!(
            lines[2].contains(" \\_ web.1") && lines[2].contains("task: non-zero exit (3) and a…"),
            "{text}"
        );
    }

    #[test]
    fn a_staged_update_shows_both_versions_as_current() {
        let task = |id: &str, version: u8, desired: &str| {
            json!({"ID": id, "ServiceID": "web", "Slot": 1, "GantrySpecVersion": version, "DesiredState": desired,
                "CreatedAt": format!("2024-01-01T00:00:0{version}Z")})
        };
        let tasks =
            json!([task("stable", 1, "running"), task("aborted", 2, "shutdown"), task("new", 4, "running")]);
        let service = json!({"GantryStagedUpdate": {"StableVersion": 3}});
        let names = Names { staged: [("web".to_owned(), service)].into(), ..Names::default() };
        let list = list(&tasks, &names, &HashMap::new(), false, Timestamp::UNIX_EPOCH);
        let text = list.render(&ListOptions::default()).unwrap();
        let starts = ["stable    web.1  ", "aborted    \\_ web.1  ", "new       web.1 (candidate)"];
        for (index, start) in starts.into_iter().enumerate() {
            assert!(text.lines().nth(index + 1).unwrap().starts_with(start), "{text}");
        }
    }
}
