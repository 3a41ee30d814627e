//! Tests of backups, checks and restores.

use super::{STEP, cluster, database};
use crate::volumes::bind;
use crate::world::{World, node, replicated};
use gantry_model::backup::{BackupHealth, BackupRef, BackupView, Repository};
use gantry_model::id::ServiceId;
use gantry_model::member::StartReason;
use gantry_model::plan::{Action, OperationKind, OperationOutput, PlanCommand, PlanRequest, PlanState};
use gantry_model::service::{ServiceMode, ServiceSpec};
use gantry_model::task::{TaskContainerStatus, TaskState, TaskStatus};
use gantry_planner::application::{self, Deployer, Submission};
use gantry_planner::{Assigner, Change, backup, plans};
use gantry_resources::application::{Application, Component, LABEL_STACK, Write};
use gantry_resources::backup_config::BackupConfig;
use gantry_resources::backup_history::{BackupHistory, OriginState};
use gantry_resources::release::Release;
use gantry_resources::snapshot::DataSnapshot;
use gantry_resources::volume::Volume;
use jiff::SignedDuration;
use std::sync::Arc;

/// Returns a cluster with a database that has backups, and whose volumes have IDs.
fn deployed(replicas: u64, labels: &[(&str, &str)]) -> (World, ServiceId) {
    let mut world = cluster(2);
    world.init_backups();
    let db = world.deploy_members(database(replicas, &[&[("backup", "true")], labels].concat()));
    (1..=replicas).for_each(|slot| world.set_data(&db, slot, &format!("first-{slot}")));
    (world, db)
}

impl World {
    fn set_data(&mut self, db: &ServiceId, slot: u64, id: &str) {
        let volume = Volume { node_id: node(self.node_of(db, slot)), id: id.into(), provisional: false };
        bind(self, &format!("data-{slot}"), &volume);
    }

    /// Runs a plan in which the nodes report what `count` returns, or fail for `None`. Returns the
    /// operations.
    fn run_plan(
        &mut self,
        db: &ServiceId,
        count: impl Fn(u64, &OperationKind) -> Option<u64>,
    ) -> Vec<OperationKind> {
        let mut log = Vec::new();
        for _ in 0..300 {
            self.step();
            let mut tasks = self.state.tasks().iter().filter(|task| !task.status.state.is_terminal());
            if let Some((task, operation)) =
                tasks.find_map(|task| Some((task.clone(), task.operation.clone()?)))
            {
                drop(tasks);
                let count = count(task.slot, &operation.kind);
                let state = if count.is_some() { TaskState::Complete } else { TaskState::Failed };
                let output = count.and_then(|count| match operation.kind {
                    OperationKind::FindBackups => (count > 0).then_some(OperationOutput::OtherOrigin),
                    OperationKind::Load { .. } => (count > 0).then_some(OperationOutput::CopiedAside),
                    _ => Some(OperationOutput::SavedBytes(count)),
                });
                let container_status = Some(TaskContainerStatus { output, ..Default::default() });
                let status = TaskStatus { state, container_status, ..TaskStatus::default() };
                self.apply(&[Change::Status { task: task.id.clone(), status }]);
                log.push(operation.kind);
            }
            if self.service(db).plans.iter().all(|plan| plan.state != PlanState::Running) {
                return log;
            }
        }
        panic!("a plan is still running: {:#?}", self.service(db).plans);
    }

    /// Takes a backup of `bytes`, and returns what it deletes.
    fn back_up(&mut self, db: &ServiceId, bytes: u64) -> Vec<String> {
        self.control("backup", PlanCommand::Start);
        let log =
            self.run_plan(db, |_, kind| Some(if *kind == OperationKind::FindBackups { 0 } else { bytes }));
        let Some(OperationKind::Prune(expired)) = log.last() else { panic!("{log:?}") };
        expired.backups.clone()
    }

    fn restore_data(&mut self) {
        self.request(&PlanRequest::Restore(BackupRef::default()));
    }

