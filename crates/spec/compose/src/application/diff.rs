//! Compares two service specs and reports the changes as Compose keys.

use gantry_model::container::{DeviceMapping, Resources, Ulimit};
use gantry_model::duration;
use gantry_model::service::{ContainerSpec, PortConfig, PublishMode, ServiceMode, ServiceSpec};
use gantry_resources::application::api::FieldChange;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Placeholder for a value that may be a credential.
const HIDDEN: &str = "(hidden)";
/// If a setting's key contains one of these strings, the diff hides the setting's value. The value may be a
/// credential, and dry-run output often ends up in CI logs.
const SENSITIVE_WORDS: [&str; 9] =
    ["pass", "pw", "secret", "token", "key", "credential", "auth", "salt", "dsn"];

/// Maps field paths in `ContainerSpec`, `TaskSpec` and `ServiceSpec` to Compose keys. If a path is not
/// listed, its Compose key is the path in snake case. If a path maps to an empty string, the field is
/// internal and is left out of the diff.
const KEYS: [(&str, &str); 47] = [
    ("Args", "command"),
    ("Command", "entrypoint"),
    ("Dir", "working_dir"),
    ("Groups", "group_add"),
    ("TTY", "tty"),
    ("OpenStdin", "stdin_open"),
    ("Hosts", "extra_hosts"),
    ("DNSConfig.Nameservers", "dns"),
    ("DNSConfig.Search", "dns_search"),
    ("DNSConfig.Options", "dns_opt"),
    ("CapabilityAdd", "cap_add"),
    ("CapabilityDrop", "cap_drop"),
    ("Privileges", "security_opt"),
    ("GantryPullPolicy", "pull_policy"),
    ("GantryContainerName", "container_name"),
    ("GantryReadyPorts", "expose"),
    ("GantryHostConfig.IpcMode", "ipc"),
    ("GantryHostConfig.PidMode", "pid"),
    ("GantryHostConfig.UTSMode", "uts"),
    ("GantryHostConfig.CgroupnsMode", "cgroup"),
    ("GantryHostConfig.MemoryReservation", "mem_reservation"),
    ("GantryHostConfig.APISockets", "use_api_socket"),
    ("Resources.Limits.NanoCPUs", "deploy.resources.limits.cpus"),
    ("Resources.Limits.MemoryBytes", "deploy.resources.limits.memory"),
    ("Resources.Reservations.NanoCPUs", "deploy.resources.reservations.cpus"),
    ("Resources.Reservations.MemoryBytes", "deploy.resources.reservations.memory"),
    ("Resources", "deploy.resources"),
    ("RestartPolicy", "deploy.restart_policy"),
    ("Placement.MaxReplicas", "deploy.placement.max_replicas_per_node"),
    ("Placement", "deploy.placement"),
    ("LogDriver.Name", "logging.driver"),
    ("LogDriver", "logging"),
    ("UpdateConfig", "deploy.update_config"),
    ("RollbackConfig", "deploy.rollback_config"),
    ("EndpointSpec.Mode", "deploy.endpoint_mode"),
    ("Name", ""),
    ("Mode", ""),
    ("GantryPullAuth", ""),
    ("GantryImageID", ""),
    ("GantryClass", ""),
    ("GantryOwner", ""),
    ("GantryCalls", ""),
    ("GantrySingleton", ""),
    ("GantryHandover", ""),
    ("GantryLifecycle", ""),
    ("ForceUpdate", ""),
    ("Runtime", ""),
];
/// Names of the settings whose values are durations in nanoseconds. They are matched against the last
/// component of a dotted key.
const DURATIONS: [&str; 8] = [
    "stop_grace_period",
    "interval",
    "timeout",
    "start_period",
    "start_interval",
    "delay",
    "monitor",
    "window",
];

type Settings = BTreeMap<String, String>;

/// Returns the settings that differ, sorted by key. `network_name` resolves a network attachment's target to
/// a name.
///
/// Secrets and configs are shown by name. Values are redacted if their key or format suggests a credential.
pub fn diff(old: &ServiceSpec, new: &ServiceSpec, network_name: impl Fn(&str) -> String) -> Vec<FieldChange> {
    let (old, new) = (settings(old, &network_name), settings(new, &network_name));
    let keys: BTreeSet<&String> =
        old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)).collect();
    let change = |key: &String| {
        let shown = |all: &Settings| {
            all.get(key).map(|value| if is_sensitive(key, value) { HIDDEN } else { value }.to_owned())
        };
        FieldChange { key: key.clone(), old: shown(&old), new: shown(&new) }
    };
    keys.into_iter().map(change).collect()
}

