//! `gantry service exec`: runs a command in a service's container on any node.

use crate::command::container::exec;
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_deploy::containers::{self, Container};

/// Arguments of `gantry service exec`.
#[derive(Debug, Default, Args)]
pub struct Arguments {
    /// Index of the container if the service has multiple replicas [default: the first running one]
    #[arg(long)]
    index: Option<usize>,
    /// Keep STDIN open (the default; accepted for compatibility)
    #[arg(short, long, hide = true)]
    interactive: bool,
    /// Allocate a pseudo-TTY (the default; accepted for compatibility)
    #[arg(short, long, hide = true, conflicts_with = "no_tty")]
    tty: bool,
    /// Disable pseudo-TTY allocation
    #[arg(short = 'T', long, alias = "no-TTY")]
    no_tty: bool,
    /// Run the command in the background
    #[arg(short, long)]
    detach: bool,
    /// Set environment variables
    #[arg(short, long)]
    env: Vec<String>,
    /// Give extended privileges to the command
    #[arg(long)]
    privileged: bool,
    /// Run the command as this user
    #[arg(short, long)]
    user: Option<String>,
    /// Working directory inside the container
    #[arg(short, long)]
    workdir: Option<String>,
    /// Service, followed by the command and its arguments
    #[arg(required = true, num_args = 2.., trailing_var_arg = true, value_name = "SERVICE COMMAND [ARG...]")]
    service_and_command: Vec<String>,
}

impl Arguments {
    /// Creates the arguments for a command with additional environment variables.
    pub fn new(service_and_command: Vec<String>, env: Vec<String>) -> Self {
        Self { service_and_command, env, ..Self::default() }
    }

    /// Returns the service name and the requested container index.
    pub fn target(&self) -> Result<(&str, Option<usize>)> {
        let service =
            self.service_and_command.first().ok_or_else(|| Error::invalid("no service specified"))?;
        Ok((service, self.index))
    }
}

/// Runs the command in a container of the service.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let (service, index) = arguments.target()?;
    let found = containers::running(service, context).await;
    // Also accept `SERVICE.NUMBER`, the name that `service ps` shows.
    let running = match (found, service.rsplit_once('.')) {
        (Err(error), Some((name, number))) if error.is_not_found() && number.parse::<i64>().is_ok() => {
            let mut running = containers::running(name, context).await?;
            running.retain(|container| container.number.to_string() == number);
            running
        }
        (found, _) => found?,
    };
    let container = containers::chosen(service, running, index)?;
    run_in(arguments, container).await
}

/// Runs the command in `container`, allocating a TTY if stdin and stdout are terminals.
pub async fn run_in(arguments: Arguments, container: Container) -> Result<()> {
    let command = arguments.service_and_command.get(1..).unwrap_or_default();
    let has_terminal = crate::terminal::stdin_is_terminal() && crate::terminal::stdout_is_terminal();
    let options = exec::Arguments {
        tty: has_terminal && !arguments.no_tty && !arguments.detach,
        interactive: !arguments.detach,
        detach: arguments.detach,
        privileged: arguments.privileged,
        container_and_command: [&[container.id], command].concat(),
        env: arguments.env,
        user: arguments.user.unwrap_or_default(),
        workdir: arguments.workdir.unwrap_or_default(),
        ..Default::default()
    };
    exec::run(options, &container.node).await
}
