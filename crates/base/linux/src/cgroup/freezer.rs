//! Freezing, thawing and killing the processes in a cgroup.

use std::{
    io,
    path::Path,
    time::{Duration, Instant},
};

use super::{Cgroup, CgroupError, OPERATION_TIMEOUT, read, write};

impl Cgroup {
    /// Suspends all processes in the cgroup until [`Cgroup::thaw`] is called.
    ///
    /// # Errors
    ///
    /// Fails if the freezer is unavailable or inaccessible, or the cgroup is not frozen within 10 seconds.
    pub fn freeze(&self) -> Result<(), CgroupError> {
        if let Some(dir) = self.v1("freezer") {
            let state = dir.path.join("freezer.state");
            return await_state(&dir.path, "frozen", || {
                // Repeating the write also freezes processes forked since the last attempt.
                write(&state, "FROZEN")?;
                Ok(read(&state)?.trim() == "FROZEN")
            });
        }
        self.freeze_unified("1", "frozen", "frozen 1")
    }

    /// Resumes the processes in a frozen cgroup.
    ///
    /// # Errors
    ///
    /// Fails if the freezer is unavailable or inaccessible, or the cgroup is not thawed within 10 seconds.
    pub fn thaw(&self) -> Result<(), CgroupError> {
        if let Some(dir) = self.v1("freezer") {
            let state = dir.path.join("freezer.state");
            return await_state(&dir.path, "thawed", || {
                write(&state, "THAWED")?;
                Ok(read(&state)?.trim() == "THAWED")
            });
        }
        self.freeze_unified("0", "thawed", "frozen 0")
    }

    fn freeze_unified(&self, order: &str, wanted: &'static str, line: &str) -> Result<(), CgroupError> {
        let Some(dir) = self.unified() else {
            return Err(CgroupError::NoController { setting: "pause".into(), controller: "freezer".into() });
        };
        write(&dir.path.join("cgroup.freeze"), order)?;
        let events = dir.path.join("cgroup.events");
        await_state(&dir.path, wanted, || Ok(read(&events)?.lines().any(|l| l == line)))
    }

    /// Returns whether the cgroup is frozen or freezing.
    pub fn is_frozen(&self) -> bool {
        if let Some(dir) = self.v1("freezer") {
            return read(&dir.path.join("freezer.state")).is_ok_and(|state| state.trim() != "THAWED");
        }
        self.unified()
            .is_some_and(|dir| read(&dir.path.join("cgroup.freeze")).is_ok_and(|state| state.trim() == "1"))
    }

    /// Kills all processes in the cgroup and waits until it is empty.
    ///
    /// # Errors
    ///
    /// Fails if `cgroup.kill` cannot be written, a frozen cgroup cannot be thawed, or processes remain after
    /// 10 seconds.
    pub fn kill_all(&self) -> Result<(), CgroupError> {
        if let Some(dir) = self.unified()
            && dir.path.join("cgroup.kill").exists()
        {
            // `cgroup.kill` misses processes that a v1-only runtime left out of the v2 cgroup. The loop below
            // kills those.
            write(&dir.path.join("cgroup.kill"), "1").or_else(ignore_missing)?;
        }
        let own = std::process::id().cast_signed();
        let path = self.dirs.first().map(|dir| dir.path.clone()).unwrap_or_default();
        await_state(&path, "empty", || {
            let pids: Vec<i32> = self.processes().into_iter().filter(|pid| *pid != own).collect();
            for pid in &pids {
                if let Some(pid) = rustix::process::Pid::from_raw(*pid) {
                    // The process may already have exited.
                    let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
                }
            }
            if !pids.is_empty() && self.is_frozen() {
                // On v1, SIGKILL is delivered to frozen processes only after they are thawed.
                self.thaw()?;
            }
            Ok(pids.is_empty())
        })
    }
}

fn ignore_missing(error: CgroupError) -> Result<(), CgroupError> {
    match error {
        CgroupError::Write { source, .. } if source.kind() == io::ErrorKind::NotFound => Ok(()),
        other => Err(other),
    }
}

fn await_state(
    path: &Path,
    wanted: &'static str,
    mut reached: impl FnMut() -> Result<bool, CgroupError>,
) -> Result<(), CgroupError> {
    let deadline = Instant::now() + OPERATION_TIMEOUT;
    let mut pause = Duration::from_micros(100);
    while !reached()? {
        if Instant::now() > deadline {
            return Err(CgroupError::Timeout {
                path: path.to_owned(),
                wanted,
                seconds: OPERATION_TIMEOUT.as_secs(),
            });
        }
        std::thread::sleep(pause);
        pause = (pause * 2).min(Duration::from_millis(10));
    }
    Ok(())
}
