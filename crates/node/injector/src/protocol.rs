//! The newline-delimited JSON protocol between the daemon and an injector.

use gantry_model::fault::Settings;
use gantry_model::subnet::Subnet;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A process identity that is safe against PID reuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// The process ID.
    pub pid: i32,
    /// The start time, in clock ticks since boot.
    pub start_time: u64,
}

impl Process {
    /// Looks up the process that currently has `pid`.
    pub fn with_pid(pid: i32) -> Option<Self> {
        gantry_linux::process::start_time(pid).map(|start_time| Self { pid, start_time })
    }
}

/// A running container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Container {
    /// The container's init process.
    pub process: Process,
    /// The container's cgroup path, if it has a cgroup.
    pub cgroup: Option<String>,
}

/// A request to inject a fault. The first request starts the fault. In later requests, the injector reads
/// only `peers` and `lease`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InjectRequest {
    /// The settings that define the fault.
    pub settings: Settings,
    /// The target container, or `None` to target the node.
    pub container: Option<Container>,
    /// The remote addresses whose traffic is affected, or `None` for all.
    pub peers: Option<Vec<Subnet>>,
    /// Processes to kill once the fault is active.
    pub tasks: Vec<Process>,
    /// Duration of the fault.
    pub lasts: Duration,
    /// How long the injector waits for the next request. If no request arrives within this time, the injector
    /// ends the fault early.
    pub lease: Option<Duration>,
    /// The handle that identifies this fault's qdisc.
    pub handle: u16,
    /// If `true`, no fault is injected. Instead, the injector reverts the effects left by an earlier injector
    /// that ran the same request.
    pub undo: bool,
}

/// A status message from an injector.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The fault is active, using the named mechanism.
    Began(String),
    /// The signal was sent. A fault that only sends a signal has nothing to revert, so no further replies
    /// follow.
    Sent,
    /// Final reply: the fault ended for the given reason.
    Ended(String),
    /// Final reply: the fault could not be applied, maintained or reverted.
    Failed(String),
}
