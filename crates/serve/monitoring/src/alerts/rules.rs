//! The rules of alerts that users change: a JSON file with limits of the built-in rules, names of rules that are off, and
//! rules of their own.
//!
//! The file is read again at each look. If it can't be used any more, the last good rules stay, and that is an alert itself.

use super::{Alert, Severity};
use crate::metrics::number;
use gantry_dockerfile::glob::{Glob, InvalidPattern};
use gantry_model::error::chain;
use gantry_model::{duration, size};
use serde::{Deserialize, Deserializer};
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The built-in rules.
const BUILT_IN: &[&str] = &[
    "NoLeader",
    "ManagerLost",
    "NodeDown",
    "NodeRebooted",
    "DrainIncomplete",
    "PathBroken",
    "TasksMissing",
    "TaskFails",
    "UpdateFailed",
    "UpdateTakenBack",
    "JobFails",
    "JobRunFailed",
    "JobStuck",
    "JobLate",
    "JobTraceFails",
    "ClockOff",
    "ContainerFails",
    "ContainerUnhealthy",
    "OutOfMemory",
    "DiskFilling",
    "DiskFull",
    "CertificateExpires",
    "FaultInjected",
    "FrontDoorClosed",
    "CertificateRefused",
    "ControllerFails",
    "InvalidResource",
    "InvalidRoute",
    "HttpErrors",
    "VolumeUnavailable",
    "VolumeDuplicated",
    "VolumeMoveFailed",
    INVALID_RULES_ALERT,
];
/// The rule about the file itself.
const INVALID_RULES_ALERT: &str = "RulesRefused";

/// All rules.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Rules {
    /// Names of built-in rules that are not looked at.
    #[serde(deserialize_with = "built_in")]
    off: Vec<String>,
    /// When built-in rules speak.
    pub limits: Limits,
    /// The user's own rules.
    #[serde(rename = "rules", deserialize_with = "own")]
    pub own: Vec<Rule>,
}

/// When built-in rules speak.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct Limits {
    /// Free space in percent.
    pub disk_full: u64,
    /// Days before the end.
    pub certificate_expires: i64,
    /// Seconds for which a service may lack containers.
    pub tasks_missing: u64,
    /// Failed tasks of a service within ten minutes.
    pub task_fails: usize,
    /// Starts by the restart policy.
    pub container_fails: u64,
    /// Percent of the requests to a service that fail with a 5xx status.
    pub http_errors: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            disk_full: 10,
            certificate_expires: 14,
            tasks_missing: 30,
            task_fails: 3,
            container_fails: 3,
            http_errors: 10,
        }
    }
}

/// A rule of the user's: a figure is above a limit for some time.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(try_from = "RawRule")]
pub struct Rule {
    /// Its name.
    pub name: String,
    /// What is looked at.
    pub figure: Metric,
    /// Whose figure.
    pub about: MetricScope,
    /// More than this is too much.
    pub above: Limit,
    /// For how long.
    pub pending_for: Duration,
    /// How bad it is.
    pub severity: Severity,
}

/// Figures that have limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Metric {
    /// Percent of one processor.
    Cpu,
    /// Bytes in use.
    Memory,
    /// Bytes in use on the disk with the daemon's data. Only nodes have it.
    Disk,
    /// Bytes in a second.
    Received,
    /// Bytes in a second.
    Sent,
    /// Bytes in a second.
    Read,
    /// Bytes in a second.
    Written,
    /// Processes and threads.
    Processes,
    /// Starts of a container by its restart policy, or failed tasks of a service within ten minutes.
    Restarts,
}

/// Whose figure a rule looks at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MetricScope {
    /// Nodes with such a name.
    Node(Glob),
    /// Containers with such a name.
    Container(Glob),
    /// Each container of services with such a name.
    Service(Glob),
    /// Containers with this label, and this value if there is one.
    Label(String, Option<String>),
}

/// A limit.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Limit {
    /// In the figure's own unit.
    Amount(f64),
    /// In percent of what there is.
    Share(f64),
}

impl Limit {
    /// Whether an amount is too much, where this much may be used.
    pub fn is_passed(self, amount: f64, whole: f64) -> bool {
        match self {
            Limit::Amount(limit) => amount > limit,
            Limit::Share(limit) => whole > 0.0 && amount * 100.0 / whole > limit,
        }
    }
}

/// A rule as users write it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawRule {
    name: String,
    figure: Metric,
    above: Number,
    node: Option<String>,
    container: Option<String>,
    service: Option<String>,
    label: Option<String>,
    #[serde(rename = "for")]
    pending_for: Option<String>,
    severity: Option<Severity>,
}

/// `80`, `"80%"` or `"1.5g"`.
#[derive(Deserialize)]
#[serde(untagged)]
enum Number {
    Plain(f64),
    Text(String),
}

/// A rule that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("rule {name:?}: {problem}")]
pub struct InvalidRule {
    name: String,
    problem: RuleProblem,
}

