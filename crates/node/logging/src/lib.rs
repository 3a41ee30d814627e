//! Log drivers that send the output of containers to receivers: journald, syslog, fluentd, gelf, splunk, and plug-ins.
//!
//! ```text
//! container ─► monitor ─► queue on the disk ─► forwarder in the daemon ─► receiver
//!                └─► the file that `docker logs` reads
//! ```
//!
//! The queue (`gantry_runtime::monitor::queue`) is the only buffer. Its folder says where its lines go, so it needs neither
//! the container nor the daemon that began it.
//!
//! | module | what it holds |
//! |---|---|
//! | `forwarders` | all queues of a node, each with one task |
//! | `forwarder` | that task: woken by the queue's bell or by the end of a run; reads, sends, moves the cursor |
//! | `stalls` | the containers whose lines wait, and why |
//! | `queue` | the reading end of a queue, and its cursor |
//! | `settings` | selects the driver by name, and parses the options that all drivers share |
//! | `driver` | the input and output types of a driver |
//! | `syslog`, `journald`, `fluentd`, `gelf`, `splunk`, `plugin` | the options and the format of each |
//! | `plugin::reader` | the lines that a plug-in gives back, for a container without a cache |
//! | `route`, `link` | how a batch gets to a receiver, and when it counts as delivered |
//! | `msgpack` | encoding helpers for fluentd's protocol |
//! | `line`, `origin`, `options`, `error` | the nouns |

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
