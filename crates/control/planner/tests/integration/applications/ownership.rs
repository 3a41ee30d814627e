//! Tests of what an application owns, and of its removal.
//!
//! The model-based test runs random sequences in which two teams and an administrator use the same names. A
//! client's request is admitted in one step, and reaches the leader later or never. The test checks that
//!
//! - a service uses only objects that its own team deployed, with the content that it asked for,
//! - a removal deletes nothing that a service uses, and no password unless it was asked to,
//! - after a final `down --volumes`, only the objects that were created by hand remain.

use super::labels;
use crate::simulation::{Rng, seeds};
use crate::volumes::with_volumes;
use crate::world::{World, node, replicated};
use gantry_model::fault::{FaultSpec, Settings};
use gantry_model::id::{ConfigId, SecretId};
use gantry_model::network::{Network, NetworkSpec};
use gantry_model::operation_status::OperationState;
use gantry_model::secret::{Config, DataSpec, Secret};
use gantry_model::service::{
    ConfigReference, FileTarget, NetworkAttachmentConfig, SecretReference, ServiceSpec,
};
use gantry_model::shared::Shared;
use gantry_model::task_volume::{LocalVolume, inventory_key};
use gantry_planner::application::objects::{Claim, Claimant, Conflict};
use gantry_planner::application::removal::{self, Cleanup, Remover};
use gantry_planner::application::{self, Deployer, Submission, operations, references};
use gantry_planner::validate::ValidationError;
use gantry_planner::{Change, ClusterNetwork, Object, ObjectRef, fault};
use gantry_rbac::Labels;
use gantry_resources::application::api::ObjectName;
use gantry_resources::application::{Application, Component, LABEL_PROJECT, LABEL_STACK, Write};
use gantry_resources::release::Release;
use gantry_resources::removal::{
    NodeCleanupResult, Removal, RemovalProgress, RemovalRequest, Selector, VolumePolicy,
};

const NAME: &str = "shop";
const NETWORK: &str = "shop_default";
const PASSWORD: &str = "shop_password";
/// The teams. The administrator is in the default one.
const TEAMS: [&str; 3] = ["", "a", "b"];

/// A request that has passed admission.
enum Request {
    Up(Box<Submission>),
    Down(Box<removal::Submission>),
}

struct Cluster {
    world: World,
    deployer: Deployer,
    remover: Remover,
    /// The requests that nodes have not answered yet.
    cleanups: Vec<Cleanup>,
}

fn team_labels(team: &str) -> Labels {
    let mut all = labels(&[(LABEL_STACK, NAME), ("gantry.team", team)]);
    all.retain(|_, value| !value.is_empty());
    all
}

fn team_of(labels: &Labels) -> &str {
    labels.get("gantry.team").map_or("", String::as_str)
}

fn data(name: &str, content: &str, team: &str) -> DataSpec {
    let data = DataSpec::encoded(content.as_bytes());
    DataSpec { name: name.into(), labels: team_labels(team), data, ..DataSpec::default() }
}

fn network(team: &str) -> NetworkSpec {
    NetworkSpec {
        name: NETWORK.into(),
        driver: "overlay".into(),
        labels: team_labels(team),
        ..Default::default()
    }
}

/// Returns a service that uses the network, the password and the config `page-VERSION`.
fn web(team: &str, version: u64) -> ServiceSpec {
    let mut spec = ServiceSpec { labels: team_labels(team), ..replicated("shop_web", 2) };
    let file =
        |name: &str| Some(FileTarget { name: name.into(), uid: "0".into(), gid: "0".into(), mode: 0o444 });
    spec.task_template.networks =
        vec![NetworkAttachmentConfig { target: NETWORK.into(), ..Default::default() }];
    let container = spec.task_template.container_spec.as_mut().expect("a container");
    container.secrets =
        vec![SecretReference { secret_name: PASSWORD.into(), file: file("p"), ..Default::default() }];
    let config_name = format!("page-{version}");
    container.configs = vec![ConfigReference { config_name, file: file("/c"), ..Default::default() }];
    spec
}

impl Cluster {
    fn new() -> Self {
        let world = World::new(3);
        Self { world, deployer: Deployer::default(), remover: Remover::default(), cleanups: Vec::new() }
    }

