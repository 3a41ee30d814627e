//! The node-local container engine: containers, execs, volumes, logs, events and statistics. It is
//! independent of the HTTP API and the cluster.
//!
//! [`Engine`] is the entry point. It is opened from an [`EngineConfig`] and has five components, each owning
//! its state and tasks: [`Containers`], [`Processes`], [`Volumes`], [`ManagedPlugins`] and [`Sandboxes`].
//!
//! # Invariants
//!
//! - Every container has a persistent record of its spec and state.
//! - Every running container has a separate monitor process. Containers keep running when the engine stops,
//!   and [`Engine::open`] reconnects to them.
//! - [`Engine::close`] stops all background work: exit watchers, health checks, pending restarts, log
//!   forwarding and compression, device polling, and the database writer thread.
//!
//! # Modules
//!
//! A module may only import from modules further down this list (enforced by `cargo xtask check`).
//!
//! - `engine`: opens and closes the components
//! - `containers`: container lifecycle
//! - `processes`: exec, attach and logs
//! - `plugins`: managed plugin packages and processes
//! - `volumes`: volumes and volume drivers
//! - `sandboxes`: network namespaces and cluster network attachments
//! - `index`, `links`: container lookup by ID and name, and legacy links
//! - `container`, `run`, `monitor`: in-memory container state, process handles and the monitor client
//! - `context`, `record`, `claims`, `dirs`: shared configuration, database, device claims and directories
//! - `pod`, `spec`, `rootfs`, `devices`, `cdi`, `ids`, `apparmor`, `selinux`, `quota`, `log_driver`,
//!   `filter`, `signal`: interpreting and applying container settings
//! - `request`, `view`, `stats`, `events`, `config`, `error`: public data types
//!
//! # Examples
//!
//! Match an event against `docker events` filters:
//!
//! ```
//! use gantry_engine::{Event, Filters};
//!
//! let filters = Filters::from([("container".to_owned(), vec!["web".to_owned()])]);
//! let event = Event::local("container", "start", "4f66ad9a0b2e").with("name", "web");
//!
//! assert!(event.matches(&filters));
//! assert!(!Event::local("volume", "create", "web").matches(&filters));
//! ```

pub mod apparmor;
mod cadvisor;
mod cdi;
mod claims;
pub mod config;
mod container;
mod containers;
mod context;
mod devices;
mod dirs;
mod engine;
pub mod error;
pub mod events;
pub mod filter;
pub mod ids;
mod index;
mod links;
mod locks;
mod log_driver;
mod monitor;
mod plugins;
pub mod pod;
pub mod port_forward;
mod processes;
mod quota;
mod record;
pub mod request;
mod rootfs;
mod run;
mod sandboxes;
pub mod selinux;
mod signal;
mod spec;
mod start_limiter;
pub mod stats;
mod teams;
pub mod view;
mod volumes;

pub use config::{EngineConfig, RuntimeEntry, RuntimeKind};
pub use containers::image_config::{program, run_config};
pub use containers::{ArchiveReader, Containers, Paused, Transient, TransientRequest, Wait};
pub use dirs::tree_size;
pub use engine::{Engine, Pods};
pub use error::{Error, ErrorKind, Result};
pub use events::Event;
pub use futures_util::future::BoxFuture;
pub use log_driver::{check_log_defaults, check_log_options, log_drivers};
pub use plugins::{ManagedPlugins, PluginSource};
pub use processes::{FoundLine, LogPattern, LogSearch, Processes, RetainedLog, SearchStep};
pub use record::Rootfs;
pub use request::is_own_label;
pub use request::*;
pub use sandboxes::{ClusterAttachment, NetworkSource, Sandboxes};
pub use spec::default_security::{has_default_paths, is_default_capability};
pub use stats::{NetworkStats, Stats};
pub use teams::TeamPolicy;
pub use view::*;
pub use volumes::{
    BackupRoot, Contents, DiscoveredVolume, Export, GatherOutcome, Replacement, Snapshot, Staging,
    StandbyTransfer, TransferError, TransferProgress, VolumeCopy, VolumeDriver, VolumeGcInfo, Volumes,
};