fn is_sensitive(key: &str, value: &str) -> bool {
    let has_word = |text: &str| SENSITIVE_WORDS.iter().any(|word| text.to_ascii_lowercase().contains(word));
    let has_userinfo = value.split_once("://").is_some_and(|(_, rest)| rest.contains('@'));
    let is_command =
        ["command", "entrypoint", "healthcheck.test"].contains(&key) || key.ends_with("].command");
    let is_name = key.starts_with("secrets.") || key.starts_with("configs.") || key.starts_with("volumes.");
    has_userinfo || (!is_name && has_word(key)) || (is_command && has_word(value))
}

/// Flattens a spec into key-value pairs. If the elements of a list have names, each element gets its own
/// pair. A diff can then show the one element that changed instead of the whole list.
fn settings(spec: &ServiceSpec, network_name: impl Fn(&str) -> String) -> Settings {
    let (mut spec, mut all) = (spec.clone(), Settings::new());
    all.insert("deploy.mode".to_owned(), spec.mode.as_str().to_owned());
    if let ServiceMode::Replicated { replicas } = spec.mode {
        all.insert("deploy.replicas".to_owned(), replicas.to_string());
    }
    for (key, value) in std::mem::take(&mut spec.labels) {
        match key.strip_prefix("com.docker.compose.") {
            Some("depends_on") if !value.is_empty() => all.insert("depends_on".to_owned(), value),
            Some(_) => None,
            None => all.insert(format!("deploy.labels.{key}"), value),
        };
    }
    let ports: Vec<String> =
        std::mem::take(&mut spec.endpoint_spec.get_or_insert_default().ports).iter().map(port).collect();
    all.extend((!ports.is_empty()).then(|| ("ports".to_owned(), ports.join(", "))));
    let mut template = std::mem::take(&mut spec.task_template);
    for mut network in std::mem::take(&mut template.networks) {
        let key = format!("networks.{}", network_name(&std::mem::take(&mut network.target)));
        all.insert(key.clone(), "attached".to_owned());
        add_fields(&key, &serde_json::json!(network), &mut all);
    }
    let mut container = template.container_spec.take().unwrap_or_default();
    take_lists(&mut container, &mut all);
    let mut fields = Settings::new();
    for part in [serde_json::json!(container), serde_json::json!(template), serde_json::json!(spec)] {
        flatten("", &part, &mut fields);
    }
    for (path, value) in fields {
        all.extend(compose_key(&path).map(|key| (key.clone(), in_units(&key, value))));
    }
    all
}

