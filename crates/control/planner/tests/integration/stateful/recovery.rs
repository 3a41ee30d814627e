//! Tests of the recovery of a lost cluster.

use super::{STEP, cluster, database, labeled};
use crate::volumes::{bind, with_volumes};
use crate::world::{World, node, replicated};
use gantry_model::backup::{BackupRef, BackupView};
use gantry_model::container::BindOptions;
use gantry_model::id::ServiceId;
use gantry_model::operation_status::OperationState;
use gantry_model::plan::{OperationKind, PlanCommand, PlanRequest, PlanState};
use gantry_model::service::{LABEL_STACK, NetworkAttachmentConfig, ServiceMode, ServiceSpec};
use gantry_model::task::{TaskState, TaskStatus};
use gantry_model::task_volume::{Inventory, LocalVolume, inventory_key};
use gantry_planner::{Change, application, backup, plans, recovery, validate};
use gantry_resources::application::{Application, ApplicationStatus, DeploymentStatus, LABEL_DIR, Stage};
use gantry_resources::backup_config::{BackupConfig, NAME, repository_path};
use gantry_resources::recovery::{DisasterRecovery, RecoveryPhase as Phase, RecoveryStatus, RecoveryUpdate};
use gantry_resources::volume::Volume;
use gantry_resources::{RawResource, Resource};
use std::collections::BTreeMap;

fn in_stack(stack: &str, mut spec: ServiceSpec) -> ServiceSpec {
    spec.labels.insert(LABEL_STACK.to_owned(), stack.to_owned());
    spec
}

/// Returns a repository of `db` whose backups have these origins and IDs.
fn listing(world: &World, backups: &[(&str, &str)]) -> recovery::Repositories {
    let part = |(origin, id): (&str, &str), slot: u64| BackupView {
        id: id.to_owned(),
        source: format!("replica-{slot}"),
        origin: origin.to_owned(),
        is_current: false,
        is_unknown: false,
        cluster: String::new(),
        time: world.now.into(),
        snapshot: String::new(),
        repository: String::new(),
        complete: false,
        mount_points: vec!["/0".to_owned()],
    };
    [("db".to_owned(), backups.iter().flat_map(|backup| [part(*backup, 1), part(*backup, 2)]).collect())]
        .into()
}

/// Returns a cluster whose nodes 1 and 2 are lost, and whose node 3 recovers it, with the ID of `db`.
///
/// `db` has two members with a backup, `client` shares its network, `blog` has a volume without a backup, and
/// `static` has no data.
fn lost() -> (World, ServiceId) {
    let mut world = cluster(2);
    world.init_backups();
    let db = world.deploy_members(database(2, &[("backup", "true")]));
    let mut client = replicated("client", 1);
    client.task_template.networks =
        vec![NetworkAttachmentConfig { target: "back".into(), ..Default::default() }];
    let tick = labeled(replicated("tick", 1), &[("job.schedule", "@every 1s")]);
    let blog =
        [with_volumes("blog", 1, &["posts"]), replicated("proxy", 1)].map(|spec| in_stack("blog", spec));
    [client, replicated("static", 1), tick].into_iter().chain(blog).for_each(|spec| drop(world.create(spec)));
    world.steps(8);
    for name in ["data-1", "data-2", "posts"] {
        let node_id = world.state.resources().get::<Volume>(name).expect("a record").spec.node_id.clone();
        bind(&mut world, name, &Volume { node_id, id: name.into(), provisional: false });
    }
    world.control("backup", PlanCommand::Start);
    world.await_plan(&db, "backup", PlanState::Complete);
    let history = backup::history(&world.state, &world.service(&db)).expect("a history").clone();
    let real = &history.backups[0].id;
    let listed = listing(&world, &[(&history.origin, real), (&history.origin, "forged")]);
    let status = recovery::prepare(&world.state, listed, &BTreeMap::new(), "host3").expect("a plan");
    assert_eq!(status.services["db"].backup.as_ref().map(|it| &it.id), Some(real));
    assert!(status.warnings[0].ends_with("--backup db=forged"), "{status:?}");

    world.agents.clear();
    world.add_node(3);
    world.apply(&plans::reset(&world.state));
    world.apply(&backup::after_recovery(&world.state, world.now));
    let destination = world.state.resources().get::<BackupConfig>(NAME).expect("a destination").spec.clone();
    world.apply(&recovery::begin(&world.state, status, &destination, &node(3), world.now));
    (world, db)
}

impl World {
    fn recovery(&self) -> &RecoveryStatus {
        recovery::status(&self.state).expect("a recovery")
    }

