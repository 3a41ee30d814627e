//! The alert rules file: JSON that sets thresholds for built-in rules, disables rules and defines custom
//! ones.
//!
//! The file is reloaded on every evaluation. If it becomes invalid, the last valid rules stay in effect and
//! an alert is raised.

use super::{Alert, Severity};
use crate::metrics::number;
use gantry_dockerfile::glob::{Glob, InvalidPattern};
use gantry_model::error::chain;
use gantry_model::{duration, size};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The names and conditions of the built-in rules. This is the source of docs/reference/alerts.md.
#[rustfmt::skip]
pub const BUILT_IN: &[(&str, &str)] = &[
    ("NoLeader", "The managers have no leader, usually because they have lost quorum"),
    ("ManagerLost", "A manager is unreachable"),
    ("NodeDown", "A node has stopped sending heartbeats"),
    ("NodeRebooted", "The node has rebooted in the last 10 minutes, and not because of `gantry cluster reboot`"),
    ("DrainIncomplete", "A node is drained but still runs a one-off task that writes to a volume"),
    ("PathBroken", "Two nodes cannot reach each other over the overlay network"),
    ("SubnetOverlap", "The subnet of a bridge or overlay network overlaps a network that a node is connected to"),
    ("TasksMissing", "A service has had fewer replicas than desired for longer than the configured number of seconds"),
    ("TaskFails", "A service is in a crash loop. The alert fires when the number of task failures in the last 10 minutes reaches the limit. The alert resolves when every replica is stable. A replica is stable once it has run for at least 30 seconds and at least twice as long as any failed task ran"),
    ("UpdateFailed", "A service update has failed"),
    ("UpdateRolledBack", "An update was rolled back automatically. The alert resolves when one hour has passed, when the service is updated again, or when `gantry up` succeeds"),
    ("JobFails", "A job fails repeatedly"),
    ("JobRunFailed", "A job's run failed or was missed, and no later run has succeeded"),
    ("JobStuck", "A job's run is taking much longer than usual"),
    ("JobLate", "A job's run has not started on time"),
    ("JobTraceFails", "The daemon cannot write to the `job-trace` destination"),
    ("ClockSkew", "A node's clock differs from the cluster's by more than 5 seconds"),
    ("NodeNameDiffers", "A node does not have its hostname as its name, and no administrator has named it"),
    ("ContainerFails", "A standalone container is in a crash loop. The alert fires when the container's restart count reaches the limit"),
    ("ContainerUnhealthy", "A standalone container is failing its health check"),
    ("OutOfMemory", "The OOM killer has killed a process in a running container in the last 10 minutes"),
    ("DiskFilling", "More than 75% of the data disk is used by data that garbage collection cannot remove"),
    ("DiskFull", "The percentage of free space on the data disk is below the configured limit"),
    ("CertificateExpires", "A TLS certificate expires within the configured number of days. For ACME certificates, the alert fires only if renewal is overdue"),
    ("FaultInjected", "Fault injection is active on a container or node"),
    ("HttpIngressDown", "The reverse proxy cannot listen, usually because another process uses port 80 or 443"),
    ("NetworkDegraded", "A node cannot update its firewall rules, interfaces or WireGuard device, or a host process uses a port of the routing mesh"),
    ("CertificateOrderFailed", "The ACME server did not issue a certificate for a hostname"),
    ("CertificateMissing", "A certificate cannot be ordered for a public hostname, for example because ACME is not configured, or its order has been pending for 10 minutes"),
    ("AcmeSettingsDiffer", "Only some managers have a DNS provider for ACME"),
    ("ControllerFails", "A controller on the leader has been failing for one minute"),
    ("ChannelFails", "A notification channel has been unable to deliver its messages for one minute"),
    ("GitDeploymentFailed", "The latest commit of an application that follows a Git repository could not be deployed. Previews are exempt"),
    ("GitRepositoryFails", "For one minute, a Git repository has been unreachable, has lacked its branch or tag, or has rejected commit statuses"),
    ("ImageUpdateAvailable", "A tag of an application with image updates points to a new image"),
    ("ImageUpdateFails", "An application's new images could not be deployed in its window, or one of its tags could not be checked for an hour"),
    ("InvalidResource", "A stored resource or a service's labels cannot be parsed"),
    ("InvalidRoute", "A service's routing labels have been invalid for 30 seconds, so its route is disabled"),
    ("RouteUnreachable", "The reverse proxy cannot connect to any running task of a route, and their start period is over. Previews are exempt"),
    ("HttpErrors", "In the last minute, the percentage of a service's requests that got a 5xx response reached the limit. The alert only fires if there were at least 10 requests. The alert is critical if 50% or more of the requests failed"),
    ("MetricRuleFails", "A container's `gantry.alert.*` label is invalid, or its metrics have been unavailable for one minute"),
    ("VolumeUnavailable", "A service cannot start because its volume is unavailable"),
    ("VolumeDuplicated", "A service uses a volume on one node, and a different node has an unused volume with the same name"),
    ("WriterNotFenced", "The replacement of a task that writes to shared storage or a host path is running, and the old task's node has not confirmed that the old task has stopped"),
    ("VolumeFull", "The percentage of free space in a btrfs volume is below the configured limit"),
    ("StandbyOverdue", "A volume's standby copy is older than twice its interval plus one minute, or cannot be made"),
    ("VolumeMoveFailed", "A volume move has failed in the last hour"),
    ("ClusterVolumeFails", "The CSI driver of a cluster volume is missing, fails or does not respond"),
    ("ImageAtRisk", "An image that no registry has, and that a service or a rollback needs, has been on fewer than two available nodes for 2 minutes. Only the leader raises this alert"),
    ("CommitsBlocked", "A member's health check reports that its commits wait for a replica"),
    ("ReplicaLagging", "A member's health check reports that it has fallen behind a working primary"),
    ("ArchiveFailing", "A member's health check reports that its log does not reach the archive"),
    ("ArchiveGap", "A member's health check reports that a part of its log is missing from the archive"),
    ("MembersShareNode", "Two members of a stateful service are on one node, although the cluster has a node for each"),
    ("DrainBlocked", "A member of a stateful service has kept running on a drained node for one minute, because stopping it would exceed the disruption budget"),
    ("NodePoolFails", "A node pool's provider cannot list its machines, or a machine could not be created in the last 3 minutes"),
    ("MachineNotDeleted", "A machine of a node pool has been due for deletion for 10 minutes, or is unknown to its pool"),
    ("NodeRolloutFailed", "The latest `gantry cluster upgrade` or `gantry cluster reboot` has stopped at a failure"),
    ("PlanFailed", "A step of a plan has failed"),
    ("PlanStalled", "A step of a plan has been waiting for 10 minutes"),
    ("BackupFailed", "The last backup of a service or of the cluster state has failed"),
    ("BackupCheckFailed", "The last check of a service's backups has found damage, or could not run"),
    ("BackupVerifyFailed", "A copy of a service has not worked with the data of its backup"),
    ("BackupPaused", "A service is not backed up, because it has other data than its backups"),
    ("RecoveryUnconfirmed", "The cluster was recovered from backups, and no user has confirmed that the old one is gone"),
    ("BackupShrunk", "The last backup of a service is much smaller than earlier ones"),
    ("BackupOverdue", "A scheduled backup is not running, and has not completed one hour after it was due"),
    (INVALID_RULES_ALERT, "The `alert-rules` file is invalid, so the daemon keeps using the rules that it last loaded successfully"),
];