#[derive(Debug, thiserror::Error)]
enum RuleProblem {
    #[error("its name may have letters, digits and _ only")]
    Name,
    #[error("a built-in rule has this name; its limit stands under \"limits\"")]
    BuiltIn,
    #[error(transparent)]
    Pattern(InvalidPattern),
    #[error("give one of node, container, service and label")]
    Scope,
    #[error("{} is no figure of these", lowercase(*.0))]
    Metric(Metric),
    #[error("{text:?} is no limit of {}", lowercase(*.metric))]
    Limit { text: String, metric: Metric },
    #[error(transparent)]
    Duration(duration::InvalidDuration),
}

fn lowercase(metric: Metric) -> String {
    format!("{metric:?}").to_lowercase()
}

impl TryFrom<RawRule> for Rule {
    type Error = InvalidRule;

    fn try_from(rule: RawRule) -> Result<Rule, InvalidRule> {
        let RawRule { name, figure, .. } = rule;
        let wrong = |problem: RuleProblem| InvalidRule { name: name.clone(), problem };
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
            return Err(wrong(RuleProblem::Name));
        }
        if BUILT_IN.contains(&name.as_str()) {
            return Err(wrong(RuleProblem::BuiltIn));
        }
        let glob = |text: String| Glob::parse(&text).map_err(|error| wrong(RuleProblem::Pattern(error)));
        let about = match (rule.node, rule.container, rule.service, rule.label) {
            (Some(name), None, None, None) => MetricScope::Node(glob(name)?),
            (None, Some(name), None, None) => MetricScope::Container(glob(name)?),
            (None, None, Some(name), None) => MetricScope::Service(glob(name)?),
            (None, None, None, Some(label)) => match label.split_once('=') {
                Some((key, value)) => MetricScope::Label(key.to_owned(), Some(value.to_owned())),
                None => MetricScope::Label(label, None),
            },
            _ => return Err(wrong(RuleProblem::Scope)),
        };
        let is_node = matches!(about, MetricScope::Node(_));
        if figure == Metric::Disk && !is_node || figure == Metric::Restarts && is_node {
            return Err(wrong(RuleProblem::Metric(figure)));
        }
        let text = match rule.above {
            Number::Plain(number) => number.to_string(),
            Number::Text(text) => text,
        };
        let limit = match (text.strip_suffix('%').map(|number| number.trim_end().parse()), figure) {
            (Some(Ok(share)), Metric::Memory | Metric::Disk) => Some(Limit::Share(share)),
            (Some(Ok(amount)), Metric::Cpu) => Some(Limit::Amount(amount)),
            (Some(_), _) => None,
            (None, Metric::Cpu | Metric::Processes | Metric::Restarts) => {
                text.parse().ok().map(Limit::Amount)
            }
            (None, _) => size::parse(&text).ok().map(|bytes| Limit::Amount(number(bytes))),
        };
        let above = limit.ok_or_else(|| wrong(RuleProblem::Limit { text, metric: figure }))?;
        let timeout = rule.pending_for.as_deref().map_or(Ok(Duration::from_secs(60)), duration::parse);
        let timeout = timeout.map_err(|error| wrong(RuleProblem::Duration(error)))?;
        Ok(Rule {
            figure,
            about,
            above,
            pending_for: timeout,
            severity: rule.severity.unwrap_or(Severity::Warning),
            name,
        })
    }
}

fn built_in<'a, D: Deserializer<'a>>(json: D) -> Result<Vec<String>, D::Error> {
    let names = Vec::<String>::deserialize(json)?;
    match names.iter().find(|name| !BUILT_IN.contains(&name.as_str())) {
        Some(name) => Err(serde::de::Error::custom(format!(
            "there is no rule {name:?} to turn off: expected one of {}",
            BUILT_IN.join(", ")
        ))),
        None => Ok(names),
    }
}

/// An alert is known by its rule and its subject, so each rule needs a name of its own.
fn own<'a, D: Deserializer<'a>>(json: D) -> Result<Vec<Rule>, D::Error> {
    let rules = Vec::<Rule>::deserialize(json)?;
    let mut names = HashSet::new();
    match rules.iter().find(|rule| !names.insert(rule.name.as_str())) {
        Some(rule) => Err(serde::de::Error::custom(format!("there are two rules {:?}", rule.name))),
        None => Ok(rules),
    }
}

impl Rules {
    /// Whether a built-in rule is looked at.
    pub fn has(&self, name: &str) -> bool {
        !self.off.iter().any(|off| off == name)
    }
}

