//! Interactive processes that a client runs in a build result or a failed step (`buildx debug`).

use gantry_model::container::ProcessConfig;
use tokio::sync::mpsc;

/// A request to run a process, with the channels that connect it to the client.
pub struct Process {
    /// The entrypoint, environment, user and working directory.
    pub program: ProcessConfig,
    /// Whether to allocate a terminal.
    pub tty: bool,
    /// Whether to omit the changes that the failed step made.
    pub before_step: bool,
    /// Messages from the client.
    pub input: mpsc::Receiver<ProcessInput>,
    /// Receives the output, with its file descriptor (1 or 2).
    pub output: mpsc::Sender<(u32, Vec<u8>)>,
}

/// A message from the client to a process.
pub enum ProcessInput {
    /// Data for standard input.
    Stdin(Vec<u8>),
    /// The end of standard input.
    CloseStdin,
    /// The terminal's new number of rows and columns.
    Resize(u16, u16),
    /// A signal, such as `KILL`.
    Signal(String),
}
