//! Checks that query the daemon's API. They report whether the daemon is reachable, which warnings and alerts
//! are active, and whether data path probes between nodes succeed.

use super::Finding;
use crate::client::Client;
use crate::error::Error;
use gantry_api::system::{InfoResponse, WarningKind};
use gantry_endpoints::docker::{GetInfo, ListNodes};
use gantry_endpoints::monitoring::{self, Alert, DiagnoseNetwork, ListAlerts, NetworkCheck};
use gantry_model::node::{Node, NodeState};

/// The check name, impact and fix for each kind of daemon warning.
const WARNINGS: [(WarningKind, &str, &str, &str); 6] = [
    (
        WarningKind::IgnoredSetting,
        "daemon setting",
        "the setting is ignored",
        "no action is required. To silence this warning, remove the setting from the daemon's \
         configuration file or flags",
    ),
    (
        WarningKind::DiskSpace,
        "daemon disk",
        "image pulls and container writes will fail",
        "run `gantry system df` to see which data is retained and why",
    ),
    (
        WarningKind::NoCgroups,
        "daemon cgroups",
        "containers have no resource limits",
        "run the daemon as a systemd user service on a host with cgroup v2",
    ),
    (
        WarningKind::SignaturePolicy,
        "daemon signatures",
        "every pull fails",
        "correct the signature policy file. You do not need to restart the daemon",
    ),
    (
        WarningKind::DeviceSpec,
        "daemon devices",
        "containers cannot use these devices",
        "correct the CDI spec file, or regenerate the file with the device vendor's tool",
    ),
    (
        WarningKind::StalledLogs,
        "daemon logs",
        "log lines that cannot be delivered are buffered. Buffered lines are dropped when the buffer is \
         full, or 24 hours after the container exits",
        "start the log receiver, or change the container's log options",
    ),
];

/// Information fetched from the daemon, or the connection error if the daemon is unreachable.
pub struct Daemon {
    info: Result<InfoResponse, Error>,
    nodes: Option<Vec<Node>>,
    alerts: Vec<Alert>,
    network: Result<Vec<NetworkCheck>, Error>,
}

impl Daemon {
    /// Fetches the daemon's system information, nodes and alerts, and has it test the network.
    pub async fn ask(client: &Client) -> Self {
        let info = client.call(GetInfo {}).await;
        let nodes = client.call(ListNodes::default()).await.ok();
        let alerts = client.call(ListAlerts {}).await;
        Self {
            info,
            nodes,
            alerts: alerts.unwrap_or_default(),
            network: client.call(DiagnoseNetwork {}).await,
        }
    }

    /// Returns whether the daemon responded.
    #[cfg(feature = "server")]
    pub fn is_running(&self) -> bool {
        self.info.is_ok()
    }

    /// Returns whether the daemon is rootless, or `None` if it did not respond.
    #[cfg(feature = "server")]
    pub fn is_rootless(&self) -> Option<bool> {
        Some(self.info.as_ref().ok()?.security_options.iter().any(|option| option == "name=rootless"))
    }

    /// Returns the daemon's data root if that directory exists on this machine.
    #[cfg(feature = "server")]
    pub fn data_root(&self) -> Option<std::path::PathBuf> {
        let root = &self.info.as_ref().ok()?.docker_root_dir;
        Some(std::path::PathBuf::from(root)).filter(|path| path.is_dir())
    }

    /// Runs the daemon and cluster checks.
    pub fn findings(&self) -> Vec<Finding> {
        let info = match &self.info {
            Ok(info) => info,
            Err(reason) => {
                return vec![Finding::warn(
                    "daemon",
                    gantry_model::error::chain(reason),
                    "containers cannot be run on this host",
                    "start the daemon with `gantry daemon`",
                )];
            }
        };
        let version =
            if info.gantry_version.is_empty() { &info.server_version } else { &info.gantry_version };
        let mut found = vec![Finding::ok("daemon", format!("version {version} is running"))];
        found.extend(warnings(info));
        match &self.network {
            Ok(checks) => found.extend(checks.iter().map(of_check)),
            Err(reason) => {
                let what = gantry_model::error::chain(reason);
                found.push(Finding::warn("traffic", what, "networking was not tested", ""));
            }
        }
        found.extend(self.cluster(info));
        found.extend(self.alerts.iter().filter_map(of_alert));
        found
    }

