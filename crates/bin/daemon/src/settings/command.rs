//! The command line of `gantry daemon`.

use super::{Settings, SettingsError, dockerd, embedded_registry, file, value};
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use std::any::TypeId;
use std::path::PathBuf;

/// Flags that are valid only on the command line, because they select the daemon's mode or configuration
/// file. They have no effect in `daemon.json`.
pub const FLAG_ONLY: [&str; 4] = ["config-file", "validate", "halt", "handover"];

/// Returns the command-line definition of `gantry daemon`.
pub fn command() -> Command {
    let mut heading = None;
    let command = Settings::augment_args(Command::new("gantry daemon")).mut_args(|arg| {
        heading = arg.get_help_heading().map(str::to_owned).or(heading.take());
        let arg = arg.help_heading(heading.clone().unwrap_or_default());
        let long = key(&arg);
        if heading.as_deref() == Some(embedded_registry::HEADING) { arg.long(long) } else { arg }
    });
    customize(command.args(dockerd::flags()))
        .override_usage("gantry daemon [OPTIONS]\n       gantry cri [OPTIONS]")
        .about("Run the node daemon, which serves the Docker Engine API. `gantry cri` serves only Kubernetes' Container Runtime Interface. In rootless mode, state is stored under XDG_DATA_HOME and XDG_RUNTIME_DIR")
        .version(env!("CARGO_PKG_VERSION"))
        .after_help("Examples:\n  # Check daemon.json before restarting the daemon\n  gantry daemon --validate")
        .disable_version_flag(true)
        .arg(Arg::new("version").short('v').long("version").action(ArgAction::Version).help("Print version information and quit"))
}

/// Returns the `daemon.json` key of a flag.
pub fn key(arg: &Arg) -> String {
    let prefix = if arg.get_help_heading() == Some(embedded_registry::HEADING) { "registry-" } else { "" };
    format!("{prefix}{}", arg.get_id().as_str().replace('_', "-"))
}

/// Applies dockerd's conventions: the last value wins, and a boolean is `--flag` or `--flag=VALUE`.
pub(crate) fn customize(command: Command) -> Command {
    command.args_override_self(true).long_about(None).mut_args(|mut arg| {
        if matches!(arg.get_action(), ArgAction::Append) {
            let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
            let (text, rest) = help.split_at(help.find(" [default").unwrap_or(help.len()));
            arg = arg.help(format!("{text}. Repeatable{rest}"));
        }
        if arg.get_value_parser().type_id() != TypeId::of::<bool>() {
            let is_hidden = arg.is_hide_default_value_set() || arg.get_default_values() == [""];
            return arg.allow_hyphen_values(true).hide_default_value(is_hidden);
        }
        if matches!(arg.get_action(), ArgAction::SetTrue) && arg.get_default_values().is_empty() {
            arg = arg.default_value("false").hide_default_value(true);
        }
        let arg = arg.action(ArgAction::Set).value_name("BOOL").value_parser(value::boolean);
        arg.num_args(0..=1).require_equals(true).default_missing_value("true")
    })
}

/// Parses arguments, which do not include the program's name.
pub(crate) fn parse(command: &Command, args: &[String]) -> Result<ArgMatches, clap::Error> {
    command.clone().no_binary_name(true).try_get_matches_from(args)
}

/// Parses the command line and the configuration file. The file is the one given by `--config-file`, or else
/// the user's default configuration file if `use_default_file` is set.
///
/// # Errors
///
/// Fails if a flag or key is unknown, a value is invalid, settings conflict, or a referenced file cannot be
/// read or parsed. `--help` and `--version` return [`SettingsError::Usage`].
pub fn read(args: &[String], use_default_file: bool) -> Result<Settings, SettingsError> {
    let (command, mut warnings) = (command(), Vec::new());
    let mut matches = parse(&command, args)?;
    let path = matches.get_one::<PathBuf>("config_file").cloned();
    if let Some(path) = path.or(use_default_file.then(file::default_path)) {
        matches = parse(&command, &[&file::read(&path, &command, &mut warnings)?, args].concat())?;
    }
    let mut settings = Settings { warnings, ..Settings::from_arg_matches(&matches)? };
    settings.resolve(dockerd::values(&matches))?;
    Ok(settings)
}
