//! A worker's listener for streams from other nodes. A manager accepts them with its server, at the same address.

use super::Node;
use crate::executor::stream_handler;
use crate::rpc::listen::accept_streams;
use crate::rpc::socket::{Listener, ManagerAddr};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The task that accepts streams, while there is one. It ends with the node.
#[derive(Default)]
pub(super) struct StreamListener(Mutex<Option<(CancellationToken, JoinHandle<()>)>>);

impl StreamListener {
    /// Starts to listen, unless it already does. While the address is in use, managers relay the streams.
    pub async fn open(&self, node: &Node) {
        if self.0.lock().is_some() {
            return;
        }
        let Some(addr) = node.settings().listen.map(|addr| ManagerAddr::Network(addr.to_string())) else {
            return;
        };
        let Ok(listener) = Listener::bind(&addr).await else { return };
        let shared = &node.shared;
        let (stop, handler) = (shared.stop.child_token(), stream_handler(&shared.config.executor));
        let accepting = accept_streams(listener, shared.credentials.clone(), handler, stop.clone());
        *self.0.lock() = Some((stop, shared.tasks.spawn(gantry_task::boxed(accepting))));
    }

    /// Returns when the address is free. Open streams continue.
    pub async fn close(&self) {
        let Some((stop, task)) = self.0.lock().take() else { return };
        stop.cancel();
        drop(task.await);
    }
}
