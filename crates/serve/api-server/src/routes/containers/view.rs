//! Converts the engine's view of a container to Docker's list and inspect responses.

use crate::daemon::Daemon;
use gantry_api::config::{EndpointSettings, PortBinding, PortMap, endpoint_settings};
use gantry_api::container::{
    ContainerInspect, ContainerState, ContainerSummary, GraphDriver, Health, HealthResult, HealthSummary,
    LegacyNetworkSettings, NetworkSettings, Port, SummaryHostConfig, SummaryNetworks,
};
use gantry_api::time;
use gantry_engine::{ContainerView, HealthStatus, StateView};
use gantry_model::container::{self, BoundAddress, ContainerStatus};
use gantry_model::duration;
use gantry_model::network::is_predefined;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::time::Duration;

/// The ports of a container, with the host addresses on which they are published.
type PublishedPorts = BTreeMap<container::Port, Vec<BoundAddress>>;

/// Name of the storage driver in the API.
pub const STORAGE_DRIVER: &str = "overlayfs";

/// Builds a container list entry.
pub fn summary(daemon: &Daemon, container: &ContainerView) -> ContainerSummary {
    ContainerSummary {
        id: container.id.to_string(),
        names: vec![format!("/{}", container.name)],
        image: daemon.engine.image_name(container),
        image_id: image_id(container),
        command: command(container),
        created: container.created.as_second(),
        ports: ports(&container.network.ports),
        labels: container.spec.program.labels.clone(),
        state: container.state.status.as_str().to_owned(),
        status: status(&container.state, Timestamp::now()),
        host_config: SummaryHostConfig {
            network_mode: container.spec.network.to_string(),
            annotations: container.spec.annotations.clone(),
        },
        network_settings: SummaryNetworks { networks: networks(container) },
        mounts: container.mounts.clone(),
        ..ContainerSummary::default()
    }
}

/// Builds the health status of a container list entry.
pub fn health_summary(container: &ContainerView) -> HealthSummary {
    let health = container.state.health.as_ref();
    HealthSummary {
        status: health.map_or("none", |health| health.status.as_str()).to_owned(),
        failing_streak: health.map_or(0, |health| i64::from(health.failing_streak)),
    }
}

fn command(container: &ContainerView) -> String {
    let quoted =
        container.args.iter().map(|arg| if arg.contains(' ') { format!("'{arg}'") } else { arg.clone() });
    std::iter::once(container.path.clone()).chain(quoted).collect::<Vec<_>>().join(" ")
}

/// Formats the human-readable status, such as `Up 3 minutes (healthy)` or `Exited (0) 2 hours ago`.
fn status(state: &StateView, now: Timestamp) -> String {
    let ago = |time: Option<Timestamp>| {
        let passed = time.map(|time| now.duration_since(time)).unwrap_or_default();
        duration::human(Duration::try_from(passed).unwrap_or_default())
    };
    match state.status {
        ContainerStatus::Created => "Created".to_owned(),
        ContainerStatus::Removing => "Removal In Progress".to_owned(),
        ContainerStatus::Dead => "Dead".to_owned(),
        ContainerStatus::Paused => format!("Up {} (Paused)", ago(state.started_at)),
        ContainerStatus::Restarting => {
            format!("Restarting ({}) {} ago", state.exit_code, ago(state.finished_at))
        }
        ContainerStatus::Exited => format!("Exited ({}) {} ago", state.exit_code, ago(state.finished_at)),
        ContainerStatus::Running => {
            let up = format!("Up {}", ago(state.started_at));
            match state.health.as_ref().map(|health| health.status) {
                None => up,
                Some(HealthStatus::Starting) => format!("{up} (health: starting)"),
                Some(status) => format!("{up} ({})", status.as_str()),
            }
        }
    }
}

