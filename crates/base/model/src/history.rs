//! The events of the cluster's history (docs/guides/timeline.md).

use crate::is_zero;
use crate::service::LABEL_STACK;
use crate::string_enum::string_enum;
use crate::team::{team_labels, team_of};
use crate::time::Time;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The maximum length of an event's message and advice, in characters.
const MAX_TEXT_LEN: usize = 600;
/// The maximum length of the names in an event, in characters.
const MAX_NAME_LEN: usize = 200;

string_enum! {
    /// The severity of an alert. The more urgent one sorts first.
    Severity, "severity":
    /// A component has failed.
    Critical = "critical",
    /// A component is degraded or will fail soon.
    Warning = "warning",
}

string_enum! {
    /// What an event is about.
    #[derive(Default)]
    EventType, "event type":
    /// An alert, from when it began until it was resolved.
    #[default]
    Alert = "alert",
    /// A backup or a restore.
    Backup = "backup",
    /// A deployment, an update of a service, or a removal.
    Deployment = "deployment",
    /// The loss of a node that ran tasks of the application.
    Node = "node",
    /// Failures of a service's containers.
    Restart = "restart",
}

string_enum! {
    /// The state or the result of an event.
    #[derive(Default)]
    EventStatus, "event status":
    /// The alert is firing.
    #[default]
    Firing = "firing",
    /// The deployment, backup, container or node has failed.
    Failed = "failed",
    /// The alert has ended.
    Resolved = "resolved",
    /// The deployment was canceled.
    Canceled = "canceled",
    /// The deployment or backup has succeeded.
    Succeeded = "succeeded",
    /// Services were stopped.
    Stopped = "stopped",
    /// Services were removed.
    Removed = "removed",
}

/// Something that has happened to an application or to the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
#[schemars(rename = "TimelineEvent")]
pub struct Event {
    /// When it began.
    #[schemars(with = "Time")]
    pub time: Timestamp,
    /// When it ended, or was last repeated. Unset while an alert is firing.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Time>")]
    pub ended_at: Option<Timestamp>,
    /// What it is about.
    pub r#type: EventType,
    /// Its state or result.
    pub status: EventStatus,
    /// The rule of an alert.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rule: String,
    /// The highest severity that an alert has had.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub severity: Option<Severity>,
    /// The name of the application, service, container or node.
    pub about: String,
    /// The node that has raised an alert. Empty for the alerts of the managers.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// The team that it concerns. Empty if it concerns the cluster.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub team: String,
    /// The application that it concerns, if any.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub application: String,
    /// The number of a deployment's release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<u64>,
    /// What has happened, and why.
    pub message: String,
    /// What to do about it, with commands in backticks.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub advice: String,
    /// How often it was repeated between `Time` and `EndedAt`. `Message` describes the first time.
    #[serde(skip_serializing_if = "is_zero")]
    pub repeats: u32,
    /// Whether an alert has been silenced for as long as it fired, so that no channel has received it.
    #[serde(skip_serializing_if = "is_zero")]
    pub is_silenced: bool,
}

impl Event {
    /// Attributes the event to the team and the application of the object with these labels.
    #[must_use]
    pub fn owned_by(self, labels: &BTreeMap<String, String>) -> Self {
        let application = labels.get(LABEL_STACK).cloned().unwrap_or_default();
        Self { team: team_of(labels).to_owned(), application, ..self }
    }

    /// Returns the labels that name the team and the application, or `None` for an event of the cluster.
    pub fn owner_labels(&self) -> Option<BTreeMap<String, String>> {
        let mut labels = (!self.team.is_empty()).then(|| team_labels(&self.team))?;
        labels.extend((!self.application.is_empty()).then(|| (LABEL_STACK.into(), self.application.clone())));
        Some(labels)
    }

    /// Returns when the event ended. That of a firing alert is the maximum timestamp.
    pub fn end(&self) -> Timestamp {
        self.ended_at.unwrap_or(Timestamp::MAX)
    }

    /// Shortens the texts and replaces their control characters. They can quote a container's output, or come
    /// from a worker.
    #[must_use]
    pub fn sanitized(mut self) -> Self {
        for name in [&mut self.rule, &mut self.about, &mut self.node, &mut self.team, &mut self.application] {
            *name = one_line(name, MAX_NAME_LEN);
        }
        for text in [&mut self.message, &mut self.advice] {
            *text = one_line(text, MAX_TEXT_LEN);
        }
        self
    }
}

/// Returns `text` with spaces for its control characters, and shortened to `max_len` characters.
pub fn one_line(text: &str, max_len: usize) -> String {
    let chars = text.chars().map(|it| if it.is_control() { ' ' } else { it });
    match text.chars().nth(max_len) {
        Some(_) => chars.take(max_len.saturating_sub(1)).chain(['…']).collect(),
        None => chars.collect(),
    }
}
