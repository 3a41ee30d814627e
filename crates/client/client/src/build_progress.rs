//! The state of a running build, and its representations as text.

#[cfg(test)]
mod fixtures;
pub(crate) mod plain;
pub mod record;
pub mod screen;
pub mod status;

use gantry_model::build::Event;
use record::{Record, StepState, shown};
use std::fmt::Write;

/// How often the progress is reported while the daemon sends no event.
pub const REDRAW_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);
/// How many lines of a failed step to repeat for a user who has already seen them.
pub const FAILURE_TAIL_LINES: usize = 10;

/// The progress of a build, as a frontend gets it.
pub struct BuildProgress<'a> {
    /// The state of the build so far.
    pub record: &'a Record,
    /// What has happened.
    pub update: Update<'a>,
    /// The new lines of plain output.
    pub text: &'a str,
    /// Whether to show only a failure.
    pub is_quiet: bool,
}

/// A step in the progress of a build.
#[derive(Clone, Copy)]
pub enum Update<'a> {
    /// The daemon has sent an event.
    Event(&'a Event),
    /// Time has passed.
    Tick,
    /// The build has ended.
    End,
    /// The build has ended with an error in these Dockerfile lines. It follows `End`.
    Failure(&'a str),
}

/// Formats the last `count` output lines of each failed step.
pub fn failures(record: &Record, count: usize) -> String {
    record.begun().filter(|step| step.failure().is_some()).map(|step| tail(step, count)).collect()
}

/// Formats the warnings of a build.
pub fn warnings(record: &Record) -> String {
    // `--check` covers only warnings that refer to Dockerfile lines.
    let (of_lines, others): (Vec<_>, Vec<_>) = record.warnings.iter().partition(|one| one.lines.is_some());
    let mut text = match of_lines.len() {
        0 => String::new(),
        1 => "\n 1 warning found (use --check for details):\n".to_owned(),
        count => format!("\n {count} warnings found (use --check for details):\n"),
    };
    for warning in of_lines {
        let _ = writeln!(text, " - {}", shown(&warning.short));
    }
    for warning in others {
        let _ = writeln!(text, "WARNING: {}. {}", shown(&warning.short), shown(&warning.detail));
    }
    text
}

/// Formats the last `count` output lines of a failed step.
fn tail(known: &StepState, count: usize) -> String {
    let mut text = format!("------\n > {}:\n", shown(&known.step.name));
    for line in known.lines.iter().skip(known.lines.len().saturating_sub(count)) {
        let _ = writeln!(text, "{line}");
    }
    text + "------\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use fixtures::{failed, output, started};

    #[test]
    fn a_failed_step_repeats_its_last_lines() {
        let mut record = Record::default();
        record.take(&started(1, "[2/2] RUN make", 0.0));
        record.take(&output(1, 0.5, "a\nb\nc\n"));
        record.take(&failed(1, "[2/2] RUN make", 0.0, 1.0, "no"));
        let known = record.begun().next().unwrap();
        assert_eq!(tail(known, 2), "------\n > [2/2] RUN make:\n0.500 b\n0.500 c\n------\n");
    }
}
