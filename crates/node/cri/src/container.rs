//! The part of a container that never changes, and how the engine's state is reported.

use crate::api::{self, ContainerState};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_engine::pod::PodContainer;
use gantry_engine::{ContainerView, StateView};
use gantry_model::container::ContainerStatus;
use jiff::Timestamp;
use parking_lot::Mutex;
use prost::Message;
use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::time::Instant;

/// The exit code of a container whose process could not be started.
const START_ERROR: i32 = 128;

/// The last known size of a writable layer.
#[derive(Debug)]
pub struct LayerSize {
    pub bytes: u64,
    /// When to measure again, or `None` during a measurement and once the size is final.
    pub due: Option<Instant>,
}

#[derive(Debug)]
pub struct Container {
    pub id: String,
    pub pod: String,
    pub config: api::ContainerConfig,
    pub layer_size: Mutex<LayerSize>,
    /// The name of the container's image with its digest, if it came from a registry.
    pub repo_digest: OnceLock<Option<String>>,
    /// Whether the container was started, and the event of its exit is yet to be published.
    pub is_watched: Mutex<bool>,
    log_path: String,
    user: api::User,
}

impl Container {
    /// Returns the text that the engine stores for [`Self::new`]. The environment is omitted, because it may
    /// hold secrets and is never reported.
    pub fn encode(config: &api::ContainerConfig) -> String {
        STANDARD.encode(api::ContainerConfig { envs: Vec::new(), ..config.clone() }.encode_to_vec())
    }

    pub fn new(id: String, settings: PodContainer) -> Self {
        let bytes = STANDARD.decode(&settings.data).unwrap_or_default();
        let user = settings.user;
        let groups: BTreeSet<u32> = user.groups.iter().copied().chain([user.gid]).collect();
        let supplemental_groups = groups.into_iter().map(i64::from).collect();
        Self {
            id,
            pod: settings.pod,
            config: api::ContainerConfig::decode(bytes.as_slice()).unwrap_or_default(),
            layer_size: Mutex::new(LayerSize { bytes: 0, due: Some(Instant::now()) }),
            repo_digest: OnceLock::new(),
            is_watched: Mutex::default(),
            log_path: settings.log_path.unwrap_or_default().to_string_lossy().into_owned(),
            user: api::User { uid: user.uid.into(), gid: user.gid.into(), supplemental_groups },
        }
    }

    pub fn summary(&self, view: &ContainerView) -> api::ContainerSummary {
        let image_id = view.image_id.map(|id| id.to_string()).unwrap_or_default();
        api::ContainerSummary {
            id: self.id.clone(),
            pod_id: self.pod.clone(),
            metadata: self.config.metadata.clone(),
            image: self.config.image.clone(),
            image_ref: image_id.clone(),
            state: state(&view.state).into(),
            created_at: nanoseconds(view.created),
            labels: self.config.labels.clone(),
            annotations: self.config.annotations.clone(),
            image_id,
        }
    }

    /// `repo_digest` names the container's image, if it came from a registry.
    pub fn details(&self, view: &ContainerView, repo_digest: Option<String>) -> api::ContainerDetails {
        let api::ContainerSummary {
            id,
            metadata,
            image,
            state,
            created_at,
            labels,
            annotations,
            image_id,
            ..
        } = self.summary(view);
        let (exit_code, reason) = outcome(&view.state);
        let asked = self.config.linux.as_ref().and_then(|linux| linux.resources.clone()).unwrap_or_default();
        let applied = &view.spec.resources;
        let resources = api::Resources {
            cpu_period: applied.cpu_period,
            cpu_quota: applied.cpu_quota,
            cpu_shares: applied.cpu_shares,
            memory_limit: applied.memory,
            memory_swap_limit: applied.memory_swap,
            oom_score_adj: view.spec.oom_score_adj.into(),
            cpuset_cpus: applied.cpuset_cpus.clone(),
            cpuset_mems: applied.cpuset_mems.clone(),
            ..asked
        };
        api::ContainerDetails {
            id,
            metadata,
            state,
            created_at,
            started_at: view.state.started_at.map_or(0, nanoseconds),
            // Without this time, the kubelet restarts a container that fails to start without a backoff.
            finished_at: if reason.is_empty() {
                0
            } else {
                view.state.finished_at.map_or(created_at, nanoseconds)
            },
            exit_code,
            image: Some(api::ImageSpec { image: view.spec.image.clone(), ..image.unwrap_or_default() }),
            image_ref: repo_digest.unwrap_or_else(|| image_id.clone()),
            reason: reason.to_owned(),
            message: crate::error::shortened(&view.state.error),
            labels,
            annotations,
            mounts: self.config.mounts.clone(),
            log_path: self.log_path.clone(),
            resources: Some(api::AppliedResources { linux: Some(resources) }),
            image_id,
            user: Some(api::AppliedUser { linux: Some(self.user.clone()) }),
        }
    }
}

/// In the CRI, a container is started only once, so a failed start ends it.
pub fn state(state: &StateView) -> ContainerState {
    match state.status {
        _ if state.alive() => ContainerState::Running,
        ContainerStatus::Created if state.error.is_empty() => ContainerState::Created,
        _ => ContainerState::Exited,
    }
}

/// Returns the exit code and the reason of a container that has exited.
fn outcome(view: &StateView) -> (i32, &'static str) {
    match view.exit_code {
        _ if state(view) != ContainerState::Exited => (0, ""),
        _ if view.status == ContainerStatus::Created => (START_ERROR, "StartError"),
        code if view.oom_killed => (code, "OOMKilled"),
        0 => (0, "Completed"),
        code => (code, "Error"),
    }
}

pub fn nanoseconds(time: Timestamp) -> i64 {
    i64::try_from(time.as_nanosecond()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_have_the_reasons_that_kubernetes_users_know() {
        let seen = |status, exit_code, oom_killed, error: &str| {
            let view =
                StateView { status, exit_code, oom_killed, error: error.into(), ..StateView::default() };
            (state(&view), outcome(&view))
        };
        use {ContainerState as Cri, ContainerStatus::*};
        assert_eq!(seen(Created, 0, false, ""), (Cri::Created, (0, "")));
        assert_eq!(seen(Created, 127, false, "not found"), (Cri::Exited, (128, "StartError")));
        assert_eq!(seen(Running, 0, true, ""), (Cri::Running, (0, "")));
        assert_eq!(seen(Exited, 0, false, ""), (Cri::Exited, (0, "Completed")));
        assert_eq!(seen(Exited, 3, false, ""), (Cri::Exited, (3, "Error")));
        assert_eq!(seen(Exited, 137, true, ""), (Cri::Exited, (137, "OOMKilled")));
    }
}
