//! Admission and the planner together, on a cluster in memory.

mod forbidden;
mod noninterference;

use super::local::{Defaults, LocalNode};
use crate::sockets::Sockets;
use crate::{AuditEvent, Principal, Source};
use gantry_http_server::ApiError;
use gantry_model::id::{ClusterId, ConfigId, NodeId, SecretId};
use gantry_model::network::NetworkSpec;
use gantry_model::node::{Node, NodeState};
use gantry_model::secret::{Config, DataSpec, Secret};
use gantry_model::service::ServiceSpec;
use gantry_model::task::{TaskState, TaskStatus};
use gantry_planner::validate::{self, ValidationError};
use gantry_planner::write::{self, Target};
use gantry_planner::{Change, ClusterNetwork, ClusterRecord, Ids, Object, Planner, State, init};
use gantry_rbac::record::{Entry, Record, Team, User};
use gantry_rbac::{Identity, Kind, Labels, Policy};
use jiff::{SignedDuration, Timestamp};
use std::sync::Arc;

/// A node without images or volumes.
struct EmptyNode(Sockets);

impl LocalNode for EmptyNode {
    fn defaults(&self) -> Defaults<'_> {
        Defaults { hides_cgroups: true, ..Defaults::default() }
    }

    fn sockets(&self) -> &Sockets {
        &self.0
    }

    fn image(&self, _: &str) -> Option<gantry_images::Image> {
        None
    }

    fn volume_labels(&self, _: &str, _: Option<&State>) -> Option<Labels> {
        None
    }
}

/// Three nodes, the administrator `admin`, and the teams `shop` and `evil`, each with a deployer of the same
/// name.
struct Cluster {
    state: State,
    planner: Planner,
    ids: Ids,
    now: Timestamp,
    policy: Arc<Policy>,
}

fn refused(error: ValidationError) -> ApiError {
    gantry_cluster::Error::from(error).into()
}

impl Cluster {
    fn new() -> Self {
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let user = |name: &str, grant: &str| User {
            name: name.into(),
            grants: vec![grant.parse().unwrap()],
            ..User::default()
        };
        let mut records: Vec<Record> = vec![user("admin", "administrator").into()];
        for name in ["shop", "evil"] {
            records.push(Team { name: name.into(), ..Team::default() }.into());
            records.push(user(name, &format!("deployer,team={name}")).into());
        }
        let entries = Vec::from_iter(records.into_iter().map(|record| Entry {
            key: record.key(),
            version: 0,
            created_at: now,
            record,
        }));
        let policy = Arc::new(Policy::new(entries.iter().cloned().map(Arc::new)));
        let mut cluster = Self {
            state: State::default(),
            planner: Planner::default(),
            ids: Ids::new([1; 32]),
            now,
            policy,
        };
        let [first, second, third] = [1, 2, 3].map(|number| {
            let mut node = Node { id: NodeId::parse(&format!("n{number}")).unwrap(), ..Node::default() };
            (node.status.state, node.status.addr) = (NodeState::Ready, format!("192.0.2.{number}"));
            node
        });
        let mut record = ClusterRecord::default();
        record.cluster.id = ClusterId::parse("c").unwrap();
        let created = init::cluster_created(record, first, cluster.ids.network());
        cluster.apply(&created);
        cluster.apply(&[second, third].map(|node| Change::create(Object::Node(Box::new(node)))));
        cluster
            .apply(&Vec::from_iter(entries.into_iter().map(|it| Change::create(Object::Rbac(Box::new(it))))));
        cluster
    }

    fn apply(&mut self, changes: &[Change]) {
        self.state.apply(self.state.index() + 1, self.now, changes).unwrap();
    }

    fn user(&self, name: &str) -> Principal {
        let (identity, log) =
            (Identity::User(name.into()), Arc::new(crate::audit::Log::new("/nonexistent".into(), "n1")));
        let permissions = self.policy.permissions(&identity, self.now).unwrap();
        let audit_event = AuditEvent::new(&log, Source::Cluster, "");
        Principal::with_permissions(identity, "test", Arc::clone(&self.policy), permissions, audit_event)
    }

    fn admit(&self, principal: &Principal, spec: &mut ServiceSpec) -> Result<(), ApiError> {
        let (node, old) =
            (EmptyNode(Sockets::new("/run/gantry".as_ref())), self.state.service_named(&spec.name));
        super::service::admit(&node, principal, &self.state, spec, old.map(AsRef::as_ref))
    }

    /// Creates a service, or updates the one with its name.
    fn write_service(&mut self, principal: &Principal, mut spec: ServiceSpec) -> Result<(), ApiError> {
        self.admit(principal, &mut spec)?;
        let old = self.state.service_named(&spec.name);
        let target = old.map_or(Target::New(self.ids.service()), |old| Target::Existing(old, old.version));
        let service = write::service(&self.state, target, spec, self.now).map_err(refused)?;
        self.apply(&[Change::force(Object::Service(Box::new(service)))]);
        Ok(())
    }

    /// Creates a network, or a secret or config that has its author's name as its content.
    fn create(
        &mut self,
        principal: &Principal,
        kind: Kind,
        name: &str,
        mut labels: Labels,
    ) -> Result<(), ApiError> {
        let (id, data) = (self.ids.network(), DataSpec::encoded(principal.name().as_bytes()));
        let mut spec = DataSpec { name: name.into(), data, labels: labels.clone(), ..DataSpec::default() };
        let object = match kind {
            Kind::Network => {
                principal.own(kind, name, &mut labels, None)?;
                let mut network = ClusterNetwork::default();
                let spec = NetworkSpec { name: name.into(), labels, ..NetworkSpec::default() };
                (network.network.id, network.network.spec) =
                    (id, validate::network_spec(&self.state, spec).map_err(refused)?);
                Object::Network(Box::new(network))
            }
            Kind::Secret => {
                super::data(principal, kind, &mut spec, None)?;
                let spec = validate::secret_spec(&self.state, spec, None).map_err(refused)?;
                Object::Secret(Box::new(Secret {
                    id: SecretId::parse(id.as_str()).unwrap(),
                    spec,
                    ..Secret::default()
                }))
            }
            _ => {
                super::data(principal, kind, &mut spec, None)?;
                let spec = validate::config_spec(&self.state, spec, None).map_err(refused)?;
                Object::Config(Box::new(Config {
                    id: ConfigId::parse(id.as_str()).unwrap(),
                    spec,
                    ..Config::default()
                }))
            }
        };
        self.apply(&[Change::create(object)]);
        Ok(())
    }

    /// Runs the planner, and agents whose containers start and stop at once, until nothing changes.
    fn settle(&mut self) {
        for _ in 0..100 {
            self.now += SignedDuration::from_secs(10);
            let mut changes = self.planner.plan(&self.state, self.now, &mut self.ids).changes;
            for task in self
                .state
                .tasks()
                .iter()
                .filter(|it| !it.node_id.is_empty() && !it.status.state.is_terminal())
            {
                let state = task.desired_state.min(TaskState::Shutdown);
                let status = TaskStatus { state, timestamp: Some(self.now.into()), ..task.status.clone() };
                changes.extend(
                    (state > task.status.state).then(|| Change::Status { task: task.id.clone(), status }),
                );
            }
            if changes.is_empty() {
                return;
            }
            self.apply(&changes);
        }
        panic!("the cluster does not come to rest");
    }
}
