//! Stops dockerd, prevents it from starting, and restarts it.
//!
//! Docker and Gantry must never run the same container, because both copies would write to the same volumes.
//!
//! To prevent dockerd from starting, the migration creates a regular file, called the start blocker, at a
//! path where dockerd expects a directory. No matter how dockerd is launched, it then exits before loading
//! any container. If systemd manages Docker, the migration also adds a condition to Docker's units, so that
//! systemd skips the units instead of marking them as failed.

use super::api::Api;
use super::data_root::DataRoot;
use crate::error::{Error, Result, failed, on};
use crate::files;
use gantry_linux::process;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Path of the regular file that prevents dockerd from starting. dockerd expects its plugin staging directory
/// at this path.
const START_BLOCKER: &str = "plugins/tmp";
const START_BLOCKER_TEXT: &str = "Gantry runs this Docker's containers, and this file keeps Docker from starting.\n\
    `gantry migrate --back` gives them back.\n";
const UNIT: &str = "docker.service";
/// Timeout for dockerd to exit or become ready.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of start attempts if dockerd exits immediately.
const MAX_START_ATTEMPTS: usize = 3;

/// A dockerd instance, with the information needed to stop and restart it.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Daemon {
    /// Path of the API socket.
    pub socket: Option<PathBuf>,
    /// If dockerd was running when the migration began, the dockerd process.
    process: Option<Process>,
    /// systemd socket units, followed by the service unit. Empty if systemd does not manage dockerd.
    units: Vec<String>,
    /// The entries of `units` that were active before the migration. A socket unit can be active even while
    /// dockerd is stopped.
    active: Vec<String>,
    /// Active units that systemd would stop along with Docker.
    #[serde(skip)]
    pub dependents: Vec<String>,
}

/// Identity and launch parameters of a process.
#[derive(Clone, Serialize, Deserialize)]
struct Process {
    pid: i32,
    started: Option<u64>,
    program: PathBuf,
    arguments: Vec<OsString>,
    environment: Vec<OsString>,
    dir: PathBuf,
    log: Option<PathBuf>,
}

impl Daemon {
    /// Finds the dockerd instance that owns the data root `dir`. Performs blocking I/O.
    ///
    /// If dockerd is stopped, it is assumed to belong to Docker's systemd units only when `dir` is the
    /// system's default data root.
    pub fn find(dir: &DataRoot, socket: Option<PathBuf>, runs: bool, is_usual: bool) -> Result<Self> {
        let unseen = || {
            Error::Refused(format!(
                "cannot find the dockerd process. Docker responds to requests, but none of the processes \
                 that Gantry can see has opened Docker's lock file {}",
                dir.lock().display()
            ))
        };
        let process = runs.then(|| Process::holding(&dir.lock()).ok_or_else(unseen)).transpose()?;
        let service = match &process {
            _ if !Path::new("/run/systemd/system").exists() => None,
            Some(process) => process.unit(),
            None => {
                Some(UNIT.to_owned()).filter(|unit| is_usual && property(unit, "LoadState") == ["loaded"])
            }
        };
        let Some(service) = service else { return Ok(Self { socket, process, ..Self::default() }) };
        let mut units = property(&service, "TriggeredBy");
        units.push(service);
        let mut dependents: Vec<String> =
            units.iter().flat_map(|unit| property(unit, "RequiredBy,BoundBy,ConsistsOf")).collect();
        let is_active = |unit: &String| property(unit, "ActiveState") == ["active"];
        dependents.retain(|unit| !units.contains(unit) && is_active(unit));
        let active = units.iter().filter(|unit| is_active(unit)).cloned().collect();
        Ok(Self { socket, process, units, active, dependents })
    }

    /// Returns whether any dockerd command-line argument contains `text`.
    pub fn has_argument(&self, text: &str) -> bool {
        self.process
            .iter()
            .flat_map(|process| &process.arguments)
            .any(|argument| argument.to_string_lossy().contains(text))
    }

    pub fn was_running(&self) -> bool {
        self.process.is_some()
    }

