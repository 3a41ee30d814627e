//! Gantry's OCI runtime and container monitor. The `gantry-runtime` binary has a runc-compatible CLI, and the
//! engine uses this library for the OCI types and the monitor protocol.
//!
//! The runtime is single-threaded and synchronous. To create a container, it validates an [`oci::Spec`] and
//! resolves it into a [`plan::Plan`]. It then clones the init process ([`launch`]), which executes the plan
//! ([`init`]) and reports back over a socket ([`channel`]). The [`monitor`] does the same and then supervises
//! the container until it exits.
//!
//! # Modules
//!
//! - [`oci`]: OCI runtime spec types and Docker's defaults.
//! - [`monitor`]: the engine protocol, stdio, logging, attach and external runtimes.
//! - [`commands`], [`foreground`]: the CLI and foreground mode.
//! - [`plan`], [`limits`], [`filter`], [`mount_options`]: translation of the spec to kernel settings.
//! - [`launch`], [`init`], [`channel`], [`hooks`]: container creation.
//! - [`stage`], [`idmap`]: namespace setup before the clone, and ID mappings.
//! - [`exec`], [`program`]: additional processes and executable lookup.
//! - [`state`], [`start_socket`]: state and signaling between CLI invocations.
//! - [`priority`], [`resctrl`]: rlimits, scheduling, CPU affinity and Intel RDT.
//! - [`privilege`], [`rootless`], [`systemd`]: privilege detection, rootless and systemd cgroups.
//! - [`criu`]: checkpoint and restore.
//! - [`network_devices`]: host interfaces moved into a container.
//! - [`seccomp_agent`]: seccomp user notifications.
//! - [`inherited_fds`], [`notify`]: socket activation and readiness forwarding.
//! - [`null`], [`protect`]: protection of the host's `/dev/null` and the runtime binary.
//! - [`pid1`]: a minimal init that reaps zombies.
//! - [`error`], [`log`], [`clock`]: errors, logging and timestamps.
//!
//! # Invariants
//!
//! - This crate contains no `unsafe` code. Raw system calls live in `gantry-linux`.
//! - Paths in a rootfs are resolved with openat2(2) and then accessed only by file descriptor.
//! - A failure before the container starts is rolled back completely.
//!
//! # Examples
//!
//! ```
//! use gantry_runtime::{limits, oci};
//!
//! let resources: oci::Resources = oci::parse(br#"{"pids": {"limit": 64}}"#)?;
//! let limits = limits::for_new(Some(&resources))?;
//! assert_eq!(limits.pids, Some(64));
//! // Device access is denied by default.
//! assert!(!limits.devices[0].allow);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod atomic_file;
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
