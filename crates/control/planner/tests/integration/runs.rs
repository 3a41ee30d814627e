//! Tests for the scheduling and lifecycle of job runs.

use crate::world::{World, node, replicated, set_image};
use gantry_model::id::ServiceId;
use gantry_model::job::{AttemptState, JobAction, JobProblemKind, JobRecord, Run, RunState, SINGLETON_LABEL};
use gantry_model::service::{ServiceMode, ServiceSpec, TaskResources};
use gantry_planner::{Change, Object, Planner, State, clock, edit, job, lease, validate};
use jiff::SignedDuration;
use std::sync::Arc;

/// Builds a job from settings such as `retries=2|shards=3`. The image `short` succeeds, `broken` fails, and
/// others run forever.
pub fn spec(name: &str, image: &str, settings: &str) -> ServiceSpec {
    let mut spec = replicated(name, 1);
    set_image(&mut spec, image);
    for (key, value) in settings.split('|').filter_map(|setting| setting.split_once('=')) {
        let label = if key == "singleton" { SINGLETON_LABEL.to_owned() } else { format!("gantry.job.{key}") };
        spec.labels.insert(label, value.to_owned());
    }
    spec
}

fn reserving(mut spec: ServiceSpec, cpus: i64) -> ServiceSpec {
    spec.task_template.resources.reservations =
        Some(TaskResources { nano_cpus: cpus * 1_000_000_000, ..TaskResources::default() });
    spec
}

fn world(nodes: usize) -> World {
    let mut world = World::new(nodes);
    world.short.insert("short".into());
    world.broken.insert("broken".into());
    world
}

impl World {
    fn job(&mut self, name: &str, image: &str, settings: &str) -> ServiceId {
        let id = self.create(spec(name, image, settings));
        self.settle();
        id
    }

    fn ask(&mut self, job: &ServiceId, action: JobAction) {
        self.apply(&job::apply(&self.state, job.as_str(), action, self.now).expect("it is possible").0);
        self.settle();
    }

    /// Advances the clock as if no leader were running.
    fn leap(&mut self, seconds: i64) {
        self.now += SignedDuration::from_secs(seconds);
        self.settle();
    }

    fn states(&self, job: &ServiceId) -> String {
        self.state.runs_of(job).iter().map(|run| run.state.as_str()).collect::<Vec<_>>().join(" ")
    }

    fn last(&self, job: &ServiceId) -> Run {
        job::run_view(&self.state, self.state.runs_of(job).last().expect("a run"))
    }

    fn rest(&mut self) {
        self.until("no run is under way", |world| {
            world.state.open_runs().all(|run| run.state == RunState::Blocked)
        });
    }
}

#[test]
fn a_run_starts_at_its_time_and_leaves_only_its_record() {
    let mut world = world(2);
    let id = world.job("backup", "short", "schedule=30 2 * * *|zone=Europe/Berlin");
    let due = "2026-01-01T01:30:00Z".parse().expect("a time");
    assert_eq!(world.planner.plan(&world.state, world.now, &mut world.ids).wake_at, Some(due));
    world.leap(90 * 60 - 1);
    assert_eq!(world.states(&id), "");
    world.step();
    world.rest();
    let run = world.last(&id);
    assert_eq!((run.state, run.due, run.started_at), (RunState::Succeeded, due, Some(due)));
    assert!(world.state.tasks().is_empty());
    let saved = serde_json::to_vec(&world.state).expect("a snapshot");
    assert_eq!(serde_json::from_slice::<State>(&saved).expect("a state"), world.state);
    world.remove(&id);
    world.settle();
    assert!(world.state.runs().is_empty() && world.state.jobs().is_empty());
}

#[test]
fn runs_that_overlap_are_allowed_skipped_queued_or_replaced() {
    for (overlap, states, tasks) in [
        ("allow", "running running running", 3),
        ("skip", "running skipped skipped", 1),
        ("queue", "running waiting waiting", 1),
        ("queue-one|missed=drop", "running waiting skipped", 1),
        ("replace", "stopped stopped running", 1),
    ] {
        let mut world = world(1);
        let id = world.job("slow", "endless", &format!("schedule=@every 10s|overlap={overlap}"));
        world.steps(38);
        assert_eq!((world.states(&id).as_str(), world.running(&id).len()), (states, tasks), "{overlap}");
    }
}

