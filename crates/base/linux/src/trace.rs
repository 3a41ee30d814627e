//! Process tracing with ptrace(2).
//!
//! Only the thread that attached to a traced process may operate on that process. If the tracer exits for any
//! reason, the kernel detaches all traced processes and resumes them.

use std::io;

/// The reason why a tracee stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// The tracee exited or was killed.
    Gone,
    /// The tracee has completed an exec call. The new executable has not started running yet.
    Exec,
    /// The tracee is entering or leaving a system call.
    Call,
    /// This signal is about to be delivered to the tracee.
    Signal(i32),
    /// The tracee's process was stopped by a signal (group-stop).
    Group,
    /// The tracee stopped for one of three reasons: the tracer interrupted it, it was just created, or it
    /// created a thread or process.
    Other,
}

/// The point at which a resumed tracee stops again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResumeUntil {
    /// At the next signal, exec, fork or clone.
    Event,
    /// Run until the tracee next enters or exits a system call. The tracee also stops for every event listed
    /// under [`Self::Event`].
    Call,
}

fn request(what: libc::c_uint, thread: i32, data: usize) -> io::Result<()> {
    // SAFETY: callers pass either an integer as `data`, or the address of a value that outlives the call and
    // has the size that the request expects.
    let result = unsafe { libc::ptrace(what, thread, 0_usize, data) };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Attaches to `thread` without stopping it. Threads and processes that it creates are traced too.
///
/// # Errors
///
/// Fails if the thread does not exist or is already traced, or permission is denied.
pub fn seize(thread: i32) -> io::Result<()> {
    let options = libc::PTRACE_O_TRACESYSGOOD
        | libc::PTRACE_O_TRACEFORK
        | libc::PTRACE_O_TRACEVFORK
        | libc::PTRACE_O_TRACECLONE
        | libc::PTRACE_O_TRACEEXEC;
    request(libc::PTRACE_SEIZE, thread, options as usize)
}

/// Stops a tracee before it executes another user-space instruction.
///
/// # Errors
///
/// Fails with `ESRCH` if the caller is not tracing `thread`.
pub fn interrupt(thread: i32) -> io::Result<()> {
    request(libc::PTRACE_INTERRUPT, thread, 0)
}

/// Lets a stopped tracee continue as it would without a tracer. If the tracee stopped to receive a signal,
/// the signal is delivered. If the tracee is in a group-stop, it remains stopped.
///
/// # Errors
///
/// Fails with `ESRCH` if `thread` is not a stopped tracee of the caller.
pub fn resume(thread: i32, stop: Stop, until: ResumeUntil) -> io::Result<()> {
    let what = if until == ResumeUntil::Call { libc::PTRACE_SYSCALL } else { libc::PTRACE_CONT };
    match stop {
        Stop::Gone => Ok(()),
        Stop::Group => request(libc::PTRACE_LISTEN, thread, 0),
        Stop::Signal(signal) => request(what, thread, signal as usize),
        Stop::Exec | Stop::Call | Stop::Other => request(what, thread, 0),
    }
}

/// Returns whether the signal that stopped `thread` was caused by a CPU fault.
pub fn has_faulted(thread: i32) -> bool {
    // `siginfo_t` starts with `si_signo`, `si_errno` and `si_code`. The code is positive for signals sent by
    // the kernel.
    let mut info = [0_i32; 32];
    request(libc::PTRACE_GETSIGINFO, thread, info.as_mut_ptr().expose_provenance()).is_ok()
        && [libc::SIGSEGV, libc::SIGBUS, libc::SIGILL, libc::SIGFPE].contains(&info[0])
        && info[2] > 0
}

/// Detaches from a stopped tracee. If `signal` is not 0, the tracee receives that signal.
///
/// # Errors
///
/// Fails if `thread` is not a stopped tracee of the caller, or `signal` is invalid.
pub fn detach(thread: i32, signal: i32) -> io::Result<()> {
    request(libc::PTRACE_DETACH, thread, signal as usize)
}

/// Reaps a tracee if it has exited. May be called from any thread of the tracer.
pub fn reap(thread: i32) {
    // SAFETY: waitpid(2) accepts a null status pointer.
    unsafe { libc::waitpid(thread, std::ptr::null_mut(), libc::WNOHANG | libc::__WALL) };
}

/// Returns the next tracee that has stopped or exited, without blocking. Call this after `SIGCHLD`.
pub fn next() -> Option<(i32, Stop)> {
    let mut status = 0;
    // SAFETY: waitpid(2) writes one integer.
    let thread = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG | libc::__WALL) };
    let stop = match (libc::WSTOPSIG(status), status >> 16) {
        _ if !libc::WIFSTOPPED(status) => Stop::Gone,
        (signal, 0) if signal == libc::SIGTRAP | 0x80 => Stop::Call,
        (signal, 0) => Stop::Signal(signal),
        (_, libc::PTRACE_EVENT_EXEC) => Stop::Exec,
        (signal, libc::PTRACE_EVENT_STOP) if signal != libc::SIGTRAP => Stop::Group,
        _ => Stop::Other,
    };
    (thread > 0).then_some((thread, stop))
}

