//! The table of tasks that `service ps` and `node ps` print.

use crate::client::parse_filters;
use crate::command::container::stats;
use crate::command::settings::TruncatedListing;
use crate::context::Context;
use crate::error::Result;
use crate::table::{List, ListOptions, capital};
use crate::units;
use clap::Args;
use futures_util::{StreamExt, stream};
use gantry_deploy::containers::{container_id, slot};
use gantry_endpoints::docker::{ListNodes, ListServices, ListTasks};
use gantry_model::qos_class::{QosClass, QosClassUsage};
use gantry_model::service::{PortConfig, Service};
use gantry_model::task::{Task, TaskState};
use jiff::Timestamp;
use std::collections::HashMap;
use std::time::Duration;

/// Display options for task lists.
#[derive(Debug, Args)]
#[group(skip)]
pub struct View {
    #[command(flatten)]
    listing: TruncatedListing,
    /// Do not map IDs to Names
    #[arg(long)]
    no_resolve: bool,
}

/// Service and node names, keyed by ID.
#[derive(Debug, Default)]
pub struct Names {
    services: HashMap<String, String>,
    nodes: HashMap<String, String>,
    /// The services that have a staged update, keyed by ID.
    staged: HashMap<String, Service>,
}

impl Names {
    /// Fetches the names of all services and nodes.
    pub async fn read(context: &Context) -> Result<Names> {
        let mut services = context.client.call(ListServices::default()).await?;
        let nodes = context
            .client
            .call(ListNodes::default())
            .await?
            .into_iter()
            .map(|it| (it.id.to_string(), it.description.hostname))
            .collect();
        let names = services.iter().map(|it| (it.id.to_string(), it.spec.name.clone())).collect();
        services.retain(|service| service.staged_update.is_some());
        Ok(Names {
            services: names,
            nodes,
            staged: services.into_iter().map(|it| (it.id.to_string(), it)).collect(),
        })
    }

    /// Returns a task's name, such as `web.3`. For a global service, the suffix is the node ID instead of the
    /// slot number.
    pub fn task(&self, task: &Task) -> String {
        let service = task.service_id.as_str();
        let service = self.services.get(service).map_or(service, String::as_str);
        match task.slot {
            0 => format!("{service}.{}", task.node_id),
            slot => format!("{service}.{slot}"),
        }
    }

    /// Returns a node's hostname, or its ID if the node is unknown.
    pub fn node(&self, id: &str) -> String {
        self.nodes.get(id).cloned().unwrap_or_else(|| id.to_owned())
    }
}

/// Prints the tasks that match the filters.
pub async fn print(view: &View, mut filters: Vec<String>, context: &Context) -> Result<()> {
    filters.extend(view.listing.common.filter.iter().cloned());
    let tasks = context.client.call(ListTasks { filters: parse_filters(&filters)? }).await?;
    let names = if view.no_resolve { Names::default() } else { Names::read(context).await? };
    let format = context.format(view.listing.common.format.as_deref(), "tasksFormat")?;
    // Quiet output is passed to other commands, which need full IDs.
    let whole = view.listing.no_trunc || (view.listing.common.quiet && format.is_none());
    let uses = if view.listing.common.quiet { HashMap::new() } else { qos_class_uses(&tasks, context).await };
    list(&tasks, &names, &uses, whole, Timestamp::now())
        .print(&ListOptions { format, quiet: view.listing.common.quiet })
}

