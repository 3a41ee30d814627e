//! Attaches standalone containers to cluster networks (`docker run --network OVERLAY`).
//!
//! The engine obtains attachments from the cluster through this module. A container keeps its attachment
//! until it disconnects or is removed. Attachments are part of the node's assignment and survive daemon
//! restarts. Unused ones are released periodically.

use gantry_cluster::{AttachRequest, Attachment, Cluster, ErrorKind};
use gantry_engine::error::Cause;
use gantry_engine::{BoxFuture, ClusterAttachment, Engine, NetworkSource};
use gantry_model::endpoint::EndpointSpec;
use gantry_model::id::{ContainerId, NetworkId, TaskId};
use gantry_model::overlay::{IpFamily, Subnet};
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashSet;
use std::net::IpAddr;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often to look for unused attachments.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(5);

/// Requests attachments from the cluster.
pub struct ClusterNetworks {
    cluster: Cluster,
    /// Released attachments that may briefly remain in the node's assignment.
    given_back: Mutex<HashSet<TaskId>>,
}

impl ClusterNetworks {
    /// Creates a network source backed by `cluster`.
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster, given_back: Mutex::default() }
    }

    fn given_back(&self) -> MutexGuard<'_, HashSet<TaskId>> {
        self.given_back.lock()
    }

    /// Returns the container's existing attachment to one of `networks`.
    fn held(&self, container: &ContainerId, networks: &[&str]) -> Option<Attachment> {
        // Outside a cluster there are no attachments.
        let places = self.cluster.attachments().unwrap_or_default();
        let mut given_back = self.given_back();
        given_back.retain(|task| places.iter().any(|place| place.task == *task));
        places.into_iter().find(|place| {
            !given_back.contains(&place.task)
                && place.container_id.as_str() == container.as_str()
                && networks.iter().any(|n| *n == place.network_id.as_str() || *n == place.network_name)
        })
    }

    async fn ask(
        &self,
        network: &str,
        container: &ContainerId,
        team: &str,
        names: Vec<String>,
        wanted: &EndpointSpec,
    ) -> Result<Option<ClusterAttachment>, Cause> {
        let held = self.held(container, &[network]);
        if let Some(place) = held.as_ref().filter(|place| place.names == names) {
            return Ok(Some(given(place)));
        }
        let asked = |family| wanted.addresses.iter().find(|ip| IpFamily::from_address(**ip) == family);
        let text = |ip: Option<&IpAddr>| ip.map(ToString::to_string).unwrap_or_default();
        let request = AttachRequest {
            network: network.to_owned(),
            container_id: container.into(),
            names,
            team: team.to_owned(),
            address: text(asked(IpFamily::V4)),
            ipv6_address: text(asked(IpFamily::V6)),
            ..AttachRequest::default()
        };
        match self.cluster.attach_network(request).await {
            Ok(place) => {
                // If an earlier release failed, the container reuses that attachment.
                self.given_back().remove(&place.task);
                Ok(Some(given(&place)))
            }
            // The container was renamed while stopped. Its attachment is still valid, and the next request
            // updates the name.
            Err(_) if let Some(place) = held => Ok(Some(given(&place))),
            Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::NotInSwarm) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

fn given(place: &Attachment) -> ClusterAttachment {
    let addresses = place.addresses.iter().filter_map(|cidr| Subnet::parse(cidr).ok());
    ClusterAttachment {
        network_id: place.network_id.clone(),
        addresses: addresses.map(Subnet::address).collect(),
    }
}

impl NetworkSource for ClusterNetworks {
    fn attach<'a>(
        &'a self,
        network: &'a str,
        container: &'a ContainerId,
        team: &'a str,
        names: Vec<String>,
        wanted: &'a EndpointSpec,
    ) -> BoxFuture<'a, Result<Option<ClusterAttachment>, Cause>> {
        Box::pin(self.ask(network, container, team, names, wanted))
    }

    fn rename<'a>(
        &'a self,
        network_id: &'a NetworkId,
        container: &'a ContainerId,
        team: &'a str,
        names: Vec<String>,
    ) -> BoxFuture<'a, Result<(), Cause>> {
        Box::pin(async move {
            if self.held(container, &[network_id.as_str()]).is_none() {
                return Ok(());
            }
            let (network, container_id) = (network_id.to_string(), container.into());
            let request = AttachRequest {
                network,
                container_id,
                names,
                team: team.to_owned(),
                ..AttachRequest::default()
            };
            self.cluster.attach_network(request).await.map(drop).map_err(Cause::from)
        })
    }

    fn detach<'a>(&'a self, network_id: &'a NetworkId, container: &'a ContainerId) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(place) = self.held(container, &[network_id.as_str()]) else { return };
            self.given_back().insert(place.task.clone());
            if let Err(error) = self.cluster.detach_network(&place.task).await {
                tracing::warn!(container = container.short(), %network_id, %error, "failed to release a cluster network attachment; retrying later");
            }
        })
    }
}