/// The registers of a stopped x86-64 thread, laid out as `struct user_regs_struct`.
#[derive(Debug, Clone, Copy)]
pub struct Registers([u64; 27]);

impl Registers {
    const ARGUMENTS: [usize; 6] = [14, 13, 12, 7, 9, 8];
    const RESULT: usize = 10;
    const CALL: usize = 15;
    const INSTRUCTION: usize = 16;
    const CODE_SEGMENT: usize = 17;
    const STACK: usize = 19;
    /// The request numbers of `PTRACE_GETREGS` and `PTRACE_SETREGS`, which are used only on x86-64.
    const REQUESTS: (libc::c_uint, libc::c_uint) = (12, 13);

    /// Whether registers can be read on this architecture.
    pub const SUPPORTED: bool = cfg!(target_arch = "x86_64");

    /// Reads a stopped tracee's registers.
    ///
    /// # Errors
    ///
    /// Fails with `ESRCH` if `thread` is not a stopped tracee, or with `Unsupported` on architectures other
    /// than x86-64.
    pub fn read(thread: i32) -> io::Result<Self> {
        if !Self::SUPPORTED {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let mut words = [0; 27];
        request(Self::REQUESTS.0, thread, words.as_mut_ptr().expose_provenance())?;
        Ok(Self(words))
    }

    /// Writes the registers to a stopped tracee.
    ///
    /// # Errors
    ///
    /// Fails with `ESRCH` if `thread` is not a stopped tracee of the caller.
    pub fn store(&self, thread: i32) -> io::Result<()> {
        request(Self::REQUESTS.1, thread, self.0.as_ptr().expose_provenance())
    }

    /// Returns the instruction pointer.
    pub fn instruction(&self) -> u64 {
        self.0[Self::INSTRUCTION]
    }

    /// Returns the stack pointer.
    pub fn stack(&self) -> u64 {
        self.0[Self::STACK]
    }

    /// Returns the system call number. If the tracee is running in 32-bit mode, returns `None`, because that
    /// mode numbers its system calls differently.
    pub fn call(&self) -> Option<u64> {
        (self.0[Self::CODE_SEGMENT] == 0x33).then_some(self.0[Self::CALL])
    }

    /// Returns the system call arguments.
    pub fn arguments(&self) -> [u64; 6] {
        Self::ARGUMENTS.map(|at| self.0[at])
    }

    /// Returns the system call's return value, which is `-ENOSYS` on entry.
    pub fn result(&self) -> i64 {
        self.0[Self::RESULT].cast_signed()
    }

    /// Sets a system call argument. The caller must restore the original value when the system call exits,
    /// because the tracee expects the register to be preserved.
    pub fn set_argument(&mut self, index: usize, value: u64) {
        self.0[Self::ARGUMENTS[index]] = value;
    }

    /// Overrides the return value on system call exit.
    pub fn set_result(&mut self, result: i64) {
        self.0[Self::RESULT] = result.cast_unsigned();
    }
}
