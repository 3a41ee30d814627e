//! Top-level command line: global flags, parsing, runtime setup and error reporting.

use crate::client::Client;
use crate::command::{Command, completion, connect, status};
use crate::console::{self, Console, build::Mode};
use crate::context::Context;
use crate::endpoint::{self, EndpointOptions};
use crate::error::{Error, Result};
use crate::help::{self, SERVER_COMMANDS};
use crate::host::TlsFlags;
use crate::name::{self, Name};
use crate::plugin;
use clap::builder::BoolishValueParser;
use clap::{ArgAction, ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The `gantry` command line.
#[derive(Debug, Parser)]
#[command(
    name = "gantry",
    version,
    about = "A container platform: containers, images, registries and clusters",
    disable_help_flag = true,
    disable_version_flag = true,
    disable_help_subcommand = true,
    infer_subcommands = false,
    max_term_width = 100,
    after_help = "Run 'gantry COMMAND --help' for more information on a command.\nThe manual is in /usr/share/doc/gantry.\nIf you installed Gantry from the archive, the manual is in /usr/local/share/doc/gantry."
)]
pub struct App {
    #[command(flatten)]
    global: GlobalFlags,
    #[command(subcommand)]
    command: Command,
}

/// Flags that precede the subcommand.
#[derive(Debug, Args)]
pub struct GlobalFlags {
    /// Location of client config files
    #[arg(long, value_name = "DIR")]
    config: Option<PathBuf>,
    /// Name of the context to use to connect to the daemon (overrides environment variables and the default
    /// set with `context use`)
    #[arg(short, long, conflicts_with = "host")]
    context: Option<String>,
    /// Enable debug mode
    #[arg(short = 'D', long)]
    debug: bool,
    /// Daemon to connect to: unix:///path, tcp://host:port or ssh://user@host [default: $GANTRY_HOST,
    /// $DOCKER_HOST, the context, unix:///run/gantry.sock]
    #[arg(short = 'H', long)]
    host: Option<String>,
    /// Set the logging level ("debug", "info", "warn", "error", "fatal")
    #[arg(short = 'l', long, default_value = "info", hide = true)]
    log_level: String,
    /// Run the command on another swarm node (requires a connection to a manager)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Use TLS; implied by --tlsverify
    #[arg(long)]
    tls: bool,
    /// Trust certs signed only by this CA
    #[arg(long, value_name = "FILE")]
    tlscacert: Option<PathBuf>,
    /// Path to TLS certificate file
    #[arg(long, value_name = "FILE")]
    tlscert: Option<PathBuf>,
    /// Path to TLS key file
    #[arg(long, value_name = "FILE")]
    tlskey: Option<PathBuf>,
    /// Use TLS and verify the remote
    #[arg(long)]
    tlsverify: bool,
    /// Print version information and quit
    #[arg(short, long, action = ArgAction::Version)]
    version: Option<bool>,
    /// Print usage
    #[arg(long, global = true, display_order = usize::MAX, action = ArgAction::HelpShort)]
    help: Option<bool>,
}

impl GlobalFlags {
    /// Collects the daemon connection options from flags and environment variables.
    fn choice(&self) -> EndpointOptions {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let home = || PathBuf::from(variable("HOME").unwrap_or_else(|| "/root".to_owned())).join(".docker");
        let configured = || variable("DOCKER_CONFIG").map(PathBuf::from);
        let config_dir = self.config.clone().or_else(configured).unwrap_or_else(home);
        EndpointOptions {
            context_flag: self.context.clone(),
            context_variable: variable("DOCKER_CONTEXT"),
            address: self
                .host
                .clone()
                .or_else(|| variable("GANTRY_HOST"))
                .or_else(|| variable("DOCKER_HOST")),
            tls: TlsFlags {
                tls: self.tls || variable("DOCKER_TLS").is_some(),
                verify: self.tlsverify || variable("DOCKER_TLS_VERIFY").is_some(),
                ca: self.tlscacert.clone(),
                cert: self.tlscert.clone(),
                key: self.tlskey.clone(),
                dir: Some(variable("DOCKER_CERT_PATH").map_or_else(|| config_dir.clone(), PathBuf::from)),
            },
            config_dir,
        }
    }

    fn context(&self) -> Result<Context> {
        let choice = self.choice();
        let name = choice.current();
        let client = Client::new(choice.host(&name)?);
        let client = client.with_token(crate::sessions::token(&choice.config_dir, client.host())?);
        let client = match &self.node {
            Some(node) => client.on_node(node),
            None => client,
        };
        let frontend = Arc::new(Console::new(Mode::parse(None).unwrap_or(Mode::Plain)));
        Ok(Context {
            client: Arc::new(client),
            config_dir: choice.config_dir,
            name,
            frontend,
            is_quiet: false,
            build_memory: None,
        })
    }

