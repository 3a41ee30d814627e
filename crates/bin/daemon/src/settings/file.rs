//! Parser for `daemon.json`. The file accepts the same settings as the command line and uses Docker's key
//! names.

use super::error::require;
use super::{FLAG_ONLY, SettingsError, key, parse};
use clap::{Arg, Command};
use serde_json::{Map, Value};
use std::path::{Path, PathBuf};

/// The optional configuration file that the packaged systemd units refer to.
const SYSTEM_CONFIG_PATH: &str = "/etc/gantry/daemon.json";

/// Returns the path of the current user's default configuration file. The file does not have to exist.
pub(super) fn default_path() -> PathBuf {
    super::resolve::base_dir("/etc", "XDG_CONFIG_HOME", ".config").join("gantry/daemon.json")
}

/// Returns the flags that the file stands for. Adds a warning for each value that has no effect.
pub(super) fn read(
    path: &Path,
    command: &Command,
    warnings: &mut Vec<String>,
) -> Result<Vec<String>, SettingsError> {
    let is_optional = path == default_path() || path == Path::new(SYSTEM_CONFIG_PATH);
    let text = match std::fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && is_optional => return Ok(Vec::new()),
        read => {
            read.map_err(|error| SettingsError::ReadFile("configuration file", path.to_owned(), error))?
        }
    };
    let mut settings: Map<String, Value> =
        serde_json::from_slice(&text).map_err(|error| SettingsError::ParseFile(path.to_owned(), error))?;
    if let Some(Value::Object(proxies)) = settings.get("proxies").cloned() {
        settings.extend(proxies);
    }
    let mut all = Vec::new();
    for (name, value) in
        settings.iter().filter(|(it, _)| *it != "proxies" && !FLAG_ONLY.contains(&it.as_str()))
    {
        require(
            !matches!(name.as_str(), "acme-email" | "acme-server"),
            "acme-email and acme-server are cluster settings. Remove them from the configuration file, and run \
             `gantry ingress update --acme-email ADDRESS`",
        )?;
        // dockerd still accepts the singular of this key.
        let wanted = if name == "host-gateway-ip" { "host-gateway-ips" } else { name };
        let has_key =
            |arg: &&Arg| key(arg) == wanted || arg.get_all_aliases().is_some_and(|it| it.contains(&wanted));
        let long =
            command.get_arguments().find(has_key).and_then(Arg::get_long).filter(|it| *it != "version");
        let long = long.ok_or_else(|| SettingsError::UnknownKey(path.to_owned(), name.clone()))?;
        let flags =
            Vec::from_iter(values(name, value, warnings).iter().map(|value| format!("--{long}={value}")));
        if let Err(error) = parse(command, &flags) {
            let message = error.to_string();
            let reason = message.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
            return Err(SettingsError::InvalidKey(path.to_owned(), name.clone(), reason.to_owned()));
        }
        all.extend(flags);
    }
    Ok(all)
}

/// Converts a key's value to the values of its flag.
fn values(key: &str, value: &Value, warnings: &mut Vec<String>) -> Vec<String> {
    match (key, value) {
        // An empty list means no directories rather than the defaults.
        ("cdi-spec-dirs", Value::Array(dirs)) if dirs.is_empty() => vec![String::new()],
        // Some tools write zero values for unset keys. Treat them as missing, as Go does.
        (_, value) if is_empty(value) || key == "mtu" && value == 0 => Vec::new(),
        ("builder", value) => vec![value.to_string()],
        ("default-address-pools", Value::Array(pools)) => pools
            .iter()
            .map(|it| format!("base={},size={}", scalar(&it["base"]), scalar(&it["size"])))
            .collect(),
        ("default-ulimits", Value::Object(limits)) => limits
            .iter()
            .map(|(name, it)| format!("{name}={}:{}", scalar(&it["Soft"]), scalar(&it["Hard"])))
            .collect(),
        ("runtimes", Value::Object(all)) => {
            all.iter().filter_map(|(name, it)| runtime(name, it, warnings)).collect()
        }
        _ => flatten(value),
    }
}

/// Converts arrays to repeated values, and objects to `KEY=VALUE`.
fn flatten(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(values) => values.iter().flat_map(flatten).collect(),
        Value::Object(map) => map
            .iter()
            .flat_map(|(key, it)| flatten(it).into_iter().map(move |it| format!("{key}={it}")))
            .collect(),
        _ => vec![scalar(value)],
    }
}

fn runtime(name: &str, runtime: &Value, warnings: &mut Vec<String>) -> Option<String> {
    if is_empty(&runtime["path"]) {
        warnings.push(format!(
            "runtime {name} cannot be used because the runtime has no `path` field. The given configuration \
             ({runtime}) requires containerd"
        ));
        return None;
    }
    for field in ["runtimeArgs", "options"].into_iter().filter(|field| !is_empty(&runtime[field])) {
        warnings.push(format!(
            "{field} of runtime {name} has no effect because Gantry chooses the arguments that it passes to \
             the runtime"
        ));
    }
    Some(format!("{name}={}", scalar(&runtime["path"])))
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    }
}

fn scalar(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
