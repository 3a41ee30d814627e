//! `gantry releases` and `gantry rollback`.

use super::{Files, project};
use crate::command::prompt;
use crate::context::Context;
use crate::error::Result;
use crate::table::{List, ListOptions};
use crate::units;
use clap::Args;
use gantry_deploy::releases;
use gantry_endpoints::applications::ListReleaseData;
use gantry_resources::application::api::RollbackRequest;
use gantry_resources::release::ReleaseState;

/// Arguments of `gantry releases`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Only display release numbers
    #[arg(short, long)]
    quiet: bool,
}

/// Lists the releases, newest first.
pub async fn show(arguments: ListArgs, files: Files, context: &Context) -> Result<()> {
    let name = files.name(context).await?;
    let columns = [
        ("RELEASE", "Number"),
        ("STATE", "State"),
        ("CREATED", "Created"),
        ("USER", "User"),
        ("SOURCE", "Source"),
        ("SERVICES", "Services"),
        ("SNAPSHOT", "Snapshot"),
        ("REASON", "Reason"),
    ];
    let (mut list, releases) = (List::new(&columns, "Number"), releases::all(&name, context).await?);
    let data = match releases.iter().any(|it| it.spec.snapshot.is_some()) {
        true => context.client.call(ListReleaseData { name: name.clone() }).await?,
        false => Vec::new(),
    };
    let current = releases.iter().rposition(releases::has_succeeded);
    let replaced = match current {
        Some(index) => {
            releases::replaced(&releases[index].spec, &project::services(&name, context).await?).join(", ")
        }
        None => String::new(),
    };
    for (index, release) in releases.iter().enumerate().rev() {
        let (state, reason) = match release.status.state {
            _ if Some(index) == current && replaced.is_empty() => ("current", String::new()),
            _ if Some(index) == current => ("modified", format!("changed or removed since: {replaced}")),
            ReleaseState::Running => ("deploying", String::new()),
            // The reason may include health check output.
            state => (state.as_str(), release.status.reason.replace(char::is_control, " ")),
        };
        let snapshot = match data.iter().find(|it| it.release == release.spec.number) {
            Some(found) if found.error.is_empty() => found.snapshot_id.as_str(),
            Some(_) => "unavailable",
            None => "",
        };
        list.push([
            ("Number", release.spec.number.to_string()),
            ("State", state.to_owned()),
            ("Created", units::since(release.metadata.created_at)),
            ("User", release.spec.user.clone()),
            ("Source", release.spec.source.clone()),
            ("Services", releases::changes(&release.spec, &releases[..index]).join(", ")),
            ("Snapshot", snapshot.to_owned()),
            ("Reason", reason),
        ]);
    }
    list.print(&ListOptions { format: arguments.format, quiet: arguments.quiet })
}

/// Arguments of `gantry rollback`.
#[derive(Debug, Args)]
pub struct RollbackArgs {
    /// Only print errors
    #[arg(short, long)]
    quiet: bool,
    /// Show what would change without applying it
    #[arg(long)]
    dry_run: bool,
    /// Also return the data to the snapshot that was taken when the release was replaced
    #[arg(long)]
    with_data: bool,
    /// Don't ask for confirmation if a mount point would get empty or older data
    #[arg(short, long)]
    yes: bool,
    /// Release to roll back to. Defaults to the previous release. If services were changed after the latest
    /// release was deployed, defaults to the latest release
    #[arg(value_name = "NUMBER")]
    number: Option<u64>,
}

/// Redeploys an earlier release as a new release.
pub async fn back(arguments: RollbackArgs, files: Files, context: &Context) -> Result<()> {
    let name = files.name(context).await?;
    let RollbackArgs { number: release, dry_run, with_data, yes, quiet } = arguments;
    let context = context.quiet(quiet);
    let request =
        |confirmed| RollbackRequest { release, dry_run, with_data, confirmed, ..RollbackRequest::default() };
    let run = async |confirmed| releases::roll_back(&name, request(confirmed), &context).await;
    prompt::with_confirmation(yes, run).await
}
