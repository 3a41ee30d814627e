//! Serves Kubernetes' CRI, either alone (`gantry cri`) or beside Docker's API.

use super::parts::open_engine;
use super::{SHUTDOWN_GRACE_PERIOD, StartError, blocking, configs, file, on_threads};
use crate::settings::Settings;
use crate::systemd::ServiceManager;
use gantry_api_server::Daemon;
use gantry_cri::{NeededImages, Node, Server};
use std::path::Path;
use std::sync::Arc;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Opens the CRI of a daemon, if it has a socket.
pub(super) async fn beside(settings: &Settings, daemon: &Daemon) -> Result<Option<Server>, StartError> {
    if settings.cri.cri_socket.is_none() {
        let count = daemon.engine.pods.containers.counts().containers;
        if count > 0 {
            tracing::warn!(
                count,
                "this node has containers of Kubernetes pods. To manage or remove them, set --cri-socket"
            );
        }
        return Ok(None);
    }
    let cluster = daemon.cluster.clone();
    let needed: NeededImages = Arc::new(move |names| {
        let cluster = cluster.clone();
        Box::pin(async move { Some(cluster.users_of(&names).await.ok()?.into_keys().collect()) })
    });
    let node = Node {
        engine: daemon.engine.clone(),
        images: Arc::clone(&daemon.images),
        registries: Arc::clone(daemon.puller.registries()),
        needed_images: Some(needed),
    };
    Ok(Some(Server::open(settings.cri.config(), node).await?))
}

/// Serves only the CRI, until SIGTERM or SIGINT. Pods keep running afterward.
///
/// # Errors
///
/// Fails if the settings are invalid, the data directory is locked or has an unsupported format, the engine
/// or the pods cannot be loaded, or a socket cannot be bound.
pub fn run(settings: Settings) -> Result<(), StartError> {
    let root = Path::new("/sys/fs/cgroup");
    super::nested::vacate_root_cgroup(root).map_err(file("move the processes out of the cgroup", root))?;
    on_threads(async {
        settings.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        let _lock = super::format::claim(&settings.data_root)?;
        std::fs::create_dir_all(&settings.run_root)
            .map_err(file("create the runtime directory", &settings.run_root))?;
        let listen = |kind| {
            signal(kind).map_err(|source| StartError::System { operation: "listen for signals", source })
        };
        let (mut term, mut interrupt) = (listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?);
        // As in the daemon, SIGHUP does not end the process.
        let _hangup = listen(SignalKind::hangup())?;
        let mut network_config = configs::network_config(&settings)?;
        network_config.default_bridge.is_off = true;
        let (images, networks, engine) =
            open_engine(&settings, configs::engine_config(&settings, "")?, network_config).await?;
        let registries = Arc::new(settings.registries.registries()?);
        let (config, stop) = (settings.cri.config(), CancellationToken::new());
        let node = Node { engine: engine.clone(), images, registries, needed_images: None };
        let served = gantry_task::spawn(Server::open(config.clone(), node).await?.serve(stop.clone()));
        gantry_task::spawn(crate::memory::release_when_idle(stop.clone()));
        tracing::info!(version = env!("CARGO_PKG_VERSION"), socket = %config.socket.display(), "the CRI is ready");
        ServiceManager::of_this_process().notify("READY=1");
        tokio::select! {
            _ = term.recv() => {}
            _ = interrupt.recv() => {}
        }
        stop.cancel();
        if tokio::time::timeout(SHUTDOWN_GRACE_PERIOD, served).await.is_err() {
            tracing::debug!("grace period expired; aborting in-flight requests");
        }
        engine.close().await;
        blocking("closing the networks", move || networks.shutdown()).await
    })
}
