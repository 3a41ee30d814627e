//! The fault injector: a process that applies one fault to one container or node
//! (docs/guides/fault-injection.md).
//!
//! The injector reads an [`InjectRequest`] from stdin and writes each [`Reply`] to stdout as a line of JSON.
//! Subsequent requests renew its lease and update its peers. It reverts the fault when the duration or lease
//! expires, the container exits, a signal arrives, or stdin is closed (which is how it detects a daemon
//! crash).
//!
//! # Modules
//!
//! Each entry lists the module's effects and what happens to them if the injector is killed.
//!
//! - `packets`: latency, loss, duplication, reordering, bandwidth limits, partitions and DNS faults. The
//!   kernel removes the rules and the queue.
//! - `netem`: latency, on kernels with netem. It persists until an undo request.
//! - `processes`: pause, full disk and clock skew. The kernel resumes the processes. Clock skew persists
//!   until the end of the round or an undo request.
//! - `pressure`: CPU and memory pressure. The kernel frees the resources.
//! - `throttle`: slow disk. It persists until an undo request.
//!
//! # Examples
//!
//! ```
//! use gantry_injector::Reply;
//!
//! let reply: Reply = serde_json::from_str(&serde_json::to_string(&Reply::Sent)?)?;
//! assert!(matches!(reply, Reply::Sent));
//! # Ok::<(), serde_json::Error>(())
//! ```

mod netem;
mod packets;
mod pressure;
mod processes;
mod protocol;
mod throttle;
mod watch;

pub use protocol::{Container, InjectRequest, Process, Reply};

use gantry_linux::cgroup::{Cgroup, Hierarchies};
use gantry_linux::netns::NetNs;
use gantry_linux::{process, signal};
use gantry_model::fault::{Effect, Policy};
use gantry_model::subnet::Subnet;
use rustix::fd::{AsFd, BorrowedFd, OwnedFd};
use std::io::Write;
use std::process::ExitCode;
use std::time::Instant;
use watch::Watch;

/// An error that prevents a fault from being applied, maintained or reverted.
#[derive(Debug, thiserror::Error)]
enum Error {
    /// A system operation failed.
    #[error("failed to {operation}")]
    Step {
        operation: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The container or host does not support the fault.
    #[error("{0}")]
    Unsuitable(&'static str),
}

type Result<T> = std::result::Result<T, Error>;

fn failed<E: std::error::Error + Send + Sync + 'static>(
    operation: impl Into<String>,
) -> impl FnOnce(E) -> Error {
    move |source| Error::Step { operation: operation.into(), source: Box::new(source) }
}

/// A fault that stays in effect until it is released.
trait ActiveFault {
    /// Returns the name of the injection mechanism, for the fault history.
    fn mechanism(&self) -> &'static str;

    /// Returns a file descriptor that becomes readable when work is pending.
    fn poll_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    /// Performs pending work without blocking and returns the deadline for the next call.
    fn work(&mut self) -> Result<Option<Instant>> {
        Ok(None)
    }

    /// Replaces the set of peers whose traffic is affected.
    fn set_peers(&mut self, _peers: Option<&[Subnet]>) -> Result<()> {
        Ok(())
    }

