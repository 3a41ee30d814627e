//! Tests for blue-green and canary updates, and for which version receives traffic.

use crate::simulation::{Rng, seeds};
use crate::world::{World, node, replicated, set_image};
use gantry_model::id::{SecretId, ServiceId};
use gantry_model::load::{ServiceLoad, TaskUsage};
use gantry_model::network::NetworkSpec;
use gantry_model::node::Availability;
use gantry_model::secret::{DataSpec, Secret};
use gantry_model::service::{
    FailureAction, PublishMode, Scale, Service, ServiceMode, ServiceSpec, UpdateOrder, UpdateState,
};
use gantry_model::task::{Task, TaskCondition, TaskState, TaskStatus};
use gantry_model::update_strategy::{STRATEGY_LABEL, WEIGHT_LABEL};
use gantry_planner::validate::{self, ValidationError};
use gantry_planner::{Change, Object, Planner, assignment, edit, promote, status, usage};
use serde_json::{from_value, json};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// A service with a route, a virtual IP and a published port. Its versions are the tags of the image `app`.
struct Web {
    world: World,
    id: ServiceId,
}

fn label(spec: &mut ServiceSpec, key: &str, value: &str) {
    spec.labels.insert(key.into(), value.into());
}

fn tag(task: &Task) -> &str {
    task.spec.container_spec.as_ref().unwrap().image.trim_start_matches("app:")
}

fn tags<'t>(tasks: impl Iterator<Item = &'t Task>) -> String {
    let mut tags: Vec<&str> = tasks.map(tag).collect();
    tags.sort_unstable();
    tags.concat()
}

impl Web {
    fn new(strategy: &str, replicas: u64, change: impl FnOnce(&mut ServiceSpec)) -> Self {
        let (mut world, mut spec) = (World::new(3), replicated("web", replicas));
        world.create_network("back", NetworkSpec::default());
        label(&mut spec, STRATEGY_LABEL, strategy);
        label(&mut spec, "gantry.http.host", "web.example");
        spec.task_template.networks = from_value(json!([{"Target": "back"}])).unwrap();
        spec.endpoint_spec = from_value(json!({"Ports": [{"TargetPort": 80}]})).unwrap();
        change(&mut spec);
        let id = world.create(spec);
        world.steps(6);
        Self { world, id }
    }

    fn staged(strategy: &str, replicas: u64) -> Self {
        let mut web = Self::new(strategy, replicas, |_| ());
        web.update(|spec| set_image(spec, "app:2"));
        assert!(web.service().awaits_promotion(), "{}", web.world.table());
        web
    }

    fn service(&self) -> Service {
        self.world.service(&self.id)
    }

    fn put(&mut self, service: Service) {
        self.world.apply(&[Change::replace(Object::Service(Box::new(service)))]);
    }

    fn update(&mut self, change: impl FnOnce(&mut ServiceSpec)) {
        self.world.update(&self.id, change);
        self.world.steps(20);
    }

    fn scale(&mut self, replicas: u64) {
        self.update(|spec| spec.mode = ServiceMode::Replicated { replicas });
    }

    fn promote(&mut self) -> Result<(), ValidationError> {
        let changes = promote(&self.world.state, &self.service(), self.world.now, &mut self.world.ids)?;
        self.world.apply(&changes);
        Ok(())
    }

    fn roll_back(&mut self) {
        let service = self.service();
        self.put(edit::service_rolled_back(&service, service.version, self.world.now).unwrap());
    }

    fn crash(&mut self, task: &Task) {
        self.world
            .agents
            .get_mut(&task.node_id)
            .unwrap()
            .containers
            .insert(task.id.clone(), TaskState::Failed);
    }

    fn running(&self) -> String {
        tags(self.world.running(&self.id).iter().map(AsRef::as_ref))
    }

