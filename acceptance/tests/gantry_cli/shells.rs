//! Help and completions: every command has a help text, and every shell can load its completion script.

use acceptance::docker::Docker;
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case, full};
use std::process::Command;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    full("every_command_has_help", every_command_has_help),
    case("completions_load_in_bash_zsh_and_fish", completions_load_in_bash_zsh_and_fish),
    full("version_and_json_answer", version_and_json_answer),
];

/// Extracts the subcommand names from help output.
fn listed(help: &str) -> Vec<String> {
    let groups = help.split("\n\n").filter_map(|section| section.split_once("Commands:\n"));
    let rows = groups.flat_map(|(_, rows)| rows.lines());
    rows.filter(|l| l.starts_with("  ") && !l.starts_with("   "))
        .filter_map(|l| l.split_whitespace().next())
        .map(str::to_owned)
        .collect()
}

fn walk(gantry: &Docker, words: &[String], count: &mut usize) {
    let flags: &[&str] = if words.is_empty() { &["help", "--all"] } else { &["--help"] };
    let line = Vec::from_iter(words.iter().map(String::as_str).chain(flags.iter().copied()));
    let help = gantry.try_run(&line);
    assert!(help.code == 0 && help.err.is_empty(), "{line:?}: {}", help.err);
    // `daemon` and `cri` share their help, which has a usage line for each.
    let command = words.iter().fold("gantry".to_owned(), |command, word| format!("{command} {word}"));
    let usage = help.out.split("\n\n").find(|section| section.starts_with("Usage: "));
    assert!(usage.is_some_and(|usage| usage.contains(&command)), "{line:?}: {}", help.out);
    assert!(help.out.lines().all(|l| l.chars().count() <= 100), "{line:?}: a line is too long\n{}", help.out);
    *count += 1;
    for next in listed(&help.out) {
        let deeper: Vec<String> = words.iter().cloned().chain([next]).collect();
        walk(gantry, &deeper, count);
    }
}

fn every_command_has_help(nodes: &Nodes) {
    let mut count = 0;
    walk(&nodes.docker(1).by(acceptance::nodes::gantry()), &[], &mut count);
    assert!(count > 130, "only {count} commands have help");
}

fn completions_load_in_bash_zsh_and_fish(nodes: &Nodes) {
    let file = b"services: {web: {image: 'sample:1', deploy: {replicas: 0}}}";
    assert_eq!(nodes.cli(1).with_input("up -p shop -f -", file).code, 0);
    let client = acceptance::nodes::client();
    let run = |shell: &str, arguments: &[&str], script: &str| {
        let mut command = Command::new(shell);
        command.env("PATH", format!("{}:/usr/bin:/bin", client.parent().expect("a directory").display()));
        command.env("GANTRY_HOST", format!("unix://{}", nodes.docker(1).socket().display()));
        let output = command.args(arguments).args(["-c", script]).output();
        let output =
            output.unwrap_or_else(|e| panic!("start {shell}: {e}; install Debian's package {shell}"));
        let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success() && err.is_empty(), "{shell}: {err}");
        Vec::from_iter(out.lines().filter_map(|it| it.split_whitespace().next()).map(str::to_owned))
    };
    let zsh =
        "autoload -Uz compinit && compinit -u -D && source <(gantry completion zsh) && print $_comps[gantry]";
    assert_eq!(run("zsh", &["-f"], zsh), ["_clap_dynamic_completer_gantry"]);
    for (line, expected) in [
        ("service sc", "scale"),
        ("service logs sh", "shop_web"),
        ("service inspect sh", "shop_web"),
        ("rollback -p s", "shop"),
        ("compose -p shop logs w", "web"),
        ("node update node2", &nodes.hostname(2)),
        ("--node node2", &nodes.hostname(2)),
        ("--context def", "default"),
        ("context use def", "default"),
        ("cp /etc/passw", "/etc/passwd"),
        (&format!("-H unix://{} service logs sh", nodes.docker(1).socket().display()), "shop_web"),
        ("compose --project-name=shop logs w", "web"),
    ] {
        let (_, word) = line.rsplit_once(' ').expect("two words");
        let bash = format!(
            "source <(gantry completion bash); COMP_LINE='gantry {line}'; COMP_POINT=${{#COMP_LINE}}; _gantry gantry {word}; \
             echo $COMPREPLY"
        );
        assert_eq!(run("bash", &["--norc"], &bash), [expected], "{line}");
        let fish = format!("gantry completion fish | source; complete -C 'gantry {line}'");
        assert_eq!(
            run("fish", &["--no-config"], &fish).first().map(String::as_str),
            Some(expected),
            "{line}"
        );
    }
    // The text before the cursor, the word that Bash completes, and the text after the cursor.
    for (before, word, after, expected) in [
        ("--node=node2", "node2", "", nodes.hostname(2).as_str()),
        ("compose logs w", "w", " -p shop", "web"),
    ] {
        let bash = format!(
            "source <(gantry completion bash); COMP_LINE='gantry {before}'; COMP_POINT=${{#COMP_LINE}}; \
             COMP_LINE+='{after}'; _gantry gantry {word}; echo $COMPREPLY"
        );
        assert_eq!(run("bash", &["--norc"], &bash), [expected], "{before}{after}");
    }
}

fn version_and_json_answer(nodes: &Nodes) {
    let gantry = nodes.cli(1);
    let text = gantry.ok("version");
    for part in ["Client: Gantry", "API version:", "OS/Arch:", "Server: Gantry", "Git commit:"] {
        assert!(text.contains(part), "{part} is not in\n{text}");
    }
    assert_eq!(
        gantry.ok_args(&["version", "-f", "{{.Client.Version}}"]),
        gantry.ok_args(&["version", "-f", "{{.Server.Version}}"])
    );
    for line in ["version --format json", "info --format json"] {
        let parsed: Result<serde_json::Value, _> = serde_json::from_str(&gantry.ok(line));
        assert!(parsed.is_ok_and(|v| v.is_object()), "{line}");
    }
    assert!(gantry.ok("--version").starts_with("gantry "));
}
