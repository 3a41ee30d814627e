//! Members: the replicas of a stateful service (docs/guides/stateful-services.md).
//!
//! A member outlives its tasks. It keeps its name, node, addresses and reserved resources while it is down.

use crate::id::{NetworkId, NodeId, TaskId};
use crate::is_zero;
use crate::overlay::Transport;
use crate::string_enum::string_enum;
use crate::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The label that makes a service stateful. The labels of its settings start with this label and a dot.
pub const LABEL: &str = "gantry.stateful";
/// The only role that at most one member has in DNS.
pub const PRIMARY: &str = "primary";
/// Leaves room for the service name in a DNS label.
const MAX_ROLE_LEN: usize = 20;
/// The maximum length of a reported problem's text, in characters.
const MAX_PROBLEM_LEN: usize = 400;

/// One replica of a stateful service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Member {
    /// The slot of the member's tasks, starting at 1.
    pub slot: u64,
    /// The member's node. Empty until its first task is scheduled.
    #[serde(rename = "NodeID", skip_serializing_if = "NodeId::is_empty")]
    pub node_id: NodeId,
    /// The member's addresses on each network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<MemberAddresses>,
    /// The resources that stay reserved on the node.
    #[serde(skip_serializing_if = "is_zero")]
    pub reservation: Reservation,
    /// What the next task is told. Becomes `restart` once the member has been ready.
    pub start_reason: StartReason,
    /// The address of the member that this one replaces, until this one has been ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced_address: Option<IpAddr>,
    /// Whether the scheduler binds the member's volumes to its next node, wherever their data is.
    #[serde(skip_serializing_if = "is_zero")]
    pub rebinds_volumes: bool,
}

impl Member {
    /// Returns the address on the first network.
    pub fn address(&self) -> Option<IpAddr> {
        self.addresses.iter().flat_map(|it| &it.addresses).next()?.split('/').next()?.parse().ok()
    }

    /// Returns the addresses on a network, with their prefix lengths.
    pub fn addresses_on(&self, network: &NetworkId) -> Option<&Vec<String>> {
        self.addresses.iter().find(|it| it.network_id == *network).map(|it| &it.addresses)
    }
}

/// A member's addresses on one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MemberAddresses {
    /// Network ID.
    #[serde(rename = "NetworkID")]
    pub network_id: NetworkId,
    /// Addresses with their prefix length: `10.0.1.7/24`.
    pub addresses: Vec<String>,
}

/// Resources that a member holds on its node, whether or not it has a running task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Reservation {
    /// CPU, in billionths of a core.
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    /// Memory, in bytes.
    pub memory_bytes: i64,
    /// Host ports.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub ports: BTreeSet<(Transport, u16)>,
}

string_enum! {
    /// Why a member starts.
    #[derive(Default)]
    StartReason, "start reason":
    /// The service is new, and the member creates the database's cluster.
    Bootstrap = "bootstrap",
    /// The member is new, and joins the other members.
    Join = "join",
    /// The member has been ready before.
    #[default]
    Restart = "restart",
    /// The member has empty volumes, and replaces a member with the same name.
    Replace = "replace",
    /// The member's volumes were restored from a backup.
    Restore = "restore",
}

/// What a member's task is told about the service. Set when the task is scheduled.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MemberInfo {
    /// The prefix of the members' names, such as `db` for `db-1`.
    pub prefix: String,
    /// The member's address on its first network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// The slots of all members.
    pub slots: Vec<u64>,
    /// The hosts through which the member can find the others.
    pub seeds: Vec<String>,
    /// Why the member starts.
    pub start_reason: StartReason,
    /// See [`Member::replaced_address`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced_address: Option<IpAddr>,
    /// The address of the member's node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_address: Option<IpAddr>,
}

impl MemberInfo {
    /// Returns the name of the member in `slot`.
    pub fn name(&self, slot: u64) -> String {
        format!("{}-{slot}", self.prefix)
    }

    /// Returns the environment variables of the member in `slot`, as `KEY=VALUE`.
    pub fn environment(&self, slot: u64) -> Vec<String> {
        let text = |address: Option<IpAddr>| address.map(|it| it.to_string()).unwrap_or_default();
        let members: Vec<String> = self.slots.iter().map(|slot| self.name(*slot)).collect();
        vec![
            format!("GANTRY_MEMBER={}", self.name(slot)),
            format!("GANTRY_MEMBER_INDEX={slot}"),
            format!("GANTRY_MEMBER_ADDRESS={}", text(self.address.or(self.node_address))),
            format!("GANTRY_MEMBERS={}", members.join(",")),
            format!("GANTRY_SEEDS={}", self.seeds.join(",")),
            format!("GANTRY_START_REASON={}", self.start_reason),
            format!("GANTRY_REPLACED_ADDRESS={}", text(self.replaced_address)),
            format!("GANTRY_NODE_ADDRESS={}", text(self.node_address)),
        ]
    }
}