/// Returns the QoS usage of each task that has a QoS class, keyed by task ID. Nodes sample the usage for one
/// second.
async fn qos_class_uses(tasks: &[Task], context: &Context) -> HashMap<String, QosClassUsage> {
    /// Maximum number of concurrent stats requests, and the timeout for each.
    const STATS_CONCURRENCY_AND_TIMEOUT: (usize, Duration) = (64, Duration::from_secs(5));
    let with_class = tasks.iter().filter_map(|task| Some((task, task.spec.class.as_ref()?.name.clone())));
    let ask = async |(task, name): (&Task, String)| {
        let sample = match task.status.state {
            TaskState::Running => {
                let node = context.client.on_node(task.node_id.as_str());
                let sample = stats::sample(&node, container_id(task));
                tokio::time::timeout(STATS_CONCURRENCY_AND_TIMEOUT.1, sample).await.ok().and_then(Result::ok)
            }
            _ => None,
        };
        // If there is no sample, show only the class name.
        let named =
            QosClassUsage { class: QosClass { name, ..QosClass::default() }, ..QosClassUsage::default() };
        (task.id.to_string(), sample.and_then(|it| it.gantry_class).unwrap_or(named))
    };
    stream::iter(with_class).map(ask).buffer_unordered(STATS_CONCURRENCY_AND_TIMEOUT.0).collect().await
}

fn list(
    tasks: &[Task],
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
    let mut sorted = Vec::from_iter(tasks);
    let staged = |task: &Task| names.staged.get(task.service_id.as_str());
    let is_new = |task: &Task| staged(task).is_some_and(|service| service.is_candidate(task));
    // Within a slot, list the newest task first, followed by its predecessors. A staged update has such a
    // list for each version, and the candidates of aborted updates are newer than the stable task that runs.
    sorted.sort_by_key(|task| {
        let has_ended =
            staged(task).is_some() && matches!(task.desired_state, TaskState::Shutdown | TaskState::Remove);
        (&task.service_id, slot(task), is_new(task), has_ended, std::cmp::Reverse(task.created_at))
    });
    let mut previous = String::new();
    for task in sorted {
        let name = names.task(task);
        let marked = if is_new(task) { format!("{name} (candidate)") } else { name.clone() };
        let indented = if marked == previous { format!(" \\_ {marked}") } else { marked.clone() };
        previous = marked;
        let of_class =
            (!uses.is_empty()).then(|| stats::qos_class_fields(uses.get(task.id.as_str()).cloned()));
        list.push(
            row(task, names, (name, indented), whole, now).into_iter().chain(of_class.into_iter().flatten()),
        );
    }
    list
}

fn row(
    task: &Task,
    names: &Names,
    (name, indented): (String, String),
    whole: bool,
    now: Timestamp,
) -> Vec<(&'static str, String)> {
    let id = task.id.as_str();
    let error = match task.status.err.as_str() {
        "" => String::new(),
        text if whole => format!("\"{text}\""),
        text => format!("\"{}\"", units::ellipsis(text, 30)),
    };
    let state = capital(task.status.state.as_str());
    let since = task.status.timestamp.map(|it| it.timestamp());
    let ports = Vec::from_iter(task.status.port_status.ports.iter().map(port));
    let image_text = task.spec.image();
    vec![
        ("ID", if whole { id.to_owned() } else { units::short_id(id) }),
        ("Name", name),
        ("_indented", indented),
        ("Image", if whole { image_text.to_owned() } else { image(image_text) }),
        ("Node", names.node(task.node_id.as_str())),
        ("DesiredState", capital(task.desired_state.as_str())),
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
pub fn port(PortConfig { host_ip, published_port, target_port, protocol, .. }: &PortConfig) -> String {
    let address = host_ip.map_or(format!("*:{published_port}"), |ip| {
        std::net::SocketAddr::new(ip, *published_port).to_string()
    });
    format!("{address}->{target_port}/{protocol}")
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
        let tasks: Vec<Task> = serde_json::from_value(tasks).unwrap();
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
        let tasks: Vec<Task> = serde_json::from_value(tasks).unwrap();
        let names = Names {
            staged: [("web".to_owned(), serde_json::from_value(service).unwrap())].into(),
            ..Names::default()
        };
        let list = list(&tasks, &names, &HashMap::new(), false, Timestamp::UNIX_EPOCH);
        let text = list.render(&ListOptions::default()).unwrap();
        let starts = ["stable    web.1  ", "aborted    \\_ web.1  ", "new       web.1 (candidate)"];
        for (index, start) in starts.into_iter().enumerate() {
            assert!(text.lines().nth(index + 1).unwrap().starts_with(start), "{text}");
        }
    }
}
