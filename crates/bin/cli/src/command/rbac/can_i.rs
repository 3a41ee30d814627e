//! `gantry can-i`

use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_endpoints::auth::ReviewAccess;
use gantry_rbac::{Kind, Verb};

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// read, logs, operate, exec, use, create, update or delete
    verb: Verb,
    /// container, service, volume, privileged, …; `gantry role table` lists all
    kind: Kind,
    /// The thing. Without a name, the question is about all things of the kind, or about listing and creating them
    name: Option<String>,
    /// Ask about a thing with this label, which need not exist
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Ask for this user
    #[arg(long = "as", value_name = "USER")]
    user: Option<String>,
    /// Ask for the clients of this socket
    #[arg(long, value_name = "SOCKET", conflicts_with = "user")]
    as_socket: Option<String>,
    /// Print nothing; the exit status is the answer
    #[arg(short, long)]
    quiet: bool,
}

/// Prints `yes`, or `no` and the reason. The exit status is 1 for no.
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
