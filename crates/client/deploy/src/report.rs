//! The status lines of a deployment: one for each service, node or image.

use crate::context::Context;
use crate::event::Event;
use std::collections::BTreeMap;

/// Reports changed statuses, and ends them when it is dropped.
pub struct Report {
    context: Context,
    messages: BTreeMap<String, String>,
}

impl Report {
    /// Creates a report, which is silent if the context is quiet.
    pub fn new(context: &Context) -> Self {
        Self { context: context.clone(), messages: BTreeMap::new() }
    }

    /// Reports the status of `name`, unless it is unchanged.
    pub fn say(&mut self, name: &str, status: &str, is_done: bool) {
        // The status may include multi-line process output.
        let message =
            Vec::from_iter(status.split(char::is_control).filter(|part| !part.is_empty())).join(" ");
        if !self.context.is_quiet && self.messages.get(name) != Some(&message) {
            self.context.frontend.show(Event::Status { name, message: &message, is_done });
            self.messages.insert(name.to_owned(), message);
        }
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        self.context.frontend.show(Event::End);
    }
}