    fn update_recovery(&mut self, request: &RecoveryUpdate) {
        let mut status = self.recovery().clone();
        let backups = listing(self, &[("other", "chosen")]);
        recovery::update(&self.state, &mut status, request, backups).expect("a valid request");
        self.set_recovery(&status);
    }

    fn set_recovery(&mut self, status: &RecoveryStatus) {
        let stored = self.state.resources().all::<DisasterRecovery>().next().expect("a recovery");
        self.apply(&[Change::replace(stored.raw.with_status(status).into())]);
    }

    /// Adds node 4, and makes nodes 3 and 4 with these volumes the replacements of 1 and 2.
    fn replace_nodes(&mut self, volumes: &[&str]) {
        self.add_node(4);
        let inventory: Inventory =
            volumes.iter().map(|it| (inventory_key(it), LocalVolume::Data((*it).into()))).collect();
        [3, 4].into_iter().for_each(|number| {
            self.change_node(number, |node| node.volumes = Some(inventory.clone().into()))
        });
        let nodes = [("host1", "host3"), ("host2", "host4")]
            .map(|(old, new)| (old.to_owned(), new.to_owned()))
            .into();
        self.update_recovery(&RecoveryUpdate { nodes, ..RecoveryUpdate::default() });
    }

    /// Runs until the recovery is idle, and calls `each` every second. Returns the services that run.
    fn recover(&mut self, mut each: impl FnMut(&mut Self)) -> Vec<String> {
        for _ in 0..400 {
            let changes = recovery::plan(&self.state, self.now, &mut self.ids).changes;
            self.apply(&changes);
            self.step();
            each(self);
            if recovery::status(&self.state).is_none_or(|status| status.is_idle) {
                let services = self.state.services().sorted().into_iter();
                return services
                    .filter(|it| !self.running(&it.id).is_empty())
                    .map(|it| it.spec.name.clone())
                    .collect();
            }
        }
        panic!("the recovery does not end: {:#?}\n{}", self.recovery(), self.table());
    }

    fn open_steps(&self) -> Vec<(gantry_model::id::TaskId, OperationKind)> {
        let tasks = self.state.tasks().iter().filter(|task| !task.status.state.is_terminal());
        tasks.filter_map(|task| Some((task.id.clone(), task.operation.as_ref()?.kind.clone()))).collect()
    }
}

fn sorted(mut names: Vec<String>) -> String {
    names.sort();
    names.join(" ")
}

#[test]
fn a_recovery_starts_no_service_before_its_data_is_back() {
    let (mut world, db) = lost();
    assert_eq!(sorted(world.recover(|_| ())), "static");
    assert!(world.recovery().services["db"].message.starts_with("waiting for a node that replaces host"));

    // Not even a user can start it.
    world.update(&db, |spec| spec.mode = ServiceMode::Replicated { replicas: 2 });
    world.steps(10);
    assert!(world.running(&db).is_empty());

    world.replace_nodes(&[]);
    let (runs, mut swaps) = (world.state.runs().len(), std::collections::BTreeSet::new());
    let running = world.recover(|world| {
        swaps.extend(
            world.open_steps().into_iter().filter(|it| matches!(it.1, OperationKind::Swap(_))).map(|it| it.0),
        );
        let client = &world.state.service_named("client").expect("the client").id;
        let is_restored = world.recovery().services["db"].is_restored;
        assert!(
            is_restored || world.running(&db).is_empty() && world.running(client).is_empty(),
            "{}",
            world.table()
        );
    });
    assert_eq!((sorted(running).as_str(), swaps.len(), world.spread(&db).len()), ("client db static", 2, 2));
    assert_eq!(world.recovery().services["proxy"].message, "volume posts has no backup");

    world.now += jiff::SignedDuration::from_hours(30);
    world.steps(3);
    assert_eq!((world.state.runs().len(), world.open_steps()), (runs, Vec::new()), "a drill has an effect");
    let origin = backup::history(&world.state, &world.service(&db)).expect("a history").origin.clone();
    let restored = world.recovery().services["db"].backup.clone().expect("a backup");
    world.update_recovery(&RecoveryUpdate { confirm: true, ..RecoveryUpdate::default() });
    world.recover(|_| ());
    // The new server may be lost too, before its first backup.
    let listed = listing(&world, &[(&origin, &restored.id), ("new", "later")]);
    let next = recovery::prepare(&world.state, listed, &BTreeMap::new(), "host3").expect("a plan");
    assert_eq!(next.services["db"].backup, Some(restored));
    assert!(next.warnings[0].ends_with("--backup db=later"), "{next:?}");
    let tick = world.state.service_named("tick").expect("the job").id.clone();
    world.until("the job runs", |world| !world.running(&tick).is_empty());
    assert_eq!(backup::pause_reason(&world.state, &world.service(&db)), None);
    assert_ne!(backup::history(&world.state, &world.service(&db)).expect("a history").origin, origin);
}

