//! Plain progress output for logs and scripts. Each line starts with its step number.
//!
//! To keep the output of concurrent steps apart, only one step prints at a time. That step is the *active*
//! step. The output of all other steps is buffered. Another step becomes active when the active step
//! completes, or when buffered output has waited for [`SWITCH_INTERVAL`].

use super::record::{Record, StepState, is_cancelled, progress, seconds, shown};
use gantry_model::build::{Event, Transfer};
use gantry_model::digest::Digest;
use jiff::{SignedDuration, Timestamp};
use std::collections::HashMap;
use std::fmt::Write;

/// How long a step's output stays buffered before the display switches to that step. Also used as the
/// interval between transfer progress lines.
const SWITCH_INTERVAL: SignedDuration = SignedDuration::from_secs(5);
/// Durations below this many seconds are omitted.
const MIN_REPORTED_SECS: f64 = 0.01;

/// State of the plain renderer: the active step and the other steps' buffered output.
#[derive(Default)]
pub struct Plain {
    speaker: Option<Digest>,
    is_begun: bool,
    waiting: Vec<PendingLines>,
    ended: Vec<Digest>,
    told: HashMap<(Digest, String), Timestamp>,
}

/// Buffered lines of an inactive step.
struct PendingLines {
    step: Digest,
    since: Timestamp,
    lines: Vec<String>,
}

impl Plain {
    /// Returns the text to print for `event`. The caller must first pass the event to [`Record::take`].
    /// `lines` is the step output that `Record::take` returned.
    pub fn render(&mut self, record: &Record, event: &Event, lines: &[String], now: Timestamp) -> String {
        let digest = match event {
            Event::Step(step) => step.digest,
            Event::Transfer(transfer) => transfer.step,
            Event::Output(output) => output.step,
            Event::Warning(_) => return String::new(),
        };
        let Some(known) = record.get(&digest).filter(|known| known.number > 0) else { return String::new() };
        if self.ended.contains(&digest) {
            return String::new();
        }
        let mut lines = lines.to_vec();
        match event {
            Event::Transfer(transfer) => match self.transfer(transfer, now) {
                Some(line) => lines.push(line),
                None => return String::new(),
            },
            Event::Output(_) if lines.is_empty() => return String::new(),
            _ => {}
        }
        let mut text = String::new();
        if known.step.completed.is_some() {
            lines.push(result(known));
            self.ended.push(digest);
            self.wait(digest, lines, now);
            self.switch_to(record, digest, &mut text);
            self.speaker = None;
        } else {
            self.wait(digest, lines, now);
        }
        text + &self.tick(record, now)
    }

    /// Returns any buffered step output that has waited long enough to be printed at time `now`.
    pub fn tick(&mut self, record: &Record, now: Timestamp) -> String {
        let mut text = String::new();
        if let Some(speaker) = self.speaker
            && self.waiting.iter().any(|waiting| waiting.step == speaker)
        {
            self.switch_to(record, speaker, &mut text);
        }
        // The first entry has waited longest.
        if let Some(next) = self.waiting.first()
            && (self.speaker.is_none() || now.duration_since(next.since) >= SWITCH_INTERVAL)
        {
            self.switch_to(record, next.step, &mut text);
        }
        text
    }

    fn wait(&mut self, step: Digest, lines: Vec<String>, since: Timestamp) {
        match self.waiting.iter_mut().find(|waiting| waiting.step == step) {
            Some(waiting) => waiting.lines.extend(lines),
            None => self.waiting.push(PendingLines { step, since, lines }),
        }
    }

    fn switch_to(&mut self, record: &Record, step: Digest, text: &mut String) {
        let Some(place) = self.waiting.iter().position(|waiting| waiting.step == step) else { return };
        let lines = self.waiting.remove(place).lines;
        let Some(known) = record.get(&step) else { return };
        if self.speaker != Some(step) {
            if let Some(before) = self.speaker.and_then(|before| record.get(&before)) {
                let _ = writeln!(text, "#{} ...", before.number);
            }
            if self.is_begun {
                text.push('\n');
            }
            let _ = writeln!(text, "#{} {}", known.number, shown(&known.step.name));
            (self.speaker, self.is_begun) = (Some(step), true);
        }
        for line in lines {
            let _ = writeln!(text, "#{} {line}", known.number);
        }
    }

