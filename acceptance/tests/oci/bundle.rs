//! A test bundle: a configuration, a root filesystem containing only the probe, and the resulting container.

use std::fs;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::oci::fixture::{self, Fixture};

/// Timeout for runtime commands and polled conditions.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(15);

/// Output and exit code of a command.
#[derive(Debug)]
pub struct CommandOutput {
    /// The exit code, or `None` if the command was killed by a signal.
    pub code: Option<i32>,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl CommandOutput {
    /// Asserts that the command succeeded and returns its stdout.
    #[track_caller]
    pub fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "the runtime failed: {}{}", self.err, self.out);
        self.out
    }

    /// Asserts that the command failed with a non-empty error message, and returns the message.
    #[track_caller]
    pub fn refused(self) -> String {
        assert_ne!(self.code, Some(0), "accepted, but it must be refused; it printed: {}", self.out);
        assert!(self.code.is_some(), "ended by a signal");
        let said = format!("{}{}", self.err, self.out);
        assert!(!said.trim().is_empty(), "refused without a word");
        said
    }
}

/// Returns whether an error reports a missing container, in either runc's wording (which engines match) or
/// the kernel's.
pub fn says_missing(warning: &str) -> bool {
    warning.contains("does not exist") || warning.contains("No such file or directory")
}

/// One bundle and its container. Both are removed on drop, even if the case fails.
pub struct Bundle {
    /// `config.json`. It is written before each `create` and `run`.
    pub config: Value,
    /// The container ID.
    pub id: String,
    program: PathBuf,
    dir: PathBuf,
}

impl Bundle {
    /// Creates a directory and a configuration like that of `runc spec`, without a terminal.
    pub fn new(lab: &Fixture, parent: &Path, number: u32) -> Bundle {
        let dir = parent.join(number.to_string());
        let root = dir.join("bundle/rootfs");
        for name in ["bin", "dev", "etc", "proc", "sys", "tmp"] {
            fs::create_dir_all(root.join(name)).expect("make the root file system");
        }
        for (name, place) in [("probe", "probe"), ("busybox", "bin/busybox")] {
            fs::hard_link(parent.join(name), root.join(place)).expect("link a program into the root");
        }
        let id = format!("gty-oci-{}-{number}", std::process::id());
        let config = ordinary(&format!("{}/{id}", fixture::cgroup_parent()));
        Bundle { config, id, program: lab.program.clone(), dir }
    }

    /// Returns the bundle directory.
    pub fn path(&self) -> PathBuf {
        self.dir.join("bundle")
    }

    /// Returns the host path of a file in the root filesystem.
    pub fn root(&self, path: &str) -> PathBuf {
        self.path().join("rootfs").join(path.trim_start_matches('/'))
    }

    /// Returns a scratch path outside the bundle.
    pub fn beside(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Makes the container run the probe with these steps.
    pub fn probe(&mut self, steps: &[&str]) -> &mut Bundle {
        let args: Vec<&str> = ["/probe"].iter().chain(steps).copied().collect();
        self.config["process"]["args"] = json!(args);
        self
    }

    /// Appends a mount.
    pub fn mount(&mut self, destination: &str, kind: &str, source: &str, options: &[&str]) -> &mut Bundle {
        let mount = json!({ "destination": destination, "type": kind, "source": source, "options": options });
        self.mounts().push(mount);
        self
    }

    /// Appends a mount given as raw JSON.
    pub fn mount_as(&mut self, mount: Value) -> &mut Bundle {
        self.mounts().push(mount);
        self
    }

    fn mounts(&mut self) -> &mut Vec<Value> {
        self.config["mounts"].as_array_mut().expect("mounts are a list")
    }

    /// Removes the mount at a destination.
    pub fn without_mount(&mut self, destination: &str) -> &mut Bundle {
        self.mounts().retain(|mount| mount["destination"] != destination);
        self
    }

    /// Adds a namespace: a new one, or an existing one given by its path.
    pub fn namespace(&mut self, kind: &str, path: Option<&str>) -> &mut Bundle {
        self.without_namespace(kind);
        let mut namespace = json!({ "type": kind });
        if let Some(path) = path {
            namespace["path"] = path.into();
        }
        self.namespaces().push(namespace);
        self
    }

    /// Uses the host's namespace of this kind.
    pub fn without_namespace(&mut self, kind: &str) -> &mut Bundle {
        self.namespaces().retain(|namespace| namespace["type"] != kind);
        self
    }

    fn namespaces(&mut self) -> &mut Vec<Value> {
        self.config["linux"]["namespaces"].as_array_mut().expect("namespaces are a list")
    }

    /// Adds a user namespace that maps root to the host ID `host`.
    pub fn user_namespace(&mut self, host: u32) -> &mut Bundle {
        self.namespace("user", None);
        let map = json!([{ "containerID": 0, "hostID": host, "size": 65536 }]);
        self.config["linux"]["uidMappings"] = map.clone();
        self.config["linux"]["gidMappings"] = map;
        for place in ["", "proc", "sys", "dev", "tmp", "etc"] {
            std::os::unix::fs::chown(self.root(place), Some(host), Some(host)).expect("give the root away");
        }
        self
    }

    /// Adds a hook that appends a line to `file`, which is resolved in the hook's mount namespace.
    pub fn hook(&mut self, point: &str, name: &str, program: &str, file: &str) -> &mut Bundle {
        self.hook_as(point, json!({ "path": program, "args": ["oci-probe", "hook", name, file] }))
    }

    /// Adds a hook given as raw JSON.
    pub fn hook_as(&mut self, point: &str, hook: Value) -> &mut Bundle {
        match self.config["hooks"][point].as_array_mut() {
            Some(list) => list.push(hook),
            None => self.config["hooks"][point] = json!([hook]),
        }
        self
    }

    /// Returns the probe's host path.
    pub fn host_probe(&self) -> String {
        self.root("/probe").to_string_lossy().into_owned()
    }

    /// Returns the path of the log written by host-side hooks.
    pub fn record(&self) -> String {
        self.beside("record").to_string_lossy().into_owned()
    }

    /// Parses the lines that hooks wrote to `file`.
    pub fn recorded(&self, file: &Path) -> Vec<Value> {
        let text = fs::read_to_string(file).unwrap_or_default();
        text.lines().map(|line| serde_json::from_str(line).expect("a line of a hook")).collect()
    }

    /// Writes the configuration.
    pub fn save(&self) {
        let text = serde_json::to_vec(&self.config).expect("a configuration is JSON");
        fs::write(self.path().join("config.json"), text).expect("write config.json");
    }

    /// Builds a runtime command with `--root` set and the bundle as its working directory.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.arg("--root").arg(self.dir.join("state")).args(args).current_dir(self.path());
        command.stdin(Stdio::null());
        command
    }

