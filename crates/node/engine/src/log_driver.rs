//! Log driver selection and options. `json-file` and `local` write to a file, and `none` discards output. All
//! other drivers forward the output through `gantry_logging` and keep a local cache for `docker logs`.

use crate::config::EngineConfig;
use crate::error::{Result, invalid, parameter, rejected};
use crate::record::{LogChoice, Record};
use gantry_logging::Origin;
use gantry_model::container::Log;
use std::collections::BTreeMap;

/// Unparsed `--log-opt` values.
type Options = BTreeMap<String, String>;

/// Drivers that do not forward logs.
const LOCAL_DRIVERS: [&str; 3] = ["json-file", "local", "none"];
/// Prefix of the options that configure the local cache.
const CACHE_PREFIX: &str = "cache-";

/// Returns the sorted names of the built-in log drivers.
pub fn log_drivers() -> Vec<&'static str> {
    let mut all = [LOCAL_DRIVERS.as_slice(), &gantry_logging::NAMES].concat();
    all.sort_unstable();
    all
}

/// Returns whether the driver forwards logs to an external destination.
pub(crate) fn is_forwarded(log: &Log) -> bool {
    !LOCAL_DRIVERS.contains(&log.driver.as_str())
}

/// Applies the daemon's default log settings to `log`. Default options for the local log cache are applied if
/// the container's driver forwards logs. All other default options are applied only if the container uses the
/// default driver.
pub(crate) fn complete(log: &mut Log, defaults: &EngineConfig) {
    if log.driver.is_empty() {
        log.driver.clone_from(&defaults.default_log_driver);
    }
    for (key, value) in &defaults.default_log_options {
        if if key.starts_with(CACHE_PREFIX) {
            is_forwarded(log)
        } else {
            log.driver == defaults.default_log_driver
        } {
            log.options.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// Validates the daemon's default log configuration.
///
/// # Errors
///
/// Fails if a driver or cache option is unknown or invalid, or a required option is missing.
pub fn check_log_defaults(defaults: &EngineConfig) -> Result<()> {
    let mut log = Log::default();
    complete(&mut log, defaults);
    // Do not require the driver to exist, since its plugin may be installed later.
    read(&log, defaults)?;
    file(&defaults.default_log_options, CACHE_PREFIX, defaults).map(drop)
}

/// Validates log options without knowing which node will run the container. A missing required option is not
/// an error, because that node's defaults may supply the option.
///
/// # Errors
///
/// Fails if an option is unknown or has an invalid value.
pub fn check_log_options(log: &Log, defaults: &EngineConfig) -> Result<()> {
    let is_incomplete =
        || matches!(gantry_logging::check(&log.driver, &log.options), Err(gantry_logging::Error::Missing(_)));
    if log.driver.is_empty() || is_incomplete() { Ok(()) } else { read(log, defaults).map(drop) }
}

/// Validates a container's log configuration. Returns the local log file settings and any warnings.
pub(crate) fn choose(log: &Log, defaults: &EngineConfig) -> Result<(LogChoice, Vec<String>)> {
    if !log_drivers().contains(&log.driver.as_str()) && defaults.plugins.known_as(&log.driver).is_none() {
        return Err(parameter(format!("logger: no log driver named '{}' is registered", log.driver)));
    }
    read(log, defaults)
}

fn read(log: &Log, defaults: &EngineConfig) -> Result<(LogChoice, Vec<String>)> {
    if log.driver == "none" {
        return Ok((LogChoice::None, Vec::new()));
    }
    if is_forwarded(log) {
        gantry_logging::check(&log.driver, &log.options).map_err(rejected)?;
        let cache = file(&log.options, CACHE_PREFIX, defaults)?;
        let is_disabled = switch(&log.options, "cache-disabled")?.unwrap_or(false);
        return Ok((if is_disabled { LogChoice::None } else { cache }, Vec::new()));
    }
    let is_known = |key: &str| {
        matches!(key.strip_prefix(CACHE_PREFIX).unwrap_or(key), "max-size" | "max-file" | "compress")
            || matches!(key, "labels" | "labels-regex" | "env" | "env-regex" | "tag")
            || matches!(key, "mode" | "max-buffer-size" | "cache-disabled")
    };
    if let Some(key) = log.options.keys().find(|key| !is_known(key)) {
        return Err(parameter(format!("unknown log opt '{key}' for {} log driver", log.driver)));
    }
    let origin = Origin { options: log.options.clone(), ..Origin::default() };
    origin.attributes().map_err(rejected)?;
    Ok((file(&log.options, "", defaults)?, warnings(&log.options)))
}

/// Returns the container metadata that is available to log drivers.
pub(crate) fn origin(record: &Record) -> Origin {
    let mut words = record.spec.program.command_line().into_iter();
    Origin {
        driver: record.spec.log.driver.clone(),
        options: record.spec.log.options.clone(),
        id: record.id.to_string(),
        name: format!("/{}", record.name),
        program: words.next().unwrap_or_default(),
        arguments: words.collect(),
        image_id: record.image_reference(),
        image: record.spec.image.clone(),
        created: record.created,
        env: record.spec.program.env.clone(),
        labels: record.spec.program.labels.clone(),
    }
}

/// Parses a boolean option, accepting the same values as Docker.
fn switch(options: &Options, key: &str) -> Result<Option<bool>> {
    let read = |text: &String| {
        gantry_model::boolean::parse(text)
            .ok_or_else(|| parameter(format!("invalid log opt {key}: {text:?}; expected true or false")))
    };
    options.get(key).map(read).transpose()
}

/// Parses json-file rotation settings from the options that start with `prefix`.
fn file(options: &Options, prefix: &str, defaults: &EngineConfig) -> Result<LogChoice> {
    let max_size = match options.get(&format!("{prefix}max-size")).map(String::as_str) {
        None => defaults.default_log_max_size,
        Some("-1") => 0,
        Some(text) => gantry_model::size::parse(text)
            .map_err(|error| invalid(format!("invalid log opt {prefix}max-size"), error))?,
    };
    let max_file = match options.get(&format!("{prefix}max-file")) {
        None => defaults.default_log_max_file,
        Some(text) => match text.parse() {
            Ok(count @ 1..=1000) => count,
            _ => {
                return Err(parameter(format!(
                    "invalid log opt {prefix}max-file: {text:?}; expected a number from 1 to 1000"
                )));
            }
        },
    };
    let compress = switch(options, &format!("{prefix}compress"))?.unwrap_or(defaults.default_log_compress);
    Ok(LogChoice::JsonFile { max_size, max_file, compress })
}

/// Returns warnings for options that file-based drivers ignore.
fn warnings(options: &Options) -> Vec<String> {
    // These values match the default behavior and need no warning.
    const NO_OP_VALUES: [(&str, &str); 3] = [("mode", "blocking"), ("max-buffer-size", ""), ("tag", "")];
    let given = NO_OP_VALUES.iter().filter_map(|(key, anyway)| options.get_key_value(*key).zip(Some(anyway)));
    given
        .filter(|((_, value), anyway)| value.as_str() != **anyway)
        .map(|((key, value), _)| format!("log option {key}={value} has no effect"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_rotate_and_are_compressed_unless_somebody_says_otherwise() {
        let (defaults, mut log) = (EngineConfig::new("/d", "/r", "/m"), Log::default());
        complete(&mut log, &defaults);
        let (choice, _) = choose(&log, &defaults).expect("a driver");
        assert!(matches!(
            choice,
            LogChoice::JsonFile { max_size: 20_971_520, max_file: 5, compress: true, .. }
        ));
    }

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
        assert!(read("syslog", "max-file", "1").is_err());
        assert!(matches!(read("syslog", "cache-max-file", "2"), Ok(LogChoice::JsonFile { max_file: 2, .. })));
        assert!(matches!(read("syslog", "cache-disabled", "true"), Ok(LogChoice::None)));
    }

    #[test]
    fn log_options_without_effect_are_told() {
        let options =
            [("compress", "true"), ("tag", "x"), ("mode", "blocking"), ("labels", "a"), ("max-size", "1m")];
        let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let log = Log { driver: "json-file".to_owned(), options };
        assert_eq!(warnings(&log.options), ["log option tag=x has no effect"]);
    }
}
