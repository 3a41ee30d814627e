//! Detects whether the OOM killer has killed a process of a container that has exited.

use std::io::{ErrorKind, Read};
use std::os::unix::fs::OpenOptionsExt;

use gantry_linux::cgroup::Cgroup;
use rustix::fs::OFlags;

/// Returns whether the OOM killer has killed a process in `group`.
pub(super) fn has_killed(group: &Cgroup) -> bool {
    if group.oom_kills() > 0 {
        return true;
    }
    // systemd removes a scope's cgroup, and the counter with it, as soon as the cgroup is empty.
    let removed = group.dirs().iter().find(|dir| !dir.path.exists());
    let mut names = removed.into_iter().flat_map(|dir| &dir.path).filter_map(|name| name.to_str());
    names.rfind(|name| name.ends_with(".scope")).is_some_and(is_in_kernel_log)
}

/// Searches the kernel's log for an OOM kill in the cgroup of a scope.
fn is_in_kernel_log(scope: &str) -> bool {
    let flags = OFlags::NONBLOCK.bits().cast_signed();
    let Ok(mut log) = std::fs::File::options().read(true).custom_flags(flags).open("/dev/kmsg") else {
        return false;
    };
    // Each read returns one record, and fails if the record does not fit.
    let mut record = vec![0; 8192];
    loop {
        match log.read(&mut record) {
            Ok(length @ 1..) => {
                let text = String::from_utf8_lossy(&record[..length]);
                if text.split_once(",task_memcg=").is_some_and(|(_, victim)| victim.contains(scope)) {
                    return true;
                }
            }
            // The kernel has overwritten the next record.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
            _ => return false,
        }
    }
}
