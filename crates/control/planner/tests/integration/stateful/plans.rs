//! Tests of plans: scaling, replacing, user-defined plans, backups and restores.

use super::{STEP, cluster, database};
use crate::disk::sized;
use crate::world::{World, node, set_image};
use gantry_model::id::{ServiceId, TaskId};
use gantry_model::member::StartReason;
use gantry_model::plan::{Action, OperationKind, Plan, PlanCommand, PlanRequest, PlanState};
use gantry_model::service::ServiceMode;
use gantry_model::task::Task;
use gantry_planner::{Planner, kinds, plans, validate};
use gantry_resources::backup_config::{BackupConfig, NAME};
use gantry_resources::volume::Volume;
use gantry_resources::volume_move::VolumeMove;
use gantry_resources::{RawResource, Resource};
use std::collections::BTreeSet;

const HOOKS: [(&str, &str); 4] = [
    ("stateful.after-bootstrap", "init"),
    ("stateful.before-join", "add"),
    ("stateful.before-leave", "drain"),
    ("stateful.after-leave", "forget"),
];

impl World {
    pub(super) fn request(&mut self, request: &PlanRequest) {
        let changes = plans::apply(&self.state, "db", request, self.now).expect("a valid request");
        self.apply(&changes);
    }

    pub(super) fn control(&mut self, name: &str, command: PlanCommand) {
        self.request(&PlanRequest::Control(name.into(), command));
    }

    pub(super) fn plan_of(&self, id: &ServiceId, name: &str) -> Plan {
        self.service(id).plan(name).expect("the plan").clone()
    }

    pub(super) fn await_plan(&mut self, id: &ServiceId, name: &str, state: PlanState) {
        self.until(&format!("plan {name} is {state}"), |world| world.plan_of(id, name).state == state);
    }

    /// Steps until no plan runs, with a new leader at every step. Returns each operation as `WHAT FOR in
    /// WHERE`, followed by the members that were ready when it began.
    pub(super) fn operations(&mut self, id: &ServiceId) -> Vec<String> {
        let (mut seen, mut log) = (BTreeSet::<TaskId>::new(), Vec::new());
        for _ in 0..300 {
            self.planner = Planner::default();
            self.step();
            for task in self.state.tasks().iter().filter(|task| seen.insert(task.id.clone())) {
                let Some(operation) = &task.operation else { continue };
                let what = match &operation.kind {
                    OperationKind::Run(command) => command.clone(),
                    kind => Action::Execute(kind.clone()).to_string(),
                };
                let host = self.state.task(&operation.host).expect("the host").slot;
                log.push(format!("{what} {} in {host} {:?}", task.slot, self.ready(id)));
            }
            if self.service(id).plans.iter().all(|plan| plan.state != PlanState::Running) {
                return log;
            }
        }
        panic!("a plan is still running: {:#?}\n{}", self.service(id).plans, self.table());
    }

    pub fn init_backups(&mut self) {
        let config = BackupConfig { root: "/backups".into(), password: "x".repeat(20), ..Default::default() };
        self.set_destination(&config);
    }

    pub(super) fn set_destination(&mut self, config: &BackupConfig) {
        let mut wanted = RawResource::new(BackupConfig::KIND, NAME, config);
        wanted.metadata.id = self.ids.resource();
        self.apply(
            &kinds::put(&self.state, &wanted, kinds::PutMode::Apply, self.now).expect("a valid config"),
        );
    }
}

#[test]
fn hooks_run_around_each_change_of_membership() {
    let mut world = cluster(4);
    let db = world.create(database(2, &HOOKS));
    assert_eq!(world.operations(&db), ["init 1 in 1 [1, 2]"]);
    world.update(&db, |spec| spec.mode = ServiceMode::Replicated { replicas: 4 });
    assert_eq!(world.operations(&db), ["add 3 in 1 [1, 2]", "add 4 in 1 [1, 2, 3]"]);
    let has_data = Volume { node_id: node(world.node_of(&db, 4)), ..Volume::default() };
    crate::volumes::bind(&mut world, "data-4", &has_data);
    world.update(&db, |spec| spec.mode = ServiceMode::Replicated { replicas: 3 });
    assert_eq!(world.operations(&db), ["drain 4 in 4 [1, 2, 3, 4]", "forget 4 in 1 [1, 2, 3]"]);
    // The member has left the database's cluster, so its old data is of no use.
    world.update(&db, |spec| spec.mode = ServiceMode::Replicated { replicas: 4 });
    assert_eq!(world.operations(&db), ["clear-volumes 4 in 4 [1, 2, 3]", "add 4 in 1 [1, 2, 3]"]);
}

