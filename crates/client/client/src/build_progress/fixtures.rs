//! Synthetic build events for tests. Steps are identified by number, and times are seconds since the build
//! started.

use gantry_model::build::{Event, Output, Step, Transfer};
use gantry_model::digest::Digest;
use jiff::{SignedDuration, Timestamp};

/// Returns the timestamp `seconds` into the build.
pub fn at(seconds: f64) -> Timestamp {
    Timestamp::UNIX_EPOCH + SignedDuration::from_secs_f64(seconds)
}

fn step(number: u8, name: &str) -> Step {
    Step {
        digest: Digest::from_content(&[number]),
        name: name.to_owned(),
        inputs: Vec::new(),
        started: None,
        completed: None,
        cached: false,
        error: None,
    }
}

/// Returns an event for a pending step.
pub fn waiting(number: u8, name: &str) -> Event {
    Event::Step(step(number, name))
}

/// Returns an event for a started step.
pub fn started(number: u8, name: &str, time: f64) -> Event {
    Event::Step(Step { started: Some(at(time)), ..step(number, name) })
}

/// Returns an event for a successful step.
pub fn done(number: u8, name: &str, from: f64, to: f64) -> Event {
    Event::Step(Step { started: Some(at(from)), completed: Some(at(to)), ..step(number, name) })
}

/// Returns an event for a cached step.
pub fn cached(number: u8, name: &str, time: f64) -> Event {
    let (started, completed) = (Some(at(time)), Some(at(time)));
    Event::Step(Step { started, completed, cached: true, ..step(number, name) })
}

/// Returns an event for a failed step.
pub fn failed(number: u8, name: &str, from: f64, to: f64, error: &str) -> Event {
    let (started, completed, error) = (Some(at(from)), Some(at(to)), Some(error.to_owned()));
    Event::Step(Step { started, completed, error, ..step(number, name) })
}

/// Returns an event carrying a step's output.
pub fn output(number: u8, time: f64, text: &str) -> Event {
    let data = text.as_bytes().to_vec();
    Event::Output(Output { step: Digest::from_content(&[number]), is_error: false, data, time: at(time) })
}

/// Returns a transfer progress event.
pub fn transfer(number: u8, id: &str, (current, total): (u64, u64), from: f64, to: Option<f64>) -> Event {
    Event::Transfer(Transfer {
        step: Digest::from_content(&[number]),
        id: id.to_owned(),
        current,
        total,
        started: at(from),
        completed: to.map(at),
    })
}