    /// Returns the versions of the backends of the reverse proxy, the routing mesh and the virtual IP.
    fn backends(&self) -> [String; 3] {
        let mut found: [BTreeSet<IpAddr>; 3] = Default::default();
        for assigned in (1..=3).map(|number| assignment(&self.world.state, &node(number))) {
            let (proxy, overlay) = (&assigned.shared.http_ingress[0], assigned.overlay().unwrap());
            let canaries = proxy.candidate.iter().filter(|it| it.weight > 0).flat_map(|it| &it.tasks);
            found[0].extend(proxy.tasks.iter().chain(canaries).flat_map(|task| &task.addresses));
            found[1].extend(
                overlay.ingress.as_ref().unwrap().ports[0].tasks.iter().flat_map(|task| &task.addresses),
            );
            found[2].extend(overlay.networks.iter().flat_map(|network| &network.services[0].backends));
        }
        found.map(|found| {
            let is_backend = |task: &&Task| {
                let mut own = task.networks_attachments.iter().flat_map(|it| &it.addresses);
                !task.status.state.is_terminal()
                    && own.any(|own| found.iter().any(|ip| own.starts_with(&format!("{ip}/"))))
            };
            tags(self.world.state.tasks_of_service(&self.id).map(AsRef::as_ref).filter(is_backend))
        })
    }

    #[track_caller]
    fn expect(&self, running: &str, backends: &str) {
        assert_eq!(self.running(), running, "{}", self.world.table());
        assert_eq!(self.backends(), [backends; 3], "{}", self.world.table());
    }

    #[track_caller]
    fn expect_end(&mut self, state: UpdateState, running: &str) {
        self.world.steps(50);
        self.expect(running, running);
        assert_eq!((self.world.update_state(&self.id), self.service().staged_update), (Some(state), None));
    }
}

#[test]
fn a_rolling_update_keeps_the_old_task_on_standby_during_the_monitor_period() {
    let mut web = Web::new("rolling", 1, |spec| {
        let config = spec.update_config.get_or_insert_default();
        (config.order, config.failure_action) =
            (Some(UpdateOrder::StartFirst), Some(FailureAction::Rollback));
    });
    web.world.update(&web.id, |spec| set_image(spec, "app:2"));
    web.world.until("both versions run", |world| world.running(&web.id).len() == 2);
    web.expect("12", "2");
    web.crash(&web.world.running(&web.id)[1]);
    web.world.step();
    web.expect("1", "1");
}

#[test]
fn blue_green_switches_all_traffic_in_one_batch_and_can_be_rolled_back() {
    let mut web = Web::staged("blue-green", 3);
    web.expect("111222", "111");
    web.promote().unwrap();
    web.expect("222", "222");
    let tested = web.world.running(&web.id);
    web.expect_end(UpdateState::Completed, "222");
    assert!(web.world.running(&web.id).iter().zip(tested).all(|(now, then)| now.id == then.id));
    assert!(web.promote().is_err());
    web.roll_back();
    web.expect_end(UpdateState::RollbackCompleted, "111");
}

#[test]
fn a_candidate_gets_the_container_name_in_dns_only_after_its_promotion() {
    let mut web = Web::new("blue-green", 1, |spec| {
        spec.task_template.container_spec.as_mut().unwrap().container_name = "shop".into()
    });
    web.update(|spec| set_image(spec, "app:2"));
    let new = web.world.running(&web.id).remove(1);
    let names = |web: &Web| {
        let overlay = assignment(&web.world.state, &new.node_id).overlay().unwrap();
        overlay.networks[0]
            .endpoints
            .iter()
            .find(|it| it.names.contains(&new.container_name()))
            .unwrap()
            .names[1..]
            .to_vec()
    };
    assert_eq!(names(&web), ["preview.web"]);
    web.promote().unwrap();
    assert_eq!(names(&web), ["shop"]);
}

#[test]
fn a_canary_follows_its_weight_until_the_rest_is_rolled_out() {
    let mut web = Web::staged("canary", 4);
    web.expect("11112", "11112");
    web.update(|spec| label(spec, WEIGHT_LABEL, "50"));
    web.expect("111122", "111122");
    web.promote().unwrap();
    web.expect_end(UpdateState::Completed, "2222");
}

#[test]
fn a_promoted_canary_is_rolled_out_while_the_next_one_waits_unless_it_fails() {
    for order in ["stop-first", "start-first"] {
        for is_broken in [false, true] {
            let mut web = Web::new("canary", 3, |spec| {
                let config = json!({"Parallelism": 1, "Delay": 8_000_000_000_u64, "Order": order});
                spec.update_config = from_value(config).unwrap();
            });
            web.update(|spec| set_image(spec, "app:2"));
            web.promote().unwrap();
            if is_broken {
                web.world.broken.insert("app:2".into());
            }
            web.world.steps(2);
            web.world.update(&web.id, |spec| set_image(spec, "app:3"));
            web.world.steps(4);
            assert!(web.running().starts_with('1'), "the delay applies\n{}", web.world.table());
            web.world.steps(40);
            if is_broken {
                assert!(web.running().starts_with('1'), "{}", web.world.table());
            } else {
                web.expect("2223", "2223");
            }
            web.promote().unwrap();
            web.expect_end(UpdateState::Completed, "333");
        }
    }
}

