//! The monitor, a long-lived process that supervises one container or exec, similar to a containerd shim.
//!
//! `config`, `report`, `frame`, `lease`, `queue` and `rotation` define the interface to the engine. The other
//! modules implement the monitor.

mod clients;
pub mod config;
mod external;
pub mod followers;
pub mod frame;
pub mod lease;
mod log;
mod log_file;
mod oom;
pub(crate) mod proxy;
pub mod queue;
pub mod report;
pub mod rotation;
mod serve;
mod stdio;
mod target;
mod watchdog;

pub use crate::{error::Failure, plan::Overlay};
pub use config::{LogConfig, MonitorConfig, MonitorKind, QueueConfig, Restore, RuntimeChoice, WhenFull};
pub(crate) use external::External;
pub use external::{CONTAINER_TYPE_ANNOTATION, is_sandboxed};
pub use frame::{Frame, FrameHeader, FrameKind, Subscription};
pub use log::MAX_LINE_LEN;
pub use report::{ExitStatus, Report};
pub use serve::Start;

/// Name of the configuration file in the monitor directory.
pub const CONFIG_FILE: &str = "monitor.json";
/// Name of the attach socket in the monitor directory.
pub const ATTACH_SOCKET: &str = "attach.sock";
/// Name of the exit status file in the monitor directory.
pub const EXIT_FILE: &str = "exit.json";

/// The `oom_score_adj` of the monitor and its watchdog. With this value, the OOM killer targets the container
/// first, then the monitor, and critical host processes last.
const OOM_SCORE: i32 = -500;

/// Runs the monitor configured in `dir` and returns its exit code. See [`report`] for the messages it sends
/// to the engine.
///
/// # Errors
///
/// Fails if `monitor.json` cannot be read, the attach socket cannot be created, or the event loop fails.
/// Failures to create or start the container are reported to the engine instead.
pub fn run(dir: &str, start: Start) -> crate::error::Result<i32> {
    serve::run(&crate::state::absolute(std::path::Path::new(dir))?, start)
}
