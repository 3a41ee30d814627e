//! `gantry start`

use crate::command::container::run as run_command;
use crate::command::each::call_each;
use crate::context::Context;
use crate::error::{Error, Result, start_status};
use crate::session::{self, Streams};
use clap::Args;
use gantry_endpoints::docker::{InspectContainer, StartContainer};

/// Arguments of `gantry start`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Attach STDOUT/STDERR and forward signals
    #[arg(short, long)]
    attach: bool,
    /// Override the key sequence for detaching a container
    #[arg(long)]
    detach_keys: Option<String>,
    /// Attach container's STDIN
    #[arg(short, long)]
    interactive: bool,
    /// Container names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

/// Starts one or more containers. Attaching is supported only when starting a single container.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    if !arguments.attach && !arguments.interactive {
        return call_each(&arguments.containers, |id| StartContainer { id }, context).await;
    }
    let [name] = arguments.containers.as_slice() else {
        return Err(Error::invalid("you cannot start and attach multiple containers at once"));
    };
    let client = &context.client;
    let container = client.call(InspectContainer { id: name.clone(), size: false }).await?;
    let id = container.id;
    let tty = container.config.tty;
    let streams = Streams {
        tty,
        stdin: arguments.interactive && container.config.open_stdin,
        stdout: true,
        stderr: true,
        detach_keys: crate::terminal::configured_detach_keys(arguments.detach_keys.as_deref(), context)?,
    };
    let _signals = (!tty).then(|| session::proxy_signals(client.clone(), id.clone()));
    let hijacked = run_command::attach(&id, &streams, context).await?;
    let waiter = run_command::wait(&id, container.host_config.auto_remove, context).await?;
    client.call(StartContainer { id: id.clone() }).await.map_err(start_status)?;
    run_command::until_exit(&id, hijacked, &streams, waiter, context).await
}
