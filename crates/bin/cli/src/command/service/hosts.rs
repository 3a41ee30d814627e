//! `gantry service hosts`

use crate::client::{Call, Query};
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table::{List, ListOptions};
use clap::Args;
use jiff::Timestamp;
use serde_json::Value;

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
}

/// Lists the host names for which services answer.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let rows: Value = context.client.json(Call::get("/gantry/hosts").query(Query::new())).await?;
    let columns = [
        ("HOST", "Host"),
        ("SERVICE", "Service"),
        ("PORT", "Port"),
        ("TASKS", "Tasks"),
        ("CERTIFICATE", "Certificate"),
        ("TROUBLE", "Trouble"),
    ];
    let mut list = List::new(&columns, "Host");
    for row in rows.list("") {
        let until = row["CertificateUntil"].as_i64().and_then(|second| Timestamp::from_second(second).ok());
        list.push([
            ("Host", row.text("Route").to_owned()),
            ("Service", row.text("Service").to_owned()),
            ("Port", row.int("Port").to_string()),
            ("Tasks", row.int("Tasks").to_string()),
            (
                "Certificate",
                until.map(|until| format!("until {}", until.strftime("%Y-%m-%d"))).unwrap_or_default(),
            ),
            ("Trouble", row.text("Trouble").to_owned()),
        ]);
    }
    list.print(&ListOptions { format: arguments.format.as_deref(), quiet: false })
}
