//! Releases and rollbacks of applications with blue-green and canary updates.

use super::{Cluster, Services, component, labels};
use crate::world::{replicated, set_image};
use gantry_model::network::NetworkSpec;
use gantry_model::operation_status::OperationState;
use gantry_model::service::{NetworkAttachmentConfig, Service, ServiceMode, ServiceSpec};
use gantry_model::update_strategy::{STRATEGY_LABEL, WEIGHT_LABEL};
use gantry_planner::{Change, Object, edit, promote};

const STRATEGIES: [&str; 2] = ["blue-green", "canary"];

fn web(strategy: &str, image: &str) -> Services {
    let labels = labels(&[(STRATEGY_LABEL, strategy)]);
    [component(ServiceSpec { labels, ..replicated("web", 2) }, image, &[])].into()
}

impl Cluster {
    /// Creates a cluster in which `web:1` serves and `web:2` awaits promotion.
    fn staged(strategy: &str) -> Self {
        let mut cluster = Self::new(2);
        cluster.deploy(web(strategy, "web:1"));
        cluster.deploy(web(strategy, "web:2"));
        assert_eq!(cluster.states(), "succeeded staged");
        cluster
    }

    fn web(&self) -> Service {
        self.service("web").unwrap().clone()
    }

    fn states(&self) -> String {
        Vec::from_iter(self.releases().into_iter().map(|(_, state)| state)).join(" ")
    }

    fn running_images(&self) -> Vec<String> {
        let tasks = self.world.running(&self.web().id);
        tasks.iter().map(|task| task.spec.container_spec.as_ref().unwrap().image.clone()).collect()
    }

    /// Runs the orchestrator. As on a leader, the deployment controller plans only if it is not idle.
    fn settle(&mut self) {
        for _ in 0..40 {
            if !self.deployer.is_idle() {
                self.plan();
            }
            self.world.step();
        }
    }

    fn update(&mut self, change: impl FnOnce(&mut ServiceSpec)) {
        self.world.update(&self.web().id, change);
        self.settle();
    }

    fn promote(&mut self) {
        let changes = promote(&self.world.state, &self.web(), self.world.now, &mut self.world.ids).unwrap();
        self.world.apply(&changes);
    }

    fn abort(&mut self) {
        let back = edit::service_rolled_back(&self.web(), self.web().version, self.world.now).unwrap();
        self.world.apply(&[Change::replace(Object::Service(Box::new(back)))]);
    }

    /// Rolls back to `services`, and checks that only their version runs when the deployment ends.
    #[track_caller]
    fn roll_back(&mut self, services: Services, image: &str) {
        self.is_rollback = true;
        assert_eq!(self.deploy(services).state, OperationState::Succeeded);
        self.is_rollback = false;
        assert_eq!(self.web().staged_update, None);
        self.world.steps(3);
        assert_eq!(self.running_images(), [image; 2], "{}", self.world.table());
    }
}

#[test]
fn a_staged_release_succeeds_only_after_its_promotion() {
    for strategy in STRATEGIES {
        let mut cluster = Cluster::staged(strategy);
        cluster.deploy(web(strategy, "web:2"));
        cluster.update(|spec| drop(spec.labels.insert(WEIGHT_LABEL.into(), "50".into())));
        cluster.update(|spec| spec.task_template.placement.is_stopped = true);
        cluster.update(|spec| spec.task_template.placement.is_stopped = false);
        assert_eq!(cluster.states(), "succeeded staged");
        cluster.promote();
        cluster.settle();
        assert_eq!(cluster.states(), "succeeded succeeded");
    }
}

#[test]
fn an_aborted_release_never_succeeds_and_the_same_files_are_staged_again() {
    let aborts: [fn(&mut Cluster); 3] = [
        Cluster::abort,
        |cluster| cluster.update(|spec| set_image(spec, "web:1")),
        |cluster| {
            cluster.update(|spec| set_image(spec, "web:3"));
            cluster.promote();
        },
    ];
    for abort in aborts {
        let mut cluster = Cluster::staged("blue-green");
        abort(&mut cluster);
        cluster.settle();
        assert_eq!(cluster.states(), "succeeded aborted");
        cluster.deploy(web("blue-green", "web:2"));
        assert_eq!(cluster.states(), "succeeded aborted staged");
        assert!(cluster.web().awaits_promotion());
    }
}

#[test]
fn a_deployment_right_after_a_promotion_or_an_abort_does_not_hide_it() {
    let mut cluster = Cluster::staged("canary");
    cluster.promote();
    cluster.deploy(web("canary", "web:3"));
    assert_eq!(cluster.states(), "succeeded succeeded staged");
    cluster.abort();
    cluster.deploy(web("canary", "web:3"));
    assert_eq!(cluster.states(), "succeeded succeeded aborted staged");
}