#[test]
fn an_update_stays_rolled_back_if_the_containers_of_both_versions_are_removed() {
    let mut web = Web::new("blue-green", 1, |spec| {
        label(spec, "gantry.lifecycle", "compose");
        spec.update_config.get_or_insert_default().failure_action = Some(FailureAction::Rollback);
    });
    web.update(|spec| set_image(spec, "app:2"));
    for task in web.world.running(&web.id).iter().rev() {
        web.crash(task);
        let condition = Some(TaskCondition::Stopped);
        let status = TaskStatus { state: TaskState::Failed, condition, ..task.status.clone() };
        web.world.apply(&[Change::Status { task: task.id.clone(), status }]);
        web.world.step();
    }
    web.expect_end(UpdateState::RollbackCompleted, "1");
}

#[test]
fn a_second_update_replaces_the_candidate_and_an_abort_leaves_the_stable_tasks_alone() {
    let aborts: [fn(&mut Web); 2] =
        [Web::roll_back, |web| web.world.update(&web.id, |spec| set_image(spec, "app:1"))];
    for (abort, end) in aborts.into_iter().zip([UpdateState::RollbackCompleted, UpdateState::Completed]) {
        let mut web = Web::staged("canary", 2);
        web.world.update(&web.id, |spec| set_image(spec, "app:3"));
        assert!(web.promote().is_err());
        web.world.steps(20);
        web.expect("113", "113");
        abort(&mut web);
        web.expect("113", "11");
        web.expect_end(end, "11");
        web.roll_back();
        web.expect_end(UpdateState::RollbackCompleted, "11");
        assert!(web.world.running(&web.id).iter().all(|task| task.spec_version == 1));
    }
}

#[test]
fn a_task_that_crashes_or_is_drained_is_replaced_by_its_own_version() {
    let mut web = Web::staged("blue-green", 2);
    web.world.running(&web.id).iter().for_each(|task| web.crash(task));
    web.world.step();
    assert!(web.promote().unwrap_err().to_string().contains("only 0 of 2"));
    web.world.steps(20);
    for number in [1, 2] {
        web.world.change_node(number, |node| node.spec.availability = Availability::Drain);
    }
    web.world.steps(20);
    web.expect("1122", "11");
    assert_eq!(web.world.spread(&web.id), [0, 0, 4]);
    web.promote().unwrap();
    web.expect_end(UpdateState::Completed, "22");
}

#[test]
fn a_failed_canary_gets_no_traffic_and_cannot_be_promoted() {
    for action in FailureAction::ALL {
        let mut web = Web::new("canary", 2, |spec| {
            spec.update_config.get_or_insert_default().failure_action = Some(*action)
        });
        web.world.broken.insert("app:2".into());
        web.update(|spec| set_image(spec, "app:2"));
        web.world.broken.clear();
        web.world.steps(60);
        web.expect(if *action == FailureAction::Rollback { "11" } else { "112" }, "11");
        assert!(web.promote().is_err() && !web.service().is_updating());
    }
}

#[test]
fn an_abort_leaves_a_stopped_service_stopped() {
    let stops: [fn(&mut ServiceSpec); 2] = [
        |spec| spec.mode = ServiceMode::Replicated { replicas: 0 },
        |spec| spec.task_template.placement.is_stopped = true,
    ];
    for stop in stops {
        let mut web = Web::staged("blue-green", 2);
        web.update(stop);
        web.roll_back();
        web.world.steps(20);
        assert!(web.service().spec.is_stopped() && web.service().staged_update.is_none());
        assert_eq!(web.running(), "");
        let mode = web.service().previous_spec.unwrap().mode;
        web.update(|spec| {
            spec.mode = mode;
            spec.task_template.placement.is_stopped = false;
        });
        web.expect("11", "11");
    }
}

#[test]
fn scaling_stopping_and_starting_apply_to_both_versions() {
    for lifecycle in ["swarm", "compose"] {
        let mut web = Web::new("blue-green", 2, |spec| label(spec, "gantry.lifecycle", lifecycle));
        web.update(|spec| set_image(spec, "app:2"));
        for (replicas, running, backends) in [(3, "111222", "111"), (0, "", ""), (1, "12", "1")] {
            web.scale(replicas);
            web.expect(running, backends);
            assert_eq!(web.service().awaits_promotion(), replicas > 0);
        }
        web.roll_back();
        web.expect_end(UpdateState::RollbackCompleted, "1");
    }
}

