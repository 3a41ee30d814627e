//! The settings of the collection: `"gc": {"high": 85}` in daemon.json, or `--gc high=85`.

use super::{SettingsError, age, bad, bytes, flag, pair};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
const KEYS: &str = "enabled, high, low, warn, interval, min-age, scratch-min-age, image-age, container-age, \
                    volume-age, build-cache-age, build-cache-size, keep-labels or also";

/// Things that exist only here, and may go although somebody seems to want them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExtraTarget {
    /// Stopped containers with a name, or with a long life.
    Containers,
    /// Images that no registry has.
    Images,
    /// Anonymous volumes with files and a long life.
    Volumes,
}

/// What is collected, and when. Marks are percent of the disk, and an age of `None` is never reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GcSettings {
    /// Whether the daemon collects by itself.
    pub is_enabled: bool,
    /// Above this mark it makes room, …
    pub high: u64,
    /// … down to this one.
    pub low: u64,
    /// It warns if more than this can't be collected.
    pub warn: u64,
    /// Time between two collections on a disk that has room.
    pub interval: Duration,
    /// What a pull or a build brings back does not go for the disk so long after its use.
    pub min_age: Duration,
    /// The same for what exists only here.
    pub scratch_min_age: Duration,
    /// Images go when they were not used for so long.
    pub image_age: Option<Duration>,
    /// The same for stopped containers.
    pub container_age: Option<Duration>,
    /// The same for anonymous volumes.
    pub volume_age: Option<Duration>,
    /// The same for parts of the build cache.
    pub build_cache_age: Option<Duration>,
    /// Bytes that the build cache may take; `None`: it depends on the disk.
    pub build_cache_size: Option<u64>,
    /// Labels that keep a thing: `key` or `key=value`.
    pub keep_labels: Vec<String>,
    /// What may go, too.
    pub also: Vec<ExtraTarget>,
}

impl Default for GcSettings {
    fn default() -> Self {
        Self {
            is_enabled: true,
            high: 85,
            low: 80,
            warn: 75,
            interval: HOUR / 4,
            min_age: HOUR,
            scratch_min_age: DAY,
            image_age: Some(90 * DAY),
            container_age: Some(30 * DAY),
            volume_age: Some(30 * DAY),
            build_cache_age: Some(60 * DAY),
            build_cache_size: None,
            keep_labels: Vec::new(),
            also: Vec::new(),
        }
    }
}

impl GcSettings {
    /// Stores one setting. Returns false if the name is unknown here.
    pub(super) fn apply(&mut self, name: &str, value: &str) -> Result<bool, SettingsError> {
        match name {
            "gc" => {
                pair(name, value, "key=value").and_then(|(key, value)| self.set(key, value)).map(|()| true)
            }
            "builder" => Ok(self.take_dockers(value)),
            _ => Ok(false),
        }
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), SettingsError> {
        let name = &format!("gc {key}");
        let mark = || {
            let percent = value.trim_end_matches('%').parse().ok().filter(|percent| *percent <= 100);
            percent.ok_or_else(|| bad(name, value, "percent of the disk, from 0 to 100"))
        };
        // As for kubelet, an age of zero switches the rule off.
        let limit = || match value {
            "never" => Ok(None),
            _ => age(name, value).map(|age| Some(age).filter(|age| !age.is_zero())),
        };
        match (key, value) {
            ("enabled", _) => self.is_enabled = flag(name, value)?,
            ("high", _) => self.high = mark()?,
            ("low", _) => self.low = mark()?,
            ("warn", _) => self.warn = mark()?,
            ("interval", _) => self.interval = age(name, value)?.clamp(Duration::from_millis(100), 365 * DAY),
            ("min-age", _) => self.min_age = age(name, value)?,
            ("scratch-min-age", _) => self.scratch_min_age = age(name, value)?,
            ("image-age", _) => self.image_age = limit()?,
            ("container-age", _) => self.container_age = limit()?,
            ("volume-age", _) => self.volume_age = limit()?,
            ("build-cache-age", _) => self.build_cache_age = limit()?,
            ("build-cache-size", _) => self.build_cache_size = Some(bytes(name, value)?),
            ("keep-labels", _) => self.keep_labels.push(value.to_owned()),
            ("also", "containers") => self.also.push(ExtraTarget::Containers),
            ("also", "images") => self.also.push(ExtraTarget::Images),
            ("also", "volumes") => self.also.push(ExtraTarget::Volumes),
            ("also", _) => return Err(bad(name, value, "containers, images or volumes")),
            _ => return Err(bad("gc", key, KEYS)),
        }
        Ok(())
    }

    /// Takes the size of the build cache from dockerd's `builder`. Returns false if it names none.
    fn take_dockers(&mut self, builder: &str) -> bool {
        let builder: serde_json::Value = serde_json::from_str(builder).unwrap_or_default();
        let keys = ["defaultMaxUsedSpace", "defaultKeepStorage", "defaultReservedSpace"];
        let size = keys.iter().find_map(|key| gantry_model::size::parse(builder["gc"][key].as_str()?).ok());
        self.build_cache_size = size.or(self.build_cache_size);
        size.is_some()
    }

    /// Checks conditions that involve several settings.
    pub(super) fn check(&self) -> Result<(), SettingsError> {
        match self.low <= self.high {
            true => Ok(()),
            false => Err(bad("gc low", &self.low.to_string(), "a mark that is not above high")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{Invocation, read};

    fn from_file(text: &str) -> Result<GcSettings, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        match read(&[format!("--config-file={}", file.path().display()), "--gc=warn=50%".to_owned()]) {
            Ok(Invocation::Run(settings)) => Ok(settings.gc),
            other => Err(format!("{other:?}")),
        }
    }

    #[test]
    fn settings_come_from_the_file_the_flags_and_dockers_builder() {
        let text = r#"{"builder": {"gc": {"enabled": true, "defaultKeepStorage": "20GB"}},
            "gc": {"high": 70, "low": 60, "image-age": "7d", "volume-age": "never", "keep-labels": ["a", "b=c"], "also": ["images"]}}"#;
        let expected = GcSettings {
            high: 70,
            low: 60,
            warn: 50,
            image_age: Some(7 * DAY),
            volume_age: None,
            build_cache_size: Some(20 << 30),
            keep_labels: vec!["a".to_owned(), "b=c".to_owned()],
            also: vec![ExtraTarget::Images],
            ..GcSettings::default()
        };
        assert_eq!(from_file(text), Ok(expected));
    }

    #[test]
    fn a_mistake_is_refused() {
        for wrong in
            [r#""hihg": 90"#, r#""high": 101"#, r#""high": 70"#, r#""also": ["all"]"#, r#""min-age": 5"#]
        {
            assert!(from_file(&format!(r#"{{"gc": {{{wrong}}}}}"#)).is_err(), "{wrong}");
        }
    }
}
