//! Process management: clone3, exec, pidfds, signal handling and process attributes.

mod kill_timer;
mod timeout;

use std::{
    ffi::{CStr, CString},
    io,
    os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd},
    path::Path,
};

use crate::{namespace::Namespaces, pseudo_file};
pub use kill_timer::KillTimer;
pub use timeout::{finish_within, output_within, wait_within};

/// A child process created by [`clone`].
#[derive(Debug)]
pub struct Child {
    /// The child's PID in the caller's PID namespace.
    pub pid: i32,
    /// A pidfd that refers to the child.
    pub pidfd: OwnedFd,
}

/// Indicates whether [`clone`] returned in the parent or the child.
#[derive(Debug)]
pub enum Cloned {
    /// Returned in the parent process. Holds a handle to the new child.
    Parent(Child),
    /// Returned in the child process, which runs with a copy of the caller's memory.
    Child,
}

/// Clones the calling process into new namespaces and, optionally, directly into a v2 cgroup.
///
/// As with fork(2), the caller should be single-threaded: a lock held by another thread stays locked forever
/// in the child. Intended for small processes, because cloning a large one takes milliseconds.
///
/// # Errors
///
/// Fails if the caller may not create the namespaces or join the cgroup, or a process or namespace limit is
/// reached.
pub fn clone(namespaces: Namespaces, cgroup: Option<BorrowedFd<'_>>) -> io::Result<Cloned> {
    clone_with(u64::from(namespaces.bits()), libc::SIGCHLD, cgroup)
}

/// Clones the calling process like [`clone`], but makes the new process a sibling of the caller
/// (`CLONE_PARENT`). The caller's parent must reap it.
///
/// # Errors
///
/// Fails like [`clone`], or if the caller is PID 1 in its namespace.
pub fn clone_sibling(namespaces: Namespaces) -> io::Result<Cloned> {
    // With `CLONE_PARENT`, the exit signal is inherited from the caller and specifying one is an error
    // (clone(2)).
    clone_with(u64::from(namespaces.bits()) | libc::CLONE_PARENT as u64, 0, None)
}

fn clone_with(flags: u64, exit_signal: libc::c_int, cgroup: Option<BorrowedFd<'_>>) -> io::Result<Cloned> {
    let mut pidfd: RawFd = -1;
    let mut flags = flags | libc::CLONE_PIDFD as u64;
    // SAFETY: clone_args is plain data for which zero means "not used" (clone(2)).
    let mut args: libc::clone_args = unsafe { std::mem::zeroed() };
    if let Some(cgroup) = cgroup {
        flags |= CLONE_INTO_CGROUP;
        args.cgroup = cgroup.as_raw_fd() as u64;
    }
    args.flags = flags;
    args.pidfd = (&raw mut pidfd) as u64;
    args.exit_signal = u64::from(exit_signal.cast_unsigned());
    // SAFETY: without CLONE_VM the child has its own copy of memory and stack, so both processes can return
    // here. `args` and `pidfd` outlive the call.
    let result = unsafe { libc::syscall(libc::SYS_clone3, &raw const args, size_of::<libc::clone_args>()) };
    match result {
        0 => Ok(Cloned::Child),
        -1 => Err(io::Error::last_os_error()),
        pid => {
            // SAFETY: `CLONE_PIDFD` stored a new file descriptor with no other owner.
            let pidfd = unsafe { OwnedFd::from_raw_fd(pidfd) };
            let pid = i32::try_from(pid).map_err(|_| io::Error::from_raw_os_error(libc::EOVERFLOW))?;
            Ok(Cloned::Parent(Child { pid, pidfd }))
        }
    }
}

/// The clone3(2) flag that starts the child in a given cgroup (linux/sched.h). It is defined here because the
/// libc crate declares it with a 32-bit type that cannot hold the value.
const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;

