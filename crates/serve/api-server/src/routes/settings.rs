//! What the endpoints of quotas and of maintenance windows share: both are settings under a name, which a config holds.

use super::jobs::refused;
use crate::daemon::Daemon;
use gantry_http_server::{ApiError, Reply, stream};
use gantry_model::nullable;
use gantry_model::secret::{Config, DataSpec};
use gantry_planner::settings::{self, Settings};
use gantry_planner::{State, validate};
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;

/// The body of a request that creates or replaces settings.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct NamedSettings {
    /// Only a creation reads it.
    pub name: String,
    #[serde(deserialize_with = "nullable")]
    pub settings: Settings,
}

/// A kind of settings.
pub(super) struct Kind {
    /// The kind of its configs.
    pub label: &'static str,
    /// What people call it.
    pub noun: &'static str,
}

/// The cluster's state; an empty one on a node outside clusters.
pub(super) async fn state(daemon: &Daemon) -> Result<Arc<State>, ApiError> {
    Ok(if daemon.cluster.is_inactive() { Arc::default() } else { daemon.cluster.state().await? })
}

impl Kind {
    pub fn missing(&self, name: &str) -> ApiError {
        ApiError::not_found(format!("no such {}: {name}", self.noun))
    }

    async fn find(&self, daemon: &Daemon, name: &str) -> Result<Arc<Config>, ApiError> {
        settings::definition(&*state(daemon).await?, self.label, name)
            .cloned()
            .ok_or_else(|| self.missing(name))
    }

    /// The leader checks it again, but its refusal would speak of a config.
    fn config(&self, name: &str, wanted: &Settings) -> Result<DataSpec, ApiError> {
        validate::config_spec(&State::default(), settings::config(self.label, name, wanted), None)
            .map_err(refused)
    }

    pub async fn create(&self, daemon: &Daemon, wanted: &NamedSettings) -> Reply {
        let config = self.config(&wanted.name, &wanted.settings)?;
        if settings::definition(&*state(daemon).await?, self.label, &wanted.name).is_some() {
            return Err(ApiError::conflict(format!(
                "a {} named {} is there: update it",
                self.noun, wanted.name
            )));
        }
        daemon.cluster.create_config(config).await?;
        stream::empty(StatusCode::CREATED)
    }

    pub async fn replace(&self, daemon: &Daemon, name: &str, wanted: &Settings) -> Reply {
        let old = self.find(daemon, name).await?;
        daemon.cluster.update_config(old.id.as_str(), old.version, self.config(name, wanted)?).await?;
        stream::empty(StatusCode::NO_CONTENT)
    }

    pub async fn remove(&self, daemon: &Daemon, name: &str) -> Reply {
        daemon.cluster.remove_config(self.find(daemon, name).await?.id.as_str()).await?;
        stream::empty(StatusCode::NO_CONTENT)
    }
}
