//! Silences, which mute alerts for some time, as in Alertmanager.

use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::time::Time;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// Silences by their names.
pub type Silences = BTreeMap<String, Silence>;

/// Mutes the matching alerts of the cluster and of all nodes. It is removed when it expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Silence {
    /// `RULE` for all alerts of a rule, or `RULE/SUBJECT` for those about one subject.
    pub matcher: String,
    /// When it expires.
    pub ends_at: Time,
    /// The reason for it.
    #[serde(default)]
    pub comment: String,
    /// The user who wrote it. The daemon sets this.
    #[serde(default)]
    pub created_by: String,
}

impl Silence {
    /// Whether it matches an alert, regardless of the time.
    pub fn matches(&self, rule: &str, about: &str) -> bool {
        self.matcher == rule || self.matcher.split_once('/') == Some((rule, about))
    }

    /// Whether it has ended.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.ends_at.timestamp() <= now
    }
}

impl Resource for Silence {
    const KIND: &'static str = "silence";
    const DESCRIPTION: &'static str = "Alerts that are muted for some time";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Setting;
    type Spec = Self;
    type Status = ();

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        gantry_model::team::check_name(&metadata.name).map_err(|error| FieldError::new("name", error))?;
        let silence: Self = from_value(spec)?;
        let matcher = &silence.matcher;
        let rule = matcher.split_once('/').map_or(matcher.as_str(), |(rule, _)| rule);
        if rule.is_empty() || !rule.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
            let reason =
                format!("expected RULE or RULE/SUBJECT, as in `gantry alert ls -q`, but got {matcher:?}");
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
