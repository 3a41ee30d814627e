//! The resolver: a small process on each node that answers DNS for its containers, even while the daemon is
//! not running.
//!
//! The daemon starts it (`gantry resolver --dir DIR`) and finds it again, as [`gantry_helper`] describes. For
//! each sandbox the resolver gets two sockets that were opened inside the sandbox's namespace (127.0.0.11, UDP and
//! TCP), the sandbox's own names, and the servers to forward to. The names of cluster networks are shared by all
//! sandboxes.

pub mod names;
pub mod protocol;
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

/// Why the resolver could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The arguments are wrong.
    #[error("usage: resolver --dir DIR")]
    Usage,
    /// The runtime could not be started.
    #[error("start the runtime")]
    Runtime(#[source] std::io::Error),
    /// The resolver cannot listen.
    #[error("serve the daemon in {dir}")]
    Serve {
        /// The folder.
        dir: PathBuf,
        /// Cause.
        #[source]
        source: gantry_helper::Error,
    },
}

/// Runs the resolver. `args` are the arguments after the command's name.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    match run(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(cause = crate::chain(&error), "the resolver ends");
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
    // This fails only if the wait panics, and then the resolver ends, too.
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
