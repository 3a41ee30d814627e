//! Compares how Gantry and Docker Compose read loose and unusual YAML.

use acceptance::suite::{Case, full};
use acceptance::{docker, fixtures, nodes, wait};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

pub const CASES: &[Case<()>] =
    &[full("YAML is read as Docker Compose reads it", compare).requires(fixtures::micromamba)];

const SERVICES: &str = "services: {a: {image: a}}";

/// Returns the resolved project, or the error message.
fn config(command: &mut Command, dir: &Path) -> Result<Value, String> {
    command.args(["-p", "app", "config", "--format", "json"]).current_dir(dir);
    let output = docker::answer(wait::output(command).expect("run compose config"));
    assert!(output.code <= 1, "{output:?}");
    serde_json::from_str(&output.out).map_err(|_| output.err)
}

fn compare(_: &()) {
    let compose = docker::reference_clients().join("docker-compose");
    let dir = tempfile::tempdir().expect("create a directory");
    let read = |bytes: &[u8]| {
        std::fs::write(dir.path().join("compose.yaml"), bytes).expect("write the file");
        (
            config(&mut Command::new(&compose), dir.path()),
            config(Command::new(nodes::gantry()).arg("compose"), dir.path()),
        )
    };
    let utf16: Vec<u8> = format!("\u{feff}{SERVICES}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let (expected, found) = read(&utf16);
    assert_eq!(expected.expect("Docker Compose reads UTF-16"), found.expect("Gantry reads UTF-16"));

    let symbols = [('⏎', "\n"), ('␍', "\r"), ('⇥', "\t"), ('␣', " "), ('Ⓑ', "\u{feff}"), ('§', SERVICES)];
    let corpus = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/applications/yaml.txt"));
    let mut differences = Vec::new();
    for line in corpus.expect("read the corpus").lines().filter(|it| !it.is_empty() && !it.starts_with("//"))
    {
        let stricter = line.strip_prefix("stricter ");
        let rejected = line.strip_prefix("rejected ");
        let text =
            symbols.iter().fold(stricter.or(rejected).unwrap_or(line).to_owned(), |text, (from, to)| {
                text.replace(*from, to)
            });
        let (expected, found) = read(text.as_bytes());
        // Gantry may accept more than Docker Compose, but must never read a different value.
        let is_correct = match stricter {
            Some(_) => expected.is_ok() && found.as_ref().is_err_and(|error| error.contains("invalid YAML")),
            None if rejected.is_some() => expected.is_err(),
            None => expected.is_ok() && expected == found,
        };
        if !is_correct {
            differences.push(format!("{line}\n  Compose: {expected:?}\n  Gantry: {found:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
