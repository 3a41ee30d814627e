//! Settings under a name, such as a class or a quota. The store keeps them as the labels of a config, because only those
//! can be changed. With the kind `K`, the config is called `K.NAME`, and has the labels `K=NAME` and `K.KEY=VALUE`.

pub(crate) use crate::config_labels::of_config;
pub use crate::config_labels::{Settings, config};

use crate::state::State;
use gantry_model::secret::Config;
use std::sync::Arc;

/// The config that holds the settings of this name.
pub fn definition<'s>(state: &'s State, kind: &str, name: &str) -> Option<&'s Arc<Config>> {
    state.configs().iter().find(|config| of_config(kind, &config.spec).is_some_and(|(own, _)| own == name))
}
