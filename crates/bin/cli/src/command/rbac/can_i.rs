//! `gantry can-i`

use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_endpoints::auth::ReviewAccess;
use gantry_rbac::{Kind, Verb};

/// Arguments of `gantry can-i`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Action to check: read, logs, operate, exec, use, create, update or delete
    verb: Verb,
    /// Object kind, such as container, service, volume or privileged (see `gantry role table`)
    kind: Kind,
    /// Object name. Omit the name to check access to all objects of this kind, or to check the list or create
    /// permission
    name: Option<String>,
    /// Check against a hypothetical object with this label
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Check the permissions of this user
    #[arg(long = "as", value_name = "USER")]
    user: Option<String>,
    /// Check the permissions of this scoped socket
    #[arg(long, value_name = "SOCKET", conflicts_with = "user")]
    as_socket: Option<String>,
    /// Suppress output and only set the exit status
    #[arg(short, long)]
    quiet: bool,
}

/// Prints `yes` if the action is allowed. If it is denied, prints `no` with the reason and exits with
/// status 1.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let review = ReviewAccess {
        verb: arguments.verb.to_string(),
        kind: arguments.kind.to_string(),
        name: arguments.name,
        label: arguments.label,
        user: arguments.user,
        socket: arguments.as_socket,
    };
    let verdict = context.client.call(review).await?;
    match (arguments.quiet, verdict.allowed) {
        (true, _) => {}
        (false, true) => table::line("yes"),
        (false, false) => table::line(&format!("no: {}", verdict.reason)),
    }
    Error::exit(i64::from(!verdict.allowed))
}
