//! The CLI and daemon.json references, from the definitions that `--help` prints.

use crate::{code, markdown, table};
use clap::{Arg, Command};
use std::collections::BTreeMap;

/// Returns a command and all its visible subcommands, depth first and sorted by name.
pub fn descendants(command: &Command) -> Vec<&Command> {
    let mut children: Vec<_> = command.get_subcommands().filter(|it| !it.is_hide_set()).collect();
    children.sort_by_key(|child| child.get_name());
    std::iter::once(command).chain(children.into_iter().flat_map(descendants)).collect()
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| !arg.is_hide_set() && arg.get_id() != "help")
}

fn description(arg: &Arg) -> String {
    let mut text = markdown(&arg.get_help().unwrap_or_default().to_string());
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values: Vec<_> =
            values.iter().filter(|it| !it.is_hide_set()).map(|it| code(it.get_name())).collect();
        if !values.is_empty() && !arg.is_hide_possible_values_set() {
            text += &format!(" [values: {}]", values.join(", "));
        }
        let defaults = arg.get_default_values().iter().filter(|it| !it.is_empty());
        let defaults: Vec<_> = defaults.map(|it| code(it.display())).collect();
        if !defaults.is_empty() && !arg.is_hide_default_value_set() {
            text += &format!(" [default: {}]", defaults.join(", "));
        }
    }
    text
}

fn syntax(arg: &Arg) -> String {
    match (arg.get_short(), arg.get_long()) {
        (Some(short), Some(_)) => format!("`-{short}`, `{arg}`"),
        _ => code(arg),
    }
}

fn name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

fn link(command: &Command) -> String {
    format!("[`{}`](#{})", name(command), name(command).replace(' ', "-"))
}

pub fn page() -> String {
    let mut page = "# CLI reference

This page has the same content as `gantry COMMAND --help` and the man pages. For `gantry daemon`, see
[daemon.json](daemon.md). To run a standalone registry, see [`gantry registry`](#gantry-registry).
"
    .to_owned();
    let mut roots = [
        gantry_cli::app::definition(),
        gantry_daemon::registry::command(),
        gantry_daemon::registry::gc_command(),
    ];
    roots.iter_mut().for_each(Command::build);
    let about = |command: &Command| markdown(&command.get_about().unwrap_or_default().to_string());
    // Shortcuts such as `run` for `container run` would repeat long tables.
    let mut documented = BTreeMap::new();
    for command in roots.iter().flat_map(descendants) {
        let level = if name(command).split(' ').count() > 2 { "###" } else { "##" };
        let usage = command.clone().render_usage();
        page += &format!("\n{level} {}\n\n{}\n\n```text\n{usage}\n```\n", name(command), about(command));
        let children = command.get_subcommands().filter(|it| !it.is_hide_set());
        page += &table(["Command", "Description"], children.map(|it| [link(it), about(it)]));
        let options =
            table(["Argument", "Description"], arguments(command).map(|it| [syntax(it), description(it)]));
        let first = *documented.entry((command.get_name(), options.clone())).or_insert(command);
        if name(first) != name(command) && arguments(command).count() > 8 {
            page += &format!("\nTakes the same arguments as {}.\n", link(first));
        } else {
            page += &options;
        }
        let after_help = command.get_after_help().unwrap_or_default().to_string();
        let (notes, examples) = after_help.split_once("Examples:").unwrap_or((&after_help, ""));
        for (language, text) in [("text", notes), ("sh", &examples.replace("\n  ", "\n"))] {
            if !text.is_empty() {
                page += &format!("\n```{language}\n{}\n```\n", text.trim());
            }
        }
    }
    page
}

const DAEMON_INTRO: &str = r#"# daemon.json reference

The daemon reads `/etc/gantry/daemon.json`, or `~/.config/gantry/daemon.json` when it runs rootless. The file is
optional. Each key is also a flag of `gantry daemon`. A repeatable flag becomes an array, or an object if its values
are `KEY=VALUE` pairs. Keys that Docker also has use Docker's format, so `runtimes`, `default-ulimits`,
`default-address-pools` and `default-network-opts` take nested objects. Docker's `proxies` and `exec-root` also work.

```json
{
  "registry-mirrors": ["https://mirror.example.org"],
  "log-opts": {"max-size": "10m", "max-file": "3"},
  "default-address-pools": [{"base": "10.200.0.0/16", "size": 24}],
  "runtimes": {"crun": {"path": "/usr/bin/crun"}}
}
```

To apply a change, validate the file and restart the daemon. Containers keep running.

```sh
gantry daemon --validate && systemctl restart gantry
```

Unknown keys are errors. Docker settings that do not apply to Gantry are accepted with a warning.
"#;

pub fn daemon() -> String {
    let mut command = gantry_daemon::settings::command();
    command.build();
    let flags: Vec<_> = arguments(&command).filter(|arg| arg.get_help_heading().is_some()).collect();
    let mut page = DAEMON_INTRO.to_owned();
    for section in flags.chunk_by(|a, b| a.get_help_heading() == b.get_help_heading()) {
        let heading = section[0].get_help_heading().unwrap();
        page += &match heading.split_once(" (docs/") {
            Some((title, guide)) => format!("\n## {title}\n\nSee [the guide](../{guide}.\n"),
            None => format!("\n## {heading}\n"),
        };
        let rows = section.iter().map(|arg| {
            let key = gantry_daemon::settings::key(arg);
            let key = if gantry_daemon::settings::FLAG_ONLY.contains(&key.as_str()) {
                "(flag only)".to_owned()
            } else {
                code(&key)
            };
            [key, syntax(arg), description(arg)]
        });
        page += &table(["Key", "Flag", "Description"], rows);
    }
    page
}
