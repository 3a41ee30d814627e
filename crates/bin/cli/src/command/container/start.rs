//! `gantry start`

use crate::client::Query;
use crate::command::container::{path, run as run_command};
use crate::command::each::each;
use crate::context::Context;
use crate::error::{Error, Result, start_status};
use crate::session::{self, SessionEnd, Streams};
use clap::Args;
use gantry_api::container::ContainerInspect;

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
        return each(&arguments.containers, async |name| {
            context.client.post(path(name, "/start"), Query::new()).await?;
            Ok(Some(name.to_owned()))
        })
        .await;
    }
    let [name] = arguments.containers.as_slice() else {
        return Err(Error::invalid("you cannot start and attach multiple containers at once"));
    };
    let client = &context.client;
    let container: ContainerInspect = client.get(path(name, "/json")).await?;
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
    client.post(path(&id, "/start"), Query::new()).await.map_err(start_status)?;
    let _sizes = tty.then(|| session::follow_size(client.clone(), path(&id, "/resize")));
    if session::run(hijacked, &streams).await? == SessionEnd::Detached {
        eprintln!("read escape sequence");
        return Ok(());
    }
    let status = waiter.await.map_err(|e| Error::Stream(e.to_string()))??;
    Error::exit(status.status_code)
}