/// Exits immediately, without running destructors or flushing buffers inherited from the parent.
pub fn exit_now(code: i32) -> ! {
    // SAFETY: _exit never returns and touches no memory.
    unsafe { libc::_exit(code) }
}

/// Null-terminated strings for [`exec`].
#[derive(Debug, Default)]
pub struct ExecStrings {
    strings: Vec<CString>,
}

impl ExecStrings {
    /// Converts `strings` to C strings.
    ///
    /// # Errors
    ///
    /// Fails if a string contains a NUL byte.
    pub fn new<S: AsRef<[u8]>>(strings: &[S]) -> io::Result<ExecStrings> {
        let strings = strings.iter().map(|s| CString::new(s.as_ref())).collect::<Result<_, _>>()?;
        Ok(ExecStrings { strings })
    }

    fn pointers(&self) -> Vec<*const libc::c_char> {
        self.strings.iter().map(|s| s.as_ptr()).chain([std::ptr::null()]).collect()
    }
}

/// Executes `path` in the current process (execve(2)). Returns only on failure.
pub fn exec(path: &CStr, args: &ExecStrings, env: &ExecStrings) -> io::Error {
    let (args, env) = (args.pointers(), env.pointers());
    // SAFETY: both arrays are null-terminated and their strings outlive the call.
    unsafe { libc::execve(path.as_ptr(), args.as_ptr(), env.as_ptr()) };
    io::Error::last_os_error()
}

/// Executes an open file in the current process (execveat(2) with `AT_EMPTY_PATH`). Returns only on failure.
pub fn exec_fd(file: BorrowedFd<'_>, args: &ExecStrings, env: &ExecStrings) -> io::Error {
    let (args, env) = (args.pointers(), env.pointers());
    // SAFETY: as in `exec`; the empty path is a constant.
    unsafe {
        libc::syscall(
            libc::SYS_execveat,
            file.as_raw_fd(),
            c"".as_ptr(),
            args.as_ptr(),
            env.as_ptr(),
            libc::AT_EMPTY_PATH,
        )
    };
    io::Error::last_os_error()
}

