//! Garbage collection settings: `"gc": {"high": 85}` in `daemon.json`, or `--gc high=85`.

use super::{SettingsError, age, bad, bytes, flag, pair};
use gantry_gc::{ExtraTarget, GcSettings};
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 3600);
const KEYS: &str = "enabled, high, low, warn, interval, min-age, scratch-min-age, image-age, container-age, \
                    volume-age, build-cache-age, build-cache-size, keep-labels or also";

/// Applies one setting. Returns `false` if `name` is not a garbage collection setting.
pub(super) fn apply(gc: &mut GcSettings, name: &str, value: &str) -> Result<bool, SettingsError> {
    match name {
        "gc" => pair(name, value, "key=value").and_then(|(key, value)| set(gc, key, value)).map(|()| true),
        "builder" => Ok(take_dockers(gc, value)),
        _ => Ok(false),
    }
}

fn set(gc: &mut GcSettings, key: &str, value: &str) -> Result<(), SettingsError> {
    let name = &format!("gc {key}");
    let mark = || {
        let percent = value.trim_end_matches('%').parse().ok().filter(|percent| *percent <= 100);
        percent.ok_or_else(|| bad(name, value, "a disk usage percentage from 0 to 100"))
    };
    // As in the kubelet, an age of zero disables the rule.
    let limit = || match value {
        "never" => Ok(None),
        _ => age(name, value).map(|age| Some(age).filter(|age| !age.is_zero())),
    };
    match (key, value) {
        ("enabled", _) => gc.is_enabled = flag(name, value)?,
        ("high", _) => gc.high = mark()?,
        ("low", _) => gc.low = mark()?,
        ("warn", _) => gc.warn = mark()?,
        ("interval", _) => gc.interval = age(name, value)?.clamp(Duration::from_millis(100), 365 * DAY),
        ("min-age", _) => gc.min_age = age(name, value)?,
        ("scratch-min-age", _) => gc.scratch_min_age = age(name, value)?,
        ("image-age", _) => gc.image_age = limit()?,
        ("container-age", _) => gc.container_age = limit()?,
        ("volume-age", _) => gc.volume_age = limit()?,
        ("build-cache-age", _) => gc.build_cache_age = limit()?,
        ("build-cache-size", _) => gc.build_cache_size = Some(bytes(name, value)?),
        ("keep-labels", _) => gc.keep_labels.push(value.to_owned()),
        ("also", "containers") => gc.also.push(ExtraTarget::Containers),
        ("also", "images") => gc.also.push(ExtraTarget::Images),
        ("also", "volumes") => gc.also.push(ExtraTarget::Volumes),
        ("also", _) => return Err(bad(name, value, "containers, images or volumes")),
        _ => return Err(bad("gc", key, KEYS)),
    }
    Ok(())
}

/// Reads the build cache size from dockerd's `builder` setting. Returns `false` if the setting contains no
/// size.
fn take_dockers(gc: &mut GcSettings, builder: &str) -> bool {
    let builder: serde_json::Value = serde_json::from_str(builder).unwrap_or_default();
    let keys = ["defaultMaxUsedSpace", "defaultKeepStorage", "defaultReservedSpace"];
    let size = keys.iter().find_map(|key| gantry_model::size::parse(builder["gc"][key].as_str()?).ok());
    gc.build_cache_size = size.or(gc.build_cache_size);
    size.is_some()
}

/// Checks that the low threshold does not exceed the high threshold.
pub(super) fn check(gc: &GcSettings) -> Result<(), SettingsError> {
    match gc.low <= gc.high {
        true => Ok(()),
        false => Err(bad("gc low", &gc.low.to_string(), "a threshold no greater than the `high` threshold")),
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
