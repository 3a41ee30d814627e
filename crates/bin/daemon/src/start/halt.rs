//! `gantry daemon --halt`: stops all containers, because the machine goes down or Gantry is removed.
//!
//! It runs when the daemon has ended, and opens only the engine. So no client, no restart policy and no cluster starts
//! anything meanwhile. The next daemon starts containers by their policies, as after any reboot.

use super::parts::open_engine;
use super::{StartError, blocking, configs, on_threads};
use crate::lock::DataLock;
use crate::settings::Settings;
use futures_util::future::join_all;
use gantry_compose::application::{LABEL_NEEDS, LABEL_PROJECT, LABEL_SERVICE};
use gantry_engine::{ContainerView, Engine, EngineConfig};
use gantry_model::container::{ContainerStatus, NetworkMode};
use gantry_model::error::chain;

/// Stops the containers, and takes their networks out of the kernel.
pub fn run(settings: Settings) -> Result<(), StartError> {
    if let Some(dir) = settings.rootless() {
        dir.enter()?;
    }
    on_threads(async {
        let _lock = DataLock::claim(&settings.data_root)?;
        super::format::claim(&settings.data_root)?;
        let config = EngineConfig { restarts: false, ..configs::engine_config(&settings, "")? };
        let (_, networks, engine) =
            open_engine(&settings, config, configs::network_config(&settings)?).await?;
        let left = stop_all(&engine).await;
        engine.plugins.halt().await;
        engine.close().await;
        if left > 0 {
            return Err(StartError::Halt(left));
        }
        blocking("taking the networks down", move || networks.take_down())
            .await?
            .map_err(StartError::Networks)?;
        settings.rootless().iter().for_each(crate::rootless::PauseDir::stop_pause_process);
        Ok(())
    })
}

/// Returns how many containers did not end.
async fn stop_all(engine: &Engine) -> usize {
    let mut running = engine.containers.list();
    running.retain(|view| matches!(view.state.status, ContainerStatus::Running | ContainerStatus::Paused));
    let stop = async |view: &ContainerView| {
        let stopped = engine.containers.halt(view.id.as_str()).await;
        match &stopped {
            Ok(()) => tracing::info!(container = view.name, "stopped"),
            Err(error) => tracing::error!(container = view.name, error = chain(error), "stop a container"),
        }
        stopped.is_err()
    };
    let mut left = 0;
    for wave in waves(running.iter().collect(), needs) {
        left += join_all(wave.into_iter().map(&stop)).await.into_iter().filter(|failed| *failed).count();
    }
    left
}

/// Whether one container needs another: by Compose's `depends_on`, by a link, or because it uses its network.
fn needs(one: &ContainerView, other: &ContainerView) -> bool {
    let (own, others) = (&one.spec.program.labels, &other.spec.program.labels);
    let is_service = |need: &str| need.split(':').next() == others.get(LABEL_SERVICE).map(String::as_str);
    let is_other = |name: &str| name.trim_start_matches('/') == other.name || name == other.id.as_str();
    own.get(LABEL_NEEDS).is_some_and(|all| {
        own.get(LABEL_PROJECT) == others.get(LABEL_PROJECT) && all.split(',').any(is_service)
    }) || one.spec.links.iter().any(|link| is_other(&link.container))
        || matches!(&one.spec.network, NetworkMode::Container(name) if is_other(name))
}

/// Groups that are stopped one after the other. Nobody is stopped while another needs it, unless they need each other.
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