/// The alert for an invalid rules file.
const INVALID_RULES_ALERT: &str = "InvalidAlertRules";

/// The contents of the rules file.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Rules {
    /// The names of the disabled built-in rules.
    #[serde(deserialize_with = "built_in")]
    off: Vec<String>,
    /// The thresholds of the built-in rules.
    pub limits: Limits,
    /// The user-defined rules.
    #[serde(rename = "rules", deserialize_with = "own")]
    pub own: Vec<Rule>,
}

/// The thresholds of the built-in rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct Limits {
    /// The free disk space percentage below which `DiskFull` fires.
    pub disk_full: u64,
    /// The percentage of free space in a btrfs volume below which `VolumeFull` fires.
    pub volume_full: u64,
    /// The number of days before expiry at which `CertificateExpires` fires.
    pub certificate_expires: i64,
    /// The number of seconds that a service may lack tasks before `TasksMissing` fires.
    pub tasks_missing: u64,
    /// The number of task failures within ten minutes at which `TaskFails` fires.
    pub task_fails: usize,
    /// The number of automatic restarts at which `ContainerFails` fires.
    pub container_fails: u64,
    /// The percentage of 5xx responses at which `HttpErrors` fires.
    pub http_errors: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            disk_full: 10,
            volume_full: 10,
            certificate_expires: 14,
            tasks_missing: 30,
            task_fails: 3,
            container_fails: 3,
            http_errors: 10,
        }
    }
}