/// Closes all file descriptors numbered `first` or higher (close_range(2)). The file descriptor passed as
/// `but` stays open and is marked close-on-exec instead.
///
/// Call this only just before an exec or exit, when no code will use the closed file descriptors again.
/// Marking them all close-on-exec would not be enough: that flag takes effect after the executable and its
/// interpreter are resolved, so a malicious path could still traverse an open file descriptor.
///
/// # Errors
///
/// Fails if `first` is negative or close_range(2) is unavailable.
pub fn close_from(first: RawFd, but: BorrowedFd<'_>) -> io::Result<()> {
    let number = |fd: RawFd| libc::c_uint::try_from(fd).map_err(|_| io::ErrorKind::InvalidInput);
    let (first, kept) = (number(first)?, number(but.as_raw_fd())?);
    rustix::io::fcntl_setfd(but, rustix::io::FdFlags::CLOEXEC)?;
    let close = |from: libc::c_uint, to: libc::c_uint| {
        if from > to {
            return Ok(());
        }
        // SAFETY: no memory is touched. The caller guarantees that nothing uses these descriptors any more.
        let result = unsafe { libc::syscall(libc::SYS_close_range, from, to, 0) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    };
    if kept < first {
        return close(first, libc::c_uint::MAX);
    }
    if kept > first {
        close(first, kept - 1)?;
    }
    close(kept + 1, libc::c_uint::MAX)
}

/// Closes the file descriptors from `first` on that lack `FD_CLOEXEC`. If the process opens all of its own
/// with that flag, these are the ones that it has inherited. `proc` is the root of a procfs.
///
/// # Errors
///
/// Fails if `/proc/self/fd` cannot be read.
pub fn close_inherited(first: RawFd, proc: BorrowedFd<'_>) -> io::Result<()> {
    use rustix::fs::{Dir, Mode, OFlags, openat};
    let dir = openat(proc, "self/fd", OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    for entry in Dir::new(dir)? {
        let number = entry?.file_name().to_str().ok().and_then(|name| name.parse::<RawFd>().ok());
        let Some(fd) = number.filter(|fd| *fd >= first) else { continue };
        // SAFETY: no memory is touched, and no object of this process owns an inherited descriptor.
        unsafe {
            if libc::fcntl(fd, libc::F_GETFD) == 0 {
                libc::close(fd);
            }
        }
    }
    Ok(())
}

/// Duplicates `fd` onto file descriptor `number`, with close-on-exec cleared.
///
/// # Errors
///
/// Fails if `number` is negative or beyond the open file limit.
pub fn place_fd(fd: BorrowedFd<'_>, number: RawFd) -> io::Result<()> {
    if fd.as_raw_fd() == number {
        rustix::io::fcntl_setfd(fd, rustix::io::FdFlags::empty())?;
        return Ok(());
    }
    // SAFETY: dup2 replaces only file descriptor `number`, as the caller requested.
    let result = unsafe { libc::dup2(fd.as_raw_fd(), number) };
    if result == number { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Takes ownership of the inherited file descriptor `number`, which must have no other owner.
///
/// # Errors
///
/// Fails with `EBADF` if `number` is not open.
pub fn inherited_fd(number: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: `F_GETFD` has no side effects and accepts any number.
    if unsafe { libc::fcntl(number, libc::F_GETFD) } < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is open, and the caller guarantees that nothing else in this program owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(number) })
}

/// A non-blocking signalfd(2), for receiving signals without a handler.
#[derive(Debug)]
pub struct SignalFd {
    fd: OwnedFd,
}

impl SignalFd {
    /// Blocks `signals` in the calling thread and creates a signalfd that receives them.
    ///
    /// # Errors
    ///
    /// Fails if the signalfd cannot be created, for example at the open file limit.
    pub fn new(signals: &[i32]) -> io::Result<SignalFd> {
        // SAFETY: sigset_t is plain data, filled by sigemptyset before use; signalfd returns a new
        // descriptor.
        let fd = unsafe {
            let mut set: libc::sigset_t = std::mem::zeroed();
            libc::sigemptyset(&raw mut set);
            for signal in signals {
                libc::sigaddset(&raw mut set, *signal);
            }
            if libc::sigprocmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut()) != 0 {
                return Err(io::Error::last_os_error());
            }
            let fd = libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK);
            if fd < 0 {
                return Err(io::Error::last_os_error());
            }
            OwnedFd::from_raw_fd(fd)
        };
        Ok(SignalFd { fd })
    }

    /// Returns the next pending signal, if any, without blocking.
    ///
    /// # Errors
    ///
    /// Returns any read(2) error other than `EAGAIN`.
    pub fn next(&self) -> io::Result<Option<i32>> {
        let mut buffer = [0_u8; size_of::<libc::signalfd_siginfo>()];
        match rustix::io::read(&self.fd, &mut buffer) {
            // The first field, ssi_signo, is the number (signalfd(2)).
            Ok(_) => Ok(Some(i32::from_ne_bytes([buffer[0], buffer[1], buffer[2], buffer[3]]))),
            Err(rustix::io::Errno::AGAIN) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

impl AsFd for SignalFd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// Installs a handler for every signal that terminates a process by default. The handler exits with code 128
/// plus the signal number. The handlers stay installed until the next exec.
///
/// PID 1 of a namespace needs this, because it receives only signals for which it has a handler
/// (pid_namespaces(7)).
///
/// # Errors
///
/// Fails if signal(2) rejects one of the signal numbers.
pub fn end_on_signals() -> io::Result<()> {
    extern "C" fn end(signal: libc::c_int) {
        exit_now(128 + signal);
    }
    // Signals whose default action is to ignore, stop or continue (signal(7)), and those that cannot be
    // caught.
    const EXCLUDED_SIGNALS: [i32; 9] = [
        libc::SIGKILL,
        libc::SIGSTOP,
        libc::SIGTSTP,
        libc::SIGTTIN,
        libc::SIGTTOU,
        libc::SIGCONT,
        libc::SIGCHLD,
        libc::SIGURG,
        libc::SIGWINCH,
    ];
    // Signals 32 and 33 are reserved by libc.
    for signal in (1..=31).chain(34..=64).filter(|signal| !EXCLUDED_SIGNALS.contains(signal)) {
        // SAFETY: the handler only calls _exit(2), which is async-signal-safe.
        let previous =
            unsafe { libc::signal(signal, end as extern "C" fn(libc::c_int) as libc::sighandler_t) };
        if previous == libc::SIG_ERR {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Restores the default action of all signals and unblocks them, as newly executed programs expect.
///
/// # Errors
///
/// Fails if the signal mask cannot be cleared.
pub fn reset_signals() -> io::Result<()> {
    for signal in 1..=64 {
        if signal == libc::SIGKILL || signal == libc::SIGSTOP {
            continue;
        }
        // SAFETY: `SIG_DFL` does not install a handler. The call fails harmlessly with `EINVAL` for the two
        // signals that libc reserves.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }
    // SAFETY: sigset_t is plain data, filled by sigemptyset before use.
    let result = unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const set, std::ptr::null_mut())
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Configures `command` to start with default signal actions and an empty signal mask.
///
/// By default, the child inherits the parent's signal mask and would never receive the signals that the
/// parent has blocked for a [`SignalFd`].
pub fn with_fresh_signals(command: &mut std::process::Command) -> &mut std::process::Command {
    use std::os::unix::process::CommandExt;
    // SAFETY: between fork and exec only signal(2) and sigprocmask(2) are called, which are
    // async-signal-safe.
    unsafe { command.pre_exec(reset_signals) }
}

/// Passes duplicates of `fds` to `command` as file descriptors 3, 4 and so on.
///
/// # Errors
///
/// Fails if duplicating them would exceed the open file limit.
pub fn with_descriptors(command: &mut std::process::Command, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    use std::os::unix::process::CommandExt;
    // Duplicate above the target range, so that dup2 cannot overwrite a source.
    let above = RawFd::try_from(3 + fds.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
    let copies = fds.iter().map(|fd| rustix::io::fcntl_dupfd_cloexec(fd, above));
    let copies = copies.collect::<Result<Vec<OwnedFd>, _>>()?;
    let place = move || (3..).zip(&copies).try_for_each(|(number, fd)| place_fd(fd.as_fd(), number));
    // SAFETY: between fork and exec only dup2(2) is called, which is async-signal-safe.
    unsafe { command.pre_exec(place) };
    Ok(())
}

/// Sends any signal, including a real-time signal, through a pidfd.
///
/// # Errors
///
/// Fails if the process no longer exists, `signal` is invalid, or permission is denied.
pub fn signal(pidfd: BorrowedFd<'_>, signal: i32) -> io::Result<()> {
    // SAFETY: pidfd_send_signal takes a descriptor, a number and an optional pointer that is null here.
    let result = unsafe {
        libc::syscall(
            libc::SYS_pidfd_send_signal,
            pidfd.as_raw_fd(),
            signal,
            std::ptr::null::<libc::siginfo_t>(),
            0,
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Sends any signal, including a real-time signal, to a process group.
///
/// # Errors
///
/// Fails if the group does not exist, `signal` is invalid, or permission is denied.
pub fn signal_group(group: i32, signal: i32) -> io::Result<()> {
    // SAFETY: kill takes only integer arguments.
    let result = unsafe { libc::kill(-group, signal) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Opens a pidfd for process `pid`.
///
/// # Errors
///
/// Fails if `pid` is invalid or the process does not exist.
pub fn pidfd(pid: i32) -> io::Result<OwnedFd> {
    let pid = rustix::process::Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(rustix::process::pidfd_open(pid, rustix::process::PidfdFlags::empty())?)
}

/// Returns the PID of the process that `pidfd` refers to, in the PID namespace of /proc.
///
/// # Errors
///
/// Fails if /proc cannot be read or the process has been reaped.
pub fn pid_of(pidfd: BorrowedFd<'_>) -> io::Result<i32> {
    let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", pidfd.as_raw_fd()))?;
    let pid = info.lines().find_map(|line| line.strip_prefix("Pid:")?.trim().parse().ok());
    pid.filter(|pid| *pid > 0).ok_or_else(|| io::Error::from_raw_os_error(libc::ESRCH))
}

/// The exit status of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Termination {
    /// The process exited with this code.
    Exited(i32),
    /// The process was killed by this signal.
    Signaled(i32),
}

impl Termination {
    /// Returns the exit code as a shell would report it. If a signal killed the process, the code is 128 plus
    /// the signal number.
    pub fn exit_code(self) -> i32 {
        match self {
            Termination::Exited(code) => code,
            Termination::Signaled(signal) => 128 + signal,
        }
    }

    /// Returns the signal that killed the process, if any.
    pub fn signal(self) -> Option<i32> {
        match self {
            Termination::Exited(_) => None,
            Termination::Signaled(signal) => Some(signal),
        }
    }
}

/// Whether a wait blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitMode {
    /// Block until the child exits.
    Block,
    /// Return `None` if the child is still running.
    Poll,
}

/// Reaps the child `pid`. If `waiting` is [`WaitMode::Poll`] and the child is still running, returns `None`.
///
/// # Errors
///
/// Fails if `pid` is not a child of the caller or has already been reaped.
pub fn wait(pid: i32, waiting: WaitMode) -> io::Result<Option<Termination>> {
    use rustix::process::{Pid, WaitOptions, waitpid};
    let options = if waiting == WaitMode::Poll { WaitOptions::NOHANG } else { WaitOptions::empty() };
    let pid = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
    loop {
        match waitpid(Some(pid), options) {
            Ok(None) => return Ok(None),
            Ok(Some((_, status))) => {
                if let Some(code) = status.exit_status() {
                    return Ok(Some(Termination::Exited(code)));
                }
                if let Some(signal) = status.terminating_signal() {
                    return Ok(Some(Termination::Signaled(signal)));
                }
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns a process's start time in clock ticks since boot. PIDs can be reused, but the combination of PID
/// and start time identifies one process.
///
/// Returns `None` if the process does not exist or all of its threads have exited.
pub fn start_time(pid: i32) -> Option<u64> {
    let stat = pseudo_file::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    parse_start_time(&stat)
}

fn parse_start_time(stat: &str) -> Option<u64> {
    // The name may contain spaces and parentheses, so count fields from the last `)` (proc(5): state is field
    // 3, num_threads 20, starttime 22).
    let mut fields = stat.get(stat.rfind(')')? + 2..)?.split(' ');
    let (state, threads) = (fields.next()?, fields.nth(16)?.parse::<u32>().ok()?);
    // The state describes only the main thread, which may exit long before the other threads.
    if matches!(state, "Z" | "X") && threads <= 1 {
        return None;
    }
    fields.nth(1)?.parse().ok()
}

/// Sets the calling thread's name, as shown by ps(1).
///
/// # Errors
///
/// Fails if prctl(2) is blocked, for example by a seccomp filter.
pub fn set_name(name: &CStr) -> io::Result<()> {
    Ok(rustix::thread::set_name(name)?)
}

/// Makes this process adopt its orphaned descendants (`PR_SET_CHILD_SUBREAPER`).
///
/// # Errors
///
/// Fails if prctl(2) is blocked, for example by a seccomp filter.
pub fn become_subreaper() -> io::Result<()> {
    // SAFETY: `PR_SET_CHILD_SUBREAPER` takes only integer arguments.
    let result = unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns whether the kernel would currently discard `signal` if it were sent to `pid`.
///
/// PID 1 of a namespace receives a signal only if it has a handler for that signal (pid_namespaces(7)). A
/// process that has just started has not installed its handlers yet, so it can miss signals.
pub fn loses_signal(pid: i32, signal: i32) -> bool {
    let status = pseudo_file::read_to_string(format!("/proc/{pid}/status"));
    status.is_ok_and(|status| parse_loses_signal(&status, signal))
}

fn parse_loses_signal(status: &str, signal: i32) -> bool {
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or("");
    // The last `NSpid` entry is the PID in the process's own namespace.
    if field("NSpid:").split_whitespace().skip(1).last() != Some("1")
        || matches!(signal, libc::SIGKILL | libc::SIGSTOP | ..=0 | 65..)
    {
        return false;
    }
    let among = |name: &str| {
        let set = u64::from_str_radix(field(name).trim(), 16).unwrap_or(0);
        u32::try_from(signal - 1).ok().and_then(|bit| set.checked_shr(bit)).is_some_and(|set| set & 1 == 1)
    };
    // A blocked signal is delivered later, and an ignored one has no effect anyway.
    !["SigCgt:", "SigBlk:", "SigIgn:"].into_iter().any(among)
}

/// Makes the process non-dumpable until the next exec, which hides `/proc/self/{exe,fd,mem,…}` from less
/// privileged processes.
///
/// # Errors
///
/// Fails if prctl(2) is blocked, for example by a seccomp filter.
pub fn hide_from_ptrace() -> io::Result<()> {
    // SAFETY: `PR_SET_DUMPABLE` takes only integer arguments.
    let result = unsafe { libc::prctl(libc::PR_SET_DUMPABLE, 0, 0, 0, 0) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Releases free heap memory to the kernel.
pub fn trim_heap() {
    // Only glibc needs this; other C libraries return memory by themselves.
    #[cfg(target_env = "gnu")]
    // SAFETY: malloc_trim only accesses free memory.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Drops the pages of code and constants from the resident set.
///
/// A large executable runs most of its code only at startup. Pages that are still needed are faulted back in
/// from the page cache.
///
/// # Errors
///
/// Fails if `/proc/self/maps` cannot be read or madvise(2) rejects a mapping.
pub fn release_code_pages() -> io::Result<()> {
    let maps = std::fs::read_to_string("/proc/self/maps")?;
    for (start, end) in maps.lines().filter_map(code_of_file) {
        // SAFETY: the pages are read-only and file-backed, so they are reloaded with identical contents.
        let result = unsafe {
            libc::madvise(std::ptr::with_exposed_provenance_mut(start), end - start, libc::MADV_DONTNEED)
        };
        if result != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Parses a line of `/proc/PID/maps` (proc(5)). Returns the address range if it maps a file's code, or its
/// first segment, which has the constants and the relocation table. Later read-only mappings have been
/// written to by the dynamic loader.
fn code_of_file(line: &str) -> Option<(usize, usize)> {
    let mut fields = line.split_ascii_whitespace();
    let (start, end) = fields.next()?.split_once('-')?;
    let is_unmodified = matches!((fields.next()?, fields.next()?), ("r-xp", _) | ("r--p", "00000000"));
    let is_code = is_unmodified && fields.nth(2).is_some_and(|file| file.starts_with('/'));
    let address = |text| usize::from_str_radix(text, 16).ok();
    is_code.then_some((address(start)?, address(end)?))
}

/// Sets the domain name of the current UTS namespace.
///
/// # Errors
///
/// Fails if `name` is longer than 64 bytes or the caller lacks `CAP_SYS_ADMIN`.
pub fn set_domain_name(name: &str) -> io::Result<()> {
    Ok(rustix::system::setdomainname(name.as_bytes())?)
}

/// Opens an executable through a detached read-only mount, so that the file cannot be overwritten through
/// `/proc/PID/exe` (CVE-2019-5736).
///
/// A daemon can keep the returned file descriptor and start its children from `/proc/self/fd/N`. The children
/// then already run from a read-only mount and do not need to re-execute themselves.
///
/// # Errors
///
/// Fails if `path` does not exist or the caller lacks `CAP_SYS_ADMIN`.
pub fn read_only_executable(path: &Path) -> io::Result<OwnedFd> {
    use rustix::mount::{OpenTreeFlags, open_tree};
    let mount =
        open_tree(rustix::fs::CWD, path, OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC)?;
    crate::mount::set_attributes(
        mount.as_fd(),
        crate::mount::Depth::This,
        crate::mount::Attributes::read_only(),
    )?;
    Ok(mount)
}

/// Returns whether the current executable is on a read-only mount.
///
/// # Errors
///
/// Fails if `/proc/self/exe` is inaccessible.
pub fn runs_from_read_only_mount() -> io::Result<bool> {
    let stat = rustix::fs::statvfs("/proc/self/exe")?;
    Ok(stat.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_time_is_found_behind_a_name_with_parentheses() {
        let stat = "42 (a) b) (c) S 1 42 42 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 987654 1 2";
        assert_eq!(parse_start_time(stat), Some(987_654));
        assert_eq!(parse_start_time("42 (a) Z 1 42 42 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 987654 1"), None);
        let main_thread_exited = "42 (a) Z 1 42 42 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 2 0 987654 1";
        assert_eq!(parse_start_time(main_thread_exited), Some(987_654));
        assert!(start_time(std::process::id().cast_signed()).is_some());
    }

    #[test]
    fn a_first_process_without_a_handler_loses_signals() {
        let status = |ids: &str, blocked: u64, caught: u64| {
            format!("Name:\tx\nNSpid:\t{ids}\nSigBlk:\t{blocked:016x}\nSigIgn:\t0\nSigCgt:\t{caught:016x}\n")
        };
        let term = 1 << (libc::SIGTERM - 1);
        for (status, signal, lost) in [
            (status("700\t1", 0, 0), libc::SIGTERM, true),
            (status("700\t1", 0, term), libc::SIGTERM, false),
            (status("700\t1", term, 0), libc::SIGTERM, false),
            (status("700\t1", 0, term), libc::SIGHUP, true),
            (status("700\t1", 0, 0), libc::SIGKILL, false),
            (status("700\t8", 0, 0), libc::SIGTERM, false),
            (status("700", 0, 0), libc::SIGTERM, false),
            (status("700\t1", 0, 0), 99, false),
            (String::new(), libc::SIGTERM, false),
        ] {
            assert_eq!(parse_loses_signal(&status, signal), lost, "{status} {signal}");
        }
    }

    #[test]
    fn a_program_runs_on_when_its_code_was_forgotten() {
        let line =
            |rights, file| format!("5613e8213000-5613eac89000 {rights} 00e88000 fe:00 5685497    {file}");
        assert_eq!(code_of_file(&line("r-xp", "/bin/x")), Some((0x5613_e821_3000, 0x5613_eac8_9000)));
        assert_eq!(code_of_file(&line("r--p", "/bin/x")), None);
        assert_eq!(code_of_file(&line("r-xp", "[vdso]")), None);
        let pages = || -> u64 {
            let rollup = std::fs::read_to_string("/proc/self/statm").unwrap();
            // The number of resident file-backed pages.
            rollup.split(' ').nth(2).unwrap().parse().unwrap()
        };
        let before = pages();
        release_code_pages().unwrap();
        assert!(pages() < before);
    }

    #[test]
    fn exec_strings_refuse_zero_bytes() {
        assert!(ExecStrings::new(&["a\0b"]).is_err());
    }
}
