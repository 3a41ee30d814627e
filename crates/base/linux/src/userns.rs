//! User namespaces and ID mapping, usable from multithreaded processes (user_namespaces(7)).

use crate::namespace::{self, IdRange, Namespaces};
use std::ffi::{CStr, c_int, c_void};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::path::Path;
use std::sync::OnceLock;

/// The overflow ID, which the kernel reports for unmapped IDs.
const NOBODY: u32 = 65534;
/// Inode number of the initial user namespace (`PROC_USER_INIT_INO` in linux/proc_ns.h).
const INIT_NS_INODE: u64 = 0xEFFF_FFFD;
const SELF_NS_PATH: &str = "/proc/self/ns/user";

/// Returns whether this process is in the initial user namespace. The result is cached.
pub fn is_initial() -> bool {
    static IS_INITIAL: OnceLock<bool> = OnceLock::new();
    // If the file is missing, the kernel has no user namespace support.
    *IS_INITIAL
        .get_or_init(|| rustix::fs::stat(SELF_NS_PATH).map_or(true, |stat| stat.st_ino == INIT_NS_INODE))
}

/// Parses a subuid(5) or subgid(5) file and returns the `(first, count)` ranges whose owner satisfies
/// `is_owner`.
pub fn subordinate(text: &str, is_owner: impl Fn(&str) -> bool) -> Vec<(u32, u32)> {
    let range = |line: &str| {
        let [owner, first, count] = line.trim().split(':').collect::<Vec<_>>()[..] else { return None };
        let (first, count): (u32, u32) = (first.parse().ok()?, count.parse().ok()?);
        // Skip ranges that include the host's root, which would provide no isolation.
        (is_owner(owner) && first > 0 && count > 0 && first.checked_add(count).is_some())
            .then_some((first, count))
    };
    text.lines().filter_map(range).collect()
}

/// Builds an ID map from host ID ranges, each given as `(first, count)`. Inside the namespace, the first
/// range starts at ID 0, and each further range starts where the previous range ends.
pub fn stacked(ranges: impl IntoIterator<Item = (u32, u32)>) -> Vec<IdRange> {
    let next = |inside: &mut u32, (first, count): (u32, u32)| {
        let range = (*inside, first, count);
        *inside = inside.checked_add(count)?;
        Some(range)
    };
    ranges.into_iter().scan(0, next).collect()
}

/// The UID and GID maps of a user namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdMap {
    /// The `uid_map` entries.
    pub uids: Vec<IdRange>,
    /// The `gid_map` entries.
    pub gids: Vec<IdRange>,
}

fn translate(ranges: impl IntoIterator<Item = IdRange>, id: u32) -> Option<u32> {
    let within = |(from, to, count): IdRange| to.checked_add(id.checked_sub(from).filter(|at| *at < count)?);
    ranges.into_iter().find_map(within)
}

impl IdMap {
    /// Reads the ID maps of process `pid`. Returns `None` if it shares the caller's user namespace.
    ///
    /// # Errors
    ///
    /// Fails if the process does not exist or its `/proc` entries are inaccessible.
    pub fn of_process(pid: i32) -> io::Result<Option<IdMap>> {
        let theirs = namespace::of_process(pid, Namespaces::USER)?;
        if namespace::are_same(theirs, namespace::open(Path::new(SELF_NS_PATH))?)? {
            return Ok(None);
        }
        let range = |line: &str| {
            let mut numbers = line.split_whitespace().map(|word| word.parse().ok());
            Some((numbers.next()??, numbers.next()??, numbers.next()??))
        };
        let read = |name: &str| -> io::Result<Vec<IdRange>> {
            Ok(std::fs::read_to_string(format!("/proc/{pid}/{name}"))?.lines().filter_map(range).collect())
        };
        Ok(Some(IdMap { uids: read("uid_map")?, gids: read("gid_map")? }))
    }

    /// Translates a UID and GID from the namespace to the host. Returns `None` if either is unmapped.
    pub fn outside(&self, (uid, gid): (u32, u32)) -> Option<(u32, u32)> {
        Some((translate(self.uids.iter().copied(), uid)?, translate(self.gids.iter().copied(), gid)?))
    }

    /// Translates a UID and GID from the host to the namespace. Unmapped IDs become 65534.
    pub fn inside(&self, (uid, gid): (u32, u32)) -> (u32, u32) {
        let back = |ranges: &[IdRange], id| {
            let reversed = ranges.iter().map(|&(inside, outside, count)| (outside, inside, count));
            translate(reversed, id).unwrap_or(NOBODY)
        };
        (back(&self.uids, uid), back(&self.gids, gid))
    }

    /// Creates a user namespace with these maps.
    ///
    /// # Errors
    ///
    /// Fails if user namespaces are disabled or at their limit, or the kernel rejects the maps.
    pub fn namespace(&self) -> io::Result<OwnedFd> {
        let errand = UnshareTask::new(None, Namespaces::USER, c"/proc/self/ns/user");
        errand.run(|pid| namespace::write_id_maps(pid, &self.uids, &self.gids))
    }

