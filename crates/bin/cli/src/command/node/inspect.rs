//! `gantry node inspect`

use crate::command::inspect::{self, Kind, KindArgs};
use crate::command::node::list::availability;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use crate::table::capital;
use crate::units;
use gantry_api::swarm::NodeUsage;
use gantry_endpoints::docker::InspectNodeUsage;
use gantry_model::node::Node;

/// Prints nodes as JSON, or in human-readable form with `--pretty`.
pub async fn run(arguments: KindArgs, context: &Context) -> Result<()> {
    if !arguments.pretty {
        return inspect::typed(arguments, Kind::Node, context).await;
    }
    for name in &arguments.names {
        let node = inspect::node(name, context).await?;
        table::out(&pretty(&node, &context.client.call(InspectNodeUsage { id: node.id.to_string() }).await?));
    }
    Ok(())
}

fn pretty(node: &Node, NodeUsage { reserved, disk_capacity, holders }: &NodeUsage) -> String {
    let (mut out, description) = (String::new(), &node.description);
    let mut line = |label: &str, value: &str| out.push_str(&format!("{:<24}{value}\n", format!("{label}:")));
    line("ID", node.id.as_str());
    line("Hostname", &description.hostname);
    for (key, value) in &node.spec.labels {
        line("Label", &format!("{key}={value}"));
    }
    line("Joined at", &units::precise_time(node.created_at));
    line("Status", "");
    line(" State", &capital(node.status.state.as_str()));
    line(" Availability", &availability(node));
    if let Some(planned) = &node.maintenance {
        line(" Maintenance", &format!("{}, from {} to {}", planned.window, planned.start, planned.end));
    }
    line(" Address", &node.status.addr);
    if let Some(manager) = &node.manager_status {
        line("Manager Status", "");
        line(" Address", &manager.addr);
        line(" Raft Status", &capital(manager.reachability.map_or("", |it| it.as_str())));
        line(" Leader", if manager.leader { "Yes" } else { "No" });
    }
    line("Data paths", if node.paths.is_empty() { "No problems found" } else { "" });
    for path in &node.paths {
        line(&format!(" To {}", path.peer), &path.detail);
    }
    line("Platform", "");
    line(" Operating System", &description.platform.os);
    line(" Architecture", &description.platform.architecture);
    line("Resources", "");
    line(" CPUs", &(description.resources.nano_cpus / 1_000_000_000).to_string());
    line(" Memory", &units::bytes(description.resources.memory_bytes));
    line(" Disk", &units::bytes(*disk_capacity));
    line(" Reserved CPUs", &(reserved.nano_cpus as f64 / 1e9).to_string());
    line(" Reserved Memory", &units::bytes(reserved.memory_bytes));
    line(" Reserved Disk", &units::bytes(reserved.disk_bytes));
    for offer in &description.resources.generic_resources {
        line(&format!(" {}", offer.kind()), &offer.value());
    }
    for holder in holders.iter().flatten() {
        line(" Reserved", &format!("{} {} by {}", holder.kind, holder.value, holder.task));
    }
    line("Plugins", "");
    for kind in ["Log", "Network", "Volume"] {
        let plugins = description.engine.plugins.iter().filter(|it| it.r#type == kind);
        line(&format!(" {kind}"), &Vec::from_iter(plugins.map(|it| it.name.as_str())).join(", "));
    }
    line("Engine Version", &description.engine.engine_version);
    out
}
