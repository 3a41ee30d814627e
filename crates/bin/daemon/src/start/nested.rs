//! Support for a daemon that runs inside a container.

use super::StartError;
use rustix::io::Errno;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::{fs, io};

/// Moves the processes in the root of a cgroup v2 namespace into the child cgroup `init`. Controllers cannot
/// be enabled below a cgroup that has processes (the "no internal processes" rule in cgroups(7)).
pub(super) fn vacate_root_cgroup(root: &Path) -> io::Result<()> {
    // This file is missing on cgroup v1, and in the host's root cgroup, which is exempt from the rule.
    if !root.join("cgroup.type").exists() {
        return Ok(());
    }
    let leaf = root.join("init");
    // A process may fork before it is moved, so repeat a few times.
    for _ in 0..5 {
        // Processes of other PID namespaces are listed as 0.
        for pid in fs::read_to_string(root.join("cgroup.procs"))?.lines().filter(|pid| *pid != "0") {
            fs::create_dir_all(&leaf)?;
            match fs::write(leaf.join("cgroup.procs"), pid) {
                Err(error) if Errno::from_io_error(&error) == Some(Errno::SRCH) => {}
                moved => moved?,
            }
        }
    }
    Ok(())
}

/// Replaces the stopped daemon with `gantry daemon --halt`, and returns only if that fails. When PID 1 exits,
/// the kernel kills all containers without sending their stop signals.
pub(super) fn halt() -> StartError {
    let source = match std::env::current_exe() {
        Ok(program) => {
            std::process::Command::new(program).args(std::env::args_os().skip(1)).arg("--halt").exec()
        }
        Err(error) => error,
    };
    StartError::System { operation: "stop the containers before PID 1 exits", source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_are_moved_only_out_of_a_nested_root_cgroup() {
        let root = tempfile::tempdir().unwrap();
        let moved = || {
            vacate_root_cgroup(root.path()).unwrap();
            fs::read_to_string(root.path().join("init/cgroup.procs")).ok()
        };
        fs::write(root.path().join("cgroup.procs"), "7\n0\n").unwrap();
        assert_eq!(moved(), None);
        fs::write(root.path().join("cgroup.type"), "domain\n").unwrap();
        assert_eq!(moved().as_deref(), Some("7"));
    }
}
