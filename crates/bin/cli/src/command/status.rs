//! `gantry status`

use crate::context::Context;
use crate::error::{Error, Result};
use crate::{table, units};
use clap::Args;
use gantry_endpoints::monitoring::{ClusterSummary, GetStatus, Severity, StatusReport};
use jiff::Timestamp;

// The exit codes are those of Nagios plugins, which most monitoring systems understand.
const EXIT_WARNING: u8 = 1;
const EXIT_CRITICAL: u8 = 2;
/// The exit code when the status cannot be determined, for whatever reason.
pub const EXIT_UNKNOWN: u8 = 3;

/// How many alerts fit on a screen.
const MAX_SHOWN_ALERTS: usize = 10;

/// Arguments.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes:
  0  No alerts
  1  Only warnings
  2  At least one critical alert
  3  The status could not be determined")]
pub struct Arguments {}

/// Prints the status, and exits with the code for it.
pub async fn run(_: Arguments, context: &Context) -> Result<()> {
    let report = context.client.call(GetStatus {}).await?;
    table::out(&render(&report, Timestamp::now()));
    Error::exit(exit_code(&report).into())
}

fn exit_code(report: &StatusReport) -> u8 {
    match report.alerts.iter().map(|alert| alert.severity).min() {
        Some(Severity::Critical) => EXIT_CRITICAL,
        // A missing alert may be critical.
        _ if !report.unknown.is_empty() => EXIT_UNKNOWN,
        Some(Severity::Warning) => EXIT_WARNING,
        None => 0,
    }
}

/// Returns the first line, which is all that some monitoring systems show.
fn headline(report: &StatusReport) -> String {
    let total = report.alerts.len();
    let critical = report.alerts.iter().filter(|alert| alert.severity == Severity::Critical).count();
    let alerts = match total {
        0 if report.unknown.is_empty() => "No alerts.".to_owned(),
        0 => "Status unknown.".to_owned(),
        _ => format!("Alerts: {critical} critical, {} warning.", total - critical),
    };
    match report.cluster {
        Some(ClusterSummary { nodes, ready_nodes, services, complete_services }) => {
            format!(
                "{alerts} {ready_nodes}/{nodes} nodes ready, {complete_services}/{services} services complete."
            )
        }
        None if report.is_worker => {
            format!("{alerts} This node is a worker; ask a manager about the cluster.")
        }
        None => alerts,
    }
}

fn render(report: &StatusReport, now: Timestamp) -> String {
    let mut lines = vec![headline(report)];
    lines.extend(report.unknown.iter().map(|reason| format!("UNKNOWN: {reason}")));
    for alert in report.alerts.iter().take(MAX_SHOWN_ALERTS) {
        let severity = alert.severity.as_str().to_uppercase();
        let names_node = alert.node.is_empty() || alert.about.ends_with(&alert.node);
        let node = if names_node { String::new() } else { format!(" on {}", alert.node) };
        let since = units::ago(now, Some(alert.since)).to_lowercase();
        lines.extend([
            String::new(),
            format!("{severity} {}: {}{node} (since {since})", alert.rule, alert.about),
            format!("  {}", alert.summary),
            format!("  {}", alert.advice),
        ]);
    }
    let hidden = report.alerts.len().saturating_sub(MAX_SHOWN_ALERTS);
    if hidden > 0 {
        lines.extend([String::new(), format!("{hidden} more. To list all: `gantry alert ls`")]);
    }
    // Summaries can quote the output of containers, which must not control the terminal.
    lines.iter().map(|line| line.replace(char::is_control, " ") + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_endpoints::monitoring::Alert;

    fn report(severities: &[Severity], unknown: &[&str]) -> StatusReport {
        let alert = |severity: &Severity| Alert {
            rule: "ContainerFails".into(),
            severity: *severity,
            about: "web".into(),
            summary: "It fails:\nno disk.".into(),
            advice: "Run `gantry logs web`".into(),
            since: Timestamp::UNIX_EPOCH,
            is_of_cluster: false,
            node: "node2".into(),
        };
        StatusReport {
            alerts: severities.iter().map(alert).collect(),
            unknown: unknown.iter().map(ToString::to_string).collect(),
            cluster: Some(ClusterSummary { nodes: 3, ready_nodes: 3, services: 2, complete_services: 2 }),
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
        assert_eq!(render(&report(&[], &[]), now), "No alerts. 3/3 nodes ready, 2/2 services complete.\n");
        assert_eq!(
            render(&report(&[Severity::Critical], &["node node3 does not answer"]), now),
            "Alerts: 1 critical, 0 warning. 3/3 nodes ready, 2/2 services complete.
UNKNOWN: node node3 does not answer

CRITICAL ContainerFails: web on node2 (since 5 minutes ago)
  It fails: no disk.
  Run `gantry logs web`
"
        );
        let many = render(&report(&[Severity::Warning; 12], &[]), now);
        assert!(many.ends_with("2 more. To list all: `gantry alert ls`\n"), "{many}");
    }
}