    /// Runs a runtime command to completion.
    #[track_caller]
    pub fn runtime(&self, args: &[&str]) -> CommandOutput {
        self.finish(&mut self.command(args))
    }

    /// Runs a command to completion. Output is captured in files, because a pipe would stay open in any
    /// process that inherits it.
    #[track_caller]
    pub fn finish(&self, command: &mut Command) -> CommandOutput {
        let (out, err) = (self.dir.join("command.out"), self.dir.join("command.err"));
        for path in [&out, &err] {
            // A process of an earlier command may still write to the old file.
            let _ = fs::remove_file(path);
        }
        command.stdout(fs::File::create(&out).expect("make a file for output"));
        command.stderr(fs::File::create(&err).expect("make a file for errors"));
        let mut child = command.spawn().expect("start the runtime");
        let code = await_end(&mut child);
        let read = |path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
        CommandOutput { code, out: read(&out), err: read(&err) }
    }

    /// Runs the container in the foreground.
    #[track_caller]
    pub fn run(&self) -> CommandOutput {
        self.save();
        self.runtime(&["run", &self.id])
    }

    /// Runs the container and returns what its probe reported.
    #[track_caller]
    pub fn seen(&self) -> Value {
        parse(&self.run().ok())
    }

    /// Runs the container with `look` as an additional step, and returns the result of that step.
    #[track_caller]
    pub fn look(&mut self) -> Value {
        self.probe(&["look"]);
        self.seen()["look"].clone()
    }

    /// Runs `create`. The container's output is available from [`Bundle::printed`].
    #[track_caller]
    pub fn create(&self) -> CommandOutput {
        self.create_with(&[])
    }

    /// Runs `create` with additional options.
    #[track_caller]
    pub fn create_with(&self, options: &[&str]) -> CommandOutput {
        self.save();
        let args: Vec<&str> = ["create"].iter().chain(options).copied().chain([self.id.as_str()]).collect();
        let mut command = self.command(&args);
        let out = self.dir.join("container.out");
        let err = self.dir.join("container.err");
        for path in [&out, &err] {
            // A process of an earlier command may still write to the old file.
            let _ = fs::remove_file(path);
        }
        command.stdout(fs::File::create(&out).expect("make a file for output"));
        command.stderr(fs::File::create(&err).expect("make a file for errors"));
        let code = await_end(&mut command.spawn().expect("start the runtime"));
        CommandOutput { code, out: String::new(), err: fs::read_to_string(err).unwrap_or_default() }
    }

    /// Runs `create`, then `start`.
    #[track_caller]
    pub fn started(&self) {
        self.create().ok();
        self.runtime(&["start", &self.id]).ok();
    }