    fn cluster(&self, info: &InfoResponse) -> Vec<Finding> {
        match info.swarm.local_node_state.as_str() {
            "inactive" | "" => {
                return vec![Finding::ok("cluster", "this node is not part of a cluster")];
            }
            "active" => {}
            state => {
                let what = format!("the node state is {state}: {}", info.swarm.error);
                return vec![Finding::fail(
                    "cluster",
                    what,
                    "this node receives no new tasks",
                    "see the daemon's log",
                )];
            }
        }
        let Some(nodes) = &self.nodes else {
            let what = "this node is a worker. To check the other nodes, run `gantry doctor` on a manager";
            return vec![Finding::ok("cluster", what)];
        };
        nodes.iter().flat_map(|node| node_findings(node, nodes)).collect()
    }
}

fn of_check(check: &NetworkCheck) -> Finding {
    let (name, what) = (format!("traffic {}", check.name), check.detail.clone());
    match check.severity {
        None => Finding::ok(&name, what),
        Some(monitoring::Severity::Critical) => Finding::fail(&name, what, "", &check.remedy),
        Some(_) => Finding::warn(&name, what, "", &check.remedy),
    }
}

/// Converts an alert to a `gantry doctor` finding. Handles only alerts about the HTTP ingress, certificates,
/// subnets, jobs or clocks.
fn of_alert(alert: &Alert) -> Option<Finding> {
    let (what, remedy) = (alert.summary.clone(), alert.advice.clone());
    match alert.rule.as_str() {
        "HttpIngressDown" => Some(Finding::fail(
            "HTTP ingress",
            what,
            "services are not reachable by hostname on this node",
            &remedy,
        )),
        "SubnetOverlap" => Some(Finding::fail("subnet", what, "packets reach the wrong network", &remedy)),
        "JobFails" => Some(Finding::fail("job", what, "the job does not complete", &remedy)),
        "JobStuck" | "JobLate" => {
            Some(Finding::warn("job", what, "the job does not complete on time", &remedy))
        }
        "JobTraceFails" => {
            Some(Finding::warn("job trace", what, "events are missing from the trace", &remedy))
        }
        "ClockSkew" => {
            Some(Finding::warn("clock", what, "the affected node may reject certificates", &remedy))
        }
        "CertificateExpires" => {
            Some(Finding::warn("certificate", what, "clients reject expired certificates", &remedy))
        }
        "AcmeSettingsDiffer" => {
            Some(Finding::warn("ACME", what, "certificates depend on which manager is the leader", &remedy))
        }
        "CertificateOrderFailed" | "CertificateMissing" => {
            let cost =
                "if the host has no older certificate that is still valid, browsers show a security warning";
            Some(Finding::warn("HTTP ingress certificate", what, cost, &remedy))
        }
        _ => None,
    }
}

/// Converts the daemon warnings shown by `docker info` to findings.
fn warnings(info: &InfoResponse) -> Vec<Finding> {
    info.warnings
        .iter()
        .enumerate()
        .map(|(index, text)| warning(info.warning_kinds.get(index), text))
        .collect()
}

fn warning(kind: Option<&WarningKind>, text: &str) -> Finding {
    let text = text.strip_prefix("WARNING: ").unwrap_or(text);
    match WARNINGS.iter().find(|(known, ..)| Some(known) == kind) {
        Some((_, name, cost, remedy)) => Finding::warn(name, text, cost, remedy),
        None => Finding::warn("daemon warning", text, "see the warning above", "see the daemon's log"),
    }
}

