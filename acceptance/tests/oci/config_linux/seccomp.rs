//! `linux.seccomp`: which system calls a filter allows, and what happens to the others.

use serde_json::{Value, json};

use crate::oci::bundle::await_value;
use crate::oci::fixture::Fixture;
use crate::oci::property::{Property, property};
use crate::oci::receiver::Receiver;

/// The conformance properties tested in this module.
pub const PROPERTIES: &[Property] = &[
    property("linux/seccomp/absent", "without `seccomp` there is no filter", absent),
    property("linux/seccomp/mode", "`seccomp` installs a filter", mode),
    property("linux/seccomp/errno", "SCMP_ACT_ERRNO returns EPERM", errno),
    property("linux/seccomp/errnoRet", "`errnoRet` sets the errno", errno_ret),
    property(
        "linux/seccomp/defaultErrnoRet",
        "`defaultErrnoRet` sets the default action's errno",
        default_errno_ret,
    ),
    property("linux/seccomp/allow_list", "a default of ERRNO allows only listed calls", allow_list),
    property("linux/seccomp/unknown_syscall", "a system call of unknown name is ignored", unknown_syscall),
    property("linux/seccomp/args/equal", "SCMP_CMP_EQ and SCMP_CMP_NE compare an argument", args_equal),
    property("linux/seccomp/args/order", "SCMP_CMP_LT, LE, GE and GT compare an argument", args_order),
    property("linux/seccomp/args/masked", "SCMP_CMP_MASKED_EQ compares under a mask", args_masked),
    property("linux/seccomp/args/several", "several arguments must all match", args_several),
    property("linux/seccomp/kill", "SCMP_ACT_KILL_PROCESS kills with SIGSYS", kill),
    property("linux/seccomp/kill_thread", "SCMP_ACT_KILL kills the thread", kill_thread),
    property("linux/seccomp/trap", "SCMP_ACT_TRAP sends SIGSYS", trap),
    property("linux/seccomp/log", "SCMP_ACT_LOG allows the call", log),
    property("linux/seccomp/trace", "SCMP_ACT_TRACE without a tracer returns ENOSYS", trace),
    property("linux/seccomp/action/unknown", "an unknown action is rejected", unknown_action),
    property("linux/seccomp/operator/unknown", "an unknown operator is rejected", unknown_operator),
    property(
        "linux/seccomp/architecture/unknown",
        "an unknown architecture is rejected",
        unknown_architecture,
    ),
    property("linux/seccomp/flags", "filter flags are accepted", flags),
    property("linux/seccomp/flags/unknown", "an unknown flag is rejected", unknown_flag),
    property(
        "linux/seccomp/without_privileges",
        "a filter applies together with `noNewPrivileges` and another user",
        unprivileged,
    ),
    property("linux/seccomp/exec", "exec has the filter too", exec),
    property("linux/seccomp/notify", "SCMP_ACT_NOTIFY hands the listener over with the state", notify),
    property(
        "linux/seccomp/notify/no_listener",
        "SCMP_ACT_NOTIFY without `listenerPath` is rejected",
        notify_alone,
    ),
];

fn deny(names: &[&str], action: &str) -> Value {
    json!({
        "defaultAction": "SCMP_ACT_ALLOW",
        "architectures": ["SCMP_ARCH_X86_64"],
        "syscalls": [{ "names": names, "action": action }],
    })
}

fn tried(lab: &Fixture, seccomp: Value, calls: &[&str]) -> Value {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["seccomp"] = seccomp;
    bundle.probe(&[&["try"], calls].concat()).seen()["try"].clone()
}

fn absent(lab: &Fixture) {
    assert_eq!(lab.bundle().look()["seccomp"], "0");
}

fn mode(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["seccomp"] = deny(&["swapon"], "SCMP_ACT_ERRNO");
    // 2 means filter mode (proc_pid_status(5)).
    assert_eq!(bundle.look()["seccomp"], "2");
}

const MKDIR: [&str; 2] = ["mkdir", "mkdirat"];

