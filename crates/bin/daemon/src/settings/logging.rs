//! The default container log driver and its options. The engine validates the values.

use std::collections::BTreeMap;

/// Docker's Linux log drivers that Gantry does not support.
const UNSUPPORTED_DRIVERS: [&str; 2] = ["awslogs", "gcplogs"];

/// Names of the log options that configure log files. These options apply even if a container does not use
/// the default log driver. For drivers other than `json-file` and `local`, the options configure the local
/// log cache.
pub(crate) const FILE_OPTIONS: [&str; 3] = ["max-size", "max-file", "compress"];

/// If the configured default log driver is unsupported, falls back to `json-file` and returns a warning.
/// Without the fallback, every container would fail.
pub(super) fn settle(driver: &mut Option<String>, options: &mut BTreeMap<String, String>) -> Option<String> {
    driver.take_if(|name| name.is_empty());
    let name = driver.take_if(|name| UNSUPPORTED_DRIVERS.contains(&name.as_str()))?;
    options.retain(|key, _| FILE_OPTIONS.contains(&key.as_str()));
    Some(format!(
        "log-driver={name} has no effect because that driver is not supported. Containers log to json-file \
         instead"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_a_log_driver_that_gantry_lacks_containers_start_all_the_same() {
        for (name, stays) in [("awslogs", false), ("syslog", true)] {
            let mut driver = Some(name.to_owned());
            let mut options = ["max-size", "tag"].map(|key| (key.to_owned(), "1m".to_owned())).into();
            let warning = settle(&mut driver, &mut options);
            assert_eq!(
                (driver.is_some(), options.contains_key("tag"), warning.is_none()),
                (stays, stays, stays)
            );
            assert!(options.contains_key("max-size"));
        }
    }
}
