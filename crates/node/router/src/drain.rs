//! Connection draining: counts the requests that a local task must finish before it gets its stop signal.
//!
//! Every request passes through the proxy on the task's own node, so no other node has to be asked. Requests
//! from other nodes are only visible as relayed connections. Counting those is enough, because a proxy closes
//! its idle connections to a task that has left the routing table.
//!
//! Upgraded connections such as WebSockets do not count. They stay open until the application closes them,
//! which it only does after the stop signal.

use crate::backend::Load;
use crate::table::Table;
use gantry_model::id::TaskId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// The counters of local tasks, including tasks that have left the routing table. A task that leaves and
/// returns has several counters.
#[derive(Debug, Default)]
pub struct OpenRequests(Mutex<HashMap<TaskId, Vec<Weak<Load>>>>);

impl OpenRequests {
    /// Registers the local tasks of a new table, and forgets counters that nothing uses anymore.
    pub fn track(&self, table: &Table) {
        let mut tasks = self.0.lock();
        tasks.retain(|_, loads| {
            loads.retain(|load| load.strong_count() > 0);
            !loads.is_empty()
        });
        for task in table.services.values().flat_map(|service| service.local_tasks()) {
            let (loads, load) = (tasks.entry(task.id().clone()).or_default(), Arc::downgrade(&task.load));
            if !loads.iter().any(|known| known.ptr_eq(&load)) {
                loads.push(load);
            }
        }
    }

    /// Returns the number of a task's open requests.
    pub fn count(&self, task: &TaskId) -> u64 {
        let tasks = self.0.lock();
        tasks.get(task).into_iter().flatten().filter_map(Weak::upgrade).map(|load| load.open_requests()).sum()
    }
}
