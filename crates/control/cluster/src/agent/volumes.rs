//! Reports this node's volume inventory to the managers, and asks the managers whether a volume or image is
//! safe to remove.

use super::{Agent, ConnectionState};
use crate::error::{Error, Result};
use crate::proto::Payload;
use crate::proto::dispatcher_client::DispatcherClient;
use crate::proto::images_client::ImagesClient;
use crate::rpc::dial::MAX_MESSAGE_BYTES;
use gantry_planner::usage::{Descriptions, Scope};
use gantry_planner::volume::Elsewhere;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Timeout for requests to the managers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the creation of a local volume waits for the leader to check its name.
const NAME_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval for checking whether the volume inventory has changed.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// What a node has learned about the volumes that a request names.
#[derive(Debug, Default)]
pub struct VolumeLocations {
    /// The volumes whose data is not on this node, by name.
    pub elsewhere: BTreeMap<String, Elsewhere>,
    /// Whether no manager has answered, so that `elsewhere` may be incomplete.
    pub is_partial: bool,
}

/// Reports volume inventory changes to the managers for the duration of a session.
pub(super) async fn report_changes(agent: &Agent) -> Result<()> {
    // The managers may have lost the last report, for example in a restore.
    *agent.shared.reported_volumes.lock().await = None;
    loop {
        // The next round repeats a failed report, so a failure need not end the session.
        if let Err(error) = agent.report_volumes().await {
            tracing::debug!(%error, "failed to report this node's volumes");
        }
        tokio::time::sleep(REPORT_INTERVAL).await;
    }
}

pub(super) fn payload(value: &impl Serialize) -> Result<Payload> {
    let data = serde_json::to_vec(value).map_err(|error| Error::from_cause("encode a request", &error))?;
    Ok(Payload { data })
}

pub(super) async fn in_time<T>(call: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(REQUEST_TIMEOUT, call)
        .await
        .map_err(|_| Error::unavailable("timed out waiting for a manager"))?
}

fn users(reply: &Payload) -> Result<Descriptions> {
    crate::json::from_slice(&reply.data)
        .map_err(|error| Error::from_cause("decode the manager's response", &error))
}

impl Agent {
    /// Sends the volume inventory and the claims of standalone containers to the managers, if they have
    /// changed since the last report.
    pub(crate) async fn report_volumes(&self) -> Result<()> {
        // Hold the lock so that inventories are delivered in order.
        let mut reported = self.shared.reported_volumes.lock().await;
        let executor = &self.shared.config.executor;
        let volumes = (executor.volumes().await, executor.volume_sizes().await, executor.claims());
        if reported.as_ref() == Some(&volumes) {
            return Ok(());
        }
        // If the call fails, it is unknown whether the managers have the old or the new inventory.
        *reported = None;
        let request = payload(&volumes)?;
        in_time(self.calls().call(|channel| {
            let request = request.clone();
            async move { DispatcherClient::new(channel).report_volumes(request).await }
        }))
        .await?;
        *reported = Some(volumes);
        Ok(())
    }

    pub(crate) async fn release_volumes(
        &self,
        names: &BTreeSet<String>,
        scope: Scope,
    ) -> Result<Descriptions> {
        let request = payload(&(names, scope))?;
        let reply = self.calls().call(|channel| {
            let request = request.clone();
            let mut client = DispatcherClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
            async move { client.release_volumes(request).await }
        });
        users(in_time(reply).await?.get_ref())
    }

    /// Asks the leader which of `names` are elsewhere. If it does not answer at once, only the cluster
    /// volumes in this node's assignment are known.
    pub(crate) async fn find_volumes(&self, names: &[String]) -> VolumeLocations {
        let ask = async {
            let request = payload(&names).ok()?;
            let reply = self.calls().call(|channel| {
                let request = request.clone();
                async move { DispatcherClient::new(channel).find_volumes(request).await }
            });
            crate::json::from_slice(&reply.await.ok()?.get_ref().data).ok()
        };
        let is_connected = *self.shared.link.borrow() == ConnectionState::Up;
        if is_connected && let Ok(Some(elsewhere)) = tokio::time::timeout(NAME_TIMEOUT, ask).await {
            return VolumeLocations { elsewhere, is_partial: false };
        }
        let received = self.shared.assignment.borrow().clone();
        let claims =
            received.iter().flat_map(|it| &it.assignment.tasks).flat_map(|task| &task.cluster_volumes);
        let due = received.iter().flat_map(|it| &it.assignment.csi_operations).map(|it| &it.volume);
        let known = claims.map(|claim| &claim.name).chain(due).filter(|name| names.contains(*name));
        let elsewhere = known.map(|name| (name.clone(), Elsewhere::Cluster)).collect();
        VolumeLocations { elsewhere, is_partial: true }
    }

    pub(crate) async fn users(&self, names: &BTreeSet<String>) -> Result<Descriptions> {
        let request = payload(names)?;
        let reply = self.calls().call(|channel| {
            let request = request.clone();
            let mut client = ImagesClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
            async move { client.needed(request).await }
        });
        users(in_time(reply).await?.get_ref())
    }

    pub(crate) fn node_id(&self) -> &gantry_model::id::NodeId {
        &self.shared.config.node_id
    }
}