#[test]
fn missed_runs_are_made_up_for_as_asked() {
    for (settings, states) in [
        ("missed=all", "succeeded succeeded succeeded succeeded"),
        ("missed=all|deadline=2h", "missed succeeded succeeded"),
        ("missed=last", "skipped succeeded"),
        ("missed=last|deadline=1m", "missed"),
        ("missed=once|deadline=1m", "skipped succeeded"),
        ("missed=drop", "missed"),
    ] {
        let mut world = world(1);
        let id = world.job("hourly", "short", &format!("schedule=@hourly|{settings}"));
        world.leap(4 * 3600 + 600);
        world.rest();
        assert_eq!(world.states(&id), states, "{settings}");
    }
}

#[test]
fn a_year_without_managers_makes_few_records() {
    let mut world = world(1);
    let last = world.job("last", "short", "schedule=* * * * * *");
    let all = world.job("all", "short", "schedule=* * * * * *|missed=all|overlap=queue");
    world.leap(365 * 86400);
    assert_eq!((world.states(&last).as_str(), world.last(&last).due), ("skipped running", world.now));
    assert_eq!(world.state.runs_of(&all).len(), 101);
}

#[test]
fn neither_a_pause_nor_a_new_schedule_is_made_up_for_but_a_change_loses_no_run() {
    let mut world = world(1);
    let id = world.job("tidy", "short", "schedule=@yearly|missed=all");
    world.leap(5 * 3600 + 1);
    world.update(&id, |spec| drop(spec.labels.insert("gantry.job.schedule".into(), "@hourly".into())));
    world.settle();
    world.ask(&id, JobAction::Pause);
    world.leap(5 * 3600);
    world.ask(&id, JobAction::Resume);
    assert_eq!(world.states(&id), "");
    world.now += SignedDuration::from_hours(1);
    world.update(&id, |spec| set_image(spec, "newer"));
    world.settle();
    assert_eq!(world.states(&id), "running");
}

#[test]
fn a_clock_that_goes_back_repeats_nothing_unless_it_was_far_off() {
    let mut world = world(1);
    let id = world.job("hourly", "short", "schedule=@hourly");
    for seconds in [3600, -1800, 1800] {
        world.leap(seconds);
        world.rest();
    }
    assert_eq!(world.states(&id), "succeeded");
    world.leap(-86400);
    world.leap(3600);
    assert_eq!(world.states(&id), "succeeded running");
}

#[test]
fn pauses_between_retries_double_and_a_time_limit_is_a_failure() {
    let mut world = world(1);
    let (flaky, slow) = (
        world.job("flaky", "broken", "retries=2|backoff=10s"),
        world.job("slow", "endless", "timeout=5s|retries=1"),
    );
    world.ask(&flaky, JobAction::Run);
    world.ask(&slow, JobAction::Run);
    world.rest();
    let ends: Vec<i64> =
        world.last(&flaky).attempts().filter_map(|attempt| Some(attempt.ended_at?.as_second())).collect();
    // A simulated container fails three seconds after creation.
    assert_eq!(ends.windows(2).map(|pair| pair[1] - pair[0] - 3).collect::<Vec<_>>(), [10, 20]);
    let run = world.last(&slow);
    assert_eq!(
        (run.state, run.attempts().count(), run.reason.as_str()),
        (RunState::Failed, 2, "timed out after 5s")
    );
}

#[test]
fn shards_of_a_lost_node_move_and_finished_ones_stay_finished() {
    for (failover, state, attempts) in [(true, RunState::Succeeded, 7), (false, RunState::Failed, 6)] {
        let mut world = world(3);
        let id = world.job("work", "short", &format!("shards=6|parallel=3|failover={failover}"));
        world.ask(&id, JobAction::Run);
        world.until("half is done", |world| world.last(&id).shards[2].has_succeeded());
        assert_eq!(world.state.tasks().len(), 3);
        world.lose(2);
        world.rest();
        assert_eq!((world.last(&id).state, world.last(&id).attempts().count()), (state, attempts));
        if !failover {
            world.ask(&id, JobAction::RunFailed(None));
            world.rest();
            assert_eq!((world.last(&id).state, world.last(&id).attempts().count()), (RunState::Succeeded, 1));
        }
    }
}

#[test]
fn a_job_on_each_node_is_dealt_anew_and_does_not_wait_for_a_lost_one() {
    let mut world = world(2);
    let id = world.create(ServiceSpec { mode: ServiceMode::Global, ..spec("tidy", "short", "schedule=") });
    world.ask(&id, JobAction::Run);
    world.lose(2);
    world.rest();
    assert_eq!(world.last(&id).reason, "shard host2: its node is not available");
    world.add_node(3);
    world.ask(&id, JobAction::Run);
    world.rest();
    assert_eq!(
        world.last(&id).attempts().map(|attempt| &attempt.node).collect::<Vec<_>>(),
        ["host1", "host3"]
    );
}