    /// Parses only the global flags that precede the subcommand. This also works for subcommands that are not
    /// built in, such as CLI plugins.
    fn before_command(args: &[OsString]) -> Option<GlobalFlags> {
        let flags = args.iter().take(command_index(args)).filter(|arg| *arg != "--help");
        let matches =
            with_switches(GlobalFlags::augment_args(bare_command())).try_get_matches_from(flags).ok()?;
        GlobalFlags::from_arg_matches(&matches).ok()
    }
}

/// Returns the command tree with its complete help, for `--help`, the man pages and the CLI reference.
pub fn definition() -> clap::Command {
    help::decorate(App::command())
}

/// Returns the command tree that parses arguments. Unlike [`definition`], it accepts `--flag=false`.
pub fn parser() -> clap::Command {
    with_switches(App::command())
}

fn bare_command() -> clap::Command {
    clap::Command::new("gantry").version(VERSION).disable_help_flag(true).disable_version_flag(true)
}

/// Parses `args`, runs the command and returns its exit status.
pub fn main(mut args: Vec<OsString>) -> u8 {
    name::set(args.first().map_or(Name::Gantry, |program| Name::from_argv0(program)));
    if complete(&args) {
        return 0;
    }
    // `help run` means `run --help`.
    let place = command_index(&args);
    if args.get(place).is_some_and(|word| word == "help") {
        args.remove(place);
        if args.get(place).is_some_and(|word| word == "--all") {
            print_all_commands(&args[..place]);
            return 0;
        }
        args.push("--help".into());
    }
    // The executable with the server has handled these by now.
    if let Some(word) = args
        .get(1)
        .and_then(|it| it.to_str())
        .filter(|it| SERVER_COMMANDS.contains(it) && !Command::has_subcommand(it))
    {
        eprintln!(
            "gantry: `{word}` needs a Linux server, and this executable is only the client. Run it on the server. \
             To work with a server from here, run `gantry connect USER@HOST`"
        );
        return 1;
    }
    if let Some(error) = become_plugin(&args) {
        report_error(&error, "");
        return error.exit_status();
    }
    let matches = match parser().try_get_matches_from(&args) {
        Ok(matches) => matches,
        Err(error) => return refuse(&error, &args),
    };
    let app = match App::from_arg_matches(&matches) {
        Ok(app) => app,
        Err(error) => return refuse(&error, &args),
    };
    let name = full_name(&matches);
    match run(app) {
        Ok(()) => 0,
        Err(error) => {
            // Monitoring systems would interpret the usual exit status 1 as a mere warning.
            let error = if name == "status" { error.with_status(status::EXIT_UNKNOWN) } else { error };
            if !console::json::report_error(&error) {
                report_error(&error, &name);
            }
            error.exit_status()
        }
    }
}

/// If a CLI plugin or the Docker CLI handles the command, replaces this process with that executable. If the
/// exec call fails, returns the error. If no other executable handles the command, returns `None`.
fn become_plugin(args: &[OsString]) -> Option<Error> {
    let word = args.get(command_index(args))?.to_str()?;
    // `docker compose` users have containers created by the plugin, whereas the built-in command creates
    // services. The built-in `buildx` has only some of the plugin's commands.
    let prefers_plugin = word == "buildx" || word == "compose" && name::get() == Name::Docker;
    if Command::has_subcommand(word) && !prefers_plugin {
        return None;
    }
    let global = GlobalFlags::before_command(args)?;
    let choice = global.choice();
    // The plugin resolves flags and contexts itself, but would default to Docker's socket.
    // It does not know the server of `gantry connect` either.
    let address = match choice.connected() {
        Some(name) => choice.host(&name).ok().map(|host| host.to_string()),
        None => {
            (global.host.is_none() && choice.current() == endpoint::DEFAULT).then(|| choice.default_address())
        }
    };
    match plugin::find(&choice.config_dir, word) {
        Some(plugin) => Some(plugin.exec(args, address)),
        None => (name::get() == Name::Docker).then(|| plugin::exec_docker_cli(word, args, address)).flatten(),
    }
}

/// Returns the full name of the matched subcommand, such as `container run`.
fn full_name(matches: &ArgMatches) -> String {
    let words = std::iter::successors(matches.subcommand(), |(_, below)| below.subcommand());
    words.map(|(name, _)| name).collect::<Vec<_>>().join(" ")
}

fn run(app: App) -> Result<()> {
    match app.command {
        // The playground creates namespaces, which requires a single-threaded process.
        #[cfg(feature = "server")]
        Command::Playground(arguments) => crate::command::playground::run(arguments),
        Command::Completion(arguments) => completion::run(&arguments),
        Command::Connect(arguments) => block_on(connect::run(arguments, &app.global.choice())),
        Command::Manual(arguments) => crate::command::manual::run(&arguments, definition()),
        Command::Context(command) => command.run(&app.global.choice()),
        command => block_on(command.run(&app.global.context()?)),
    }
}

fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(Error::io("start the event loop"))?;
    let result = runtime.block_on(work);
    // A thread blocked on stdin must not prevent the process from exiting.
    runtime.shutdown_background();
    result
}

/// Answers a shell that asks for completions, and returns whether one did.
fn complete(args: &[OsString]) -> bool {
    // The words of the user's command line follow `--`.
    let line = Vec::from_iter(args.iter().skip(2).cloned());
    completion::respond(args, App::command, move |kind| {
        let mut flags = GlobalFlags::before_command(&line)?;
        // The flag that is being completed has no valid value yet.
        flags.node.take_if(|_| kind == completion::Kind::Node);
        flags.context.take_if(|_| kind == completion::Kind::Context);
        let context = flags.context().ok()?;
        block_on(completion::names(kind, &line, &context.quiet(true))).ok()
    })
}

/// Prints the complete list of commands, with the installed plugins.
fn print_all_commands(args: &[OsString]) {
    crate::table::out(&name::get().substitute(&definition().render_help().to_string()));
    let plugins = GlobalFlags::before_command(args).map(|global| plugin::help(&global.choice().config_dir));
    crate::table::out(&plugins.unwrap_or_default());
}

/// Prints the help text, the version or a usage error, and returns the exit status. For a usage error in
/// `run` or `create`, the status is 125, as in Docker. Lower statuses are reserved for the container's own
/// exit code.
fn refuse(error: &clap::Error, args: &[OsString]) -> u8 {
    use clap::error::ErrorKind;
    match error.kind() {
        // Scripts parse the third word as the version.
        ErrorKind::DisplayVersion if name::get() == Name::Docker => {
            crate::table::line(&format!("Docker version {}, build gantry-{VERSION}", name::DOCKER_VERSION));
            0
        }
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            if command_words(args).is_empty() =>
        {
            match name::get() {
                Name::Gantry => crate::table::out(&help::summary(&App::command())),
                Name::Docker => print_all_commands(args),
            }
            0
        }
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayVersion
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            // Render help from the original definition, where boolean flags do not show an optional value.
            let plain = definition().try_get_matches_from(args).err();
            crate::table::out(&name::get().substitute(&plain.as_ref().unwrap_or(error).render().to_string()));
            0
        }
        _ => {
            let words = command_words(args);
            let _ = std::io::stderr().write_all(usage_error(error, &words).as_bytes());
            match words.as_slice() {
                ["run" | "create", ..] | ["container", "run" | "create", ..] => 125,
                ["status", ..] => status::EXIT_UNKNOWN,
                _ => 1,
            }
        }
    }
}

/// Formats a usage error, followed by the command's usage and a hint to use `--help`. clap's default message
/// is not used, because it is misleading. It shows boolean flags as if they took a value, and it suggests
/// `--` for every unknown flag.
fn usage_error(error: &clap::Error, words: &[&str]) -> String {
    let rendered = error.render().to_string();
    let kept = |paragraph: &&str| {
        !paragraph.starts_with("Usage:")
            && !paragraph.starts_with("For more information")
            && !paragraph.contains("as a value, use '--")
    };
    let told: Vec<&str> = rendered.trim_end().split("\n\n").filter(kept).collect();
    let mut command = App::command().bin_name(name::get().word());
    command.build();
    let is_of_compose = |word: &&&str| {
        command.find_subcommand(word).is_none()
            && command
                .find_subcommand("compose")
                .is_some_and(|compose| compose.find_subcommand(word).is_some())
    };
    let tip = words
        .first()
        .filter(is_of_compose)
        .map(|word| format!("\n  tip: did you mean '{} compose {word}'?", name::get().word()));
    let mut at = &mut command;
    for word in words {
        if at.find_subcommand(word).is_none() {
            break;
        }
        at = match at.find_subcommand_mut(word) {
            Some(found) => found,
            None => return rendered,
        };
    }
    let usage = name::get().substitute(&at.render_usage().to_string());
    let name = at.get_bin_name().unwrap_or("gantry");
    let told = told.join("\n") + tip.as_deref().unwrap_or_default();
    let told = told.trim_start_matches("error: ").trim_end();
    format!("{name}: {told}\n\n{usage}\n\nRun '{name} --help' for more information\n")
}

