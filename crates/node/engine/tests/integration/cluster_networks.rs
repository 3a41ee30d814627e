//! Tests for cluster networks, where the engine requests an attachment on every start. Requires root.

use crate::harness::{self, command, on_node, refused, until};
use gantry_api::config::{HostConfig, RestartPolicy};
use gantry_engine::error::Cause;
use gantry_engine::*;
use gantry_model::container::{ContainerStatus, StopTimeout};
use gantry_model::endpoint::EndpointSpec;
use gantry_model::id::{ContainerId, NetworkId};
use gantry_model::network::{Ipam, IpamConfig, NetworkSpec};
use std::sync::{Arc, Mutex};

/// A fake cluster agent that registers the network "far" on the node and assigns an address.
struct Cluster {
    networks: Arc<gantry_network::Networks>,
    log: Mutex<Vec<String>>,
}

impl NetworkSource for Cluster {
    fn attach<'a>(
        &'a self,
        network: &'a str,
        _container: &'a ContainerId,
        _team: &'a str,
        names: Vec<String>,
        _wanted: &'a EndpointSpec,
    ) -> BoxFuture<'a, std::result::Result<Option<ClusterAttachment>, Cause>> {
        Box::pin(async move {
            self.log
                .lock()
                .unwrap()
                .push(format!("attach {network} {}", names.contains(&"alias".to_owned())));
            if network != "far" {
                return Ok(None);
            }
            let config = IpamConfig { subnet: "10.99.0.0/24".into(), ..IpamConfig::default() };
            let ipam = Ipam { config: vec![config], ..Ipam::default() };
            let spec = NetworkSpec { name: "far".into(), ipam, ..NetworkSpec::default() };
            let made = self.networks.create(spec)?;
            Ok(Some(ClusterAttachment {
                network_id: made.id,
                addresses: vec!["10.99.0.77".parse().unwrap()],
            }))
        })
    }

    fn rename<'a>(
        &'a self,
        network_id: &'a NetworkId,
        _container: &'a ContainerId,
        _team: &'a str,
        names: Vec<String>,
    ) -> BoxFuture<'a, std::result::Result<(), Cause>> {
        Box::pin(async move {
            self.log.lock().unwrap().push(format!("rename {} {}", !network_id.is_empty(), names[0]));
            Ok(())
        })
    }

    fn detach<'a>(&'a self, network_id: &'a NetworkId, _container: &'a ContainerId) -> BoxFuture<'a, ()> {
        Box::pin(async move { self.log.lock().unwrap().push(format!("detach {}", !network_id.is_empty())) })
    }
}

fn far() -> HostConfig {
    HostConfig { network_mode: "far".into(), ..HostConfig::default() }
}

#[test]
fn a_place_in_a_network_of_the_cluster_is_asked_for_and_given_back() {
    on_node(|node| async move {
        let mut config = command(&["sleep", "1000"]);
        config.hostname = "alias".into();
        let id = node.create("member", config, far()).await;
        let (kind, text) = refused(node.engine.containers.start(&id).await);
        assert_eq!((kind, text.as_str()), (ErrorKind::NotFound, "network far not found"));
        let cluster = Arc::new(Cluster { networks: Arc::clone(&node.networks), log: Mutex::default() });
        node.engine.sandboxes.set_source(Arc::clone(&cluster) as Arc<dyn NetworkSource>);
        node.engine.containers.start(&id).await.unwrap();
        let networks = node.engine.containers.get(&id).unwrap().network.networks;
        assert_eq!(networks.keys().collect::<Vec<_>>(), ["far"]);
        assert_eq!(networks["far"].endpoint.as_ref().unwrap().ips().next(), "10.99.0.77".parse().ok());
        // Drop the network, as a real node does when its last container leaves.
        node.engine
            .containers
            .stop(&id, None, Some(StopTimeout::After(std::time::Duration::ZERO)))
            .await
            .unwrap();
        node.networks.remove("far").unwrap();
        node.engine.containers.rename(&id, "other").await.unwrap();
        node.engine.containers.remove(&id, RemoveOptions::default()).await.unwrap();
        assert_eq!(*cluster.log.lock().unwrap(), ["attach far true", "rename true other", "detach true"]);
        node
    });
}

#[test]
fn a_container_whose_network_comes_late_is_started_by_its_policy() {
    on_node(|node| async move {
        let mut host = far();
        host.restart_policy = RestartPolicy { name: "always".into(), maximum_retry_count: 0 };
        let cluster = |node: &harness::Node| {
            Arc::new(Cluster { networks: Arc::clone(&node.networks), log: Mutex::default() })
                as Arc<dyn NetworkSource>
        };
        node.engine.sandboxes.set_source(cluster(&node));
        let id = node.run("late", command(&["sleep", "1000"]), host).await;
        node.engine
            .containers
            .stop(&id, None, Some(StopTimeout::After(std::time::Duration::ZERO)))
            .await
            .unwrap();
        node.networks.remove("far").unwrap();
        // The restart policy "always" starts the container when the engine opens, but there is no source yet.
        let node = node.reopen().await;
        until("failed attempts", || node.engine.containers.get(&id).unwrap().restart_count > 1).await;
        assert_eq!(node.engine.containers.get(&id).unwrap().state.status, ContainerStatus::Restarting);
        // The engine now requests the network by ID, but the fake agent only knows its name.
        let known = node.engine.containers.get(&id).unwrap().network.networks["far"].network_id.clone();
        assert!(!known.is_empty());
        node.engine.sandboxes.set_source(Arc::new(ById(cluster(&node))));
        until("the start", || {
            node.engine.containers.get(&id).unwrap().state.status == ContainerStatus::Running
        })
        .await;
        node
    });
}

/// Resolves every network ID to "far".
struct ById(Arc<dyn NetworkSource>);

impl NetworkSource for ById {
    fn attach<'a>(
        &'a self,
        _network: &'a str,
        container: &'a ContainerId,
        team: &'a str,
        names: Vec<String>,
        wanted: &'a EndpointSpec,
    ) -> BoxFuture<'a, std::result::Result<Option<ClusterAttachment>, Cause>> {
        self.0.attach("far", container, team, names, wanted)
    }

    fn rename<'a>(
        &'a self,
        network_id: &'a NetworkId,
        container: &'a ContainerId,
        team: &'a str,
        names: Vec<String>,
    ) -> BoxFuture<'a, std::result::Result<(), Cause>> {
        self.0.rename(network_id, container, team, names)
    }

    fn detach<'a>(&'a self, network_id: &'a NetworkId, container: &'a ContainerId) -> BoxFuture<'a, ()> {
        self.0.detach(network_id, container)
    }
}
