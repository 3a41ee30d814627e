//! Upgrades and reboots this node's host for a node rollout.
//!
//! Both actions end the daemon, so the command runs outside of it and all state is in files:
//!
//! | File | Meaning |
//! |---|---|
//! | `DATA/host-action/id` | The last action that was started. It is never started again |
//! | `DATA/host-action/name` | `upgrade`, or `reboot` until the host has rebooted |
//! | `DATA/host-action/{run,log,exit}` | Its script, output and exit status |
//! | `DATA/host-action/package-DIGEST` | The uploaded package |
//! | `RUN/host-action` | Exists until the host reboots |

use gantry_linux::file::replace_durably;
use gantry_model::digest::Digest;
use gantry_resources::node_rollout::{ActionState, INSTALL_PACKAGE, NodeAction};
use parking_lot::Mutex;
use std::fs;
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// Follows [`INSTALL_PACKAGE`]. The script of `gantry.deb` restarts the daemon, but does not fail if the
/// configuration is invalid for the new version, so this is checked here.
const DEFAULT_UPGRADE: &str = r#"set -e
install_package "$GANTRY_PACKAGE"
gantry daemon --validate --config-file /etc/gantry/daemon.json
dpkg-deb --info "$GANTRY_PACKAGE" >/dev/null 2>&1 || systemctl restart gantry"#;
const DEFAULT_REBOOT: &str = "systemctl reboot";
const PACKAGE_PREFIX: &str = "package-";
const MAX_PACKAGE_BYTES: u64 = 2 << 30;
/// A reboot that comes later than this after its command has another cause.
const MAX_REBOOT_TIME: Duration = Duration::from_mins(60);

/// An error in starting a host action or storing its package.
#[derive(Debug, thiserror::Error)]
pub enum HostActionError {
    /// The daemon does not run as the packaged systemd service, and has no command for the action.
    #[error("the daemon does not run as gantry.service, so it needs the setting {0}-command")]
    NoCommand(&'static str),
    /// The package was not uploaded, or another upload has replaced it.
    #[error("the package {} is not on this node; run `gantry cluster upgrade` again", .0.short())]
    NoPackage(Digest),
    /// The upload does not have the announced digest.
    #[error("the uploaded package is incomplete, damaged or larger than 2 GiB")]
    WrongDigest,
    /// A file could not be written, or the command could not be started.
    #[error("failed to use {}", .0.display())]
    Io(PathBuf, #[source] io::Error),
}

/// The operator's commands, which `sh` runs as root.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostCommands {
    /// Installs the file `$GANTRY_PACKAGE` and restarts the daemon.
    pub upgrade: Option<String>,
    /// Reboots the host.
    pub reboot: Option<String>,
}

/// Returns whether `gantry cluster reboot` caused the host's last reboot. Call it once after each reboot.
pub fn take_planned_reboot(data_root: &Path) -> bool {
    let path = data_root.join("host-action/name");
    let age = fs::metadata(&path).and_then(|it| it.modified()).map(|at| at.elapsed().unwrap_or_default());
    let exit = fs::read_to_string(path.with_file_name("exit")).unwrap_or_default();
    // The shutdown may have terminated the command.
    matches!(exit.trim(), "" | "0" | "143")
        && age.is_ok_and(|age| age < MAX_REBOOT_TIME)
        && fs::read(&path).is_ok_and(|name| name == NodeAction::Reboot.name().as_bytes())
        && fs::remove_file(&path).is_ok()
}

/// Runs host actions, each at most once. All methods block.
#[derive(Debug)]
pub struct HostActions {
    dir: PathBuf,
    marker: PathBuf,
    commands: HostCommands,
    /// Whether the daemon is the packaged systemd service. Otherwise the default commands could reboot a
    /// developer's machine.
    is_service: bool,
    /// The action that this process has started.
    started: Mutex<Option<String>>,
}

impl HostActions {
    /// Creates the runner. `run_root` must be emptied by a reboot.
    pub fn new(data_root: &Path, run_root: &Path, commands: HostCommands, is_service: bool) -> Self {
        let (dir, marker) = (data_root.join("host-action"), run_root.join("host-action"));
        Self { dir, marker, commands, is_service, started: Mutex::default() }
    }

    fn package(&self, digest: &Digest) -> PathBuf {
        self.dir.join(format!("{PACKAGE_PREFIX}{}", digest.hex()))
    }