/// A user-defined rule that fires when a metric stays above a threshold.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(try_from = "RawRule")]
pub struct Rule {
    /// The unique rule name, which is also the alert name.
    pub name: String,
    /// The metric to check.
    pub metric: Metric,
    /// The nodes or containers that the rule applies to.
    pub about: MetricScope,
    /// The threshold that the metric must exceed.
    pub above: Limit,
    /// How long the threshold must be exceeded before the alert fires.
    pub pending_for: Duration,
    /// The severity of the resulting alert.
    pub severity: Severity,
}

/// A metric that custom rules can check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Metric {
    /// CPU usage as a percentage of one CPU.
    Cpu,
    /// Memory usage in bytes.
    Memory,
    /// Bytes used on the filesystem of the data directory. Available only for nodes.
    Disk,
    /// Network bytes received per second.
    Received,
    /// Network bytes sent per second.
    Sent,
    /// Disk bytes read per second.
    Read,
    /// Disk bytes written per second.
    Written,
    /// The number of processes and threads.
    Processes,
    /// A container's automatic restarts, or a service's task failures within ten minutes.
    Restarts,
}

/// The objects that a custom rule applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MetricScope {
    /// Nodes whose name matches the pattern.
    Node(Glob),
    /// Containers whose name matches the pattern.
    Container(Glob),
    /// Each container of the services whose name matches the pattern.
    Service(Glob),
    /// Containers with this label key and, if given, this value.
    Label(String, Option<String>),
}

/// The threshold of a custom rule.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Limit {
    /// An absolute value in the metric's unit.
    Amount(f64),
    /// A percentage of the total capacity.
    Share(f64),
}

impl Limit {
    /// Returns whether `amount` exceeds the threshold, given a total capacity of `whole`.
    pub fn is_passed(self, amount: f64, whole: f64) -> bool {
        match self {
            Limit::Amount(limit) => amount > limit,
            Limit::Share(limit) => whole > 0.0 && amount * 100.0 / whole > limit,
        }
    }
}

/// An unvalidated rule from the rules file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawRule {
    name: String,
    metric: Metric,
    above: Number,
    node: Option<String>,
    container: Option<String>,
    service: Option<String>,
    label: Option<String>,
    #[serde(rename = "for")]
    pending_for: Option<String>,
    severity: Option<Severity>,
}

/// A threshold as written in the file, such as `80`, `"80%"` or `"1.5g"`.
#[derive(Deserialize)]
#[serde(untagged)]
enum Number {
    Plain(f64),
    Text(String),
}

/// A custom rule that failed validation.
#[derive(Debug, thiserror::Error)]
#[error("rule {name:?}: {problem}")]
pub struct InvalidRule {
    name: String,
    problem: RuleProblem,
}

#[derive(Debug, thiserror::Error)]
enum RuleProblem {
    #[error("the name may contain only letters, digits and underscores")]
    Name,
    #[error("the name is reserved for a built-in rule. To change its threshold, set it under \"limits\"")]
    BuiltIn,
    #[error(transparent)]
    Pattern(InvalidPattern),
    #[error("specify exactly one of the fields node, container, service and label")]
    Scope,
    #[error("the metric {} is not available for this type of object", lowercase(*.0))]
    Metric(Metric),
    #[error("{text:?} is not a valid threshold for {}", lowercase(*.metric))]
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
        let RawRule { name, metric, .. } = rule;
        let wrong = |problem: RuleProblem| InvalidRule { name: name.clone(), problem };
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
            return Err(wrong(RuleProblem::Name));
        }
        if is_built_in(&name) {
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
        if metric == Metric::Disk && !is_node || metric == Metric::Restarts && is_node {
            return Err(wrong(RuleProblem::Metric(metric)));
        }
        let text = match rule.above {
            Number::Plain(number) => number.to_string(),
            Number::Text(text) => text,
        };
        let limit = match (text.strip_suffix('%').map(|number| number.trim_end().parse()), metric) {
            (Some(Ok(share)), Metric::Memory | Metric::Disk) => Some(Limit::Share(share)),
            (Some(Ok(amount)), Metric::Cpu) => Some(Limit::Amount(amount)),
            (Some(_), _) => None,
            (None, Metric::Cpu | Metric::Processes | Metric::Restarts) => {
                text.parse().ok().map(Limit::Amount)
            }
            (None, _) => size::parse(&text).ok().map(|bytes| Limit::Amount(number(bytes))),
        };
        let above = limit.ok_or_else(|| wrong(RuleProblem::Limit { text, metric }))?;
        let timeout = rule.pending_for.as_deref().map_or(Ok(Duration::from_secs(60)), duration::parse);
        let timeout = timeout.map_err(|error| wrong(RuleProblem::Duration(error)))?;
        Ok(Rule {
            metric,
            about,
            above,
            pending_for: timeout,
            severity: rule.severity.unwrap_or(Severity::Warning),
            name,
        })
    }
}

