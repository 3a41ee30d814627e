//! Log delivery when receivers are down or stalled, or the daemon is killed.

use crate::log_drivers::receivers::{MaskedDir, Receiver};
use crate::log_drivers::{WAIT_TIMEOUT, await_event, await_no_queue, log_flags, run};
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use rustix::process::Signal;
use serde_json::Value;

pub const CASES: &[Case<Nodes>] = &[
    case("lines_outlast_their_receiver_their_container_and_the_daemon", lines_outlast_everything),
    full("a_receiver_that_comes_back_misses_nothing", a_receiver_comes_back),
    full("what_does_not_fit_the_buffer_is_counted_and_told", what_does_not_fit_is_told),
    full("only_a_blocking_container_waits_for_a_receiver_that_stalls", only_a_blocking_container_waits),
    full("on_a_full_disk_each_line_arrives_or_is_counted", on_a_full_disk),
    full("a_certificate_that_is_no_file_is_refused", a_certificate_that_is_no_file),
];

const TCP: &str = "syslog syslog-address=tcp://127.0.0.1:5514 syslog-format=rfc5424 tag={{.Name}}";

/// Returns the leading number of each message.
fn numbers(messages: &[Value]) -> Vec<u64> {
    messages.iter().filter_map(|message| message["text"].as_str()?.split(' ').next()?.parse().ok()).collect()
}

#[track_caller]
fn assert_counts_to(numbers: &[u64], last: u64) {
    let wrong = numbers.iter().zip(1..).position(|(found, wanted)| *found != wanted);
    assert_eq!((wrong, numbers.len() as u64), (None, last));
}

fn lines_outlast_everything(nodes: &Nodes) {
    run(nodes, "--rm --name removed", TCP, "seq 3000");
    let failed = await_event(nodes, "removed", "log_failed");
    assert_eq!(failed["error"], "failed to connect to log receiver tcp://127.0.0.1:5514: Connection refused");
    let dir = nodes.path("gate");
    std::fs::create_dir_all(&dir).expect("a folder");
    let script =
        "seq 1000; until [ -e /gate/open ]; do sleep 0.05; done; seq 1001 2000; touch /gate/done; sleep 600";
    run(nodes, &format!("-d --name running -v {}:/gate", dir.display()), TCP, script);
    nodes.kill_daemon(1);
    std::fs::write(dir.join("open"), "").expect("a file");
    wait::until("the lines are written", WAIT_TIMEOUT, || wait::that(dir.join("done").exists(), "not yet"));
    let rsyslog = Receiver::rsyslog(nodes);
    nodes.start_daemon(1);
    assert_counts_to(&numbers(&rsyslog.await_count("removed", 3000)), 3000);
    assert_counts_to(&numbers(&rsyslog.await_count("running", 2000)), 2000);

    // Delivered lines are not resent, except for an in-flight batch. This marker line follows the last batch.
    let say = |text: &str| {
        nodes.docker(1).ok_args(&["exec", "running", "sh", "-c", &format!("echo {text} >/proc/1/fd/1")])
    };
    say("later");
    rsyslog.await_count("running", 2001);
    nodes.kill_daemon(1);
    nodes.start_daemon(1);
    say("2001");
    let found = rsyslog.await_that("running", |found| numbers(found).last() == Some(&2001));
    assert_counts_to(&numbers(&found), 2001);
    nodes.docker(1).ok("rm -f running");
    await_no_queue(nodes);
}

fn a_receiver_comes_back(nodes: &Nodes) {
    for (name, address) in [("tcp", "tcp://127.0.0.1:5514"), ("udp", "udp://127.0.0.1:5514")] {
        let (rsyslog, docker) = (Receiver::rsyslog(nodes), nodes.docker(1));
        run(
            nodes,
            &format!("-d --name {name}"),
            &format!("{TCP} syslog-address={address}"),
            "echo before; sleep 600",
        );
        rsyslog.await_count(name, 1);
        drop(rsyslog);
        docker.ok_args(&["exec", name, "sh", "-c", "seq 50 >/proc/1/fd/1"]);
        await_event(nodes, name, "log_failed");
        let is_told = || docker.try_run(["info"]).err.contains(&format!("(container {name}): "));
        assert!(is_told(), "{:?}", docker.try_run(["info"]));
        let rsyslog = Receiver::rsyslog(nodes);
        assert_counts_to(&numbers(&rsyslog.await_that(name, |found| numbers(found).len() >= 50)), 50);
        await_event(nodes, name, "log_resumed");
        assert!(!is_told());
    }
}

