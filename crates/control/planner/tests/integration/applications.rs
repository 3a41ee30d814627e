//! Tests for application deployments: ordering, failures, releases and leader changes.

mod lifecycle;
mod ownership;
mod staged;

use crate::simulation::{Rng, seeds};
use crate::world::{World, global, replicated, set_image};
use gantry_model::id::SecretId;
use gantry_model::network::NetworkSpec;
use gantry_model::operation_status::OperationState;
use gantry_model::secret::{DataSpec, Secret};
use gantry_model::service::{
    FailureAction, NetworkAttachmentConfig, PortConfig, RestartCondition, Scale, SecretReference, Service,
    ServiceSpec, UpdateConfig, UpdateOrder,
};
use gantry_planner::application::{self, Deployer, Submission, ports, references};
use gantry_planner::validate::ValidationError;
use gantry_planner::{Change, Object, ObjectRef, Planner};
use gantry_rbac::record::{Entry, RecordType, User};
use gantry_resources::application::{
    Application, Component, Condition, Dependency, DeploymentStatus, LABEL_HASH, LABEL_STACK, Write,
};
use gantry_resources::release::Release;
use std::collections::BTreeMap;

type Services = BTreeMap<String, Component>;

/// A simulated cluster with a deployment controller.
struct Cluster {
    world: World,
    deployer: Deployer,
    /// The user who submits deployments; `None` for root.
    submitter: Option<String>,
    /// Whether deployments are submitted as rollbacks.
    is_rollback: bool,
}

impl Cluster {
    fn new(nodes: usize) -> Self {
        let mut world = World::new(nodes);
        world.broken.insert("broken".into());
        world.short.extend((1..30).map(|version| format!("migrate:{version}")));
        Self { world, deployer: Deployer::default(), submitter: None, is_rollback: false }
    }

    /// Submits a release as the API server does.
    fn submit(&mut self, mut services: Services) -> Result<(), ValidationError> {
        let world = &mut self.world;
        let specs = services.values().map(|service| &service.spec);
        let changes =
            specs.clone().filter_map(|spec| Some((&**world.state.service_named(&spec.name)?, spec)));
        let port_moves = ports::moves(
            &changes.collect::<Vec<_>>(),
            &specs.flat_map(ServiceSpec::ports).collect::<Vec<_>>(),
        );
        for service in services.values_mut().filter(|service| service.write == Write::Create) {
            let existing = world.state.service_named(&service.spec.name);
            service.write = existing.map_or(Write::Create, |existing| Write::Update(existing.id.clone()));
        }
        let specs = services.iter().map(|(key, service)| (key.clone(), service.spec.clone())).collect();
        services.values_mut().for_each(|service| references::pin(&world.state, &mut service.spec));
        let submission = Submission {
            name: "shop".into(),
            labels: [(LABEL_STACK.to_owned(), "shop".to_owned())].into(),
            generation: world
                .state
                .resources()
                .get::<Application>("shop")
                .map_or(0, |it| it.status.generation()),
            user: "alice".into(),
            spec: Application {
                services,
                port_moves,
                prune: true,
                submitter: self.submitter.clone(),
                is_rollback: self.is_rollback,
                ..Application::default()
            },
            release: Some(Release { services: specs, ..Release::default() }),
            ids: [world.ids.resource(), world.ids.resource()],
            ..Submission::default()
        };
        let changes = application::submit(&world.state, &submission, world.now)?;
        world.write(changes);
        Ok(())
    }

    /// Runs the controller until it is idle, without running the orchestrator in between.
    fn plan(&mut self) {
        for _ in 0..20 {
            let plan = self.deployer.plan(&self.world.state, self.world.now, &mut self.world.ids);
            if plan.changes.is_empty() {
                return;
            }
            self.world.write(plan.changes);
        }
        panic!("the controller does not come to rest");
    }

    fn create_secret(&mut self, name: &str, with_labels: &[(&str, &str)]) -> SecretId {
        let id = SecretId::parse(self.world.ids.resource().as_str()).expect("an id");
        let spec = DataSpec { name: name.into(), labels: labels(with_labels), ..DataSpec::default() };
        let secret = Secret { id: id.clone(), spec, application: Some("shop".into()), ..Secret::default() };
        self.world.apply(&[Change::create(Object::Secret(Box::new(secret)))]);
        id
    }

