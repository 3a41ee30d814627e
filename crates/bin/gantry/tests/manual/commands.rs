//! Checks the `gantry` commands in the manual and in help examples against the CLI definition.

use crate::{read_files, root};
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};

/// Returns the arguments of each `gantry` command in a shell script.
fn invocations(script: &str) -> Vec<Vec<String>> {
    let mut script = script.replace("\\\n", " ");
    // Move each command substitution to a line of its own.
    while let Some(start) = script.rfind("$(")
        && let Some(length) = script[start..].find(')')
    {
        let inner = script[start + 2..start + length].to_owned();
        script.replace_range(start..=start + length, "1");
        script += &format!("\n{inner}");
    }
    let is_operator = |word: &String| word.trim_start_matches('2').starts_with(['|', '&', ';', '<', '>']);
    let mut found = Vec::new();
    for words in script.lines().filter_map(shlex::split) {
        for command in words.split(is_operator) {
            let command = command.iter().skip_while(|word| *word == "sudo" || word.contains('='));
            found.push(command.cloned().collect::<Vec<_>>());
        }
    }
    found.retain(|command| command.first().is_some_and(|program| program == "gantry"));
    found
}

#[test]
fn documented_commands_parse() {
    let mut cli = gantry_cli::app::parser();
    let (mut count, mut errors) = (0, String::new());
    // The examples of `--help` are in reference/cli.md.
    for (path, text) in read_files(&root().join("docs"), "md") {
        let mut events = Parser::new(&text);
        while let Some(event) = events.next() {
            let Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) = event else { continue };
            let mut script = String::new();
            while info.split(' ').next() == Some("sh")
                && let Some(Event::Text(part)) = events.next()
            {
                script += &part;
            }
            for args in invocations(&script) {
                let args: Vec<&str> = args.iter().map(String::as_str).collect();
                let result = match args[1..] {
                    ["daemon" | "cri", ..] => {
                        gantry_daemon::settings::command().try_get_matches_from(&args[1..])
                    }
                    ["registry", "gc", ..] => {
                        gantry_daemon::registry::gc_command().try_get_matches_from(&args[2..])
                    }
                    ["registry", ..] => gantry_daemon::registry::command().try_get_matches_from(&args[1..]),
                    _ => cli.try_get_matches_from_mut(&args),
                };
                count += 1;
                if let Err(error) = result
                    && error.use_stderr()
                {
                    errors += &format!("{}: {}\n{error}\n", path.display(), args.join(" "));
                }
            }
        }
    }
    assert!(errors.is_empty(), "{errors}");
    assert!(count > 300, "found only {count} commands");
}

#[test]
fn commands_are_found_in_pipelines_and_substitutions() {
    let found = invocations("echo gantry | sudo gantry rm \\\n $(gantry ps -q) 2>log # gantry x");
    assert_eq!(found, [["gantry", "rm", "1"], ["gantry", "ps", "-q"]]);
}