fn errno(lab: &Fixture) {
    let seen = tried(lab, deny(&MKDIR, "SCMP_ACT_ERRNO"), &["mkdir:/tmp/a", "create:/tmp/b"]);
    assert_eq!(seen["mkdir:/tmp/a"], "EPERM");
    assert_eq!(seen["create:/tmp/b"], "ok");
}

fn errno_ret(lab: &Fixture) {
    let mut seccomp = deny(&MKDIR, "SCMP_ACT_ERRNO");
    // The value of ENOSPC (errno(3)).
    seccomp["syscalls"][0]["errnoRet"] = 28.into();
    assert_eq!(tried(lab, seccomp, &["mkdir:/tmp/a"])["mkdir:/tmp/a"], "ENOSPC");
}

/// Builds a filter that allows all calls except `names`, which the runtime and the probe must not otherwise
/// need.
fn all_but(names: &[&str], default: Value) -> Value {
    let mut seccomp = default;
    let listed: Vec<String> =
        system_calls().into_iter().filter(|name| !names.contains(&name.as_str())).collect();
    seccomp["architectures"] = json!(["SCMP_ARCH_X86_64"]);
    seccomp["syscalls"] = json!([{ "names": listed, "action": "SCMP_ACT_ALLOW" }]);
    seccomp
}

/// Returns the system calls that the runtime and the container process may need.
fn system_calls() -> Vec<String> {
    let names = "accept accept4 access arch_prctl bind brk capget capset chdir chmod chown clone clone3 close close_range connect dup \
        dup2 dup3 epoll_create1 epoll_ctl epoll_pwait epoll_wait eventfd2 execve execveat exit exit_group faccessat faccessat2 fadvise64 \
        fchdir fchmod fchmodat fchmodat2 fchown fchownat fcntl fdatasync flock fork fstat fstatfs fsync ftruncate futex getcwd getdents \
        getdents64 getegid geteuid getgid getgroups getpgid getpgrp getpid getppid getpriority getrandom getresgid getresuid \
        getrlimit getsid getsockname getsockopt gettid gettimeofday getuid ioctl kill lchown link linkat lseek lstat madvise membarrier \
        memfd_create mkdir mkdirat mknod mknodat mmap mount move_mount mprotect mremap munmap nanosleep newfstatat open open_tree \
        openat openat2 pidfd_open pidfd_send_signal pipe pipe2 poll ppoll prctl pread64 prlimit64 pselect6 pwrite64 read readlink \
        readlinkat readv recvfrom recvmsg rename renameat renameat2 restart_syscall rmdir rseq rt_sigaction rt_sigpending \
        rt_sigprocmask rt_sigreturn rt_sigsuspend rt_sigtimedwait sched_getaffinity sched_yield seccomp select sendmsg sendto \
        set_robust_list set_tid_address setgid setgroups sethostname setns setpgid setpriority setresgid setresuid setrlimit setsid \
        setsockopt setuid shutdown sigaltstack signalfd4 socket socketpair stat statfs statx symlink symlinkat sysinfo tgkill tkill \
        truncate umask umount2 uname unlink unlinkat unshare utimensat vfork wait4 waitid write writev";
    names.split_whitespace().map(str::to_owned).collect()
}

fn default_errno_ret(lab: &Fixture) {
    let seccomp = all_but(&MKDIR, json!({ "defaultAction": "SCMP_ACT_ERRNO", "defaultErrnoRet": 28 }));
    let seen = tried(lab, seccomp, &["mkdir:/tmp/a", "create:/tmp/b"]);
    assert_eq!(seen["mkdir:/tmp/a"], "ENOSPC");
    assert_eq!(seen["create:/tmp/b"], "ok");
}

fn allow_list(lab: &Fixture) {
    let seccomp = all_but(&MKDIR, json!({ "defaultAction": "SCMP_ACT_ERRNO" }));
    let seen = tried(lab, seccomp, &["mkdir:/tmp/a", "create:/tmp/b", "getcwd"]);
    assert_eq!(seen["mkdir:/tmp/a"], "EPERM");
    assert_eq!(seen["create:/tmp/b"], "ok");
    assert_eq!(seen["getcwd"], "ok");
}