fn node_findings(node: &Node, all: &[Node]) -> Vec<Finding> {
    let own = &node.description.hostname;
    if node.status.state != NodeState::Ready {
        let what = format!("{own} is {}: {}", node.status.state, node.status.message);
        return vec![Finding::fail(
            "cluster node",
            what,
            "the node's tasks are rescheduled on other nodes",
            "check the machine and its daemon log",
        )];
    }
    let others = all.iter().filter(|other| other.id != node.id && other.status.state == NodeState::Ready);
    others
        .map(|other| {
            let name = &other.description.hostname;
            let label = format!("path {own} → {name}");
            let trouble = node.paths.iter().find(|it| it.peer == other.id.as_str() || it.peer == *name);
            match trouble {
                None => Finding::ok(&label, "full-size packets are delivered"),
                Some(trouble) => Finding::fail(
                    &label,
                    trouble.detail.clone(),
                    "connections to tasks on the other node fail, or hang when they send large packets. \
                     This affects connections by name, by virtual IP and by published port",
                    "open the ports in docs/reference/ports.md in every firewall and security group between \
                     the nodes, and check that each node still has its advertised address",
                ),
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::Severity;
    use serde_json::json;

    #[test]
    fn each_direction_of_each_path_is_a_finding() {
        let nodes = [
            json!({"ID": "a", "Description": {"Hostname": "one"}, "Status": {"State": "ready"},
                "GantryPaths": [{"Peer": "b", "Detail": "from one to two: UDP port 4789 is blocked"}]}),
            json!({"ID": "b", "Description": {"Hostname": "two"}, "Status": {"State": "ready"}}),
        ];
        let nodes = nodes.map(|it| serde_json::from_value(it).unwrap());
        let found: Vec<Finding> = nodes.iter().flat_map(|n| node_findings(n, &nodes)).collect();
        let seen: Vec<(&str, Severity)> = found.iter().map(|f| (f.name.as_str(), f.verdict)).collect();
        assert_eq!(seen, [("path one → two", Severity::Fail), ("path two → one", Severity::Ok)]);
        assert!(found[0].what.contains("4789"));
    }

    #[test]
    fn a_setting_without_effect_comes_with_what_to_do() {
        let text = "WARNING: ipv6=true has no effect: containers have IPv4 addresses only";
        let parse = |json| serde_json::from_value(json).unwrap();
        let found =
            &warnings(&parse(json!({"Warnings": [text], "GantryWarningKinds": ["ignored-setting"]})))[0];
        assert!(found.what.starts_with("ipv6=true") && found.remedy.contains("remove the setting"));
        assert_eq!(warnings(&parse(json!({"Warnings": [text]})))[0].name, "daemon warning");
    }

    #[test]
    fn what_is_wrong_at_the_front_door_is_a_finding() {
        let alert = |rule: &str| Alert {
            rule: rule.into(),
            severity: gantry_endpoints::monitoring::Severity::Warning,
            about: String::new(),
            summary: "It is so.".into(),
            advice: "Do this".into(),
            since: jiff::Timestamp::UNIX_EPOCH,
            is_of_cluster: false,
            owner: None,
            node: String::new(),
            silenced_by: Vec::new(),
        };
        let found = of_alert(&alert("CertificateOrderFailed")).expect("a finding");
        assert_eq!(
            (found.verdict, found.what.as_str(), found.remedy.as_str()),
            (Severity::Warn, "It is so.", "Do this")
        );
        assert_eq!(of_alert(&alert("HttpIngressDown")).map(|found| found.verdict), Some(Severity::Fail));
        assert!(of_alert(&alert("CertificateExpires")).is_some());
        assert!(of_alert(&alert("DiskFull")).is_none());
    }

    #[test]
    fn a_node_that_is_down_is_one_finding() {
        let nodes = [
            json!({"ID": "a", "Description": {"Hostname": "one"}, "Status": {"State": "down", "Message": "heartbeat failure"}}),
        ];
        let nodes = nodes.map(|it| serde_json::from_value(it).unwrap());
        let found = node_findings(&nodes[0], &nodes);
        assert_eq!((found.len(), found[0].verdict), (1, Severity::Fail));
    }
}
