//! `gantry node ls`

use crate::client::{Call, Query};
use crate::command::settings::FilteredListing;
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table::{List, ListOptions, capital};
use serde_json::Value;

/// Lists nodes and warns about network connectivity problems between them.
pub async fn run(arguments: FilteredListing, context: &Context) -> Result<()> {
    let query = Query::new().filters(&arguments.filter)?;
    let nodes = context.client.json(Call::get("/nodes").query(query)).await?;
    let info: Value = context.client.get("/info").await?;
    let format = context.format(arguments.format.as_deref(), "nodesFormat")?;
    list(&nodes, info.text("Swarm.NodeID"), info.at("Swarm.Cluster.TLSInfo"))
        .print(&ListOptions { format: format.as_deref(), quiet: arguments.quiet })?;
    if format.is_none() && !arguments.quiet {
        for node in nodes.list("") {
            if node.flag("GantryDataPathDown") {
                let name = node.text("Description.Hostname");
                eprintln!("WARNING: node {name} gets no new tasks because its data path is down");
            }
            for path in node.list("GantryPaths") {
                eprintln!("WARNING: {}", path.text("Detail"));
            }
        }
    }
    Ok(())
}

fn list(nodes: &Value, own: &str, tls_info: &Value) -> List {
    let mut list = List::new(
        &[
            // The current node is marked with an asterisk; other rows are padded to the same width.
            ("ID", "_marked"),
            ("HOSTNAME", "Hostname"),
            ("STATUS", "Status"),
            ("AVAILABILITY", "Availability"),
            ("MANAGER STATUS", "ManagerStatus"),
            ("ENGINE VERSION", "EngineVersion"),
        ],
        "ID",
    )
    .with_fields(&[
        ("TLS STATUS", "TLSStatus"),
        ("SELF", "Self"),
        ("PATHS", "Paths"),
        ("ADDRESS", "Address"),
    ]);
    let mut sorted: Vec<&Value> = nodes.list("").iter().collect();
    sorted.sort_by_key(|node| node.text("Description.Hostname"));
    for node in sorted {
        let id = node.text("ID");
        let is_own = id == own;
        let manager = match (node.flag("ManagerStatus.Leader"), node.text("ManagerStatus.Reachability")) {
            (true, _) => "Leader".to_owned(),
            (false, text) => capital(text),
        };
        let paths: Vec<&str> = node.list("GantryPaths").iter().map(|p| p.text("Detail")).collect();
        list.push([
            ("ID", id.to_owned()),
            ("_marked", format!("{id} {}", if is_own { "*" } else { " " })),
            ("Self", is_own.to_string()),
            ("Hostname", node.text("Description.Hostname").to_owned()),
            ("Status", capital(node.text("Status.State"))),
            ("Availability", availability(node)),
            ("ManagerStatus", manager),
            ("EngineVersion", node.text("Description.Engine.EngineVersion").to_owned()),
            (
                "TLSStatus",
                match node.at("Description.TLSInfo") {
                    own if own.text("TrustRoot").is_empty() || tls_info.is_null() => "Unknown",
                    own if own == tls_info => "Ready",
                    _ => "Needs Rotation",
                }
                .to_owned(),
            ),
            ("Address", node.text("Status.Addr").to_owned()),
            ("Paths", paths.join("; ")),
        ]);
    }
    list
}

/// Formats a node's effective availability, noting when a maintenance window overrides it.
pub fn availability(node: &Value) -> String {
    match (node.text("Spec.Availability"), node.text("GantryMaintenance.Availability")) {
        ("active", planned @ ("pause" | "drain")) | ("pause", planned @ "drain") => {
            format!("{} (maintenance)", capital(planned))
        }
        (set, _) => capital(set),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_own_node_has_a_star() {
        let nodes = json!([{"ID": "b", "Description": {"Hostname": "n2"}, "Status": {"State": "down"}, "Spec": {"Availability": "active"}},
            {"ID": "a", "Description": {"Hostname": "n1"}, "Status": {"State": "ready"}, "Spec": {"Availability": "drain"},
             "ManagerStatus": {"Leader": true, "Reachability": "reachable"}}]);
        let text = list(&nodes, "a", &Value::Null).render(&ListOptions::default()).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[1].starts_with("a *       n1         Ready     Drain          Leader"), "{text}");
        assert!(lines[2].starts_with("b         n2         Down      Active"), "{text}");
    }
}
