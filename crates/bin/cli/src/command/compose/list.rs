//! `gantry compose ls`: lists the cluster's applications.

use super::project::key;
use crate::client::{Call, Query};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::table::{self, List, ListOptions};
use clap::Args;
use gantry_compose::application::LABEL_STACK;
use gantry_deploy::labels::LABEL_FILES;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Arguments of `gantry compose ls`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Filter by name substring (name=TEXT)
    #[arg(long, value_name = "FILTER")]
    filter: Vec<String>,
    /// Only display names
    #[arg(short, long)]
    quiet: bool,
    /// Include stopped applications in JSON output. The other formats always include them
    #[arg(short, long)]
    all: bool,
}

/// Lists the applications.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let part = |filter: &String| {
        let bad = || Error::invalid(format!("--filter {filter:?}: expected name=TEXT"));
        filter.strip_prefix("name=").map(str::to_owned).ok_or_else(bad)
    };
    let parts = arguments.filter.iter().map(part).collect::<Result<Vec<_>>>()?;
    let query = Query::new().filters(&[format!("label={LABEL_STACK}")])?.set("status", "true");
    let services: Value = match context.client.json(Call::get("/services").query(query)).await {
        // This node never ran an application.
        Err(Error::Daemon { status: 503, .. }) => Value::Null,
        other => other?,
    };
    let mut applications: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
    for service in services.list("") {
        let labels = service.at("Spec.Labels");
        applications
            .entry(labels.get(LABEL_STACK).and_then(Value::as_str).unwrap_or_default())
            .or_default()
            .push(service);
    }
    let columns = [
        ("NAME", "Name"),
        ("CONTAINERS", "Containers"),
        ("SERVICES", "Services"),
        ("CONFIG FILES", "ConfigFiles"),
    ];
    let mut list = List::new(&columns, "Name");
    applications.retain(|name, _| parts.is_empty() || parts.iter().any(|part| name.contains(part)));
    if arguments.format.as_deref() == Some("json") && !arguments.quiet {
        return print_json(&applications, arguments.all, context).await;
    }
    for (name, services) in applications {
        list.push([
            ("Name", name.to_owned()),
            ("Containers", containers(&services)),
            ("Services", services.iter().map(|service| key(service)).collect::<Vec<_>>().join(", ")),
            ("ConfigFiles", config_files(&services).to_owned()),
        ]);
    }
    list.print(&ListOptions { format: arguments.format.as_deref(), quiet: arguments.quiet })
}

fn config_files<'a>(services: &[&'a Value]) -> &'a str {
    services
        .iter()
        .find_map(|service| service.at("Spec.Labels").get(LABEL_FILES)?.as_str())
        .unwrap_or_default()
}

/// Prints one array as Docker Compose does, with a status such as `exited(1), running(2)`.
async fn print_json(applications: &BTreeMap<&str, Vec<&Value>>, all: bool, context: &Context) -> Result<()> {
    let mut current = super::containers::current(&[format!("label={LABEL_STACK}")], context).await?;
    current.retain(|(it, _)| all || matches!(it.state.as_str(), "running" | "paused" | "restarting"));
    let mut entries = Vec::new();
    for (name, services) in applications {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for (container, _) in &current {
            if container.labels.get(LABEL_STACK).is_some_and(|stack| stack == name) {
                *counts.entry(&container.state).or_default() += 1;
            }
        }
        let status: Vec<String> = counts.iter().map(|(state, count)| format!("{state}({count})")).collect();
        if all || !status.is_empty() {
            entries.push(
                json!({"Name": name, "Status": status.join(", "), "ConfigFiles": config_files(services)}),
            );
        }
    }
    table::line(&Value::Array(entries).to_string());
    Ok(())
}

/// Formats the running and desired container counts. Finished containers are counted separately.
fn containers(services: &[&Value]) -> String {
    let sum =
        |field: &str| services.iter().map(|service| service.at("ServiceStatus").int(field)).sum::<i64>();
    let (running, desired) = (sum("RunningTasks"), sum("DesiredTasks"));
    match sum("GantryFinishedTasks") {
        0 => format!("{running}/{desired}"),
        finished => format!("{running}/{} ({finished} done)", desired - finished),
    }
}
