//! `gantry stats`

use crate::client::{Call, Client, Query, frames::Documents};
use crate::command::container::path;
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::Args;
use gantry_model::qos_class::QosClassUsage;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Arguments of `gantry stats`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Show all containers (default shows just running)
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    view: View,
    /// Container names or IDs
    #[arg(value_name = "CONTAINER")]
    containers: Vec<String>,
}

/// Display options shared by `stats` and `compose stats`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct View {
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Disable streaming stats and only pull the first result
    #[arg(long)]
    no_stream: bool,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
}

type LatestSamples = Arc<Mutex<BTreeMap<String, Value>>>;

/// Displays container resource usage, once or as a live stream.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let is_named = !arguments.containers.is_empty();
    let names = if is_named {
        arguments.containers
    } else {
        let query = Query::new().flag("all", arguments.all);
        let containers: Value = context.client.json(Call::get("/containers/json").query(query)).await?;
        containers.list("").iter().map(|c| c.text("Id").to_owned()).collect()
    };
    let containers = names.into_iter().map(|name| (context.client.clone(), name)).collect();
    show(&arguments.view, containers, is_named, context).await
}

/// Displays statistics for `containers`. Each entry holds a client for the container's node and the
/// container's name. If `ends` is set, the function returns after all statistics streams have closed.
pub async fn show(
    view: &View,
    containers: Vec<(Arc<Client>, String)>,
    ends: bool,
    context: &Context,
) -> Result<()> {
    let format = context.format(view.format.as_deref(), "statsFormat")?;
    if view.no_stream {
        let mut samples = Vec::new();
        for (client, name) in &containers {
            let query = Query::new().set("stream", 0);
            samples.push(client.json(Call::get(path(name, "/stats")).query(query)).await?);
        }
        return list(samples.iter(), view.no_trunc)
            .print(&ListOptions { format: format.as_deref(), quiet: false });
    }
    let latest: LatestSamples = Arc::default();
    let mut followers = tokio::task::JoinSet::new();
    for (client, name) in containers {
        followers.spawn(follow(client, name, latest.clone()));
    }
    let mut tick = tokio::time::interval(Duration::from_millis(500));
    loop {
        tick.tick().await;
        let samples = latest.lock().clone();
        let text = list(samples.values(), view.no_trunc)
            .render(&ListOptions { format: format.as_deref(), quiet: false })?;
        // Redraw from the top, clearing to the end of each line and then to the end of the screen.
        let frame = text.replace('\n', "\x1b[K\n");
        let clear = crate::terminal::stdout_is_terminal();
        table::out(&if clear { format!("\x1b[H{frame}\x1b[J") } else { text });
        if followers.try_join_next().is_some() && followers.is_empty() && ends {
            return Ok(());
        }
    }
}

async fn follow(client: Arc<Client>, name: String, latest: LatestSamples) -> Result<()> {
    let response = client.send(Call::get(path(&name, "/stats")).query(Query::new().set("stream", 1))).await?;
    let mut documents = Documents::new(response.into_body());
    while let Some(sample) = documents.next().await? {
        latest.lock().insert(name.clone(), sample);
    }
    latest.lock().remove(&name);
    Ok(())
}

/// Extracts the QoS class usage from a container's statistics sample. Returns `None` if the container has no
/// QoS class.
pub fn qos_class_use(sample: &Value) -> Option<QosClassUsage> {
    QosClassUsage::deserialize(sample.get("gantry_class")?).ok()
}

/// Builds the statistics table, adding QoS columns only if a container has a QoS class.
fn list<'a>(samples: impl Iterator<Item = &'a Value> + Clone, whole: bool) -> List {
    let usual = [
        ("CONTAINER ID", "ID"),
        ("NAME", "Name"),
        ("CPU %", "CPUPerc"),
        ("MEM USAGE / LIMIT", "MemUsage"),
        ("MEM %", "MemPerc"),
        ("NET I/O", "NetIO"),
        ("BLOCK I/O", "BlockIO"),
        ("PIDS", "PIDs"),
    ];
    let has_classes = samples.clone().any(|sample| qos_class_use(sample).is_some());
    let columns = [&usual[..], if has_classes { &QOS_CLASS_COLUMNS } else { &[] }].concat();
    let mut list = List::new(&columns, "ID").with_fields(&[("CONTAINER", "Container")]);
    for sample in samples {
        let of_class = has_classes.then(|| qos_class_fields(qos_class_use(sample)));
        list.push(row(sample, whole).into_iter().chain(of_class.into_iter().flatten()));
    }
    list
}

