//! `gantry node inspect`

use crate::command::inspect::{self, Kind, KindArgs};
use crate::command::node::list::availability;
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table;
use crate::table::capital;
use crate::units;
use serde_json::Value;

/// Prints nodes as JSON, or in human-readable form with `--pretty`.
pub async fn run(arguments: KindArgs, context: &Context) -> Result<()> {
    if !arguments.pretty {
        return inspect::typed(arguments, Kind::Node, context).await;
    }
    for name in &arguments.names {
        let node = inspect::object(Kind::Node, name, false, context).await?;
        table::out(&pretty(&node));
    }
    Ok(())
}

fn pretty(node: &Value) -> String {
    let mut out = String::new();
    let mut line =
        |label: &str, value: String| out.push_str(&format!("{:<24}{value}\n", format!("{label}:")));
    line("ID", node.text("ID").to_owned());
    line("Hostname", node.text("Description.Hostname").to_owned());
    for (key, value) in node.pairs("Spec.Labels") {
        line("Label", format!("{key}={}", value.as_str().unwrap_or_default()));
    }
    line("Joined at", units::precise_stamp(node.text("CreatedAt")));
    line("Status", String::new());
    line(" State", capital(node.text("Status.State")));
    line(" Availability", availability(node));
    if let planned @ Value::Object(_) = node.at("GantryMaintenance") {
        let [window, start, end] = ["Window", "Start", "End"].map(|key| planned.text(key));
        line(" Maintenance", format!("{window}, from {start} to {end}"));
    }
    line(" Address", node.text("Status.Addr").to_owned());
    if !node.at("ManagerStatus").is_null() {
        line("Manager Status", String::new());
        line(" Address", node.text("ManagerStatus.Addr").to_owned());
        line(" Raft Status", capital(node.text("ManagerStatus.Reachability")));
        line(" Leader", if node.flag("ManagerStatus.Leader") { "Yes" } else { "No" }.to_owned());
    }
    let paths = node.list("GantryPaths");
    line("Data paths", if paths.is_empty() { "No problems found".to_owned() } else { String::new() });
    for path in paths {
        line(&format!(" To {}", path.text("Peer")), path.text("Detail").to_owned());
    }
    line("Platform", String::new());
    line(" Operating System", node.text("Description.Platform.OS").to_owned());
    line(" Architecture", node.text("Description.Platform.Architecture").to_owned());
    line("Resources", String::new());
    line(" CPUs", (node.int("Description.Resources.NanoCPUs") / 1_000_000_000).to_string());
    line(" Memory", units::bytes(node.int("Description.Resources.MemoryBytes")));
    line(" Disk", units::bytes(node.int("GantryDiskCapacity")));
    line(" Reserved CPUs", (node.int("GantryReserved.NanoCPUs") as f64 / 1e9).to_string());
    line(" Reserved Memory", units::bytes(node.int("GantryReserved.MemoryBytes")));
    line(" Reserved Disk", units::bytes(node.int("GantryReserved.DiskBytes")));
    for offer in node.list("Description.Resources.GenericResources") {
        match (offer.at("NamedResourceSpec"), offer.at("DiscreteResourceSpec")) {
            (Value::Null, counted) => {
                line(&format!(" {}", counted.text("Kind")), counted.int("Value").to_string())
            }
            (named, _) => line(&format!(" {}", named.text("Kind")), named.text("Value").to_owned()),
        }
    }
    for holder in node.list("GantryHolders") {
        line(
            " Reserved",
            format!("{} {} by {}", holder.text("Kind"), holder.text("Value"), holder.text("Task")),
        );
    }
    let plugins = node.list("Description.Engine.Plugins");
    line("Plugins", String::new());
    for kind in ["Log", "Network", "Volume"] {
        let names: Vec<&str> =
            plugins.iter().filter(|p| p.text("Type") == kind).map(|p| p.text("Name")).collect();
        line(&format!(" {kind}"), names.join(", "));
    }
    line("Engine Version", node.text("Description.Engine.EngineVersion").to_owned());
    out
}