fn what_does_not_fit_is_told(nodes: &Nodes) {
    const LINES: u64 = 100_000;
    let log = format!("{TCP} mode=non-blocking max-buffer-size=100k");
    run(nodes, "--name flood", &log, &format!("seq {LINES}"));
    let rsyslog = Receiver::rsyslog(nodes);
    await_no_queue(nodes);
    let dropped = |message: &Value| {
        message["text"].as_str()?.strip_prefix("gantry: ")?.split(' ').next()?.parse::<u64>().ok()
    };
    let found = rsyslog.await_that("flood", |found| {
        numbers(found).len() as u64 + found.iter().filter_map(dropped).sum::<u64>() == LINES
    });
    // A line takes 16 bytes at most.
    let (kept, fits) = (numbers(&found), 100 * 1024 / 16);
    assert_counts_to(&kept[..fits], fits as u64);
    assert!(kept.is_sorted() && kept.len() < 40_000, "{}", kept.len());
    let told = found.iter().rev().find_map(dropped).expect("a note");
    assert_eq!(await_event(nodes, "flood", "log_dropped")["lines"], told.to_string());
    assert_eq!(nodes.docker(1).ok("logs flood").lines().count() as u64, LINES);
}

fn only_a_blocking_container_waits(nodes: &Nodes) {
    let (docker, blocking) = (nodes.docker(1), format!("{TCP} mode=blocking max-buffer-size=100k"));
    let refused = docker.fails(&format!("run --rm {} {IMAGE} true", log_flags(&blocking)));
    assert!(refused.err.contains("connect to log receiver tcp://127.0.0.1:5514"), "{}", refused.err);
    let rsyslog = Receiver::rsyslog(nodes);
    rsyslog.signal(Signal::STOP);
    // 10 MB exceeds the kernel's socket buffers.
    let script = format!("seq 5000 | sed 's/$/ {}/'", "x".repeat(2000));
    run(nodes, "-d --name waits", &blocking, &script);
    run(nodes, "-d --name free", TCP, &script);
    assert_eq!(docker.ok("wait free"), "0");
    run(nodes, "-d --name stopped", &blocking, &script);
    docker.ok("stop stopped");
    assert!(docker.ok("logs waits").lines().count() < 5000);
    assert_eq!(docker.inspect("waits")["State"]["Status"], "running");
    rsyslog.signal(Signal::CONT);
    assert_eq!(docker.ok("wait waits"), "0");
    await_no_queue(nodes);
    for name in ["waits", "free"] {
        assert_counts_to(&numbers(&rsyslog.await_count(name, 5000)), 5000);
    }
}

fn on_a_full_disk(nodes: &Nodes) {
    let dir = nodes.playground().nodes[0].data.join("log-queues").display().to_string();
    let disk = MaskedDir::new(nodes, &dir);
    let shell = |script: String| wait::stdout(&mut disk.command(&script));
    shell(format!("mount -o remount,size=256k {dir}"));
    run(
        nodes,
        "--name full",
        TCP,
        "seq 100000; for n in $(seq 100001 100100); do echo $n; sleep 0.002; done",
    );
    let dropped =
        await_event(nodes, "full", "log_dropped")["lines"].as_str().and_then(|text| text.parse::<u64>().ok());
    let files = shell(format!("ls {dir}/*"));
    assert!(files.lines().count() < 10, "{files}");
    let (rsyslog, kept) = (Receiver::rsyslog(nodes), 100_100 - dropped.expect("a number"));
    wait::until("the queue is gone", WAIT_TIMEOUT, || {
        wait::that(shell(format!("ls {dir}")).is_empty(), "not yet")
    });
    assert_counts_to(&numbers(&rsyslog.await_count("full", kept as usize)), kept);
}

fn a_certificate_that_is_no_file(nodes: &Nodes) {
    let fifo = nodes.path("fifo.crt").display().to_string();
    wait::stdout(std::process::Command::new("mkfifo").arg(&fifo));
    let log = log_flags(&format!("syslog syslog-address=tcp+tls://127.0.0.1:1 syslog-tls-ca-cert={fifo}"));
    let refused = nodes.docker(1).fails(&format!("run --rm {log} {IMAGE} true")).err;
    assert!(refused.contains("fifo.crt must be a regular file"), "{refused}");
}
