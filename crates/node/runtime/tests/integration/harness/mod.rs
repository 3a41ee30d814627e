//! Test harness: a busybox rootfs, bundles, CLI helpers, monitors and attach clients.
//!
//! All tests require root and fail without it.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    os::{
        fd::AsFd,
        unix::{
            fs::symlink,
            net::{UnixListener, UnixStream},
        },
    },
    path::{Path, PathBuf},
    process::{Child, ChildStdin, ChildStdout, Command, Output, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

use gantry_linux::process;
use gantry_runtime::{
    commands::ordinary_spec,
    monitor::{
        ATTACH_SOCKET, CONFIG_FILE, ExitStatus, FrameKind, LogConfig, MonitorConfig, MonitorKind, Overlay,
        Report, RuntimeChoice, Subscription, frame,
    },
    oci::Spec,
};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// The executable under test.
pub const RUNTIME: &str = env!("CARGO_BIN_EXE_gantry-runtime");

/// Timeout for any expected event.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout for a single command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits for commands with a timeout, so that a hang fails only the affected test.
pub trait WaitWithTimeout {
    /// Waits for the command and returns its exit status.
    fn ended(&mut self) -> ExitCode;
    /// Waits for the command and returns its exit status and output.
    fn finished(&mut self) -> Output;
}

type ExitCode = std::process::ExitStatus;

impl WaitWithTimeout for Command {
    #[track_caller]
    fn ended(&mut self) -> ExitCode {
        self.spawn().unwrap_or_else(|error| panic!("{self:?}: {error}")).ended()
    }

    #[track_caller]
    fn finished(&mut self) -> Output {
        process::output_within(self, COMMAND_TIMEOUT).unwrap_or_else(|error| panic!("{self:?}: {error}"))
    }
}

impl WaitWithTimeout for Child {
    #[track_caller]
    fn ended(&mut self) -> ExitCode {
        process::wait_within(self, COMMAND_TIMEOUT)
            .unwrap_or_else(|error| panic!("process {}: {error}", self.id()))
    }

    #[track_caller]
    fn finished(&mut self) -> Output {
        process::finish_within(self, COMMAND_TIMEOUT)
            .unwrap_or_else(|error| panic!("process {}: {error}", self.id()))
    }
}

/// Waits until `fd` is readable or at EOF.
#[track_caller]
pub fn await_readable(fd: impl AsFd, what: &str) {
    let limit = Timespec { tv_sec: WAIT_TIMEOUT.as_secs().cast_signed(), tv_nsec: 0 };
    let mut watched = [PollFd::from_borrowed_fd(fd.as_fd(), PollFlags::IN)];
    assert_ne!(poll(&mut watched, Some(&limit)).unwrap(), 0, "not within {WAIT_TIMEOUT:?}: {what}");
}

/// Accepts a connection and waits until it has data.
#[track_caller]
pub fn accepted(listener: &UnixListener) -> UnixStream {
    await_readable(listener, "a connection");
    let (connection, _) = listener.accept().unwrap();
    await_readable(&connection, "a message");
    connection
}

/// Unblocks a FIFO's reader, if any. Opening read-write avoids blocking when there is none (fifo(7)).
pub fn open_gate(fifo: &Path) {
    fs::File::options().read(true).write(true).open(fifo).and_then(|mut gate| gate.write_all(b"\n")).unwrap();
}

static NUMBER: AtomicU32 = AtomicU32::new(0);

/// A temporary directory with a bundle for one test. Cleans up on drop, even if the test fails.
pub struct Sandbox {
    dir: tempfile::TempDir,
    /// Container ID.
    pub id: String,
    /// The container's spec, written by [`Sandbox::save`].
    pub spec: Spec,
    other_runtime: Option<PathBuf>,
}

/// Copies the runtime using `cp`. If this process wrote the file, a child forked by another test could
/// inherit the writable file descriptor, and execve(2) would fail with ETXTBSY.
pub fn copy_of_the_runtime(to: &Path) {
    let copied = Command::new("cp").arg(RUNTIME).arg(to).ended();
    assert!(copied.success(), "cp {RUNTIME} {}: {copied}", to.display());
}

impl Sandbox {
    /// Creates a bundle that runs `args`.
    pub fn new(args: &[&str]) -> Sandbox {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        let dir = tempfile::Builder::new().prefix("gty-").tempdir().unwrap();
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let id = format!("gty-{}-{number}", std::process::id());
        let rootfs = dir.path().join("bundle/rootfs");
        for name in ["bin", "dev", "etc", "proc", "root", "sys", "tmp"] {
            fs::create_dir_all(rootfs.join(name)).unwrap();
        }
        fs::copy("/bin/busybox", rootfs.join("bin/busybox")).expect("package busybox-static");
        for name in [
            "sh", "cat", "echo", "id", "sleep", "true", "ls", "stty", "mount", "dd", "kill", "ps", "head",
            "mkdir", "touch", "unshare", "env", "wc", "tty",
        ] {
            symlink("busybox", rootfs.join("bin").join(name)).unwrap();
        }
        fs::write(rootfs.join("etc/passwd"), "root:x:0:0:root:/root:/bin/sh\nweb:x:33:33:web:/srv:/bin/sh\n")
            .unwrap();
        let mut spec = ordinary_spec(args);
        spec.linux.as_mut().unwrap().cgroups_path = Some(format!("/gantry-test/{id}"));
        Sandbox { dir, id, spec, other_runtime: None }
    }

    /// Creates a bundle that runs a shell script.
    pub fn script(script: &str) -> Sandbox {
        Sandbox::new(&["/bin/sh", "-c", script])
    }

    pub fn bundle(&self) -> PathBuf {
        self.dir.path().join("bundle")
    }

    pub fn rootfs(&self) -> PathBuf {
        self.bundle().join("rootfs")
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn root(&self) -> PathBuf {
        self.dir.path().join("state")
    }

    /// Returns the spec's `process` section for editing.
    pub fn process(&mut self) -> &mut gantry_runtime::oci::Process {
        self.spec.process.as_mut().unwrap()
    }

    /// Returns the spec's `linux` section for editing.
    pub fn linux(&mut self) -> &mut gantry_runtime::oci::Linux {
        self.spec.linux.as_mut().unwrap()
    }

    pub fn save(&self) {
        fs::write(self.bundle().join("config.json"), serde_json::to_vec(&self.spec).unwrap()).unwrap();
    }

    /// Builds a runtime command that uses this sandbox's `--root`.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(RUNTIME);
        command.arg("--root").arg(self.root()).args(args).current_dir(self.bundle());
        command
    }

    /// Runs a runtime command to completion.
    pub fn output(&self, args: &[&str]) -> Output {
        self.command(args).stdin(Stdio::null()).finished()
    }

    /// Runs the container in the foreground.
    pub fn run(&self) -> Output {
        self.save();
        self.output(&["run", &self.id])
    }

    /// Runs the container, expects success, and returns its standard output.
    pub fn stdout(&self) -> String {
        let output = self.run();
        assert!(output.status.success(), "{}: {}", output.status, text(&output.stderr));
        text(&output.stdout)
    }

    /// Runs `create` without a terminal. Output is redirected to files, because the container would hold
    /// pipes open.
    pub fn create(&self) -> Output {
        self.save();
        let out = fs::File::create(self.path("out")).unwrap();
        let err = fs::File::create(self.path("err")).unwrap();
        let status = self.command(&["create", &self.id]).stdin(Stdio::null()).stdout(out).stderr(err).ended();
        let stderr = fs::read(self.path("err")).unwrap();
        // Shown if the test fails.
        print!("{}", text(&stderr));
        Output { status, stdout: Vec::new(), stderr }
    }

    /// Returns the parsed output of `state`.
    pub fn state(&self) -> serde_json::Value {
        let output = self.output(&["state", &self.id]);
        serde_json::from_slice(&output.stdout).unwrap_or(serde_json::Value::Null)
    }

    pub fn await_status(&self, status: &str) {
        await_that(&format!("status {status}"), || self.state()["status"] == status);
    }

    /// Returns a default monitor configuration for the container.
    pub fn monitor_config(&self) -> MonitorConfig {
        MonitorConfig {
            lease: None,
            sockets: 0,
            restore: None,
            queue: None,
            id: self.id.clone(),
            kind: MonitorKind::Container { bundle: self.bundle(), rootfs: None },
            runtime: RuntimeChoice::Own { root: self.root(), systemd_cgroup: false },
            terminal: false,
            open_stdin: false,
            stdin_once: false,
            console_size: None,
            log: Some(LogConfig::JsonFile { path: self.path("log.json"), max_size: 0, max_file: 1 }),
        }
    }

    /// Returns an overlay whose lower layer is the bundle's rootfs.
    pub fn overlay(&self) -> Overlay {
        let (upper, work) = (self.path("upper"), self.path("work"));
        fs::create_dir_all(&upper).unwrap();
        fs::create_dir_all(&work).unwrap();
        Overlay { lower: vec![self.rootfs()], upper, work, volatile: true }
    }

    /// Selects an external runtime, which is also used for cleanup.
    pub fn other_runtime(&mut self, path: &str) -> RuntimeChoice {
        self.other_runtime = Some(path.into());
        RuntimeChoice::External { path: path.into(), root: self.root(), systemd_cgroup: false }
    }

    /// Starts a monitor in its own directory.
    pub fn monitor(&self, name: &str, config: &MonitorConfig) -> Monitor {
        self.save();
        let dir = self.path(name);
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join(CONFIG_FILE), serde_json::to_vec(config).unwrap()).unwrap();
        let mut child = Command::new(RUNTIME)
            .arg("monitor")
            .arg(&dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let orders = child.stdin.take();
        let reports = BufReader::new(child.stdout.take().unwrap());
        Monitor { child, orders, reports, dir }
    }

    /// Returns the log entries as (stream, text) pairs.
    pub fn log(&self) -> Vec<(String, String)> {
        let text = fs::read_to_string(self.path("log.json")).unwrap_or_default();
        text.lines()
            .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap())
            .map(|entry| {
                (entry["stream"].as_str().unwrap().to_owned(), entry["log"].as_str().unwrap().to_owned())
            })
            .collect()
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        let runtime = self.other_runtime.clone().unwrap_or_else(|| RUNTIME.into());
        let mut delete = Command::new(runtime);
        delete.arg("--root").arg(self.root()).args(["delete", "--force", &self.id]).stderr(Stdio::null());
        // Do not panic here: a second panic during a failing test aborts the process.
        let _ = delete.spawn().and_then(|mut delete| process::wait_within(&mut delete, COMMAND_TIMEOUT));
        for hierarchy in fs::read_dir("/sys/fs/cgroup").into_iter().flatten().flatten() {
            // The last test to finish removes the shared parent cgroup.
            let _ = fs::remove_dir(hierarchy.path().join("gantry-test"));
        }
    }
}