#[test]
fn an_urgent_job_stops_as_few_others_as_it_must_and_they_come_back() {
    let mut world = world(1);
    let web = world.create(reserving(replicated("web", 1), 1));
    let batch = world.create(reserving(spec("batch", "endless", "shards=3"), 1));
    let urgent = world.create(reserving(spec("urgent", "short", "priority=5"), 2));
    let giant = world.create(reserving(spec("giant", "short", "priority=9|deadline=20s"), 4));
    for id in [&batch, &giant, &urgent] {
        world.ask(id, JobAction::Run);
        world.steps(15);
    }
    assert_eq!(world.states(&urgent), "succeeded");
    let stopped =
        world.last(&batch).attempts().filter(|attempt| attempt.state == AttemptState::Interrupted).count();
    assert_eq!((stopped, world.running(&batch).len(), world.state.tasks_of_service(&web).count()), (2, 3, 1));
    assert_eq!(
        world.last(&giant).reason,
        "did not start within 20s: no suitable node (insufficient resources on 1 node)"
    );
}

#[test]
fn a_graph_runs_once_and_goes_on_from_where_it_failed() {
    let mut world = world(2);
    let jobs = [
        world.job("import", "short", "schedule="),
        world.job("left", "short", "after=import"),
        world.job("right", "broken", "after=import"),
        world.job("report", "short", "after=left,right"),
        world.job("alarm", "short", "after=right:failure"),
        world.job("tidy", "short", "after=import,report:always"),
    ];
    let after = |world: &mut World, action| {
        world.ask(&jobs[0], action);
        world.rest();
        jobs.each_ref().map(|job| world.states(job).replace("succeeded", "ok")).join(", ")
    };
    assert_eq!(after(&mut world, JobAction::Run), "ok, ok, failed, skipped, ok, ok");
    let repeated = job::runs_to_repeat(&world.state, "import", None).unwrap();
    assert_eq!(repeated.iter().map(|run| run.job.as_str()).collect::<Vec<_>>(), ["right"]);
    world.update(&jobs[2], |spec| set_image(spec, "short"));
    assert_eq!(
        after(&mut world, JobAction::RunFailed(None)),
        "ok, ok, failed ok, skipped ok, ok skipped, ok ok"
    );
    assert_eq!(after(&mut world, JobAction::RunAlone), "ok ok, ok, failed ok, skipped ok, ok skipped, ok ok");
}

#[test]
fn an_extra_run_of_one_branch_does_not_stand_in_for_the_next_graph() {
    let mut world = world(2);
    let import = world.job("import", "short", "schedule=");
    world.job("quick", "short", "after=import");
    let slow = world.job("slow", "short", "after=import|shards=3|parallel=1");
    let report = world.job("report", "short", "after=quick,slow");
    for id in [&slow, &import] {
        world.ask(id, JobAction::Run);
        world.rest();
    }
    assert_eq!(world.states(&report), "succeeded");
    assert!(world.last(&report).started_at >= world.last(&slow).ended_at);
}

#[test]
fn a_warm_container_takes_one_call_at_a_time() {
    let mut world = world(2);
    // Calls have no image.
    world.short.insert(String::new());
    let id = world.create(ServiceSpec {
        mode: ServiceMode::Replicated { replicas: 2 },
        ..spec("poll", "endless", "resident=stdin|shards=5")
    });
    world.ask(&id, JobAction::Run);
    world.until("the run has ended", |world| {
        assert!(world.state.tasks().len() <= 4);
        world.states(&id) == "succeeded"
    });
    assert_eq!((world.running(&id).len(), world.state.tasks().len()), (2, 2));
}

#[test]
fn the_history_is_kept_by_number_and_age() {
    let mut world = world(1);
    let id = world.job("often", "short", "schedule=@every 10s|keep=2|keep-for=1h");
    world.steps(58);
    world.ask(&id, JobAction::Pause);
    assert_eq!(world.state.runs_of(&id).iter().map(|run| run.number).collect::<Vec<_>>(), [4, 5]);
    world.leap(3600);
    assert_eq!(world.states(&id), "");
}