/// Why a file of rules can't be used.
#[derive(Debug, thiserror::Error)]
pub enum RulesError {
    /// Not readable.
    #[error("read the rules of alerts in {}", .0.display())]
    Read(PathBuf, #[source] std::io::Error),
    /// No rules; the cause names the line.
    #[error("understand the rules of alerts in {}", .0.display())]
    Parse(PathBuf, #[source] serde_json::Error),
}

/// Reads the file.
pub fn read(path: &Path) -> Result<Rules, RulesError> {
    let text = std::fs::read(path).map_err(|error| RulesError::Read(path.to_owned(), error))?;
    serde_json::from_slice(&text).map_err(|error| RulesError::Parse(path.to_owned(), error))
}

/// The rules that are in force.
#[derive(Debug, Default)]
pub struct ActiveRules {
    /// The last good ones.
    pub rules: Rules,
}

impl ActiveRules {
    /// Takes what the file has now. Returns an alert if that can't be used.
    pub fn refresh(&mut self, path: Option<&Path>, node: &str) -> Option<Alert> {
        match read(path?) {
            Ok(rules) => {
                self.rules = rules;
                None
            }
            Err(error) => {
                let summary =
                    format!("{node} goes on with the last good rules of alerts: {}.", chain(&error));
                let advice = "Correct the file. It is read again by itself.";
                Some(Alert::new(INVALID_RULES_ALERT, Severity::Warning, node).summary(summary).advice(advice))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<Rules, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }

    #[test]
    fn rules_are_changed_turned_off_and_added() {
        let rules = parsed(
            r#"{"off": ["ContainerUnhealthy"], "limits": {"DiskFull": 20},
                "rules": [{"name": "Busy", "figure": "cpu", "service": "shop_*", "above": "80%", "for": "5m"},
                          {"name": "Large", "figure": "memory", "label": "tier=db", "above": "2g", "severity": "critical"},
                          {"name": "Tight", "figure": "memory", "node": "*", "above": "90%"}]}"#,
        )
        .unwrap();
        assert!(!rules.has("ContainerUnhealthy") && rules.has("DiskFull"));
        assert_eq!(rules.limits, Limits { disk_full: 20, ..Limits::default() });
        let [busy, large, tight] = rules.own.as_slice() else { panic!("{rules:?}") };
        assert_eq!((busy.above, busy.pending_for), (Limit::Amount(80.0), Duration::from_secs(300)));
        assert_eq!(large.about, MetricScope::Label("tier".into(), Some("db".into())));
        assert_eq!((large.above, large.severity), (Limit::Amount(2_147_483_648.0), Severity::Critical));
        assert!(tight.above.is_passed(91.0, 100.0) && !tight.above.is_passed(89.0, 100.0));
    }

    #[test]
    fn refusals_name_the_rule_and_the_line() {
        let rule =
            |rest: &str| parsed(&format!("{{\"rules\": [\n{{\"name\": \"A\", {rest}}}]}}")).unwrap_err();
        for (rest, words) in [
            (r#""figure": "heat", "above": 1, "node": "*""#, "unknown variant `heat`"),
            (r#""figure": "cpu", "above": 1"#, "rule \"A\": give one of node"),
            (r#""figure": "cpu", "above": 1, "node": "*", "container": "*""#, "give one of node"),
            (r#""figure": "cpu", "above": "much", "node": "*""#, "\"much\" is no limit of cpu"),
            (r#""figure": "processes", "above": "5%", "node": "*""#, "\"5%\" is no limit of processes"),
            (r#""figure": "disk", "above": "5%", "container": "*""#, "disk is no figure of these"),
            (r#""figure": "cpu", "above": 1, "node": "[""#, "syntax error in pattern"),
            (r#""figure": "cpu", "above": 1, "node": "*", "for": "long""#, "long"),
            (r#""figure": "cpu", "above": 1, "node": "*", "fro": "1m""#, "unknown field `fro`"),
        ] {
            let error = rule(rest);
            assert!(error.contains(words) && error.contains("line 2"), "{error}");
        }
        let twice = rule(
            r#""figure": "cpu", "above": 1, "node": "*"}, {"name": "A", "figure": "memory", "above": 1, "node": "*""#,
        );
        assert!(twice.contains("two rules \"A\""), "{twice}");
        assert!(parsed(r#"{"off": ["DiskFul"]}"#).unwrap_err().contains("DiskFull"));
        assert!(parsed(r#"{"limits": {"Disk": 1}}"#).unwrap_err().contains("unknown field `Disk`"));
    }

    #[test]
    fn a_broken_file_leaves_the_last_good_rules() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("rules.json");
        let mut current = ActiveRules::default();
        assert_eq!(current.refresh(None, "node1"), None);
        std::fs::write(&path, r#"{"limits": {"TaskFails": 9}}"#).unwrap();
        assert_eq!(current.refresh(Some(&path), "node1"), None);
        std::fs::write(&path, "{\n\"limit\": {}}").unwrap();
        let alert = current.refresh(Some(&path), "node1").unwrap();
        assert!(
            alert.summary.contains("unknown field `limit`") && alert.summary.contains("line 2"),
            "{}",
            alert.summary
        );
        assert_eq!(current.rules.limits.task_fails, 9);
    }
}
