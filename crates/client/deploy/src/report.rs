//! The progress display of long operations: one status line for each service, node or image.

use crate::client::Watch;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::event::Event;
use gantry_endpoints::resources::InspectOperation;
use gantry_model::operation_status::{OperationState, OperationStatus, OperationType};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long the managers may be unavailable. The one that the client talks to may be rebooting.
const MAX_OUTAGE: Duration = Duration::from_secs(600);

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

    /// Reports what has changed in an operation. The caller reports how it has ended.
    pub fn show(
        &mut self,
        OperationStatus { r#type, name, state, message, progress, steps }: &OperationStatus,
    ) {
        let name = &if r#type.is_singleton() { r#type.to_string() } else { format!("{type} {name}") };
        steps.iter().for_each(|step| self.say(&step.name, &step.message, step.is_done));
        if !state.has_ended() && !message.is_empty() {
            self.say(name, message, false);
            if let Some(progress) = progress.filter(|_| !self.context.is_quiet) {
                self.context.frontend.show(Event::Progress { name, progress });
            }
        } else if self.messages.contains_key(name) {
            self.say(name, state.as_str(), state.has_ended());
        }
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

/// Shows the progress of an operation until `is_last` accepts its state, and returns that status.
pub async fn follow(
    r#type: OperationType,
    name: &str,
    is_last: fn(OperationState) -> bool,
    context: &Context,
) -> Result<OperationStatus> {
    let request = InspectOperation { operation_type: r#type.to_string(), name: name.to_owned() };
    let (mut watch, mut report) =
        (Watch::new(&context.client, request.into(), MAX_OUTAGE), Report::new(context));
    let last = watch.find(|status: OperationStatus| {
        report.show(&status);
        is_last(status.state).then_some(status)
    });
    last.await.map_err(|error| match error.is_not_found() && !error.is_unknown_endpoint() {
        true => Error::Stream(format!("{type} {name} was canceled, or its object was removed")),
        false => error,
    })
}
