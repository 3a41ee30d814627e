//! `gantry fault create`

use super::{game_day, report};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::faults::{CreateFault, GetFaultReport};
use gantry_model::fault::{FaultEvent, FaultSpec, KEYS, Report, Settings};
use std::time::Duration;

/// How long to wait for the first injection to appear in the report.
const FIRST_INJECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Arguments of `gantry fault create`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Fault name
    name: String,
    /// Set a label on the fault
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Replace a finished fault of the same name, discarding its record
    #[arg(long)]
    replace: bool,
    /// Stream events until the fault ends, then print its report (Ctrl-C stops the fault)
    #[arg(short, long)]
    wait: bool,
    /// Do not wait for the first injection
    #[arg(short, long, conflicts_with = "wait")]
    detach: bool,
    #[command(flatten)]
    flags: Flags,
}

/// Fault settings parsed from the command line. One flag is generated for each setting key.
#[derive(Debug)]
struct Flags(Settings);

impl Args for Flags {
    fn augment_args(command: Command) -> Command {
        command.args(KEYS.iter().map(|key| {
            let flag = Arg::new(key.name)
                .long(key.name)
                .help(key.help)
                .help_heading(key.group)
                .action(ArgAction::Append);
            match key.form {
                "" => flag.num_args(0).default_missing_value("true"),
                form => flag.value_name(form).allow_hyphen_values(key.name == "clock"),
            }
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> std::result::Result<Self, clap::Error> {
        let given =
            |name: &str| Some((name.to_owned(), matches.get_many::<String>(name)?.cloned().collect()));
        Ok(Self(Settings(KEYS.iter().filter_map(|key| given(key.name)).collect())))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> std::result::Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

/// Creates a fault.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let label = |text: &String| {
        text.split_once('=').map_or((text.clone(), String::new()), |(key, value)| (key.into(), value.into()))
    };
    let spec = FaultSpec {
        name: arguments.name,
        labels: arguments.label.iter().map(label).collect(),
        settings: arguments.flags.0,
    };
    let policy =
        spec.policy().map_err(|error| Error::invalid(format!("invalid fault {}: {error}", spec.name)))?;
    ensure_cluster(context).await?;
    if arguments.wait {
        return game_day::play(&[spec], arguments.replace, None, context).await;
    }
    context.client.call(CreateFault { check: false, replace: arguments.replace, body: spec.clone() }).await?;
    table::line(&spec.name);
    if !arguments.detach && policy.schedule.after.is_zero() {
        // Best effort: the fault already exists, and may have partitioned a node that holds part of the
        // report.
        let _ = tokio::time::timeout(FIRST_INJECTION_TIMEOUT, report_start(&spec.name, context)).await;
    }
    Ok(())
}

/// Prints the first containers or nodes that a new fault affects. If the fault could not be injected, prints
/// the reason instead.
async fn report_start(name: &str, context: &Context) -> Result<()> {
    let mut watch = context.client.watch(GetFaultReport { name: name.into() });
    let first = watch.find(|Report { mut entries, .. }| {
        entries.retain(|entry| {
            matches!(
                entry.what,
                FaultEvent::Began { .. } | FaultEvent::Failed { .. } | FaultEvent::HeldBack { .. }
            )
        });
        (!entries.is_empty()).then_some(entries)
    });
    first.await?.iter().filter_map(report::line).for_each(|line| eprintln!("{}", line[2]));
    Ok(())
}
