//! Fault injection: daemon and node crashes, and link failures.

use super::{Error, Playground, links, processes};

impl Playground {
    /// Kills a node's daemon with SIGKILL, leaving its containers running.
    ///
    /// # Errors
    ///
    /// Fails if the node does not exist, or the daemon cannot be signaled or does not exit within 10 seconds.
    pub fn kill_daemon(&self, number: usize) -> Result<(), Error> {
        self.node(number)?.daemon.as_ref().map_or(Ok(()), processes::ProcessId::end)
    }

    /// Simulates a node crash: brings its link down, then kills the daemon and all its workloads.
    ///
    /// # Errors
    ///
    /// Fails if the node does not exist, its link cannot be changed or a process cannot be killed.
    pub fn kill_node(&self, number: usize) -> Result<(), Error> {
        links::set_port(self, number, false)?;
        processes::end_node(self.node(number)?)
    }

    /// Brings a node's link up or down.
    ///
    /// # Errors
    ///
    /// Fails if the node does not exist, the switch's namespace cannot be entered or the netlink request is
    /// rejected.
    pub fn set_link(&self, number: usize, up: bool) -> Result<(), Error> {
        links::set_port(self, number, up)
    }
}
