//! Session keyrings (session-keyring(7)). A container gets its own keyring so that it cannot access the keys
//! of the user who started it.

use std::{ffi::CStr, io};

/// Commands from linux/keyctl.h.
const JOIN_SESSION_KEYRING: libc::c_int = 1;
const SETPERM: libc::c_int = 5;

/// Permissions of a new session keyring (linux/key.h). A process that possesses the keyring has all
/// permissions. The user who owns the keyring has view, read and link permissions.
const DEFAULT_PERMISSIONS: u32 = 0x3f13_0000;

/// The users who have search permission on a keyring. Processes that are started in the container later need
/// this permission to join the keyring by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchableBy {
    /// Only the same user.
    User,
    /// All users. Needed with a user namespace, because a process that joins the running container starts as
    /// a different user.
    Others,
}

/// Joins the session keyring `name`, creating it if necessary. Does nothing if the kernel lacks keyring
/// support.
///
/// # Errors
///
/// Fails if the keyring cannot be joined, for example because the key quota is exceeded, or its permissions
/// cannot be set.
pub fn join_session(name: &CStr, finder: SearchableBy) -> io::Result<()> {
    // SAFETY: `name` is NUL-terminated and outlives the call; the other arguments are integers.
    let key = unsafe { libc::syscall(libc::SYS_keyctl, JOIN_SESSION_KEYRING, name.as_ptr()) };
    if key < 0 {
        let error = io::Error::last_os_error();
        return if error.raw_os_error() == Some(libc::ENOSYS) { Ok(()) } else { Err(error) };
    }
    // KEY_USR_SEARCH and KEY_OTH_SEARCH.
    let search = if finder == SearchableBy::User { 0x0008_0000 } else { 0x0000_0008 };
    // SAFETY: `KEYCTL_SETPERM` takes only integer arguments.
    let result = unsafe { libc::syscall(libc::SYS_keyctl, SETPERM, key, DEFAULT_PERMISSIONS | search) };
    match (result, io::Error::last_os_error()) {
        (0, _) => Ok(()),
        // Another process in the container already created the keyring with the same permissions.
        (_, error) if error.raw_os_error() == Some(libc::EACCES) => Ok(()),
        (_, error) => Err(error),
    }
}