    /// Starts a container whose probe runs `steps` and then waits for signals. Returns the probe's report.
    #[track_caller]
    pub fn waiting(&mut self, steps: &[&str]) -> Value {
        let steps: Vec<&str> =
            if steps.is_empty() { vec!["wait"] } else { [steps, &["--", "wait"]].concat() };
        self.probe(&steps).started();
        await_value("the probe to be ready", || {
            let line = self.printed().lines().next().map(str::to_owned)?;
            serde_json::from_str(&line).ok()
        })
    }

    /// Returns the container's stdout so far.
    pub fn printed(&self) -> String {
        fs::read_to_string(self.dir.join("container.out")).unwrap_or_default()
    }

    /// Returns the output of `state`, or `null` if it fails.
    pub fn state(&self) -> Value {
        serde_json::from_str(&self.runtime(&["state", &self.id]).out).unwrap_or(Value::Null)
    }

    /// Returns the PID of the container's init process.
    #[track_caller]
    pub fn pid(&self) -> i64 {
        let state = self.state();
        state["pid"].as_i64().filter(|pid| *pid > 0).unwrap_or_else(|| panic!("no pid: {state}"))
    }

    /// Waits until `state` reports this status.
    #[track_caller]
    pub fn await_status(&self, status: &str) {
        await_value(&format!("status {status}"), || (self.state()["status"] == status).then_some(()));
    }

    /// Kills the container and waits until it has stopped.
    #[track_caller]
    pub fn end(&self) {
        self.runtime(&["kill", &self.id, "KILL"]).ok();
        self.await_status("stopped");
    }

    /// Runs `command` with `exec`. `options` precede the container ID.
    #[track_caller]
    pub fn exec(&self, options: &[&str], command: &[&str]) -> CommandOutput {
        let args: Vec<&str> = ["exec"].iter().chain(options).copied().chain([self.id.as_str()]).collect();
        self.runtime(&[&args, command].concat())
    }

    /// Runs the probe with `exec` and returns its report.
    #[track_caller]
    pub fn exec_seen(&self, options: &[&str], steps: &[&str]) -> Value {
        parse(&self.exec(options, &[&["/probe"], steps].concat()).ok())
    }
}

impl Drop for Bundle {
    fn drop(&mut self) {
        let mut command = self.command(&["delete", "--force", &self.id]);
        // Ignore failures, because most containers have already been deleted.
        if let Ok(mut child) = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn() {
            await_end(&mut child);
        }
    }
}

/// Parses the last line that is JSON.
#[track_caller]
pub fn parse(printed: &str) -> Value {
    let last = printed.lines().rev().find_map(|line| serde_json::from_str(line).ok());
    last.unwrap_or_else(|| panic!("the probe printed no JSON: {printed:?}"))
}

#[track_caller]
fn await_end(child: &mut Child) -> Option<i32> {
    let pidfd = gantry_linux::process::pidfd(child.id().cast_signed()).expect("watch the command");
    let limit = rustix::event::Timespec { tv_sec: WAIT_TIMEOUT.as_secs().cast_signed(), tv_nsec: 0 };
    let watched = rustix::event::PollFd::from_borrowed_fd(pidfd.as_fd(), rustix::event::PollFlags::IN);
    if let Ok(0) = rustix::event::poll(&mut [watched], Some(&limit)) {
        // The child has not been reaped yet, so its PID is still valid.
        let _ = child.kill();
        let _ = child.wait();
        panic!("the runtime did not end within {WAIT_TIMEOUT:?}");
    }
    child.wait().expect("wait for the command").code()
}

/// Calls `ask` until it returns a value.
#[track_caller]
pub fn await_value<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(Instant::now() < end, "not within {WAIT_TIMEOUT:?}: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Returns a minimal configuration like that of `runc spec`.
fn ordinary(cgroup: &str) -> Value {
    let capabilities = json!(["CAP_AUDIT_WRITE", "CAP_KILL", "CAP_NET_BIND_SERVICE"]);
    json!({
        "ociVersion": "1.0.2",
        "process": {
            "user": { "uid": 0, "gid": 0 },
            "args": ["/probe", "look"],
            "env": ["PATH=/bin"],
            "cwd": "/",
            "capabilities": { "bounding": capabilities, "effective": capabilities, "permitted": capabilities },
        },
        "root": { "path": "rootfs" },
        "hostname": "gty",
        "mounts": [
            { "destination": "/proc", "type": "proc", "source": "proc" },
            { "destination": "/dev", "type": "tmpfs", "source": "tmpfs",
              "options": ["nosuid", "strictatime", "mode=755", "size=65536k"] },
            { "destination": "/dev/pts", "type": "devpts", "source": "devpts",
              "options": ["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620"] },
        ],
        "linux": {
            "cgroupsPath": cgroup,
            "namespaces": [
                { "type": "pid" }, { "type": "network" }, { "type": "ipc" }, { "type": "uts" }, { "type": "mount" },
            ],
        },
    })
}