    fn new_secret(&mut self, spec: DataSpec, generated: bool) -> Object {
        let id = SecretId::parse(self.world.ids.resource().as_str()).expect("an id");
        Object::Secret(Box::new(Secret { id, spec, generated, ..Secret::default() }))
    }

    fn new_config(&mut self, spec: DataSpec) -> Object {
        let id = ConfigId::parse(self.world.ids.resource().as_str()).expect("an id");
        Object::Config(Box::new(Config { id, spec, ..Config::default() }))
    }

    /// Admits `gantry up` as the API server does. A password's content is the team that generated it.
    fn admit(&mut self, spec: ServiceSpec, version: u64) -> Result<Submission, Conflict> {
        let (state, team) = (self.world.state.clone(), team_of(&spec.labels).to_owned());
        if application::services(&state, NAME).any(|it| team_of(&it.spec.labels) != team) {
            return Err(Conflict::Foreign);
        }
        let claimant =
            Claimant { state: &state, application: NAME, team: gantry_model::team::team_of(&spec.labels) };
        let page = data(&format!("page-{version}"), "page", &team);
        let network = match state.network_named(NETWORK) {
            Some(existing) => claimant.network(existing, &network(&team), false)?,
            None => {
                let network =
                    Network { id: self.world.ids.network(), created: String::new(), spec: network(&team) };
                Claim::Create(Object::Network(Box::new(ClusterNetwork { network, ..Default::default() })))
            }
        };
        let password = match state.secrets().iter().find(|it| it.spec.name == PASSWORD) {
            Some(existing) => claimant.secret(existing, &data(PASSWORD, "", &team), true)?,
            None => Claim::Create(self.new_secret(data(PASSWORD, &format!("of {team}"), &team), true)),
        };
        let page = match state.configs().iter().find(|it| it.spec.name == page.name) {
            Some(existing) => claimant.config(existing, &page)?,
            None => Claim::Create(self.new_config(page)),
        };
        let (objects, mut after) = (vec![network, password, page], state.clone());
        for claim in &objects {
            let change = Vec::from_iter(
                claim.change(&after, NAME, &Default::default(), self.world.now).expect("a valid object"),
            );
            after = after.preview(self.world.now, &change).expect("a valid change");
        }
        let write =
            state.service_named(&spec.name).map_or(Write::Create, |old| Write::Update(old.id.clone()));
        let mut component = Component { write, ..spec.clone().into() };
        references::pin(&after, &mut component.spec);
        Ok(Submission {
            name: NAME.into(),
            labels: team_labels(&team),
            generation: application::status(&state, NAME).generation(),
            replace: true,
            objects,
            spec: Application {
                services: [("web".into(), component)].into(),
                prune: true,
                ..Default::default()
            },
            release: Some(Release { services: [("web".into(), spec)].into(), ..Release::default() }),
            ids: [self.world.ids.resource(), self.world.ids.resource()],
            ..Submission::default()
        })
    }

    fn admit_down(&mut self, team: &str, volumes: VolumePolicy) -> removal::Submission {
        let (state, request) =
            (&self.world.state, RemovalRequest { volumes, replace: true, ..Default::default() });
        let may_delete = |_, _: &str, labels: &Labels| team.is_empty() || team_of(labels) == team;
        // An administrator removes the application of whichever team has it.
        let team = application::owner_labels(state, NAME).filter(|_| team.is_empty()).map_or(team, team_of);
        let mut submission =
            removal::Submission::new(state, NAME, team_labels(team), &request, may_delete).unwrap();
        if volumes != VolumePolicy::Keep {
            submission.select_volumes(state, &request, Selector::default());
        }
        removal::Submission { id: self.world.ids.resource(), ..submission }
    }

    fn submit(&mut self, request: &Request) -> Result<(), ValidationError> {
        let (state, now) = (&self.world.state, self.world.now);
        let changes = match request {
            Request::Up(submission) => application::submit(state, submission, now)?,
            Request::Down(submission) => removal::submit(state, submission, now)?,
        };
        self.world.apply(&changes);
        Ok(())
    }

