//! Safe, policy-free wrappers for Linux system calls and kernel interfaces.
//!
//! This is the only crate that contains `unsafe` code. Types that own a kernel resource release it when
//! dropped. Most functions return the kernel's `errno` as a [`std::io::Error`].
//!
//! - Processes: [`process`], [`entry`], [`executable`], [`signal`], [`terminal`], [`trace`]
//! - Isolation: [`namespace`], [`userns`], [`user`], [`capability`], [`seccomp`], [`keyring`]
//! - Resource control: [`cgroup`], [`rlimit`], [`scheduling`], [`quota`]
//! - Filesystems: [`mount`], [`root`], [`mod@file`], [`file_lock`], [`pseudo_file`]
//! - Networking: [`netns`], [`netlink`], [`nft`], [`nfqueue`], [`conntrack`], [`socket`], [`datagram`]
//! - Host: [`host`], [`clock`], [`sysctl`], [`dbus`]
//!
//! # Examples
//!
//! ```
//! use gantry_linux::capability::{CapSet, Capability};
//!
//! let names = ["CAP_CHOWN", "CAP_KILL"];
//! let set: CapSet = names.into_iter().filter_map(Capability::from_name).collect();
//! assert_eq!(set.bits(), 0x21);
//! assert!(!set.contains(Capability::SYS_ADMIN));
//! ```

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
pub mod file_system;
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
