//! Fencing: a container with a lease dies when the lease expires, whatever happens to its supervisors.

use std::{
    fs,
    time::{Duration, Instant},
};

use crate::harness::{Monitor, Sandbox, await_that, leftovers};
use crate::namespaces::{give_rootfs, map_ids};
use gantry_runtime::monitor::{Failure, MonitorConfig, Report, lease};
use gantry_runtime::oci::{Namespace, NamespaceKind};
use rustix::process::{Pid, Signal, kill_process};

const LONG: Duration = Duration::from_secs(600);

/// Returns a container that changes its user, as databases do. That clears its parent-death signal.
fn database() -> Sandbox {
    let mut sandbox = Sandbox::new(&["/bin/busybox", "nsenter", "-S", "999", "/bin/sleep", "600"]);
    let capabilities = sandbox.process().capabilities.get_or_insert_default();
    for set in [&mut capabilities.bounding, &mut capabilities.effective, &mut capabilities.permitted] {
        set.push("CAP_SETUID".into());
    }
    sandbox
}

fn extend(sandbox: &Sandbox, by: Duration) {
    lease::extend(&sandbox.path("lease"), Instant::now() + by).unwrap();
}

fn leased(sandbox: &Sandbox) -> MonitorConfig {
    MonitorConfig { lease: Some(sandbox.path("lease")), ..sandbox.monitor_config() }
}

/// Starts the container and returns its PID once it has changed its user.
fn start(sandbox: &Sandbox, config: &MonitorConfig, lease: Duration) -> (Monitor, i32) {
    let mut monitor = sandbox.monitor("m", config);
    let pid = monitor.created();
    extend(sandbox, lease);
    monitor.started();
    await_that("the user has changed", || status(pid, "Uid").contains("999"));
    (monitor, pid)
}

fn status(pid: i32, field: &str) -> String {
    let text = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(":\t")).unwrap_or_default().to_owned()
}

fn is_alive(pid: i32) -> bool {
    status(pid, "State").starts_with(['R', 'S', 'D', 'T'])
}

/// Returns the monitor, followed by its descendants other than the container.
fn supervisors(monitor: &Monitor, container: i32) -> Vec<i32> {
    let pids =
        fs::read_dir("/proc").unwrap().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let others: Vec<i32> = pids.filter(|pid| *pid != container).collect();
    let child = |parent: &i32| others.iter().copied().find(|pid| status(*pid, "PPid") == parent.to_string());
    std::iter::successors(Some(monitor.child.id().cast_signed()), child).collect()
}

fn send(pids: &[i32], signal: Signal) {
    pids.iter().for_each(|pid| kill_process(Pid::from_raw(*pid).unwrap(), signal).unwrap());
}

#[test]
fn a_container_dies_with_its_lease_while_all_supervisors_are_stopped() {
    let mut remapped = database();
    remapped.linux().namespaces.push(Namespace { kind: NamespaceKind::User, path: None });
    map_ids(&mut remapped);
    give_rootfs(&remapped);
    for sandbox in [database(), remapped] {
        let (mut monitor, pid) = start(&sandbox, &leased(&sandbox), Duration::from_secs(3));
        assert!(status(pid, "NSpid").ends_with("\t1"), "the program is PID 1");
        let stopped = supervisors(&monitor, pid);
        assert_eq!(stopped.len(), 3);
        send(&stopped, Signal::STOP);
        await_that("the container has died", || !is_alive(pid));
        // The exit is attributed to the lease even if the node has a new one by then.
        extend(&sandbox, LONG);
        send(&stopped[..1], Signal::CONT);
        let exit = monitor.exit_status();
        assert!(exit.lease_expired && exit.exit_code == 137, "{exit:?}");
        assert!(leftovers(&sandbox).is_empty());
    }
}

#[test]
fn a_container_dies_with_any_of_its_supervisors() {
    kill_each_supervisor(None, 3);
}

#[test]
fn runc_containers_die_with_any_of_their_supervisors() {
    kill_each_supervisor(Some("/usr/sbin/runc"), 2);
}

fn kill_each_supervisor(runtime: Option<&str>, count: usize) {
    for victim in 0..count {
        let mut sandbox = database();
        let mut config = leased(&sandbox);
        if let Some(runtime) = runtime {
            config.runtime = sandbox.other_runtime(runtime);
        }
        let (monitor, pid) = start(&sandbox, &config, LONG);
        let all = supervisors(&monitor, pid);
        send(&all[victim..=victim], Signal::KILL);
        await_that("all processes have died", || !is_alive(pid) && !all.iter().any(|pid| is_alive(*pid)));
    }
}

#[test]
fn runc_containers_die_with_their_lease_while_the_monitor_is_stopped() {
    let mut sandbox = database();
    let config = MonitorConfig { runtime: sandbox.other_runtime("/usr/sbin/runc"), ..leased(&sandbox) };
    let (mut monitor, pid) = start(&sandbox, &config, Duration::from_secs(3));
    let stopped = [monitor.child.id().cast_signed()];
    send(&stopped, Signal::STOP);
    await_that("the container has died", || !is_alive(pid));
    send(&stopped, Signal::CONT);
    assert!(monitor.exit_status().lease_expired);
}

#[test]
fn a_renewed_lease_keeps_a_container_running_and_an_expired_one_prevents_its_start() {
    let sandbox = Sandbox::script("sleep 4; exit 7");
    let mut monitor = sandbox.monitor("m", &leased(&sandbox));
    let pid = monitor.created();
    let all = supervisors(&monitor, pid);
    extend(&sandbox, Duration::from_secs(3));
    monitor.started();
    extend(&sandbox, LONG);
    let exit = monitor.exit_status();
    assert!(!exit.lease_expired && exit.exit_code == 7, "{exit:?}");
    await_that("the watchdog has exited", || !all.iter().any(|pid| is_alive(*pid)));

    extend(&sandbox, Duration::ZERO);
    let mut monitor = sandbox.monitor("again", &leased(&sandbox));
    monitor.created();
    monitor.start();
    assert!(matches!(monitor.report(), Report::Failed(Failure { lease_expired: true, .. })));
}