/// A running monitor.
pub struct Monitor {
    pub child: Child,
    pub orders: Option<ChildStdin>,
    reports: BufReader<ChildStdout>,
    pub dir: PathBuf,
}

impl Monitor {
    /// Reads the next report.
    pub fn report(&mut self) -> Report {
        let mut line = String::new();
        if self.reports.buffer().is_empty() {
            await_readable(self.reports.get_ref(), "a report of the monitor");
        }
        self.reports.read_line(&mut line).unwrap();
        Report::from_line(&line).unwrap_or_else(|error| panic!("report {line:?}: {error}"))
    }

    /// Waits for the `created` report and returns the PID.
    pub fn created(&mut self) -> i32 {
        match self.report() {
            Report::Created { pid } => pid,
            other => panic!("{other:?}"),
        }
    }

    /// Sends the start command.
    pub fn start(&mut self) {
        self.orders.as_mut().unwrap().write_all(b"start\n").unwrap();
    }

    /// Sends the start command and waits for the `started` report.
    pub fn started(&mut self) {
        self.start();
        let report = self.report();
        assert!(matches!(report, Report::Started { .. }), "{report:?}");
    }

    pub fn attach(&self, wanted: Subscription) -> Client {
        let mut socket = UnixStream::connect(self.dir.join(ATTACH_SOCKET)).unwrap();
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        socket.write_all(&frame::encode_subscribe(wanted)).unwrap();
        Client { socket }
    }

