//! A simulated Debian host: an mmdebstrap tree in its own namespaces, with systemd as PID 1.

use acceptance::docker::{CommandOutput, answer};
use acceptance::nodes::gantry;
use acceptance::{fixtures, image, wait};
use gantry_linux::cgroup::{Cgroup, Hierarchies};
use std::cell::RefCell;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// A generous timeout that allows for a loaded host.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Disables dpkg's fsync calls and man page indexing.
const SPEED_UP_DPKG: &str =
    "echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/99mmdebstrap; rm -f /var/lib/man-db/auto-update";
/// Reverts `SPEED_UP_DPKG`.
pub const RESTORE_DPKG: &str = "rm /etc/dpkg/dpkg.cfg.d/99mmdebstrap; touch /var/lib/man-db/auto-update";

/// A Debian machine. Commands run in /root, which holds the packages and an image's files.
pub struct Machine {
    root: PathBuf,
    cgroup: Cgroup,
    /// `unshare`, whose only child is systemd.
    parent: RefCell<Option<Child>>,
}

/// Builds a Debian tree that includes package lists and the man page index, so that apt timings are
/// realistic.
fn debian(packages: &[&str]) -> PathBuf {
    fixtures::built_by("systemd-machine", |path| {
        let mut command = fixtures::with_private_mounts("mmdebstrap");
        command.args(["--quiet", "--variant=apt", "--dpkgopt=force-unsafe-io", "--skip=cleanup/apt/lists"]);
        command.arg("--include=systemd-sysv,dbus,ca-certificates,man-db");
        command.args(packages.iter().map(|package| format!("--include={package}")));
        command.arg("bookworm").arg(path).arg("deb http://deb.debian.org/debian bookworm main");
        command
    })
}

impl Machine {
    /// Boots a fresh machine.
    pub fn new() -> Self {
        Self::with_packages("machine", &[])
    }

    /// Boots a machine with additional Debian packages. `name` must be unique within the test.
    pub fn with_packages(name: &str, packages: &[&str]) -> Self {
        let name = format!("gantry-package-{}-{name}", std::process::id());
        let cgroup = Hierarchies::detect().and_then(|all| Cgroup::at(&all.only_unified(), &name));
        let cgroup = cgroup.unwrap_or_else(|e| panic!("find the cgroups: {e}"));
        let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        let machine = Self { root, cgroup, parent: RefCell::default() };
        wait::stdout(Command::new("cp").arg("--archive").arg(debian(packages)).arg(&machine.root));
        // The machine has no network, so apt could not download restic.
        let settings = machine.root.join("etc/apt/apt.conf.d/no-recommends");
        std::fs::write(settings, "APT::Install-Recommends \"false\";\n").expect("configure apt");
        let own = || gantry().with_file_name("package/gantry.deb");
        let deb = std::env::var_os("GANTRY_DEB").map_or_else(own, PathBuf::from);
        let beside = |name| (deb.with_file_name(name), name);
        for (from, name) in
            [(deb.clone(), "gantry.deb"), beside("gantry-docker.deb"), beside("gantry.tar.gz")]
        {
            let copied = fs::copy(&from, machine.path("root").join(name));
            copied.unwrap_or_else(|e| {
                panic!("copy {}: {e}; `cargo xtask package --debug` makes it", from.display())
            });
        }
        machine.write("root/image.tar", &image::sample_rootfs());
        machine.boot();
        machine.ok(SPEED_UP_DPKG);
        machine
    }

    /// Returns the host path of a file on the machine.
    pub fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// Writes a file on the machine.
    pub fn write(&self, name: &str, content: &[u8]) {
        fs::write(self.path(name), content).unwrap_or_else(|e| panic!("write {name}: {e}"));
    }