/// Returns the index of the first argument after the global flags and their values.
fn command_index(args: &[OsString]) -> usize {
    let flags = GlobalFlags::augment_args(bare_command());
    let with_value = flags.get_arguments().filter(|it| it.get_action().takes_values());
    let spellings = with_value.flat_map(|it| {
        [it.get_short().map(|it| format!("-{it}")), it.get_long().map(|it| format!("--{it}"))]
    });
    let (spellings, mut place) = (Vec::from_iter(spellings.flatten()), 1);
    while let Some(flag) = args.get(place).and_then(|arg| arg.to_str()).filter(|arg| arg.starts_with('-')) {
        place += if spellings.iter().any(|it| it == flag) { 2 } else { 1 };
    }
    place
}

/// Returns the subcommand name and the arguments that follow it, up to the first flag. Global flags before
/// the subcommand are skipped.
fn command_words(args: &[OsString]) -> Vec<&str> {
    let rest = args.iter().skip(command_index(args)).filter_map(|arg| arg.to_str());
    rest.take_while(|word| !word.starts_with('-')).collect()
}

/// Makes every boolean flag accept `--flag=false`, as Go's flag packages do.
fn with_switches(command: clap::Command) -> clap::Command {
    command
        .mut_args(|arg| {
            if !matches!(arg.get_action(), ArgAction::SetTrue) {
                return arg;
            }
            arg.action(ArgAction::Set)
                .num_args(0..=1)
                .require_equals(true)
                .default_value("false")
                .default_missing_value("true")
                .hide_default_value(true)
                .hide_possible_values(true)
                .value_parser(BoolishValueParser::new())
        })
        .mut_subcommands(with_switches)
}

fn report_error(error: &Error, command: &str) {
    if matches!(error.innermost(), Error::Exit(_) | Error::Several(_)) {
        return;
    }
    let program = name::get().word();
    let is_run = matches!(command, "run" | "create" | "container run" | "container create");
    let prefix = if is_run { format!("{program}: ") } else { String::new() };
    let mut text = format!("{prefix}{}\n", error.sentence());
    if let Some(hint) = error.hint() {
        text.push_str(&format!("hint: {hint}\n"));
    } else if matches!(error.innermost(), Error::Invalid(_)) {
        text.push_str(&format!("hint: run `{program} {command} --help` for usage\n"));
    }
    let _ = std::io::stderr().write_all(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(words: &[&str]) -> Result<App, clap::Error> {
        let args = std::iter::once("gantry").chain(words.iter().copied());
        let matches = parser().try_get_matches_from(args)?;
        App::from_arg_matches(&matches)
    }

    #[test]
    fn the_definition_is_consistent() {
        App::command().debug_assert();
        parser().debug_assert();
    }

    #[test]
    fn switches_take_values_and_stand_together() {
        assert!(
            parse(&["run", "-dit", "--rm=false", "--sig-proxy=false", "busybox", "sh", "-c", "x"]).is_ok()
        );
        assert!(parse(&["service", "create", "--detach=false", "img"]).is_ok());
        assert!(parse(&["run", "-h", "host", "busybox"]).is_ok());
        assert!(parse(&["ps", "-aq", "--no-trunc"]).is_ok());
        assert!(parse(&["ps", "--frobnicate"]).is_err());
    }

    #[test]
    fn switches_that_are_on_by_default_stay_on() {
        let proxied = |words: &[&str]| {
            let args = std::iter::once("gantry").chain(words.iter().copied());
            let matches = parser().try_get_matches_from(args).expect("arguments");
            let (_, run) = matches.subcommand().expect("subcommand");
            run.get_one::<bool>("sig_proxy").copied()
        };
        assert_eq!(proxied(&["run", "img"]), Some(true));
        assert_eq!(proxied(&["run", "--sig-proxy=false", "img"]), Some(false));
        assert_eq!(proxied(&["attach", "x"]), Some(true));
    }

    #[test]
    fn management_commands_and_short_forms_are_the_same() {
        for words in [
            &["container", "ls", "-a"][..],
            &["container", "list"],
            &["image", "ls"],
            &["image", "rm", "x"],
            &["network", "list"],
            &["volume", "remove", "x"],
            &["node", "list"],
            &["service", "list"],
            &["system", "events"],
            &["system", "info"],
            &["container", "top", "x", "-o", "pid"],
            &["-H", "unix:///x", "info", "--format", "json"],
        ] {
            assert!(parse(words).is_ok(), "{words:?}");
        }
    }

    #[test]
    fn help_lists_each_command_once_in_a_group() {
        let mut root = definition();
        let help = root.render_help().to_string();
        assert!(help.contains("\nApplication Commands:\n  catalog  "), "{help}");
        for command in root.get_subcommands() {
            let rows = help.matches(&format!("\n  {} ", command.get_name())).count();
            assert_eq!(rows, usize::from(!command.is_hide_set()), "{}", command.get_name());
        }
        assert!(help.lines().all(|line| line.len() <= 100), "{help}");
    }
}