#[test]
fn jobs_that_fail_are_stuck_or_late_are_named() {
    let mut world = world(1);
    world.job("fine", "short", "schedule=@every 10s");
    world.job("fails", "broken", "schedule=@every 10s");
    world.job("orphan", "short", "after=gone");
    let stuck = world.job("stuck", "short", "schedule=@every 10s");
    world.create(reserving(spec("late", "short", "schedule=@every 10s"), 99));
    world.steps(18);
    world.update(&stuck, |spec| set_image(spec, "endless"));
    world.steps(70);
    let troubles = job::problems(&world.state, world.now);
    let named: Vec<_> = troubles.iter().map(|(name, trouble)| (name.as_str(), trouble.kind)).collect();
    assert_eq!(
        named,
        [
            ("fails", JobProblemKind::Failing),
            ("late", JobProblemKind::Late),
            ("orphan", JobProblemKind::Stuck),
            ("stuck", JobProblemKind::Stuck)
        ]
    );
}

#[test]
fn a_job_that_has_failed_once_has_a_problem_as_well_as_an_alert() {
    let mut world = world(1);
    let id = world.job("nightly", "broken", "schedule=@every 1m");
    world.until("a run has failed", |world| !job::failed_runs(&world.state).is_empty());
    let problem = job::summary(&world.state, &world.service(&id), world.now).and_then(|it| it.trouble);
    assert!(
        problem.as_ref().is_some_and(|it| it.detail.starts_with("run 1 ended with status failed")),
        "{problem:?}"
    );
}

#[test]
fn many_jobs_at_one_time_are_started_in_several_batches() {
    let mut world = world(3);
    (0..1500).for_each(|number| drop(world.create(spec(&format!("j{number}"), "short", "schedule=@hourly"))));
    world.settle();
    world.now += SignedDuration::from_hours(1);
    assert!(world.settle() > 3);
    assert_eq!(world.state.open_runs().count(), 1500);
}

#[test]
fn a_node_that_is_back_is_not_fenced_any_more() {
    let mut world = world(1);
    world.job("only", "endless", "singleton=true");
    world.steps(5);
    world.lose(1);
    let fence = lease::fence(&world.state, &node(1), world.now);
    world.regain(1);
    assert!(world.state.apply(world.state.index() + 1, world.now, &fence).is_err());
}

#[test]
fn each_leader_has_the_time_of_the_clock_in_the_middle() {
    const HOUR: i64 = 3_600_000;
    let (mut world, managers) = (world(3), [node(1), node(2), node(3)]);
    let clocks = [0, HOUR, -HOUR];
    for own in 0..3 {
        let ahead = |id: &_| Some(clocks[managers.iter().position(|other| other == id)?] - clocks[own]);
        assert_eq!(clock::offset(&world.state, &managers[own], &managers, ahead), -clocks[own]);
        world.change_node(own + 1, |node| node.clock_skew = clocks[own]);
    }
    assert_eq!(clock::offset(&world.state, &node(2), &managers, |_| None), -HOUR, "before it hears anybody");
    assert_eq!(clock::offset(&world.state, &node(2), &managers[..2], |_| Some(-HOUR)), -HOUR, "of two");
}

#[test]
fn impossible_jobs_are_refused_by_the_name_of_the_label() {
    let mut world = world(1);
    world.job("a", "short", "after=new");
    world.job("b", "short", "after=a");
    for (settings, label, words) in [
        ("schedule=0 0 30 2 *", "schedule", "never"),
        ("schedule=2020-01-01 12:00", "schedule", "past"),
        ("schedule=61 * * * *", "schedule", "minute"),
        ("zone=Mars/Olympus", "zone", "unknown time zone"),
        ("schedule=* * * * * *|timeout=1m", "timeout", "scheduled every 1s"),
        ("after=b", "after", "new after b after a after new"),
        ("after=new", "after", "new after new"),
        ("after=a:maybe", "after", "success, failure or always"),
        ("shards=1000000", "shards", "from 1 to 1000"),
        ("shards=a,b,a", "shards", "twice"),
        ("shards=1000|retries=50", "retries", "at most"),
        ("overlap=allow|singleton=true", "overlap", "singleton"),
        ("timeout=99999d", "timeout", "ten years"),
        ("resident=tcp", "resident", "stdin"),
        ("retry=1", "retry", "unknown setting"),
    ] {
        let checked = validate::service_spec(&world.state, spec("new", "short", settings), None);
        let reason = checked
            .and_then(|spec| validate::job_times(&spec, None, world.now))
            .expect_err(settings)
            .to_string();
        assert!(
            reason.starts_with(&format!("label gantry.job.{label}: ")) && reason.contains(words),
            "{reason}"
        );
    }
}

