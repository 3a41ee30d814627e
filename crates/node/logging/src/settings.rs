//! Selects a log driver by name and parses the options common to all drivers.

use crate::driver::{Driver, Metadata};
use crate::error::Result;
use crate::options::Options;
use crate::origin::Origin;
use crate::{fluentd, gelf, journald, plugin, splunk, syslog};
use gantry_runtime::monitor::WhenFull;
use std::collections::BTreeMap;

/// Default queue size in bytes. Larger than Docker's 1 MB because the queue is on disk.
const DEFAULT_BUFFER: u64 = 64 << 20;

/// Options that drivers accept but do not parse themselves. They are handled by [`Origin`] or configure the
/// engine's local log cache.
const COMMON_OPTIONS: [&str; 9] = [
    "tag",
    "labels",
    "labels-regex",
    "env",
    "env-regex",
    "cache-disabled",
    "cache-max-size",
    "cache-max-file",
    "cache-compress",
];

/// A fully parsed log configuration.
pub(crate) struct LogSettings {
    pub driver: Driver,
    pub limit: u64,
    pub when_full: WhenFull,
}

impl LogSettings {
    pub fn parse(origin: &Origin) -> Result<LogSettings> {
        LogSettings::read(&Metadata { origin, tag: origin.tag()?, attributes: origin.attributes()? })
    }

    fn read(about: &Metadata<'_>) -> Result<LogSettings> {
        let mut options = Options::new(&about.origin.options);
        let modes = [("blocking", WhenFull::Wait), ("non-blocking", WhenFull::Drop)];
        let when_full = options.word("mode", &modes)?.unwrap_or(WhenFull::Drop);
        let limit = options.size("max-buffer-size")?.filter(|size| *size > 0).unwrap_or(DEFAULT_BUFFER);
        for key in COMMON_OPTIONS {
            options.raw(key);
        }
        let read = match about.origin.driver.as_str() {
            "fluentd" => fluentd::driver,
            "gelf" => gelf::driver,
            "journald" => journald::driver,
            "splunk" => splunk::driver,
            "syslog" => syslog::driver,
            _ => plugin::driver,
        };
        let driver = read(&mut options, about)?;
        options.finish(&about.origin.driver)?;
        Ok(LogSettings { driver, limit, when_full })
    }

    pub fn needs_receiver(&self) -> bool {
        self.driver.needs_receiver.unwrap_or(self.when_full == WhenFull::Wait)
    }
}

/// Validates a driver's options without reading certificate files or contacting the receiver.
///
/// # Errors
///
/// Returns [`crate::Error::Unknown`], [`crate::Error::Missing`] or [`crate::Error::Invalid`] for the first
/// offending option.
pub fn check(driver: &str, options: &BTreeMap<String, String>) -> Result<()> {
    let origin = Origin { driver: driver.to_owned(), options: options.clone(), ..Origin::default() };
    origin.template()?;
    LogSettings::read(&Metadata { origin: &origin, tag: String::new(), attributes: origin.attributes()? })
        .map(drop)
}

#[cfg(test)]
pub(crate) mod tests;