#[test]
fn a_lost_member_is_replaced_on_another_node_while_an_update_waits_for_it() {
    let mut world = cluster(4);
    let db = world.deploy_members(database(3, &HOOKS));
    let (old, lost) = (world.members(&db)[0].clone(), world.node_of(&db, 1));
    world.lose(lost);
    world.update(&db, |spec| set_image(spec, "app:2"));
    world.steps(40);
    assert_eq!(world.ready(&db), [2, 3]);
    world.request(&PlanRequest::Replace(1, None));
    world.await_plan(&db, "replace", PlanState::Complete);
    let (new, told) =
        (world.members(&db)[0].clone(), world.running(&db)[0].member.clone().expect("a member"));
    assert!(new.node != old.node && new.address != old.address);
    assert_eq!((told.start_reason, told.replaced_address), (StartReason::Replace, old.address));
    assert_eq!(told.seeds, ["db-2", "db-3"]);
    world.regain(lost);
    assert_eq!(world.converge(&db), 2);
    assert_eq!(world.spread(&db)[lost - 1], 0);
}

#[test]
fn a_replaced_member_stays_stopped_between_its_hooks() {
    let mut world = cluster(3);
    let db = world.deploy_members(database(3, &HOOKS));
    world.request(&PlanRequest::Replace(2, None));
    assert_eq!(
        world.operations(&db),
        ["forget 2 in 1 [1, 3]", "clear-volumes 2 in 2 [1, 3]", "add 2 in 1 [1, 3]"]
    );
    assert_eq!(world.ready(&db), [1, 2, 3]);
}

#[test]
fn a_plan_can_be_paused_retried_and_skipped() {
    let mut world = cluster(3);
    let db = world.deploy_members(database(3, &[("plan.repair", "repair")]));
    world.broken.insert(STEP.into());
    world.control("repair", PlanCommand::Start);
    assert_eq!(world.operations(&db), ["repair 3 in 3 [1, 2, 3]"]);
    assert!(world.plan_of(&db, "repair").message.starts_with("run db-3: on node host"));
    world.control("repair", PlanCommand::Retry);
    assert_eq!(world.operations(&db), ["repair 3 in 3 [1, 2, 3]"]);

    world.broken.clear();
    world.control("repair", PlanCommand::Skip);
    world.step();
    world.control("repair", PlanCommand::Pause);
    world.steps(30);
    assert_eq!(world.plan_of(&db, "repair").current(), Some(2));
    world.control("repair", PlanCommand::Resume);
    assert_eq!(world.operations(&db), ["repair 1 in 1 [1, 2, 3]"]);
    assert_eq!(world.plan_of(&db, "repair").state, PlanState::Complete);
}

#[test]
fn a_plan_that_is_paused_during_its_last_step_ends() {
    let mut world = cluster(1);
    let db = world.deploy_members(database(1, &[("plan.repair", "repair")]));
    world.control("repair", PlanCommand::Start);
    world.until("the step runs", |world| world.plan_of(&db, "repair").task_id.is_some());
    world.control("repair", PlanCommand::Pause);
    world.steps(30);
    assert_eq!(world.plan_of(&db, "repair").state, PlanState::Complete);
}

#[test]
fn a_hanging_step_times_out_and_blocks_no_other_service() {
    let mut world = cluster(1);
    let plan = r#"{"timeout": "1m", "phases": [{"steps": [{"run": "sleep"}]}]}"#;
    let db = world.deploy_members(database(1, &[("plan.hang", plan)]));
    world.short.clear();
    world.control("hang", PlanCommand::Start);
    let mut other = database(1, &[]);
    other.name = "other".into();
    other.task_template.container_spec.as_mut().expect("a container").mounts.clear();
    world.deploy_members(other);
    assert_eq!(world.plan_of(&db, "hang").message, "running on node host1");
    world.await_plan(&db, "hang", PlanState::Failed);
    assert_eq!(world.plan_of(&db, "hang").message, "run db-1: timed out after 1m0s on node host1");
    world.until("the step is stopped", |world| world.state.tasks().iter().all(|it| it.operation.is_none()));
}

