//! User namespaces that shift ids, for processes with many threads (user_namespaces(7)).

use crate::namespace::{self, IdRange, Namespaces};
use std::ffi::{CStr, c_int, c_void};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::path::Path;
use std::sync::OnceLock;

/// What the kernel shows for an id that a namespace lacks.
const NOBODY: u32 = 65534;
/// Inode number of the host's own user namespace (PROC_USER_INIT_INO of linux/proc_ns.h).
const INIT_NS_INODE: u64 = 0xEFFF_FFFD;
const SELF_NS_PATH: &str = "/proc/self/ns/user";

/// Whether this process is in the host's user namespace. The first answer stays.
pub fn is_initial() -> bool {
    static IS_INITIAL: OnceLock<bool> = OnceLock::new();
    // A kernel without user namespaces has no other.
    *IS_INITIAL
        .get_or_init(|| rustix::fs::stat(SELF_NS_PATH).map_or(true, |stat| stat.st_ino == INIT_NS_INODE))
}

/// The first ids and counts that a text in the form of subuid(5) gives to one of these names.
pub fn subordinate(text: &str, is_owner: impl Fn(&str) -> bool) -> Vec<(u32, u32)> {
    let range = |line: &str| {
        let [owner, first, count] = line.trim().split(':').collect::<Vec<_>>()[..] else { return None };
        let (first, count): (u32, u32) = (first.parse().ok()?, count.parse().ok()?);
        // A range with the host's root in it would protect nothing.
        (is_owner(owner) && first > 0 && count > 0 && first.checked_add(count).is_some())
            .then_some((first, count))
    };
    text.lines().filter_map(range).collect()
}

/// Maps the ids from 0 upwards to these ranges, one after the other.
pub fn stacked(ranges: impl IntoIterator<Item = (u32, u32)>) -> Vec<IdRange> {
    let next = |inside: &mut u32, (first, count): (u32, u32)| {
        let range = (*inside, first, count);
        *inside = inside.checked_add(count)?;
        Some(range)
    };
    ranges.into_iter().scan(0, next).collect()
}

/// The id maps of a user namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdMap {
    /// Users.
    pub uids: Vec<IdRange>,
    /// Groups.
    pub gids: Vec<IdRange>,
}

fn translate(ranges: impl IntoIterator<Item = IdRange>, id: u32) -> Option<u32> {
    let within = |(from, to, count): IdRange| to.checked_add(id.checked_sub(from).filter(|at| *at < count)?);
    ranges.into_iter().find_map(within)
}

impl IdMap {
    /// The maps of a process; `None` if it is in the caller's own namespace.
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

    /// What a user and a group of the namespace are outside; `None` if it lacks one of them.
    pub fn outside(&self, (uid, gid): (u32, u32)) -> Option<(u32, u32)> {
        Some((translate(self.uids.iter().copied(), uid)?, translate(self.gids.iter().copied(), gid)?))
    }

    /// What the namespace sees of a user and a group from outside.
    pub fn inside(&self, (uid, gid): (u32, u32)) -> (u32, u32) {
        let back = |ranges: &[IdRange], id| {
            let reversed = ranges.iter().map(|&(inside, outside, count)| (outside, inside, count));
            translate(reversed, id).unwrap_or(NOBODY)
        };
        (back(&self.uids, uid), back(&self.gids, gid))
    }

    /// Makes a user namespace with these maps.
    pub fn namespace(&self) -> io::Result<OwnedFd> {
        let errand = UnshareTask::new(None, Namespaces::USER, c"/proc/self/ns/user");
        errand.run(|pid| namespace::write_id_maps(pid, &self.uids, &self.gids))
    }

    /// Runs work in a thread whose new files belong to the namespace's root. It keeps the caller's rights. A mount with
    /// these maps lets nobody else make files.
    pub fn as_root<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        let (uid, gid) = self.outside((0, 0)).ok_or(io::ErrorKind::InvalidInput)?;
        let shifted = || {
            let rights = rustix::thread::capabilities(None)?;
            // SAFETY: both calls take a number, and change only the credentials of this thread, which ends here.
            unsafe {
                libc::syscall(libc::SYS_setfsgid, gid);
                libc::syscall(libc::SYS_setfsuid, uid);
            }
            // The change has cleared the rights over files (capabilities(7)).
            rustix::thread::set_capabilities(None, rights)?;
            Ok(work())
        };
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, shifted)?;
            thread.join().unwrap_or_else(|_| Err(io::Error::other("the thread with shifted ids panicked")))
        })
    }
}

/// Makes a network namespace that belongs to a user namespace, whose root may then configure it.
pub fn new_network(owner: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    UnshareTask::new(Some(owner.as_raw_fd()), Namespaces::NETWORK, c"/proc/self/ns/net").run(|_| Ok(()))
}

/// Creates a copy of the caller's mount namespace that is owned by a new user namespace.
pub(crate) fn new_unprivileged_mount_ns() -> io::Result<OwnedFd> {
    UnshareTask::new(None, Namespaces::USER | Namespaces::MOUNT, c"/proc/self/ns/mnt").run(|_| Ok(()))
}

/// A namespace that a child makes and opens, because no thread may change its user namespace.
struct UnshareTask {
    join: Option<RawFd>,
    make: Namespaces,
    path: &'static CStr,
    /// The descriptor, or the negative number of an error.
    outcome: c_int,
}

impl UnshareTask {
    fn new(join: Option<RawFd>, make: Namespaces, path: &'static CStr) -> Self {
        Self { join, make, path, outcome: -libc::ECHILD }
    }

    /// `then` gets the id of the child, which has ended but still has its user namespace.
    fn run(mut self, then: impl FnOnce(i32) -> io::Result<()>) -> io::Result<OwnedFd> {
        let pid = self.send()?;
        let outcome = match self.outcome {
            error if error < 0 => Err(io::Error::from_raw_os_error(-error)),
            fd => {
                // SAFETY: the child has opened it in our table of descriptors, and has ended.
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

    /// Runs the child to its end. As with posix_spawn(3), nothing of this process is copied.
    fn send(&mut self) -> io::Result<i32> {
        let mut stack = vec![0u128; 4096];
        let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::CLONE_FILES;
        // SAFETY: this thread sleeps until the child has ended, so the errand, the stack and errno are the child's alone. It
        // only makes system calls, and no handler runs on its stack, because all signals are blocked.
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
        // SAFETY: `send` passes its errand, and does not touch it until this has returned. The calls take numbers and a
        // static path. open(2) of the C library would use the sleeping thread's state of cancellation.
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
