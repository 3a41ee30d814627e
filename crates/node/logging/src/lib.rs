//! Log drivers that forward container output to a *receiver*: journald, syslog, Fluentd, GELF, Splunk or a
//! logging plugin.
//!
//! ```text
//! container ─► monitor ─► on-disk queue ─► forwarder in the daemon ─► receiver
//!                └─► local file for `docker logs`
//! ```
//!
//! [`Forwarders`] runs one task per queue, [`Origin`] describes a container and its log options, [`check`]
//! validates options, and [`Store`] reads logs back from a plugin.
//!
//! # Invariants
//!
//! - The queue (`gantry_runtime::monitor::queue`) is the only buffer. Its directory also stores the
//!   destination, so delivery continues after container removal or a daemon restart.
//! - The cursor advances only after delivery, so a daemon crash may repeat a batch but never skips one.
//!
//! # Modules
//!
//! | Module | Responsibility |
//! |---|---|
//! | `forwarders` | Lifecycle of the node's queues |
//! | `forwarder` | Per-queue task that reads, sends and advances the cursor |
//! | `stalls` | Current delivery failures by container |
//! | `queue` | Queue reader and cursor |
//! | `settings` | Driver selection and common options |
//! | `driver` | Types shared by all drivers |
//! | `syslog`, `journald`, `fluentd`, `gelf`, `splunk`, `plugin` | Driver options and message formats |
//! | `plugin::reader` | Reading logs from a plugin when there is no local cache |
//! | `route`, `link` | Transports and delivery confirmation |
//! | `msgpack` | MessagePack helpers for Fluentd |
//! | `line`, `origin`, `options`, `error` | Basic data types |
//!
//! # Examples
//!
//! ```
//! use gantry_logging::{Error, check};
//! use std::collections::BTreeMap;
//!
//! let mut options = BTreeMap::new();
//! assert!(matches!(check("gelf", &options), Err(Error::Missing("gelf-address"))));
//!
//! options.insert("gelf-address".to_owned(), "udp://logs.example.com:12201".to_owned());
//! assert!(check("gelf", &options).is_ok());
//! ```

mod driver;
mod error;
mod fluentd;
mod forwarder;
mod forwarders;
mod gelf;
mod journald;
mod line;
mod link;
mod msgpack;
mod options;
mod origin;
mod plugin;
mod queue;
mod route;
mod settings;
mod splunk;
mod stalls;
mod syslog;

pub use driver::NAMES;
pub use error::Error;
pub use forwarder::{Listener, Report};
pub use forwarders::Forwarders;
pub use origin::Origin;
pub use plugin::{Entries, Selection, Store, StoredLine};
pub use settings::check;