#[test]
fn a_promoted_release_succeeds_only_after_its_rollout_even_if_another_is_staged() {
    let slow = |image| {
        let mut services = web("canary", image);
        let config = serde_json::json!({"Parallelism": 1, "Delay": 60_000_000_000_u64});
        let spec = &mut services.get_mut("web").unwrap().spec;
        spec.mode = ServiceMode::Replicated { replicas: 3 };
        spec.update_config = serde_json::from_value(config).unwrap();
        services
    };
    let mut cluster = Cluster::new(2);
    cluster.deploy(slow("web:1"));
    cluster.deploy(slow("web:2"));
    cluster.promote();
    cluster.deploy(slow("web:3"));
    assert_eq!(cluster.states(), "succeeded staged staged");
    (0..4).for_each(|_| cluster.settle());
    assert_eq!(cluster.states(), "succeeded succeeded staged");
    assert!(!cluster.running_images().contains(&"web:1".to_owned()));
}

#[test]
fn only_the_last_of_two_releases_with_the_same_candidate_succeeds() {
    let (mut cluster, mut heavier) = (Cluster::staged("canary"), web("canary", "web:2"));
    heavier.get_mut("web").unwrap().spec.labels.insert(WEIGHT_LABEL.into(), "50".into());
    cluster.deploy(heavier);
    cluster.promote();
    cluster.settle();
    assert_eq!(cluster.states(), "succeeded aborted succeeded");
}

#[test]
fn a_release_is_aborted_if_its_rollout_fails_after_the_promotion() {
    let mut cluster = Cluster::staged("canary");
    cluster.world.broken.insert("web:2".into());
    cluster.promote();
    cluster.settle();
    assert_eq!(
        (cluster.states(), cluster.running_images()),
        ("succeeded aborted".into(), vec!["web:1".into(); 2])
    );
}

#[test]
fn a_rollback_needs_no_promotion() {
    for strategy in STRATEGIES {
        // While `web:3` is staged, roll back to an earlier, the stable and the staged version.
        for (is_staged, image) in [(false, "web:1"), (true, "web:1"), (true, "web:2"), (true, "web:3")] {
            let mut cluster = Cluster::staged(strategy);
            cluster.promote();
            cluster.settle();
            if is_staged {
                cluster.deploy(web(strategy, "web:3"));
            }
            cluster.roll_back(web(strategy, image), image);
            assert!(cluster.states().ends_with("succeeded") && !cluster.states().contains("staged"));
            cluster.deploy(web(strategy, "web:4"));
            assert!(cluster.web().awaits_promotion(), "the strategy still applies to updates");
        }
    }
}

#[test]
fn a_rollback_may_change_what_a_staged_update_must_keep() {
    let (mut cluster, mut attached) = (Cluster::new(2), web("rolling", "web:2"));
    cluster.world.create_network("back", NetworkSpec::default());
    let network = NetworkAttachmentConfig { target: "back".into(), ..NetworkAttachmentConfig::default() };
    attached.get_mut("web").unwrap().spec.task_template.networks.push(network);
    cluster.deploy(attached);
    assert_eq!(cluster.deploy(web("blue-green", "web:1")).state, OperationState::Failed);
    cluster.roll_back(web("blue-green", "web:1"), "web:1");
}

#[test]
fn a_rollback_that_fails_is_reported_and_keeps_the_stable_version() {
    let mut cluster = Cluster::staged("blue-green");
    cluster.is_rollback = true;
    assert_eq!(cluster.deploy(web("blue-green", "broken")).state, OperationState::Failed);
    cluster.settle();
    assert_eq!(cluster.running_images(), ["web:1"; 2]);
    assert_eq!(cluster.states(), "succeeded aborted failed");
}

#[test]
fn a_restored_backup_returns_to_the_staged_release() {
    let mut cluster = Cluster::staged("blue-green");
    let backup = cluster.world.state.clone();
    cluster.promote();
    cluster.settle();
    let present = std::mem::replace(&mut cluster.world.state, backup);
    cluster.world.state.apply(present.index() + 1, cluster.world.now, &[]).unwrap();
    (cluster.world.planner, cluster.deployer) = Default::default();
    cluster.plan();
    cluster.settle();
    assert_eq!(cluster.states(), "succeeded staged");
    cluster.abort();
    cluster.settle();
    assert_eq!(
        (cluster.states(), cluster.running_images()),
        ("succeeded aborted".into(), vec!["web:1".into(); 2])
    );
}