/// The columns of [`qos_class_fields`].
pub const QOS_CLASS_COLUMNS: [(&str, &str); 2] = [("CLASS", "Class"), ("USED (GUARANTEED)", "ClassUse")];

/// Returns the table fields for a QoS class and its usage.
pub fn qos_class_fields(used: Option<QosClassUsage>) -> [(&'static str, String); 2] {
    let used = used.unwrap_or_default();
    [("ClassUse", used.to_string()), ("Class", used.class.name)]
}

fn row(sample: &Value, whole: bool) -> Vec<(&'static str, String)> {
    let id = sample.text("id");
    let id = if whole { id.to_owned() } else { units::short_id(id) };
    // Exclude reclaimable page cache from memory usage.
    let cache = ["total_inactive_file", "inactive_file"]
        .iter()
        .map(|name| sample.at("memory_stats.stats").int(name))
        .find(|bytes| *bytes > 0)
        .unwrap_or(0);
    let used = (sample.int("memory_stats.usage") - cache).max(0);
    let limit = sample.int("memory_stats.limit");
    let sum = |key: &str| sample.pairs("networks").iter().map(|(_, net)| net.int(key)).sum::<i64>();
    let blocks = sample.list("blkio_stats.io_service_bytes_recursive");
    let io = |op: &str| -> i64 {
        blocks.iter().filter(|b| b.text("op").eq_ignore_ascii_case(op)).map(|b| b.int("value")).sum()
    };
    let percent = |part: f64| format!("{part:.2}%");
    vec![
        ("ID", id.clone()),
        ("Container", id),
        ("Name", sample.text("name").trim_start_matches('/').to_owned()),
        ("CPUPerc", percent(cpu_percent(sample))),
        ("MemUsage", format!("{} / {}", units::bytes(used), units::bytes(limit))),
        ("MemPerc", percent(if limit > 0 { used as f64 / limit as f64 * 100.0 } else { 0.0 })),
        ("NetIO", format!("{} / {}", units::size(sum("rx_bytes")), units::size(sum("tx_bytes")))),
        ("BlockIO", format!("{} / {}", units::size(io("read")), units::size(io("write")))),
        ("PIDs", sample.int("pids_stats.current").to_string()),
    ]
}

fn cpu_percent(sample: &Value) -> f64 {
    let delta = |path: &str| {
        (sample.int(&format!("cpu_stats.{path}")) - sample.int(&format!("precpu_stats.{path}"))) as f64
    };
    let (used, system) = (delta("cpu_usage.total_usage"), delta("system_cpu_usage"));
    let cpus = match sample.int("cpu_stats.online_cpus") {
        0 => sample.list("cpu_stats.cpu_usage.percpu_usage").len() as f64,
        n => n as f64,
    };
    if used > 0.0 && system > 0.0 { used / system * cpus * 100.0 } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_sample_becomes_percentages() {
        let sample = json!({"id": "abc", "name": "/web",
            "cpu_stats": {"cpu_usage": {"total_usage": 200}, "system_cpu_usage": 2000, "online_cpus": 2},
            "precpu_stats": {"cpu_usage": {"total_usage": 100}, "system_cpu_usage": 1000},
            "memory_stats": {"usage": 3_145_728, "limit": 4_194_304, "stats": {"inactive_file": 1_048_576}}});
        let row = row(&sample, false);
        let get = |name: &str| row.iter().find(|(k, _)| *k == name).map(|(_, v)| v.clone()).unwrap();
        assert_eq!(get("CPUPerc"), "20.00%");
        assert_eq!(get("MemUsage"), "2MiB / 4MiB");
        assert_eq!(get("MemPerc"), "50.00%");
    }
}
