//! `--progress json`: progress events, messages and errors on standard error, one JSON object per line.
//!
//! The format is Docker Compose's. Ansible reports a change whenever it sees the start of an operation, so
//! events must be printed only for objects that really change.

use crate::error::Error;
use gantry_api::progress::JsonMessage;
use gantry_client::event::{Operation, Status};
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
    log("info", "", text);
}

/// Like [`message`], for a warning.
pub fn warning(text: &str) {
    log("warning", "WARNING: ", text);
}

fn log(level: &str, prefix: &str, text: &str) {
    if is_enabled() {
        eprintln!("{}", json!({"level": level, "msg": text}))
    } else {
        eprintln!("{prefix}{text}")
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

/// Prints the event of an operation.
pub fn operation(operation: Operation, status: Status, kind: &str, name: &str) {
    let (working, done) = match operation {
        Operation::Create => ("Creating", "Created"),
        Operation::Recreate => ("Recreate", "Recreated"),
        Operation::Start => ("Starting", "Started"),
        Operation::Restart => ("Restarting", "Restarted"),
        Operation::Stop => ("Stopping", "Stopped"),
        Operation::Remove => ("Removing", "Removed"),
        Operation::Pull => ("Pulling", "Pulled"),
        Operation::Build => ("Building", "Built"),
    };
    let id = format!("{kind} {name}");
    let event = match status {
        Status::Planned => json!({"dry-run": true, "id": id, "status": "Working", "text": working}),
        Status::Working => json!({"id": id, "status": "Working", "text": working}),
        Status::Done => json!({"id": id, "status": "Done", "text": done}),
    };
    eprintln!("{event}");
}

/// Prints the progress of one of an image's layers.
pub fn layer(image: &str, update: &JsonMessage) {
    // The Engine API describes a layer's state only as text.
    let (text, detail) =
        (update.status.as_deref().unwrap_or_default(), update.progress_detail.clone().unwrap_or_default());
    let status = match text {
        "Pulling fs layer" | "Downloading" | "Extracting" => "Working",
        "Already exists" | "Download complete" | "Pull complete" => "Done",
        _ => return,
    };
    let event = json!({
        "id": update.id,
        "parent_id": format!("Image {image}"),
        "status": status,
        "text": text,
        "current": detail.current.unwrap_or(0),
        "total": detail.total.unwrap_or(0),
    });
    eprintln!("{event}");
}