fn unknown_syscall(lab: &Fixture) {
    let seen = tried(lab, deny(&["no_such_call", "mkdir", "mkdirat"], "SCMP_ACT_ERRNO"), &["mkdir:/tmp/a"]);
    assert_eq!(seen["mkdir:/tmp/a"], "EPERM");
}

fn compare(args: Value) -> Value {
    json!({
        "defaultAction": "SCMP_ACT_ALLOW",
        "architectures": ["SCMP_ARCH_X86_64"],
        "syscalls": [{ "names": ["socket"], "action": "SCMP_ACT_ERRNO", "args": args }],
    })
}

const SOCKETS: [&str; 2] = ["socket:unix", "socket:inet"];

/// Returns whether AF_UNIX (1) and AF_INET (2) sockets are denied; see socket(2).
fn refused(lab: &Fixture, args: Value) -> [bool; 2] {
    let seen = tried(lab, compare(args), &SOCKETS);
    SOCKETS.map(|call| seen[call] == "EPERM")
}

fn args_equal(lab: &Fixture) {
    let equal = json!([{ "index": 0, "value": 2, "op": "SCMP_CMP_EQ" }]);
    assert_eq!(refused(lab, equal), [false, true]);
    let other = json!([{ "index": 0, "value": 2, "op": "SCMP_CMP_NE" }]);
    assert_eq!(refused(lab, other), [true, false]);
}

fn args_order(lab: &Fixture) {
    for (op, value, expected) in [
        ("SCMP_CMP_LT", 2, [true, false]),
        ("SCMP_CMP_LE", 1, [true, false]),
        ("SCMP_CMP_GE", 2, [false, true]),
        ("SCMP_CMP_GT", 1, [false, true]),
    ] {
        assert_eq!(refused(lab, json!([{ "index": 0, "value": value, "op": op }])), expected, "{op}");
    }
}

fn args_masked(lab: &Fixture) {
    // The argument is masked with `value` and then compared with valueTwo. This matches odd families.
    let masked = json!([{ "index": 0, "value": 1, "valueTwo": 1, "op": "SCMP_CMP_MASKED_EQ" }]);
    assert_eq!(refused(lab, masked), [true, false]);
}

fn args_several(lab: &Fixture) {
    // SOCK_STREAM is 1. Higher bits are flags (socket(2)).
    let stream = json!({ "index": 1, "value": 15, "valueTwo": 1, "op": "SCMP_CMP_MASKED_EQ" });
    let inet = json!({ "index": 0, "value": 2, "op": "SCMP_CMP_EQ" });
    let none = json!({ "index": 2, "value": 99, "op": "SCMP_CMP_EQ" });
    assert_eq!(refused(lab, json!([stream, inet])), [false, true]);
    assert_eq!(refused(lab, json!([inet, none])), [false, false]);
}

fn code_with(lab: &Fixture, action: &str) -> Option<i32> {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["seccomp"] = deny(&MKDIR, action);
    bundle.probe(&["try", "mkdir:/tmp/a"]).run().code
}

// A shell reports a process that SIGSYS (31, signal(7)) killed with exit code 128 + 31.
fn kill(lab: &Fixture) {
    assert_eq!(code_with(lab, "SCMP_ACT_KILL_PROCESS"), Some(159));
}

fn kill_thread(lab: &Fixture) {
    for action in ["SCMP_ACT_KILL", "SCMP_ACT_KILL_THREAD"] {
        assert_eq!(code_with(lab, action), Some(159), "{action}");
    }
}

fn trap(lab: &Fixture) {
    assert_eq!(code_with(lab, "SCMP_ACT_TRAP"), Some(159));
}

fn log(lab: &Fixture) {
    assert_eq!(tried(lab, deny(&MKDIR, "SCMP_ACT_LOG"), &["mkdir:/tmp/a"])["mkdir:/tmp/a"], "ok");
}

fn trace(lab: &Fixture) {
    assert_eq!(tried(lab, deny(&MKDIR, "SCMP_ACT_TRACE"), &["mkdir:/tmp/a"])["mkdir:/tmp/a"], "ENOSYS");
}