#[test]
fn a_plan_that_cannot_finish_is_rejected_before_it_stops_a_member() {
    let mut world = cluster(3);
    world.init_backups();
    let mut spec = database(2, &[("backup", "true")]);
    spec.task_template.placement.constraints = vec!["node.hostname!=host3".into()];
    world.deploy_members(spec);
    world.drain(1, true);
    for (request, reason) in [
        (PlanRequest::Replace(1, Some("host3".into())), "scheduling constraints"),
        (PlanRequest::Restore(Default::default()), "is not on an active node"),
    ] {
        let error = plans::apply(&world.state, "db", &request, world.now).expect_err("an error").to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn a_member_is_replaced_only_where_its_new_volumes_fit() {
    let mut world = cluster(2);
    world.set_disk(1, 15);
    world.set_disk(2, 5);
    let db = world.deploy_members(sized(database(1, &[]), 10));
    world.report_sizes(1, &[("data-1", 10)]);
    for (target, reason) in [(None, "only 5GiB is unreserved"), (Some("host2"), "unreserved disk space")] {
        let request = PlanRequest::Replace(1, target.map(str::to_owned));
        let refusal = plans::apply(&world.state, "db", &request, world.now).expect_err(reason).to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }
    world.set_disk(2, 10);
    world.request(&PlanRequest::Replace(1, Some("host2".into())));
    world.converge(&db);
    assert_eq!([1, 2].map(|number| world.reserved_disk(number)), [10, 10]);
}

impl World {
    fn plan_job(&self) -> Option<&Task> {
        self.state.tasks().iter().map(AsRef::as_ref).find(|task| task.plan_job().is_some())
    }
}

#[test]
fn a_job_has_its_own_address_and_gets_the_volumes_only_of_a_stopped_member() {
    let steps = r#"[{"job": "check"}, "stop", {"job": {"image": "tool", "volumes": "true"}}, "start"]"#;
    let mut world = cluster(1);
    let mut spec = database(1, &[("plan.fix", &format!(r#"{{"phases": [{{"steps": {steps}}}]}}"#))]);
    set_image(&mut spec, "db");
    let db = world.deploy_members(spec);
    let address = world.running(&db)[0].networks_attachments[0].addresses.clone();
    world.control("fix", PlanCommand::Start);
    world.steps(8);
    let job = world.plan_job().expect("a job").clone();
    let container = job.spec.container_spec.as_ref().expect("a container");
    assert_eq!((container.image.as_str(), container.command[2].as_str()), ("db", "check"));
    assert!(container.mounts.is_empty() && !job.keeps_anonymous_volumes());
    assert_ne!(job.networks_attachments[0].addresses, address);
    assert_eq!(world.ready(&db), [1]);

    world.control("fix", PlanCommand::Skip);
    world.until("the next job runs", |world| world.plan_job().is_some_and(|next| next.id != job.id));
    let job = world.plan_job().expect("a job");
    assert_eq!((job.writable_data(), world.ready(&db)), (["data-1".to_owned()].into(), vec![]));
    world.short.insert("tool".into());
    world.await_plan(&db, "fix", PlanState::Complete);
    assert_eq!((world.plan_job(), world.ready(&db)), (None, vec![1]));
}

#[test]
fn a_job_times_out_and_is_retried_after_it_has_stopped() {
    let plan = r#"{"phases": [{"steps": [{"job": {"image": "endless", "retries": 2, "timeout": "10s"}}]}]}"#;
    let mut world = cluster(1);
    let db = world.deploy_members(database(1, &[("plan.fix", plan)]));
    world.control("fix", PlanCommand::Start);
    assert_eq!(world.operations(&db), ["job 1 in 1 [1]"; 3]);
    assert_eq!(world.plan_of(&db, "fix").message, "job db-1: timed out after 10s on node host1");

    // The stored step must not run an image that admission control no longer sees.
    world.update(&db, |spec| drop(spec.labels.insert("gantry.plan.fix".into(), "true".into())));
    world.control("fix", PlanCommand::Retry);
    world.await_plan(&db, "fix", PlanState::Failed);
    assert!(world.plan_of(&db, "fix").message.contains("no longer use image endless"));
}

#[test]
fn an_invalid_job_is_rejected() {
    for (job, reason) in [
        (r#"{"command": "x", "volumes": true}"#, "a job with volumes must follow stop"),
        ("{}", "expected a command or an image"),
        (r#"{"command": "x", "privileged": true}"#, "privileged: expected one of the keys"),
        (r#"{"command": "x", "retries": -1}"#, "retries: expected a number"),
    ] {
        let spec =
            database(1, &[("plan.fix", &format!(r#"{{"phases": [{{"steps": [{{"job": {job}}}]}}]}}"#))]);
        let refusal = validate::service_spec(&cluster(1).state, spec, None).expect_err(reason).to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }
}

#[test]
fn a_move_names_the_plan_that_it_waits_for() {
    use gantry_model::volume_move::MovePhase;
    use gantry_resources::volume_move::VolumeMoveStatus;
    let mut world = cluster(2);
    let db = world.deploy_members(database(1, &[("plan.repair", "forever")]));
    world.short.clear();
    world.control("repair", PlanCommand::Start);
    world.steps(2);
    let home = world.node_of(&db, 1);
    let status = VolumeMoveStatus {
        phase: MovePhase::Stopping,
        source: node(home),
        target: node(3 - home),
        records: vec!["data-1".into()],
        ..VolumeMoveStatus::default()
    };
    let stored = RawResource::new(VolumeMove::KIND, "data-1", &VolumeMove::default()).with_status(&status);
    world.apply(&[gantry_planner::Change::force(stored.into())]);
    world.steps(3);
    let status = world.state.resources().get::<VolumeMove>("data-1").expect("the move").status;
    assert_eq!(
        (status.message.as_str(), world.ready(&db)),
        ("waiting for plan repair of service db", vec![1])
    );
}
