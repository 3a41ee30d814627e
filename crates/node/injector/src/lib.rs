//! The injector: a process that holds one fault on one container or node (docs/game-day.md).
//!
//! It reads an [`InjectRequest`] from its standard input, and answers with [`Reply`]s, a line each. Further orders renew its lease and change its
//! peers. It lets go when its time or its lease is over, when the container ends, when it gets a signal, and when its input
//! ends, which is how it learns that the daemon has died.
//!
//! | module | effects | what the kernel does if the injector is killed |
//! |---|---|---|
//! | `packets` | latency, loss, duplicates, reordering, bandwidth, cuts, DNS | it removes the rules and the queue |
//! | `netem` | latency, where the kernel has that | nothing: an order to undo is needed |
//! | `processes` | pause, full disk, clock | it lets them run on; a wrong clock ends with the round, or with an order to undo |
//! | `pressure` | processors, memory | it frees them |
//! | `throttle` | slow disk | nothing: an order to undo is needed |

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

/// Why a fault can't be held.
#[derive(Debug, thiserror::Error)]
enum Error {
    /// A step has failed.
    #[error("{operation}")]
    Step {
        operation: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// This container or this machine can't have it.
    #[error("{0}")]
    Unsuitable(&'static str),
}

type Result<T> = std::result::Result<T, Error>;

fn failed<E: std::error::Error + Send + Sync + 'static>(
    operation: impl Into<String>,
) -> impl FnOnce(E) -> Error {
    move |source| Error::Step { operation: operation.into(), source: Box::new(source) }
}

/// An effect that lasts.
trait ActiveFault {
    /// By what means, for the record.
    fn mechanism(&self) -> &'static str;

    /// A descriptor that is readable when there is work.
    fn poll_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    /// Does what is to do, without waiting. Returns when it has to be called again at the latest.
    fn work(&mut self) -> Result<Option<Instant>> {
        Ok(None)
    }

    /// Takes other peers.
    fn set_peers(&mut self, _peers: Option<&[Subnet]>) -> Result<()> {
        Ok(())
    }

    /// Ends the effect. The process ends right afterwards.
    fn release(&mut self) -> Result<()> {
        Ok(())
    }
}

/// `gantry injector`.
pub fn main() -> ExitCode {
    let word = run().unwrap_or_else(|error| Reply::Failed(gantry_model::error::chain(&error)));
    send_reply(&word);
    if matches!(word, Reply::Failed(_)) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn send_reply(word: &Reply) {
    // If the daemon is gone, the input ends, too.
    let _ = writeln!(std::io::stdout(), "{}", serde_json::to_string(word).unwrap_or_default());
}

fn run() -> Result<Reply> {
    let (mut watch, order) = Watch::begin()?;
    let policy = Policy::from_settings(&order.settings).map_err(failed("read the fault"))?;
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
    // What was changed in a container has gone with it.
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
            network.iter().try_for_each(NetNs::enter).map_err(failed("enter the container's network"))?;
            Box::new(packets::DelayLine::begin(policy, order.peers.as_deref())?)
        }
    })
}

/// Removes what an injector may have left that was killed.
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
    /// `None` if it has ended.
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
            .ok_or(Error::Unsuitable("it needs a container"))
    }

    fn cgroup(&self) -> Result<Cgroup> {
        let path = self.container.as_ref().and_then(|container| container.cgroup.as_deref());
        let path = path.ok_or(Error::Unsuitable(
            "it needs cgroups, and none are delegated to the user of this engine",
        ))?;
        let found = Hierarchies::detect().and_then(|hierarchies| Cgroup::at(&hierarchies, path));
        found.map_err(failed(format!("find cgroup {path}")))
    }

    /// The container's network namespace; `None` for a node.
    fn network(&self) -> Result<Option<NetNs>> {
        let Some(container) = &self.container else { return Ok(None) };
        let operation = "open the container's network";
        let network = NetNs::of_process(container.process.pid.cast_unsigned()).map_err(failed(operation))?;
        let own = NetNs::current().and_then(|own| own.identity()).map_err(failed(operation))?;
        if network.identity().map_err(failed(operation))? == own {
            return Err(Error::Unsuitable(
                "the container has the node's network, so the whole node would be hit",
            ));
        }
        Ok(Some(network))
    }
}