fn ports(map: &PublishedPorts) -> Vec<Port> {
    let mut found = Vec::new();
    for (port, places) in map {
        let plain = Port { private_port: port.number, r#type: port.protocol.to_string(), ..Port::default() };
        if places.is_empty() {
            found.push(plain);
            continue;
        }
        found.extend(places.iter().map(|place| Port {
            ip: place.address.to_string(),
            public_port: Some(place.port),
            ..plain.clone()
        }));
    }
    found.sort();
    found.dedup();
    found
}

/// Converts published ports to the format of an inspect response.
fn port_map(map: &PublishedPorts) -> PortMap {
    let binding = |place: &BoundAddress| PortBinding {
        host_ip: place.address.to_string(),
        host_port: place.port.to_string(),
    };
    let places = |places: &Vec<BoundAddress>| {
        (!places.is_empty()).then(|| places.iter().map(binding).collect::<Vec<_>>())
    };
    map.iter().map(|(port, all)| (port.to_string(), places(all))).collect()
}

/// Builds a container's inspect response.
pub fn inspect(container: &ContainerView) -> ContainerInspect {
    let path = |path: &std::path::Path| path.to_string_lossy().into_owned();
    let (config, host_config) = gantry_api::config::shown(&container.spec);
    ContainerInspect {
        id: container.id.to_string(),
        created: time::format(container.created),
        path: container.path.clone(),
        args: container.args.clone(),
        state: state(&container.state),
        image: image_id(container),
        resolv_conf_path: path(&container.resolv_conf_path),
        hostname_path: path(&container.hostname_path),
        hosts_path: path(&container.hosts_path),
        log_path: path(&container.log_path),
        name: format!("/{}", container.name),
        restart_count: i64::from(gantry_executor::restart_count(container)),
        mount_label: container.confinement.mount_label.clone(),
        process_label: container.confinement.process_label.clone(),
        app_armor_profile: container.confinement.apparmor_profile.clone(),
        driver: STORAGE_DRIVER.to_owned(),
        platform: container.platform.clone(),
        exec_ids: (!container.exec_ids.is_empty())
            .then(|| container.exec_ids.iter().map(ToString::to_string).collect()),
        host_config,
        graph_driver: graph_driver(container),
        mounts: container.mounts.clone(),
        config,
        network_settings: network_settings(container),
        ..ContainerInspect::default()
    }
}

/// Adds the container's short ID and hostname to its network aliases, as the API did before 1.45 introduced
/// `DNSNames`.
pub fn add_old_aliases(answer: &mut ContainerInspect) {
    let names = [answer.id.get(..12).unwrap_or_default(), &answer.config.hostname];
    let networks = answer.network_settings.networks.iter_mut();
    for (_, endpoint) in networks.filter(|(name, _)| !is_predefined(name)) {
        let aliases = endpoint.aliases.get_or_insert_default();
        for name in names {
            if !aliases.iter().any(|alias| alias == name) {
                aliases.push(name.to_owned());
            }
        }
    }
}

fn state(state: &StateView) -> ContainerState {
    let is = |status: ContainerStatus| state.status == status;
    ContainerState {
        status: state.status.as_str().to_owned(),
        running: state.alive() || is(ContainerStatus::Restarting),
        paused: is(ContainerStatus::Paused),
        restarting: is(ContainerStatus::Restarting),
        oom_killed: state.oom_killed,
        dead: is(ContainerStatus::Dead),
        pid: i64::from(state.pid),
        exit_code: i64::from(state.exit_code),
        error: state.error.clone(),
        started_at: time::format_or_never(state.started_at),
        finished_at: time::format_or_never(state.finished_at),
        health: state.health.as_ref().map(health),
    }
}

fn health(health: &gantry_engine::Health) -> Health {
    let one = |result: &gantry_engine::HealthResult| HealthResult {
        start: time::format(result.start),
        end: time::format(result.end),
        exit_code: i64::from(result.exit_code),
        output: result.output.clone(),
    };
    Health {
        status: health.status.as_str().to_owned(),
        failing_streak: i64::from(health.failing_streak),
        log: health.log.iter().map(one).collect(),
    }
}

/// Formats the container's image ID for API responses.
fn image_id(container: &ContainerView) -> String {
    container.image_id.map(|id| id.to_string()).unwrap_or_default()
}

fn graph_driver(container: &ContainerView) -> GraphDriver {
    let lower: Vec<_> = container.lower.iter().map(|path| path.to_string_lossy()).collect();
    let mut data = BTreeMap::new();
    data.insert("LowerDir".to_owned(), lower.join(":"));
    data.insert("UpperDir".to_owned(), container.upper.to_string_lossy().into_owned());
    GraphDriver { data: Some(data), name: STORAGE_DRIVER.to_owned() }
}

fn networks(container: &ContainerView) -> BTreeMap<String, EndpointSettings> {
    let all = container.network.networks.iter();
    all.map(|(name, membership)| (name.clone(), endpoint_settings(name, membership))).collect()
}

fn network_settings(container: &ContainerView) -> NetworkSettings {
    let view = &container.network;
    NetworkSettings {
        sandbox_id: view.sandbox_id.to_string(),
        sandbox_key: view.sandbox_key.to_string_lossy().into_owned(),
        ports: port_map(&view.ports),
        legacy: None,
        networks: networks(container),
    }
}

/// Adds the fields that API 1.52 removed from the inspect response.
pub fn add_legacy_fields(container: &ContainerView, answer: &mut ContainerInspect) {
    let first = container.network.networks.get(&container.spec.network.to_string());
    if let Some(mac) = first.and_then(|first| first.wanted.mac.as_ref())
        && answer.config.mac_address.is_empty()
    {
        answer.config.mac_address.clone_from(mac);
    }
    let bridge = answer.network_settings.networks.get("bridge").cloned().unwrap_or_default();
    answer.network_settings.legacy = Some(LegacyNetworkSettings {
        endpoint_id: bridge.endpoint_id,
        gateway: bridge.gateway,
        global_ipv6_address: bridge.global_ipv6_address,
        global_ipv6_prefix_len: bridge.global_ipv6_prefix_len,
        ip_address: bridge.ip_address,
        ip_prefix_len: bridge.ip_prefix_len,
        ipv6_gateway: bridge.ipv6_gateway,
        mac_address: bridge.mac_address,
        ..LegacyNetworkSettings::default()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    #[test]
    fn states_read_as_dockers() {
        let now = at("2026-01-01T01:00:00Z");
        let mut view = StateView { started_at: Some(at("2026-01-01T00:57:00Z")), ..StateView::default() };
        assert_eq!(status(&view, now), "Created");
        view.status = ContainerStatus::Running;
        assert_eq!(status(&view, now), "Up 3 minutes");
        view.health = Some(gantry_engine::Health::default());
        assert_eq!(status(&view, now), "Up 3 minutes (health: starting)");
        view.status = ContainerStatus::Exited;
        view.exit_code = 137;
        view.finished_at = Some(at("2026-01-01T00:59:58Z"));
        assert_eq!(status(&view, now), "Exited (137) 2 seconds ago");
    }

    #[test]
    fn ports_are_listed_once_each() {
        let place = BoundAddress { address: std::net::Ipv4Addr::UNSPECIFIED.into(), port: 8080 };
        let port = |text: &str| text.parse().unwrap();
        let map = PublishedPorts::from([(port("80/tcp"), vec![place]), (port("53/udp"), Vec::new())]);
        let listed = ports(&map);
        assert_eq!(listed.len(), 2);
        let value = serde_json::to_value(&listed).unwrap();
        assert_eq!(value[0], serde_json::json!({"PrivatePort": 53, "Type": "udp"}));
        assert_eq!(
            value[1],
            serde_json::json!({"IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": 8080, "Type": "tcp"})
        );
    }
}
