//! Silences, which temporarily mute alerts, as in Alertmanager.

use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::time::Time;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// Silences, keyed by name.
pub type Silences = BTreeMap<String, Silence>;

/// A rule that mutes matching cluster and node alerts. It is removed when it expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Silence {
    /// Selects the alerts to mute. `RULE` matches every alert raised by that rule. `RULE/SUBJECT` matches
    /// only that rule's alert about one subject, such as a service or a node.
    pub matcher: String,
    /// Expiration time.
    pub ends_at: Time,
    /// Reason for the silence.
    #[serde(default)]
    pub comment: String,
    /// User who created the silence. Set by the daemon.
    #[serde(default)]
    pub created_by: String,
}

impl Silence {
    /// Returns whether the silence matches an alert, ignoring expiration.
    pub fn matches(&self, rule: &str, about: &str) -> bool {
        self.matcher == rule || self.matcher.split_once('/') == Some((rule, about))
    }

    /// Returns whether the silence has expired at `now`.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.ends_at.timestamp() <= now
    }
}

impl Resource for Silence {
    const KIND: &'static str = "silence";
    const DESCRIPTION: &'static str = "Temporarily muted alerts";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Setting;
    type Spec = Self;
    type Status = ();

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        gantry_model::team::check_name(&metadata.name).map_err(|error| FieldError::new("name", error))?;
        let silence: Self = from_value(spec)?;
        let matcher = &silence.matcher;
        let rule = matcher.split_once('/').map_or(matcher.as_str(), |(rule, _)| rule);
        if rule.is_empty() || !rule.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
            let reason = format!(
                "expected RULE or RULE/SUBJECT, but got {matcher:?}. To list alerts in this format, run \
                 `gantry alert ls -q`"
            );
            return Err(FieldError::new("Matcher", reason));
        }
        Ok(silence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse(matcher: &str) -> Result<Silence, FieldError> {
        let metadata = Metadata { name: "a1".to_owned(), ..Metadata::default() };
        Silence::parse(&metadata, &json!({"Matcher": matcher, "EndsAt": "2030-01-01T00:00:00Z"}))
    }

    #[test]
    fn a_silence_matches_a_rule_or_one_of_its_subjects() {
        let matches = |matcher| parse(matcher).unwrap().matches("TaskFails", "web");
        assert!(matches("TaskFails") && matches("TaskFails/web"));
        assert!(!matches("Task") && !matches("TaskFails/we") && !matches("NodeDown/web"));
        for invalid in ["", "/web", "Task*"] {
            assert_eq!(parse(invalid).unwrap_err().field, "Matcher");
        }
    }
}
