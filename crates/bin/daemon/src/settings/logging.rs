//! The default container log driver and its options. The engine validates the values.

use std::collections::BTreeMap;

/// Docker's Linux log drivers that Gantry does not support.
const UNSUPPORTED_DRIVERS: [&str; 2] = ["awslogs", "gcplogs"];

/// Log file options. They apply to `json-file`, `local` and the cache of other drivers, regardless of the
/// default driver.
pub(crate) const FILE_OPTIONS: [&str; 3] = ["max-size", "max-file", "compress"];

/// Unsets an unsupported Docker log driver and returns a warning. Keeping it as the default would make every
/// container fail.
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