    /// Returns the error from rolling back to release 1 with these services, if any.
    fn rollback_refusal(&self, services: &Services) -> Option<String> {
        let specs = services.values().map(|it| &it.spec);
        references::check_rollback(&self.world.state, "shop", 1, specs).err().map(|it| it.to_string())
    }

    fn cancel(&mut self) {
        let stored = self.world.state.resources().get::<Application>("shop").unwrap();
        let mut status = stored.status.clone();
        assert!(status.cancel("bob"));
        let canceled = stored.raw.with_status(&status);
        self.world.write(vec![Change::replace(canceled.into())]);
    }

    fn status(&self) -> DeploymentStatus {
        let found = self.world.state.resources().get("shop").expect("the application");
        application::with_progress(&self.world.state, found, self.world.now)
            .deployments
            .pop()
            .expect("a deployment")
    }

    /// Runs until the deployment has ended. `each` is called after each plan.
    fn finish_with(&mut self, mut each: impl FnMut(&mut Self)) -> DeploymentStatus {
        for _ in 0..200 {
            self.plan();
            each(self);
            if self.status().state != OperationState::Running {
                return self.status();
            }
            self.world.step();
        }
        panic!("the deployment does not end: {:#?}\n{}", self.status(), self.world.table());
    }

    fn deploy(&mut self, services: Services) -> DeploymentStatus {
        self.submit(services).expect("no other deployment");
        self.finish_with(|_| ())
    }

    fn service(&self, name: &str) -> Option<&Service> {
        self.world.state.service_named(name).map(AsRef::as_ref)
    }

    fn image(&self, name: &str) -> &str {
        self.service(name)
            .and_then(|it| it.spec.task_template.container_spec.as_ref())
            .map_or("", |it| &it.image)
    }

    fn releases(&self) -> Vec<(u64, &'static str)> {
        application::releases(&self.world.state, "shop")
            .iter()
            .map(|it| (it.spec.number, it.status.state.as_str()))
            .collect()
    }

    /// Fails if `web` has a new image before the migration of the same version has completed.
    fn check_order(&self, version: u32) {
        let migrate = self.service("migrate");
        let mut tasks = migrate.iter().flat_map(|it| {
            self.world.state.tasks_of_service(&it.id).filter(|task| task.spec_version == it.spec_version)
        });
        let has_completed = self.image("migrate") == format!("migrate:{version}")
            && tasks.any(|task| task.status.state.is_terminal());
        assert!(has_completed || self.image("web") != format!("web:{version}"), "{}", self.world.table());
    }
}

fn component(mut spec: ServiceSpec, image: &str, depends_on: &[(&str, Condition)]) -> (String, Component) {
    set_image(&mut spec, image);
    spec.labels.extend(
        [(LABEL_STACK, "shop"), (LABEL_HASH, image)].map(|(key, value)| (key.to_owned(), value.to_owned())),
    );
    if image.starts_with("migrate") {
        spec.task_template.restart_policy.get_or_insert_default().condition = Some(RestartCondition::Never);
    } else {
        let (failure_action, order) = (Some(FailureAction::Rollback), Some(UpdateOrder::StartFirst));
        spec.update_config = Some(UpdateConfig { failure_action, order, ..UpdateConfig::standard() });
    }
    let depends_on = depends_on.iter().map(|(key, condition)| {
        ((*key).to_owned(), Dependency { condition: *condition, ..Dependency::default() })
    });
    (spec.name.clone(), Component { depends_on: depends_on.collect(), ..spec.into() })
}

fn single(image: &str) -> Services {
    [component(replicated("web", 1), image, &[])].into()
}

