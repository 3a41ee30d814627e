//! `gantry logs`

use crate::client::frames;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::units;
use clap::Args;
use gantry_endpoints::docker::{ContainerLogs, InspectContainer};

/// Arguments of `gantry logs`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Show extra details provided to logs
    #[arg(long)]
    details: bool,
    /// Follow log output
    #[arg(short, long)]
    follow: bool,
    /// Show logs since timestamp (e.g. "2013-01-02T13:23:37Z") or relative (e.g. "42m" for 42 minutes)
    #[arg(long)]
    since: Option<String>,
    /// Number of lines to show from the end of the logs
    #[arg(short = 'n', long, default_value = "all")]
    tail: String,
    /// Show timestamps
    #[arg(short, long)]
    timestamps: bool,
    /// Show logs before a timestamp (e.g. "2013-01-02T13:23:37Z") or relative (e.g. "42m" for 42 minutes)
    #[arg(long)]
    until: Option<String>,
    /// Container name or ID
    container: String,
}

/// Prints a container's log.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let container = context.client.call(InspectContainer { id: arguments.container, size: false }).await?;
    let now = jiff::Timestamp::now();
    let since = |text: &Option<String>| text.as_deref().map(|t| units::parse_since(t, now)).transpose();
    let request = ContainerLogs {
        id: container.id,
        stdout: true,
        stderr: true,
        since: since(&arguments.since)?,
        until: since(&arguments.until)?,
        timestamps: arguments.timestamps,
        follow: arguments.follow,
        tail: Some(arguments.tail),
        details: arguments.details,
    };
    let response = context.client.send(request).await?;
    let reader = frames::reader(response);
    let (stdout, stderr) = (tokio::io::stdout(), tokio::io::stderr());
    let result = if container.config.tty {
        frames::copy_raw(reader, stdout).await
    } else {
        frames::copy_framed(reader, stdout, stderr).await.map_err(std::io::Error::from)
    };
    result.map_err(Error::printing("read the log"))
}
