//! Thread capabilities (capabilities(7)): names, sets, and the system calls that apply them.

use std::{fmt, io};

/// Capability names, indexed by number as in linux/capability.h.
const NAMES: [&str; 41] = [
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_DAC_READ_SEARCH",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_SETGID",
    "CAP_SETUID",
    "CAP_SETPCAP",
    "CAP_LINUX_IMMUTABLE",
    "CAP_NET_BIND_SERVICE",
    "CAP_NET_BROADCAST",
    "CAP_NET_ADMIN",
    "CAP_NET_RAW",
    "CAP_IPC_LOCK",
    "CAP_IPC_OWNER",
    "CAP_SYS_MODULE",
    "CAP_SYS_RAWIO",
    "CAP_SYS_CHROOT",
    "CAP_SYS_PTRACE",
    "CAP_SYS_PACCT",
    "CAP_SYS_ADMIN",
    "CAP_SYS_BOOT",
    "CAP_SYS_NICE",
    "CAP_SYS_RESOURCE",
    "CAP_SYS_TIME",
    "CAP_SYS_TTY_CONFIG",
    "CAP_MKNOD",
    "CAP_LEASE",
    "CAP_AUDIT_WRITE",
    "CAP_AUDIT_CONTROL",
    "CAP_SETFCAP",
    "CAP_MAC_OVERRIDE",
    "CAP_MAC_ADMIN",
    "CAP_SYSLOG",
    "CAP_WAKE_ALARM",
    "CAP_BLOCK_SUSPEND",
    "CAP_AUDIT_READ",
    "CAP_PERFMON",
    "CAP_BPF",
    "CAP_CHECKPOINT_RESTORE",
];

/// A Linux capability.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Capability(u8);

impl Capability {
    /// `CAP_SYS_ADMIN`, which allows mounting and many other administrative operations.
    pub const SYS_ADMIN: Capability = Capability(21);

    /// Looks up a capability by its case-insensitive name, including the `CAP_` prefix.
    pub fn from_name(name: &str) -> Option<Capability> {
        let index = NAMES.iter().position(|known| known.eq_ignore_ascii_case(name))?;
        u8::try_from(index).ok().map(Capability)
    }

    /// Returns the name, including the `CAP_` prefix.
    pub fn name(self) -> &'static str {
        NAMES[usize::from(self.0)]
    }
}

impl fmt::Display for Capability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A set of capabilities.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct CapSet(u64);

impl CapSet {
    /// The empty set.
    pub const EMPTY: CapSet = CapSet(0);

    /// Returns all capabilities known to both the running kernel and this crate.
    pub fn all() -> CapSet {
        let last = crate::pseudo_file::read_to_string("/proc/sys/kernel/cap_last_cap")
            .ok()
            .and_then(|text| text.trim().parse::<usize>().ok())
            .unwrap_or(NAMES.len() - 1)
            .min(NAMES.len() - 1);
        CapSet((1_u64 << (last + 1)) - 1)
    }

    /// Returns the calling thread's permitted set.
    pub fn permitted() -> CapSet {
        let permitted = rustix::thread::capabilities(None).map(|sets| sets.permitted.bits());
        permitted.map_or(CapSet::EMPTY, |bits| CapSet(bits & CapSet::all().0))
    }

    /// Adds a capability.
    pub fn insert(&mut self, capability: Capability) {
        self.0 |= 1 << capability.0;
    }

    /// Returns whether the set contains `capability`.
    pub fn contains(self, capability: Capability) -> bool {
        self.0 & (1 << capability.0) != 0
    }

    /// Returns the capabilities that are in both sets.
    #[must_use]
    pub fn intersection(self, other: CapSet) -> CapSet {
        CapSet(self.0 & other.0)
    }

    /// Returns the capabilities that are in either set.
    #[must_use]
    pub fn union(self, other: CapSet) -> CapSet {
        CapSet(self.0 | other.0)
    }

    /// Iterates over the capabilities in numerical order.
    pub fn iter(self) -> impl Iterator<Item = Capability> {
        (0..NAMES.len())
            .filter(move |n| self.0 & (1 << n) != 0)
            .filter_map(|n| u8::try_from(n).ok())
            .map(Capability)
    }

    /// Returns the bit mask, as shown in `/proc/PID/status`.
    pub fn bits(self) -> u64 {
        self.0
    }
}

