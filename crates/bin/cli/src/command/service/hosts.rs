//! `gantry service hosts`

use crate::context::Context;
use crate::error::Result;
use crate::table::List;
use clap::Args;
use gantry_endpoints::applications::ListRoutes;
use jiff::Timestamp;

/// Arguments of `gantry service hosts`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
}

/// Lists the hostnames routed to services.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let rows = context.client.call(ListRoutes {}).await?;
    let columns = [
        ("HOST", "Host"),
        ("SERVICE", "Service"),
        ("PORT", "Port"),
        ("TASKS", "Tasks"),
        ("CERTIFICATE", "Certificate"),
        ("PROBLEM", "Trouble"),
    ];
    let mut list = List::new(&columns, "Host");
    for row in rows {
        let until = row.certificate_until.and_then(|second| Timestamp::from_second(second).ok());
        list.push([
            ("Host", row.route),
            ("Service", row.service),
            ("Port", row.port.to_string()),
            ("Tasks", row.tasks.to_string()),
            (
                "Certificate",
                until.map(|until| format!("until {}", until.strftime("%Y-%m-%d"))).unwrap_or_default(),
            ),
            ("Trouble", row.trouble),
        ]);
    }
    list.print_as(arguments.format.as_deref())
}