    fn history(&self, db: &ServiceId) -> BackupHistory {
        backup::history(&self.state, &self.service(db)).expect("a history").clone()
    }

    fn health(&self, db: &ServiceId) -> BackupHealth {
        backup::coverage(&self.state, &self.service(db)).expect("data").status
    }

    /// Waits for an operation, and returns its node and what that node learns about the repository.
    fn await_repository(&mut self, name: &str) -> (usize, Repository) {
        let find = |world: &World| {
            Vec::from_iter([1, 2].into_iter().filter_map(|number| {
                let tasks = gantry_planner::assignment(&world.state, &node(number)).tasks;
                let mut all = tasks.iter().filter_map(|task| task.operation.clone());
                Some((
                    number,
                    all.find(|it| Action::Execute(it.kind.clone()).to_string() == name)?.repository?,
                ))
            }))
        };
        self.until(name, |world| !find(world).is_empty());
        let [found] = find(self).try_into().expect("one node");
        found
    }
}

#[test]
fn a_scheduled_backup_stops_one_member_at_a_time() {
    let (mut world, db) = deployed(2, &[]);
    assert_eq!(
        (world.plan_of(&db, "backup").state, world.health(&db)),
        (PlanState::Idle, BackupHealth::Pending)
    );
    world.now += SignedDuration::from_hours(3);
    let expected = [
        "find-backups 1 in 1 [1, 2]",
        "preload 2 in 2 [1, 2]",
        "back-up 2 in 2 [1]",
        "preload 1 in 1 [1, 2]",
        "back-up 1 in 1 [2]",
        "prune 1 in 1 [1, 2]",
    ];
    assert_eq!(world.operations(&db), expected);
    assert_eq!(world.health(&db), BackupHealth::Ok);
}

#[test]
fn a_failed_backup_leaves_no_member_stopped_and_displaces_no_good_one() {
    let (mut world, db) = deployed(2, &[("backup.keep-last", "1")]);
    world.back_up(&db, 100);
    let good = world.history(&db).backups[0].id.clone();
    for _ in 0..3 {
        world.control("backup", PlanCommand::Start);
        let log =
            world.run_plan(&db, |slot, kind| (slot == 1 || *kind == OperationKind::Preload).then_some(100));
        let Some(OperationKind::Prune(expired)) = log.last() else { panic!("{log:?}") };
        assert!(expired.parts[0].1 == "replica-2" && !expired.backups.contains(&good), "{expired:?}");
        world.until("all members run", |world| world.ready(&db).len() == 2);
    }
    assert!(world.plan_of(&db, "backup").message.starts_with("back-up db-2"));
    assert_eq!((world.health(&db), world.back_up(&db, 100).len()), (BackupHealth::Failed, 2));
}

#[test]
fn a_backup_with_a_skipped_step_is_no_success() {
    let (mut world, db) = deployed(2, &[]);
    world.control("backup", PlanCommand::Start);
    world.until("a member is stopped", |world| world.ready(&db).len() == 1);
    world.control("backup", PlanCommand::Skip);
    world.await_plan(&db, "backup", PlanState::Failed);
    assert_eq!((world.plan_of(&db, "backup").succeeded_at, world.ready(&db)), (None, vec![1, 2]));
    assert_eq!(world.history(&db).latest(), None);
}

#[test]
fn a_hanging_destination_keeps_a_replica_stopped_only_briefly() {
    let (mut world, db) = deployed(1, &[("backup.max-downtime", "20s")]);
    world.control("backup", PlanCommand::Start);
    world.until("the member is stopped", |world| world.ready(&db).is_empty());
    world.short.clear();
    world.until("the member runs", |world| world.ready(&db) == [1]);
    assert!(world.plan_of(&db, "backup").message.contains("after 20s"));
}

