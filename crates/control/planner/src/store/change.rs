//! Raft log entries, and the errors with which the store rejects them.
//!
//! A batch of changes is applied atomically. [`Change::Status`] and [`Change::Desire`] need no version check:
//! only the agent writes a task's status, only the planner writes its desired state, and both fields only
//! move forward. Plans therefore never conflict with agent status reports.

use crate::object::{Object, ObjectRef};
use gantry_model::id::TaskId;
use gantry_model::service::Version;
use gantry_model::task::{TaskState, TaskStatus};
use serde::{Deserialize, Serialize};

/// One change to the store.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "the largest variant is also the most frequent")]
pub enum Change {
    /// Creates or replaces an object. The store sets its version and timestamps.
    Put {
        /// The new object.
        object: Object,
        /// Precondition on the stored object.
        expect: Precondition,
    },
    /// Deletes an object.
    Delete {
        /// The object to delete.
        object: ObjectRef,
        /// Precondition on the stored object.
        expect: Precondition,
    },
    /// Sets a task's observed status. Ignored if the task no longer exists or its state would move backward.
    Status {
        /// The task to update.
        task: TaskId,
        /// The observed status.
        status: TaskStatus,
    },
    /// Advances a task's desired state. Ignored if the task no longer exists or its desired state is already
    /// the same or later.
    Desire {
        /// The task to update.
        task: TaskId,
        /// The desired state.
        state: TaskState,
    },
}

impl Change {
    /// Returns a change that creates an object. The object must not already exist.
    pub fn create(object: Object) -> Self {
        Self::Put { object, expect: Precondition::Absent }
    }

    /// Replaces an object, provided that the stored version still matches the version in `object`.
    pub fn replace(object: Object) -> Self {
        let expect = Precondition::At(object.version());
        Self::Put { object, expect }
    }

    /// Returns a change that writes `resource`. If the resource's version is 0, the change creates the
    /// resource. For any other version, the change replaces the stored resource.
    pub fn write(resource: gantry_resources::RawResource) -> Self {
        if resource.metadata.version.index == 0 {
            Self::create(resource.into())
        } else {
            Self::replace(resource.into())
        }
    }

    /// Creates or replaces an object unconditionally.
    pub fn force(object: Object) -> Self {
        Self::Put { object, expect: Precondition::Any }
    }

    /// Deletes an object if it exists.
    pub fn delete(object: ObjectRef) -> Self {
        Self::Delete { object, expect: Precondition::Any }
    }
}

/// A condition that the stored object must meet for a change to apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// No condition.
    Any,
    /// The object must not exist.
    Absent,
    /// The object must exist at exactly this version.
    At(Version),
}

/// The error for a rejected batch. The state is left unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("change {which} rejected")]
pub struct RejectedBatch {
    /// Index of the rejected change in the batch.
    pub which: usize,
    /// The reason for the rejection.
    #[source]
    pub reason: ChangeError,
}

/// The reason that a change was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ChangeError {
    /// The object to create already exists.
    #[error("{0} already exists")]
    Exists(ObjectRef),
    /// The object to replace or delete does not exist.
    #[error("{0} does not exist")]
    Missing(ObjectRef),
    /// The object was modified since it was read.
    #[error("update out of sequence")]
    OutOfSequence(ObjectRef),
    /// Another object already has the name.
    #[error("{}", name_conflict(kind, name))]
    NameConflict {
        /// Object kind: `service`, `network`, `secret` or `config`.
        kind: String,
        /// The conflicting name.
        name: String,
    },
    /// Another service already publishes a requested port.
    #[error("port '{port}' is already in use by service '{service}'")]
    PortConflict {
        /// The conflicting port.
        port: u16,
        /// Name of the other service.
        service: String,
    },
}

/// Formats a name conflict in Docker's wording, which differs by object kind.
pub(crate) fn name_conflict(kind: &str, name: &str) -> String {
    match kind {
        "network" => format!("network with name {name} already exists"),
        "service" => format!("name conflicts with an existing object: {kind} {name} already exists"),
        _ => format!("{kind} {name} already exists"),
    }
}
