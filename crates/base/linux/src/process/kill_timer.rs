//! A POSIX timer that kills its own process.

use std::{io, time::Duration};

/// A timer that sends SIGKILL to the calling process. The kernel delivers the signal even while the process
/// is stopped, but not if the process is PID 1 of its namespace. Child processes do not inherit the timer,
/// and dropping this value does not disarm it. See timer_create(2).
#[derive(Debug)]
pub struct KillTimer(libc::timer_t);

impl KillTimer {
    /// Creates a timer on `CLOCK_BOOTTIME` that is not armed.
    ///
    /// # Errors
    ///
    /// Fails if the process has reached `RLIMIT_SIGPENDING`.
    pub fn new() -> io::Result<Self> {
        // SAFETY: sigevent is plain data, and its other fields are unused with SIGEV_SIGNAL.
        let mut event: libc::sigevent = unsafe { std::mem::zeroed() };
        event.sigev_notify = libc::SIGEV_SIGNAL;
        event.sigev_signo = libc::SIGKILL;
        let mut timer = std::ptr::null_mut();
        // SAFETY: both pointers are valid for the duration of the call.
        let result = unsafe { libc::timer_create(libc::CLOCK_BOOTTIME, &raw mut event, &raw mut timer) };
        if result == 0 { Ok(Self(timer)) } else { Err(io::Error::last_os_error()) }
    }

    /// Arms the timer for `deadline`, a nonzero `CLOCK_BOOTTIME` value, and replaces any earlier deadline.
    ///
    /// # Errors
    ///
    /// Fails if `deadline` is out of range.
    pub fn set(&self, deadline: Duration) -> io::Result<()> {
        // SAFETY: itimerspec is plain data. A zero interval makes the timer fire once.
        let mut value: libc::itimerspec = unsafe { std::mem::zeroed() };
        value.it_value.tv_sec = deadline.as_secs().try_into().map_err(|_| io::ErrorKind::InvalidInput)?;
        value.it_value.tv_nsec = deadline.subsec_nanos().into();
        // SAFETY: the timer is never deleted, and `value` outlives the call.
        let result = unsafe {
            libc::timer_settime(self.0, libc::TIMER_ABSTIME, &raw const value, std::ptr::null_mut())
        };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
}
