//! Tracing other processes (ptrace(2)). Only the thread that has seized a thread may act on it. When the tracer ends in
//! whatever way, the kernel lets all of them run on.

use std::io;

/// Why a traced thread does not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// It has ended.
    Gone,
    /// It has a new program, of which nothing has run yet.
    Exec,
    /// It enters or leaves a system call.
    Call,
    /// It is about to get this signal.
    Signal(i32),
    /// Its process was stopped by a signal.
    Group,
    /// It was interrupted, is new, or has made a thread or process.
    Other,
}

/// How far a thread runs on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResumeUntil {
    /// To its next signal, program or child.
    Event,
    /// Also to the next begin or end of a system call.
    Call,
}

fn request(what: libc::c_uint, thread: i32, data: usize) -> io::Result<()> {
    // SAFETY: the callers in this file pass as `data` a number, or the address of a value of the size that `what` reads
    // or writes, which lives until this returns.
    let result = unsafe { libc::ptrace(what, thread, 0_usize, data) };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Traces a thread, and all threads and processes that it makes. It runs on.
pub fn seize(thread: i32) -> io::Result<()> {
    let options = libc::PTRACE_O_TRACESYSGOOD
        | libc::PTRACE_O_TRACEFORK
        | libc::PTRACE_O_TRACEVFORK
        | libc::PTRACE_O_TRACECLONE
        | libc::PTRACE_O_TRACEEXEC;
    request(libc::PTRACE_SEIZE, thread, options as usize)
}

/// Makes a thread stop before it executes another instruction of its program. Fails if the caller does not trace it.
pub fn interrupt(thread: i32) -> io::Result<()> {
    request(libc::PTRACE_INTERRUPT, thread, 0)
}

/// Lets a stopped thread do what it would have done without a tracer.
pub fn resume(thread: i32, stop: Stop, until: ResumeUntil) -> io::Result<()> {
    let what = if until == ResumeUntil::Call { libc::PTRACE_SYSCALL } else { libc::PTRACE_CONT };
    match stop {
        Stop::Gone => Ok(()),
        Stop::Group => request(libc::PTRACE_LISTEN, thread, 0),
        Stop::Signal(signal) => request(what, thread, signal as usize),
        Stop::Exec | Stop::Call | Stop::Other => request(what, thread, 0),
    }
}

/// Whether the signal at which a thread has stopped comes from an instruction that the processor has refused.
pub fn has_faulted(thread: i32) -> bool {
    // A `siginfo_t`. It begins with the signal, an error number, and a code that is positive if the kernel has sent it.
    let mut info = [0_i32; 32];
    request(libc::PTRACE_GETSIGINFO, thread, info.as_mut_ptr().expose_provenance()).is_ok()
        && [libc::SIGSEGV, libc::SIGBUS, libc::SIGILL, libc::SIGFPE].contains(&info[0])
        && info[2] > 0
}

/// Lets a stopped thread go with a signal.
pub fn detach(thread: i32, signal: i32) -> io::Result<()> {
    request(libc::PTRACE_DETACH, thread, signal as usize)
}

/// Takes note of a traced thread that has ended, so that the kernel forgets it. Any thread of the tracer may do that.
pub fn reap(thread: i32) {
    // SAFETY: waitpid(2) writes nothing without an address.
    unsafe { libc::waitpid(thread, std::ptr::null_mut(), libc::WNOHANG | libc::__WALL) };
}

/// A thread that has stopped or ended since the last call, if there is one. SIGCHLD tells when to ask.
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

/// The registers of a stopped thread of x86-64, as in `struct user_regs_struct`.
#[derive(Debug, Clone, Copy)]
pub struct Registers([u64; 27]);

impl Registers {
    const ARGUMENTS: [usize; 6] = [14, 13, 12, 7, 9, 8];
    const RESULT: usize = 10;
    const CALL: usize = 15;
    const INSTRUCTION: usize = 16;
    const CODE_SEGMENT: usize = 17;
    const STACK: usize = 19;
    /// `PTRACE_GETREGS` and `PTRACE_SETREGS`. Other architectures have neither.
    const REQUESTS: (libc::c_uint, libc::c_uint) = (12, 13);

    /// Whether registers can be read on this architecture.
    pub const SUPPORTED: bool = cfg!(target_arch = "x86_64");

    /// Reads them. Fails with ESRCH if the thread has not stopped.
    pub fn read(thread: i32) -> io::Result<Self> {
        if !Self::SUPPORTED {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let mut words = [0; 27];
        request(Self::REQUESTS.0, thread, words.as_mut_ptr().expose_provenance())?;
        Ok(Self(words))
    }

    /// Writes them.
    pub fn store(&self, thread: i32) -> io::Result<()> {
        request(Self::REQUESTS.1, thread, self.0.as_ptr().expose_provenance())
    }

    /// The address of the next instruction.
    pub fn instruction(&self) -> u64 {
        self.0[Self::INSTRUCTION]
    }

    /// The stack pointer.
    pub fn stack(&self) -> u64 {
        self.0[Self::STACK]
    }

    /// The number of the system call; `None` in a program of 32 bits, which has other numbers.
    pub fn call(&self) -> Option<u64> {
        (self.0[Self::CODE_SEGMENT] == 0x33).then_some(self.0[Self::CALL])
    }

    /// The arguments of the system call.
    pub fn arguments(&self) -> [u64; 6] {
        Self::ARGUMENTS.map(|at| self.0[at])
    }

    /// The result of the system call. At its begin this is `-ENOSYS`.
    pub fn result(&self) -> i64 {
        self.0[Self::RESULT].cast_signed()
    }

    /// Changes one of them. Programs expect the old value back when the call has ended.
    pub fn set_argument(&mut self, index: usize, value: u64) {
        self.0[Self::ARGUMENTS[index]] = value;
    }

    /// At the end of a system call: gives it another result.
    pub fn set_result(&mut self, result: i64) {
        self.0[Self::RESULT] = result.cast_unsigned();
    }
}
