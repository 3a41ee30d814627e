//! `gantry playground …`

use crate::error::Result;
use crate::playground::{self, Options, Playground};
use crate::table::{self, List, ListOptions};
use clap::{Args, Subcommand};

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
}

/// What to do with a playground.
#[derive(Debug, Subcommand)]
pub enum Action {
    /// Start a cluster of real nodes on this machine
    Up(Up),
    /// Remove a playground with everything that belongs to it
    Down(Name),
    /// Show the nodes of a playground
    Status(Status),
    /// Hold namespaces until killed (started by `up`)
    #[command(hide = true)]
    Hold,
}

/// Which playground.
#[derive(Debug, Args)]
pub struct Name {
    /// Name of the playground: up to 8 lower-case letters and digits
    #[arg(long, default_value = "play", value_name = "NAME", visible_alias = "name")]
    prefix: String,
}

/// Arguments of `up`.
#[derive(Debug, Args)]
pub struct Up {
    #[command(flatten)]
    name: Name,
    /// Number of nodes. The first three are managers; a single node does not start a cluster
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Additional flag for every daemon, such as --daemon-flag=--log-level=debug
    #[arg(long, allow_hyphen_values = true, value_name = "FLAG")]
    daemon_flag: Vec<String>,
}

/// Arguments of `status`.
#[derive(Debug, Args)]
pub struct Status {
    #[command(flatten)]
    name: Name,
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
}

/// Runs the action. Call this before the process has other threads.
pub fn run(arguments: Arguments) -> Result<()> {
    match arguments.action {
        Action::Up(arguments) => up(arguments),
        Action::Down(name) => down(&name.prefix),
        Action::Status(arguments) => status(&arguments),
        Action::Hold => playground::hold(),
    }
}

fn up(arguments: Up) -> Result<()> {
    let mut options = Options::new(&arguments.name.prefix)?;
    options.nodes = arguments.nodes;
    options.daemon_flags = arguments.daemon_flag;
    let play = playground::up(&options, &|text| table::line(text))?;
    if let Some(first) = play.nodes.first() {
        table::line(&format!(
            "\nThe nodes also work with the Docker CLI, and there is a dashboard:\n\n    docker -H unix://{0} node ls\n    gantry -H unix://{0} dashboard\n",
            first.socket.display()
        ));
        table::line(&format!("Take it all away again with: gantry playground down --name {}", play.name));
    }
    Ok(())
}

fn down(name: &str) -> Result<()> {
    let was_up = !matches!(Playground::open(name), Err(playground::Error::NotUp(_)));
    // A playground whose `up` was killed has no state file, but may have left other things.
    playground::down(name)?;
    match was_up {
        true => table::line(&format!("Removed the playground {name}.")),
        false => eprintln!("WARNING: no playground {name:?} is up; --name selects another one"),
    }
    Ok(())
}

fn status(arguments: &Status) -> Result<()> {
    let reports = playground::status(&arguments.name.prefix)?;
    let mut list = List::new(
        &[("NODE", "Node"), ("ADDRESS", "Address"), ("PID", "Pid"), ("API", "Health"), ("SOCKET", "Socket")],
        "Node",
    )
    .with_fields(&[("LOG", "Log"), ("DATA", "Data")]);
    for report in reports {
        list.push([
            ("Node", report.node.hostname.clone()),
            ("Address", report.node.address.to_string()),
            ("Pid", report.pid.map(|pid| pid.to_string()).unwrap_or_else(|| "-".to_owned())),
            ("Health", if report.answers { "answers".to_owned() } else { "silent".to_owned() }),
            ("Socket", format!("unix://{}", report.node.socket.display())),
            ("Log", report.node.log.display().to_string()),
            ("Data", report.node.data.display().to_string()),
        ]);
    }
    list.print(&ListOptions { format: arguments.format.as_deref(), quiet: false })
}