/// Periodically releases network attachments whose containers no longer use them. An attachment can be left
/// behind if, for example, its container is removed during a leader outage or a daemon crash.
pub async fn release_unused(cluster: Cluster, engine: Engine, stop: CancellationToken) {
    let mut suspects = UnusedCandidates::default();
    while tokio::time::timeout(CLEANUP_INTERVAL, stop.cancelled()).await.is_err() {
        let places = cluster.attachments().unwrap_or_default();
        let unused = places.into_iter().filter(|place| !in_use(&engine, place));
        for task in suspects.again(unused.map(|place| place.task).collect()) {
            match cluster.detach_network(&task).await {
                Ok(()) => {
                    tracing::info!(%task, "released an unused cluster network attachment")
                }
                Err(error) => {
                    tracing::debug!(%task, %error, "failed to release a cluster network attachment")
                }
            }
        }
    }
}

fn in_use(engine: &Engine, place: &Attachment) -> bool {
    let Ok(container) = engine.containers.get(place.container_id.as_str()) else { return false };
    let mut networks = container.network.networks.iter();
    networks.any(|(name, e)| *name == place.network_name || e.network_id == place.network_id)
}

/// Attachments that were unused at the last check. An attachment is released only if two consecutive checks
/// find it unused. One check is not enough, because a new attachment looks unused until the engine has
/// updated the container's record.
#[derive(Debug, Default)]
struct UnusedCandidates(HashSet<TaskId>);

impl UnusedCandidates {
    /// Records `unused` and returns the attachments that were also unused at the previous check.
    fn again(&mut self, unused: HashSet<TaskId>) -> Vec<TaskId> {
        let known = std::mem::replace(&mut self.0, unused);
        self.0.intersection(&known).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::id::ReportedContainerId;

    #[test]
    fn a_place_has_its_addresses_without_their_prefixes() {
        let place = Attachment {
            task: TaskId::parse("t").unwrap(),
            network_id: NetworkId::parse("net1").unwrap(),
            network_name: "front".into(),
            container_id: ReportedContainerId::parse("c").unwrap(),
            addresses: vec!["10.0.1.7/24".into(), "fd00::7/64".into()],
            names: Vec::new(),
        };
        let addresses = ["10.0.1.7", "fd00::7"].map(|ip| ip.parse().unwrap()).to_vec();
        assert_eq!(
            given(&place),
            ClusterAttachment { network_id: NetworkId::parse("net1").unwrap(), addresses }
        );
    }

    #[test]
    fn a_place_is_given_back_when_it_is_unused_twice() {
        let set = |ids: &[&str]| ids.iter().map(|id| TaskId::parse(id).unwrap()).collect::<HashSet<_>>();
        let mut suspects = UnusedCandidates::default();
        assert_eq!(suspects.again(set(&["joining", "gone"])), []);
        assert_eq!(suspects.again(set(&["gone", "new"])), [TaskId::parse("gone").unwrap()]);
        assert_eq!(suspects.again(set(&["joining"])), []);
    }
}
