//! `gantry info`

use crate::command::inspect;
use crate::context::Context;
use crate::error::Result;
use crate::name::DOCKER_VERSION;
use crate::table;
use crate::table::capital;
use crate::units;
use clap::Args;
use gantry_api::swarm::SwarmInfo;
use gantry_api::system::InfoResponse;
use gantry_endpoints::docker::GetInfo;
use serde_json::Value;

/// Arguments of `gantry info`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Format output: 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
}

/// Prints system-wide information about the daemon.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    if let Some(format) = arguments.format.as_deref() {
        let mut whole = context.client.parse(GetInfo {}.into()).await?;
        if let Value::Object(fields) = &mut whole {
            // Listing plugins spawns one process each, so skip it for scripts that query other fields.
            let is_wanted = format == "json"
                || format.contains("ClientInfo")
                || format.replace(' ', "").contains("json.}");
            let plugins = if is_wanted { crate::plugin::all(&context.config_dir) } else { Vec::new() };
            let client = serde_json::json!({
                "Version": DOCKER_VERSION,
                "GantryVersion": env!("CARGO_PKG_VERSION"),
                "Context": context.name,
                "Plugins": plugins,
            });
            fields.insert("ClientInfo".to_owned(), client);
        }
        table::out(&inspect::render(&[whole], Some(format))?);
        return Ok(());
    }
    let info = context.client.call(GetInfo {}).await?;
    table::out(&text(&info));
    info.warnings.iter().for_each(|warning| eprintln!("{warning}"));
    Ok(())
}

/// Appends a line for each field that has a value.
fn add(out: &mut String, fields: &[(&str, &dyn std::fmt::Display)]) {
    let shown =
        fields.iter().map(|(label, value)| (label, value.to_string())).filter(|(_, value)| !value.is_empty());
    out.extend(shown.map(|(label, value)| format!(" {label}: {value}\n")));
}

fn text(info: &InfoResponse) -> String {
    let mut out = format!(
        "Client: Gantry\n Version:    {DOCKER_VERSION}\n Gantry Version: {}\n\nServer:\n",
        env!("CARGO_PKG_VERSION")
    );
    add(
        &mut out,
        &[
            ("Containers", &info.containers),
            (" Running", &info.containers_running),
            (" Paused", &info.containers_paused),
            (" Stopped", &info.containers_stopped),
            ("Images", &info.images),
            ("Server Version", &info.server_version),
            ("Gantry Version", &info.gantry_version),
            ("Storage Driver", &info.driver),
        ],
    );
    for [name, value] in &info.driver_status {
        add(&mut out, &[(&format!(" {name}"), value)]);
    }
    add(
        &mut out,
        &[
            ("Logging Driver", &info.logging_driver),
            ("Cgroup Driver", &info.cgroup_driver),
            ("Cgroup Version", &info.cgroup_version),
        ],
    );
    out.push_str(" Plugins:\n");
    let plugins = &info.plugins;
    for (kind, names) in [
        ("Volume", Some(&plugins.volume)),
        ("Network", Some(&plugins.network)),
        ("Authorization", plugins.authorization.as_ref()),
        ("Log", Some(&plugins.log)),
    ] {
        out.extend(names.map(|names| format!("  {kind}: {}\n", names.join(" "))));
    }
    out.push_str(&swarm(&info.swarm));
    let runtimes = Vec::from_iter(info.runtimes.keys().map(String::as_str)).join(" ");
    add(
        &mut out,
        &[
            ("Runtimes", &runtimes),
            ("Default Runtime", &info.default_runtime),
            ("Init Binary", &info.init_binary),
        ],
    );
    if !info.security_options.is_empty() {
        out.push_str(" Security Options:\n");
    }
    for (index, field) in info.security_options.iter().flat_map(|option| option.split(',').enumerate()) {
        let (key, value) = field.split_once('=').unwrap_or((field, field));
        out.push_str(&if index == 0 {
            format!("  {value}\n")
        } else {
            format!("   {}: {value}\n", capital(key))
        });
    }
    add(
        &mut out,
        &[
            ("Kernel Version", &info.kernel_version),
            ("Operating System", &info.operating_system),
            ("OSType", &info.os_type),
            ("Architecture", &info.architecture),
            ("CPUs", &info.ncpu),
            ("Total Memory", &units::bytes(info.mem_total)),
            ("Name", &info.name),
            ("ID", &info.id),
            ("Docker Root Dir", &info.docker_root_dir),
            ("Debug Mode", &info.debug),
            ("Experimental", &info.experimental_build),
        ],
    );
    let registries = info.registry_config.clone().unwrap_or_default();
    let insecure =
        registries.index_configs.into_iter().filter(|(_, config)| !config.secure).map(|(name, _)| name);
    let insecure = Vec::from_iter(insecure.chain(registries.insecure_registry_cidrs));
    if !insecure.is_empty() {
        out.push_str(&format!(" Insecure Registries:\n  {}\n", insecure.join("\n  ")));
    }
    add(&mut out, &[("Live Restore Enabled", &info.live_restore_enabled)]);
    out
}

fn swarm(swarm: &SwarmInfo) -> String {
    let mut out = format!(" Swarm: {}\n", swarm.local_node_state);
    if matches!(swarm.local_node_state.as_str(), "inactive" | "locked" | "") {
        return out;
    }
    add(
        &mut out,
        &[(" NodeID", &swarm.node_id), (" Error", &swarm.error), (" Is Manager", &swarm.control_available)],
    );
    if swarm.control_available {
        let cluster = swarm.cluster.clone().unwrap_or_default();
        add(
            &mut out,
            &[
                (" ClusterID", &cluster.id),
                (" Managers", &swarm.managers.unwrap_or(0)),
                (" Nodes", &swarm.nodes.unwrap_or(0)),
                (" Default Address Pool", &cluster.default_addr_pool.join("  ")),
                (" SubnetSize", &cluster.subnet_size),
                (" Data Path Port", &cluster.data_path_port),
                (" Data Path Encryption", &if cluster.encrypted { "WireGuard" } else { "" }),
            ],
        );
    }
    add(&mut out, &[(" Node Address", &swarm.node_addr)]);
    let managers = Vec::from_iter(swarm.remote_managers.iter().flatten().map(|it| it.addr.as_str()));
    if !managers.is_empty() {
        out.push_str(&format!("  Manager Addresses:\n   {}\n", managers.join("\n   ")));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_cluster_is_shown_only_where_there_is_one() {
        let parse = |json| serde_json::from_value(json).unwrap();
        assert_eq!(swarm(&parse(json!({"LocalNodeState": "inactive"}))), " Swarm: inactive\n");
        let text =
            swarm(&parse(json!({"LocalNodeState": "active", "ControlAvailable": true, "Managers": 3})));
        assert!(text.contains("  Managers: 3\n"));
    }
}
