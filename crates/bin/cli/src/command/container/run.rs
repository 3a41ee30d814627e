//! `gantry run`: creates a container, attaches to it, starts it and waits for it to exit.

use crate::client::{Call, Hijacked};
use crate::command::container::create;
use crate::command::container::settings::Settings;
use crate::context::Context;
use crate::error::{Error, Result, start_status};
use crate::session::{self, SessionEnd, Streams};
use crate::table;
use clap::Args;
use gantry_api::container::WaitResponse;
use gantry_endpoints::docker::{AttachContainer, ResizeContainer, StartContainer, WaitContainer};
use tokio::task::JoinHandle;

/// Arguments of `gantry run`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Run container in background and print container ID
    #[arg(short, long)]
    detach: bool,
    /// Override the key sequence for detaching a container
    #[arg(long)]
    detach_keys: Option<String>,
    /// Proxy received signals to the process
    #[arg(long, action = clap::ArgAction::Set, default_value = "true", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    sig_proxy: bool,
    #[command(flatten)]
    settings: Settings,
}

/// Runs a container and propagates its exit status. Exits with 125 on a daemon error, 126 if the command
/// cannot be executed, and 127 if it is not found.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let settings = &arguments.settings;
    let attached = !arguments.detach;
    if arguments.detach && !settings.attach.is_empty() {
        return Err(
            Error::invalid("conflicting options: cannot specify both --attach and --detach").with_status(125)
        );
    }
    let request = settings.request(attached).map_err(|e| e.with_status(125))?;
    let config = &request.config;
    if attached && config.tty && config.attach_stdin && !crate::terminal::stdin_is_terminal() {
        return Err(Error::invalid("the input device is not a TTY").with_status(1));
    }
    let keys = crate::terminal::configured_detach_keys(arguments.detach_keys.as_deref(), context)
        .map_err(|e| e.with_status(125))?;
    let id = create::create(settings, &request, context).await.map_err(|e| e.with_status(125))?;
    if arguments.detach {
        context.client.call(StartContainer { id: id.clone() }).await.map_err(start_status)?;
        table::line(&id);
        return Ok(());
    }
    let proxy = (arguments.sig_proxy && !config.tty)
        .then(|| session::proxy_signals(context.client.clone(), id.clone()));
    let streams = Streams {
        tty: config.tty,
        stdin: config.attach_stdin,
        stdout: config.attach_stdout,
        stderr: config.attach_stderr,
        detach_keys: keys,
    };
    let result = run_attached(&id, streams, request.host_config.auto_remove, context).await;
    if let Some(task) = proxy {
        task.abort();
    }
    result
}

/// Starts a container with `streams` attached, waits for it, and propagates its exit status.
pub async fn run_attached(id: &str, streams: Streams, is_removed: bool, context: &Context) -> Result<()> {
    let status_125 = |error: Error| error.with_status(125);
    let hijacked = attach(id, &streams, context).await.map_err(status_125)?;
    let waiter = wait(id, is_removed, context).await.map_err(status_125)?;
    context.client.call(StartContainer { id: id.into() }).await.map_err(start_status)?;
    until_exit(id, hijacked, &streams, waiter, context).await.map_err(status_125)
}

/// Connects the terminal to a container, and exits with the code from `waiter`, or with 0 on detaching.
pub async fn until_exit(
    id: &str,
    hijacked: Hijacked,
    streams: &Streams,
    waiter: JoinHandle<Result<i64>>,
    context: &Context,
) -> Result<()> {
    let id = id.to_owned();
    let resize = move |h, w| Call::from(ResizeContainer { id: id.clone(), h, w });
    match session::run(hijacked, streams, context.client.clone(), resize).await? {
        SessionEnd::Detached => Ok(()),
        SessionEnd::Output => Error::exit(waiter.await.map_err(|e| Error::Stream(e.to_string()))??),
    }
}

/// Attaches to a container. Call this function before starting the container so that no output is missed.
pub async fn attach(id: &str, streams: &Streams, context: &Context) -> Result<Hijacked> {
    let Streams { stdin, stdout, stderr, .. } = *streams;
    context.client.hijack(AttachContainer { id: id.into(), stream: true, stdin, stdout, stderr }).await
}

/// Starts waiting for a container's next exit or removal. Call this function before starting the container so
/// that an immediate exit is not missed.
pub async fn wait(id: &str, removed: bool, context: &Context) -> Result<JoinHandle<Result<i64>>> {
    let condition = if removed { "removed" } else { "next-exit" };
    Ok(gantry_task::spawn(begin_wait(id, Some(condition), context).await?))
}

/// Returns the future of a container's exit code, once the daemon has begun to wait for `condition`.
pub async fn begin_wait(
    id: &str,
    condition: Option<&str>,
    context: &Context,
) -> Result<impl Future<Output = Result<i64>> + use<>> {
    let request = WaitContainer { id: id.into(), condition: condition.map(str::to_owned) };
    let response = context.client.begin(request.into()).await?;
    Ok(async {
        let WaitResponse { status_code, error } = response.await?;
        error.filter(|it| !it.message.is_empty()).map_or(Ok(status_code), |it| Err(Error::Stream(it.message)))
    })
}