#[test]
fn a_failed_restore_keeps_its_service_and_the_clients_stopped_until_it_is_retried() {
    let (mut world, _) = lost();
    world.replace_nodes(&[]);
    world.short.remove(STEP);
    let running = world.recover(|world| {
        for (task, kind) in world.open_steps() {
            let state =
                if matches!(kind, OperationKind::Swap(_)) { TaskState::Failed } else { TaskState::Complete };
            world.apply(&[Change::Status { task, status: TaskStatus { state, ..TaskStatus::default() } }]);
        }
    });
    world.steps(10);
    let phases = ["db", "client"].map(|name| world.recovery().services[name].phase);
    assert_eq!((sorted(running), phases), ("static".to_owned(), [Phase::Failed; 2]));
    assert_eq!(sorted(world.recover(|_| ())), "static");

    world.short.insert(STEP.into());
    world.update_recovery(&RecoveryUpdate { retry: true, ..RecoveryUpdate::default() });
    assert_eq!(sorted(world.recover(|_| ())), "client db static");
}

#[test]
fn a_service_that_has_got_no_backup_can_be_given_one_later() {
    let (mut world, _) = lost();
    let mut status = world.recovery().clone();
    let db = status.services.get_mut("db").expect("the database");
    (db.backup, db.missing) = (None, vec!["volume data-1".to_owned()]);
    world.set_recovery(&status);
    world.replace_nodes(&[]);
    assert_eq!(sorted(world.recover(|_| ())), "client static");

    let request =
        |id: &str| RecoveryUpdate { backups: [("db".into(), id.into())].into(), ..Default::default() };
    world.update_recovery(&request("chosen"));
    assert_eq!(sorted(world.recover(|_| ())), "client db static");
    assert!(world.recovery().services["db"].is_restored);
    let late =
        recovery::update(&world.state, &mut world.recovery().clone(), &request("another"), BTreeMap::new());
    assert!(late.is_err_and(|error| error.to_string().contains("already has its data")));
}

#[test]
fn a_backup_that_a_user_restores_during_a_recovery_is_the_one_that_the_next_recovery_gets() {
    let (mut world, db) = lost();
    world.replace_nodes(&[]);
    world.recover(|_| ());
    let first = world.recovery().services["db"].backup.clone().expect("a backup");
    let chosen = BackupRef { id: "earlier".into(), ..first.clone() };
    world.steps(1);
    let request = PlanRequest::Restore(chosen.clone());
    world.apply(&plans::apply(&world.state, "db", &request, world.now).expect("a restore"));
    world.await_plan(&db, "restore", PlanState::Complete);
    world.update_recovery(&RecoveryUpdate { confirm: true, ..RecoveryUpdate::default() });
    world.recover(|_| ());
    let listed = listing(&world, &[(&first.origin, "earlier"), (&first.origin, &first.id)]);
    let next = recovery::prepare(&world.state, listed, &BTreeMap::new(), "host3").expect("a plan");
    assert_eq!(next.services["db"].backup, Some(chosen));
}