    /// Reverts the fault. The process exits immediately afterwards.
    fn release(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Runs the `gantry injector` subcommand.
pub fn main() -> ExitCode {
    let word = run().unwrap_or_else(|error| Reply::Failed(gantry_model::error::chain(&error)));
    send_reply(&word);
    if matches!(word, Reply::Failed(_)) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn send_reply(word: &Reply) {
    // Write errors can be ignored: if the daemon has died, stdin is closed too.
    let _ = writeln!(std::io::stdout(), "{}", serde_json::to_string(word).unwrap_or_default());
}

fn run() -> Result<Reply> {
    let (mut watch, order) = Watch::begin()?;
    let policy = Policy::from_settings(&order.settings).map_err(failed("parse the fault settings"))?;
    if let Some(container) = &order.container {
        let Some(pidfd) = container.process.open() else {
            return Ok(Reply::Ended(watch::CONTAINER_GONE.to_owned()));
        };
        watch.follow(pidfd);
    }
    if order.undo {
        undo(&policy.effect, &order)?;
        return Ok(Reply::Ended("undone".to_owned()));
    }
    if let (Effect::Kill(name), Some(container)) = (&policy.effect, &order.container) {
        container.process.signal(name)?;
        send_reply(&Reply::Began(String::new()));
        return Ok(Reply::Sent);
    }
    let mut hold = begin(&policy, &order)?;
    let ended = order.tasks.iter().try_for_each(|task| task.signal("KILL")).and_then(|()| {
        send_reply(&Reply::Began(hold.mechanism().to_owned()));
        watch.until_end(&mut *hold)
    });
    let released = hold.release();
    // The changes disappeared with the container, so errors no longer matter.
    if watch.has_gone() {
        return Ok(Reply::Ended(watch::CONTAINER_GONE.to_owned()));
    }
    ended.and_then(|reason| released.map(|()| Reply::Ended(reason.to_owned())))
}

fn begin(policy: &Policy, order: &InjectRequest) -> Result<Box<dyn ActiveFault>> {
    Ok(match &policy.effect {
        Effect::Pause => Box::new(processes::Tracer::begin(order.cgroup()?, processes::Pause)?),
        Effect::Clock(seconds) => Box::new(processes::Tracer::begin(
            order.cgroup()?,
            processes::Clock::new(*seconds, order.lasts)?,
        )?),
        Effect::DiskFull(path) => Box::new(processes::Tracer::begin(
            order.cgroup()?,
            processes::FullDisk::new(order.pid()?, path)?,
        )?),
        Effect::DiskSlow { bytes, operations } => {
            Box::new(throttle::Throttle::begin(order.cgroup()?, *bytes, *operations)?)
        }
        Effect::Cpu(threads) => Box::new(pressure::Load::cpu(order, *threads)?),
        Effect::Memory(amount) => Box::new(pressure::Load::memory(order, *amount)?),
        _ => {
            let network = order.network()?;
            if let Some(netem) =
                network.as_ref().and_then(|network| netem::Netem::begin(network, policy, order.handle))
            {
                return Ok(Box::new(netem));
            }
            network
                .iter()
                .try_for_each(NetNs::enter)
                .map_err(failed("enter the container's network namespace"))?;
            Box::new(packets::DelayLine::begin(policy, order.peers.as_deref())?)
        }
    })
}

/// Cleans up after an injector that was killed.
fn undo(effect: &Effect, order: &InjectRequest) -> Result<()> {
    match effect {
        Effect::Latency { .. } => {
            order.network()?.map_or(Ok(()), |network| netem::undo(&network, order.handle))
        }
        Effect::DiskSlow { .. } => throttle::lift(&order.cgroup()?),
        Effect::Clock(_) => {
            processes::Tracer::new(order.cgroup()?, processes::Clock::new(0, order.lasts)?).release()
        }
        _ => Ok(()),
    }
}

impl Process {
    /// Opens a pidfd, or returns `None` if the process has exited.
    fn open(self) -> Option<OwnedFd> {
        process::pidfd(self.pid).ok().filter(|_| process::start_time(self.pid) == Some(self.start_time))
    }

    fn signal(self, name: &str) -> Result<()> {
        let (Some(pidfd), Some(number)) = (self.open(), signal::parse(name)) else { return Ok(()) };
        match process::signal(pidfd.as_fd(), number) {
            Err(_) if self.open().is_none() => Ok(()),
            other => other.map_err(failed(format!("send {name} to process {}", self.pid))),
        }
    }
}

impl InjectRequest {
    fn pid(&self) -> Result<i32> {
        self.container
            .as_ref()
            .map(|container| container.process.pid)
            .ok_or(Error::Unsuitable("this fault requires a container"))
    }

    fn cgroup(&self) -> Result<Cgroup> {
        let path = self.container.as_ref().and_then(|container| container.cgroup.as_deref());
        let path = path.ok_or(Error::Unsuitable(
            "this fault requires cgroups, but no cgroups are delegated to the user running the daemon",
        ))?;
        let found = Hierarchies::detect().and_then(|hierarchies| Cgroup::at(&hierarchies, path));
        found.map_err(failed(format!("find cgroup {path}")))
    }

    /// Opens the container's network namespace, or returns `None` if the target is a node.
    fn network(&self) -> Result<Option<NetNs>> {
        let Some(container) = &self.container else { return Ok(None) };
        let operation = "open the container's network namespace";
        let network = NetNs::of_process(container.process.pid.cast_unsigned()).map_err(failed(operation))?;
        let own = NetNs::current().and_then(|own| own.identity()).map_err(failed(operation))?;
        if network.identity().map_err(failed(operation))? == own {
            return Err(Error::Unsuitable(
                "the container uses the host network, so the fault would affect the whole node",
            ));
        }
        Ok(Some(network))
    }
}
