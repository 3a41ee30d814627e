//! Changes: the entries of the Raft log, and the reasons why the store may refuse one.
//!
//! A batch of changes is applied as a whole or not at all. Two kinds of change name no version, because their
//! field has exactly one writer and only moves forward: an agent's [`Change::Status`] and the planner's
//! [`Change::Desire`]. So a plan and the reports of ten thousand agents never conflict.

use crate::object::{Object, ObjectRef};
use gantry_model::id::TaskId;
use gantry_model::service::Version;
use gantry_model::task::{TaskState, TaskStatus};
use serde::{Deserialize, Serialize};

/// One change to the store.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Change {
    /// Creates or replaces an object. The store sets its version and its times.
    Put {
        /// The new object.
        object: Object,
        /// The condition on the present object.
        expect: Precondition,
    },
    /// Deletes an object.
    Delete {
        /// The object to delete.
        object: ObjectRef,
        /// The condition on the present object.
        expect: Precondition,
    },
    /// A task's observed status. Ignored if the task is gone, or if the status would move its state
    /// backwards.
    Status {
        /// The task.
        task: TaskId,
        /// The observed status.
        status: TaskStatus,
    },
    /// The state that the managers want for a task. Ignored if the task is gone, or if its desired state is
    /// already the same or later.
    Desire {
        /// The task.
        task: TaskId,
        /// The desired state.
        state: TaskState,
    },
}

impl Change {
    /// Creates an object that must not exist.
    pub fn create(object: Object) -> Self {
        Self::Put { object, expect: Precondition::Absent }
    }

    /// Replaces an object that must still have the version that `object` carries (the one that was read).
    pub fn replace(object: Object) -> Self {
        let expect = Precondition::At(object.version());
        Self::Put { object, expect }
    }

    /// Creates a resource that has no version yet, and replaces one that has.
    pub fn write(resource: gantry_resources::RawResource) -> Self {
        if resource.metadata.version.index == 0 {
            Self::create(resource.into())
        } else {
            Self::replace(resource.into())
        }
    }

    /// Creates or replaces an object, whatever the store has.
    pub fn force(object: Object) -> Self {
        Self::Put { object, expect: Precondition::Any }
    }

    /// Deletes an object. It is not an error if there is none.
    pub fn delete(object: ObjectRef) -> Self {
        Self::Delete { object, expect: Precondition::Any }
    }
}

/// What the store must contain so that a change can be applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// Anything, or nothing.
    Any,
    /// The object must not exist.
    Absent,
    /// The object must exist in exactly this version.
    At(Version),
}

/// A batch was refused. The state has not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("change {which} refused")]
pub struct RejectedBatch {
    /// Place of the refused change in the batch.
    pub which: usize,
    /// The reason.
    #[source]
    #[serde(rename = "why")]
    pub reason: ChangeError,
}

/// Why a change was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ChangeError {
    /// The object was to be created, but exists already.
    #[error("{0} already exists")]
    Exists(ObjectRef),
    /// The object was to be replaced or deleted, but does not exist.
    #[error("{0} does not exist")]
    Missing(ObjectRef),
    /// Someone else changed the object since it was read (Docker: "update out of sequence").
    #[error("update out of sequence")]
    OutOfSequence(ObjectRef),
    /// Another object already has the name.
    #[error("{}", name_conflict(kind, name))]
    NameConflict {
        /// `service`, `network`, `secret`, `config`.
        kind: String,
        /// The name.
        name: String,
    },
    /// Another service already has a port that this one requests.
    #[error("port '{port}' is already in use by service '{service}'")]
    PortConflict {
        /// The port.
        port: u16,
        /// Name of the other service.
        service: String,
    },
}

/// Docker has three wordings for this.
pub(crate) fn name_conflict(kind: &str, name: &str) -> String {
    match kind {
        "network" => format!("network with name {name} already exists"),
        "service" => format!("name conflicts with an existing object: {kind} {name} already exists"),
        _ => format!("{kind} {name} already exists"),
    }
}
