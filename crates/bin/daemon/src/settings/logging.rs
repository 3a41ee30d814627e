//! The default log driver of containers, and its options. The engine checks what they mean.

use std::collections::BTreeMap;

/// Docker's log drivers on Linux that Gantry lacks.
const UNSUPPORTED_DRIVERS: [&str; 2] = ["awslogs", "gcplogs"];

/// The options of log files. They count for `json-file`, `local` and the cache of other drivers, whichever is the default.
pub(crate) const FILE_OPTIONS: [&str; 3] = ["max-size", "max-file", "compress"];

/// Leaves out a driver of Docker's that Gantry lacks, and returns a warning. Otherwise no container could start, because each
/// would be refused with this driver.
pub(super) fn settle(driver: &mut Option<String>, options: &mut BTreeMap<String, String>) -> Option<String> {
    driver.take_if(|name| name.is_empty());
    let name = driver.take_if(|name| UNSUPPORTED_DRIVERS.contains(&name.as_str()))?;
    options.retain(|key, _| FILE_OPTIONS.contains(&key.as_str()));
    Some(format!("log-driver={name} has no effect: containers log to json-file"))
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
