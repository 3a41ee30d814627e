//! Exec instances and container I/O: attaching and reading logs.

mod attach;
mod exec;
mod forwarding;
mod logs;
mod service_logs;

pub use logs::retention::RetainedLog;
pub use logs::search::{FoundLine, LogPattern, LogSearch};
pub use service_logs::SearchStep;

use crate::context::Context;
use crate::index::{ContainerIndex, Scope};
use exec::Exec;
use gantry_logging::Forwarders;
use gantry_model::id::ExecId;
use logs::retention::Retention;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// Handle for exec, attach and log operations. Cheap to clone.
#[derive(Clone)]
pub struct Processes {
    context: Arc<Context>,
    index: Arc<ContainerIndex>,
    execs: Arc<Mutex<HashMap<ExecId, Arc<Exec>>>>,
    /// The logs of removed containers.
    retention: Arc<Retention>,
    /// Forwards logs to external destinations.
    pub(crate) forwarders: Forwarders,
}

impl std::fmt::Debug for Processes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Processes").finish_non_exhaustive()
    }
}

impl Processes {
    pub(crate) fn new(context: Arc<Context>, index: Arc<ContainerIndex>) -> Self {
        let forwarders = forwarding::forwarders(&context);
        let retention = Arc::new(Retention::new(&context.config));
        Self { context, index, execs: Arc::default(), retention, forwarders }
    }

    /// Returns a handle that sees only the containers in `scope`.
    pub(crate) fn scoped(&self, scope: Scope) -> Self {
        Self { index: Arc::new(self.index.scoped(scope)), ..self.clone() }
    }

    pub(crate) fn index(&self) -> Arc<ContainerIndex> {
        Arc::clone(&self.index)
    }

    /// Starts the task that compresses rotated logs and expires retained ones.
    pub(crate) fn compress_logs(&self) {
        let Self { context, index, retention, .. } = self.clone();
        gantry_task::spawn(logs::compression::run(context, index, retention));
    }
}
