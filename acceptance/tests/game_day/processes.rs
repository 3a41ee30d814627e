//! Disk, CPU, memory, clock and process faults.

use crate::game_day::{Container, during, fault, has, inject, noted, victim, why_ended, why_not};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::{IMAGE, Nodes, client_of};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use jiff::Timestamp;
use std::time::{Duration, Instant};

pub const CASES: &[Case<Nodes>] = &[
    case("a disk is full for one container, and not for its neighbour on the same volume", full_disk),
    full("a disk is slow for one container", slow_disk),
    full("pressure takes processors and memory within the container's limits", pressure).serial(),
    full("the clock of one container is off, also for its new processes", clock),
    full("a paused container answers nobody, and can be killed", pause),
    full("a killed container is restarted by its policy, once in each round", kill),
    full("the dead of a Compose service count against the budget", dead_count),
    full(
        "a traced program can crash, exec among threads, end its first thread, and filter its calls",
        awkward,
    ),
];

fn full_disk(nodes: &Nodes) {
    let [neighbour, victim] =
        ["neighbour", "victim"].map(|name| Container::run(nodes, 1, name, "-v store:/store"));
    victim.sh("echo old > /store/file");
    during(nodes, "--disk-full /store", || {
        for script in [
            "echo more >> /store/file",
            "busybox cp /bin/busybox /store/copy",
            "busybox fallocate -l 1000000 /store/room",
        ] {
            has(&victim.sh(script), &["No space left"]);
        }
        let overwrites = "echo new 1<> /store/file; echo elsewhere > /tmp/file; cat /store/file /tmp/file";
        assert_eq!(victim.sh(overwrites), "new\nelsewhere");
        assert_eq!(victim.sh("busybox stat -f -c %a /store"), "0");
        assert_eq!(neighbour.sh("echo more >> /store/file; cat /store/file"), "new\nmore");
    });
    assert_eq!(victim.sh("echo again >> /store/file; cat /store/file"), "new\nmore\nagain");
    fault(nodes, "create nowhere --target container=victim --disk-full /missing --for 1m");
    has(&noted(nodes, "nowhere", 1, why_not)[0], &["/missing", "No such file"]);
}

/// Returns the time taken to write 2 MB, bypassing the page cache.
pub fn write_time(guest: &Container) -> Duration {
    let begin = Instant::now();
    has(
        &guest.sh("busybox dd if=/dev/zero of=/store/file bs=64k count=32 oflag=direct"),
        &["32+0 records out"],
    );
    begin.elapsed()
}

/// Creates a directory on a real disk and returns the `run` flags to mount it. Node data may be on tmpfs.
pub fn on_disk() -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
    let flags = format!("-v {}:/store", dir.path().display());
    (dir, flags)
}

/// Waits until writes are no longer throttled. Writing 2 MB at 512 kB/s takes four seconds.
pub fn writes_fast(guest: &Container) {
    wait::until("the disk is fast", WAIT_TIMEOUT, || {
        wait::that(write_time(guest) < Duration::from_secs(3), "it is slow")
    });
}

fn slow_disk(nodes: &Nodes) {
    let (_dir, flags) = on_disk();
    let [neighbour, victim] = ["neighbour", "victim"].map(|name| Container::run(nodes, 1, name, &flags));
    for flags in ["--disk-rate 512k", "--disk-iops 6"] {
        during(nodes, flags, || {
            assert!(write_time(&victim) > Duration::from_secs(3), "{flags}");
            writes_fast(&neighbour);
        });
    }
    writes_fast(&victim);
}

fn pressure(nodes: &Nodes) {
    let guest = Container::run(nodes, 1, "victim", "--cpus 0.3 --memory 128m");
    let stats = || guest.docker.get("containers/victim/stats?stream=0&one-shot=1").expect("statistics");
    let reaches = |what: &str, path: &str, holds: &dyn Fn(u64) -> bool| {
        wait::until(what, WAIT_TIMEOUT, || {
            let value = stats().pointer(path).and_then(serde_json::Value::as_u64).expect(path);
            wait::that(holds(value), value.to_string())
        });
    };
    during(nodes, "--cpu 2", || {
        reaches("it is throttled", "/cpu_stats/throttling_data/throttled_periods", &|count| count > 5)
    });
    during(nodes, "--memory 75%", || {
        reaches("memory is taken", "/memory_stats/usage", &|bytes| (92..110).contains(&(bytes >> 20)))
    });
    reaches("memory is free", "/memory_stats/usage", &|bytes| bytes < 30 << 20);
    inject(nodes, "greedy", 1, "--target container=victim --memory 1g");
    has(&noted(nodes, "greedy", 1, why_ended)[0], &["killed"]);
    assert_eq!(guest.sh("echo alive"), "alive");
}

/// Returns how many hours a Unix timestamp is ahead of the host clock.
fn hours_ahead(seconds: &str) -> i64 {
    let seconds: i64 = seconds.trim().parse().unwrap_or_else(|_| panic!("{seconds:?} is no time"));
    ((seconds - Timestamp::now().as_second()) as f64 / 3600.0).round() as i64
}

