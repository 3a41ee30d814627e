//! `gantry attach`

use crate::command::container::run as run_command;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::session::{self, Streams};
use clap::Args;

use gantry_endpoints::docker::InspectContainer;

/// Arguments of `gantry attach`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    options: Options,
    /// Container name or ID
    container: String,
}

/// Options shared by `attach` and `compose attach`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Options {
    /// Override the key sequence for detaching a container
    #[arg(long)]
    detach_keys: Option<String>,
    /// Do not attach STDIN
    #[arg(long)]
    no_stdin: bool,
    /// Proxy all received signals to the process
    #[arg(long, action = clap::ArgAction::Set, default_value = "true", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    sig_proxy: bool,
}

/// Attaches to a running container.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    attach(arguments.options, &arguments.container, context).await
}

/// Attaches to container `name` and propagates its exit status.
pub async fn attach(options: Options, name: &str, context: &Context) -> Result<()> {
    let client = &context.client;
    let container = client.call(InspectContainer { id: name.into(), size: false }).await?;
    if !container.state.running {
        return Err(Error::invalid("cannot attach to a stopped container, start it first"));
    }
    if container.state.paused {
        return Err(Error::invalid("cannot attach to a paused container, unpause it first"));
    }
    let id = container.id;
    let tty = container.config.tty;
    let stdin = !options.no_stdin && container.config.open_stdin;
    let streams = Streams {
        tty,
        stdin,
        stdout: true,
        stderr: true,
        detach_keys: crate::terminal::configured_detach_keys(options.detach_keys.as_deref(), context)?,
    };
    let waiter = gantry_task::spawn(run_command::begin_wait(&id, None, context).await?);
    let hijacked = run_command::attach(&id, &streams, context).await?;
    let _signals = (options.sig_proxy && !tty).then(|| session::proxy_signals(client.clone(), id.clone()));
    run_command::until_exit(&id, hijacked, &streams, waiter, context).await
}
