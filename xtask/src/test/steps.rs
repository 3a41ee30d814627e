//! The steps of a run of the tests: one by one or in lanes, with their times and failures.

use crate::{Outcome, root};
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The tags of the lanes. A suite puts its tag into the names of its nodes.
const LANES: [&str; 3] = ["a", "b", "c"];

/// Where the suites note each case that fails.
pub fn failures() -> PathBuf {
    root().join("target/failures.txt")
}

/// What was done, how long each step took, and which ones failed.
pub struct Steps {
    began: Instant,
    times: Vec<(String, Duration)>,
    failed: Vec<String>,
    /// What the failed tests of crates have said.
    panics: Vec<String>,
}

impl Steps {
    /// The time counts from now.
    pub fn new() -> Steps {
        Steps { began: Instant::now(), times: Vec::new(), failed: Vec::new(), panics: Vec::new() }
    }

    /// The time since the beginning.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Does some work, and notes its time.
    pub fn timed<T>(&mut self, name: &str, work: impl FnOnce() -> T) -> T {
        let (began, result) = (Instant::now(), work());
        self.times.push((name.to_owned(), began.elapsed()));
        result
    }

    /// Runs a command. A failure does not keep later steps from running.
    pub fn run(&mut self, name: &str, command: &mut Command) {
        let status = self.timed(name, || command.status());
        self.judge(name, status);
    }

    fn judge(&mut self, name: &str, status: io::Result<ExitStatus>) {
        match status {
            Ok(status) if status.success() => {}
            Ok(_) => self.failed.push(name.to_owned()),
            Err(error) => self.failed.push(format!("{name} ({error})")),
        }
    }

    /// Runs a command in each lane, until none is left. The output of each is printed when it has ended.
    pub fn run_in_lanes(&mut self, commands: Vec<(&str, Command)>) {
        let (waiting, steps) = (Mutex::new(commands.into_iter()), Mutex::new(self));
        let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next();
        let lane = |tag: &str| {
            while let Some((name, mut command)) = next() {
                let (began, log) = (Instant::now(), root().join(format!("target/lane-{tag}.log")));
                let status = File::create(&log).and_then(|file| {
                    command.env("GANTRY_SUITE_TAG", tag).stdout(file.try_clone()?).stderr(file).status()
                });
                let output = String::from_utf8_lossy(&std::fs::read(&log).unwrap_or_default()).into_owned();
                let mut steps = steps.lock().unwrap_or_else(PoisonError::into_inner);
                // A run that is cut off prints no table.
                println!("{output}{name}: ended {} s after the start", steps.began.elapsed().as_secs());
                steps.times.push((format!("{name}, in lane {tag}"), began.elapsed()));
                steps.panics.extend(panics(&output));
                steps.judge(name, status);
            }
        };
        std::thread::scope(|scope| {
            for tag in LANES {
                scope.spawn(|| lane(tag));
            }
        });
    }

    /// Prints how long each step took.
    pub fn print_times(&self) {
        let total = ("all".to_owned(), self.began.elapsed());
        for (name, time) in self.times.iter().chain([&total]) {
            eprintln!("{:>6} s  {name}", time.as_secs());
        }
    }

    /// An error that repeats each failure, because CI cuts the middle of a long output.
    pub fn outcome(&self) -> Outcome {
        if self.failed.is_empty() {
            return Ok(());
        }
        let cases = std::fs::read_to_string(failures()).unwrap_or_default() + &self.panics.join("\n");
        Err(format!("tests failed: {}\n{}", self.failed.join(", "), cases.trim_end()))
    }
}

/// One line for each failed test in the output of cargo's test runner: its name, and the beginning of what it said.
fn panics(output: &str) -> impl Iterator<Item = String> {
    output.split("\n---- ").skip(1).map(|report| {
        let report = report.split("\nfailures:").next().unwrap_or_default();
        let (name, said) = report.split_once(" stdout ----").unwrap_or(("", report));
        let said = said.find("panicked at").map_or(said, |at| &said[at..]);
        format!("{name}: {}", said.trim().replace('\n', " | ")).chars().take(700).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_tests_are_found_in_the_output() {
        let output = "test a ... FAILED\n\nfailures:\n\n---- a stdout ----\nnoise\nthread 'a' panicked at x.rs:1:\nwhy\n\n\
                      ---- b stdout ----\nError: no\n\nfailures:\n    a\n    b\n";
        assert_eq!(panics(output).collect::<Vec<_>>(), ["a: panicked at x.rs:1: | why", "b: Error: no"]);
    }
}