#[test]
fn backups_pause_when_new_volumes_replace_the_data() {
    for confirms in [false, true] {
        let (mut world, db) = deployed(1, &[]);
        world.back_up(&db, 100);
        let before = world.history(&db);
        // The backup is under way when the volume is bound anew.
        world.control("backup", PlanCommand::Start);
        world.set_data(&db, 1, "");
        assert_eq!(world.operations(&db), [""; 0]);
        world.set_data(&db, 1, "empty");
        world.now += SignedDuration::from_hours(3);
        assert_eq!((world.operations(&db), world.health(&db)), (vec![], BackupHealth::Paused));
        let request = PlanRequest::Control("backup".into(), PlanCommand::Start);
        let refusal = plans::apply(&world.state, "db", &request, world.now).expect_err("a pause").to_string();
        assert!(refusal.contains("gantry backup confirm db"), "{refusal}");

        match confirms {
            true => world.request(&PlanRequest::ConfirmBackups),
            false => world.restore_data(),
        }
        world.operations(&db);
        world.back_up(&db, 100);
        let after = world.history(&db);
        assert_eq!(
            (after.origin != before.origin, after.backups.len()),
            (confirms, if confirms { 1 } else { 2 })
        );
    }
}

#[test]
fn backups_continue_while_peers_refill_new_members() {
    let (mut world, db) = deployed(2, &[]);
    world.back_up(&db, 100);
    for slot in [1, 2] {
        world.set_data(&db, slot, &format!("second-{slot}"));
        world.planner = Default::default();
        world.steps(2);
        assert_eq!(world.health(&db), BackupHealth::Ok);
    }
    [1, 2].into_iter().for_each(|slot| world.set_data(&db, slot, &format!("third-{slot}")));
    world.steps(2);
    assert_eq!(world.health(&db), BackupHealth::Paused);
}

#[test]
fn backups_pause_after_the_only_member_is_replaced() {
    let (mut world, db) = deployed(1, &[]);
    world.back_up(&db, 100);
    world.request(&PlanRequest::Replace(1, None));
    world.operations(&db);
    world.set_data(&db, 1, "first-1");
    assert_eq!(world.health(&db), BackupHealth::Paused);
}

#[test]
fn nothing_is_saved_beside_the_backups_of_another_origin_until_a_user_decides() {
    let (mut world, db) = deployed(1, &[]);
    for (found, health) in [(None, BackupHealth::Failed), (Some(3), BackupHealth::Paused)] {
        world.control("backup", PlanCommand::Start);
        assert_eq!(
            (world.run_plan(&db, |_, _| found), world.health(&db)),
            (vec![OperationKind::FindBackups], health)
        );
    }
}

#[test]
fn a_cluster_that_is_restored_elsewhere_expires_nothing_of_the_original() {
    let (mut world, db) = deployed(1, &[("backup.keep-last", "1")]);
    world.back_up(&db, 100);
    world.apply(&backup::after_recovery(&world.state, world.now));
    world.restore_data();
    world.operations(&db);
    assert_eq!(world.health(&db), BackupHealth::Paused);
    world.request(&PlanRequest::ConfirmBackups);
    assert_eq!(world.back_up(&db, 100), [""; 0]);
}

#[test]
fn backups_that_have_shrunk_expire_no_earlier_one() {
    let (mut world, db) = deployed(1, &[("backup.keep-last", "1")]);
    world.back_up(&db, 4000);
    assert_eq!((world.back_up(&db, 1000).len(), world.health(&db)), (1, BackupHealth::Ok));
    let good = world.history(&db).backups[0].id.clone();
    for _ in 0..3 {
        assert!(!world.back_up(&db, 20).contains(&good));
        assert_eq!(world.health(&db), BackupHealth::Shrunk);
    }
    world.request(&PlanRequest::ConfirmBackups);
    assert!(world.back_up(&db, 20).contains(&good));
    assert_eq!(world.health(&db), BackupHealth::Ok);
}