/// Returns whether `role` can be part of a DNS name. It starts with a letter, so that it cannot be mistaken
/// for another member's number.
pub fn is_valid_role(role: &str) -> bool {
    role.len() <= MAX_ROLE_LEN
        && role.starts_with(|c: char| c.is_ascii_lowercase())
        && role.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
}

string_enum! {
    /// A problem that only the database can see. Each raises the alert with the same name.
    MemberProblem, "problem":
    /// The primary accepts writes, but cannot commit them.
    CommitsBlocked = "CommitsBlocked",
    /// A replica has fallen behind a working primary.
    ReplicaLagging = "ReplicaLagging",
    /// The log does not reach the archive.
    ArchiveFailing = "ArchiveFailing",
    /// A part of the log is missing from the archive.
    ArchiveGap = "ArchiveGap",
}

/// The times to which a service can be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RecoverablePeriod {
    /// The earliest time.
    pub from: Time,
    /// The latest time. It is unset while archiving works, and the period then ends about a minute ago.
    pub until: Option<Time>,
}

/// What a member's health check prints besides its role (docs/guides/stateful-services.md).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HealthReport {
    /// The text of each line `alert=NAME TEXT`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub problems: BTreeMap<MemberProblem, String>,
    /// Whether there is a line `backup=due`.
    #[serde(skip_serializing_if = "is_zero")]
    pub is_backup_due: bool,
    /// The line `recoverable=FROM [UNTIL]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recoverable: Option<RecoverablePeriod>,
    /// The line `lag=SECONDS`, rounded down to one of a few steps, because each change is a write to the
    /// store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
}

/// The values of [`HealthReport::lag`].
const LAG_STEPS: [u64; 7] = [0, 5, 15, 30, 60, 300, 3600];

impl HealthReport {
    /// Returns the lag as text, such as `<5s` or `>30s`.
    pub fn describe_lag(&self) -> Option<String> {
        self.lag.map(|lag| if lag == 0 { format!("<{}s", LAG_STEPS[1]) } else { format!(">{lag}s") })
    }

    /// Reads the output of a health check, and ignores other lines. Returns `None` if it reports nothing.
    pub fn parse(output: &str) -> Option<Self> {
        let time = |text: &str| text.parse::<jiff::Timestamp>().ok().map(Time::from);
        let mut report = Self::default();
        for (key, value) in output.lines().filter_map(|line| line.trim().split_once('=')) {
            let (first, rest) = value.split_once(' ').unwrap_or((value, ""));
            match key {
                "alert" if let Ok(problem) = first.parse() => {
                    let text = rest.chars().filter(|it| !it.is_control()).take(MAX_PROBLEM_LEN);
                    report.problems.insert(problem, text.collect());
                }
                "lag" if let Ok(lag) = value.parse::<u64>() => {
                    report.lag = LAG_STEPS.into_iter().rfind(|it| *it <= lag)
                }
                "backup" => report.is_backup_due = value == "due",
                "recoverable" => {
                    report.recoverable =
                        time(first).map(|from| RecoverablePeriod { from, until: time(rest) });
                }
                _ => {}
            }
        }
        (report != Self::default()).then_some(report)
    }
}

/// A member, as returned by the API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct MemberView {
    /// The member's DNS name, such as `db-1`.
    pub name: String,
    /// The member's number, starting at 1.
    pub slot: u64,
    /// The hostname of the member's node. Empty until the member is scheduled.
    pub node: String,
    /// The address of the member's node.
    pub node_address: Option<IpAddr>,
    /// The member's address on its first network.
    pub address: Option<IpAddr>,
    /// Whether the member is running and healthy.
    pub ready: bool,
    /// The role that the member's health check reports, if any.
    pub role: String,
    /// How far a replica is behind its primary, such as `<5s` or `>30s`. Empty unless it reports that.
    #[serde(default)]
    pub lag: String,
    /// Why the member is not ready, or why it still runs on a drained node.
    pub message: String,
    /// The ID of the member's current task.
    #[serde(rename = "TaskID")]
    pub task_id: Option<TaskId>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_changes_of_the_lag_do_not_change_the_report() {
        let lags =
            ["0", "4", "16", "29", "-1"].map(|it| HealthReport::parse(&format!("lag={it}"))?.describe_lag());
        assert_eq!(lags.map(Option::unwrap_or_default), ["<5s", "<5s", ">15s", ">15s", ""]);
    }

    #[test]
    fn a_health_report_has_only_known_lines_of_limited_length() {
        assert_eq!(HealthReport::parse("role=primary\nalert=Other text\nrecoverable=soon\nok"), None);
        let long = "x".repeat(2 * MAX_PROBLEM_LEN);
        let output = format!("alert=ArchiveGap \x07{long}\nbackup=due\nrecoverable=2027-01-08T10:00:00Z\n");
        let report = HealthReport::parse(&output).unwrap();
        assert_eq!(report.problems[&MemberProblem::ArchiveGap], long[..MAX_PROBLEM_LEN]);
        assert!(report.is_backup_due && report.recoverable.is_some_and(|it| it.until.is_none()));
    }
}
