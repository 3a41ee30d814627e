//! `gantry node ls`

use crate::client::parse_filters;
use crate::command::settings::FilteredListing;
use crate::context::Context;
use crate::error::Result;
use crate::table::{List, ListOptions, capital};
use gantry_endpoints::docker::{GetInfo, ListNodes};
use gantry_model::node::{Node, TlsInfo};

/// Lists nodes and warns about network connectivity problems between them.
pub async fn run(arguments: FilteredListing, context: &Context) -> Result<()> {
    let nodes = context.client.call(ListNodes { filters: parse_filters(&arguments.filter)? }).await?;
    let swarm = context.client.call(GetInfo {}).await?.swarm;
    let format = context.format(arguments.format.as_deref(), "nodesFormat")?;
    list(&nodes, &swarm.node_id, swarm.cluster.as_ref().map(|it| &it.tls_info))
        .print(&ListOptions { format: format.clone(), quiet: arguments.quiet })?;
    if format.is_none() && !arguments.quiet {
        for node in &nodes {
            if node.data_path_down {
                let name = &node.description.hostname;
                eprintln!("WARNING: node {name} gets no new tasks because its data path is down");
            }
            for path in &node.paths {
                eprintln!("WARNING: {}", path.detail);
            }
        }
    }
    Ok(())
}

fn list(nodes: &[Node], own: &str, tls_info: Option<&TlsInfo>) -> List {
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
    let mut sorted = Vec::from_iter(nodes);
    sorted.sort_by_key(|node| &node.description.hostname);
    for node in sorted {
        let id = node.id.as_str();
        let is_own = id == own;
        let manager = match &node.manager_status {
            Some(status) if status.leader => "Leader".to_owned(),
            status => capital(status.as_ref().and_then(|it| it.reachability).map_or("", |it| it.as_str())),
        };
        let paths: Vec<&str> = node.paths.iter().map(|path| path.detail.as_str()).collect();
        list.push([
            ("ID", id.to_owned()),
            ("_marked", format!("{id} {}", if is_own { "*" } else { " " })),
            ("Self", is_own.to_string()),
            ("Hostname", node.description.hostname.clone()),
            ("Status", capital(node.status.state.as_str())),
            ("Availability", availability(node)),
            ("ManagerStatus", manager),
            ("EngineVersion", node.description.engine.engine_version.clone()),
            (
                "TLSStatus",
                match &node.description.tls_info {
                    own if own.trust_root.is_empty() || tls_info.is_none() => "Unknown",
                    own if Some(own) == tls_info => "Ready",
                    _ => "Needs Rotation",
                }
                .to_owned(),
            ),
            ("Address", node.status.addr.clone()),
            ("Paths", paths.join("; ")),
        ]);
    }
    list
}

/// Formats a node's effective availability, noting when a maintenance window overrides it.
pub fn availability(node: &Node) -> String {
    let effective = capital(node.availability().as_str());
    if node.availability() == node.spec.availability {
        effective
    } else {
        format!("{effective} (maintenance)")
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
        let text = list(&serde_json::from_value::<Vec<Node>>(nodes).unwrap(), "a", None)
            .render(&ListOptions::default())
            .unwrap();
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[1].starts_with("a *       n1         Ready     Drain          Leader"), "{text}");
        assert!(lines[2].starts_with("b         n2         Down      Active"), "{text}");
    }
}