#[test]
fn checks_rotate_through_the_data_and_repeat_the_part_that_failed() {
    let (mut world, db) = deployed(1, &[("backup.schedule", "")]);
    world.back_up(&db, 100);
    for (part, result) in [(1, Some(0)), (2, None), (2, Some(0)), (3, Some(0))] {
        world.now += SignedDuration::from_hours(24);
        assert_eq!(world.run_plan(&db, |_, _| result), [OperationKind::Check(part, 14)]);
        assert_eq!(world.health(&db), result.map_or(BackupHealth::CheckFailed, |_| BackupHealth::Ok));
    }
    world.control("backup-check", PlanCommand::Start);
    let all = world.run_plan(&db, |_, _| None);
    world.now += SignedDuration::from_hours(24);
    assert_eq!(
        [all, world.run_plan(&db, |_, _| None)],
        [[OperationKind::Check(1, 1)], [OperationKind::Check(1, 1)]]
    );
}

#[test]
fn a_restore_downloads_while_the_service_runs() {
    let (mut world, db) = deployed(2, &[]);
    world.restore_data();
    let expected = ["download 1 in 1 [1, 2]", "download 2 in 2 [1, 2]", "swap 1 in 1 []", "swap 2 in 2 []"];
    assert_eq!(world.operations(&db), expected);
    assert_eq!(world.start_reasons(&db), [StartReason::Restore; 2]);
}

#[test]
fn a_failed_restore_returns_to_the_previous_data() {
    let name = |kind: &OperationKind| Action::Execute(kind.clone()).to_string();
    for (failing, expected) in [
        ("download", "download download discard discard"),
        ("swap", "download download swap swap revert revert discard discard"),
    ] {
        let (mut world, db) = deployed(2, &[]);
        let before = world.running(&db);
        world.restore_data();
        let log = world.run_plan(&db, |slot, kind| (slot == 1 || name(kind) != failing).then_some(0));
        assert_eq!(Vec::from_iter(log.iter().map(name)).join(" "), expected);
        world.until("all members run", |world| world.ready(&db) == [1, 2]);
        assert_eq!(world.running(&db)[0].id == before[0].id, failing == "download");
        let plan = world.plan_of(&db, "restore");
        assert!(
            plan.state == PlanState::Failed && plan.message.ends_with("has its previous data"),
            "{plan:?}"
        );
    }
}

#[test]
fn a_restore_is_undone_if_the_service_fails_on_its_data_or_a_user_cancels_it() {
    for state in [PlanState::Failed, PlanState::Canceled] {
        let (mut world, db) = deployed(1, &[]);
        world.restore_data();
        world.until("the member is stopped", |world| world.ready(&db).is_empty());
        world.broken.insert("app:1".into());
        world.until("it is started", |world| world.plan_of(&db, "restore").held.is_empty());
        assert!(gantry_planner::write::removal(&world.service(&db)).is_err());
        if state == PlanState::Canceled {
            world.control("restore", PlanCommand::Cancel);
        }
        assert_eq!(world.operations(&db)[0], "revert 1 in 1 []");
        assert_eq!(world.plan_of(&db, "restore").state, state);
    }
}

#[test]
fn nothing_starts_on_data_that_is_half_restored() {
    let (mut world, db) = deployed(2, &[]);
    world.restore_data();
    world.until("the members are stopped", |world| world.ready(&db).is_empty());
    world.broken.insert(STEP.into());
    world.await_plan(&db, "restore", PlanState::Failed);
    world.steps(10);
    assert!(
        world.ready(&db).is_empty() && world.plan_of(&db, "restore").message.contains("could not be undone")
    );
    world.broken.clear();
    world.control("restore", PlanCommand::Retry);
    world.until("all members run", |world| world.ready(&db) == [1, 2]);
}

#[test]
fn a_dump_is_loaded_into_the_member_that_is_available_at_each_attempt() {
    let (mut world, db) = deployed(2, &[("backup.command", "dump"), ("backup.restore-command", "load")]);
    world.broken.insert(STEP.into());
    world.restore_data();
    assert_eq!(world.operations(&db), ["load 1 in 1 [1, 2]"]);
    world.drain(world.node_of(&db, 1), true);
    world.until("the member is stopped", |world| world.ready(&db) == [2]);
    world.control("restore", PlanCommand::Retry);
    assert_eq!(world.operations(&db), ["load 2 in 2 [2]"]);
}

