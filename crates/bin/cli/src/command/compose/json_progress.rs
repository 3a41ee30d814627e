//! `--progress json`: progress events, messages and errors on standard error, one JSON object per line.
//!
//! The format is Docker Compose's. Ansible reports a change whenever it sees the start of an operation, so
//! events must be printed only for objects that really change.

use crate::client::frames::Documents;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::progress::error_of;
use gantry_resources::application::api::{DeployResponse, ObjectName, ServiceChange};
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering};

/// A global because it describes the process's standard error.
static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Switches standard error to JSON for the rest of the process.
pub fn enable() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

/// Returns whether `--progress json` is set.
pub fn is_enabled() -> bool {
    IS_ENABLED.load(Ordering::Relaxed)
}

/// Prints a line of text, as a log entry if JSON is enabled.
pub fn message(text: &str) {
    if is_enabled() {
        let (level, text) = text.strip_prefix("WARNING: ").map_or(("info", text), |text| ("warning", text));
        eprintln!("{}", json!({"level": level, "msg": text}));
    } else {
        eprintln!("{text}");
    }
}

/// Prints the error that ended the command if JSON is enabled. Returns whether it was printed.
pub fn report_error(error: &Error) -> bool {
    let is_printed = is_enabled() && !matches!(error, Error::Exit(_));
    if is_printed {
        let text = error.hint().into_iter().fold(error.sentence(), |text, hint| format!("{text}: {hint}"));
        eprintln!("{}", json!({"error": true, "message": text}));
    }
    is_printed
}

/// An operation on a service, network, volume or image.
#[derive(Debug, Clone, Copy)]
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
    Working,
    Done,
}

impl Operation {
    /// Prints an event if JSON is enabled. `kind` is `Service`, `Network`, `Volume` or `Image`.
    pub fn report(self, status: Status, kind: &str, name: &str) {
        if !is_enabled() {
            return;
        }
        let (working, done) = match self {
            Self::Create => ("Creating", "Created"),
            Self::Recreate => ("Recreate", "Recreated"),
            Self::Start => ("Starting", "Started"),
            Self::Restart => ("Restarting", "Restarted"),
            Self::Stop => ("Stopping", "Stopped"),
            Self::Remove => ("Removing", "Removed"),
            Self::Pull => ("Pulling", "Pulled"),
            Self::Build => ("Building", "Built"),
        };
        let id = format!("{kind} {name}");
        let event = match status {
            Status::Planned => json!({"dry-run": true, "id": id, "status": "Working", "text": working}),
            Status::Working => json!({"id": id, "status": "Working", "text": working}),
            Status::Done => json!({"id": id, "status": "Done", "text": done}),
        };
        eprintln!("{event}");
    }

    /// Prints both events of an operation that is only known to change something once it has succeeded.
    pub fn report_completed(self, kind: &str, name: &str) {
        self.report(Status::Working, kind, name);
        self.report(Status::Done, kind, name);
    }

    /// Prints both events for a network or volume. Docker Compose has none for secrets and configs.
    pub fn report_object(self, object: &ObjectName) {
        match object {
            ObjectName::Network(name) => self.report_completed("Network", name),
            ObjectName::Volume(name) => self.report_completed("Volume", name),
            _ => {}
        }
    }

    /// Prints an event for each service that a deployment changes. `self` applies to existing services.
    pub fn report_services(self, status: Status, plan: &DeployResponse) {
        plan.removed.iter().for_each(|key| Self::Remove.report(status, "Service", key));
        for (key, change) in &plan.services {
            match change {
                ServiceChange::Keep => {}
                ServiceChange::Create => Self::Create.report(status, "Service", key),
                ServiceChange::Restart | ServiceChange::Update(_) => self.report(status, "Service", key),
            }
        }
    }
}

/// Prints the progress of a pull as events, including those of the image's layers.
pub async fn follow_pull(image: &str, mut documents: Documents) -> Result<()> {
    Operation::Pull.report(Status::Working, "Image", image);
    while let Some(update) = documents.next().await? {
        if let Some(text) = error_of(&update) {
            return Err(Error::Stream(text));
        }
        // The Engine API describes a layer's state only as text.
        let status = match update.text("status") {
            "Pulling fs layer" | "Downloading" | "Extracting" => "Working",
            "Already exists" | "Download complete" | "Pull complete" => "Done",
            _ => continue,
        };
        let event = json!({
            "id": update.text("id"),
            "parent_id": format!("Image {image}"),
            "status": status,
            "text": update.text("status"),
            "current": update.int("progressDetail.current"),
            "total": update.int("progressDetail.total"),
        });
        eprintln!("{event}");
    }
    Operation::Pull.report(Status::Done, "Image", image);
    Ok(())
}
