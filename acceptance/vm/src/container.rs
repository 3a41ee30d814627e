//! A test container: a BusyBox bundle, its JSON configuration and helpers for invoking the runtime. It is
//! removed on drop.

use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// The result of a command.
pub struct CommandOutput {
    /// Exit code, or -1 if a signal killed the command.
    pub code: i32,
    /// Standard output without trailing whitespace.
    pub out: String,
    /// Standard error.
    pub err: String,
}

/// A bundle with a unique name.
pub struct Container {
    dir: PathBuf,
    /// Global options of the runtime.
    pub options: Vec<&'static str>,
    /// The container ID.
    pub id: String,
    /// The contents of `config.json`, written before each `create` and `run`.
    pub config: Value,
}

const APPLETS: &[&str] = &[
    "sh", "cat", "echo", "sleep", "true", "head", "tail", "touch", "mkdir", "ls", "stat", "id", "readlink",
    "mknod", "kill", "mount", "dd", "wc", "chown", "chmod", "grep", "tr", "nproc", "hostname", "nc",
];

impl Container {
    /// Creates a bundle that runs a shell script.
    pub fn script(script: &str) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let id = format!("gty-vm-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let dir = PathBuf::from("/tmp").join(&id);
        let bin = dir.join("rootfs/bin");
        fs::create_dir_all(&bin).unwrap_or_else(|e| panic!("make {}: {e}", bin.display()));
        fs::copy("/bin/busybox", bin.join("busybox")).unwrap_or_else(|e| panic!("copy busybox: {e}"));
        for name in APPLETS {
            symlink("busybox", bin.join(name)).unwrap_or_else(|e| panic!("link {name}: {e}"));
        }
        for name in ["proc", "sys", "dev", "tmp", "denied", "etc"] {
            let path = dir.join("rootfs").join(name);
            fs::create_dir_all(&path).unwrap_or_else(|e| panic!("make {}: {e}", path.display()));
        }
        let made = finish(Command::new(runtime()).arg("spec").current_dir(&dir));
        assert_eq!(made.code, 0, "spec: {}", made.err);
        let text = fs::read(dir.join("config.json")).unwrap_or_else(|e| panic!("read config.json: {e}"));
        let mut config: Value =
            serde_json::from_slice(&text).unwrap_or_else(|e| panic!("parse config.json: {e}"));
        config["process"]["terminal"] = false.into();
        config["process"]["args"] = json!(["/bin/sh", "-c", script]);
        config["process"]["env"] = json!(["PATH=/bin"]);
        config["root"] = json!({"path": "rootfs"});
        config["linux"]["cgroupsPath"] = format!("/gty-vm/{id}").into();
        Self { dir, options: Vec::new(), id, config }
    }

    /// Creates a bundle that idles until SIGTERM.
    pub fn sleeper() -> Self {
        Self::script("trap 'exit 0' TERM; while true; do sleep 1 & wait; done")
    }

    /// Returns a path in the bundle.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Sets the container's resource limits.
    pub fn limited(mut self, resources: Value) -> Self {
        let devices = self.config["linux"]["resources"]["devices"].take();
        self.config["linux"]["resources"] = resources;
        if self.config["linux"]["resources"]["devices"].is_null() {
            self.config["linux"]["resources"]["devices"] = devices;
        }
        self
    }

    /// Runs a runtime command and returns its output, even on failure. The argument `ID` expands to the
    /// container ID.
    pub fn call(&self, words: &[&str]) -> CommandOutput {
        let words: Vec<&str> =
            words.iter().map(|word| if *word == "ID" { self.id.as_str() } else { *word }).collect();
        finish(&mut self.command(&words))
    }

