//! Encodes named settings as the labels of a config, and decodes them. [`crate::settings`] describes the format.

use gantry_model::secret::DataSpec;
use std::collections::BTreeMap;

/// Values by their keys, as users write them.
pub type Settings = BTreeMap<String, String>;

/// The config that holds these settings.
pub fn config(kind: &str, name: &str, settings: &Settings) -> DataSpec {
    let settings = settings.iter().map(|(key, value)| (format!("{kind}.{key}"), value.clone()));
    DataSpec {
        name: format!("{kind}.{name}"),
        labels: settings.chain([(kind.to_owned(), name.to_owned())]).collect(),
        // A config can't be empty.
        data: DataSpec::encoded(b"See the labels.\n"),
        ..DataSpec::default()
    }
}

/// The name and the settings that a config holds, if it is of this kind.
pub(crate) fn of_config(kind: &str, config: &DataSpec) -> Option<(String, Settings)> {
    let below = |text: &str| Some(text.strip_prefix(kind)?.strip_prefix('.')?.to_owned());
    let name = below(&config.name).filter(|name| config.labels.get(kind) == Some(name))?;
    let settings = config.labels.iter().filter_map(|(key, value)| Some((below(key)?, value.clone())));
    Some((name, settings.collect()))
}
