//! Log drivers: where a container's output goes. A driver is chosen by its name.

use crate::config::EngineConfig;
use crate::error::{Result, parameter};
use crate::record::LogChoice;
use gantry_model::container::Log;
use std::collections::BTreeMap;

/// Options of a log in the user's form.
type Options = BTreeMap<String, String>;

/// Interprets the options of a log.
trait LogDriver: Sync {
    /// The instructions for the monitor. Unknown options are refused.
    fn choose(&self, log: &Log, defaults: &EngineConfig) -> Result<LogChoice>;

    /// Known options without an effect, as sentences for the user.
    fn warnings(&self, options: &Options) -> Vec<String>;
}

const DRIVERS: [(&str, &dyn LogDriver); 3] =
    [("none", &Nowhere), ("json-file", &JsonFile), ("local", &JsonFile)];

/// Whether there is a driver of this name.
pub(crate) fn exists(name: &str) -> bool {
    DRIVERS.iter().any(|(known, _)| *known == name)
}

/// Chooses the log of a container. Also returns warnings for the user.
pub(crate) fn choose(log: &Log, defaults: &EngineConfig) -> Result<(LogChoice, Vec<String>)> {
    let found = DRIVERS.into_iter().find(|(name, _)| *name == log.driver);
    let (_, driver) = found
        .ok_or_else(|| parameter(format!("logger: no log driver named '{}' is registered", log.driver)))?;
    Ok((driver.choose(log, defaults)?, driver.warnings(&log.options)))
}

/// The words that Docker takes for yes and no.
fn switch(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" => Some(true),
        "0" | "f" | "false" => Some(false),
        _ => None,
    }
}

/// Discards the output.
struct Nowhere;

impl LogDriver for Nowhere {
    fn choose(&self, _log: &Log, _defaults: &EngineConfig) -> Result<LogChoice> {
        Ok(LogChoice::None)
    }

    fn warnings(&self, _options: &Options) -> Vec<String> {
        Vec::new()
    }
}

/// Docker's json-file format, with rotation. `local` is the same here.
struct JsonFile;

impl LogDriver for JsonFile {
    fn choose(&self, log: &Log, defaults: &EngineConfig) -> Result<LogChoice> {
        const KNOWN: [&str; 10] = [
            "max-size",
            "max-file",
            "labels",
            "labels-regex",
            "env",
            "env-regex",
            "tag",
            "compress",
            "mode",
            "max-buffer-size",
        ];
        if let Some(key) = log.options.keys().find(|key| !KNOWN.contains(&key.as_str())) {
            return Err(parameter(format!("unknown log opt '{key}' for {} log driver", log.driver)));
        }
        let max_size = match log.options.get("max-size").map(String::as_str) {
            None => defaults.default_log_max_size,
            Some("-1") => 0,
            Some(text) => gantry_model::size::parse(text)
                .map_err(|error| parameter(format!("invalid log opt max-size: {error}")))?,
        };
        let max_file = match log.options.get("max-file") {
            None => defaults.default_log_max_file,
            Some(text) => match text.parse() {
                Ok(count @ 1..=1000) => count,
                _ => return Err(parameter(format!("invalid log opt max-file: {text:?}; at least 1"))),
            },
        };
        let compress = match log.options.get("compress") {
            None => defaults.default_log_compress,
            Some(text) => switch(text)
                .ok_or_else(|| parameter(format!("invalid log opt compress: {text:?}; true or false")))?,
        };
        Ok(LogChoice::JsonFile { max_size, max_file, compress })
    }

    fn warnings(&self, options: &Options) -> Vec<String> {
        // With these values, the options request the normal behaviour.
        const ANYWAY: [(&str, &str); 5] = [
            ("mode", "blocking"),
            ("max-buffer-size", ""),
            ("tag", ""),
            ("labels-regex", ""),
            ("env-regex", ""),
        ];
        let given = ANYWAY.iter().filter_map(|(key, anyway)| options.get_key_value(*key).zip(Some(anyway)));
        given
            .filter(|((_, value), anyway)| value.as_str() != **anyway)
            .map(|((key, value), _)| format!("log option {key}={value} has no effect"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_options_are_read_or_refused() {
        let defaults = EngineConfig::new("/d", "/r", "/m");
        let read = |driver: &str, key: &str, value: &str| {
            let options = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            choose(&Log { driver: driver.to_owned(), options }, &defaults).map(|(choice, _)| choice)
        };
        assert!(matches!(
            read("json-file", "max-size", "10m"),
            Ok(LogChoice::JsonFile { max_size: 10_485_760, .. })
        ));
        assert!(matches!(read("none", "x", ""), Ok(LogChoice::None)));
        assert!(read("json-file", "max-size", "ten").is_err());
        assert!(read("json-file", "max-file", "0").is_err());
        assert!(matches!(read("local", "max-file", "2"), Ok(LogChoice::JsonFile { compress: true, .. })));
        assert!(matches!(
            read("local", "compress", "False"),
            Ok(LogChoice::JsonFile { compress: false, .. })
        ));
        assert!(read("json-file", "compress", "zstd").is_err());
        assert!(read("json-file", "colour", "red").is_err());
        assert!(read("splunk", "max-file", "1").is_err());
    }

    #[test]
    fn log_options_without_effect_are_told() {
        let options =
            [("compress", "true"), ("tag", "x"), ("mode", "blocking"), ("labels", "a"), ("max-size", "1m")];
        let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let log = Log { driver: "json-file".to_owned(), options };
        assert_eq!(JsonFile.warnings(&log.options), ["log option tag=x has no effect"]);
    }
}
