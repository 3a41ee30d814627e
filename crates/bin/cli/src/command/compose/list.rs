//! `gantry compose ls`: lists the cluster's applications.

use super::project::key;
use crate::client::parse_filters;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use clap::Args;
use gantry_compose::application::LABEL_STACK;
use gantry_deploy::labels::LABEL_FILES;
use gantry_endpoints::docker::ListServices;
use gantry_model::service::{Service, ServiceStatus};
use serde_json::json;
use std::collections::BTreeMap;

/// Arguments of `gantry compose ls`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Filter by name substring (name=TEXT)
    #[arg(long, value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    listing: ListOptions,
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
    let request = ListServices { filters: parse_filters(&[format!("label={LABEL_STACK}")])?, status: true };
    let services = match context.client.call(request).await {
        // This node never ran an application.
        Err(Error::Daemon { status: 503, .. }) => Vec::new(),
        other => other?,
    };
    let mut applications: BTreeMap<&str, Vec<&Service>> = BTreeMap::new();
    for service in &services {
        applications
            .entry(service.spec.labels.get(LABEL_STACK).map_or("", String::as_str))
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
    if arguments.listing.format.as_deref() == Some("json") && !arguments.listing.quiet {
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
    list.print(&arguments.listing)
}

fn config_files<'a>(services: &[&'a Service]) -> &'a str {
    services.iter().find_map(|service| service.spec.labels.get(LABEL_FILES)).map_or("", String::as_str)
}

/// Prints one array as Docker Compose does, with a status such as `exited(1), running(2)`.
async fn print_json(
    applications: &BTreeMap<&str, Vec<&Service>>,
    all: bool,
    context: &Context,
) -> Result<()> {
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
    table::line(&json!(entries).to_string());
    Ok(())
}

/// Formats the running and desired container counts. Finished containers are counted separately.
fn containers(services: &[&Service]) -> String {
    let sum = |count: fn(&ServiceStatus) -> u64| {
        services.iter().flat_map(|it| &it.service_status).map(count).sum::<u64>()
    };
    let (running, desired) = (sum(|it| it.running_tasks), sum(|it| it.desired_tasks));
    match sum(|it| it.finished_tasks) {
        0 => format!("{running}/{desired}"),
        finished => format!("{running}/{} ({finished} done)", desired.saturating_sub(finished)),
    }
}
