//! The injector's event loop, which drives the active fault and watches for exit conditions.

use crate::{ActiveFault, Error, InjectRequest, Result, failed};
use gantry_linux::process::SignalFd;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fd::{AsFd, BorrowedFd, OwnedFd};
use rustix::process::Signal;
use rustix::stdio::stdin;
use std::time::{Duration, Instant};

/// The reason reported when the target container exits.
pub const CONTAINER_GONE: &str = "the container exited";

/// The event sources and deadlines that can end an injection.
pub struct Watch {
    signals: SignalFd,
    /// The pidfd of the container's init process.
    container: Option<OwnedFd>,
    /// Buffered input that has not been parsed yet.
    input: Vec<u8>,
    end: Instant,
    lease_end: Option<Instant>,
}

impl Watch {
    /// Waits for the first request.
    pub fn begin() -> Result<(Self, InjectRequest)> {
        // SIGCHLD does not stop the injector; it only wakes the ptrace loop.
        let signals = [Signal::TERM, Signal::INT, Signal::HUP, Signal::CHILD].map(Signal::as_raw);
        let signals = SignalFd::new(&signals).map_err(failed("listen for signals"))?;
        let mut watch =
            Self { signals, container: None, input: Vec::new(), end: Instant::now(), lease_end: None };
        loop {
            if !watch.read()? {
                return Err(Error::Unsuitable(
                    "no request received on stdin: the injector must be started by the daemon",
                ));
            }
            if let Some(order) = watch.next_request()? {
                watch.end = Instant::now() + order.lasts;
                return Ok((watch, order));
            }
        }
    }

    /// Ends the injection when the process behind `pidfd` exits.
    pub fn follow(&mut self, pidfd: OwnedFd) {
        self.container = Some(pidfd);
    }

    /// Returns whether the process passed to [`Self::follow`] has exited.
    pub fn has_gone(&self) -> bool {
        self.container.as_ref().is_some_and(|pidfd| wait(&[pidfd.as_fd()], Duration::ZERO)[0])
    }

    /// Drives the fault until an exit condition occurs, and returns the reason.
    pub fn until_end(&mut self, hold: &mut dyn ActiveFault) -> Result<&'static str> {
        loop {
            let again = hold.work()?;
            let now = Instant::now();
            if now >= self.end {
                return Ok("the duration elapsed");
            }
            if self.lease_end.is_some_and(|end| now >= end) {
                return Ok("the managers are unreachable");
            }
            let next = again.into_iter().chain(self.lease_end).fold(self.end, Instant::min);
            let pidfd = self.container.as_ref().map(AsFd::as_fd);
            let fds: Vec<_> =
                [stdin(), self.signals.as_fd()].into_iter().chain(pidfd).chain(hold.poll_fd()).collect();
            let ready = wait(&fds, next.saturating_duration_since(now));
            if pidfd.is_some() && ready[2] {
                return Ok(CONTAINER_GONE);
            }
            if ready[1]
                && self
                    .signals
                    .next()
                    .map_err(failed("read a signal"))?
                    .is_some_and(|number| number != Signal::CHILD.as_raw())
            {
                return Ok("the injector was stopped by a signal");
            }
            if ready[0] && !self.read()? {
                return Ok("the daemon released the fault");
            }
            while let Some(order) = self.next_request()? {
                hold.set_peers(order.peers.as_deref())?;
            }
        }
    }

    /// Buffers the available input. Returns `false` at EOF.
    fn read(&mut self) -> Result<bool> {
        let mut buffer = [0; 16 << 10];
        let count = rustix::io::retry_on_intr(|| rustix::io::read(stdin(), &mut buffer))
            .map_err(failed("read a request"))?;
        self.input.extend(&buffer[..count]);
        Ok(count > 0)
    }

    /// Parses the next complete request, if any, and renews the lease.
    fn next_request(&mut self) -> Result<Option<InjectRequest>> {
        let Some(end) = self.input.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
        let order: InjectRequest =
            serde_json::from_slice(&self.input[..end]).map_err(failed("parse a request"))?;
        self.input.drain(..=end);
        self.lease_end = order.lease.map(|lease| Instant::now() + lease);
        Ok(Some(order))
    }
}

/// Waits until at least one of `fds` is readable, for at most `limit`. Returns one flag per file descriptor,
/// which is `true` if that descriptor is ready.
fn wait(fds: &[BorrowedFd<'_>], limit: Duration) -> Vec<bool> {
    let mut polled: Vec<PollFd<'_>> = fds.iter().map(|fd| PollFd::new(fd, PollFlags::IN)).collect();
    // Timer slack can add 0.1% to the timeout, so long waits are split in two.
    let limit = if limit > Duration::from_millis(20) { limit - limit / 100 } else { limit };
    // On EINTR nothing is reported as ready, and the caller retries.
    let _ = poll(&mut polled, Timespec::try_from(limit).ok().as_ref());
    polled.iter().map(|fd| !fd.revents().is_empty()).collect()
}