    /// Returns a progress line for `transfer` if the transfer has completed, or if [`SWITCH_INTERVAL`] has
    /// passed without a progress line for it.
    fn transfer(&mut self, transfer: &Transfer, now: Timestamp) -> Option<String> {
        let key = (transfer.step, transfer.id.clone());
        let told = self.told.entry(key).or_insert(transfer.started);
        if transfer.completed.is_none() && now.duration_since(*told) < SWITCH_INTERVAL {
            return None;
        }
        *told = now;
        let mut line = shown(&transfer.id);
        let moved = progress(transfer);
        if !moved.is_empty() {
            line = format!("{line} {moved}");
        }
        let taken = seconds(transfer.started, transfer.completed.unwrap_or(now));
        if taken > MIN_REPORTED_SECS {
            let _ = write!(line, " {taken:.1}s");
        }
        Some(if transfer.completed.is_some() { line + " done" } else { line })
    }
}

/// Returns a step's final status line.
fn result(known: &StepState) -> String {
    let step = &known.step;
    match (&step.error, step.started.zip(step.completed)) {
        (Some(error), _) if is_cancelled(error) => "CANCELED".to_owned(),
        (Some(error), _) => format!("ERROR: {}", shown(error)),
        (None, _) if step.cached => "CACHED".to_owned(),
        (None, Some((started, completed))) => format!("DONE {:.1}s", seconds(started, completed)),
        (None, None) => "DONE".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{at, cached, done, failed, output, started, transfer, waiting};
    use super::*;

    /// Replays timed events and returns the rendered output.
    fn written(events: &[(f64, Event)]) -> String {
        let (mut record, mut plain) = (Record::default(), Plain::default());
        let mut text = String::new();
        for (time, event) in events {
            let lines: Vec<String> = record.take(event).iter().map(ToString::to_string).collect();
            text += &plain.render(&record, event, &lines, at(*time));
        }
        text
    }

    #[test]
    fn a_build_is_told_step_by_step() {
        let (load, copy, make) = ("[internal] load build context", "[2/3] COPY f /f", "[3/3] RUN make");
        let text = written(&[
            (0.0, waiting(2, copy)),
            (0.0, started(1, load, 0.0)),
            (0.0, transfer(1, "transferring context:", (0, 0), 0.0, None)),
            (0.2, transfer(1, "transferring context:", (36, 0), 0.0, Some(0.2))),
            (0.2, done(1, load, 0.0, 0.2)),
            (0.2, done(1, load, 0.0, 0.2)),
            (0.2, cached(2, copy, 0.2)),
            (0.2, started(3, make, 0.2)),
            (0.5, output(3, 0.545, "cc a.c\ncc")),
            (0.6, output(3, 0.645, " b.c\n")),
            (1.4, failed(3, make, 0.2, 1.4, "process \"make\" did not complete")),
        ]);
        let expected = "\
#1 [internal] load build context
#1 transferring context: 36B 0.2s done
#1 DONE 0.2s

#2 [2/3] COPY f /f
#2 CACHED

#3 [3/3] RUN make
#3 0.345 cc a.c
#3 0.445 cc b.c
#3 ERROR: process \"make\" did not complete
";
        assert_eq!(text, expected);
    }

    #[test]
    fn steps_that_run_together_take_turns() {
        let text = written(&[
            (0.0, started(1, "A", 0.0)),
            (0.0, started(2, "B", 0.0)),
            (1.0, output(2, 1.0, "b1\n")),
            (2.0, output(1, 2.0, "a1\n")),
            (5.0, output(1, 5.0, "a2\n")),
            (6.0, output(1, 6.0, "a3\n")),
            (7.0, done(2, "B", 0.0, 7.0)),
            (8.0, failed(1, "A", 0.0, 8.0, "context canceled")),
        ]);
        let expected = "\
#1 A
#1 2.000 a1
#1 5.000 a2
#1 ...

#2 B
#2 1.000 b1
#2 DONE 7.0s

#1 A
#1 6.000 a3
#1 CANCELED
";
        assert_eq!(text, expected);
    }

    #[test]
    fn a_long_transfer_tells_how_far_it_is() {
        let layer = |current, now, end| (now, transfer(1, "sha256:1", (current, 2_100_000), 0.0, end));
        let text = written(&[
            (0.0, started(1, "FROM a", 0.0)),
            layer(0, 0.0, None),
            layer(5, 1.0, None),
            layer(1_050_000, 5.0, None),
            layer(1_050_001, 5.1, None),
            layer(2_100_000, 6.0, Some(6.0)),
        ]);
        let expected = "#1 FROM a\n#1 sha256:1 1.05MB / 2.10MB 5.0s\n#1 sha256:1 2.10MB / 2.10MB 6.0s done\n";
        assert_eq!(text, expected);
    }
}
