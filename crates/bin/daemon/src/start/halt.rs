//! `gantry daemon --halt`: stops all containers before the host shuts down or Gantry is uninstalled.
//!
//! It runs after the daemon has exited and opens only the engine, so no client, restart policy or cluster can
//! start containers in the meantime. The next daemon applies restart policies as it does after a reboot.

use super::parts::open_engine;
use super::{StartError, blocking, configs, on_threads};
use crate::settings::Settings;
use futures_util::future::join_all;
use gantry_compose::application::{LABEL_NEEDS, LABEL_PROJECT, LABEL_SERVICE};
use gantry_engine::{ContainerView, Containers, Engine, EngineConfig};
use gantry_model::container::{ContainerStatus, NetworkMode};
use gantry_model::error::chain;

/// Stops all containers and tears down their networks.
///
/// # Errors
///
/// Fails if a daemon still holds the data directory, the rootless namespaces or the engine cannot be opened,
/// a container does not stop, or the networks cannot be torn down.
pub fn run(settings: Settings) -> Result<(), StartError> {
    if let Some(dir) = settings.rootless() {
        dir.enter()?;
    }
    on_threads(async {
        let _lock = super::format::claim(&settings.data_root)?;
        let config = EngineConfig { restarts: false, ..configs::engine_config(&settings, "")? };
        let (images, networks, engine) =
            open_engine(&settings, config, configs::network_config(&settings)?).await?;
        let left = stop_all(&engine).await
            + gantry_cri::stop_pods(engine.clone(), images, settings.cri.cni()).await?;
        engine.plugins.halt().await;
        engine.close().await;
        if left > 0 {
            return Err(StartError::Halt(left));
        }
        blocking("tearing down the networks", move || networks.take_down())
            .await?
            .map_err(StartError::Networks)?;
        settings.rootless().iter().for_each(crate::rootless::PauseDir::stop_pause_process);
        Ok(())
    })
}

/// Stops containers in reverse dependency order and returns how many failed to stop.
async fn stop_all(engine: &Engine) -> usize {
    let (containers, pods) = (&engine.containers, &engine.pods.containers);
    let (left, of_pods) = tokio::join!(stop(containers), stop(pods));
    left + of_pods
}

async fn stop(containers: &Containers) -> usize {
    let mut running = containers.list();
    running.retain(|view| matches!(view.state.status, ContainerStatus::Running | ContainerStatus::Paused));
    let stop = async |view: &ContainerView| {
        let stopped = containers.halt(view.id.as_str()).await;
        match &stopped {
            Ok(()) => tracing::info!(container = view.name, "stopped"),
            Err(error) => {
                tracing::error!(container = view.name, error = chain(error), "failed to stop a container")
            }
        }
        stopped.is_err()
    };
    let mut left = 0;
    for wave in waves(running.iter().collect(), needs) {
        left += join_all(wave.into_iter().map(&stop)).await.into_iter().filter(|failed| *failed).count();
    }
    left
}

/// Returns whether `one` depends on `other` through Compose's `depends_on`, a link or a shared network
/// namespace. Pause containers, which have no image, are needed by all other containers of pods.
fn needs(one: &ContainerView, other: &ContainerView) -> bool {
    let (own, others) = (&one.spec.program.labels, &other.spec.program.labels);
    let is_service = |need: &str| need.split(':').next() == others.get(LABEL_SERVICE).map(String::as_str);
    let is_other = |name: &str| name.trim_start_matches('/') == other.name || name == other.id.as_str();
    own.get(LABEL_NEEDS).is_some_and(|all| {
        own.get(LABEL_PROJECT) == others.get(LABEL_PROJECT) && all.split(',').any(is_service)
    }) || one.image_id.is_some() && other.image_id.is_none()
        || one.spec.links.iter().any(|link| is_other(&link.container))
        || matches!(&one.spec.network, NetworkMode::Container(name) if is_other(name))
}

/// Groups items into batches, in the order in which the batches must be stopped. Each item is stopped before
/// the items that it depends on. Items in a dependency cycle are placed in the last batch.
fn waves<T: Copy>(mut left: Vec<T>, needs: impl Fn(T, T) -> bool) -> Vec<Vec<T>> {
    let mut waves = Vec::new();
    while !left.is_empty() {
        let (needed, free): (Vec<T>, Vec<T>) =
            left.iter().partition(|one| left.iter().any(|other| needs(*other, **one)));
        if free.is_empty() {
            waves.push(needed);
            break;
        }
        waves.push(free);
        left = needed;
    }
    waves
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_needed_is_stopped_later_and_a_circle_at_once() {
        let edges = [("proxy", "web"), ("web", "db"), ("web", "a"), ("a", "b"), ("b", "a")];
        let all = vec!["db", "web", "alone", "proxy", "a", "b"];
        let order = waves(all, |one, other| edges.contains(&(one, other)));
        assert_eq!(order, [vec!["alone", "proxy"], vec!["web"], vec!["db"], vec!["a", "b"]]);
    }
}
