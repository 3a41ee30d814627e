//! Counts the leader's work for one change, in clusters of different sizes.
//!
//! Work is the number of objects that validation, the store, the deployer, the planner and the assigner read,
//! and the number of assignments that are built.

use crate::volumes::with_volumes;
use crate::world::{World, global, node, replicated};
use gantry_model::id::SecretId;
use gantry_model::network::{Network, NetworkSpec};
use gantry_model::operation_status::OperationState;
use gantry_model::secret::{DataSpec, Secret};
use gantry_model::service::{FileTarget, NetworkAttachmentConfig, SecretReference, ServiceSpec};
use gantry_model::task::{TaskState, TaskStatus};
use gantry_model::task_volume::{Inventory, LocalVolume, inventory_key};
use gantry_planner::application::objects::Claim;
use gantry_planner::application::{self, Deployer, Submission};
use gantry_planner::{Assigner, Change, ClusterNetwork, Object, validate};
use gantry_rbac::record::{Entry, RecordType, Token};
use gantry_resources::application::{Application, Component, LABEL_STACK};
use gantry_resources::release::Release;
use std::collections::BTreeMap;
use std::sync::Arc;

const SMALL: usize = 10;
const LARGE: usize = 60;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Work {
    reads: u64,
    assignments: usize,
    /// The rounds that have changed what all nodes get.
    broadcasts: usize,
}

struct Leader {
    world: World,
    deployer: Deployer,
    assigner: Assigner,
    work: Work,
}

impl Leader {
    /// The applications run on the first node, so that the assignments of the others do not grow with them.
    fn new(nodes: usize, applications: usize) -> Self {
        let mut world = World::new(nodes);
        world.create(global("agent"));
        let assigner = Assigner::new(Arc::default());
        let mut leader = Self { world, deployer: Deployer::default(), assigner, work: Work::default() };
        leader.converge();
        (0..applications).for_each(|number| leader.deploy(&format!("app{number}"), 1));
        leader
    }

    /// Runs the controllers and the dispatcher until they are idle. Agents start their tasks at once.
    fn converge(&mut self) {
        let Self { world, deployer, assigner, work } = self;
        loop {
            let index = world.state.index();
            let deployed = deployer.plan(&world.state, world.now, &mut world.ids).changes;
            if !deployed.is_empty() {
                world.apply(&deployed);
            }
            let planned = world.planner.plan(&world.state, world.now, &mut world.ids).changes;
            if !planned.is_empty() {
                world.apply(&planned);
            }
            let affected = assigner.advance(&Arc::new(world.state.clone()));
            work.assignments += affected.nodes.len();
            work.broadcasts += usize::from(affected.is_shared);
            for task in affected.nodes.iter().flat_map(|node| assigner.assignment(node).tasks) {
                let state = task.desired_state.min(TaskState::Running);
                if task.status.state < state {
                    let status =
                        TaskStatus { state, timestamp: Some(world.now.into()), ..TaskStatus::default() };
                    world.apply(&[Change::Status { task: task.id.clone(), status }]);
                }
            }
            if world.state.index() == index && deployer.is_idle() {
                return;
            }
            world.now += jiff::SignedDuration::from_millis(100);
        }
    }

    fn secret(&mut self, name: &str) -> Secret {
        let spec = DataSpec { name: name.into(), data: DataSpec::encoded(b"secret"), ..DataSpec::default() };
        let spec = validate::secret_spec(&self.world.state, spec, None).unwrap();
        Secret { id: SecretId::parse(&format!("id-{name}")).unwrap(), spec, ..Secret::default() }
    }

    /// Deploys an application with a network, a route, a secret and a volume on the node `host`.
    fn deploy(&mut self, name: &str, host: usize) {
        self.submit(name, host);
        self.converge();
        let status = application::status(&self.world.state, name);
        assert_eq!(status.deployments[0].state, OperationState::Succeeded, "{status:?}");
    }

    fn submit(&mut self, name: &str, host: usize) {
        let (labels, secret) =
            (BTreeMap::from([(LABEL_STACK.to_owned(), name.to_owned())]), self.secret(name));
        let spec = NetworkSpec { name: name.into(), labels: labels.clone(), ..NetworkSpec::default() };
        let network = Network { id: self.world.ids.network(), created: String::new(), spec };
        let mut web = replicated(&format!("{name}_web"), 2);
        web.labels.insert("gantry.http.host".into(), format!("{name}.test"));
        let join = |(key, mut spec): (&str, ServiceSpec)| {
            spec.labels.extend(labels.clone());
            let template = &mut spec.task_template;
            template.placement.constraints = vec![format!("node.hostname==host{host}")];
            template.networks =
                vec![NetworkAttachmentConfig { target: network.id.to_string(), ..Default::default() }];
            let file = Some(FileTarget { name: "key".into(), uid: "0".into(), gid: "0".into(), mode: 0o444 });
            template.container_spec.as_mut().unwrap().secrets =
                vec![SecretReference { secret_id: secret.id.clone(), secret_name: name.into(), file }];
            (key.to_owned(), spec)
        };
        let specs =
            BTreeMap::from([("web", web), ("db", with_volumes(&format!("{name}_db"), 1, &[name]))].map(join));
        let services = specs.iter().map(|(key, spec)| (key.clone(), Component::from(spec.clone()))).collect();
        let network = Object::Network(Box::new(ClusterNetwork { network, ..ClusterNetwork::default() }));
        let submission = Submission {
            name: name.into(),
            labels,
            objects: vec![Claim::Create(network), Claim::Create(Object::Secret(Box::new(secret)))],
            spec: Application { services, prune: true, ..Application::default() },
            release: Some(Release { services: specs, ..Release::default() }),
            ids: [self.world.ids.resource(), self.world.ids.resource()],
            ..Submission::default()
        };
        self.world.apply(&application::submit(&self.world.state, &submission, self.world.now).unwrap());
    }