#[test]
fn latest_means_the_latest_good_backup_of_one_origin() {
    let (mut world, db) = deployed(2, &[]);
    world.back_up(&db, 100);
    let (mut history, service) = (world.history(&db), world.service(&db));
    (history.origin, history.backups[0].id) = ("own".into(), "1".into());
    let choose = |history: &BackupHistory, parts: &str, id, origin| {
        let view = |part: &str| {
            let [origin, id, slot]: [&str; 3] =
                Vec::from_iter(part.split('/'))[..].try_into().expect("three fields");
            let view = serde_json::json!({
                "ID": id, "Origin": origin, "Source": format!("replica-{slot}"), "Time": "2027-01-01T00:00:00Z",
                "IsCurrent": false, "IsUnknown": false, "Cluster": "", "Snapshot": "", "Repository": "", "Complete": false,
            });
            serde_json::from_value::<BackupView>(view).expect("a backup")
        };
        let mut all = Vec::from_iter(parts.split(' ').map(view));
        backup::mark(&world.state, &service, Some(history), &mut all);
        let chosen = backup::choose(all, Some(history), id, origin);
        chosen.map_or_else(|error| error.to_string(), |it| format!("{}/{}", it.origin, it.id))
    };
    let all = "own/1/1 own/1/2 own/2/1 own/forged/1 own/forged/2 drill/1/1 drill/1/2 drill/3/1 drill/3/2";
    for (parts, id, origin, expected) in [
        (all, None, None, "own/1"),
        (all, Some("1"), None, "own/1"),
        (all, Some("3"), None, "drill/3"),
        (all, None, Some("drill"), "drill/3"),
        (all, Some("2"), None, "the backup lacks some of the replicas"),
        (all, Some("4"), None, "there is no backup 4"),
        ("old/1/1 old/1/2 old/2/1", None, None, "old/1"),
        ("old/1/1 old/1/2 drill/2/1 drill/2/2", None, None, "the backups have several origins"),
    ] {
        let chosen = choose(&history, parts, id, origin);
        assert!(chosen.starts_with(expected), "{id:?} {origin:?}: {chosen}");
    }
    let recovered = BackupHistory { state: OriginState::Recovered, ..history.clone() };
    assert_eq!(choose(&recovered, "own/1/1 own/1/2 own/2/1 own/2/2", None, None), "own/2");
    let mut failed = history.clone();
    failed.backups[0].is_complete = false;
    assert_eq!([None, Some("1")].map(|id| choose(&failed, all, id, None)), ["there is no backup", "own/1"]);
    history.backups[0].shrunk_from = Some(1000);
    assert!(choose(&history, all, None, None).contains("much smaller"));
}

#[test]
fn only_the_node_of_a_backup_gets_its_password_and_only_a_manager_can_delete() {
    let mut world = cluster(2);
    let key = |id: &str| [("AWS_ACCESS_KEY_ID".to_owned(), id.to_owned())].into();
    let (root, password) = ("s3:https://s3.test/backups".into(), "x".repeat(20));
    let mut config = BackupConfig {
        root,
        password,
        environment: key("append"),
        prune_environment: key("delete"),
        ..Default::default()
    };
    world.set_destination(&config);
    world.change_node(1, |node| node.spec.role = gantry_model::node::NodeRole::Manager);
    let mut spec = database(1, &[("backup", "true")]);
    spec.task_template.placement.constraints = vec!["node.role==worker".into()];
    let db = world.deploy_members(spec);
    world.drain(1, true);
    world.control("backup", PlanCommand::Start);
    for (operation, number, id) in [("back-up", 2, "append"), ("prune", 1, "delete")] {
        let (found, repository) = world.await_repository(operation);
        assert_eq!((found, repository.environment), (number, key(id)));
        assert_eq!(repository.origin, world.history(&db).origin);
        let mut stored = world.state.tasks().iter().filter_map(|it| it.operation.as_ref());
        assert!(stored.all(|it| it.repository.is_none()));
    }
    world.await_plan(&db, "backup", PlanState::Complete);

    (config.read_only, config.prune_environment) = (true, Default::default());
    world.set_destination(&config);
    world.now += SignedDuration::from_hours(3);
    assert_eq!((world.operations(&db), world.health(&db)), (vec![], BackupHealth::ReadOnly));
}

