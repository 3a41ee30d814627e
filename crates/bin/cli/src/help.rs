//! Adds command groups and examples to the CLI definition.
//!
//! This runs only when help is printed, so it does not slow down other commands.

use clap::Command;
use std::collections::BTreeMap;

/// Examples for `--help`, separated by blank lines. Each example consists of a comment and a command line.
/// The command line determines which command's help shows the example.
const EXAMPLES: &str = include_str!("help/examples.txt");

/// Top-level help headings and their commands. Ungrouped commands are listed last, as in Docker.
const GROUPS: &[(&str, &str)] = &[
    ("Common Commands", "run exec ps build pull push images login logout version info"),
    ("Application Commands", "up down deploy git catalog releases rollback compose job"),
    ("Database Commands", "addon port-forward member plan backup"),
    ("Monitoring Commands", "status doctor alert dashboard"),
    (
        "Management Commands",
        "builder container context image migrate network playground plugin system volume",
    ),
    (
        "Cluster Commands",
        "cluster config fault ingress live-migrate maintenance node operation qos-class quota resource \
         secret service setup swarm",
    ),
    ("Access Control Commands", "audit can-i group provider role socket team token user whoami"),
];

/// Help section for the server subcommands. These subcommands have separate argument parsers, so the
/// generated help does not list them.
const SERVERS: &str = "Server Commands:
  cri           Run a container runtime for Kubernetes
  daemon        Run the node daemon
  registry      Run a standalone OCI registry";

/// Returns `root` with grouped commands and examples.
pub fn decorate(root: Command) -> Command {
    let template = format!(
        "{{usage-heading}} {{usage}}\n\n{{about}}\n\n{}{SERVERS}\n\nGlobal Options:\n{{options}}{{after-help}}",
        command_list(&root)
    );
    let mut examples = BTreeMap::<_, Vec<_>>::new();
    for example in EXAMPLES.trim_end().split("\n\n") {
        examples.entry(command_path(&root, example)).or_default().push(example);
    }
    add_examples(root, "", &examples).help_template(template)
}

fn command_list(root: &Command) -> String {
    let mut remaining: BTreeMap<_, _> =
        root.get_subcommands().filter(|it| !it.is_hide_set()).map(|it| (it.get_name(), it)).collect();
    let row = |command: &Command| {
        format!("  {:<14}{}\n", command.get_name(), command.get_about().unwrap_or_default())
    };
    let mut text = String::new();
    for (heading, names) in GROUPS {
        let rows: String = names.split(' ').filter_map(|name| remaining.remove(name)).map(row).collect();
        text += &format!("{heading}:\n{rows}\n");
    }
    format!("{text}Commands:\n{}\n", remaining.into_values().map(row).collect::<String>())
}

/// Returns the subcommand that an example runs, such as `/job/create`.
fn command_path(mut command: &Command, example: &str) -> String {
    let line = example.split_once("\ngantry ").unwrap_or_default().1;
    let names = line.split_whitespace().map_while(|word| {
        command = command.find_subcommand(word)?;
        Some(format!("/{}", command.get_name()))
    });
    names.collect()
}

fn add_examples(mut command: Command, path: &str, examples: &BTreeMap<String, Vec<&str>>) -> Command {
    if let Some(own) = examples.get(path) {
        let notes = command.get_after_help().map(|notes| format!("{notes}\n\n")).unwrap_or_default();
        let indented: Vec<_> = own.iter().map(|example| example.replace('\n', "\n  ")).collect();
        command = command.after_help(format!("{notes}Examples:\n  {}", indented.join("\n\n  ")));
    }
    command.mut_subcommands(|subcommand| {
        let path = format!("{path}/{}", subcommand.get_name());
        add_examples(subcommand, &path, examples)
    })
}
