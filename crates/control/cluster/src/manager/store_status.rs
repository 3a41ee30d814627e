//! RPCs with which managers ask each other which store they use and how much of the log they have replicated.
//! These RPCs work without a leader.

use super::Manager;
use crate::backend::LogProgress;
use crate::config::RemoteManager;
use crate::error::{Error, Result};
use crate::proto::Empty;
use crate::rpc::status::error_of;
use crate::store::store_dir::Description;
use futures_util::stream::{FuturesUnordered, Stream};
use gantry_model::node::{Node, NodeRole};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Timeout for a manager's status response.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// A manager's store and replication status.
#[derive(Clone, Serialize, Deserialize)]
pub struct StoreStatus {
    /// The store that the manager uses.
    pub store: Description,
    /// How up to date the manager's log is.
    pub knowledge: LogProgress,
    /// Whether the manager is the leader.
    pub leads: bool,
    /// The current store error, if any.
    pub trouble: Option<String>,
}

impl Manager {
    /// Returns this manager's store status.
    pub fn store_status(&self) -> StoreStatus {
        let store = &self.store;
        StoreStatus {
            store: store.description().clone(),
            knowledge: store.log_progress(),
            leads: store.leads(),
            trouble: store.stopped().or_else(|| store.problem()),
        }
    }

    /// Returns the store's members, plus managers that have not yet rejoined after a repair or restore.
    pub fn peers(&self) -> Vec<RemoteManager> {
        let (members, state) = (self.store.members(), self.store.read());
        let is_left_behind = |node: &&Arc<Node>| {
            node.spec.role == NodeRole::Manager && members.iter().all(|member| member.node_id != node.id)
        };
        let left_behind: Vec<_> = (state.nodes().iter().filter(is_left_behind))
            .filter_map(|node| {
                let addr = node.manager_status.as_ref()?.addr.clone();
                Some(RemoteManager { node_id: node.id.clone(), addr })
            })
            .collect();
        [members, left_behind].concat()
    }

    /// Queries `managers` concurrently and yields their statuses as they respond.
    pub fn store_statuses(
        &self,
        managers: impl IntoIterator<Item = RemoteManager>,
    ) -> impl Stream<Item = (RemoteManager, Result<StoreStatus>)> + Unpin {
        let ask = |other: RemoteManager| async move {
            let standing = self.store_status_of(&other).await;
            (other, standing)
        };
        managers.into_iter().map(ask).collect::<FuturesUnordered<_>>()
    }

    async fn store_status_of(&self, other: &RemoteManager) -> Result<StoreStatus> {
        if other.node_id == *self.store.id() {
            return Ok(self.store_status());
        }
        let mut client = self.control_of(other)?;
        let answer = tokio::time::timeout(STATUS_TIMEOUT, client.standing(Empty {})).await;
        let answer = answer.map_err(|_| Error::unavailable("timed out"))?.map_err(|s| error_of(&s).0)?;
        crate::json::from_slice(&answer.get_ref().data)
            .map_err(|e| Error::from_cause("decode the response", &e))
    }

    /// Formats a manager as `hostname (address)` for messages.
    pub fn name_of(&self, other: &RemoteManager) -> String {
        let state = self.store.read();
        let hostname = state.node(&other.node_id).map(|node| node.description.hostname.as_str());
        format!(
            "{} ({})",
            hostname.filter(|name| !name.is_empty()).unwrap_or(other.node_id.as_str()),
            other.addr
        )
    }
}
