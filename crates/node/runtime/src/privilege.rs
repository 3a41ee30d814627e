//! Detects the privilege level that the runtime was started with.

use std::sync::OnceLock;

/// The privilege level of the runtime's caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Privilege {
    /// Root in the host's user namespace.
    Root,
    /// Root in another user namespace, such as inside a container or under a rootless engine.
    NamespaceRoot,
    /// An unprivileged user.
    User,
}

/// Inode number of the initial user namespace (`PROC_USER_INIT_INO` in linux/proc_ns.h).
const HOST_USER_NAMESPACE: u64 = 0xEFFF_FFFD;

impl Privilege {
    /// Returns this process's privilege level. The result is cached on first use, so later user or namespace
    /// changes do not affect it.
    pub fn current() -> Privilege {
        static CURRENT: OnceLock<Privilege> = OnceLock::new();
        *CURRENT.get_or_init(|| {
            if !rustix::process::geteuid().is_root() {
                return Privilege::User;
            }
            match rustix::fs::stat("/proc/self/ns/user") {
                Ok(stat) if stat.st_ino != HOST_USER_NAMESPACE => Privilege::NamespaceRoot,
                // On a kernel without user namespaces, root is always host root.
                _ => Privilege::Root,
            }
        })
    }
}
