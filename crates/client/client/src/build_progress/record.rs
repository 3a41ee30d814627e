//! State of a running build: its steps, their transfers and their recent output.

use gantry_model::build::{Event, Output, Step, Transfer, Warning};
use gantry_model::digest::Digest;
use jiff::Timestamp;
use std::collections::{HashMap, VecDeque};
use std::fmt;

/// Number of output lines retained per step, for display on failure.
const MAX_STEP_LINES: usize = 100;
/// Length in bytes after which an unterminated line is flushed.
const MAX_LINE_LEN: usize = 64 << 10;

/// Build state accumulated from progress events.
#[derive(Default)]
pub struct Record {
    steps: HashMap<Digest, StepState>,
    begun: Vec<Digest>,
    /// Dockerfile warnings received so far.
    pub warnings: Vec<Warning>,
}

/// Accumulated state of one build step.
pub struct StepState {
    /// Most recently reported status.
    pub step: Step,
    /// The step's number. Steps are numbered from 1 in the order in which they start. If the step has not
    /// started, the number is 0.
    pub number: usize,
    /// The step's transfers, in start order.
    pub transfers: Vec<Transfer>,
    /// Most recent output lines.
    pub lines: VecDeque<Line>,
    partial: Vec<u8>,
}

/// A line of step output, displayed with its elapsed time as a prefix.
#[derive(Debug, Clone, PartialEq)]
pub struct Line {
    /// Seconds since the step started.
    pub time: f64,
    /// Contents without the line terminator.
    pub text: String,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = match self.time {
            ..10.0 => 3,
            ..100.0 => 2,
            _ => 1,
        };
        write!(f, "{:.digits$} {}", self.time, self.text)
    }
}

impl Record {
    /// Updates the build state with `event`, and returns any lines of step output that are now complete.
    pub fn take(&mut self, event: &Event) -> Vec<Line> {
        match event {
            Event::Step(step) => self.step(step),
            Event::Transfer(transfer) => {
                if let Some(known) = self.steps.get_mut(&transfer.step) {
                    known.transfer(transfer);
                }
                Vec::new()
            }
            Event::Output(output) => {
                self.steps.get_mut(&output.step).map(|known| known.output(output)).unwrap_or_default()
            }
            Event::Warning(warning) => {
                self.warnings.push(warning.clone());
                Vec::new()
            }
        }
    }

    fn step(&mut self, step: &Step) -> Vec<Line> {
        let known = self.steps.entry(step.digest).or_insert_with(|| StepState {
            step: step.clone(),
            number: 0,
            transfers: Vec::new(),
            lines: VecDeque::new(),
            partial: Vec::new(),
        });
        known.step.clone_from(step);
        if step.started.is_some() && known.number == 0 {
            self.begun.push(step.digest);
            known.number = self.begun.len();
        }
        match step.completed {
            Some(end) if !known.partial.is_empty() => {
                let rest = std::mem::take(&mut known.partial);
                vec![known.line(&rest, end)]
            }
            _ => Vec::new(),
        }
    }

    /// Returns the step with the given digest.
    pub fn get(&self, step: &Digest) -> Option<&StepState> {
        self.steps.get(step)
    }

    /// Returns the started steps in start order.
    pub fn begun(&self) -> impl Iterator<Item = &StepState> {
        self.begun.iter().filter_map(|digest| self.steps.get(digest))
    }

    /// Returns the number of completed steps and the total number of steps.
    pub fn count(&self) -> (usize, usize) {
        (self.steps.values().filter(|known| known.step.completed.is_some()).count(), self.steps.len())
    }
}

impl StepState {
    fn transfer(&mut self, transfer: &Transfer) {
        match self.transfers.iter_mut().find(|known| known.id == transfer.id) {
            Some(known) => known.clone_from(transfer),
            None => self.transfers.push(transfer.clone()),
        }
    }

    fn output(&mut self, output: &Output) -> Vec<Line> {
        let mut lines = Vec::new();
        let mut pieces = output.data.split(|byte| *byte == b'\n');
        let rest = pieces.next_back().unwrap_or_default();
        for piece in pieces {
            let mut whole = std::mem::take(&mut self.partial);
            whole.extend_from_slice(piece);
            lines.push(self.line(&whole, output.time));
        }
        self.partial.extend_from_slice(rest);
        if self.partial.len() > MAX_LINE_LEN {
            let whole = std::mem::take(&mut self.partial);
            lines.push(self.line(&whole, output.time));
        }
        lines
    }

    fn line(&mut self, text: &[u8], time: Timestamp) -> Line {
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        let time = self.step.started.map_or(0.0, |started| seconds(started, time));
        let line = Line { time, text: String::from_utf8_lossy(text).into_owned() };
        if self.lines.len() == MAX_STEP_LINES {
            self.lines.pop_front();
        }
        self.lines.push_back(line.clone());
        line
    }

    /// Returns the step's error, unless it was caused by cancellation.
    pub fn failure(&self) -> Option<&str> {
        self.step.error.as_deref().filter(|error| !is_cancelled(error))
    }
}

/// Returns whether a step's error message means that the step was canceled. Like BuildKit clients, this
/// function checks whether the message ends with `context canceled`.
pub fn is_cancelled(error: &str) -> bool {
    error.ends_with("context canceled")
}

/// Returns the seconds elapsed between two timestamps, or 0 if the clock went backward.
pub fn seconds(from: Timestamp, to: Timestamp) -> f64 {
    to.duration_since(from).as_secs_f64().max(0.0)
}

/// Formats a byte count, such as `36B`, `1.25kB` or `30.43MB`.
pub fn amount(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["kB", "MB", "GB", "TB", "PB"];
    if bytes < 1000 {
        return format!("{bytes}B");
    }
    let mut value = bytes as f64 / 1000.0;
    let mut unit = 0;
    while value >= 999.995 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }
    format!("{value:.2}{}", UNITS[unit])
}

/// Formats transfer progress, such as `1.05MB / 2.10MB`. Returns an empty string if both counts are 0.
pub fn progress(transfer: &Transfer) -> String {
    match (transfer.current, transfer.total) {
        (0, 0) => String::new(),
        (current, 0) => amount(current),
        (current, total) => format!("{} / {}", amount(current), amount(total)),
    }
}

/// Replaces control characters with spaces so that text from the daemon is safe to print on one line.
pub fn shown(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build_progress::fixtures::{output, started};

    #[test]
    fn output_is_cut_into_lines_wherever_its_pieces_end() {
        let mut record = Record::default();
        record.take(&started(1, "RUN make", 0.0));
        let mut texts = Vec::new();
        for (time, text) in [(0.5, "a\nb"), (0.75, "c\r\n"), (12.0, "\n"), (12.5, "end")] {
            texts.extend(record.take(&output(1, time, text)).iter().map(Line::to_string));
        }
        assert_eq!(texts, ["0.500 a", "0.750 bc", "12.00 "]);
        let Event::Step(mut step) = started(1, "RUN make", 0.0) else { panic!("no step") };
        step.completed = step.started;
        assert_eq!(record.take(&Event::Step(step))[0].text, "end");
    }

    #[test]
    fn amounts_have_two_decimals() {
        let shown = [0, 999, 1000, 1_234_000, 999_999_999, 30_430_000_000].map(amount);
        assert_eq!(shown, ["0B", "999B", "1.00kB", "1.23MB", "1.00GB", "30.43GB"]);
    }
}
