//! Adds command groups and examples to the CLI definition.
//!
//! This runs only when help is printed, so it does not slow down other commands.

use clap::Command;
use std::collections::BTreeMap;

/// Examples for `--help`, separated by blank lines. Each example consists of a comment and a command line.
/// The command line determines which command's help shows the example.
const EXAMPLES: &str = include_str!("help/examples.txt");

/// The commands of everyday work.
const COMMON: &str = "connect up down deploy status releases rollback dashboard ps logs exec run";

/// The other commands, by heading. Those that are in no group, such as Docker's shortcuts, are listed last.
const GROUPS: &[(&str, &str)] = &[
    ("Application", "catalog compose git ingress job"),
    ("Database", "addon backup member plan port-forward"),
    ("Monitoring", "alert channel doctor operation timeline"),
    ("Container", "build builder container image network plugin system volume"),
    ("Cluster", "cluster config migrate node resource secret service setup swarm"),
    ("Scheduling", "fault live-migrate maintenance qos-class quota"),
    ("Access", "audit can-i group login logout provider role socket team token user whoami"),
    ("Client", "completion context playground version"),
];

/// The commands that only the executable with the server has.
pub const SERVER_COMMANDS: [&str; 4] = ["cri", "daemon", "playground", "registry"];

/// Help section for the server subcommands. These subcommands have separate argument parsers, so the
/// generated help does not list them.
const SERVERS: &str = "Server Commands:
  cri           Run a container runtime for Kubernetes
  daemon        Run the node daemon
  registry      Run a standalone OCI registry\n\n";

/// Returns `root` with grouped commands and examples.
pub fn decorate(root: Command) -> Command {
    let servers = if cfg!(feature = "server") { SERVERS } else { "" };
    let template = format!(
        "{{usage-heading}} {{usage}}\n\n{{about}}\n\n{}{servers}Global Options:\n{{options}}{{after-help}}",
        command_list(&root)
    );
    let mut examples = BTreeMap::<_, Vec<_>>::new();
    for example in EXAMPLES.trim_end().split("\n\n") {
        examples.entry(command_path(&root, example)).or_default().push(example);
    }
    // These are the examples of commands that the client lacks.
    examples.remove("");
    add_examples(root, "", &examples).help_template(template)
}

/// Returns the top-level help, which fits on one screen.
pub fn summary(root: &Command) -> String {
    let common = String::from_iter(COMMON.split(' ').filter_map(|name| root.find_subcommand(name)).map(row));
    let group = |(heading, names): &(&str, &str)| {
        let names = names.split(' ').filter(|name| root.find_subcommand(name).is_some());
        format!("  {heading:<14}{}\n", Vec::from_iter(names).join(" "))
    };
    format!(
        "Usage: gantry [OPTIONS] <COMMAND>\n\nCommon Commands:\n{common}\nMore:\n{}\n\
         Docker's commands work too. Run 'gantry help --all' for all commands and the global options,\n\
         or 'gantry COMMAND --help' for one command.\n",
        String::from_iter(GROUPS.iter().map(group))
    )
}

fn row(command: &Command) -> String {
    format!("  {:<14}{}\n", command.get_name(), command.get_about().unwrap_or_default())
}

fn command_list(root: &Command) -> String {
    let mut remaining: BTreeMap<_, _> =
        root.get_subcommands().filter(|it| !it.is_hide_set()).map(|it| (it.get_name(), it)).collect();
    let mut text = String::new();
    for (heading, names) in [("Common", COMMON)].iter().chain(GROUPS) {
        let rows: String = names.split(' ').filter_map(|name| remaining.remove(name)).map(row).collect();
        text += &format!("{heading} Commands:\n{rows}\n");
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

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_summary_fits_on_one_screen_and_names_only_real_commands() {
        let root = crate::app::App::command();
        let text = summary(&root);
        assert!(text.lines().count() <= 28 && text.lines().all(|line| line.len() <= 100), "{text}");
        for name in GROUPS.iter().flat_map(|(_, names)| names.split(' ')).chain(COMMON.split(' ')) {
            assert!(root.find_subcommand(name).is_some() || SERVER_COMMANDS.contains(&name), "{name}");
        }
    }
}
