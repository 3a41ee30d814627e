//! The rights of the runtime's caller on this host.

use std::sync::OnceLock;

/// By whom the runtime was called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Privilege {
    /// Root of the host.
    Root,
    /// Root of a user namespace, as in a container, or under an engine of an ordinary user.
    NamespaceRoot,
    /// An ordinary user.
    User,
}

/// Inode number of the host's own user namespace (PROC_USER_INIT_INO of linux/proc_ns.h).
const HOST_USER_NAMESPACE: u64 = 0xEFFF_FFFD;

impl Privilege {
    /// The namespace at the start of this process. Later changes do not affect the answer.
    pub fn current() -> Privilege {
        static CURRENT: OnceLock<Privilege> = OnceLock::new();
        *CURRENT.get_or_init(|| {
            if !rustix::process::geteuid().is_root() {
                return Privilege::User;
            }
            match rustix::fs::stat("/proc/self/ns/user") {
                Ok(stat) if stat.st_ino != HOST_USER_NAMESPACE => Privilege::NamespaceRoot,
                // A kernel without user namespaces has no other root.
                _ => Privilege::Root,
            }
        })
    }
}