fn refuses(lab: &Fixture, seccomp: Value) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["seccomp"] = seccomp;
    bundle.create().refused();
    assert!(bundle.state().is_null());
}

fn unknown_action(lab: &Fixture) {
    refuses(lab, deny(&MKDIR, "SCMP_ACT_SHRUG"));
}

fn unknown_operator(lab: &Fixture) {
    refuses(lab, compare(json!([{ "index": 0, "value": 1, "op": "SCMP_CMP_LIKE" }])));
}

fn unknown_architecture(lab: &Fixture) {
    let mut seccomp = deny(&MKDIR, "SCMP_ACT_ERRNO");
    seccomp["architectures"] = json!(["SCMP_ARCH_ABACUS"]);
    refuses(lab, seccomp);
}

fn flags(lab: &Fixture) {
    let mut seccomp = deny(&MKDIR, "SCMP_ACT_ERRNO");
    seccomp["flags"] = json!(["SECCOMP_FILTER_FLAG_LOG", "SECCOMP_FILTER_FLAG_SPEC_ALLOW"]);
    assert_eq!(tried(lab, seccomp, &["mkdir:/tmp/a"])["mkdir:/tmp/a"], "EPERM");
}

fn unknown_flag(lab: &Fixture) {
    let mut seccomp = deny(&MKDIR, "SCMP_ACT_ERRNO");
    seccomp["flags"] = json!(["SECCOMP_FILTER_FLAG_WAVE"]);
    refuses(lab, seccomp);
}

fn unprivileged(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["process"]["noNewPrivileges"] = true.into();
    bundle.config["process"]["user"] = json!({ "uid": 1000, "gid": 1000 });
    bundle.config["process"].as_object_mut().unwrap().remove("capabilities");
    bundle.config["linux"]["seccomp"] = deny(&["socket"], "SCMP_ACT_ERRNO");
    let seen = bundle.probe(&["look", "--", "try", "socket:unix", "getcwd"]).seen();
    assert_eq!(seen["look"]["seccomp"], "2");
    assert_eq!(seen["try"]["socket:unix"], "EPERM");
    assert_eq!(seen["try"]["getcwd"], "ok");
}

fn exec(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["linux"]["seccomp"] = deny(&MKDIR, "SCMP_ACT_ERRNO");
    bundle.waiting(&[]);
    assert_eq!(bundle.exec_seen(&[], &["try", "mkdir:/tmp/a"])["try"]["mkdir:/tmp/a"], "EPERM");
}

fn notify(lab: &Fixture) {
    let mut bundle = lab.bundle();
    let receiver = Receiver::listen(&bundle.beside("listener"));
    let mut seccomp = deny(&MKDIR, "SCMP_ACT_NOTIFY");
    seccomp["listenerPath"] = receiver.path.to_string_lossy().into_owned().into();
    seccomp["listenerMetadata"] = "of the test".into();
    bundle.config["linux"]["seccomp"] = seccomp;
    // Some runtimes load the filter during `create`, some during `start`.
    bundle.probe(&["try", "mkdir:/tmp/a"]).started();
    let delivery = receiver.receive();
    let told: Value = serde_json::from_str(&delivery.text).expect("the container process state");
    assert_eq!(told["metadata"], "of the test");
    assert_eq!(told["state"]["id"], bundle.id);
    assert!(told["ociVersion"].is_string(), "{told}");
    let place = told["fds"].as_array().unwrap().iter().position(|name| name == "seccompFd");
    assert_eq!(place, Some(0), "{told}");
    assert_eq!(delivery.descriptors.len(), 1);
    // Without a listener the calls return ENOSYS (seccomp_unotify(2)).
    drop(delivery);
    let line = await_value("the probe's line", || bundle.printed().lines().next().map(str::to_owned));
    assert!(line.contains("ENOSYS"), "{line}");
}

fn notify_alone(lab: &Fixture) {
    refuses(lab, deny(&MKDIR, "SCMP_ACT_NOTIFY"));
}
