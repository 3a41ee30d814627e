//! Flag parity: `gantry` accepts every `docker` flag on the commands that both have, and `gantry compose` has
//! every `docker compose` command and flag.
//!
//! No daemon is needed. The `docker compose` flags come from a recorded snapshot.

use acceptance::suite::{Case, case};
use clap::CommandFactory;
use std::collections::BTreeSet;
use std::process::Command;

/// The tests in this module.
pub const CASES: &[Case<()>] = &[
    case("commands that Docker lacks have examples", own_commands_have_examples),
    case("every_flag_of_the_stock_client_exists_here", every_flag_of_the_stock_client_exists_here),
    case(
        "every_command_and_flag_of_docker_compose_exists_here",
        every_command_and_flag_of_docker_compose_exists_here,
    ),
];

/// Flags without a meaning on Linux, or for features that this version lacks: checkpoints.
const UNSUPPORTED_FLAGS: [(&str, &str); 15] = [
    ("", "cpu-count"),
    ("", "cpu-percent"),
    ("", "io-maxbandwidth"),
    ("", "io-maxiops"),
    ("", "kernel-memory"),
    ("", "credential-spec"),
    ("", "credential-spec-add"),
    ("", "external-ca"),
    ("", "tree"),
    ("", "use-api-socket"),
    ("image inspect", "platform"),
    ("history", "platform"),
    ("rmi", "platform"),
    ("start", "checkpoint"),
    ("start", "checkpoint-dir"),
];

const COMMANDS: &str = "run create ps logs exec attach start stop restart kill pause unpause wait rm inspect events pull \
    push images tag rmi load save import export cp rename top stats diff commit update port history info version login \
    logout build|container ls|container prune|image ls|image prune|image inspect|network create|network ls|network inspect\
    |network connect|network disconnect|network rm|network prune|volume create|volume ls|volume inspect|volume rm\
    |volume prune|system df|builder prune|system prune|system events|swarm init|swarm join|swarm join-token|swarm leave|swarm update\
    |swarm unlock|swarm unlock-key|node ls|node inspect|node ps|node update|node promote|node demote|node rm\
    |service create|service ls|service ps|service inspect|service update|service scale|service logs|service rollback\
    |service rm|secret create|secret ls|secret inspect|secret rm|config create|config ls|config inspect|config rm";

fn commands() -> Vec<Vec<&'static str>> {
    let (single, management) = COMMANDS.split_once('|').expect("two kinds of commands");
    let single = single.split_whitespace().map(|word| vec![word]);
    single.chain(management.split('|').map(|words| words.split_whitespace().collect())).collect()
}

/// Parses the short and long flags from `docker … --help`.
fn flags_of_docker(words: &[&str]) -> BTreeSet<(Option<char>, String)> {
    let output = Command::new(acceptance::docker::executable())
        .args(words)
        .arg("--help")
        .output()
        .expect("run the docker client");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let mut flags = BTreeSet::new();
    for line in text.lines() {
        let mut parts = line.split_whitespace().take(2);
        let (first, second) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let short = first.strip_suffix(',').and_then(|s| s.strip_prefix('-')).and_then(|s| s.chars().next());
        let long = if short.is_some() { second } else { first };
        // Flags start by column 7. Lines indented further continue a description.
        let indent = line.len() - line.trim_start().len();
        if let Some(long) = long.strip_prefix("--").filter(|_| indent <= 6) {
            flags.insert((short, long.to_owned()));
        }
    }
    flags
}

/// Returns the flag's name if `command` does not accept it.
fn lacks(command: &clap::Command, short: Option<char>, long: &str) -> Option<String> {
    let argument = command
        .get_arguments()
        .find(|a| a.get_long() == Some(long) || a.get_all_aliases().unwrap_or_default().contains(&long));
    let Some(argument) = argument else { return Some(format!("--{long}")) };
    let others = argument.get_all_short_aliases().unwrap_or_default();
    let short = short.filter(|short| !argument.get_short().into_iter().chain(others).any(|s| s == *short))?;
    Some(format!("-{short} (--{long})"))
}

