//! Chaos test for jobs on real nodes: the leader is killed every 20 s, nodes are partitioned and clocks are
//! skewed by an hour.
//!
//! `GANTRY_STORM=2000,600` sets the number of jobs and the duration in seconds.

use crate::jobs::{has, with_sample};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::{self, IMAGE, Nodes, Setup};
use acceptance::recorder::Recorder;
use acceptance::suite::{Case, full};
use acceptance::wait;
use gantry_model::job::{Run, RunState};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub const CASES: &[Case<()>] =
    &[full("in a storm every due run happens, and no singleton runs twice", storm)];

const ROUND: Duration = Duration::from_secs(20);
/// Three managers and two workers.
const NODES: usize = 5;

/// Writes a `gantry` wrapper that skews the daemon clocks on nodes 2 and 3. Containers keep the real time.
fn with_wrong_clocks(dir: &Path) -> PathBuf {
    let script = format!(
        r#"#!/bin/sh
case "$*" in daemon*node2*) export FAKETIME=+1h;; daemon*node3*) export FAKETIME=-1h;; esac
[ -z "$FAKETIME" ] || {{ echo $$ >> "$0.pids"; rm -f /dev/shm/*faketime_s?m_$$; }}
[ -z "$FAKETIME" ] || export FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1 LD_PRELOAD=/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1
exec {} "$@"
"#,
        nodes::gantry().display()
    );
    let path = dir.join("gantry");
    std::fs::write(&path, script)
        .and_then(|()| std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)))
        .expect("a script");
    path
}

/// The wrapper's directory. Dropping it also removes the two /dev/shm files that libfaketime leaks per killed
/// process.
struct FakeClock(tempfile::TempDir);

impl Drop for FakeClock {
    fn drop(&mut self) {
        for pid in std::fs::read_to_string(self.0.path().join("gantry.pids")).unwrap_or_default().lines() {
            for name in ["faketime_shm", "sem.faketime_sem"] {
                drop(std::fs::remove_file(format!("/dev/shm/{name}_{pid}")));
            }
        }
    }
}

/// Kills the leader every round. Rounds alternate between partitioning a worker beyond its lease and briefly
/// partitioning the new leader.
fn blow(nodes: &Nodes, rounds: u32) {
    let begun = Instant::now();
    let link = |number, up| nodes.playground().set_link(number, up).expect("the link");
    for round in 0..rounds {
        // These sleeps schedule the faults.
        let at = |second| {
            std::thread::sleep((ROUND * round + Duration::from_secs(second)).saturating_sub(begun.elapsed()))
        };
        let (first, worker) = (nodes.leader(), 4 + round as usize / 3 % 2);
        link(worker, round % 3 == 2);
        nodes.kill_daemon(first);
        at(4);
        nodes.start_daemon(first);
        if round % 3 == 2 {
            at(8);
            let second = nodes.leader();
            link(second, false);
            at(15);
            link(second, true);
        }
        at(ROUND.as_secs());
    }
    (1..=NODES).for_each(|number| link(number, true));
}

fn storm((): &()) {
    let size = std::env::var("GANTRY_STORM").unwrap_or("60,60".to_owned());
    let size = size
        .split_once(',')
        .and_then(|(jobs, seconds)| jobs.parse::<i64>().ok().zip(seconds.parse::<u32>().ok()));
    let (count, seconds) = size.expect("GANTRY_STORM is JOBS,SECONDS");
    let (dir, witness) = (FakeClock(tempfile::tempdir().expect("a folder")), Recorder::default());
    let nodes = with_sample(Setup::new(NODES).run_by(with_wrong_clocks(dir.0.path())).up());
    let docker = nodes.docker(1);
    docker.ok("node demote node4 node5");
    wait::until("the clocks are known", WAIT_TIMEOUT, || {
        let known = docker.get("nodes")?.to_string();
        wait::that(known.matches("GantryClockSkew").count() == 2, known)
    });
    let create = |name: &str, millis, labels| {
        docker
            .call("POST", "services/create", &witness.service(name, IMAGE, millis, &labels))
            .expect("a service")
    };
    create("service", 3_600_000, json!({"gantry.singleton": "true"}));
    let period = (count / 12).max(15);
    let jobs: Vec<(String, i64)> =
        (0..count).map(|number| (format!("j{number}"), period + number % period)).collect();
    for (number, (name, every)) in jobs.iter().enumerate() {
        let labels = json!({
            "gantry.job.schedule": format!("@every {every}s"), "gantry.job.missed": "all", "gantry.job.overlap": "queue",
            "gantry.job.keep": "1000", "gantry.singleton": (number % 2 == 0).to_string(),
        });
        create(name, if number % 4 == 0 { 10_000 } else { 200 }, labels);
    }
    blow(&nodes, seconds / ROUND.as_secs() as u32);
    let end = Timestamp::now();
    let runs: Vec<Run> = jobs.iter().flat_map(|(name, every)| due_runs(&nodes, name, *every, end)).collect();
    let starts = witness.starts();
    for run in &runs {
        let seen = starts.iter().filter(|start| start.due == Some(run.due) && start.job == run.job).count();
        assert!((1..=run.attempts().count()).contains(&seen), "{seen} starts of {run:?}");
    }
    for start in &starts {
        let is_singleton = !start.job.ends_with(['1', '3', '5', '7', '9']);
        assert!(!(is_singleton && start.is_twice), "{start:?}");
        assert!(
            start.due.is_none_or(|due| due.duration_since(start.at).as_secs() < 5),
            "too early: {start:?}"
        );
    }
    let again = runs.iter().filter(|run| run.attempts().count() > 1).count();
    println!(
        "  {count} jobs, {seconds} s: all {} due runs have succeeded, {again} of them after an interruption",
        runs.len()
    );
    has(&(1..=3).map(|number| nodes.daemon_log(number)).collect::<String>(), &["ClockSkew"]);
}

/// Waits until a job has exactly one successful run for every scheduled time so far.
fn due_runs(nodes: &Nodes, name: &str, every: i64, end: Timestamp) -> Vec<Run> {
    wait::until(&format!("all runs of {name} have succeeded"), WAIT_TIMEOUT * 6, || {
        let service = nodes.docker(1).get(&format!("services/{name}"))?;
        let created: Timestamp =
            serde_json::from_value(service["CreatedAt"].clone()).map_err(|e| e.to_string())?;
        let due =
            (1..).map(|nth| created + SignedDuration::from_secs(nth * every)).take_while(|due| *due <= end);
        let listed = nodes.docker(1).get(&format!("gantry/jobs/{name}/runs"))?;
        let mut runs: Vec<Run> = serde_json::from_value(listed.clone()).map_err(|e| e.to_string())?;
        runs.retain(|run| run.due <= end);
        let is_done =
            runs.iter().rev().map(|run| (run.due, run.state)).eq(due.map(|due| (due, RunState::Succeeded)));
        if is_done { Ok(runs) } else { Err(listed.to_string()) }
    })
}