    fn measure(&self, change: fn(&mut Self)) -> Work {
        let mut world = World::new(1);
        (world.state, world.now) = (self.world.state.clone(), self.world.now);
        world.ids = self.world.ids.clone();
        let assigner = Assigner::new(Arc::default());
        let mut leader = Self { world, deployer: Deployer::default(), assigner, work: Work::default() };
        leader.converge();
        leader.work = Work::default();
        let before = gantry_planner::reads();
        change(&mut leader);
        leader.converge();
        Work { reads: gantry_planner::reads() - before, ..leader.work }
    }
}

/// A change, and what it may cost.
struct Case {
    name: &'static str,
    change: fn(&mut Leader),
    /// How many more reads each further node may cause.
    per_node: u64,
    /// How many more reads each further application may cause.
    per_application: u64,
    is_broadcast: bool,
}

const CASES: [Case; 5] = [
    // The scheduler considers each node, and a new volume and subnet must not exist on any. A subnet and a
    // VNI must also differ from those of each network.
    Case {
        name: "an application",
        change: |leader| leader.deploy("new", 2),
        per_node: 20,
        per_application: 2,
        is_broadcast: true,
    },
    // It needs a free index, and the global service compares its tasks with the nodes.
    Case {
        name: "a node",
        change: |leader| leader.world.add_node(LARGE + 1),
        per_node: 28,
        per_application: 0,
        is_broadcast: true,
    },
    Case {
        name: "a secret",
        change: |leader| {
            let secret = leader.secret("new");
            leader.world.apply(&[Change::create(Object::Secret(Box::new(secret)))]);
        },
        per_node: 0,
        per_application: 0,
        is_broadcast: false,
    },
    Case {
        name: "a volume",
        change: |leader| {
            let inventory = Inventory::from([(inventory_key("new"), LocalVolume::Empty)]);
            leader.world.change_node(2, |node| node.volumes = Some(inventory.into()));
        },
        per_node: 0,
        per_application: 0,
        is_broadcast: false,
    },
    Case {
        name: "a login",
        change: |leader| {
            let record = Token { name: "new".into(), session: true, ..Token::default() }.into();
            let entry = Entry { key: Token::key("new"), version: 0, created_at: leader.world.now, record };
            leader.world.apply(&[Change::create(Object::Rbac(Box::new(entry)))]);
        },
        per_node: 0,
        per_application: 0,
        is_broadcast: true,
    },
];

#[test]
fn the_work_for_a_change_grows_only_with_what_it_has_to_consider() {
    let clusters =
        [(SMALL, SMALL), (LARGE, SMALL), (SMALL, LARGE)].map(|(nodes, apps)| Leader::new(nodes, apps));
    assert!(clusters[2].world.state.tasks_of_node(&node(1)).count() > LARGE * 3);
    let mut failures = Vec::new();
    for Case { name, change, per_node, per_application, is_broadcast } in CASES {
        let [small, more_nodes, more_applications] = clusters.each_ref().map(|it| it.measure(change));
        assert_eq!(small.broadcasts > 0, is_broadcast, "{name}");
        for (large, noun, allowed) in
            [(more_nodes, "node", per_node), (more_applications, "application", per_application)]
        {
            let per_object = large.reads.saturating_sub(small.reads) / (LARGE - SMALL) as u64;
            if per_object > allowed
                || (large.assignments, large.broadcasts) != (small.assignments, small.broadcasts)
            {
                failures.push(format!(
                    "{name} takes {per_object} reads for each {noun}: {small:?}, then {large:?}"
                ));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn a_report_makes_the_deployer_read_only_its_own_deployment() {
    let reads = |applications: usize, delay: i64| {
        let mut leader = Leader::new(2, 0);
        (0..applications).for_each(|number| leader.submit(&format!("app{number}"), 1));
        let Leader { world, deployer, .. } = &mut leader;
        loop {
            let mut changes = deployer.plan(&world.state, world.now, &mut world.ids).changes;
            if changes.is_empty() {
                changes = world.planner.plan(&world.state, world.now, &mut world.ids).changes;
            }
            if changes.is_empty() {
                break;
            }
            world.apply(&changes);
        }
        let task = world.state.tasks().iter().find(|it| it.service_name == "app0_db").unwrap().id.clone();
        let status = TaskStatus { state: TaskState::Running, ..TaskStatus::default() };
        world.apply(&[Change::Status { task, status }]);
        let before = gantry_planner::reads();
        deployer.plan(&world.state, world.now + jiff::SignedDuration::from_secs(delay), &mut world.ids);
        gantry_planner::reads() - before
    };
    // It still looks each application and its releases up, but not their services and tasks.
    let per_application = |delay| (reads(LARGE, delay) - reads(SMALL, delay)) / (LARGE - SMALL) as u64;
    let (at_once, later) = (per_application(0), per_application(60));
    assert!(at_once <= 14 && later > at_once + 8, "{at_once} reads, and {later} in a full pass");
}
