//! The events with which operations report their progress.

use crate::build_progress::BuildProgress;
use crate::error::Error;
use futures_util::future::BoxFuture;
use gantry_api::progress::JsonMessage;

/// Shows events to the user, for example on a terminal or in the dashboard.
pub trait Frontend: Send + Sync {
    /// Shows one event.
    fn show(&self, event: Event<'_>);

    /// Completes when the user cancels the operation, with the error that ends it.
    fn interrupted(&self) -> BoxFuture<'static, Error> {
        Box::pin(std::future::pending())
    }
}

/// Something that an operation reports. Text has no final line feed.
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum Event<'a> {
    /// A line of the result, such as a planned change or a generated password.
    Output(&'a str),
    /// A message about the operation's course.
    Notice(&'a str),
    /// A problem that does not end the operation.
    Warning(&'a str),
    /// The new state of the service, node or image `name`, as one line.
    Status { name: &'a str, message: &'a str, is_done: bool },
    /// How far the operation `name` has come. It follows a `Status`, and is only drawn on a terminal.
    Progress { name: &'a str, progress: gantry_model::operation_status::OperationProgress },
    /// A change to an object. `kind` is `Service`, `Network`, `Volume` or `Image`. Unlike the other events,
    /// it is meant for programs.
    Operation { operation: Operation, status: Status, kind: &'a str, name: &'a str },
    /// A progress message of the Engine API about the pull of `image`.
    Pull { image: &'a str, update: &'a JsonMessage, is_quiet: bool },
    /// The preceding `Status` or `Pull` events get no more updates.
    End,
    /// The progress of a build.
    Build(BuildProgress<'a>),
}

/// An operation on a service, network, volume or image.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs)]
pub enum Operation {
    Create,
    Recreate,
    Start,
    Restart,
    Stop,
    Remove,
    Pull,
    Build,
}

/// The progress of an operation.
#[derive(Debug, Clone, Copy)]
pub enum Status {
    /// The operation would start if this were not a dry run.
    Planned,
    /// The operation has started.
    Working,
    /// The operation has succeeded.
    Done,
}