    /// Runs `work` on a separate thread. Files that the thread creates belong to the namespace's root user.
    /// The thread keeps the caller's capabilities.
    ///
    /// This is needed on ID-mapped mounts, where unmapped users cannot create files.
    ///
    /// # Errors
    ///
    /// Fails if root is unmapped, the thread cannot be spawned or keep its capabilities, or `work` panics.
    pub fn as_root<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        let (uid, gid) = self.outside((0, 0)).ok_or(io::ErrorKind::InvalidInput)?;
        let shifted = || {
            let rights = rustix::thread::capabilities(None)?;
            // SAFETY: both calls take only an integer and affect only this temporary thread's credentials.
            unsafe {
                libc::syscall(libc::SYS_setfsgid, gid);
                libc::syscall(libc::SYS_setfsuid, uid);
            }
            // Changing the filesystem UID dropped the file-related capabilities (capabilities(7)).
            rustix::thread::set_capabilities(None, rights)?;
            Ok(work())
        };
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, shifted)?;
            thread.join().unwrap_or_else(|_| Err(io::Error::other("the ID-mapped worker thread panicked")))
        })
    }
}

/// Creates a network namespace owned by the user namespace `owner`, so that the root user in `owner` can
/// configure the network.
///
/// # Errors
///
/// Fails if `owner` cannot be entered, or a process or namespace limit is reached.
pub fn new_network(owner: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    UnshareTask::new(Some(owner.as_raw_fd()), Namespaces::NETWORK, c"/proc/self/ns/net").run(|_| Ok(()))
}

/// Copies the caller's mount namespace. The copy is owned by a new user namespace.
pub(crate) fn new_unprivileged_mount_ns() -> io::Result<OwnedFd> {
    UnshareTask::new(None, Namespaces::USER | Namespaces::MOUNT, c"/proc/self/ns/mnt").run(|_| Ok(()))
}

/// Parameters and result of a short-lived child process that creates and opens a namespace. A child is needed
/// because a multithreaded process cannot change its own user namespace.
struct UnshareTask {
    join: Option<RawFd>,
    make: Namespaces,
    path: &'static CStr,
    /// The child's result: the new namespace's file descriptor on success, or a negated `errno` on failure.
    outcome: c_int,
}

impl UnshareTask {
    fn new(join: Option<RawFd>, make: Namespaces, path: &'static CStr) -> Self {
        Self { join, make, path, outcome: -libc::ECHILD }
    }

    /// Creates the namespace in a child process, then calls `then` with the child's PID. While `then` runs,
    /// the child has exited but has not been reaped. The callback can therefore still use the PID to access
    /// the child's user namespace.
    fn run(mut self, then: impl FnOnce(i32) -> io::Result<()>) -> io::Result<OwnedFd> {
        let pid = self.send()?;
        let outcome = match self.outcome {
            error if error < 0 => Err(io::Error::from_raw_os_error(-error)),
            fd => {
                // SAFETY: the child opened `fd` in the shared file descriptor table and has exited, so there
                // is no other owner.
                let fd = unsafe { OwnedFd::from_raw_fd(fd) };
                then(pid).map(|()| fd)
            }
        };
        // SAFETY: waitpid writes no status through a null pointer.
        while unsafe { libc::waitpid(pid, std::ptr::null_mut(), libc::__WCLONE) } < 0
            && io::Error::last_os_error().kind() == io::ErrorKind::Interrupted
        {}
        outcome
    }

    /// Spawns the child, waits for it to finish and returns its PID. As with posix_spawn(3), the child shares
    /// the caller's address space.
    fn send(&mut self) -> io::Result<i32> {
        let mut stack = vec![0u128; 4096];
        let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::CLONE_FILES;
        // SAFETY: `CLONE_VFORK` suspends this thread until the child exits, so the child has exclusive access
        // to `self`, `stack` and errno. The child only makes system calls, and all signals are blocked, so no
        // handler runs on its stack.
        unsafe {
            let (mut all, mut before) = (std::mem::zeroed(), std::mem::zeroed());
            libc::sigfillset(&raw mut all);
            libc::pthread_sigmask(libc::SIG_SETMASK, &raw const all, &raw mut before);
            let top = stack.as_mut_ptr_range().end.cast();
            let pid = libc::clone(Self::child, top, flags, std::ptr::from_mut(self).cast());
            let outcome = if pid < 0 { Err(io::Error::last_os_error()) } else { Ok(pid) };
            libc::pthread_sigmask(libc::SIG_SETMASK, &raw const before, std::ptr::null_mut());
            outcome
        }
    }

    extern "C" fn child(errand: *mut c_void) -> c_int {
        // SAFETY: `send` passes a valid `UnshareTask` and does not access it until the child exits. The calls
        // take only integers and a static path. openat is called directly because libc's wrapper would use
        // the suspended thread's cancellation state.
        unsafe {
            let errand = &mut *errand.cast::<UnshareTask>();
            let is_made = errand.join.is_none_or(|fd| libc::setns(fd, libc::CLONE_NEWUSER) == 0)
                && libc::unshare(errand.make.bits().cast_signed()) == 0;
            let flags = libc::O_RDONLY | libc::O_CLOEXEC;
            let fd = match is_made {
                true => libc::syscall(libc::SYS_openat, libc::AT_FDCWD, errand.path.as_ptr(), flags) as c_int,
                false => -1,
            };
            errand.outcome = if fd < 0 { -*libc::__errno_location() } else { fd };
        }
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_go_through_several_ranges_and_back() {
        let text = "a:1000:10\nb:5000:10\n a:9000:5\na:0:9\na:4294967295:2\na:x:1\na:1:2:3\n";
        let ranges = stacked(subordinate(text, |owner| owner == "a"));
        assert_eq!(ranges, [(0, 1000, 10), (10, 9000, 5)]);
        let shift = IdMap { uids: ranges.clone(), gids: ranges };
        assert_eq!(shift.outside((9, 10)), Some((1009, 9000)));
        assert_eq!(shift.outside((0, 15)), None);
        assert_eq!(shift.inside((9004, 0)), (14, NOBODY));
    }
}
