//! `gantry status`

use crate::context::Context;
use crate::error::{Error, Result};
use crate::{table, units};
use clap::Args;
use gantry_endpoints::monitoring::{Alert, ClusterSummary, GetStatus, OverallStatus, Severity, StatusReport};
use jiff::Timestamp;

// Exit codes follow the Nagios plugin convention, which most monitoring systems support.
const EXIT_WARNING: u8 = 1;
const EXIT_CRITICAL: u8 = 2;
/// The exit code when the status cannot be determined, for whatever reason.
pub const EXIT_UNKNOWN: u8 = 3;

/// Maximum number of alerts shown in detail, chosen to fit on one screen.
const MAX_SHOWN_ALERTS: usize = 10;
/// Maximum number of additional alerts that are listed only by ID. This list follows the alerts that are
/// shown in detail.
const MAX_NAMED_ALERTS: usize = 20;

/// Arguments of `gantry status`.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes:
  0  No alerts, or only silenced ones
  1  Only warnings
  2  At least one critical alert
  3  The status could not be determined")]
pub struct Arguments {}

/// Prints the cluster status and exits with a code that reflects that status.
pub async fn run(_: Arguments, context: &Context) -> Result<()> {
    let report = context.client.call(GetStatus {}).await?;
    table::out(&render(&report, Timestamp::now()));
    Error::exit(exit_code(&report).into())
}

fn exit_code(report: &StatusReport) -> u8 {
    match report.status {
        OverallStatus::Ok => 0,
        OverallStatus::Warning => EXIT_WARNING,
        OverallStatus::Critical => EXIT_CRITICAL,
        OverallStatus::Unknown => EXIT_UNKNOWN,
    }
}

/// Returns the summary line. Some monitoring systems display only this line.
fn headline(report: &StatusReport, firing: &[&Alert]) -> String {
    let total = firing.len();
    let critical = firing.iter().filter(|alert| alert.severity == Severity::Critical).count();
    let alerts = match total {
        0 if report.unknown.is_empty() => "No alerts.".to_owned(),
        0 => "Status unknown.".to_owned(),
        _ => format!("Alerts: {critical} critical, {} warning.", total - critical),
    };
    let alerts = match report.alerts.len() - total {
        0 => alerts,
        silenced => format!("{alerts} {silenced} silenced."),
    };
    match report.cluster {
        Some(ClusterSummary { nodes, ready_nodes, services, complete_services, stopped_services }) => {
            let stopped =
                if stopped_services > 0 { format!(", {stopped_services} stopped") } else { String::new() };
            format!(
                "{alerts} {ready_nodes}/{nodes} nodes ready, {complete_services}/{services} services ready{stopped}."
            )
        }
        None if report.is_filtered && !report.is_worker => {
            format!("{alerts} This covers only your services and containers.")
        }
        None if report.is_worker => {
            format!(
                "{alerts} This node is a worker. To see the cluster status, run this command on a manager."
            )
        }
        None => alerts,
    }
}