#[test]
fn a_scheduled_verification_tries_each_part_of_the_latest_backup_and_stops_nothing() {
    let (mut world, db) = deployed(2, &[("backup.schedule", ""), ("backup.verify-schedule", "0 1 * * *")]);
    world.back_up(&db, 100);
    world.now += SignedDuration::from_hours(1);
    let tasks = |world: &World| Vec::from_iter(world.running(&db).into_iter().map(|task| task.id.clone()));
    let before = tasks(&world);
    assert_eq!(world.run_plan(&db, |_, _| Some(0)).len(), 2);
    assert_eq!((tasks(&world), world.health(&db)), (before, BackupHealth::Ok));
    world.control("backup-verify", PlanCommand::Start);
    let [OperationKind::Verify(failed)] = &world.run_plan(&db, |_, _| None)[..] else { panic!("one step") };
    assert_eq!(
        (&failed.backup.id, world.health(&db)),
        (&world.history(&db).backups[0].id, BackupHealth::VerifyFailed)
    );
}

#[test]
fn a_restore_cannot_be_left_half_done() {
    let (mut world, db) = deployed(2, &[]);
    let is_refused = |world: &World, command| {
        plans::apply(&world.state, "db", &PlanRequest::Control("restore".into(), command), world.now).is_err()
    };
    world.restore_data();
    assert!(is_refused(&world, PlanCommand::Skip));
    world.until("the members are stopped", |world| world.ready(&db).is_empty());
    let service = world.service(&db);
    let fewer = ServiceSpec { mode: ServiceMode::Replicated { replicas: 1 }, ..service.spec.clone() };
    assert!(gantry_planner::validate::service_spec(&world.state, fewer, Some(&service)).is_err());
    world.control("restore", PlanCommand::Cancel);
    assert!(is_refused(&world, PlanCommand::Cancel));
}

const ARCHIVE: [(&str, &str); 3] =
    [("backup.archive", "true"), ("backup.command", "save"), ("backup.restore-command", "load")];

#[test]
fn a_node_gets_an_archive_only_if_the_service_has_backups() {
    let archives = |world: &World| {
        [1, 2]
            .map(|it| gantry_planner::assignment(&world.state, &node(it)).archives.len())
            .iter()
            .sum::<usize>()
    };
    assert_eq!(archives(&deployed(1, &ARCHIVE).0), 1);

    let mut world = cluster(2);
    world.init_backups();
    let mut spec = database(1, &[&ARCHIVE[..], &[("backup", "false")]].concat());
    let container = spec.task_template.container_spec.as_mut().expect("a container");
    container.labels.insert("gantry.backup".into(), "true".into());
    world.deploy_members(spec);
    assert_eq!(archives(&world), 0);
}

#[test]
fn a_requested_backup_that_has_failed_is_repeated_after_a_delay() {
    let (mut world, db) = deployed(1, &ARCHIVE);
    let task = world.running(&db).remove(0);
    let report = gantry_model::member::HealthReport::parse("backup=due").map(Box::new);
    let container_status = Some(TaskContainerStatus { report, ..Default::default() });
    let status = TaskStatus { container_status, ..task.status.clone() };
    world.apply(&[Change::Status { task: task.id.clone(), status }]);
    world.step();
    assert_eq!(world.plan_of(&db, "backup").state, PlanState::Running);
    world.now += SignedDuration::from_mins(6);
    world.run_plan(&db, |_, _| None);
    world.steps(2);
    assert_eq!(world.plan_of(&db, "backup").state, PlanState::Failed);
    world.now += SignedDuration::from_mins(6);
    world.step();
    assert_eq!(world.plan_of(&db, "backup").state, PlanState::Running);
}