    fn up(&mut self, spec: ServiceSpec) -> Result<(), ValidationError> {
        let submission = self.admit(spec, 1).expect("no conflict");
        self.submit(&Request::Up(Box::new(submission))).map(|()| self.run(10))
    }

    fn down(&mut self, volumes: VolumePolicy) -> Result<String, ValidationError> {
        let submission = self.admit_down("", volumes);
        let name = submission.name();
        self.submit(&Request::Down(submission.into())).map(|()| name)
    }

    /// Runs the controllers and the nodes.
    fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            for Cleanup { removal, node, .. } in std::mem::take(&mut self.cleanups) {
                match self.world.agents[&node].cut_off {
                    true => self.remover.failed(removal, node, "timed out".into(), self.world.now),
                    false => self.remover.succeeded(removal, node, NodeCleanupResult::default()),
                }
            }
            let world = &mut self.world;
            let changes = self.deployer.plan(&world.state, world.now, &mut world.ids).changes;
            world.apply(&changes);
            let (plan, cleanups) = self.remover.plan(&world.state, world.now);
            world.apply(&plan.changes);
            cleanups.iter().for_each(|cleanup| self.remover.started(cleanup));
            self.cleanups = cleanups;
            world.step();
        }
    }

    fn progress(&self, name: &str) -> RemovalProgress {
        removal::progress(
            &self.world.state,
            self.world.state.resources().get::<Removal>(name).expect("a removal"),
        )
    }

    fn password(&self) -> Option<SecretId> {
        self.world.state.secrets().iter().find(|it| it.generated).map(|it| it.id.clone())
    }

    /// Returns the names of the objects that the application owns.
    fn owned(&self) -> Vec<String> {
        let state = &self.world.state;
        let networks = state.networks().iter().map(|it| (&it.application, &it.network.spec.name));
        let secrets = state.secrets().iter().map(|it| (&it.application, &it.spec.name));
        let configs = state.configs().iter().map(|it| (&it.application, &it.spec.name));
        networks.chain(secrets).chain(configs).filter(|it| it.0.is_some()).map(|it| it.1.clone()).collect()
    }

    /// Creates an object by hand that has one of the application's names and its label.
    fn plant(&mut self, team: &str, which: u64, version: u64) {
        let object = match which {
            0 if self.world.state.network_named(NETWORK).is_none() => {
                return drop(self.world.create_network(NETWORK, network(team)));
            }
            1 => self.new_secret(data(PASSWORD, "planted", team), false),
            2 => self.new_config(data(&format!("page-{version}"), "planted", team)),
            _ => self.new_config(data(&format!("page-{version}"), "page", team)),
        };
        let change = [Change::create(object)];
        if self.world.state.preview(self.world.now, &change).is_ok() {
            self.world.apply(&change);
        }
    }

    fn check(&self) -> Result<(), String> {
        let state = &self.world.state;
        for service in application::services(state, NAME) {
            let (team, template) = (team_of(&service.spec.labels), &service.spec.task_template);
            let container = template.container_spec.as_ref().expect("a container");
            let network = gantry_planner::find::network(state, &template.networks[0].target);
            let network = network.map_err(|_| "the network is gone")?;
            let password = state.secret(&container.secrets[0].secret_id).ok_or("the password is gone")?;
            let page = state.config(&container.configs[0].config_id).ok_or("the config is gone")?;
            let teams = [&network.network.spec.labels, &password.spec.labels, &page.spec.labels].map(team_of);
            let contents = [&password.spec, &page.spec].map(|it| it.content().expect("base64"));
            if teams != [team; 3] || contents != [format!("of {team}").into_bytes(), b"page".to_vec()] {
                return Err(format!("team {team:?} uses objects of {teams:?}"));
            }
        }
        Ok(())
    }
}