#[test]
fn a_machine_that_boots_with_an_old_time_repeats_nothing_when_its_clock_is_set() {
    let mut world = world(1);
    let id = world.job("hourly", "short", "schedule=@hourly|missed=all");
    for seconds in [3600, -86400, 86400] {
        world.leap(seconds);
        world.rest();
    }
    assert_eq!(world.states(&id), "succeeded");
}

#[test]
fn a_long_backlog_is_worked_off_and_a_pause_says_what_it_drops() {
    let mut world = world(1);
    let id = world.job("often", "short", "schedule=* * * * *|missed=all");
    world.leap(150 * 60);
    world.steps(20);
    assert!(!world.states(&id).contains("skipped"));
    world.ask(&id, JobAction::Pause);
    assert!(
        world.last(&id).reason.contains("later runs were also overdue")
            && world.state.open_runs().count() == 1
    );
}

#[test]
fn a_run_of_large_tasks_is_started_in_several_batches() {
    let mut world = world(1);
    let mut large = spec("large", "short", "shards=100|schedule=@hourly");
    large.labels.insert("ballast".into(), "x".repeat(100_000));
    world.create(large);
    world.now += SignedDuration::from_hours(1);
    assert!(world.settle() >= 5 && world.state.tasks().len() == 100);
}

#[test]
fn a_run_that_has_begun_does_not_wait_for_a_node_for_ever() {
    for settings in ["deadline=2h", "deadline=2h|resident=stdin"] {
        let mut world = world(1);
        let id = world.job("pinned", "endless", settings);
        world.ask(&id, JobAction::Run);
        world.steps(10);
        world.lose(1);
        world.steps(10);
        world.leap(7200);
        assert!(
            world.states(&id) == "failed" && world.last(&id).reason.contains("within 2h"),
            "{:?}",
            world.last(&id)
        );
    }
}

#[test]
fn a_slow_branch_does_not_starve_the_job_that_joins_it() {
    let mut world = world(1);
    world.job("import", "short", "schedule=@every 10s");
    world.job("slow", "short", "after=import|shards=3|parallel=1");
    let report = world.job("report", "short", "after=import,slow");
    world.steps(90);
    assert!(world.states(&report).starts_with("succeeded succeeded succeeded"), "{}", world.states(&report));
}

#[test]
fn a_singleton_that_becomes_a_job_waits_for_its_old_container() {
    let mut world = world(1);
    let id = world.job("only", "endless", "singleton=true");
    world.steps(8);
    world.lose(1);
    world.update(&id, |old| *old = spec("only", "short", "singleton=true|schedule="));
    world.add_node(2);
    world.ask(&id, JobAction::Run);
    world.steps(30);
    assert!(world.last(&id).reason.contains("predecessor"));
    world.apply(&lease::fence(&world.state, &node(1), world.now));
    world.rest();
    assert_eq!(world.states(&id), "succeeded");
}

#[test]
fn a_new_leader_of_very_many_jobs_begins_with_the_one_that_is_due_and_forgets_none() {
    let mut world = world(1);
    let new = |number: usize, schedule: &str| {
        let id = ServiceId::parse(&format!("j{number}")).expect("an id");
        let service = edit::service_created(id.clone(), spec(id.as_str(), "short", schedule));
        Change::create(Object::Service(Box::new(service)))
    };
    let mut jobs: Vec<Change> = (1..=6000).map(|number| new(number, "schedule=@every 1h")).collect();
    jobs.push(new(0, "schedule=@every 1m"));
    let plan = |world: &mut World| {
        let plan = world.planner.plan(&world.state, world.now, &mut world.ids);
        world.apply(&plan.changes);
        !plan.changes.is_empty() || plan.wake_at == Some(world.now)
    };
    world.apply(&jobs);
    while plan(&mut world) {}

    world.planner = Planner::default();
    world.now += SignedDuration::from_mins(1);
    plan(&mut world);
    assert_eq!(world.state.runs().len(), 1);
    while plan(&mut world) {}
    world.now += SignedDuration::from_mins(59);
    while plan(&mut world) {}
    let has_run = |job: &&Arc<JobRecord>| job.runs > 0;
    assert_eq!(world.state.jobs().iter().filter(has_run).count(), 6001);
}
