//! The reverse proxy process.

use crate::protocol::{IDENTITY, Reply, Request};
use crate::worker::Shared;
use crate::worker_threads::Workers;
use gantry_helper::Service;
use rustix::fd::OwnedFd;
use std::ffi::OsString;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum time to drain open requests after another process has taken over the listeners.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// An error that prevents the reverse proxy from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The command-line arguments are invalid.
    #[error("usage: router --dir DIR")]
    Usage,
    /// The worker threads could not be started.
    #[error("failed to start the worker threads")]
    Workers(#[source] std::io::Error),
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

/// Runs the reverse proxy. `args` are the arguments after the subcommand name.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    match run(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("gantry router: {}", gantry_model::error::chain(&error));
            ExitCode::FAILURE
        }
    }
}

fn run(args: impl Iterator<Item = OsString>) -> Result<(), StartError> {
    let dir = gantry_helper::prepare(args).ok_or(StartError::Usage)?;
    let shared = Arc::new(Shared::default());
    let workers = Workers::start(&shared).map_err(StartError::Workers)?;
    let router = Arc::new(Router { shared: Arc::clone(&shared), workers });
    let serving = gantry_helper::serve(IDENTITY, &dir, Arc::clone(&router))
        .map_err(|source| StartError::Serve { dir, source })?;
    serving.until_unneeded();
    shared.leaving.cancel();
    router.workers.close();
    let begun = Instant::now();
    while shared.connection_limiter.count() > 0 && begun.elapsed() < DRAIN_TIMEOUT {
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

struct Router {
    shared: Arc<Shared>,
    workers: Workers,
}

impl Service for Router {
    type Request = Request;
    type Reply = Reply;

    fn answer(&self, request: Request, fds: Vec<OwnedFd>) -> Reply {
        match request {
            Request::Listen(entry_point) => {
                for socket in fds {
                    if let Err(error) = self.workers.listen(entry_point, TcpListener::from(socket)) {
                        return Reply::Failed(error.to_string());
                    }
                }
            }
            Request::Close(entry_point) => self.workers.shut(entry_point),
            Request::Sockets => return Reply::Sockets(self.workers.sockets()),
            Request::Follow(update) => self.shared.follow(*update),
            Request::Waiting(known) => return Reply::Waiting(self.shared.waiting(&known)),
            Request::OpenRequests(task) => {
                return Reply::OpenRequests(self.shared.open_requests.count(&task));
            }
            Request::Metrics => {
                return Reply::Metrics(
                    self.shared.table().services.values().map(|one| one.metrics()).collect(),
                );
            }
        }
        Reply::Done
    }

    fn is_idle(&self) -> bool {
        self.shared.is_idle()
    }
}