#[test]
fn a_recovery_gets_the_backup_that_was_last_taken_or_restored() {
    let mut world = cluster(2);
    world.init_backups();
    let db = world.deploy_members(database(2, &[("backup", "true")]));
    let back_up = |world: &mut World| {
        world.control("backup", PlanCommand::Start);
        world.await_plan(&db, "backup", PlanState::Complete);
        let history = backup::history(&world.state, &world.service(&db)).expect("a history");
        let (origin, id) = (history.origin.clone(), history.latest().expect("a backup").id.clone());
        BackupRef {
            target: Default::default(),
            destination: NAME.into(),
            repository: repository_path(&world.service(&db).spec),
            origin,
            id,
        }
    };
    let restore = |world: &mut World, backup: &BackupRef| {
        let (saved, request) =
            (backup::latest_backups_hash(&world.state), PlanRequest::Restore(backup.clone()));
        world.apply(&plans::apply(&world.state, "db", &request, world.now).expect("a restore"));
        world.await_plan(&db, "restore", PlanState::Complete);
        assert_ne!(backup::latest_backups_hash(&world.state), saved, "the state is not backed up again");
    };
    let plan = |world: &World, all: &[&BackupRef]| {
        let listed = listing(world, &Vec::from_iter(all.iter().map(|it| (&*it.origin, &*it.id))));
        let plan = recovery::prepare(&world.state, listed, &BTreeMap::new(), "host3").expect("a plan");
        (plan.services["db"].backup.clone().expect("a backup"), plan.warnings.concat())
    };
    let [good, bad] = [(); 2].map(|()| back_up(&mut world));
    restore(&mut world, &good);
    let (chosen, warning) = plan(&world, &[&good, &bad]);
    assert!(chosen == good && warning.ends_with(&format!("--backup db={}", bad.id)), "{chosen:?}: {warning}");

    restore(
        &mut world,
        &BackupRef { repository: "services/other".into(), id: "foreign".into(), ..good.clone() },
    );
    let (chosen, warning) = plan(&world, &[&good, &bad]);
    assert!(chosen == bad && warning.contains("--from services/other db foreign"), "{chosen:?}: {warning}");

    let next = back_up(&mut world);
    assert_eq!(plan(&world, &[&good, &bad, &next]), (next, String::new()));
}

#[test]
fn the_plan_warns_about_a_later_backup_of_the_same_cluster_and_about_constraints_on_lost_nodes() {
    let mut world = cluster(2);
    world.init_backups();
    let db = world.deploy_members(database(2, &[("backup", "true")]));
    world.control("backup", PlanCommand::Start);
    world.await_plan(&db, "backup", PlanState::Complete);
    let mut pinned = replicated("pinned", 1);
    pinned.task_template.placement.constraints.push("node.hostname == host1".into());
    world.create(pinned);
    let history = backup::history(&world.state, &world.service(&db)).expect("a history");
    let warnings = |cluster: &str, hostname: &str| {
        let mut listed = listing(&world, &[(&history.origin, &history.backups[0].id), ("other", "later")]);
        listed.values_mut().flatten().for_each(|it| it.cluster = cluster.to_owned());
        recovery::prepare(&world.state, listed, &BTreeMap::new(), hostname)
            .expect("a plan")
            .warnings
            .join("\n")
    };
    let own = world.state.cluster().expect("a cluster").cluster.id.as_str();
    assert!(warnings(own, "host1").ends_with("--backup db=later"));
    assert_eq!(warnings("staging", "host1"), "");
    assert!(warnings("staging", "new").ends_with("node.hostname == host1"));
}

#[test]
fn volumes_that_have_survived_are_kept() {
    let (mut world, _) = lost();
    world.replace_nodes(&["data-1", "data-2", "posts"]);
    let running = world.recover(|world| assert_eq!(world.open_steps(), []));
    assert_eq!(sorted(running), "blog client db proxy static");
}

#[test]
fn a_restored_state_does_not_resume_a_rollback_with_data() {
    for (stage, expected) in
        [(Stage::SwapData, OperationState::Canceled), (Stage::Services, OperationState::Running)]
    {
        let mut world = cluster(1);
        let deployment = DeploymentStatus { state: OperationState::Running, stage, ..Default::default() };
        let stored = RawResource::new(Application::KIND, "shop", &Application::default())
            .with_id(world.ids.resource());
        world.apply(&[Change::create(
            stored.with_status(&ApplicationStatus { deployments: vec![deployment] }).into(),
        )]);
        world.restore(world.state.clone());
        assert_eq!(application::status(&world.state, "shop").deployments[0].state, expected);
    }
}

#[test]
fn bind_mounts_are_backed_up_without_a_volume_beside_them() {
    let mut world = cluster(1);
    world.init_backups();
    let check = |source: &str, settings: &[(&str, &str)]| {
        let mut spec =
            labeled(with_volumes("wiki", 1, &[source]), &[&[("backup", "true")], settings].concat());
        let mount = &mut spec.task_template.container_spec.as_mut().expect("a container").mounts[0];
        (mount.r#type, mount.target) = ("bind".into(), "/pages".into());
        mount.bind_options = Some(BindOptions { create_mountpoint: true, ..BindOptions::default() });
        spec.labels.insert(LABEL_DIR.into(), "/srv/wiki".into());
        validate::service_spec(&world.state, spec, None).map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(check("/srv/wiki/pages", &[]), Ok(()));
    assert_eq!(check("/srv/pages", &[("backup.include-binds", "/pages")]), Ok(()));
    assert!(check("/srv/pages", &[]).is_err_and(|it| it.ends_with("Add /pages to backup.include-binds")));
}
