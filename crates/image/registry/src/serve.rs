//! The registry's accept loop and background tasks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::{Listener, ListenerExt};
use gantry_model::error::chain;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::gc::GcReport;
use crate::replication::Sender;
use crate::{Registry, ServeOptions};

/// Read buffer size per connection in bytes. A push holds only a few such buffers in memory.
const READ_BUFFER_SIZE: usize = 64 << 10;
/// Interval between renewals of the bucket lease.
const LEASE_RENEW_INTERVAL: Duration = Duration::from_secs(20);

impl Registry {
    /// Serves requests and runs garbage collection and replication until `stop` is canceled. In-flight
    /// responses then have [`SHUTDOWN_TIMEOUT`](crate::SHUTDOWN_TIMEOUT) to finish.
    ///
    /// # Errors
    ///
    /// Fails if TLS is enabled and the listener's local address cannot be determined.
    pub async fn serve(
        self: &Arc<Self>,
        listener: TcpListener,
        front: ServeOptions,
        stop: CancellationToken,
    ) -> std::io::Result<()> {
        let router = self.router(Arc::new(front.access));
        let mut tasks = JoinSet::new();
        if !self.is_read_only {
            tasks.spawn(Arc::clone(self).collect_by_timer());
            tasks.spawn(Arc::clone(self).hold_storage());
            for outbox in &self.outboxes {
                tasks.spawn(Sender { registry: Arc::clone(self), outbox: Arc::clone(outbox) }.run());
            }
        }
        match front.tls {
            // Disable Nagle's algorithm: a body streamed from a bucket follows the headers separately and
            // must not wait for an ACK.
            None => serve_until(listener.tap_io(|stream| drop(stream.set_nodelay(true))), router, stop).await,
            Some(tls) => serve_until(tls.listen(listener)?, router, stop).await,
        }
        tasks.shutdown().await;
        if let Err(problem) = self.blocking(Registry::close).await {
            tracing::warn!(%problem, "failed to release the storage lease; the next registry to use this storage must wait for the lease to expire");
        }
        Ok(())
    }

    async fn hold_storage(self: Arc<Self>) {
        loop {
            tokio::time::sleep(LEASE_RENEW_INTERVAL).await;
            if let Err(problem) = self.blocking(|registry| registry.storage.hold()).await {
                tracing::warn!(problem = chain(&problem), "failed to renew the storage lease");
            }
        }
    }

    async fn collect_by_timer(self: Arc<Self>) {
        loop {
            // Sleep first to avoid competing with startup work.
            tokio::time::sleep(self.options.collect_every).await;
            match self.blocking(|registry| registry.collect(registry.options.blob_grace)).await {
                Ok(GcReport { manifests, blobs, bytes, uploads, .. }) => {
                    tracing::info!(manifests, blobs, bytes, uploads, "registry garbage collection finished");
                }
                Err(problem) => {
                    tracing::error!(error = chain(&problem), "registry garbage collection failed")
                }
            }
        }
    }
}

async fn serve_until(
    mut listener: impl Listener<Addr = SocketAddr>,
    router: axum::Router,
    stop: CancellationToken,
) {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().max_buf_size(READ_BUFFER_SIZE);
    let open = GracefulShutdown::new();
    while let Some((stream, peer)) = stop.run_until_cancelled(listener.accept()).await {
        let router = router.clone().layer(axum::Extension(peer.ip()));
        let connection = builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
        gantry_task::spawn(open.watch(connection.into_owned()));
    }
    drop(listener);
    open.shutdown().await;
}