    /// Waits for the monitor to exit and reads `exit.json`.
    pub fn exit_status(&mut self) -> ExitStatus {
        self.child.ended();
        ExitStatus::read(&self.dir).unwrap().expect("exit.json")
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        // Closing stdin rolls back an unstarted container. A running one is deleted by its sandbox, after
        // which the monitor exits.
        drop(self.orders.take());
        if std::thread::panicking() {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// An attached client.
pub struct Client {
    pub socket: UnixStream,
}

impl Client {
    pub fn send(&mut self, kind: FrameKind, payload: &[u8]) {
        self.socket.write_all(&frame::encode(kind, payload)).unwrap();
    }

    /// Reads the next frame, or returns `None` at EOF.
    pub fn frame(&mut self) -> Option<(FrameKind, Vec<u8>)> {
        let mut head = [0; 8];
        self.socket.read_exact(&mut head).ok()?;
        let head = frame::decode_header(head).unwrap();
        let mut payload = vec![0; head.len];
        self.socket.read_exact(&mut payload).unwrap();
        Some((head.kind, payload))
    }

    /// Reads until `text` appears on stdout.
    pub fn read_until(&mut self, text: &str) -> String {
        let mut seen = String::new();
        while !seen.contains(text) {
            let (kind, payload) = self.frame().unwrap_or_else(|| panic!("end before {text:?}: {seen:?}"));
            if kind == FrameKind::Stdout {
                seen.push_str(&String::from_utf8_lossy(&payload));
            }
        }
        seen
    }

    /// Reads to EOF and returns stdout, stderr and the exit status.
    pub fn rest(&mut self) -> (String, String, Option<ExitStatus>) {
        let (mut out, mut err, mut exit) = (String::new(), String::new(), None);
        while let Some((kind, payload)) = self.frame() {
            match kind {
                FrameKind::Stdout => out.push_str(&String::from_utf8_lossy(&payload)),
                FrameKind::Stderr => err.push_str(&String::from_utf8_lossy(&payload)),
                FrameKind::Exit => exit = Some(serde_json::from_slice(&payload).unwrap()),
                other => panic!("{other:?}"),
            }
        }
        (out, err, exit)
    }
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Polls until `condition` is true. Panics on timeout.
pub fn await_that(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "not within {WAIT_TIMEOUT:?}: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Returns the container's remaining cgroup and state directories.
pub fn leftovers(sandbox: &Sandbox) -> Vec<PathBuf> {
    let mut left = Vec::new();
    for hierarchy in gantry_linux::cgroup::Hierarchies::detect().unwrap().iter() {
        let dir = hierarchy.mount.join("gantry-test").join(&sandbox.id);
        if dir.exists() {
            left.push(dir);
        }
    }
    let state = sandbox.root().join(&sandbox.id);
    if state.exists() {
        left.push(state);
    }
    left
}

/// Returns whether `path` exists, without following symlinks.
pub fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}
