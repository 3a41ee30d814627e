//! Checks that containers can still be deleted after killed commands, concurrent commands and a full disk.
//! Needs root.

use crate::harness;
use std::{
    fs,
    os::{fd::AsFd, unix::process::ExitStatusExt},
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

use crate::harness::{Sandbox, WAIT_TIMEOUT, WaitWithTimeout, await_that, exists, leftovers, text};
use gantry_runtime::oci::{Hook, Hooks};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// Spawns a command and discards its output.
fn begin(sandbox: &Sandbox, args: &[&str]) -> Child {
    let mut command = sandbox.command(args);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

/// Kills `child` unless it exits within `time`.
fn kill_after(mut child: Child, time: Duration) -> Option<i32> {
    let pidfd = gantry_linux::process::pidfd(child.id().cast_signed()).unwrap();
    let timeout = Timespec { tv_sec: 0, tv_nsec: i64::from(time.subsec_nanos()) };
    let ended = poll(&mut [PollFd::from_borrowed_fd(pidfd.as_fd(), PollFlags::IN)], Some(&timeout)).unwrap();
    if ended == 0 {
        child.kill().unwrap();
    }
    child.ended().signal()
}

/// Measures how long an uninterrupted command takes.
fn time_of(sandbox: &Sandbox, args: &[&str]) -> Duration {
    let start = Instant::now();
    assert!(begin(sandbox, args).ended().success(), "{args:?}");
    start.elapsed()
}

fn hook(script: String) -> Hook {
    let args = ["sh".to_owned(), "-c".to_owned(), script].to_vec();
    Hook { path: "/bin/sh".into(), args, ..Hook::default() }
}

#[test]
fn a_create_that_is_killed_at_any_moment_leaves_what_delete_takes_away() {
    let mut sandbox = Sandbox::new(&["/bin/sleep", "1000"]);
    sandbox.spec.hooks = Some(Hooks { create_runtime: vec![hook("exit 0".into())], ..Hooks::default() });
    sandbox.save();
    let id = sandbox.id.clone();
    let whole = time_of(&sandbox, &["create", &id]);
    assert!(sandbox.output(&["delete", &id]).status.success());
    let mut killed = 0;
    const STEPS: u32 = 60;
    for step in 0..STEPS {
        killed += u32::from(kill_after(begin(&sandbox, &["create", &id]), whole * step / STEPS).is_some());
        // Init exits on its own when it notices that the runtime is gone.
        let deleted = || {
            let output = sandbox.output(&["delete", &id]);
            output.status.success() || text(&output.stderr).contains("does not exist")
        };
        await_that("delete", deleted);
        await_that(&format!("that nothing is left of step {step}"), || leftovers(&sandbox).is_empty());
    }
    assert!(killed > STEPS / 4, "{killed} of {STEPS} were killed");
}

#[test]
fn while_it_is_made_a_container_is_not_deleted_unless_by_force() {
    let mut sandbox = Sandbox::new(&["/bin/true"]);
    let fifo = sandbox.path("gate");
    rustix::fs::mkfifoat(rustix::fs::CWD, &fifo, rustix::fs::Mode::RWXU).unwrap();
    let waits = hook(format!("read line < {}", fifo.display()));
    sandbox.spec.hooks = Some(Hooks { create_runtime: vec![waits], ..Hooks::default() });
    sandbox.save();
    let id = sandbox.id.clone();
    let create = begin(&sandbox, &["create", &id]);
    sandbox.await_status("creating");
    let refused = sandbox.output(&["delete", &id]);
    assert!(text(&refused.stderr).contains("creating"), "{}", text(&refused.stderr));
    assert_eq!(kill_after(create, Duration::ZERO), Some(9));
    // The creating process is dead, so the container counts as stopped.
    sandbox.await_status("stopped");
    harness::open_gate(&fifo);
    let deleted = sandbox.output(&["delete", &id]);
    assert!(deleted.status.success(), "{}", text(&deleted.stderr));
    await_that("that nothing is left", || leftovers(&sandbox).is_empty());
}

#[test]
fn a_directory_that_a_killed_command_left_is_taken_away_by_delete() {
    let sandbox = Sandbox::new(&["/bin/true"]);
    fs::create_dir_all(sandbox.root().join(&sandbox.id)).unwrap();
    // As in runc, `delete` reports a missing container but frees the ID.
    assert_eq!(sandbox.output(&["delete", &sandbox.id]).status.code(), Some(1));
    assert!(leftovers(&sandbox).is_empty());
}

#[test]
fn of_two_starts_at_once_one_starts_the_container_and_the_other_is_refused() {
    let mut sandbox = Sandbox::new(&["/bin/sleep", "1000"]);
    let log = sandbox.path("poststart");
    let writes = hook(format!("echo x >> {}", log.display()));
    sandbox.spec.hooks = Some(Hooks { poststart: vec![writes], ..Hooks::default() });
    let id = sandbox.id.clone();
    for _ in 0..20 {
        assert!(sandbox.create().status.success());
        let both = [begin(&sandbox, &["start", &id]), begin(&sandbox, &["start", &id])];
        let codes = both.map(|mut start| start.ended().code().unwrap());
        assert_eq!(codes.iter().sum::<i32>(), 1, "{codes:?}");
        assert_eq!(fs::read_to_string(&log).unwrap(), "x\n");
        fs::remove_file(&log).unwrap();
        assert_eq!(sandbox.state()["status"], "running");
        assert!(sandbox.output(&["delete", "--force", &id]).status.success());
    }
    assert!(leftovers(&sandbox).is_empty());
}

#[test]
fn a_start_that_is_killed_at_any_moment_leaves_a_container_that_says_what_it_is() {
    let sandbox = Sandbox::script("echo ran; exec sleep 1000");
    let id = sandbox.id.clone();
    assert!(sandbox.create().status.success());
    let whole = time_of(&sandbox, &["start", &id]);
    assert!(sandbox.output(&["delete", "--force", &id]).status.success());
    const STEPS: u32 = 30;
    for step in 0..STEPS {
        assert!(sandbox.create().status.success());
        kill_after(begin(&sandbox, &["start", &id]), whole * step / STEPS);
        // The container is either still startable or already running.
        if sandbox.state()["status"] == "created" {
            let again = sandbox.output(&["start", &id]);
            let running = text(&again.stderr).contains("it is running");
            assert!(again.status.success() || running, "step {step}: {}", text(&again.stderr));
        }
        await_that("the program", || fs::read_to_string(sandbox.path("out")).unwrap() == "ran\n");
        assert_eq!(sandbox.state()["status"], "running", "step {step}");
        assert!(sandbox.output(&["delete", "--force", &id]).status.success());
    }
    await_that("that nothing is left", || leftovers(&sandbox).is_empty());
}

#[test]
fn a_start_that_is_overtaken_by_a_killed_one_reports_that_the_container_is_running() {
    let sandbox = Sandbox::script("echo ran; exec sleep 1000");
    let id = sandbox.id.clone();
    assert!(sandbox.create().status.success());
    let pid = i32::try_from(sandbox.state()["pid"].as_i64().unwrap()).unwrap();
    let init = gantry_linux::process::pidfd(pid).unwrap();
    // While the init process is stopped, the start requests stay in its socket's queue.
    gantry_linux::process::signal(init.as_fd(), libc::SIGSTOP).unwrap();
    let blocked_start = || {
        let mut command = sandbox.command(&["start", &id]);
        let start =
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (path, recvmsg) = (format!("/proc/{}/syscall", start.id()), format!("{} ", libc::SYS_recvmsg));
        await_that("start to wait for a reply", || fs::read_to_string(&path).unwrap().starts_with(&recvmsg));
        start
    };
    assert_eq!(kill_after(blocked_start(), Duration::ZERO), Some(9));
    let mut second = blocked_start();
    gantry_linux::process::signal(init.as_fd(), libc::SIGCONT).unwrap();

    let refused = second.finished();
    assert!(text(&refused.stderr).contains("it is running"), "{}", text(&refused.stderr));
    await_that("the program", || fs::read_to_string(sandbox.path("out")).unwrap() == "ran\n");
    assert!(sandbox.output(&["delete", "--force", &id]).status.success());
}

#[test]
fn a_start_that_cannot_remember_it_starts_nothing() {
    let sandbox = Sandbox::script("echo ran; exec sleep 1000");
    let id = sandbox.id.clone();
    assert!(sandbox.create().status.success());
    // Simulate a full disk by making the state file unwritable.
    let obstacle = sandbox.root().join(&id).join("state.json.tmp");
    fs::create_dir(&obstacle).unwrap();
    let refused = sandbox.output(&["start", &id]);
    assert!(text(&refused.stderr).contains("state.json"), "{}", text(&refused.stderr));
    assert_eq!(sandbox.state()["status"], "created");
    assert_eq!(fs::read_to_string(sandbox.path("out")).unwrap(), "");
    fs::remove_dir(&obstacle).unwrap();
    assert!(sandbox.output(&["start", &id]).status.success());
    await_that("the program", || fs::read_to_string(sandbox.path("out")).unwrap() == "ran\n");
    assert!(sandbox.output(&["delete", "--force", &id]).status.success());
}

#[test]
fn an_exec_into_a_container_that_ends_says_so_with_a_code_of_its_own() {
    let sandbox = Sandbox::new(&["/bin/sleep", "1000"]);
    let id = sandbox.id.clone();
    sandbox.save();
    for step in 0..20_u32 {
        assert!(begin(&sandbox, &["run", "--detach", &id]).ended().success());
        let mut exec = sandbox
            .command(&["exec", &id, "/bin/true"])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let pidfd = gantry_linux::process::pidfd(exec.id().cast_signed()).unwrap();
        let timeout = Timespec { tv_sec: 0, tv_nsec: i64::from(step) * 700_000 };
        poll(&mut [PollFd::from_borrowed_fd(pidfd.as_fd(), PollFlags::IN)], Some(&timeout)).unwrap();
        sandbox.output(&["kill", &id, "KILL"]);
        let Output { status, stderr, .. } = exec.finished();
        let told = text(&stderr);
        assert!(!told.contains("init process"), "{told}");
        match status.code() {
            Some(0 | 137) => assert_eq!(told, ""),
            code => assert_eq!(code, Some(255), "{told}"),
        }
        assert!(sandbox.output(&["delete", "--force", &id]).status.success());
    }
}

#[test]
fn a_program_that_waits_for_its_output_to_be_taken_does_not_hold_its_input_up() {
    let mut sandbox = Sandbox::script(
        "stty raw -echo; echo go; while read l; do echo $l$l$l$l$l$l$l$l$l$l$l$l$l$l$l$l; done",
    );
    sandbox.process().terminal = true;
    sandbox.save();
    let mut run = sandbox
        .command(&["run", &sandbox.id])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let (mut input, mut output) = (run.stdin.take().unwrap(), run.stdout.take().unwrap());
    // Wait until the container has disabled echo.
    let mut ready = [0_u8; 2];
    std::io::Read::read_exact(&mut output, &mut ready).unwrap();
    assert_eq!(ready, *b"go");
    let line = format!("{}\n", "x".repeat(999));
    let writer = std::thread::spawn(move || {
        use std::io::Write;
        // The write fails when the runtime is killed below.
        let _ = input.write_all(line.repeat(64).as_bytes());
        input
    });
    let start = Instant::now();
    let (mut count, mut buffer) = (0, [0_u8; 65536]);
    while count < 64 * 999 * 16 {
        let timeout = Timespec { tv_sec: WAIT_TIMEOUT.as_secs().cast_signed(), tv_nsec: 0 };
        let ready = poll(&mut [PollFd::new(&output, PollFlags::IN)], Some(&timeout)).unwrap();
        if ready == 0 || start.elapsed() > WAIT_TIMEOUT {
            break;
        }
        let length = std::io::Read::read(&mut output, &mut buffer).unwrap();
        count += buffer[..length].iter().filter(|byte| **byte == b'x').count();
    }
    sandbox.output(&["kill", &sandbox.id, "KILL"]);
    run.ended();
    drop(writer.join());
    assert_eq!(count, 64 * 999 * 16);
}

#[test]
fn pid_files_of_one_stem_do_not_meet_and_follow_no_link() {
    let sandbox = Sandbox::new(&["/bin/sleep", "1000"]);
    let victim = sandbox.path("victim");
    fs::write(&victim, "precious").unwrap();
    // Regression test: PID files with the same stem used to share this temporary name.
    std::os::unix::fs::symlink(&victim, sandbox.path("c.tmp")).unwrap();
    sandbox.save();
    let file = sandbox.path("c.pid");
    let args = ["run", "--detach", "--pid-file", file.to_str().unwrap(), &sandbox.id];
    assert!(begin(&sandbox, &args).ended().success());
    let pid = fs::read_to_string(&file).unwrap();
    assert_eq!(sandbox.state()["pid"].to_string(), pid);
    assert_eq!(fs::read_to_string(&victim).unwrap(), "precious");
    assert!(exists(&sandbox.path("c.tmp")));
    assert!(sandbox.output(&["delete", "--force", &sandbox.id]).status.success());
    let left = Command::new("ls").arg("-A").arg(file.parent().unwrap()).finished();
    assert!(!text(&left.stdout).contains(".c.pid."), "{}", text(&left.stdout));
}
