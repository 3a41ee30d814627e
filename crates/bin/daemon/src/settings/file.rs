//! Parser for `daemon.json`. The file accepts the same settings as the command line and uses Docker's key
//! names.

use super::{Pair, SettingsError};
use serde_json::Value;
use std::path::{Path, PathBuf};

/// The optional configuration file that the packaged systemd units refer to.
const SYSTEM_CONFIG_PATH: &str = "/etc/gantry/daemon.json";

/// Returns the path of the current user's default configuration file. The file does not have to exist.
pub(super) fn usual() -> PathBuf {
    if rustix::process::geteuid().is_root() {
        return SYSTEM_CONFIG_PATH.into();
    }
    let home = || std::env::home_dir().unwrap_or_default().join(".config");
    super::isolation::dir("XDG_CONFIG_HOME").unwrap_or_else(home).join("gantry/daemon.json")
}

/// Alternative `daemon.json` keys and the settings that they map to.
const RENAMED: [(&str, &str); 1] = [("host-gateway-ip", "host-gateway-ips")];

/// Reads the file as key-value pairs, flattening arrays and objects. Adds a warning for each value that has
/// no effect.
pub(super) fn read(path: &Path, warnings: &mut Vec<String>) -> Result<Vec<Pair>, SettingsError> {
    let text = match std::fs::read(path) {
        Err(error)
            if error.kind() == std::io::ErrorKind::NotFound
                && [&*usual(), Path::new(SYSTEM_CONFIG_PATH)].contains(&path) =>
        {
            return Ok(Vec::new());
        }
        read => read.map_err(|source| SettingsError::ReadFile {
            what: "configuration file",
            path: path.to_owned(),
            source,
        })?,
    };
    let parsed: serde_json::Map<String, Value> = serde_json::from_slice(&text)
        .map_err(|source| SettingsError::ParseFile { path: path.to_owned(), source })?;
    let mut pairs = Vec::new();
    for (key, value) in &parsed {
        let key = key.as_str();
        let name = RENAMED.iter().find(|(other, _)| *other == key).map_or(key, |(_, own)| own);
        if !super::flags::known(name) {
            return Err(SettingsError::UnknownKey { path: path.to_owned(), key: key.to_owned() });
        }
        flatten(name, value, &mut pairs, warnings);
    }
    Ok(pairs)
}

fn flatten(key: &str, value: &Value, pairs: &mut Vec<Pair>, warnings: &mut Vec<String>) {
    match (key, value) {
        (_, Value::Null) => {}
        // Some tools write zero values for unset keys. Treat them as missing, as Go does.
        (_, Value::String(text)) if text.is_empty() => {}
        ("mtu", Value::Number(number)) if number.as_i64() == Some(0) => {}
        // An empty list means no directories rather than the defaults.
        ("cdi-spec-dirs", value) if is_empty(value) => pairs.push((key.to_owned(), String::new())),
        ("builder", value) => pairs.push((key.to_owned(), value.to_string())),
        ("default-network-opts", Value::Object(drivers)) => {
            for (driver, options) in drivers {
                let options = options.as_object().into_iter().flatten();
                pairs.extend(
                    options.map(|(option, value)| {
                        (key.to_owned(), format!("{driver}={option}={}", scalar(value)))
                    }),
                );
            }
        }
        ("default-address-pools", Value::Array(pools)) => {
            for pool in pools {
                let text = format!("base={},size={}", scalar(&pool["base"]), scalar(&pool["size"]));
                pairs.push((key.to_owned(), text));
            }
        }
        ("gc" | "credential-helpers", Value::Object(settings)) => {
            for (name, value) in settings.iter().filter(|(_, value)| !value.is_null()) {
                let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
                pairs
                    .extend(values.iter().map(|value| (key.to_owned(), format!("{name}={}", scalar(value)))));
            }
        }
        ("proxies", Value::Object(proxies)) => {
            pairs.extend(proxies.iter().map(|(name, value)| (name.clone(), scalar(value))));
        }
        ("runtimes", Value::Object(runtimes)) => {
            for (name, runtime) in runtimes {
                let given = |field: &str| runtime.get(field).filter(|value| !is_empty(value));
                match given("path") {
                    Some(path) => pairs.push((key.to_owned(), format!("{name}={}", scalar(path)))),
                    None => warnings.push(format!(
                        "runtime {name} cannot be used because the runtime has no `path` field. The given \
                         configuration ({}) requires containerd",
                        runtime
                    )),
                }
                let unused = ["runtimeArgs", "options"]
                    .into_iter()
                    .filter(|field| given("path").and(given(field)).is_some());
                warnings.extend(unused.map(|field| {
                    format!(
                        "{field} of runtime {name} has no effect because Gantry chooses the arguments that \
                         it passes to the runtime"
                    )
                }));
            }
        }
        ("default-ulimits", Value::Object(limits)) => {
            for (name, limit) in limits {
                let text = format!("{name}={}:{}", scalar(&limit["Soft"]), scalar(&limit["Hard"]));
                pairs.push((key.to_owned(), text));
            }
        }
        (_, Value::Array(values)) => pairs.extend(values.iter().map(|value| (key.to_owned(), scalar(value)))),
        (_, Value::Object(map)) => {
            pairs.extend(
                map.iter().map(|(name, value)| (key.to_owned(), format!("{name}={}", scalar(value)))),
            );
        }
        (_, value) => pairs.push((key.to_owned(), scalar(value))),
    }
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
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
