//! The kernel without policy: safe wrappers of system calls and of the kernel's files, and owned types that
//! undo their effect when dropped.
//!
//! This is the only crate with `unsafe`.

mod bpf;
pub mod capability;
pub mod cgroup;
pub mod clock;
pub mod conntrack;
pub mod datagram;
pub mod dbus;
pub mod entry;
pub mod executable;
pub mod file;
pub mod file_lock;
pub mod host;
pub mod keyring;
pub mod mount;
pub mod namespace;
pub mod netlink;
pub mod netns;
pub mod nfqueue;
pub mod nft;
pub mod process;
pub mod pseudo_file;
pub mod quota;
pub mod rlimit;
pub mod root;
pub mod scheduling;
pub mod seccomp;
pub mod signal;
pub mod socket;
pub mod sysctl;
pub mod terminal;
pub mod trace;
pub mod user;
pub mod userns;
