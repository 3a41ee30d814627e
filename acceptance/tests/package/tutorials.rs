//! Runs the commands of the README and the tutorials as written, on Debian machines with systemd.
//!
//! docs/internals/documentation.md describes the annotations of code blocks.

pub(super) mod site;

use super::machine::Machine;
use acceptance::suite::{Case, Suite, full};
use acceptance::wait;
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};
use site::Site;
use std::path::Path;
use std::time::Duration;

const CASES: &[Case<Site>] = &[
    full("the README", |site| run(&site.add_server(1), "README.md")),
    full("one server grows into a cluster", |site| {
        let servers = [1, 2, 3].map(|number| site.add_server(number));
        run(&servers[0], "docs/getting-started/single-server.md");
        run(&servers[0], "docs/getting-started/cluster.md");
    }),
    full("switching from Docker", |site| {
        let server = site.add_server(1);
        super::migration::bring_docker(&server);
        run(&server, "docs/getting-started/switch-from-docker.md");
    }),
];

const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

/// Carries the working directory and variables from one block to the next, as in a reader's shell.
const SHELL_PRELUDE: &str = r#"exec 2>&1
[ ! -f /run/tutorial.env ] || . /run/tutorial.env
cd "$PWD"
trap 'export -p >/run/tutorial.env' EXIT
set -a -e -o pipefail
"#;

/// Registers the tutorials in the `package` area, whose tests get the Debian packages.
pub fn register(suite: &mut Suite) {
    suite.add("package::tutorials", Site::new, &[CASES]);
}

/// A shell code block and its expected result.
struct Step {
    script: String,
    retries: bool,
    fails: bool,
    output: String,
}

fn parse(markdown: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut events = Parser::new(markdown);
    while let Some(event) = events.next() {
        let Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) = event else { continue };
        let mut text = String::new();
        while let Some(Event::Text(part)) = events.next() {
            text += &part;
        }
        match &*info {
            "sh" | "sh retry" | "sh fails" | "sh retry fails" => {
                let (retries, fails) = (info.contains("retry"), info.contains("fails"));
                steps.push(Step { script: text, retries, fails, output: String::new() });
            }
            "text output" => steps.last_mut().expect("output follows a command").output = text,
            // These commands build the package under test, or run this test.
            "sh build" => assert!(text.lines().all(|line| line.starts_with("cargo xtask ")), "{text}"),
            _ => panic!("unknown code block type {info:?}"),
        }
    }
    steps
}

/// Returns whether `line` matches `pattern`, in which `...` stands for any text.
fn matches(pattern: &str, line: &str) -> bool {
    let Some((prefix, pattern)) = pattern.split_once("...") else { return pattern == line };
    line.strip_prefix(prefix)
        .is_some_and(|rest| (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|end| matches(pattern, end)))
}

fn attempt(machine: &Machine, step: &Step) -> Result<String, String> {
    let result = machine.try_run("bash /srv/step.sh");
    wait::that((result.code != 0) == step.fails, format!("exit code {}:\n{}", result.code, result.out))?;
    let collapse_spaces = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut lines = result.out.lines().map(collapse_spaces);
    for pattern in step.output.lines().map(collapse_spaces) {
        let found = lines.any(|line| matches(&pattern, &line));
        wait::that(found, format!("no line matches {pattern:?}:\n{}", result.out))?;
    }
    Ok(result.out)
}

fn run(machine: &Machine, page: &str) {
    let markdown = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page));
    let steps = parse(&markdown.unwrap_or_else(|e| panic!("read {page}: {e}")));
    assert!(!steps.is_empty(), "{page} has no commands");
    machine.ok("rm -f /run/tutorial.env");
    for step in steps {
        println!("$ {}", step.script.trim_end());
        // Pebble stands in for Let's Encrypt.
        let script =
            step.script.replace("--acme-email", "--acme-server https://acme.test:14000/dir --acme-email");
        machine.write("srv/step.sh", format!("{SHELL_PRELUDE}{script}").as_bytes());
        let output = if step.retries {
            wait::until(&step.script, RETRY_TIMEOUT, || attempt(machine, &step))
        } else {
            attempt(machine, &step).unwrap_or_else(|e| panic!("{page}: {e}\n{}", machine.journal()))
        };
        println!("{output}");
    }
}
