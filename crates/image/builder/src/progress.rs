//! Progress reporting for builds.

use crate::error::Result;
use gantry_model::build::{Event, Output, Step, Transfer, Warning};
use gantry_model::digest::Digest;
use jiff::Timestamp;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A sink for one build's progress events. Clones share the sink.
#[derive(Clone)]
pub struct ProgressWriter(Arc<dyn Fn(Event) + Send + Sync>);

impl fmt::Debug for ProgressWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Journal")
    }
}

impl ProgressWriter {
    /// Creates a writer that passes each event to `take`, which must not block.
    pub fn new(take: impl Fn(Event) + Send + Sync + 'static) -> ProgressWriter {
        ProgressWriter(Arc::new(take))
    }

    /// Emits a progress event.
    pub fn report(&self, event: Event) {
        (self.0)(event);
    }

    /// Emits a warning that has no location in the Dockerfile.
    pub fn warn(&self, short: String, detail: &str) {
        self.report(Event::Warning(Warning {
            step: Digest::from_content(b"check"),
            short,
            detail: detail.to_owned(),
            url: String::new(),
            file: String::new(),
            source: "".into(),
            lines: None,
        }));
    }

    /// Reports a step that has not started yet. `identity` distinguishes steps with the same name.
    pub fn announce(&self, name: &str, identity: &str) {
        self.report(Event::Step(step(name, identity, None)));
    }

    /// Reports the start of a step and returns a handle for completing it.
    pub fn begin(&self, name: &str, identity: &str) -> StepProgress {
        let step = step(name, identity, Some(Timestamp::now()));
        self.report(Event::Step(step.clone()));
        StepProgress { progress: self.clone(), step }
    }
}

fn step(name: &str, identity: &str, started: Option<Timestamp>) -> Step {
    Step {
        digest: Digest::from_content(format!("{name}\0{identity}").as_bytes()),
        name: name.to_owned(),
        inputs: Vec::new(),
        started,
        completed: None,
        cached: false,
        error: None,
    }
}

/// A running step. Dropping it before completion reports the step as canceled.
#[derive(Debug)]
pub struct StepProgress {
    progress: ProgressWriter,
    step: Step,
}

impl StepProgress {
    /// Returns the digest that identifies the step in progress events.
    pub fn digest(&self) -> Digest {
        self.step.digest
    }

    /// Completes the step as a cache hit.
    pub fn cached(mut self) {
        self.step.cached = true;
        self.end(None);
    }

    /// Reports the step as succeeded or failed according to `outcome`, and returns `outcome` unchanged.
    ///
    /// # Errors
    ///
    /// Returns the error in `outcome` after reporting it as the step's failure.
    pub fn done<T>(mut self, outcome: Result<T>) -> Result<T> {
        let error = outcome.as_ref().err().map(crate::Error::whole);
        self.end(error);
        outcome
    }

    fn end(&mut self, error: Option<String>) {
        self.step.completed = Some(Timestamp::now());
        self.step.error = error;
        self.progress.report(Event::Step(self.step.clone()));
    }

    /// Reports process output. `is_error` selects stderr instead of stdout.
    pub fn output(&self, is_error: bool, data: Vec<u8>) {
        let output = Output { step: self.step.digest, is_error, data, time: Timestamp::now() };
        self.progress.report(Event::Output(output));
    }

    /// Reports transfer progress in bytes. A `total` of 0 means unknown.
    pub fn transfer(&self, id: &str, current: u64, total: u64, started: Timestamp, is_complete: bool) {
        self.reporter().transfer(id, current, total, started, is_complete);
    }

    /// Returns a handle that subtasks can use to report transfers.
    pub fn reporter(&self) -> Reporter {
        Reporter { progress: self.progress.clone(), step: self.step.digest }
    }
}

/// A handle that reports a step's transfers but cannot complete the step.
#[derive(Debug, Clone)]
pub struct Reporter {
    progress: ProgressWriter,
    step: Digest,
}

impl Reporter {
    /// Reports transfer progress in bytes. A `total` of 0 means unknown.
    pub fn transfer(&self, id: &str, current: u64, total: u64, started: Timestamp, is_complete: bool) {
        let completed = is_complete.then(Timestamp::now);
        let transfer = Transfer { step: self.step, id: id.to_owned(), current, total, started, completed };
        self.progress.report(Event::Transfer(transfer));
    }
}

/// Minimum interval between transfer updates. More frequent updates would exceed the terminal's refresh rate.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// A byte counter that periodically reports a transfer of unknown size.
#[derive(Debug)]
pub struct Meter {
    reporter: Reporter,
    id: String,
    begun: Timestamp,
    bytes: u64,
    last_report: Instant,
}

impl Meter {
    /// Creates a meter for the transfer named `id`.
    pub fn new(reporter: Reporter, id: &str) -> Meter {
        Meter { reporter, id: id.to_owned(), begun: Timestamp::now(), bytes: 0, last_report: Instant::now() }
    }

    /// Adds transferred bytes and reports progress if an update is due.
    pub fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        if self.last_report.elapsed() >= REPORT_INTERVAL {
            self.last_report = Instant::now();
            self.report(false);
        }
    }

    /// Reports the current byte count immediately.
    pub fn report(&self, is_complete: bool) {
        self.reporter.transfer(&self.id, self.bytes, 0, self.begun, is_complete);
    }
}

impl Drop for StepProgress {
    fn drop(&mut self) {
        if self.step.completed.is_none() {
            self.end(Some("context canceled".to_owned()));
        }
    }
}