impl FromIterator<Capability> for CapSet {
    fn from_iter<I: IntoIterator<Item = Capability>>(iter: I) -> CapSet {
        let mut set = CapSet::EMPTY;
        for capability in iter {
            set.insert(capability);
        }
        set
    }
}

impl fmt::Debug for CapSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter().map(Capability::name)).finish()
    }
}

/// Drops all capabilities except `keep` from the calling thread's bounding set.
///
/// # Errors
///
/// Fails with `EPERM` without `CAP_SETPCAP`.
pub fn limit_bounding(keep: CapSet) -> io::Result<()> {
    for number in 0..64_u8 {
        if keep.0 & (1_u64 << number) != 0 {
            continue;
        }
        // SAFETY: `PR_CAPBSET_DROP` takes only integer arguments.
        let result = unsafe { libc::prctl(libc::PR_CAPBSET_DROP, libc::c_ulong::from(number), 0, 0, 0) };
        if result != 0 {
            let error = io::Error::last_os_error();
            // `EINVAL` means that `number` is past the kernel's last capability.
            return if error.raw_os_error() == Some(libc::EINVAL) { Ok(()) } else { Err(error) };
        }
    }
    Ok(())
}

/// Sets the effective, permitted and inheritable capabilities of the calling thread (capset(2)).
///
/// # Errors
///
/// Fails with `EPERM` if the thread is not allowed to acquire one of the capabilities, or if `effective` is
/// not a subset of `permitted`.
pub fn set(effective: CapSet, permitted: CapSet, inheritable: CapSet) -> io::Result<()> {
    #[repr(C)]
    struct Header {
        version: u32,
        pid: libc::c_int,
    }
    #[repr(C)]
    struct Data {
        effective: u32,
        permitted: u32,
        inheritable: u32,
    }
    // _LINUX_CAPABILITY_VERSION_3 from linux/capability.h uses two words per set.
    let header = Header { version: 0x2008_0522, pid: 0 };
    let word = |set: CapSet, shift: u32| ((set.0 >> shift) & 0xffff_ffff) as u32;
    let data = [0, 32].map(|shift| Data {
        effective: word(effective, shift),
        permitted: word(permitted, shift),
        inheritable: word(inheritable, shift),
    });
    // SAFETY: `header` and `data` outlive the call and have the version 3 layout.
    let result = unsafe { libc::syscall(libc::SYS_capset, &raw const header, data.as_ptr()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Replaces the calling thread's ambient set with `wanted`.
///
/// # Errors
///
/// Fails with `EPERM` if a capability is not both permitted and inheritable.
pub fn set_ambient(wanted: CapSet) -> io::Result<()> {
    // SAFETY: `PR_CAP_AMBIENT` takes only integer arguments.
    let result = unsafe { libc::prctl(libc::PR_CAP_AMBIENT, libc::PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0) };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    for capability in wanted.iter() {
        // SAFETY: as above.
        let result = unsafe {
            libc::prctl(
                libc::PR_CAP_AMBIENT,
                libc::PR_CAP_AMBIENT_RAISE,
                libc::c_ulong::from(capability.0),
                0,
                0,
            )
        };
        if result != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Sets whether permitted capabilities are kept when switching to a non-root UID (`PR_SET_KEEPCAPS`).
///
/// # Errors
///
/// Fails with `EPERM` if `SECBIT_KEEP_CAPS_LOCKED` is set.
pub fn keep_through_setuid(keep: bool) -> io::Result<()> {
    // SAFETY: `PR_SET_KEEPCAPS` takes only integer arguments.
    let result = unsafe { libc::prctl(libc::PR_SET_KEEPCAPS, libc::c_ulong::from(keep), 0, 0, 0) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_agree_with_the_kernel_header() {
        assert_eq!(Capability::from_name("CAP_SYS_ADMIN"), Some(Capability(21)));
        assert_eq!(Capability::from_name("cap_checkpoint_restore"), Some(Capability(40)));
        assert_eq!(Capability::from_name("SYS_ADMIN"), None);
    }

    #[test]
    fn sets_list_their_members() {
        let set: CapSet =
            ["CAP_CHOWN", "CAP_KILL"].iter().filter_map(|name| Capability::from_name(name)).collect();
        assert_eq!(set.bits(), 0b10_0001);
        assert_eq!(format!("{set:?}"), "{\"CAP_CHOWN\", \"CAP_KILL\"}");
    }
}
