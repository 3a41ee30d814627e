//! Support for metrics plugins. The daemon serves the node's metrics at `/run/docker/metrics.sock` inside
//! each plugin, and then notifies the plugin to start collecting.

use crate::Monitor;
use gantry_model::error::chain;
use gantry_plugin::{EmptyResponse, Kind, Managed};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Serves metrics to every running metrics plugin until `stop` is canceled.
pub async fn serve(monitor: Arc<Monitor>, stop: CancellationToken) {
    let plugins = &monitor.engine.config().plugins;
    let (mut changes, mut served) = (plugins.changes(), BTreeMap::new());
    loop {
        let running = plugins.enabled(Kind::Metrics).into_iter().filter(|it| it.pid != Some(0));
        let mut before = std::mem::take(&mut served);
        for plugin in running {
            let key = (plugin.name.clone(), plugin.pid);
            let begin =
                || AbortOnDropHandle::new(gantry_task::spawn(serve_one(Arc::clone(&monitor), plugin)));
            let task = before.remove(&key).unwrap_or_else(begin);
            served.insert(key, task);
        }
        drop(before);
        if !matches!(stop.run_until_cancelled(changes.changed()).await, Some(Ok(()))) {
            return;
        }
    }
}

async fn serve_one(monitor: Arc<Monitor>, plugin: Managed) {
    let start = async {
        let found = monitor.engine.config().plugins.find(Kind::Metrics, &plugin.name).await?;
        found.call::<EmptyResponse>("MetricsCollector.StartMetrics", &()).await
    };
    let start = async {
        if let Err(error) = start.await {
            tracing::warn!(error = chain(&error), "failed to start a plugin's metrics collection");
        }
    };
    let serve = async {
        if let Err(error) =
            async { axum::serve(listen(&plugin)?, super::router(Arc::clone(&monitor))).await }.await
        {
            tracing::warn!(plugin = plugin.name, %error, "failed to serve metrics to a plugin");
        }
    };
    // Poll `serve` first, so that the socket is bound before the plugin is notified.
    tokio::join!(biased; serve, start);
}

fn listen(plugin: &Managed) -> std::io::Result<tokio::net::UnixListener> {
    let path = plugin.shared.join("metrics.sock");
    let _of_the_last_daemon = std::fs::remove_file(&path);
    let listener = tokio::net::UnixListener::bind(&path)?;
    std::os::unix::fs::lchown(&path, Some(plugin.user), None)?;
    Ok(listener)
}