fn every_flag_of_the_stock_client_exists_here(_: &()) {
    let mut app = gantry_cli::app::App::command();
    app.build();
    let mut missing = Vec::new();
    let mut seen = 0;
    for words in commands() {
        let name = words.join(" ");
        let mut command = &app;
        for word in &words {
            let next = command
                .get_subcommands()
                .find(|c| c.get_name() == *word || c.get_all_aliases().any(|a| a == *word));
            command = next.unwrap_or_else(|| panic!("gantry has no command {name}"));
        }
        for (short, long) in flags_of_docker(&words) {
            seen += 1;
            if long.starts_with("topology-")
                || UNSUPPORTED_FLAGS.iter().any(|(of, flag)| *flag == long && (of.is_empty() || *of == name))
            {
                continue;
            }
            missing.extend(lacks(command, short, &long).map(|flag| format!("{name} {flag}")));
        }
    }
    assert!(seen > 300, "the help of the docker client was not understood: only {seen} flags found");
    assert!(missing.is_empty(), "{} flags are missing:\n{}", missing.len(), missing.join("\n"));
}

/// Command groups that are rejected entirely, with an explanation.
const REFUSED: [&str; 2] = ["bridge", "alpha"];

fn every_command_and_flag_of_docker_compose_exists_here(_: &()) {
    let mut app = gantry_cli::app::App::command();
    app.build();
    let compose = app.find_subcommand("compose").expect("gantry compose");
    let (mut missing, mut seen) = (Vec::new(), 0);
    for line in include_str!("compose-flags.txt").lines().filter(|line| !line.starts_with('#')) {
        let (name, flags) = line.split_once(' ').unwrap_or((line, ""));
        let command = if name == "compose" { Some(compose) } else { compose.find_subcommand(name) };
        let Some(command) = command else {
            missing.push(name.to_owned());
            continue;
        };
        let flags = flags.split_whitespace().filter(|_| !REFUSED.contains(&name));
        for flag in flags.chain((name != "compose").then_some("--dry-run")) {
            seen += 1;
            let (short, long) = flag.split_once('/').unwrap_or(("", flag));
            let lack = lacks(command, short.chars().nth(1), long.trim_start_matches('-'));
            missing.extend(lack.map(|flag| format!("{name} {flag}")));
        }
    }
    assert!(seen > 150, "the list was not understood: only {seen} flags found");
    assert!(missing.is_empty(), "{} are missing:\n{}", missing.len(), missing.join("\n"));
}

fn own_commands_have_examples(_: &()) {
    let mut app = gantry_cli::app::definition();
    app.build();
    let compose_commands =
        include_str!("compose-flags.txt").lines().filter_map(|line| line.split(' ').next());
    let compose_commands: Vec<_> = compose_commands.map(|name| format!("compose {name}")).collect();
    let docker_has = |name: &str| {
        let help =
            Command::new(acceptance::docker::executable()).args(name.split(' ')).arg("--help").output();
        let help = help.expect("run the docker client").stdout;
        compose_commands.iter().any(|it| it == name)
            || String::from_utf8_lossy(&help).contains(&format!("docker {name}"))
    };
    let (mut pending, mut missing) = (vec![&app], Vec::new());
    while let Some(command) = pending.pop() {
        pending.extend(command.get_subcommands().filter(|it| !it.is_hide_set()));
        let name = command.get_bin_name().unwrap_or_default().trim_start_matches("gantry ");
        let has_examples =
            command.get_after_help().is_some_and(|text| text.to_string().contains("Examples:"));
        if !command.has_subcommands() && !has_examples && !docker_has(name) {
            missing.push(name);
        }
    }
    assert!(missing.is_empty(), "add examples to crates/bin/cli/src/help/examples.txt: {missing:?}");
}