    /// Starts systemd and waits for boot to finish.
    pub fn boot(&self) {
        self.cgroup.create().unwrap_or_else(|e| panic!("make the machine's cgroup: {e}"));
        let dir = &self.cgroup.dirs().first().expect("the host has cgroups of version 2").path;
        let enter = r#"echo $$ >"$0/cgroup.procs" && exec unshare --mount --cgroup --pid --net --uts --ipc --kill-child sh -c "$@""#;
        let mut command = Command::new("sh");
        command.args(["-c", enter]).arg(dir).args([include_str!("boot.sh"), "boot.sh"]).arg(&self.root);
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn();
        self.parent.replace(Some(child.unwrap_or_else(|e| panic!("start the machine: {e}"))));
        wait::until("systemd has started", WAIT_TIMEOUT, || {
            let pid = self.first_process().ok_or("there is no first process")?;
            // Until systemd has started, commands would run in the host's filesystem.
            let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
            wait::that(name == "systemd\n", name)
        });
        self.until("systemctl is-system-running | grep -xE 'running|degraded'");
    }

    /// Shuts the machine down gracefully.
    pub fn power_off(&self) {
        // The shutdown may kill the command before it returns.
        self.try_run("systemctl poweroff");
        let mut parent = self.parent.take().expect("the machine runs");
        wait::finish(&mut parent).unwrap_or_else(|e| panic!("wait for the machine's end: {e}"));
        self.cgroup.remove().unwrap_or_else(|e| panic!("remove the machine's cgroup: {e}"));
    }

    /// Returns whether the machine has shut down by itself. [`Machine::boot`] then starts it again.
    pub fn is_off(&self) -> bool {
        let has_ended = |parent: &mut Child| parent.try_wait().is_ok_and(|status| status.is_some());
        if self.parent.borrow_mut().take_if(has_ended).is_some() {
            self.cgroup.remove().unwrap_or_else(|e| panic!("remove the machine's cgroup: {e}"));
        }
        self.parent.borrow().is_none()
    }

    /// Returns the host PID of the machine's systemd, or `None` if it is not running.
    pub fn first_process(&self) -> Option<u32> {
        let parent = self.parent.borrow().as_ref()?.id();
        fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).ok()?.trim().parse().ok()
    }

    /// Runs a shell script as root on the machine, stopping at the first failing command.
    pub fn try_run(&self, script: &str) -> CommandOutput {
        let pid = self.first_process().expect("the machine runs").to_string();
        let mut command = Command::new("nsenter");
        command
            .args(["--all", "--target", &pid, "sh", "-ec", &format!("cd /root\n{script}")])
            .stdin(Stdio::null());
        command.env_clear().env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        command.env("HOME", "/root").env("DEBIAN_FRONTEND", "noninteractive");
        answer(wait::output(&mut command).unwrap_or_else(|e| panic!("run {script}: {e}")))
    }

    /// Runs a script and returns its stdout. Panics on failure.
    pub fn ok(&self, script: &str) -> String {
        let CommandOutput { code, out, err } = self.try_run(script);
        assert_eq!(code, 0, "{script}\nout: {out}\nerr: {err}\n{}", self.journal());
        out.trim_end().to_owned()
    }

    /// Repeats a script until it succeeds.
    pub fn until(&self, script: &str) {
        wait::until(script, WAIT_TIMEOUT, || {
            let CommandOutput { code, out, err } = self.try_run(script);
            wait::that(code == 0, out + &err)
        });
    }

    /// Returns the recent journal entries of Gantry's units for the current boot.
    pub fn journal(&self) -> String {
        self.try_run("journalctl --boot --unit 'gantry*' --output cat | tail -n 200").out
    }

    fn remove(&self) {
        if let Err(error) = self.cgroup.end() {
            eprintln!("end the machine's processes: {error}");
        }
        if let Some(mut parent) = self.parent.take() {
            let _reaped = parent.wait();
        }
        // The machine's mounts were destroyed with its namespace, so this cannot reach host files.
        let _none = fs::remove_dir_all(&self.root);
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.remove();
    }
}