fn labels(all: &[(&str, &str)]) -> BTreeMap<String, String> {
    all.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn with_secret(mut services: Services, name: &str) -> Services {
    for container in services.values_mut().flat_map(|it| &mut it.spec.task_template.container_spec) {
        container.secrets.push(SecretReference { secret_name: name.into(), ..SecretReference::default() });
    }
    services
}

fn shop(version: u32) -> Services {
    Services::from([
        component(replicated("db", 1), "db:1", &[]),
        component(replicated("migrate", 1), &format!("migrate:{version}"), &[("db", Condition::Healthy)]),
        component(replicated("web", 2), &format!("web:{version}"), &[("migrate", Condition::Completed)]),
    ])
}

#[test]
fn services_are_written_in_dependency_order_and_only_if_changed() {
    let mut cluster = Cluster::new(2);
    cluster.submit(shop(1)).unwrap();
    cluster.plan();
    assert_eq!(cluster.status().progress["web"].message, "waiting for migrate");
    assert_eq!(cluster.submit(shop(2)), Err(ValidationError::OutOfSequence));
    let first = cluster.finish_with(|cluster| cluster.check_order(1));
    assert_eq!(
        (first.state, first.progress["migrate"].message.as_str()),
        (OperationState::Succeeded, "done")
    );
    let index = cluster.world.state.index();
    let again = cluster.deploy(shop(1));
    assert_eq!(cluster.world.state.index(), index + 2, "one batch submits it, and one ends it");
    assert_eq!((again.changed.len(), again.release), (0, Some(1)));
    assert_eq!(Vec::from_iter(cluster.deploy(shop(2)).changed), ["migrate", "web"]);
    assert_eq!(cluster.releases(), [(1, "succeeded"), (2, "succeeded")]);
}

#[test]
fn the_default_rollback_skips_releases_that_did_not_succeed() {
    let mut cluster = Cluster::new(1);
    let mut after = |image: &str| {
        cluster.deploy(single(image));
        application::operations::find_release(&cluster.world.state, "shop", None).map(|it| it.number).ok()
    };
    assert_eq!(["web:1", "broken", "web:3", "broken"].map(&mut after), [None, Some(1), Some(1), Some(3)]);
}

#[test]
fn a_rollback_waits_for_a_migration_that_has_completed_in_an_earlier_release() {
    let mut cluster = Cluster::new(1);
    cluster.deploy(shop(1));
    cluster.deploy(shop(2));
    cluster.submit(shop(1)).unwrap();
    cluster.plan();
    assert_eq!(cluster.finish_with(|cluster| cluster.check_order(1)).state, OperationState::Succeeded);
}

#[test]
fn a_rollback_does_not_take_a_secrets_name_for_the_prefix_of_an_id() {
    let mut cluster = Cluster::new(1);
    let (services, id) = (with_secret(single("web:1"), "word"), cluster.create_secret("word", &[]));
    cluster.deploy(services.clone());
    assert_eq!(cluster.rollback_refusal(&services), None);
    let by_prefix = with_secret(single("web:1"), &id.as_str()[..8]);
    assert!(cluster.rollback_refusal(&by_prefix).unwrap().contains("was removed"));
}

#[test]
fn a_rollback_says_which_network_is_gone_and_what_to_do() {
    let mut cluster = Cluster::new(1);
    cluster.deploy(single("web:1"));
    let mut services = single("web:1");
    let network = NetworkAttachmentConfig { target: "back".into(), ..NetworkAttachmentConfig::default() };
    services.get_mut("web").unwrap().spec.task_template.networks.push(network);
    assert_eq!(
        cluster.rollback_refusal(&services).unwrap(),
        "cannot roll back shop to release 1 because the release's network back was removed, for example by `docker stack rm`. Run `gantry up` with that release's Compose files instead. If the network is external, you can recreate the network and retry the rollback"
    );
    cluster.world.create_network("back", NetworkSpec::default());
    assert_eq!(cluster.rollback_refusal(&services), None);
}

#[test]
fn a_waiting_deployment_does_not_get_a_secret_that_took_the_name_or_id_of_its_own() {
    let mut cluster = Cluster::new(1);
    let own = cluster.create_secret("word", &[]);
    cluster.submit(with_secret(single("web:1"), "word")).unwrap();
    cluster.world.apply(&[Change::delete(ObjectRef::Secret(own.clone()))]);
    cluster.create_secret("word", &[]);
    cluster.create_secret(own.as_str(), &[]);
    assert_eq!(cluster.finish_with(|_| ()).reason(), format!("service web: secret not found: {own}"));
}

#[test]
fn a_failure_holds_up_only_the_services_that_require_it() {
    let mut cluster = Cluster::new(1);
    let mut services = Services::from([
        component(replicated("cache", 1), "broken", &[]),
        component(replicated("strict", 1), "app", &[("cache", Condition::Healthy)]),
        component(replicated("lenient", 1), "app", &[("cache", Condition::Healthy)]),
    ]);
    services.get_mut("lenient").unwrap().depends_on.values_mut().for_each(|on| on.optional = true);
    let ended = cluster.deploy(services);
    assert_eq!((ended.state, ended.failures[0].service.as_str()), (OperationState::Failed, "cache"));
    assert_eq!((ended.not_started, cluster.image("lenient")), (vec!["strict".to_owned()], "app"));
}

#[test]
fn a_service_that_has_completed_is_not_healthy() {
    let services = [
        component(replicated("db", 1), "migrate:1", &[]),
        component(replicated("web", 1), "app", &[("db", Condition::Healthy)]),
    ];
    let mut cluster = Cluster::new(1);
    cluster.submit(services.into()).unwrap();
    cluster.plan();
    cluster.world.steps(10);
    assert_eq!(
        cluster.finish_with(|_| ()).reason(),
        "service db: the service exited, but web requires the service to be healthy"
    );
}

#[test]
fn failed_releases_are_listed_and_never_displace_the_good_one() {
    let mut cluster = Cluster::new(1);
    cluster.deploy(single("web:1"));
    for _ in 0..15 {
        assert!(cluster.deploy(single("broken")).failures[0].rolled_back);
    }
    let releases = application::releases(&cluster.world.state, "shop");
    assert_eq!(
        (releases.len(), cluster.releases()[0], cluster.image("web")),
        (12, (1, "succeeded"), "web:1")
    );
    assert!(
        releases[11].status.reason.starts_with("service web: the new version failed and was rolled back")
    );
}

#[test]
fn the_oldest_good_release_and_its_secret_expire_only_when_another_one_succeeds() {
    let mut cluster = Cluster::new(1);
    let secret = cluster.create_secret("word", &[(LABEL_STACK, "shop")]);
    cluster.deploy(with_secret(single("web:1"), "word"));
    for version in 2..=10 {
        cluster.deploy(single(&format!("web:{version}")));
    }
    let good = |cluster: &Cluster| -> Vec<u64> {
        cluster
            .releases()
            .into_iter()
            .filter(|(_, state)| *state == "succeeded")
            .map(|(number, _)| number)
            .collect()
    };
    cluster.deploy(single("broken"));
    assert_eq!(good(&cluster), Vec::from_iter(1..=10));
    assert!(cluster.world.state.secret(&secret).is_some());
    cluster.deploy(single("web:12"));
    assert_eq!(good(&cluster), Vec::from_iter((2..=10).chain([12])));
    assert!(cluster.world.state.secret(&secret).is_none());
}

#[test]
fn a_service_that_is_scaled_to_zero_proves_its_new_version() {
    let mut cluster = Cluster::new(1);
    cluster.deploy(single("web:1"));
    let asleep = Service { scale: Some(Scale::default()), ..cluster.service("web").unwrap().clone() };
    cluster.world.apply(&[Change::replace(Object::Service(Box::new(asleep)))]);
    cluster.world.steps(3);
    assert_eq!(cluster.deploy(single("web:1")).progress["web"].message, "up to date (scaled to zero)");
    assert_eq!(
        (cluster.deploy(single("broken")).state, cluster.image("web")),
        (OperationState::Failed, "web:1")
    );
    assert_eq!(
        (cluster.deploy(single("web:2")).state, cluster.image("web")),
        (OperationState::Succeeded, "web:2")
    );
}

#[test]
fn a_deployment_fails_if_somebody_else_scales_its_service_to_zero() {
    let mut cluster = Cluster::new(1);
    cluster.deploy(single("web:1"));
    let id = cluster.service("web").unwrap().id.clone();
    cluster.submit(single("broken")).unwrap();
    cluster.plan();
    cluster.world.step();
    cluster.world.update(&id, |spec| spec.mode = replicated("web", 0).mode);
    assert_eq!(
        cluster.finish_with(|_| ()).reason(),
        "service web: during the deployment, another client stopped the service or scaled the service to zero"
    );
    assert_eq!(cluster.releases(), [(1, "succeeded"), (2, "failed")]);
    let stopped = cluster.deploy([component(replicated("web", 0), "web:2", &[])].into());
    assert_eq!(stopped.state, OperationState::Succeeded);
}

#[test]
fn an_automatic_rollback_keeps_a_scale_that_came_during_the_update() {
    let mut cluster = Cluster::new(1);
    cluster.deploy(single("web:1"));
    let id = cluster.service("web").unwrap().id.clone();
    cluster.submit(single("broken")).unwrap();
    cluster.plan();
    cluster.world.update(&id, |spec| spec.mode = replicated("web", 3).mode);
    assert_eq!(cluster.finish_with(|_| ()).state, OperationState::Failed);
    assert_eq!((cluster.image("web"), cluster.world.running(&id).len()), ("web:1", 3));
}

#[test]
fn a_write_after_the_rollback_does_not_hide_it_from_the_deployment() {
    let mut cluster = Cluster::new(1);
    cluster.deploy(single("web:1"));
    let id = cluster.service("web").unwrap().id.clone();
    cluster.submit(single("broken")).unwrap();
    cluster.plan();
    cluster.world.until("it rolls back", |world| world.update_state(&id).is_some_and(|it| it.is_rollback()));
    cluster.world.update(&id, |spec| spec.mode = replicated("web", 2).mode);
    assert_eq!(
        cluster.finish_with(|_| ()).reason(),
        "service web: the new version was rolled back or replaced during the deployment"
    );
}

#[test]
fn a_name_that_somebody_else_takes_meanwhile_is_left_alone() {
    let mut cluster = Cluster::new(1);
    cluster.submit(shop(1)).unwrap();
    cluster.plan();
    cluster.world.create(replicated("web", 1));
    let reason = cluster.finish_with(|_| ()).reason();
    assert_eq!(
        (reason.as_str(), cluster.image("web")),
        (
            "service web: another client created service web during the deployment. Deploy the application again",
            "app:1"
        )
    );
}

#[test]
fn nobody_waits_for_a_node_that_is_down_or_for_ever_for_one_that_does_not_exist() {
    let mut cluster = Cluster::new(2);
    cluster.world.lose(2);
    let ended = cluster.deploy([component(global("agent"), "app", &[])].into());
    assert_eq!((ended.state, ended.down_nodes), (OperationState::Succeeded, vec!["host2".to_owned()]));
    let mut nowhere = replicated("web", 1);
    nowhere.task_template.placement.constraints.push("node.hostname==other".into());
    assert!(
        cluster
            .deploy([component(nowhere, "app", &[])].into())
            .reason()
            .contains("no node can currently run the service")
    );
}

#[test]
fn a_canceled_deployment_writes_no_more_services() {
    let mut cluster = Cluster::new(1);
    cluster.submit(shop(1)).unwrap();
    cluster.plan();
    cluster.cancel();
    cluster.world.steps(10);
    cluster.plan();
    assert_eq!((cluster.image("migrate"), cluster.releases()), ("", vec![(1, "canceled")]));
}

#[test]
fn a_deployment_is_canceled_when_its_submitter_is_disabled_or_removed() {
    let key = User::key("alice");
    let put_alice = |disabled: bool| {
        let record = User { name: "alice".into(), disabled, ..User::default() }.into();
        let entry = Entry { key: key.clone(), version: 0, created_at: jiff::Timestamp::UNIX_EPOCH, record };
        Change::force(Object::Rbac(Box::new(entry)))
    };
    for revocation in [put_alice(true), Change::delete(ObjectRef::Rbac(key.clone()))] {
        let mut cluster = Cluster { submitter: Some("alice".into()), ..Cluster::new(1) };
        cluster.world.apply(&[put_alice(false)]);
        cluster.submit(shop(1)).unwrap();
        cluster.plan();
        cluster.world.apply(&[revocation]);
        cluster.world.steps(10);
        assert_eq!(
            cluster.finish_with(|_| ()).reason(),
            "canceled because user alice was removed or disabled"
        );
        assert_eq!((cluster.image("db"), cluster.image("migrate")), ("db:1", ""));
        assert_eq!(cluster.releases(), [(1, "canceled")]);
    }
}

#[test]
fn deployments_keep_their_order_and_end_while_leaders_change() {
    for seed in 0..seeds().div_ceil(3) {
        let (mut cluster, mut dice) = (Cluster::new(3), Rng(seed));
        let mut last = 0;
        for _ in 0..5 {
            let version = 1 + (last + dice.roll(2) as u32) % 3;
            let runs = |cluster: &Cluster| cluster.service("migrate").map_or(0, |it| it.spec_version);
            let before = runs(&cluster);
            cluster.submit(shop(version)).unwrap();
            let ended = cluster.finish_with(|cluster| {
                cluster.check_order(version);
                if dice.roll(3) == 0 {
                    (cluster.deployer, cluster.world.planner) = (Deployer::default(), Planner::default());
                }
            });
            assert_eq!((ended.state, runs(&cluster)), (OperationState::Succeeded, before + 1), "seed {seed}");
            last = version;
        }
    }
}

#[test]
fn an_update_that_a_canceled_deployment_began_can_fail_the_next_one() {
    let mut cluster = Cluster::new(1);
    cluster.deploy(single("web:1"));
    cluster.submit(single("broken")).unwrap();
    cluster.plan();
    cluster.cancel();
    assert_eq!(cluster.deploy(single("broken")).state, OperationState::Failed);
}

#[test]
fn ports_move_also_if_the_first_step_comes_late() {
    let with_ports = |ports: [u16; 2]| -> Services {
        let service = |(name, published_port): (&str, u16)| {
            let mut spec = replicated(name, 1);
            spec.endpoint_spec.get_or_insert_default().ports.push(PortConfig {
                published_port,
                target_port: 80,
                ..PortConfig::default()
            });
            component(spec, &format!("app:{published_port}"), &[])
        };
        ["a", "b"].into_iter().zip(ports).map(service).collect()
    };
    let mut cluster = Cluster::new(1);
    cluster.deploy(with_ports([8080, 8081]));
    cluster.submit(with_ports([8081, 8080])).unwrap();
    cluster.world.now += jiff::SignedDuration::from_mins(5);
    assert_eq!(cluster.finish_with(|_| ()).state, OperationState::Succeeded);
    assert_eq!(cluster.service("a").unwrap().endpoint.ports[0].published_port, 8081);
}

#[test]
fn a_service_that_is_rolled_back_keeps_the_port_that_moved_to_it() {
    let service = |name: &str, image: &str, published_port: u16| {
        let mut spec = replicated(name, 1);
        let port = PortConfig { published_port, target_port: 80, ..PortConfig::default() };
        spec.endpoint_spec.get_or_insert_default().ports.push(port);
        component(spec, image, &[])
    };
    let mut cluster = Cluster::new(1);
    cluster.deploy([service("a", "app:1", 8080), service("b", "app:1", 8081)].into());
    let ended = cluster.deploy([service("a", "broken", 8081), service("b", "app:2", 8080)].into());
    assert_eq!((ended.state, cluster.image("a")), (OperationState::Failed, "app:1"));
    assert_eq!(cluster.service("a").unwrap().spec.ports()[0].published_port, 8081);
}

#[test]
fn a_port_that_moves_to_a_staged_service_moves_to_both_versions() {
    let service = |name: &str, image: &str, published_port: u16| {
        let mut spec = replicated(name, 1);
        spec.labels.extend(labels(&[("gantry.update.strategy", "blue-green")]));
        let port = PortConfig { published_port, target_port: 80, ..PortConfig::default() };
        spec.endpoint_spec.get_or_insert_default().ports.push(port);
        component(spec, image, &[])
    };
    let mut cluster = Cluster::new(1);
    for (image, a, b) in [("app:1", 8080, 8081), ("app:2", 8080, 8081), ("app:2", 8081, 8082)] {
        cluster.deploy([service("a", image, a), service("b", "app:1", b)].into());
    }
    let staged = cluster.service("a").unwrap().staged_update.as_ref().unwrap();
    assert_eq!(staged.stable_spec.ports()[0].published_port, 8081);
}

#[test]
fn a_user_who_may_only_scale_does_not_undo_a_later_change() {
    let mut cluster = Cluster::new(1);
    cluster.deploy(single("web:1"));
    let id = cluster.service("web").unwrap().id.clone();
    let (key, scaled) = component(replicated("web", 2), "web:1", &[]);
    cluster.submit([(key, Component { write: Write::Scale(id.clone()), ..scaled })].into()).unwrap();
    cluster.world.update(&id, |spec| set_image(spec, "web:patched"));
    cluster.finish_with(|_| ());
    assert_eq!((cluster.image("web"), cluster.world.running(&id).len()), ("web:patched", 2));
}

#[test]
fn a_deployment_reverts_changes_that_kept_the_hash_label() {
    let edits: [fn(&mut ServiceSpec); 8] = [
        |spec| spec.task_template.resources.limits.get_or_insert_default().memory_bytes = 200 << 20,
        |spec| spec.task_template.placement.constraints.push("node.hostname==host1".into()),
        |spec| spec.task_template.networks.clear(),
        |spec| spec.task_template.networks[0].aliases.push("added".into()),
        |spec| spec.update_config.get_or_insert_default().parallelism = 2,
        |spec| spec.labels.extend(labels(&[("added", "1")])),
        |spec| spec.labels.retain(|key, _| key != "tier"),
        |spec| {
            let port = PortConfig { published_port: 8080, target_port: 80, ..PortConfig::default() };
            spec.endpoint_spec.get_or_insert_default().ports.push(port);
        },
    ];
    let mut services = single("web:1");
    let spec = &mut services.get_mut("web").unwrap().spec;
    spec.labels.extend(labels(&[("tier", "front")]));
    let network = NetworkAttachmentConfig { target: "back".into(), ..NetworkAttachmentConfig::default() };
    spec.task_template.networks.push(network);
    for (index, edit) in edits.into_iter().enumerate() {
        let mut cluster = Cluster::new(1);
        cluster.world.create_network("back", NetworkSpec::default());
        cluster.deploy(services.clone());
        assert!(cluster.deploy(services.clone()).changed.is_empty());
        let deployed = cluster.service("web").unwrap().clone();
        cluster.world.update(&deployed.id, edit);
        cluster.deploy(services.clone());
        assert_eq!(cluster.service("web").unwrap().spec, deployed.spec, "edit {index}");
    }
}

#[test]
fn a_user_who_may_only_scale_stops_and_starts_a_global_service() {
    let mut cluster = Cluster::new(2);
    cluster.deploy([component(global("web"), "web:1", &[])].into());
    let id = cluster.service("web").unwrap().id.clone();
    for is_stopped in [true, false] {
        let (key, mut wanted) = component(global("web"), "web:1", &[]);
        wanted.spec.task_template.placement.is_stopped = is_stopped;
        cluster.deploy([(key, Component { write: Write::Scale(id.clone()), ..wanted })].into());
        assert_eq!(cluster.service("web").unwrap().spec.is_stopped(), is_stopped);
    }
}

#[test]
fn a_deployment_ends_when_its_canary_awaits_promotion_or_has_failed() {
    let canary = |image| -> Services {
        let labels = labels(&[("gantry.update.strategy", "canary")]);
        [component(ServiceSpec { labels, ..replicated("web", 3) }, image, &[])].into()
    };
    let mut cluster = Cluster::new(2);
    cluster.deploy(canary("web:1"));
    for image in ["web:2", "web:2", "web:3"] {
        let status = cluster.deploy(canary(image));
        assert_eq!(status.state, OperationState::Succeeded);
        assert_eq!(status.progress["web"].message, "awaiting promotion");
    }
    assert_eq!(cluster.deploy(canary("broken")).state, OperationState::Failed);
    assert_eq!(cluster.image("web"), "web:1");
}