    fn io(&self) -> impl Fn(io::Error) -> HostActionError {
        |error| HostActionError::Io(self.dir.clone(), error)
    }

    /// Stores a package for an upgrade, in place of earlier ones.
    ///
    /// # Errors
    ///
    /// Fails if this node cannot upgrade itself, if the content does not match `digest`, or on an I/O error.
    pub fn store_package(&self, digest: &Digest, content: impl Read) -> Result<(), HostActionError> {
        self.command(&NodeAction::Upgrade { package: *digest })?;
        let mut bytes = Vec::new();
        content.take(MAX_PACKAGE_BYTES).read_to_end(&mut bytes).map_err(self.io())?;
        if Digest::from_content(&bytes) != *digest {
            return Err(HostActionError::WrongDigest);
        }
        let _only = self.started.lock();
        fs::create_dir_all(&self.dir).map_err(self.io())?;
        for entry in fs::read_dir(&self.dir).map_err(self.io())?.flatten() {
            if entry.file_name().to_string_lossy().starts_with(PACKAGE_PREFIX) {
                fs::remove_file(entry.path()).map_err(self.io())?;
            }
        }
        gantry_task::block_in_place(|| replace_durably(&self.package(digest), &bytes)).map_err(self.io())
    }

    /// Starts the action `id` unless it was started before, and returns its state.
    ///
    /// # Errors
    ///
    /// Fails if the action has no command or no package, or if it cannot be started.
    pub fn run(&self, id: &str, action: &NodeAction) -> Result<ActionState, HostActionError> {
        let mut started = self.started.lock();
        if self.read("id").as_deref() != Some(id) {
            self.start(id, action)?;
            *started = Some(id.to_owned());
        }
        let running = |reason: &str| ActionState::Running(reason.to_owned());
        let (has_rebooted, exit) = (!self.marker.exists(), self.read("exit"));
        Ok(match (action, exit.as_deref()) {
            // The shutdown may have killed the command.
            (NodeAction::Reboot, _) if has_rebooted => ActionState::Succeeded,
            (NodeAction::Reboot, None | Some("0" | "143")) => running("rebooting"),
            (_, None) if has_rebooted => {
                ActionState::Failed("the host restarted during the upgrade".to_owned())
            }
            (_, None) => running("installing the package"),
            (_, Some("0")) if started.as_deref() == Some(id) => running("waiting for the daemon to restart"),
            (_, Some("0")) => ActionState::Succeeded,
            (_, Some(code)) => {
                let (log, path) = (self.read("log").unwrap_or_default(), self.dir.join("log"));
                let last: String = log.lines().next_back().unwrap_or("no output").chars().take(300).collect();
                let name = action.name();
                ActionState::Failed(format!(
                    "the {name} exited with status {code}: {last} (see {})",
                    path.display()
                ))
            }
        })
    }

    fn read(&self, name: &str) -> Option<String> {
        let text = String::from_utf8_lossy(&fs::read(self.dir.join(name)).ok()?).trim().to_owned();
        Some(text).filter(|text| !text.is_empty())
    }

    fn command(&self, action: &NodeAction) -> Result<String, HostActionError> {
        let (own, default) = match action {
            NodeAction::Reboot => (&self.commands.reboot, DEFAULT_REBOOT.to_owned()),
            NodeAction::Upgrade { .. } => {
                (&self.commands.upgrade, [INSTALL_PACKAGE, DEFAULT_UPGRADE].concat())
            }
        };
        own.clone().or(self.is_service.then_some(default)).ok_or(HostActionError::NoCommand(action.name()))
    }