#[test]
fn no_sequence_of_deployments_and_removals_uses_a_foreign_object_or_leaves_one() {
    let mut deployed = 0;
    for seed in 0..seeds() * 2 {
        let (mut cluster, mut rng, mut log) = (Cluster::new(), Rng(seed), Vec::new());
        let (mut in_flight, mut doomed) = (Vec::new(), Vec::new());
        for _ in 0..40 {
            let (team, version) = (TEAMS[rng.roll(3) as usize], rng.roll(3));
            let (operation, number, password) = (rng.roll(12), rng.roll(3) as usize + 1, cluster.password());
            log.push(format!("{operation} by {team:?}"));
            let may_remove = team.is_empty()
                || application::services(&cluster.world.state, NAME)
                    .all(|it| team_of(&it.spec.labels) == team);
            match operation {
                0..=2 => in_flight
                    .extend(cluster.admit(web(team, version), version).map(Box::new).map(Request::Up)),
                3 if may_remove => {
                    in_flight.push(Request::Down(cluster.admit_down(team, VolumePolicy::Keep).into()))
                }
                4 if may_remove => {
                    doomed.extend(password.clone());
                    in_flight.push(Request::Down(cluster.admit_down(team, VolumePolicy::All).into()));
                }
                5 if rng.roll(3) == 0 => cluster.plant(team, rng.roll(4), version),
                // The client is killed before its request reaches the leader.
                6 => drop(in_flight.pop()),
                7 => (cluster.deployer, cluster.remover, cluster.cleanups) = Default::default(),
                8 => cluster.world.lose(number),
                9 => cluster.world.regain(number),
                _ => {}
            }
            while !in_flight.is_empty() && rng.roll(3) > 0 {
                let request = in_flight.swap_remove(rng.roll(in_flight.len() as u64) as usize);
                deployed +=
                    usize::from(cluster.submit(&request).is_ok() && matches!(request, Request::Up(_)));
            }
            cluster.run(rng.roll(4) as usize);
            assert_eq!(cluster.check(), Ok(()), "seed {seed}: {log:?}");
            let is_lost =
                password.is_some_and(|id| cluster.password() != Some(id.clone()) && !doomed.contains(&id));
            assert!(!is_lost, "seed {seed}: a password was removed without the volumes: {log:?}");
        }
        (1..=3).for_each(|number| cluster.world.regain(number));
        for team in TEAMS {
            let submission = cluster.admit_down(team, VolumePolicy::All);
            cluster.submit(&Request::Down(submission.into())).unwrap();
            cluster.run(30);
        }
        cluster.world.now += jiff::SignedDuration::from_mins(2);
        cluster.run(1);
        let state = &cluster.world.state;
        let left = (cluster.owned(), state.services().len(), state.resources().iter().count());
        assert_eq!(left, (Vec::new(), 0, 0), "seed {seed}: {log:?}");
    }
    assert!(deployed > 100, "only {deployed} deployments were accepted");
}

#[test]
fn a_stacks_objects_are_adopted_only_if_label_content_and_team_match() {
    let claim = |stored: DataSpec| {
        let mut cluster = Cluster::new();
        let config = cluster.new_config(stored);
        cluster.world.apply(&[Change::create(config)]);
        cluster.admit(web("a", 1), 1).map(|mut submission| submission.objects.remove(2))
    };
    assert!(matches!(claim(data("page-1", "page", "a")), Ok(Claim::Adopt(ObjectRef::Config(_)))));
    assert_eq!(claim(data("page-1", "other", "a")), Err(Conflict::Content));
    assert_eq!(claim(data("page-1", "page", "b")), Err(Conflict::Foreign));
    let unlabeled = DataSpec { labels: labels(&[("gantry.team", "a")]), ..data("page-1", "page", "a") };
    assert_eq!(claim(unlabeled), Err(Conflict::Foreign));
}

#[test]
fn a_password_is_not_reused_from_another_team() {
    let mut cluster = Cluster::new();
    cluster.up(web("former", 1)).unwrap();
    let submission = cluster.admit_down("former", VolumePolicy::Keep);
    cluster.submit(&Request::Down(submission.into())).unwrap();
    cluster.run(10);
    assert_eq!(cluster.owned(), [PASSWORD]);
    assert_eq!(cluster.admit(web("", 1), 1).err(), Some(Conflict::Foreign));
    assert!(cluster.admit(web("former", 1), 1).is_ok());
}

