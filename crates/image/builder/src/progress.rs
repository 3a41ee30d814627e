//! The journal of a build: its steps as clients watch them.

use crate::error::Result;
use gantry_model::build::{Event, Output, Step, Transfer, Warning};
use gantry_model::digest::Digest;
use jiff::Timestamp;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Takes news of one build. Clones write into the same journal.
#[derive(Clone)]
pub struct ProgressWriter(Arc<dyn Fn(Event) + Send + Sync>);

impl fmt::Debug for ProgressWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Journal")
    }
}

impl ProgressWriter {
    /// A journal whose news go to `take`, which must not block.
    pub fn new(take: impl Fn(Event) + Send + Sync + 'static) -> ProgressWriter {
        ProgressWriter(Arc::new(take))
    }

    /// Tells something.
    pub fn report(&self, event: Event) {
        (self.0)(event);
    }

    /// Tells of something that is not as the user may expect. No line of the Dockerfile is to blame.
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

    /// Tells of a step that will begin later. `identity` tells it from others with the same name.
    pub fn announce(&self, name: &str, identity: &str) {
        self.report(Event::Step(step(name, identity, None)));
    }

    /// Begins a step.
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

/// A step that has begun. If it is dropped, it was given up.
#[derive(Debug)]
pub struct StepProgress {
    progress: ProgressWriter,
    step: Step,
}

impl StepProgress {
    /// The step's identity.
    pub fn digest(&self) -> Digest {
        self.step.digest
    }

    /// Ends the step with a result from an earlier build.
    pub fn cached(mut self) {
        self.step.cached = true;
        self.end(None);
    }

    /// Ends the step with its outcome, which is passed on.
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

    /// Tells what the step's process wrote.
    pub fn output(&self, is_error: bool, data: Vec<u8>) {
        let output = Output { step: self.step.digest, is_error, data, time: Timestamp::now() };
        self.progress.report(Event::Output(output));
    }

    /// Tells how far a transfer is.
    pub fn transfer(&self, id: &str, current: u64, total: u64, started: Timestamp, is_complete: bool) {
        self.reporter().transfer(id, current, total, started, is_complete);
    }

    /// For those who have a part of the step's work.
    pub fn reporter(&self) -> Reporter {
        Reporter { progress: self.progress.clone(), step: self.step.digest }
    }
}

/// Tells of the transfers of a step, but does not end it.
#[derive(Debug, Clone)]
pub struct Reporter {
    progress: ProgressWriter,
    step: Digest,
}

impl Reporter {
    /// Tells how far a transfer is.
    pub fn transfer(&self, id: &str, current: u64, total: u64, started: Timestamp, is_complete: bool) {
        let completed = is_complete.then(Timestamp::now);
        let transfer = Transfer { step: self.step, id: id.to_owned(), current, total, started, completed };
        self.progress.report(Event::Transfer(transfer));
    }
}

/// So often clients are told of a transfer; a terminal shows no more.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// Counts the bytes of a transfer whose size is unknown, and tells of it from time to time.
#[derive(Debug)]
pub struct Meter {
    reporter: Reporter,
    id: String,
    begun: Timestamp,
    bytes: u64,
    last_report: Instant,
}

impl Meter {
    /// Begins to count. `id` is the transfer's name.
    pub fn new(reporter: Reporter, id: &str) -> Meter {
        Meter { reporter, id: id.to_owned(), begun: Timestamp::now(), bytes: 0, last_report: Instant::now() }
    }

    /// Counts some more.
    pub fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        if self.last_report.elapsed() >= REPORT_INTERVAL {
            self.last_report = Instant::now();
            self.report(false);
        }
    }

    /// Tells how far the transfer is.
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