/// Moves the container settings that need special formatting into `all`.
fn take_lists(container: &mut ContainerSpec, all: &mut Settings) {
    if let Some(id) = container.image_id.strip_prefix("sha256:").and_then(|id| id.get(..12)) {
        container.image = format!("{} ({id})", container.image);
    }
    take_environment("environment", &mut container.env, all);
    for Ulimit { name, soft, hard } in std::mem::take(&mut container.ulimits) {
        let limit = if soft == hard { soft.to_string() } else { format!("{{soft: {soft}, hard: {hard}}}") };
        all.insert(format!("ulimits.{name}"), limit);
    }
    let hooks = container.hooks.take().unwrap_or_default();
    for (index, mut init) in hooks.pre_start.into_iter().enumerate() {
        take_environment(&format!("pre_start[{index}].environment"), &mut init.env, all);
        add_fields(&format!("pre_start[{index}]"), &serde_json::json!(init), all);
    }
    for (list, hooks) in [("post_start", hooks.post_start), ("pre_stop", hooks.pre_stop)] {
        for (index, mut hook) in hooks.into_iter().enumerate() {
            take_environment(&format!("{list}[{index}].environment"), &mut hook.env, all);
            add_fields(&format!("{list}[{index}]"), &serde_json::json!(hook), all);
        }
    }
    if let Some(host) = &mut container.host {
        take_devices(&mut host.resources, all);
    }
    // This label is added during admission, not by the user.
    container.labels.remove(gantry_model::team::CONFINED_LABEL);
    for (prefix, map) in [("labels", &mut container.labels), ("sysctls", &mut container.sysctls)] {
        all.extend(std::mem::take(map).into_iter().map(|(key, value)| (format!("{prefix}.{key}"), value)));
    }
    for mount in std::mem::take(&mut container.mounts) {
        let mode = if mount.read_only { " (read-only)" } else { "" };
        all.insert(format!("volumes.{}", mount.target), format!("{} {}{mode}", mount.r#type, mount.source));
    }
    let secrets =
        std::mem::take(&mut container.secrets).into_iter().map(|it| ("secrets", it.file, it.secret_name));
    let configs =
        std::mem::take(&mut container.configs).into_iter().map(|it| ("configs", it.file, it.config_name));
    for (kind, file, name) in secrets.chain(configs) {
        let file = file.unwrap_or_default();
        all.insert(
            format!("{kind}.{}", file.name),
            format!("{name} ({}:{} {:04o})", file.uid, file.gid, file.mode),
        );
    }
}

fn take_environment(key: &str, variables: &mut Vec<String>, all: &mut Settings) {
    for variable in std::mem::take(variables) {
        let (name, value) = variable.split_once('=').unwrap_or((&variable, ""));
        all.insert(format!("{key}.{name}"), if value.is_empty() { "\"\"" } else { value }.to_owned());
    }
}

fn take_devices(resources: &mut Resources, all: &mut Settings) {
    let mapping = |device: DeviceMapping| {
        let text = [device.path_on_host, device.path_in_container, device.cgroup_permissions].join(":");
        text.trim_end_matches(':').to_owned()
    };
    let mut devices: Vec<String> = std::mem::take(&mut resources.devices).into_iter().map(mapping).collect();
    // CDI names in `devices` are stored as requests without capabilities.
    let (named, requests): (Vec<_>, Vec<_>) =
        std::mem::take(&mut resources.device_requests).into_iter().partition(|it| it.capabilities.is_empty());
    devices.extend(named.into_iter().flat_map(|request| request.device_ids));
    all.extend((!devices.is_empty()).then(|| ("devices".to_owned(), devices.join(", "))));
    for (index, request) in requests.into_iter().enumerate() {
        let fields = serde_json::json!({
            "driver": request.driver,
            "count": if request.count < 0 { "all".to_owned() } else { request.count.to_string() },
            "device_ids": request.device_ids,
            "capabilities": request.capabilities.concat(),
            "options": request.options,
        });
        add_fields(&format!("deploy.resources.reservations.devices[{index}]"), &fields, all);
    }
}

/// Adds the fields of `object` under `key`, in snake case.
fn add_fields(key: &str, object: &Value, all: &mut Settings) {
    let mut fields = Settings::new();
    flatten("", object, &mut fields);
    all.extend(fields.into_iter().map(|(path, value)| (format!("{key}.{}", snake_case(&path)), value)));
}

fn port(port: &PortConfig) -> String {
    let address = port.host_ip.map(|address| format!("{address}:")).unwrap_or_default();
    let published =
        if port.published_port == 0 { String::new() } else { format!("{}:", port.published_port) };
    let mode = if port.publish_mode == PublishMode::Host { " (host)" } else { "" };
    format!("{address}{published}{}/{}{mode}", port.target_port, port.protocol).replace("/tcp", "")
}

/// Collects non-default values, keyed by dotted path.
fn flatten(path: &str, value: &Value, all: &mut Settings) {
    let text = match value {
        Value::Object(fields) => {
            let below = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
            return fields.iter().for_each(|(name, value)| flatten(&below(name), value, all));
        }
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    if !matches!(text.as_str(), "" | "null" | "[]" | "false" | "0" | "0.0") {
        all.insert(path.to_owned(), text);
    }
}

fn compose_key(path: &str) -> Option<String> {
    let known = KEYS.iter().find_map(|(prefix, key)| {
        Some((*key, path.strip_prefix(prefix).filter(|rest| rest.is_empty() || rest.starts_with('.'))?))
    });
    match known {
        Some(("", _)) => None,
        Some((key, rest)) => Some(format!("{key}{}", snake_case(rest))),
        None => Some(snake_case(path.trim_start_matches("GantryHostConfig."))),
    }
}

fn snake_case(path: &str) -> String {
    let mut key = String::new();
    for (previous, letter) in std::iter::once('.').chain(path.chars()).zip(path.chars()) {
        key.extend((letter.is_ascii_uppercase() && previous.is_ascii_lowercase()).then_some('_'));
        key.push(letter.to_ascii_lowercase());
    }
    key
}

/// Formats a number in the unit that Compose uses for `key`.
fn in_units(key: &str, value: String) -> String {
    let (Ok(number), Some(last)) = (value.parse::<i64>(), key.rsplit('.').next()) else { return value };
    match last {
        "cpus" => (number as f64 / 1e9).to_string(),
        "memory" | "mem_reservation" | "shm_size" if number % (1 << 20) == 0 => format!("{}m", number >> 20),
        _ if DURATIONS.contains(&last) => duration::format(duration::nanos(number)),
        _ => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn lines(old: Value, new: Value) -> Vec<String> {
        let [old, new] = [old, new].map(|spec| serde_json::from_value::<ServiceSpec>(spec).unwrap());
        let line = |it: FieldChange| {
            format!("{}: {} -> {}", it.key, it.old.unwrap_or_default(), it.new.unwrap_or_default())
        };
        diff(&old, &new, str::to_owned).into_iter().map(line).collect()
    }

    #[test]
    fn changes_have_compose_keys_and_units() {
        let spec = |number: i64| {
            json!({
                "Labels": {"com.docker.compose.config-hash": number.to_string()},
                "Mode": {"Replicated": {"Replicas": number}},
                "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8000 + number}]},
                "TaskTemplate": {
                    "ForceUpdate": number,
                    "Resources": {"Limits": {"MemoryBytes": number << 26, "NanoCPUs": number * 500_000_000}},
                    "ContainerSpec": {
                        "Image": format!("web:{number}"),
                        "Env": ["SAME=1", format!("V{number}=0")],
                        "Healthcheck": {"StartPeriod": number * 1_000_000_000},
                        "GantryHostConfig": {"Privileged": number == 2},
                    },
                },
            })
        };
        let expected = [
            "deploy.replicas: 1 -> 2",
            "deploy.resources.limits.cpus: 0.5 -> 1",
            "deploy.resources.limits.memory: 64m -> 128m",
            "environment.V1: 0 -> ",
            "environment.V2:  -> 0",
            "healthcheck.start_period: 1s -> 2s",
            "image: web:1 -> web:2",
            "ports: 8001:80 -> 8002:80",
            "privileged:  -> true",
        ];
        assert_eq!(lines(spec(1), spec(2)), expected);
    }

    #[test]
    fn ulimits_devices_and_hooks_have_compose_keys_and_notation() {
        let container = json!({
            "Ulimits": [{"Name": "nofile", "Soft": 1, "Hard": 2}, {"Name": "nproc", "Soft": 3, "Hard": 3}],
            "GantryHostConfig": {
                "Devices": [{"PathOnHost": "/dev/a", "PathInContainer": "/dev/b", "CgroupPermissions": "rw"}],
                "DeviceRequests": [
                    {"Count": -1, "Capabilities": [["gpu"]]},
                    {"Driver": "cdi", "DeviceIDs": ["vendor.com/class=0"]},
                ],
            },
            "GantryHooks": {
                "PostStart": [{"Command": ["warm"], "WorkingDir": "/app", "Env": ["TOKEN=x"]}],
                "PreStop": [{"Command": ["drain", "--password", "x"]}],
            },
        });
        let expected = [
            r#"deploy.resources.reservations.devices[0].capabilities:  -> ["gpu"]"#,
            "deploy.resources.reservations.devices[0].count:  -> all",
            "devices:  -> /dev/a:/dev/b:rw, vendor.com/class=0",
            r#"post_start[0].command:  -> ["warm"]"#,
            "post_start[0].environment.TOKEN:  -> (hidden)",
            "post_start[0].working_dir:  -> /app",
            "pre_stop[0].command:  -> (hidden)",
            "ulimits.nofile:  -> {soft: 1, hard: 2}",
            "ulimits.nproc:  -> 3",
        ];
        let spec = |container: Value| json!({"TaskTemplate": {"ContainerSpec": container}});
        assert_eq!(lines(spec(json!({})), spec(container)), expected);
    }

    #[test]
    fn credentials_are_hidden() {
        let spec = |value: &str| {
            let env = [format!("DB_PW={value}"), format!("URL=postgres://app:{value}@db")];
            json!({"TaskTemplate": {"ContainerSpec": {"Env": env, "Args": ["--requirepass", value]}}})
        };
        let hidden = ["command", "environment.DB_PW", "environment.URL"]
            .map(|key| format!("{key}: (hidden) -> (hidden)"));
        assert_eq!(lines(spec("old"), spec("new")), hidden);
    }
}
