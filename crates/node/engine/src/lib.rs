//! Containers, processes, volumes, logs, events and statistics of one node. This crate knows nothing about
//! HTTP or clusters.
//!
//! [`Engine`] is the entry point, and has five parts. Each owns its state and its tasks. Modules import only
//! from modules further down in this table (`cargo xtask check`):
//!
//! | module | what it holds |
//! |---|---|
//! | `engine` | the parts, opened and closed together |
//! | `containers` | the life of containers: each has a record (its specification and state) and, while it runs, a monitor process that the engine can lose and find again |
//! | `processes` | exec; attached clients; logs |
//! | `plugins` | managed plug-ins: their packages and processes |
//! | `volumes` | volumes and their drivers |
//! | `sandboxes` | network namespaces, and the source of attachments to networks of the cluster |
//! | `index`, `links` | all containers by id and name, and their links |
//! | `container`, `run`, `monitor` | one container in memory, its process, the monitor's socket |
//! | `context`, `record`, `claims`, `dirs` | what all parts share: configuration, database, who has which device, folders |
//! | `spec`, `rootfs`, `devices`, `cdi`, `ids`, `apparmor`, `selinux`, `quota`, `log_driver`, `filter`, `signal` | how a specification is applied |
//! | `request`, `view`, `stats`, `events`, `config`, `error` | requests and answers |
//!
//! Tasks: each running container and exec has one that waits for its end, and so has each health check and
//! each pending restart, and each log that goes to a receiver. One compresses logs, one looks for devices, and a thread commits records. All of them end when [`Engine::close`] is called, but the
//! containers keep running.

pub mod apparmor;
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
mod label_guard;
mod links;
mod locks;
mod log_driver;
mod monitor;
mod plugins;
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
pub mod view;
mod volumes;

pub use config::{EngineConfig, RuntimeEntry, RuntimeKind};
pub use containers::image_config::{program, run_config};
pub use containers::merge::is_own_label;
pub use containers::{ArchiveReader, Containers, Transient, TransientRequest, Wait};
pub use engine::Engine;
pub use error::{Error, ErrorKind, Result};
pub use events::Event;
pub use futures_util::future::BoxFuture;
pub use label_guard::{LABEL_SAME, LABEL_SAME_IMAGE};
pub use log_driver::{check_log_defaults, check_log_options, log_drivers};
pub use plugins::{ManagedPlugins, PluginSource};
pub use processes::Processes;
pub use record::Rootfs;
pub use request::*;
pub use sandboxes::{ClusterAttachment, NetworkSource, Sandboxes};
pub use spec::default_security::{has_default_paths, is_default_capability};
pub use stats::Stats;
pub use view::*;
pub use volumes::{
    Contents, DiscoveredVolume, Export, GatherOutcome, OverwritePolicy, Staging, TransferError,
    TransferProgress, VolumeDriver, VolumeGcInfo, Volumes,
};