/// Starts a container that repeatedly records the time, both from PID 1 and from new child processes.
pub fn ticker(nodes: &Nodes, node: usize, name: &str) -> Container {
    let script = r#"BEGIN { while (1) { print systime() > "/tmp/new"; close("/tmp/new"); system("busybox date +%s >> /tmp/new; busybox mv /tmp/new /tmp/now; busybox usleep 20000") } }"#;
    nodes.docker(node).ok_args(&["run", "-d", "--name", name, IMAGE, "busybox", "awk", script]);
    Container::find(nodes, node, name)
}

/// Waits until both of a ticker's timestamps are `hours` ahead. Works without the daemon.
pub fn ticks_ahead(guest: &Container, hours: i64) {
    wait::until(&format!("the clock is {hours} hours ahead"), WAIT_TIMEOUT, || {
        let text = std::fs::read_to_string(format!("/proc/{}/root/tmp/now", guest.pid))
            .map_err(|error| error.to_string())?;
        wait::that(text.lines().map(hours_ahead).eq([hours; 2]), text.clone())
    });
}

fn clock(nodes: &Nodes) {
    let [neighbour, victim] = ["neighbour", "victim"].map(|name| ticker(nodes, 1, name));
    for hours in [5, -48] {
        during(nodes, &format!("--clock {hours}h"), || {
            ticks_ahead(&victim, hours);
            ticks_ahead(&neighbour, 0);
            assert_eq!(hours_ahead(&victim.sh("busybox date +%s")), hours);
        });
        ticks_ahead(&victim, 0);
    }
}

fn pause(nodes: &Nodes) {
    let [neighbour, victim] = ["neighbour", "victim"].map(|name| Container::run(nodes, 1, name, ""));
    let script = format!("busybox timeout 1 /sample-server get http://{}/", victim.ip());
    assert!(!during(nodes, "--pause", || neighbour.sh(&script)).contains("host="));
    has(
        &client_of(neighbour.pid.into(), &["sample-server", "get", &format!("http://{}/", victim.ip())]).out,
        &["host="],
    );
    inject(nodes, "held", 1, "--target container=victim --pause");
    victim.docker.ok("kill victim");
    assert_eq!(noted(nodes, "held", 1, why_ended), ["the container exited"]);
}

fn kill(nodes: &Nodes) {
    let guest = Container::run(nodes, 2, "victim", "--restart always");
    let played = nodes.gantry(
        1,
        &"fault create crash --wait --target container=victim --kill KILL --every 3s --duration 6s"
            .split(' ')
            .collect::<Vec<_>>(),
    );
    assert_eq!(played.code, 0, "{}{}", played.out, played.err);
    assert_eq!(noted(nodes, "crash", 2, victim), ["victim"; 2]);
    assert_eq!(guest.docker.ok("inspect -f {{.RestartCount}} victim"), "2");
}

fn dead_count(nodes: &Nodes) {
    let labels = "-l com.docker.compose.project=p -l com.docker.compose.service=w -l tier";
    let _all = ["w1", "w2", "w3"].map(|name| Container::run(nodes, 1, name, labels));
    fault(nodes, "create crash --wait --target label=tier --kill KILL --every 2s --duration 6s");
    assert_eq!(nodes.docker(1).ok("ps -q -f label=tier").lines().count(), 2);
}

fn awkward(nodes: &Nodes) {
    let (dir, volume) = on_disk();
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/game_day/awkward.c");
    let mut compiler = std::process::Command::new("cc");
    compiler.args(["-static", "-pthread", source, "-o"]).arg(dir.path().join("awkward"));
    assert!(compiler.status().expect("run cc").success());
    let docker = nodes.docker(1);
    let start = |name: &str, effect: &str| {
        docker.ok(&format!("run -d --name {name} {volume} {IMAGE} /store/awkward {name}"));
        inject(nodes, name, 1, &format!("--target container={name} {effect}"));
    };
    let shows = |line: &str, wanted: &str| {
        wait::until(line, WAIT_TIMEOUT, || {
            let shown = docker.ok(line);
            wait::that(shown == wanted, shown)
        });
    };
    start("crash", "--clock 2h");
    docker.ok("exec -d crash busybox touch /go");
    shows("inspect -f {{.State.ExitCode}} crash", "139");

    start("leave", "--clock 2h");
    shows("logs --tail 1 leave", "2");
    docker.ok("exec leave busybox touch /go");
    let stat = format!("/proc/{}/stat", docker.ok("inspect -f {{.State.Pid}} leave"));
    wait::until("the first thread ends", WAIT_TIMEOUT, || {
        wait::that(std::fs::read_to_string(&stat).is_ok_and(|stat| stat.contains(") Z")), "it runs")
    });
    fault(nodes, "stop leave");
    shows("logs --tail 1 leave", "0");

    start("filter", "--disk-full /");
    shows("logs --tail 1 filter", "full");
    fault(nodes, "stop filter");
    shows("logs --tail 1 filter", "written");

    let victim = Container::run(nodes, 1, "victim", &volume);
    inject(nodes, "exec", 1, "--target container=victim --clock 2h");
    assert_eq!(victim.sh("for n in $(busybox seq 500); do /store/awkward exec; done; echo done"), "done");
    fault(nodes, "stop exec");
    assert_eq!(noted(nodes, "exec", 1, why_ended), ["the fault was stopped"]);
}
