//! Managers tell each other which store they have, and how much of it. That needs no leader.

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

/// How long a manager may take to answer.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Where a manager stands.
#[derive(Clone, Serialize, Deserialize)]
pub struct StoreStatus {
    /// Its store.
    pub store: Description,
    /// How much it knows of it.
    pub knowledge: LogProgress,
    /// Whether it leads.
    pub leads: bool,
    /// What is wrong with its store.
    pub trouble: Option<String>,
}

impl Manager {
    /// Where this manager stands.
    pub fn store_status(&self) -> StoreStatus {
        let store = &self.store;
        StoreStatus {
            store: store.description().clone(),
            knowledge: store.log_progress(),
            leads: store.leads(),
            trouble: store.stopped().or_else(|| store.problem()),
        }
    }

    /// The store's members, and the managers that were members before a repair or a restore and have not followed yet.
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

    /// Where these managers stand, in the order of their answers.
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
        let answer =
            answer.map_err(|_| Error::unavailable("no answer in time"))?.map_err(|s| error_of(&s).0)?;
        crate::json::from_slice(&answer.get_ref().data).map_err(|e| Error::from_cause("read the answer", &e))
    }

    /// How people know a manager: its host's name and its address.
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
