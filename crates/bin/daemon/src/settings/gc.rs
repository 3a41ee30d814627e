//! Garbage collection settings: `"gc": {"high": 85}` in `daemon.json`, or `--gc high=85`.

use super::SettingsError;
use super::error::require;
use super::value::{Expected, boolean, bytes, duration, in_option};
use gantry_gc::{ExtraTarget, GcSettings};
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 3600);
const KEYS: &str = "the key enabled, high, low, warn, interval, min-age, scratch-min-age, image-age, \
                    container-age, volume-age, snapshot-age, build-cache-age, build-cache-size, keep-labels \
                    or also";

/// Applies the options in order.
pub(super) fn apply(gc: &mut GcSettings, options: &[(String, String)]) -> Result<(), SettingsError> {
    options.iter().try_for_each(|(key, value)| set(gc, key, value).map_err(in_option("gc", key, value)))?;
    Ok(require(gc.low <= gc.high, "the gc threshold `low` must be no greater than the threshold `high`")?)
}

fn set(gc: &mut GcSettings, key: &str, value: &str) -> Result<(), Expected> {
    let mark = || {
        let percent = value.trim_end_matches('%').parse().ok().filter(|percent| *percent <= 100);
        percent.ok_or(Expected("a disk usage percentage from 0 to 100"))
    };
    // As in the kubelet, an age of zero disables the rule.
    let limit = || match value {
        "never" => Ok(None),
        _ => duration(value).map(|age| Some(age).filter(|age| !age.is_zero())),
    };
    match (key, value) {
        ("enabled", _) => gc.is_enabled = boolean(value)?,
        ("high", _) => gc.high = mark()?,
        ("low", _) => gc.low = mark()?,
        ("warn", _) => gc.warn = mark()?,
        ("interval", _) => gc.interval = duration(value)?.clamp(Duration::from_millis(100), 365 * DAY),
        ("min-age", _) => gc.min_age = duration(value)?,
        ("scratch-min-age", _) => gc.scratch_min_age = duration(value)?,
        ("image-age", _) => gc.image_age = limit()?,
        ("container-age", _) => gc.container_age = limit()?,
        ("volume-age", _) => gc.volume_age = limit()?,
        ("snapshot-age", _) => gc.snapshot_age = limit()?,
        ("build-cache-age", _) => gc.build_cache_age = limit()?,
        ("build-cache-size", _) => gc.build_cache_size = Some(bytes(value)?),
        ("keep-labels", _) => gc.keep_labels.push(value.to_owned()),
        ("also", "containers") => gc.also.push(ExtraTarget::Containers),
        ("also", "images") => gc.also.push(ExtraTarget::Images),
        ("also", "volumes") => gc.also.push(ExtraTarget::Volumes),
        ("also", _) => return Err(Expected("containers, images or volumes")),
        _ => return Err(Expected(KEYS)),
    }
    Ok(())
}

/// Reads the build cache size from dockerd's `builder` setting. Returns `false` if the setting contains no
/// size.
pub(super) fn apply_builder(gc: &mut GcSettings, builder: &str) -> bool {
    let builder: serde_json::Value = serde_json::from_str(builder).unwrap_or_default();
    let keys = ["defaultMaxUsedSpace", "defaultKeepStorage", "defaultReservedSpace"];
    let size = keys.iter().find_map(|key| gantry_model::size::parse(builder["gc"][key].as_str()?).ok());
    gc.build_cache_size = size.or(gc.build_cache_size);
    size.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::read;

    fn from_file(text: &str) -> Result<GcSettings, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        match read(&[format!("--config-file={}", file.path().display()), "--gc=warn=50%".to_owned()], false) {
            Ok(settings) => Ok(settings.gc_policy),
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