pub(super) fn is_built_in(name: &str) -> bool {
    BUILT_IN.iter().any(|(known, _)| *known == name)
}

fn built_in<'a, D: Deserializer<'a>>(json: D) -> Result<Vec<String>, D::Error> {
    let names: Vec<String> = Vec::deserialize(json)?;
    match names.iter().find(|name| !is_built_in(name)) {
        Some(name) => Err(serde::de::Error::custom(format!(
            "cannot disable unknown rule {name:?}: expected one of {}",
            BUILT_IN.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
        ))),
        None => Ok(names),
    }
}

/// Deserializes the custom rules. Their names must be unique, because alerts are keyed by rule and subject.
fn own<'a, D: Deserializer<'a>>(json: D) -> Result<Vec<Rule>, D::Error> {
    let rules = Vec::<Rule>::deserialize(json)?;
    let mut names = HashSet::new();
    match rules.iter().find(|rule| !names.insert(rule.name.as_str())) {
        Some(rule) => Err(serde::de::Error::custom(format!("duplicate rule name {:?}", rule.name))),
        None => Ok(rules),
    }
}

impl Rules {
    /// Returns whether the named built-in rule is enabled.
    pub fn has(&self, name: &str) -> bool {
        !self.off.iter().any(|off| off == name)
    }
}

/// A failure to load the rules file.
#[derive(Debug, thiserror::Error)]
pub enum RulesError {
    /// The file could not be read.
    #[error("failed to read the alert rules in {}", .0.display())]
    Read(PathBuf, #[source] std::io::Error),
    /// The file is invalid. The source error includes the line number.
    #[error("failed to parse the alert rules in {}", .0.display())]
    Parse(PathBuf, #[source] serde_json::Error),
}

/// Loads a rules file.
///
/// # Errors
///
/// Fails if the file cannot be read, is not valid JSON, or contains an unknown field or invalid rule.
pub fn read(path: &Path) -> Result<Rules, RulesError> {
    let text = std::fs::read(path).map_err(|error| RulesError::Read(path.to_owned(), error))?;
    serde_json::from_slice(&text).map_err(|error| RulesError::Parse(path.to_owned(), error))
}

/// The rules that are currently in effect.
#[derive(Debug, Default)]
pub struct ActiveRules {
    /// The most recent valid rules.
    pub rules: Rules,
}

impl ActiveRules {
    /// Reloads the rules file. On failure, keeps the current rules and returns an alert.
    pub fn refresh(&mut self, path: Option<&Path>, node: &str) -> Option<Alert> {
        match read(path?) {
            Ok(rules) => {
                self.rules = rules;
                None
            }
            Err(error) => {
                let summary = format!("{node} is still using the last valid alert rules: {}.", chain(&error));
                let advice = "Fix the file. It is reloaded automatically.";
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
                "rules": [{"name": "Busy", "metric": "cpu", "service": "shop_*", "above": "80%", "for": "5m"},
                          {"name": "Large", "metric": "memory", "label": "tier=db", "above": "2g", "severity": "critical"},
                          {"name": "Tight", "metric": "memory", "node": "*", "above": "90%"}]}"#,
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
            (r#""metric": "heat", "above": 1, "node": "*""#, "unknown variant `heat`"),
            (r#""metric": "cpu", "above": 1"#, "rule \"A\": specify exactly one of the fields node"),
            (
                r#""metric": "cpu", "above": 1, "node": "*", "container": "*""#,
                "specify exactly one of the fields node",
            ),
            (r#""metric": "cpu", "above": "much", "node": "*""#, "\"much\" is not a valid threshold for cpu"),
            (
                r#""metric": "processes", "above": "5%", "node": "*""#,
                "\"5%\" is not a valid threshold for processes",
            ),
            (r#""metric": "disk", "above": "5%", "container": "*""#, "the metric disk is not available"),
            (r#""metric": "cpu", "above": 1, "node": "[""#, "syntax error in pattern"),
            (r#""metric": "cpu", "above": 1, "node": "*", "for": "long""#, "long"),
            (r#""metric": "cpu", "above": 1, "node": "*", "fro": "1m""#, "unknown field `fro`"),
        ] {
            let error = rule(rest);
            assert!(error.contains(words) && error.contains("line 2"), "{error}");
        }
        let twice = rule(
            r#""metric": "cpu", "above": 1, "node": "*"}, {"name": "A", "metric": "memory", "above": 1, "node": "*""#,
        );
        assert!(twice.contains("duplicate rule name \"A\""), "{twice}");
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
