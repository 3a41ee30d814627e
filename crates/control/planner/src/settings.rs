//! Settings under a name, such as a class or a quota. The store keeps them as the labels of a config, because only those
//! can be changed. With the kind `K`, the config is called `K.NAME`, and has the labels `K=NAME` and `K.KEY=VALUE`.

use crate::state::State;
use gantry_model::secret::{Config, DataSpec};
use std::collections::BTreeMap;
use std::sync::Arc;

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

/// The config that holds the settings of this name.
pub fn definition<'s>(state: &'s State, kind: &str, name: &str) -> Option<&'s Arc<Config>> {
    state.configs().iter().find(|config| of_config(kind, &config.spec).is_some_and(|(own, _)| own == name))
}