fn render(report: &StatusReport, now: Timestamp) -> String {
    let firing: Vec<&Alert> = report.alerts.iter().filter(|alert| !alert.is_silenced()).collect();
    let mut lines = vec![headline(report, &firing)];
    lines.extend(report.unknown.iter().map(|reason| format!("UNKNOWN: {reason}")));
    for alert in firing.iter().take(MAX_SHOWN_ALERTS) {
        let severity = alert.severity.as_str().to_uppercase();
        let names_node = alert.node.is_empty() || alert.about.ends_with(&alert.node);
        let node = if names_node { String::new() } else { format!(" on {}", alert.node) };
        let since = units::ago(now, Some(alert.since)).to_lowercase();
        lines.extend([
            String::new(),
            format!("{severity} {}: {}{node} (started {since})", alert.rule, alert.about),
            format!("  {}", alert.summary),
            format!("  {}", alert.advice),
        ]);
    }
    let hidden = firing.get(MAX_SHOWN_ALERTS..).unwrap_or_default();
    if !hidden.is_empty() {
        let mut ids: Vec<String> = hidden
            .iter()
            .take(MAX_NAMED_ALERTS)
            .map(|alert| format!("{}/{}", alert.rule, alert.about))
            .collect();
        ids.extend((hidden.len() > MAX_NAMED_ALERTS).then(|| "…".to_owned()));
        let more =
            format!("{} more ({}). To list all alerts, run `gantry alert ls`", hidden.len(), ids.join(", "));
        lines.extend([String::new(), more]);
    }
    // Summaries can quote container output, so strip control characters to prevent escape sequence injection.
    lines.iter().map(|line| line.replace(char::is_control, " ") + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(severities: &[Severity], unknown: &[&str]) -> StatusReport {
        let alert = |severity: &Severity| Alert {
            rule: "ContainerFails".into(),
            severity: *severity,
            about: "web".into(),
            summary: "It fails:\nno disk.".into(),
            advice: "Run `gantry logs web`".into(),
            since: Timestamp::UNIX_EPOCH,
            is_of_cluster: false,
            owner: None,
            node: "node2".into(),
            silenced_by: Vec::new(),
        };
        let alerts: Vec<Alert> = severities.iter().map(alert).collect();
        let unknown: Vec<String> = unknown.iter().map(ToString::to_string).collect();
        StatusReport {
            is_filtered: false,
            status: OverallStatus::new(&alerts, &unknown),
            alerts,
            unknown,
            cluster: Some(ClusterSummary {
                nodes: 3,
                ready_nodes: 3,
                services: 2,
                complete_services: 2,
                stopped_services: 0,
            }),
            is_worker: false,
        }
    }

    #[test]
    fn the_exit_code_is_zero_only_if_all_is_known_to_be_well() {
        use Severity::{Critical, Warning};
        assert_eq!(exit_code(&report(&[], &[])), 0);
        assert_eq!(exit_code(&report(&[Warning], &[])), 1);
        assert_eq!(exit_code(&report(&[Warning, Critical], &["no leader"])), 2);
        assert_eq!(exit_code(&report(&[Warning], &["no leader"])), 3);
        assert_eq!(exit_code(&report(&[], &["no leader"])), 3);
    }

    #[test]
    fn the_status_shows_what_since_when_why_and_the_next_command() {
        let now = Timestamp::from_second(300).unwrap();
        assert_eq!(render(&report(&[], &[]), now), "No alerts. 3/3 nodes ready, 2/2 services ready.\n");
        assert_eq!(
            render(&report(&[Severity::Critical], &["node node3 does not answer"]), now),
            "Alerts: 1 critical, 0 warning. 3/3 nodes ready, 2/2 services ready.
UNKNOWN: node node3 does not answer

CRITICAL ContainerFails: web on node2 (started 5 minutes ago)
  It fails: no disk.
  Run `gantry logs web`
"
        );
        let many = render(&report(&[Severity::Warning; 12], &[]), now);
        let more =
            "2 more (ContainerFails/web, ContainerFails/web). To list all alerts, run `gantry alert ls`\n";
        assert!(many.ends_with(more), "{many}");
    }

    #[test]
    fn stopped_services_are_counted_apart() {
        let mut report = report(&[], &[]);
        report.cluster.as_mut().unwrap().stopped_services = 1;
        assert!(render(&report, Timestamp::UNIX_EPOCH).ends_with("2/2 services ready, 1 stopped.\n"));
    }

    #[test]
    fn a_silenced_alert_is_only_counted() {
        let mut report = report(&[Severity::Critical], &[]);
        report.alerts[0].silenced_by.push("s1".into());
        assert_eq!(OverallStatus::new(&report.alerts, &[]), OverallStatus::Ok);
        assert_eq!(
            render(&report, Timestamp::UNIX_EPOCH),
            "No alerts. 1 silenced. 3/3 nodes ready, 2/2 services ready.\n"
        );
    }
}
