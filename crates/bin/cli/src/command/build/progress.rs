//! Displays build progress on standard error as plain lines, a live terminal view or JSON.

#[cfg(test)]
mod fixtures;
mod plain;
mod record;
mod screen;
mod status;

use crate::error::{Error, Result};
use crate::terminal;
use gantry_model::build::Event;
use gantry_resources::release::MAX_BUILD_LOG_LEN;
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use plain::Plain;
use record::{Record, StepState, shown};
use screen::{Extent, Renderer, Size, picture};
use std::fmt::Write as _;
use std::io::{IsTerminal, Write, stderr};

/// Interval between redraws of the terminal view.
pub const REDRAW_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);
/// When a step fails in plain mode, this many of its last output lines are printed again. The other modes
/// print all of the step's retained lines, because the user has not seen those lines yet.
const FAILURE_TAIL_LINES: usize = 10;
/// Fallback size for a terminal that does not report one.
const DEFAULT_SIZE: Size = Size { rows: 24, columns: 80 };

/// The end of the plain output of this process's builds, whatever their display mode.
static LOG: Mutex<String> = Mutex::new(String::new());

/// Returns the output of the builds since the last call, or its last [`MAX_BUILD_LOG_LEN`] bytes.
pub fn take_log() -> String {
    let mut log = std::mem::take(&mut *LOG.lock());
    keep_end(&mut log);
    log
}

fn keep_end(log: &mut String) {
    log.drain(..log.ceil_char_boundary(log.len().saturating_sub(MAX_BUILD_LOG_LEN)));
}

/// The progress output type selected by `--progress`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Use the live view if standard error is a terminal, and plain output if it is not.
    Auto,
    /// Plain lines.
    Plain,
    /// A live terminal view, redrawn in place.
    Picture,
    /// One JSON message per line.
    Json,
    /// No output unless the build fails.
    Quiet,
}

impl Mode {
    /// Parses the value of `--progress` or `BUILDKIT_PROGRESS`.
    pub fn parse(text: &str) -> Result<Mode> {
        match text {
            "" | "auto" => Ok(Mode::Auto),
            "plain" => Ok(Mode::Plain),
            "tty" => Ok(Mode::Picture),
            "rawjson" => Ok(Mode::Json),
            "quiet" | "none" => Ok(Mode::Quiet),
            _ => {
                let known = "auto, plain, tty, rawjson or quiet";
                Err(Error::invalid(format!("invalid progress {text:?}: expected {known}")))
            }
        }
    }
}

/// The progress display of a build.
pub struct Progress {
    record: Record,
    view: View,
    /// Renders the events for [`LOG`].
    log: Plain,
    begun: Timestamp,
}

enum View {
    Plain(Plain),
    Picture { painter: Renderer, drawn: Timestamp },
    Json,
    Quiet,
}

impl Progress {
    /// Creates the display. Fails if `tty` mode is requested and standard error is not a terminal.
    pub fn new(mode: Mode) -> Result<Progress> {
        let is_terminal = stderr().is_terminal();
        let view = match mode {
            Mode::Picture if !is_terminal => {
                return Err(Error::invalid("--progress=tty requires standard error to be a terminal"));
            }
            Mode::Auto | Mode::Picture if is_terminal => {
                let is_coloured = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
                View::Picture { painter: Renderer::new(is_coloured), drawn: Timestamp::UNIX_EPOCH }
            }
            Mode::Auto | Mode::Plain | Mode::Picture => View::Plain(Plain::default()),
            Mode::Json => View::Json,
            Mode::Quiet => View::Quiet,
        };
        Ok(Progress { record: Record::default(), view, log: Plain::default(), begun: Timestamp::now() })
    }

    /// Records and displays a build event.
    pub fn take(&mut self, event: &Event) {
        let now = Timestamp::now();
        let lines: Vec<String> = self.record.take(event).iter().map(ToString::to_string).collect();
        let mut log = LOG.lock();
        log.push_str(&self.log.render(&self.record, event, &lines, now));
        if log.len() > 2 * MAX_BUILD_LOG_LEN {
            keep_end(&mut log);
        }
        drop(log);
        match &mut self.view {
            View::Plain(plain) => write(&plain.render(&self.record, event, &lines, now)),
            View::Picture { .. } => self.draw(now, Extent::Screen),
            View::Json => write(&status::line(event, now)),
            View::Quiet => {}
        }
    }

    /// Refreshes the display between events.
    pub fn tick(&mut self) {
        let now = Timestamp::now();
        match &mut self.view {
            View::Plain(plain) => write(&plain.tick(&self.record, now)),
            View::Picture { .. } => self.draw(now, Extent::Screen),
            View::Json | View::Quiet => {}
        }
    }

    fn draw(&mut self, now: Timestamp, extent: Extent) {
        let View::Picture { painter, drawn } = &mut self.view else { return };
        let is_early =
            now.duration_since(*drawn) < SignedDuration::try_from(REDRAW_INTERVAL).unwrap_or_default();
        if extent == Extent::Screen && is_early {
            return;
        }
        *drawn = now;
        let size = terminal::size_of(&stderr())
            .map_or(DEFAULT_SIZE, |(rows, columns)| Size { rows: rows.into(), columns: columns.into() });
        write(&painter.paint(&picture(&self.record, self.begun, now, size, extent), size.columns));
    }

    /// Displays the final state and any Dockerfile warnings.
    pub fn end(&mut self) {
        self.draw(Timestamp::now(), Extent::Whole);
        if matches!(self.view, View::Plain(_) | View::Picture { .. }) {
            write(&warnings(&self.record));
        }
    }

    /// Prints the last output of the failed steps, followed by the Dockerfile excerpt.
    pub fn fail(&mut self, excerpt: &str) {
        if matches!(self.view, View::Json) {
            return;
        }
        let count = if matches!(self.view, View::Plain(_)) { FAILURE_TAIL_LINES } else { usize::MAX };
        let failed = self.record.begun().filter(|known| known.failure().is_some());
        let tails: String = failed.map(|known| tail(known, count)).collect();
        write(&(tails + excerpt));
    }
}

/// Writes to standard error, ignoring errors so that they do not abort the build.
fn write(text: &str) {
    if !text.is_empty() {
        let _ = stderr().lock().write_all(text.as_bytes());
    }
}

fn warnings(record: &Record) -> String {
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

    #[test]
    fn modes_have_the_names_of_buildkit() {
        assert_eq!(Mode::parse("tty").unwrap(), Mode::Picture);
        assert_eq!(Mode::parse("").unwrap(), Mode::Auto);
        assert!(Mode::parse("loud").unwrap_err().sentence().contains("rawjson"));
    }
}