#[test]
fn the_autoscaler_scales_both_versions_and_ignores_the_memory_of_the_candidate() {
    let mut web = Web::staged("blue-green", 1);
    for (replicas, running, backends) in [(0, "", ""), (2, "1122", "11")] {
        web.put(Service { scale: Some(Scale { replicas, ..Scale::default() }), ..web.service() });
        web.world.steps(10);
        web.expect(running, backends);
        assert!(web.service().awaits_promotion());
    }
    let tasks = web.world.running(&web.id).into_iter().map(|task| TaskUsage {
        task: task.id.clone(),
        memory: 1,
        ..TaskUsage::default()
    });
    let loads = [(node(1), web.world.now, ServiceLoad { tasks: tasks.collect(), ..ServiceLoad::default() })];
    let loads = status::without_candidate_memory(&web.world.state, &web.service(), &loads);
    assert_eq!(loads[0].2.tasks.iter().map(|task| task.memory).sum::<u64>(), 2);
}

#[test]
fn a_service_that_is_scaled_to_zero_runs_its_candidate_before_promotion() {
    let mut web = Web::new("blue-green", 0, |spec| {
        spec.endpoint_spec = None;
        label(spec, "gantry.scale.min", "0");
        label(spec, "gantry.scale.max", "3");
    });
    web.update(|spec| set_image(spec, "app:2"));
    assert!(web.service().is_updating() && web.promote().is_err());
    web.put(Service { scale: Some(Scale { replicas: 1, ..Scale::default() }), ..web.service() });
    web.world.steps(20);
    assert_eq!(web.running(), "12");
    web.promote().unwrap();
}

#[test]
fn a_restart_and_a_return_to_rolling_updates_need_no_promotion() {
    let mut web = Web::new("blue-green", 2, |_| ());
    web.update(|spec| spec.task_template.force_update += 1);
    web.expect_end(UpdateState::Completed, "11");
    web.update(|spec| set_image(spec, "app:2"));
    web.update(|spec| label(spec, STRATEGY_LABEL, "rolling"));
    web.expect_end(UpdateState::Completed, "22");
}

#[test]
fn the_image_and_secrets_of_the_stable_version_stay_in_use() {
    let mut web = Web::new("blue-green", 1, |_| ());
    let spec = DataSpec { name: "key".into(), ..DataSpec::default() };
    let secret = Secret { id: SecretId::parse("key").unwrap(), spec, ..Secret::default() };
    web.world.apply(&[Change::create(Object::Secret(Box::new(secret.clone())))]);
    let container = json!({"Image": "app:2", "Secrets": [{"SecretName": "key"}]});
    web.update(|spec| spec.task_template.container_spec = from_value(container).unwrap());
    web.promote().unwrap();
    for image in ["app:3", "app:4"] {
        web.update(|spec| spec.task_template.container_spec = from_value(json!({"Image": image})).unwrap());
    }
    assert!(usage::all(&web.world.state, &node(1), &["app:2".to_owned()].into())["app:2"].is_current());
    assert!(validate::secret_remove(&web.world.state, &secret).is_err());
    web.promote().unwrap();
    assert!(validate::secret_remove(&web.world.state, &secret).is_ok());
}

#[test]
fn the_published_ports_of_the_stable_version_stay_reserved_until_promotion() {
    fn publish(spec: &mut ServiceSpec, port: u16) {
        spec.endpoint_spec =
            from_value(json!({"Ports": [{"TargetPort": 80, "PublishedPort": port}]})).unwrap();
    }
    let mut web = Web::new("blue-green", 1, |spec| publish(spec, 8080));
    web.update(|spec| {
        set_image(spec, "app:2");
        publish(spec, 8081);
    });
    let mut other = replicated("other", 1);
    publish(&mut other, 8080);
    let result = validate::service_spec(&web.world.state, other.clone(), None);
    assert!(matches!(result, Err(ValidationError::PortInUse { port: 8080, .. })));
    web.promote().unwrap();
    validate::service_spec(&web.world.state, other, None).unwrap();
}