#[test]
fn another_service_does_not_affect_the_node_of_an_archive() {
    let (mut world, db) = deployed(1, &ARCHIVE);
    let mut assigner = Assigner::new(Arc::new(world.state.clone()));
    assert_eq!(assigner.assignment(&node(world.node_of(&db, 1))).archives.len(), 1);
    world.create(replicated("web", 0));
    assert_eq!(assigner.advance(&Arc::new(world.state.clone())).nodes, [].into());

    let mut spec = world.service(&db).spec.clone();
    spec.labels.insert("gantry.backup".into(), "false".into());
    world.update(&db, |it| *it = spec);
    assert!(assigner.advance(&Arc::new(world.state.clone())).nodes.contains(&node(world.node_of(&db, 1))));
}

/// Rolls the application `shop` back with two add-ons, of which the one at the index `failing` cannot be
/// restored. Returns the error, and whether the application runs again.
fn roll_back_with_addons(failing: usize) -> (String, bool) {
    let (mut world, first) = deployed(1, &ARCHIVE);
    let mut other = world.service(&first).spec.clone();
    other.name = "other".into();
    other.task_template.container_spec.as_mut().expect("a container").mounts[0].source =
        "other-{{.Task.Slot}}".into();
    let mut addons = [first, world.deploy_members(other)];
    addons.sort();
    for addon in &addons {
        let request = PlanRequest::Control("backup".into(), PlanCommand::Start);
        world.write(plans::apply(&world.state, addon.as_str(), &request, world.now).expect("a backup"));
        world.run_plan(addon, |_, kind| Some(u64::from(*kind != OperationKind::FindBackups)));
    }
    let labels = [(LABEL_STACK.to_owned(), "shop".to_owned())].into();
    let spec = ServiceSpec { labels, ..replicated("web", 1) };
    let web = world.create(spec.clone());
    world.steps(5);

    let own =
        DataSnapshot { addons: addons.clone().map(|id| (id, String::new())).into(), ..Default::default() };
    let submission = Submission {
        name: "shop".into(),
        spec: Application {
            services: [("web".into(), Component { write: Write::Update(web.clone()), ..spec.into() })].into(),
            restored_snapshot: Some(DataSnapshot { point_in_time: Some(world.now.into()), ..own.clone() }),
            ..Application::default()
        },
        labels: [(LABEL_STACK.to_owned(), "shop".to_owned())].into(),
        release: Some(Release { snapshot: Some(own), ..Release::default() }),
        ids: [world.ids.resource(), world.ids.resource()],
        ..Submission::default()
    };
    world.write(application::submit(&world.state, &submission, world.now).expect("a rollback"));
    let mut deployer = Deployer::default();
    for _ in 0..100 {
        let plan = deployer.plan(&world.state, world.now, &mut world.ids);
        world.write(plan.changes);
        let is_restoring =
            |id: &ServiceId| world.service(id).plan("restore").is_some_and(|it| it.is_unfinished());
        match addons.iter().position(is_restoring) {
            Some(index) => drop(world.run_plan(&addons[index], |_, kind| {
                (index != failing || !matches!(kind, OperationKind::Download(..))).then_some(0)
            })),
            None => world.steps(1),
        }
    }
    let ended = application::status(&world.state, "shop").deployments.pop().expect("a deployment");
    (ended.error, !world.service(&web).spec.is_stopped())
}

#[test]
fn an_application_does_not_run_on_add_ons_of_different_times() {
    let (error, runs) = roll_back_with_addons(0);
    assert!(runs && error.ends_with("has its previous data and version"), "{error}");
    let (error, runs) = roll_back_with_addons(1);
    assert!(!runs && error.contains("may have the older data"), "{error}");
}
