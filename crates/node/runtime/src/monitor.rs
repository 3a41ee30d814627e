//! The monitor: the process that stays with one container or one exec, and what the engine shares with it.
//!
//! `config`, `report`, `frame`, `lease`, `queue` and `rotation` are the contract with the engine. The rest is the monitor itself.

mod clients;
pub mod config;
mod external;
pub mod followers;
pub mod frame;
mod json_file;
pub mod lease;
mod log;
pub mod queue;
pub mod report;
pub mod rotation;
mod serve;
mod stdio;
mod target;

pub use crate::{error::Failure, plan::Overlay};
pub use config::{LogConfig, MonitorConfig, MonitorKind, QueueConfig, Restore, RuntimeChoice, WhenFull};
pub use frame::{Frame, FrameHeader, FrameKind, Subscription};
pub use log::MAX_LINE_LEN;
pub use report::{ExitStatus, Report};
pub use serve::Start;

/// Name of the configuration in a monitor's folder.
pub const CONFIG_FILE: &str = "monitor.json";
/// Name of the attach socket in a monitor's folder.
pub const ATTACH_SOCKET: &str = "attach.sock";
/// Name of the exit status in a monitor's folder.
pub const EXIT_FILE: &str = "exit.json";

/// Stays with the container of a folder; see [`report`] for its messages. Returns the exit code.
pub fn run(dir: &str, start: Start) -> crate::error::Result<i32> {
    serve::run(&crate::state::absolute(std::path::Path::new(dir))?, start)
}
