//! `gantry alert silence`

use crate::client::Stored;
use crate::command::resource;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use clap::{Args, Subcommand};
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::monitoring::GetStatus;
use gantry_model::duration;
use gantry_model::time::Time;
use gantry_resources::Resource;
use gantry_resources::silence::Silence;

use jiff::Timestamp;
use std::time::Duration;

/// Arguments of `gantry alert silence`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Arguments {
    #[command(subcommand)]
    action: Option<Action>,
    /// Alerts to silence, as listed by `gantry alert ls -q`
    #[arg(value_name = "RULE[/SUBJECT]", required = true)]
    matcher: Option<String>,
    /// Duration of the silence
    #[arg(short, long, default_value = "1h", value_parser = duration::parse)]
    duration: Duration,
    /// Reason for the silence
    #[arg(long)]
    comment: Option<String>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List silences
    #[command(visible_alias = "list")]
    Ls(ListOptions),
    /// Remove one or more silences
    #[command(visible_aliases = ["remove", "expire"])]
    Rm {
        /// Silence IDs
        #[arg(value_name = "ID", required = true)]
        ids: Vec<String>,
    },
}

/// Runs the command.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    match arguments.action {
        Some(Action::Ls(listing)) => list(context).await?.print(&listing),
        Some(Action::Rm { ids }) => {
            resource::Resource::Rm { kind: Silence::KIND.to_owned(), names: ids }.run(context).await
        }
        None => {
            let silence = Silence {
                matcher: arguments.matcher.unwrap_or_default(),
                ends_at: Time::from(Timestamp::now()).after(arguments.duration),
                comment: arguments.comment.unwrap_or_default(),
                created_by: String::new(),
            };
            create(&silence, context).await
        }
    }
}

async fn create(silence: &Silence, context: &Context) -> Result<()> {
    let random =
        getrandom::u64().map_err(|error| Error::Stream(format!("failed to generate an ID: {error}")))?;
    let name = format!("{:012x}", random >> 16);
    ensure_cluster(context).await?;
    resource::put(&name, silence, context).await?;
    table::line(&name);
    // A silence may be created before its alert fires, so only warn about a possible typo.
    if let Ok(report) = context.client.call(GetStatus {}).await
        && !report.alerts.iter().any(|alert| silence.matches(&alert.rule, &alert.about))
    {
        eprintln!("WARNING: no active alert matches {}", silence.matcher);
    }
    Ok(())
}

async fn list(context: &Context) -> Result<List> {
    let columns = [
        ("ID", "ID"),
        ("MATCHER", "Matcher"),
        ("ENDS AT", "EndsAt"),
        ("CREATED BY", "CreatedBy"),
        ("COMMENT", "Comment"),
    ];
    let mut list = List::new(&columns, "ID");
    for Stored::<Silence> { metadata, spec: silence, .. } in context.resources(&[]).await? {
        list.push([
            ("ID", metadata.name),
            ("Matcher", silence.matcher),
            ("EndsAt", format!("{:.0}", silence.ends_at.timestamp())),
            ("CreatedBy", silence.created_by),
            ("Comment", silence.comment),
        ]);
    }
    Ok(list)
}
