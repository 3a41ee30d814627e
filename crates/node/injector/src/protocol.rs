//! What the daemon and an injector tell each other, as lines of JSON.

use gantry_model::fault::Settings;
use gantry_model::subnet::Subnet;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A process, whose pid may be another's later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// Its id.
    pub pid: i32,
    /// When it began, in ticks since the boot.
    pub start_time: u64,
}

impl Process {
    /// The process that has this id now.
    pub fn with_pid(pid: i32) -> Option<Self> {
        gantry_linux::process::start_time(pid).map(|start_time| Self { pid, start_time })
    }
}

/// A running container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Container {
    /// Its first process.
    pub process: Process,
    /// The path of its cgroup, if it has one.
    pub cgroup: Option<String>,
}

/// What an injector is to do. Of later orders, only the peers and the lease count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InjectRequest {
    /// The fault.
    pub settings: Settings,
    /// The victim; `None`: the node.
    pub container: Option<Container>,
    /// The addresses at the other end; `None`: anybody.
    pub peers: Option<Vec<Subnet>>,
    /// Processes to kill once the effect holds.
    pub tasks: Vec<Process>,
    /// For how long it holds.
    pub lasts: Duration,
    /// It ends earlier if no further order comes within this time.
    pub lease: Option<Duration>,
    /// A number by which its queueing discipline is told from others.
    pub handle: u16,
    /// Whether to remove what an injector with the same order may have left.
    pub undo: bool,
}

/// What an injector says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The effect holds, by these means.
    Began(String),
    /// The last word: a signal was sent, and nothing lasts.
    Sent,
    /// The last word: the effect has ended, for this reason.
    Ended(String),
    /// The last word: it could not begin, go on, or be ended.
    Failed(String),
}
