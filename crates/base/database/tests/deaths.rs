//! Tests that acknowledged writes survive when the process is killed.

use gantry_database::Database;
use redb::{ReadableTable, TableDefinition};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const NUMBERS: TableDefinition<'static, &str, u64> = TableDefinition::new("numbers");
const FILE: &str = "GANTRY_DATABASE_TEST";

fn last(database: &Database) -> u64 {
    let read = database.read(|transaction| {
        let table = transaction.open_table(NUMBERS)?;
        Ok::<_, redb::Error>(table.get("last")?.map_or(0, |value| value.value()))
    });
    read.unwrap_or(0)
}

/// Entry point of the child process that gets killed; not a real test.
#[test]
fn count() {
    let Some(path) = std::env::var_os(FILE) else { return };
    let database = Database::open(Path::new(&path), 1 << 20).unwrap();
    let mut out = std::io::stderr();
    for number in last(&database) + 1..u64::MAX {
        let written = database.write(|transaction| {
            let mut table = transaction.open_table(NUMBERS)?;
            table.insert("last", number)?;
            // Insert and remove records so that pages are allocated and freed.
            table.insert(format!("{}", number % 50).as_str(), number)?;
            table.remove(format!("{}", (number + 25) % 50).as_str())?;
            Ok::<_, redb::Error>(())
        });
        written.unwrap();
        writeln!(out, "{number}").unwrap();
    }
}

/// Runs the child process for `life` and returns the last number that it acknowledged.
fn run_for(life: Duration, path: &Path) -> Option<u64> {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "count", "--nocapture"]).env(FILE, path);
    let mut child = command.stderr(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let told = BufReader::new(child.stderr.take().unwrap());
    std::thread::sleep(life);
    child.kill().unwrap();
    child.wait().unwrap();
    told.lines().map_while(Result::ok).filter_map(|line| line.parse().ok()).last()
}

#[test]
fn what_was_acknowledged_outlives_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("numbers.redb");
    let mut told = 0;
    for round in 0..150 {
        // Short lifetimes kill the child while it is recovering from the previous crash.
        let life = Duration::from_millis(if round % 3 == 0 { 10 + round * 7 % 60 } else { round % 12 });
        told = run_for(life, &path).unwrap_or(told);
        if round % 3 == 2 {
            let found = last(&Database::open(&path, 1 << 20).unwrap());
            assert!(found >= told, "round {round}: {told} was acknowledged, and {found} is there");
        }
    }
}

#[test]
fn a_panic_while_opening_names_the_file_and_the_remedy() {
    if std::env::var_os("PANIC_WHILE_OPENING").is_some() {
        gantry_database::explain_panic(Path::new("a.redb"), "Wrong", || ());
        gantry_database::explain_panic(Path::new("b.redb"), "Restore it", || panic!("simulated"));
    }
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.args(["--nocapture", "a_panic_while_opening"]).env("PANIC_WHILE_OPENING", "1");
    let printed = String::from_utf8(child.output().unwrap().stderr).unwrap();
    assert!(printed.contains("failed to open b.redb: the file is damaged. Restore it"), "{printed}");
}
