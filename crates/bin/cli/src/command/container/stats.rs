//! `gantry stats`

use crate::client::Client;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::Args;
use gantry_api::stats::{NetworkStats, StatsResponse};
use gantry_endpoints::docker::{ContainerStats, ListContainers};
use gantry_model::qos_class::QosClassUsage;
use parking_lot::Mutex;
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

type LatestSamples = Arc<Mutex<BTreeMap<String, StatsResponse>>>;

/// Displays container resource usage, once or as a live stream.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let is_named = !arguments.containers.is_empty();
    let names = if is_named {
        arguments.containers
    } else {
        let containers =
            context.client.call(ListContainers { all: arguments.all, ..Default::default() }).await?;
        containers.into_iter().map(|it| it.id).collect()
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
            samples.push(sample(client, name).await?);
        }
        return list(samples.iter(), view.no_trunc).print_as(format.as_deref());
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
            .render(&ListOptions { format: format.clone(), quiet: false })?;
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
    let mut documents = client.stream(ContainerStats { id: name.clone(), stream: Some(true) }).await?;
    while let Some(sample) = documents.next().await? {
        latest.lock().insert(name.clone(), sample);
    }
    latest.lock().remove(&name);
    Ok(())
}

/// Returns one sample of a container's resource usage.
pub async fn sample(client: &Client, id: &str) -> Result<StatsResponse> {
    client.parse(ContainerStats { id: id.into(), stream: Some(false) }.into()).await
}

/// Builds the statistics table, adding QoS columns only if a container has a QoS class.
fn list<'a>(samples: impl Iterator<Item = &'a StatsResponse> + Clone, whole: bool) -> List {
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
    let has_classes = samples.clone().any(|sample| sample.gantry_class.is_some());
    let columns = [&usual[..], if has_classes { &QOS_CLASS_COLUMNS } else { &[] }].concat();
    let mut list = List::new(&columns, "ID").with_fields(&[("CONTAINER", "Container")]);
    for sample in samples {
        let of_class = has_classes.then(|| qos_class_fields(sample.gantry_class.clone()));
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

fn row(sample: &StatsResponse, whole: bool) -> Vec<(&'static str, String)> {
    let id = if whole { sample.id.clone() } else { units::short_id(&sample.id) };
    // Exclude reclaimable page cache from memory usage.
    let memory = &sample.memory_stats;
    let cache = ["total_inactive_file", "inactive_file"]
        .iter()
        .find_map(|name| memory.stats.get(*name).filter(|it| **it > 0));
    let used = memory.usage.unwrap_or(0).saturating_sub(*cache.unwrap_or(&0)).cast_signed();
    let limit = i64::try_from(memory.limit.unwrap_or(0)).unwrap_or(i64::MAX);
    let sum =
        |bytes: fn(&NetworkStats) -> u64| sample.networks.values().map(bytes).sum::<u64>().cast_signed();
    let blocks = || sample.blkio_stats.io_service_bytes_recursive.iter().flatten();
    let io = |op: &str| {
        blocks().filter(|it| it.op.eq_ignore_ascii_case(op)).map(|it| it.value).sum::<u64>().cast_signed()
    };
    let percent = |part: f64| format!("{part:.2}%");
    vec![
        ("ID", id.clone()),
        ("Container", id),
        ("Name", sample.name.trim_start_matches('/').to_owned()),
        ("CPUPerc", percent(cpu_percent(sample))),
        ("MemUsage", format!("{} / {}", units::bytes(used), units::bytes(limit))),
        ("MemPerc", percent(if limit > 0 { used as f64 / limit as f64 * 100.0 } else { 0.0 })),
        ("NetIO", format!("{} / {}", units::size(sum(|it| it.rx_bytes)), units::size(sum(|it| it.tx_bytes)))),
        ("BlockIO", format!("{} / {}", units::size(io("read")), units::size(io("write")))),
        ("PIDs", sample.pids_stats.current.unwrap_or(0).to_string()),
    ]
}

fn cpu_percent(sample: &StatsResponse) -> f64 {
    let (now, before) = (&sample.cpu_stats, &sample.precpu_stats);
    let used = now.cpu_usage.total_usage.saturating_sub(before.cpu_usage.total_usage) as f64;
    let system =
        now.system_cpu_usage.unwrap_or(0).saturating_sub(before.system_cpu_usage.unwrap_or(0)) as f64;
    let cpus =
        now.online_cpus.filter(|it| *it > 0).map_or(now.cpu_usage.percpu_usage.len() as f64, f64::from);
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
        let row = row(&serde_json::from_value(sample).unwrap(), false);
        let get = |name: &str| row.iter().find(|(k, _)| *k == name).map(|(_, v)| v.clone()).unwrap();
        assert_eq!(get("CPUPerc"), "20.00%");
        assert_eq!(get("MemUsage"), "2MiB / 4MiB");
        assert_eq!(get("MemPerc"), "50.00%");
    }
}