    /// Builds a runtime command with the bundle as its working directory.
    pub fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(runtime());
        command.args(["--root", "/run/gty-vm"]).args(&self.options).args(words).current_dir(&self.dir);
        command
    }

    /// Like [`Container::call`], but the command must succeed. Returns its output.
    pub fn ok(&self, words: &[&str]) -> String {
        let answer = self.call(words);
        assert_eq!(answer.code, 0, "{words:?}: {}", answer.err);
        answer.out
    }

    /// Writes the configuration.
    pub fn save(&self) {
        fs::write(self.path("config.json"), self.config.to_string())
            .unwrap_or_else(|e| panic!("write config.json: {e}"));
    }

    /// Runs the container until it exits.
    pub fn run(&self) -> CommandOutput {
        self.save();
        self.call(&["run", "ID"])
    }

    /// Runs the container to completion and returns its stdout. Panics on failure.
    pub fn output(&self) -> String {
        let answer = self.run();
        assert_eq!(answer.code, 0, "run: {} {}", answer.out, answer.err);
        answer.out
    }

    /// Starts the container in the background, with output redirected to the bundle's `out` file.
    pub fn start(&self) {
        self.save();
        let out = fs::File::create(self.path("out")).unwrap_or_else(|e| panic!("create out: {e}"));
        let mut command = self.command(&["run", "--detach", &self.id]);
        let status =
            command.stdin(Stdio::null()).stdout(out).status().unwrap_or_else(|e| panic!("start: {e}"));
        assert!(status.success(), "run --detach: {status}");
    }

    /// Runs a script inside the running container.
    pub fn exec(&self, script: &str) -> CommandOutput {
        self.call(&["exec", "ID", "/bin/sh", "-c", script])
    }

    /// Returns a field of the `state` output.
    pub fn state(&self, field: &str) -> Value {
        let text = self.ok(&["state", "ID"]);
        let mut state: Value = serde_json::from_str(&text).unwrap_or_else(|e| panic!("state: {e}: {text}"));
        state[field].take()
    }

    /// Returns the container's cgroup directory.
    pub fn group(&self) -> PathBuf {
        Path::new("/sys/fs/cgroup/gty-vm").join(&self.id)
    }

    /// Reads a file in the container's cgroup.
    pub fn group_file(&self, name: &str) -> String {
        let path = self.group().join(name);
        let text = fs::read_to_string(&path).unwrap_or_else(|e| panic!("read {}: {e}", path.display()));
        text.trim_end().to_owned()
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // This fails if the check itself has deleted the container.
        self.call(&["delete", "--force", "ID"]);
        let _ = fs::remove_dir_all(&self.dir);
    }
}

fn runtime() -> String {
    std::env::var("GANTRY_RUNTIME").unwrap_or_else(|_| "/bin/gantry-runtime".to_owned())
}

/// Runs a command to completion. Output is captured in files, because background processes would keep a pipe
/// open.
pub fn finish(command: &mut Command) -> CommandOutput {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let number = COUNT.fetch_add(1, Ordering::Relaxed);
    let [out, err] = ["out", "err"].map(|name| PathBuf::from(format!("/tmp/gty-{name}-{number}")));
    let create =
        |path: &Path| fs::File::create(path).unwrap_or_else(|e| panic!("create {}: {e}", path.display()));
    command.stdin(Stdio::null()).stdout(create(&out)).stderr(create(&err));
    let status = command.status().unwrap_or_else(|e| panic!("start {command:?}: {e}"));
    let text = |path: &Path| {
        let bytes = fs::read(path).unwrap_or_else(|e| panic!("read {}: {e}", path.display()));
        // A file that stays in the guest's /tmp does no harm.
        let _ = fs::remove_file(path);
        String::from_utf8_lossy(&bytes).trim_end().to_owned()
    };
    CommandOutput { code: status.code().unwrap_or(-1), out: text(&out), err: text(&err) }
}

/// Waits for a condition, with a 30-second timeout to allow for slow software emulation.
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < Duration::from_secs(30), "{what}: not within 30 s");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Returns the major and minor number of the guest's ext4 disk, which the default device rules deny.
pub fn disk() -> (u32, u32) {
    let text =
        fs::read_to_string("/sys/block/vda/dev").unwrap_or_else(|e| panic!("the guest has no disk vda: {e}"));
    let (major, minor) = text.trim().split_once(':').unwrap_or_default();
    (major.parse().unwrap_or(0), minor.parse().unwrap_or(0))
}
