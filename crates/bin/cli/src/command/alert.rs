//! `gantry alert`: lists and silences alerts.

mod silence;

use crate::context::Context;
use crate::error::Result;
use crate::table::{List, ListOptions};
use crate::units;
use clap::Subcommand;
use gantry_endpoints::monitoring::GetStatus;
use jiff::Timestamp;

/// Subcommands of `gantry alert`.
#[derive(Debug, Subcommand)]
pub enum Alert {
    /// List active alerts (cluster-wide when run on a manager)
    #[command(visible_alias = "list")]
    Ls(ListOptions),
    /// Silence alerts temporarily, or manage silences
    Silence(silence::Arguments),
}

impl Alert {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        let listing = match self {
            Self::Ls(listing) => listing,
            Self::Silence(arguments) => return silence::run(arguments, context).await,
        };
        let report = context.client.call(GetStatus {}).await?;
        let columns = [
            ("SEVERITY", "Severity"),
            ("STATE", "State"),
            ("RULE", "Rule"),
            ("ABOUT", "About"),
            ("NODE", "Node"),
            ("SINCE", "_age"),
            ("SUMMARY", "Summary"),
        ];
        let fields = [("ID", "ID"), ("SINCE", "Since"), ("ADVICE", "Advice"), ("SILENCED BY", "SilencedBy")];
        let mut list = List::new(&columns, "ID").with_fields(&fields);
        for alert in report.alerts {
            list.push([
                ("ID", format!("{}/{}", alert.rule, alert.about)),
                ("Severity", alert.severity.as_str().to_owned()),
                ("State", if alert.is_silenced() { "silenced" } else { "firing" }.to_owned()),
                ("SilencedBy", alert.silenced_by.join(",")),
                ("Rule", alert.rule),
                ("About", alert.about),
                ("Node", alert.node),
                ("Since", alert.since.to_string()),
                ("_age", units::ago(Timestamp::now(), Some(alert.since))),
                ("Summary", alert.summary),
                ("Advice", alert.advice),
            ]);
        }
        for reason in report.unknown {
            eprintln!("WARNING: the list may be incomplete: {reason}");
        }
        list.print(&listing)
    }
}