    fn start(&self, id: &str, action: &NodeAction) -> Result<(), HostActionError> {
        let (script, mut variable) = (self.command(action)?, std::ffi::OsString::from("GANTRY_PACKAGE="));
        if let NodeAction::Upgrade { package } = action {
            let path = Some(self.package(package)).filter(|path| path.exists());
            variable.push(path.ok_or(HostActionError::NoPackage(*package))?);
        }
        let start = || {
            fs::create_dir_all(&self.dir)?;
            fs::write(self.dir.join("command"), script)?;
            fs::write(
                self.dir.join("run"),
                "cd \"$(dirname \"$0\")\" || exit; sh command >log 2>&1; echo $? >exit\n",
            )?;
            fs::write(self.dir.join("exit"), "")?;
            fs::write(&self.marker, id)?;
            fs::write(self.dir.join("name"), action.name())?;
            gantry_task::block_in_place(|| replace_durably(&self.dir.join("id"), id.as_bytes()))?;
            // In the daemon's own unit, a restart of the daemon would affect the command.
            let mut command = Command::new(if self.is_service { "systemd-run" } else { "env" });
            if self.is_service {
                command.args(["--quiet", "--collect", "--description=Gantry host action", "env"]);
            }
            command.arg(variable).arg("sh").arg(self.dir.join("run")).env_remove("NOTIFY_SOCKET");
            let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).process_group(0).spawn()?;
            if self.is_service && !child.wait()?.success() {
                return Err(io::Error::other("systemd-run failed; see the daemon's log"));
            }
            std::thread::spawn(move || child.wait());
            Ok(())
        };
        tracing::info!(action = action.name(), "starting a host action");
        start().map_err(self.io())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    fn daemon(dir: &Path, command: &str) -> HostActions {
        let command = Some(command.to_owned());
        fs::create_dir_all(dir.join("run")).unwrap();
        HostActions::new(
            dir,
            &dir.join("run"),
            HostCommands { upgrade: command.clone(), reboot: command },
            false,
        )
    }

    fn after_exit(actions: &HostActions, action: &NodeAction) -> ActionState {
        let deadline = Instant::now() + Duration::from_secs(30);
        actions.run("first", action).unwrap();
        while actions.read("exit").is_none() {
            assert!(Instant::now() < deadline);
            std::thread::yield_now();
        }
        actions.run("first", action).unwrap()
    }

    #[test]
    fn a_reboot_runs_once_and_succeeds_only_when_the_host_has_restarted() {
        let (dir, command) = (tempfile::tempdir().unwrap(), "echo once >>count");
        for _restart in 0..2 {
            let state = after_exit(&daemon(dir.path(), command), &NodeAction::Reboot);
            assert_eq!(state, ActionState::Running("rebooting".into()));
        }
        fs::remove_dir_all(dir.path().join("run")).unwrap();
        let rebooted = daemon(dir.path(), command);
        assert_eq!(rebooted.run("first", &NodeAction::Reboot).unwrap(), ActionState::Succeeded);
        assert_eq!(rebooted.read("count").unwrap(), "once");
    }

    #[test]
    fn an_upgrade_needs_its_package_and_a_new_daemon() {
        let (dir, command) = (tempfile::tempdir().unwrap(), r#"grep -q new "$GANTRY_PACKAGE""#);
        let (old, package) = (daemon(dir.path(), command), Digest::from_content(b"new"));
        let action = NodeAction::Upgrade { package };
        assert!(matches!(old.store_package(&package, &b"ne"[..]), Err(HostActionError::WrongDigest)));
        assert!(matches!(old.run("first", &action), Err(HostActionError::NoPackage(_))));
        old.store_package(&package, &b"new"[..]).unwrap();
        assert!(matches!(after_exit(&old, &action), ActionState::Running(_)));
        assert_eq!(after_exit(&daemon(dir.path(), command), &action), ActionState::Succeeded);
    }

    #[test]
    fn a_daemon_outside_the_packaged_service_does_not_reboot_the_host() {
        let dir = tempfile::tempdir().unwrap();
        let actions = HostActions::new(dir.path(), dir.path(), HostCommands::default(), false);
        assert!(matches!(actions.command(&NodeAction::Reboot), Err(HostActionError::NoCommand("reboot"))));
    }

    #[test]
    fn only_the_first_boot_after_a_reboot_action_is_planned() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!take_planned_reboot(dir.path()));
        daemon(dir.path(), "true").run("1", &NodeAction::Reboot).unwrap();
        assert_eq!([take_planned_reboot(dir.path()), take_planned_reboot(dir.path())], [true, false]);

        let dir = tempfile::tempdir().unwrap();
        let (failing, deadline) = (daemon(dir.path(), "false"), Instant::now() + Duration::from_secs(30));
        while matches!(failing.run("1", &NodeAction::Reboot).unwrap(), ActionState::Running(_)) {
            assert!(Instant::now() < deadline);
            std::thread::yield_now();
        }
        assert!(!take_planned_reboot(dir.path()));
    }
}
