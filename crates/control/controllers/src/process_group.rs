//! A child process that does not outlive the task that waits for it.

use rustix::process::{Pid, Signal, kill_process_group};
use std::io;
use tokio::process::{Child, Command};

/// A child in its own process group. If the child is still running on drop, the group is killed, so that it
/// cannot act after a timeout or for a former leader.
pub(crate) struct ProcessGroup(pub Child);

impl ProcessGroup {
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        command.process_group(0).spawn().map(Self)
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            let _already_exited = kill_process_group(leader, Signal::KILL);
        }
    }
}