#[test]
fn versions_that_cannot_run_side_by_side_are_rejected() {
    let check = |web: &Web, reason: &str, change: fn(&mut ServiceSpec)| {
        let mut spec = web.service().spec;
        set_image(&mut spec, "app:2");
        change(&mut spec);
        let error = validate::service_spec(&web.world.state, spec, Some(&web.service())).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    };
    let mut web = Web::new("canary", 1, |_| ());
    check(&web, "blue-green or canary", |spec| label(spec, STRATEGY_LABEL, "green"));
    check(&web, "1 to 100", |spec| label(spec, WEIGHT_LABEL, "0"));
    check(&web, "global", |spec| spec.mode = ServiceMode::Global);
    check(&web, "a job", |spec| spec.mode = ServiceMode::GlobalJob);
    check(&web, "singleton", |spec| label(spec, "gantry.singleton", "true"));
    check(&web, "handover", |spec| label(spec, "gantry.sockets", "80"));
    check(&web, "host-mode", |spec| {
        spec.endpoint_spec.as_mut().unwrap().ports[0].publish_mode = PublishMode::Host
    });
    check(&web, "write to data", |spec| {
        spec.task_template.container_spec.as_mut().unwrap().mounts =
            from_value(json!([{"Type": "volume", "Source": "data", "Target": "/data"}])).unwrap();
    });
    check(&web, "same networks", |spec| spec.task_template.networks.clear());
    check(&web, "published ports", |spec| spec.endpoint_spec = None);
    check(&web, "same port", |spec| label(spec, "gantry.http.port", "8080"));
    web.put(Service { anonymous_volumes: vec!["/data".into()], ..web.service() });
    check(&web, "anonymous volume at /data", |_| ());
}

#[test]
fn no_sequence_of_faults_and_commands_releases_a_version_without_promotion() {
    for seed in 0..seeds() {
        let (mut rng, is_canary) = (Rng(seed), seed % 2 == 1);
        let mut web = Web::new(if is_canary { "canary" } else { "blue-green" }, 2, |spec| {
            label(spec, "gantry.lifecycle", if seed % 3 == 0 { "compose" } else { "swarm" });
            spec.update_config = from_value(json!({"Parallelism": 1, "Monitor": 1_000_000_000})).unwrap();
        });
        let (mut unused, mut latest, mut promoted) = (('a'..='z').chain('A'..='Z'), '1', vec!['1']);
        for _ in 0..150 {
            let (number, service) = (1 + rng.roll(3) as usize, web.service());
            match rng.roll(24) {
                0 => web.world.lose(number),
                1..=3 => web.world.regain(number),
                4 => web.world.change_node(number, |node| node.spec.availability = Availability::Drain),
                5..=7 => web.world.change_node(number, |node| node.spec.availability = Availability::Active),
                8 => web.world.running(&web.id).get(number - 1).into_iter().for_each(|task| web.crash(task)),
                9 if !service.spec.is_stopped() => {
                    latest = unused.next().unwrap();
                    web.world.update(&web.id, |spec| set_image(spec, &format!("app:{latest}")));
                }
                10 => web
                    .world
                    .update(&web.id, |spec| spec.mode = ServiceMode::Replicated { replicas: rng.roll(5) }),
                11 if service.staged_update.is_some() => web.roll_back(),
                // A new leader has only the stored state.
                12 => web.world.planner = Planner::default(),
                13..=15 => promoted.extend(web.promote().ok().map(|()| latest)),
                _ => {}
            }
            let before_plan = web.backends().concat();
            web.world.step();
            let canary = (is_canary && web.service().staged_update.is_some()).then_some(latest);
            for version in (before_plan + &web.backends().concat()).chars() {
                assert!(
                    promoted.contains(&version) || canary == Some(version),
                    "seed {seed}: {version} serves\n{}",
                    web.world.table()
                );
            }
        }
        for number in 1..=3 {
            web.world.regain(number);
            web.world.change_node(number, |node| node.spec.availability = Availability::Active);
        }
        if web.service().staged_update.is_some() {
            web.roll_back();
        }
        web.scale(3);
        web.world.steps(70);
        let is_paused = web.world.update_state(&web.id).is_some_and(UpdateState::is_paused);
        let (running, wanted) = (web.running(), promoted.last().unwrap().to_string().repeat(3));
        assert!(
            running == wanted || is_paused && running.len() == 3,
            "seed {seed}: {running}\n{}",
            web.world.table()
        );
    }
}