#[test]
fn another_applications_network_is_shared_only_under_an_explicit_name_within_a_team() {
    let mut cluster = Cluster::new();
    cluster.up(web("a", 1)).unwrap();
    let state = &cluster.world.state;
    let (claimant, existing) =
        (Claimant { state, application: "blog", team: "a" }, state.network_named(NETWORK).unwrap());
    assert!(matches!(claimant.network(existing, &network("a"), true), Ok(Claim::Use(_))));
    assert_eq!(claimant.network(existing, &network("a"), false), Err(Conflict::Foreign));
    let other = Claimant { state, application: "blog", team: "b" };
    assert_eq!(other.network(existing, &network("b"), true), Err(Conflict::Foreign));
    let internal = NetworkSpec { internal: true, ..network("a") };
    assert_eq!(claimant.network(existing, &internal, true), Err(Conflict::Settings));
}

#[test]
fn the_volumes_of_an_add_on_with_clients_are_not_removed() {
    let mut cluster = Cluster::new();
    cluster.up(web("", 1)).unwrap();
    let mut client = ServiceSpec { name: "client".into(), labels: Labels::new(), ..web("", 1) };
    client.task_template.container_spec.as_mut().unwrap().configs.clear();
    cluster.world.create(client);
    let refusal = cluster.down(VolumePolicy::All).unwrap_err().to_string();
    assert!(refusal.contains("in use by service client"), "{refusal}");
    let name = cluster.down(VolumePolicy::Keep).unwrap();
    cluster.run(10);
    let kept = Vec::from_iter(cluster.progress(&name).kept.into_iter().map(|it| (it.object, it.user)));
    assert_eq!(kept, [(ObjectName::Network(NETWORK.into()), Some("service client".to_owned()))]);
    cluster.up(web("", 1)).unwrap();
}

#[test]
fn external_objects_stay_and_an_external_volume_keeps_the_passwords() {
    let mut cluster = Cluster::new();
    cluster.up(web("", 1)).unwrap();
    let external = [ObjectName::Network(NETWORK.into()), ObjectName::Volume("data".into())].into();
    let request = RemovalRequest { volumes: VolumePolicy::All, external, ..Default::default() };
    let state = &cluster.world.state;
    let mut submission =
        removal::Submission::new(state, NAME, team_labels(""), &request, |_, _, _| true).unwrap();
    submission.select_volumes(state, &request, Selector::default());
    submission.id = cluster.world.ids.resource();
    let name = submission.name();
    cluster.submit(&Request::Down(submission.into())).unwrap();
    cluster.run(20);
    assert_eq!(cluster.owned(), [NETWORK, PASSWORD]);
    let kept = Vec::from_iter(cluster.progress(&name).kept.into_iter().map(|it| (it.object, it.user)));
    assert_eq!(kept, [(ObjectName::Secret(PASSWORD.into()), Some("volume data".to_owned()))]);
}

#[test]
fn a_removal_that_waits_for_a_node_blocks_only_deployments_of_the_same_data() {
    let mut cluster = Cluster::new();
    let mut spec = ServiceSpec { labels: team_labels(""), ..with_volumes("shop_db", 0, &["shop_data"]) };
    let mount = &mut spec.task_template.container_spec.as_mut().unwrap().mounts[0];
    mount.volume_options.get_or_insert_default().labels = labels(&[(LABEL_PROJECT, NAME)]);
    cluster.up(spec.clone()).unwrap();
    let inventory = [("shop_data", "1"), ("other_data", "2")]
        .map(|(name, id)| (inventory_key(name), LocalVolume::Data(id.into())));
    cluster.world.change_node(2, |node| {
        node.volumes = Some(Shared::from(std::collections::BTreeMap::from(inventory)))
    });
    (2..=3).for_each(|number| cluster.world.lose(number));
    let name = cluster.down(VolumePolicy::All).unwrap();
    cluster.run(10);
    let progress = cluster.progress(&name);
    let waiting = Vec::from_iter(progress.waiting.iter().map(|it| (it.node.as_str(), it.volumes.join(" "))));
    assert_eq!((progress.state, waiting), (OperationState::Blocked, vec![("host2", "shop_data".to_owned())]));
    assert_eq!(cluster.owned(), [PASSWORD], "the data still needs its password");

    let conflict = |spec: ServiceSpec| {
        let deployment = Application { services: [("db".into(), spec.into())].into(), ..Default::default() };
        removal::conflict(&cluster.world.state, NAME, &deployment, &[]).map(|it| it.down_node)
    };
    assert_eq!(conflict(spec.clone()), Some(Some("host2".to_owned())));
    assert_eq!(conflict(with_volumes("shop_db", 1, &["shop_other"])), None);

    cluster.world.regain(2);
    cluster.run(1);
    let [Cleanup { node: asked, request, .. }] = cluster.cleanups.as_slice() else { panic!("one request") };
    let volumes = &request.snapshot.as_ref().unwrap().volumes;
    assert_eq!((asked, volumes), (&node(2), &labels(&[("shop_data", "1")])));
    cluster.run(2);
    assert_eq!((cluster.progress(&name).state, cluster.owned().len()), (OperationState::Succeeded, 0));
    cluster.up(spec).unwrap();
}

