//! The embedded DNS resolver: a small per-node process that serves containers even while the daemon is down.
//!
//! The daemon starts it (`gantry resolver --dir DIR`) and reconnects to it as described in [`gantry_helper`].
//! For each sandbox, the resolver receives UDP and TCP sockets bound to 127.0.0.11 in the sandbox's
//! namespace, the sandbox's names, and its upstream servers. Cluster network zones are shared by all
//! sandboxes.

pub mod names;
pub mod protocol;
pub mod query;
mod serve;

use gantry_helper::Service;
use protocol::{Failure, IDENTITY, Reply, Request};
use rustix::fd::OwnedFd;
use serve::Server;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

/// An error that prevents the resolver from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The command-line arguments are invalid.
    #[error("usage: resolver --dir DIR")]
    Usage,
    /// The async runtime could not be started.
    #[error("failed to start the async runtime")]
    Runtime(#[source] std::io::Error),
    /// The control socket could not be opened.
    #[error("failed to open the control socket in {dir}")]
    Serve {
        /// The directory for the control socket.
        dir: PathBuf,
        /// The underlying error.
        #[source]
        source: gantry_helper::Error,
    },
}

/// Runs the resolver. `args` are the arguments after the command's name.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    match run(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(cause = crate::chain(&error), "failed to start the DNS resolver");
            ExitCode::FAILURE
        }
    }
}

fn run(args: impl Iterator<Item = OsString>) -> Result<(), StartError> {
    let dir = gantry_helper::prepare(args).ok_or(StartError::Usage)?;
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(StartError::Runtime)?;
    let server = Arc::new(Server::new(runtime.handle().clone()));
    let serving =
        gantry_helper::serve(IDENTITY, &dir, server).map_err(|source| StartError::Serve { dir, source })?;
    let waiting = runtime.spawn_blocking(|| serving.until_unneeded());
    // This only fails if the task panics, in which case the resolver should exit anyway.
    let _ = runtime.block_on(waiting);
    runtime.shutdown_timeout(Duration::from_millis(100));
    Ok(())
}

impl Service for Server {
    type Request = Request;
    type Reply = Reply;

    fn answer(&self, request: Request, fds: Vec<OwnedFd>) -> Reply {
        match request {
            Request::Sandboxes => return Reply::Sandboxes(self.sandboxes()),
            Request::Add(sandbox) => {
                if let Err(error) = self.add(sandbox, fds) {
                    return Reply::Failed(Failure { message: error.to_string() });
                }
            }
            Request::Remove(id) => self.remove(&id),
            Request::Cluster(zones) => self.set_cluster(zones),
            Request::Change(changes) => self.change_cluster(changes),
        }
        Reply::Done
    }

    fn is_idle(&self) -> bool {
        self.serves_nobody()
    }
}
