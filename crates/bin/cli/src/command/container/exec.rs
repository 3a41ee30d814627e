//! `gantry exec`

use crate::context::Context;
use crate::error::{Error, Result};
use crate::session::{self, SessionEnd, Streams};
use crate::syntax::environment;
use clap::Args;
use gantry_api::exec::{ExecCreateBody, ExecStartBody};
use gantry_endpoints::docker::{CreateExec, InspectExec, ResizeExec, StartExec};
use std::path::PathBuf;

/// Arguments of `gantry exec`.
#[derive(Debug, Default, Args)]
pub struct Arguments {
    /// Detached mode: run command in the background
    #[arg(short, long)]
    pub detach: bool,
    /// Override the key sequence for detaching a container
    #[arg(long)]
    pub detach_keys: Option<String>,
    /// Set environment variables
    #[arg(short, long)]
    pub env: Vec<String>,
    /// Read in a file of environment variables
    #[arg(long)]
    pub env_file: Vec<PathBuf>,
    /// Keep STDIN open even if not attached
    #[arg(short, long)]
    pub interactive: bool,
    /// Give extended privileges to the command
    #[arg(long)]
    pub privileged: bool,
    /// Allocate a pseudo-TTY
    #[arg(short, long)]
    pub tty: bool,
    /// Username or UID (format: "<name|uid>[:<group|gid>]")
    #[arg(short, long, default_value_t)]
    pub user: String,
    /// Working directory inside the container
    #[arg(short, long, default_value_t)]
    pub workdir: String,
    /// Container name or ID, followed by the command and its arguments
    #[arg(required = true, num_args = 2.., trailing_var_arg = true, value_name = "CONTAINER COMMAND [ARG...]")]
    pub container_and_command: Vec<String>,
}

/// Runs a command in a container and propagates its exit status.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let client = &context.client;
    let (container, _) = arguments
        .container_and_command
        .split_first()
        .ok_or_else(|| Error::invalid("no container specified"))?;
    if arguments.tty && arguments.interactive && !arguments.detach && !crate::terminal::stdin_is_terminal() {
        return Err(Error::invalid("the input device is not a TTY"));
    }
    let keys = crate::terminal::configured_detach_keys(arguments.detach_keys.as_deref(), context)?;
    let id = client.call(CreateExec { id: container.clone(), body: request(&arguments)? }).await?.id;
    let console_size = console_size(arguments.tty);
    let start = ExecStartBody { detach: arguments.detach, tty: arguments.tty, console_size };
    let call = StartExec { id: id.clone(), body: start };
    if arguments.detach {
        return client.call(call).await.map_err(start_status);
    }
    let streams = Streams {
        tty: arguments.tty,
        stdin: arguments.interactive,
        stdout: true,
        stderr: true,
        detach_keys: keys,
    };
    let hijacked = client.hijack(call).await.map_err(start_status)?;
    let resized = id.clone();
    let resize = move |h, w| ResizeExec { id: resized.clone(), h, w }.into();
    if session::run(hijacked, &streams, client.clone(), resize).await? == SessionEnd::Detached {
        return Ok(());
    }
    let lost = || Error::Stream("the connection to the daemon was lost before the command ended".to_owned());
    let state = client.call(InspectExec { id }).await?;
    Error::exit(state.exit_code.filter(|_| !state.running).ok_or_else(lost)?)
}

fn start_status(error: Error) -> Error {
    match crate::error::start_status(error) {
        // Docker's exec uses 1 for every error other than "not found" and "not executable".
        Error::WithStatus { status: 125, error } => *error,
        error => error,
    }
}

fn console_size(tty: bool) -> Option<[u16; 2]> {
    crate::terminal::size().filter(|_| tty).map(|(rows, columns)| [rows, columns])
}

fn request(arguments: &Arguments) -> Result<ExecCreateBody> {
    Ok(ExecCreateBody {
        user: arguments.user.clone(),
        privileged: arguments.privileged,
        tty: arguments.tty,
        console_size: console_size(arguments.tty),
        attach_stdin: arguments.interactive && !arguments.detach,
        attach_stderr: !arguments.detach,
        attach_stdout: !arguments.detach,
        detach_keys: arguments.detach_keys.clone().unwrap_or_default(),
        env: environment::environment(&arguments.env, &arguments.env_file)?,
        working_dir: arguments.workdir.clone(),
        cmd: arguments.container_and_command.get(1..).unwrap_or_default().to_vec(),
        ..ExecCreateBody::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    type Line = crate::command::Line<Arguments>;

    #[test]
    fn flags_after_the_container_belong_to_the_command() {
        let line = Line::parse_from(["exec", "-e", "A=1", "-w", "/w", "web", "ls", "-l", "--help"]);
        let request = request(&line.arguments).unwrap();
        assert_eq!(request.cmd, ["ls", "-l", "--help"]);
        assert_eq!((request.working_dir.as_str(), request.attach_stdin), ("/w", false));
        assert!(Line::try_parse_from(["exec", "web"]).is_err());
    }
}