#[test]
fn a_removal_knows_the_volumes_of_a_password_after_the_services_are_gone() {
    let mut cluster = Cluster::new();
    for volume in ["first", "second"] {
        cluster.up(ServiceSpec { labels: team_labels(""), ..with_volumes("shop_db", 0, &[volume]) }).unwrap();
    }
    cluster.down(VolumePolicy::Keep).unwrap();
    cluster.run(10);
    let mounted = cluster.admit_down("", VolumePolicy::All).spec.mounted;
    assert_eq!(Vec::from_iter(&mounted), ["first", "second"]);

    let selector = Selector { labels: labels(&[(LABEL_PROJECT, NAME)]), ..Selector::default() };
    let volumes = [("first", Labels::new()), ("second", selector.labels.clone()), ("shop_x", Labels::new())];
    let (deleted, kept) =
        selector.partition(&mounted, volumes.into_iter().map(|(name, it)| (name.into(), it)));
    assert_eq!(deleted, ["second"]);
    assert_eq!(Vec::from_iter(kept.into_iter().map(|it| it.object)), [ObjectName::Volume("first".into())]);
}

#[test]
fn a_removal_waits_for_the_tasks_of_services_that_were_deleted_earlier() {
    let mut cluster = Cluster::new();
    cluster.up(web("", 1)).unwrap();
    let id = cluster.world.state.service_named("shop_web").unwrap().id.clone();
    cluster.world.remove(&id);
    let name = cluster.down(VolumePolicy::All).unwrap();
    assert_eq!(cluster.progress(&name).waiting.iter().flat_map(|it| &it.tasks).count(), 2);
}

#[test]
fn faults_follow_the_release() {
    let mut cluster = Cluster::new();
    let settings = [("target", "service=shop_web"), ("pause", "true"), ("for", "1h")];
    let settings = Settings(settings.map(|(key, value)| (key.to_owned(), vec![value.to_owned()])).into());
    let held = FaultSpec { name: "held".into(), settings, ..FaultSpec::default() };
    let deploy = |cluster: &mut Cluster, faults: Vec<FaultSpec>| {
        let mut submission = cluster.admit(web("", 1), 1).unwrap();
        submission.release.as_mut().unwrap().faults.clone_from(&faults);
        submission.spec.faults = Some(faults);
        cluster.submit(&Request::Up(Box::new(submission))).unwrap();
        cluster.run(10);
        fault::all(&cluster.world.state).len()
    };
    assert_eq!([deploy(&mut cluster, Vec::new()), deploy(&mut cluster, vec![held.clone()])], [0, 1]);
    let earlier = operations::find_release(&cluster.world.state, NAME, None).unwrap();
    let faults = operations::restore(&cluster.world.state, NAME, earlier).faults;
    assert_eq!([deploy(&mut cluster, faults), deploy(&mut cluster, vec![held])], [0, 1]);
    let orphans = |cluster: &Cluster| application::faults::remove_orphans(&cluster.world.state).len();
    assert_eq!(orphans(&cluster), 0);
    let id = cluster.world.state.service_named("shop_web").unwrap().id.clone();
    cluster.world.apply(&[Change::delete(ObjectRef::Service(id))]);
    assert_eq!(orphans(&cluster), 1);
    cluster.run(10);
    cluster.world.create(replicated("shop_web", 1));
    assert_eq!(orphans(&cluster), 1, "a new service of the same name is not the target");
    cluster.down(VolumePolicy::Keep).unwrap();
    assert_eq!(fault::all(&cluster.world.state), []);
}