    /// Prevents dockerd from starting, without affecting a running instance. Performs blocking I/O.
    pub fn block_start(&self, dir: &DataRoot) -> Result<()> {
        for path in self.units.iter().map(|unit| drop_in(unit)) {
            let text = format!(
                "# Gantry has taken over from Docker. Without this file, Docker starts \
                 again.\n[Unit]\nConditionPathExists=!{}\n",
                path.display()
            );
            std::fs::create_dir_all(path.parent().unwrap_or(&path))
                .map_err(on("create the parent directory of", &path))?;
            files::replace(&path, text.as_bytes())?;
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644))
                .map_err(on("set permissions on", &path))?;
        }
        self.run_systemctl(&["daemon-reload"], &[])?;
        let latch = dir.root.join(START_BLOCKER);
        files::remove(&latch)?;
        std::fs::create_dir_all(latch.parent().unwrap_or(&latch))
            .map_err(on("create the parent directory of", &latch))?;
        files::replace(&latch, START_BLOCKER_TEXT.as_bytes())
    }

    /// Allows dockerd to start again and starts the previously active systemd units. Performs blocking I/O.
    pub fn release(&self, dir: &DataRoot) -> Result<()> {
        unblock_start(dir)?;
        for path in self.units.iter().map(|unit| drop_in(unit)) {
            files::remove(&path)?;
            // Fails harmlessly if the directory contains other drop-ins.
            let _kept = std::fs::remove_dir(path.parent().unwrap_or(&path));
        }
        self.run_systemctl(&["daemon-reload"], &[])?;
        if self.active.is_empty() { Ok(()) } else { self.run_systemctl(&["start"], &self.active) }
    }

    /// Stops dockerd and blocks until it has exited.
    pub fn stop(&self, dir: &DataRoot) -> Result<()> {
        self.run_systemctl(&["stop"], &self.units)?;
        if let Some(running) = &self.process
            && let Ok(handle) = process::pidfd(running.pid)
            && running.is_alive()
        {
            let operation = format!("stop Docker's process {}", running.pid);
            process::signal(handle.as_fd(), gantry_linux::signal::TERM).map_err(failed(operation))?;
        }
        let begun = Instant::now();
        while self.is_busy(dir) {
            if begun.elapsed() > DAEMON_TIMEOUT {
                return Err(failed("stop Docker")(format!(
                    "still running after {} s",
                    DAEMON_TIMEOUT.as_secs()
                )));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        // A container may have been started just before the shutdown.
        dir.running_container()?
            .map_or(Ok(()), |name| Err(failed("stop Docker")(format!("container {name} is still running"))))
    }

    /// Relaunches dockerd with its original parameters and waits until it responds. If systemd manages
    /// dockerd, this function only waits.
    pub async fn start(&self, dir: &DataRoot, api: &Api) -> Result<()> {
        let Some(process) = &self.process else { return Ok(()) };

        let (begun, mut starts) = (Instant::now(), Vec::<std::thread::JoinHandle<_>>::new());
        while !api.answers().await {
            let is_gone =
                self.units.is_empty() && !self.is_busy(dir) && starts.iter().all(|start| start.is_finished());
            if begun.elapsed() > DAEMON_TIMEOUT || is_gone && starts.len() == MAX_START_ATTEMPTS {
                let log = process
                    .log
                    .as_ref()
                    .map_or_else(|| "its log".to_owned(), |log| log.display().to_string());
                return Err(failed("start Docker")(format!(
                    "the daemon is not responding; see {log} for details"
                )));
            }
            if is_gone {
                let mut child = process.start().map_err(on("start", &process.program))?;
                starts.push(std::thread::spawn(move || child.wait()));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn is_busy(&self, dir: &DataRoot) -> bool {
        dir.is_in_use() || self.process.as_ref().is_some_and(Process::is_alive)
    }

    fn run_systemctl(&self, words: &[&str], units: &[String]) -> Result<()> {
        if self.units.is_empty() {
            return Ok(());
        }
        systemctl(&words.iter().copied().chain(units.iter().map(String::as_str)).collect::<Vec<_>>())
            .map(drop)
    }
}

pub fn is_start_blocked(dir: &DataRoot) -> bool {
    dir.root.join(START_BLOCKER).is_file()
}

/// Removes the file that prevents dockerd from starting. On its next start, Docker recreates the directory
/// that the file replaced.
pub fn unblock_start(dir: &DataRoot) -> Result<()> {
    if is_start_blocked(dir) { files::remove(&dir.root.join(START_BLOCKER)) } else { Ok(()) }
}

fn drop_in(unit: &str) -> PathBuf {
    format!("/etc/systemd/system/{unit}.d/gantry.conf").into()
}

fn systemctl(words: &[&str]) -> Result<String> {
    let operation = format!("run systemctl {}", words.join(" "));
    let output = process::output_within(Command::new("systemctl").args(words), DAEMON_TIMEOUT)
        .map_err(failed(&operation))?;
    if !output.status.success() {
        return Err(failed(operation)(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the values of the given unit properties, split on whitespace.
fn property(unit: &str, names: &str) -> Vec<String> {
    let told = systemctl(&["show", "--value", "--property", names, "--", unit]).unwrap_or_default();
    told.split_whitespace().map(str::to_owned).collect()
}

impl Process {
    /// Finds a process that has `file` open, ignoring the current process.
    fn holding(file: &Path) -> Option<Self> {
        let identity = |path: &Path| rustix::fs::stat(path).ok().map(|stat| (stat.st_dev, stat.st_ino));
        let wanted = identity(file)?;
        // Compare inodes too, because a containerized Docker may have a different file at the same path.
        let is_it =
            |fd: &PathBuf| fd.read_link().is_ok_and(|path| path == file) && identity(fd) == Some(wanted);
        let all = files::list(Path::new("/proc")).ok()?.into_iter();
        let mut all = all.filter_map(|dir| Some((files::name(&dir).parse::<i32>().ok()?, dir)));
        let (pid, dir) = all.find(|(pid, dir)| {
            pid.unsigned_abs() != std::process::id()
                && files::list(&dir.join("fd")).is_ok_and(|open| open.iter().any(is_it))
        })?;
        let words = |name: &str| {
            let text = std::fs::read(dir.join(name)).unwrap_or_default();
            let words = text.strip_suffix(b"\0").unwrap_or(&text).split(|byte| *byte == 0);
            words.map(|word| OsString::from_vec(word.to_vec())).collect::<Vec<_>>()
        };
        let program = dir.join("exe").read_link().ok()?;
        // The kernel appends this suffix if a package upgrade replaced the executable.
        let replaced = program.to_str().and_then(|path| path.strip_suffix(" (deleted)")).map(PathBuf::from);
        Some(Self {
            pid,
            started: process::start_time(pid),
            program: replaced.unwrap_or(program),
            arguments: words("cmdline").into_iter().skip(1).collect(),
            environment: words("environ"),
            dir: dir.join("cwd").read_link().ok()?,
            log: dir.join("fd/2").read_link().ok().filter(|log| log.is_file()),
        })
    }

    /// Returns whether the process is still running. A zombie process counts as exited. It is recognized
    /// because its `/proc/PID/exe` symlink cannot be read.
    fn is_alive(&self) -> bool {
        process::start_time(self.pid) == self.started
            && std::fs::read_link(format!("/proc/{}/exe", self.pid)).is_ok()
    }

    /// Returns the systemd service whose `MainPID` is this process. Being in a service's cgroup does not
    /// prove that the service manages the process, because a manually started daemon can be in the cgroup of
    /// an unrelated service.
    fn unit(&self) -> Option<String> {
        let cgroups = std::fs::read_to_string(format!("/proc/{}/cgroup", self.pid)).ok()?;
        let mut units =
            cgroups.lines().filter_map(|line| line.rsplit('/').find(|part| part.ends_with(".service")));
        // Transient units disappear when stopped and cannot be restarted.
        units
            .find(|unit| {
                property(unit, "MainPID") == [self.pid.to_string()] && property(unit, "Transient") != ["yes"]
            })
            .map(str::to_owned)
    }

    fn start(&self) -> std::io::Result<std::process::Child> {
        let log = || match &self.log {
            Some(log) => File::options().append(true).create(true).open(log).map(Stdio::from),
            None => Ok(Stdio::null()),
        };
        let variables = self.environment.iter().filter_map(|pair| pair.to_str()?.split_once('='));
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).env_clear().envs(variables).current_dir(&self.dir).process_group(0);
        process::with_fresh_signals(&mut command).stdin(Stdio::null()).stdout(log()?).stderr(log()?).spawn()
    }
}
