//! `gantry doctor`: diagnoses problems on this host and between cluster nodes, and reports each problem's
//! impact and fix.
//!
//! The host's configuration is never changed. Where possible, a check exercises the feature in isolation, for
//! example by mounting an overlay, creating a VXLAN device or adding a firewall rule. The daemon sends real
//! traffic through a temporary network. All other checks are read-only.

#[cfg(feature = "server")]
mod host;
#[cfg(feature = "server")]
mod kernel;
#[cfg(feature = "server")]
mod network;
mod paths;
#[cfg(feature = "server")]
mod rootless;

use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args as ClapArgs;
use serde::Serialize;
use std::path::PathBuf;
use std::process::ExitCode;

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The check passed.
    Ok,
    /// A feature is unavailable or degraded.
    Warn,
    /// Containers or the cluster will not work.
    Fail,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    /// Category and name of the check, such as `kernel overlayfs`.
    pub name: String,
    /// Severity of the result.
    pub verdict: Severity,
    /// Description of the observed state.
    pub what: String,
    /// Impact of the problem, or empty if the check passed.
    pub cost: String,
    /// Suggested fix, or empty if the check passed.
    pub remedy: String,
}

impl Finding {
    /// Creates a passing finding.
    pub fn ok(name: &str, what: impl Into<String>) -> Self {
        Self {
            name: name.to_owned(),
            verdict: Severity::Ok,
            what: what.into(),
            cost: String::new(),
            remedy: String::new(),
        }
    }

    /// Creates a finding with severity [`Severity::Warn`].
    pub fn warn(name: &str, what: impl Into<String>, cost: &str, remedy: &str) -> Self {
        Self {
            verdict: Severity::Warn,
            cost: cost.to_owned(),
            remedy: remedy.to_owned(),
            ..Self::ok(name, what)
        }
    }

    /// Creates a finding with severity [`Severity::Fail`].
    pub fn fail(name: &str, what: impl Into<String>, cost: &str, remedy: &str) -> Self {
        Self { verdict: Severity::Fail, ..Self::warn(name, what, cost, remedy) }
    }
}

/// Arguments of `gantry doctor`.
#[derive(Debug, Clone, ClapArgs)]
pub struct Args {
    /// Format output: 'table' or 'json' (one finding per line)
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub format: String,
    /// Data root to check [default: as reported by the daemon, or /var/lib/gantry]
    #[arg(long, value_name = "DIR")]
    pub data_root: Option<PathBuf>,
    /// Only show warnings and failures
    #[arg(short, long)]
    pub quiet: bool,
}

/// Runs all checks and prints the findings. The exit status is 1 if any check fails.
pub async fn run(context: &Context, args: &Args) -> Result<ExitCode> {
    let daemon = paths::Daemon::ask(&context.client).await;
    #[cfg(feature = "server")]
    let mut findings = if context.client.is_local() { host_findings(&daemon, args) } else { vec![skipped()] };
    #[cfg(not(feature = "server"))]
    let mut findings = vec![skipped()];
    findings.extend(daemon.findings());
    findings.retain(|f| !args.quiet || f.verdict != Severity::Ok);
    if args.format == "json" {
        for finding in &findings {
            // Serialization cannot fail because a finding contains only strings.
            table::line(&serde_json::to_string(finding).unwrap_or_default());
        }
    } else {
        table::out(&text(&findings));
    }
    let failed = findings.iter().any(|f| f.verdict == Severity::Fail);
    Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn skipped() -> Finding {
    let remedy = "run `gantry doctor` on the server itself";
    Finding::warn(
        "host",
        "not checked from here",
        "problems of the server's kernel and disks go unnoticed",
        remedy,
    )
}

/// Checks this machine.
#[cfg(feature = "server")]
fn host_findings(daemon: &paths::Daemon, args: &Args) -> Vec<Finding> {
    let told = args.data_root.clone().or_else(|| daemon.data_root());
    let is_root = rustix::process::geteuid().is_root();
    let is_rootless = daemon.is_rootless().unwrap_or(!is_root);
    let data_root =
        told.unwrap_or_else(|| if is_rootless { rootless::data_root() } else { "/var/lib/gantry".into() });
    let mut findings = kernel::findings();
    findings.extend(is_root.then(|| kernel::overlay(&data_root)));
    findings.extend(host::findings(&data_root));
    match (is_root, is_rootless) {
        (true, _) => findings.extend(network::findings(daemon.is_running())),
        (false, true) => findings.extend(rootless::findings()),
        (false, false) => findings.push(host::not_root()),
    }
    findings
}

fn text(findings: &[Finding]) -> String {
    let width = findings.iter().map(|f| f.name.len()).max().unwrap_or(0);
    let mut out = String::new();
    for finding in findings {
        let mark = match finding.verdict {
            Severity::Ok => "ok  ",
            Severity::Warn => "WARN",
            Severity::Fail => "FAIL",
        };
        out.push_str(&format!("{mark}  {:width$}  {}\n", finding.name, finding.what));
        for (label, line) in [("impact", &finding.cost), ("fix", &finding.remedy)] {
            if !line.is_empty() {
                out.push_str(&format!("      {:width$}  {label}: {line}\n", ""));
            }
        }
    }
    let count = |verdict| findings.iter().filter(|f| f.verdict == verdict).count();
    out.push_str(&format!(
        "\n{} ok, {} warning(s), {} failure(s)\n",
        count(Severity::Ok),
        count(Severity::Warn),
        count(Severity::Fail)
    ));
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_that_is_not_well_says_what_it_costs_and_what_to_do() {
        let findings = [Finding::ok("a", "fine"), Finding::fail("bb", "broken", "everything", "mend it")];
        let text = text(&findings);
        assert!(text.contains("ok    a   fine"), "{text}");
        assert!(text.contains("impact: everything") && text.contains("fix: mend it"), "{text}");
        assert!(text.ends_with("1 ok, 0 warning(s), 1 failure(s)\n"), "{text}");
    }
}
