//! The OCI runtime and the monitor as a library. The engine shares their types, and tests reach their parts.
//!
//! One thread, no async runtime. A command reads a bundle and decides everything ([`plan`]). It clones the
//! container's first process ([`launch`]), which carries out the plan ([`init`]) and reports the outcome over
//! a socket ([`channel`]). The [`monitor`] does the same, and stays.
//!
//! | module | what it is |
//! |---|---|
//! | [`oci`] | `config.json` and the other documents of the OCI runtime specification; Docker's defaults |
//! | [`monitor`] | what stays with a container: its contract with the engine, stdio, log, attach, other runtimes |
//! | [`plan`], [`limits`], [`filter`], [`mount_options`] | decisions: from the specification to what the kernel wants |
//! | [`launch`], [`init`], [`channel`], [`hooks`] | making a container: the runtime's side, the first process, what they say |
//! | [`stage`], [`idmap`] | namespaces that the first process cannot be cloned into; id maps of user namespaces |
//! | [`priority`] | resource limits, scheduling, I/O priority and CPU affinity of a process |
//! | [`network_devices`] | network devices that move into a container |
//! | [`privilege`], [`rootless`] | what the caller may do; the cgroup of an ordinary user's container |
//! | [`exec`], [`program`] | a further process in a container; finding the program |
//! | [`state`], [`start_socket`] | what is remembered between two commands; how `start` reaches the first process |
//! | [`commands`], [`foreground`] | the command line of runc |
//! | [`pid1`] | the small first process for programs that do not reap |
//! | [`seccomp_agent`] | who decides the system calls that a filter asks about |
//! | [`inherited_fds`], [`notify`], [`log`] | descriptors beyond the standard ones; readiness passed on; the runtime's own words |
//! | [`null`] | the null device as containers may have it |
//! | [`protect`] | keeping the runtime's own file from being overwritten |
//! | [`error`], [`clock`] | chains of sentences and exit codes; the time of day |
//!
//! Invariants: nothing here is `unsafe` (that is in `gantry-linux`). A path under a container's root is
//! resolved with openat2 beneath the root's descriptor, and after that only the descriptor is used. If
//! anything fails before the start, nothing is left behind.

mod atomic_file;
pub mod channel;
pub mod clock;
pub mod commands;
pub mod criu;
pub mod error;
pub mod exec;
pub mod filter;
pub mod foreground;
pub mod hooks;
pub mod idmap;
pub mod inherited_fds;
pub mod init;
pub mod launch;
pub mod limits;
pub mod log;
pub mod monitor;
pub mod mount_options;
pub mod network_devices;
pub mod notify;
pub mod null;
pub mod oci;
pub mod pid1;
pub mod plan;
pub mod priority;
pub mod privilege;
pub mod program;
pub mod protect;
pub mod resctrl;
pub mod rootless;
pub mod seccomp_agent;
pub mod stage;
pub mod start_socket;
pub mod state;
pub mod systemd;
