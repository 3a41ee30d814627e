//! A worker's listener for streams from other nodes. On managers, the RPC server accepts these streams at the
//! same address.

use super::Node;
use crate::executor::stream_handler;
use crate::rpc::listen::accept_streams;
use crate::rpc::socket::{Listener, ManagerAddr};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Handle to the stream accept task, if running. The task stops with the node.
#[derive(Default)]
pub(super) struct StreamListener(Mutex<Option<(CancellationToken, JoinHandle<()>)>>);

impl StreamListener {
    /// Starts listening for streams from other nodes, unless the listener is already running. If the address
    /// cannot be bound, other nodes can still open streams through a manager's relay.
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

    /// Stops listening and waits for the address to be released. Open streams are unaffected.
    pub async fn close(&self) {
        let Some((stop, task)) = self.0.lock().take() else { return };
        stop.cancel();
        drop(task.await);
    }
}
