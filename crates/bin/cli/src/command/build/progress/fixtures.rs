//! Events of an invented build, for tests. Its steps have numbers, and its times are seconds from the start.

use gantry_model::build::{Event, Output, Step, Transfer};
use gantry_model::digest::Digest;
use jiff::{SignedDuration, Timestamp};

/// A moment of the build.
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

/// A step waits.
pub fn waiting(number: u8, name: &str) -> Event {
    Event::Step(step(number, name))
}

/// A step has begun.
pub fn started(number: u8, name: &str, time: f64) -> Event {
    Event::Step(Step { started: Some(at(time)), ..step(number, name) })
}

/// A step has ended well.
pub fn done(number: u8, name: &str, from: f64, to: f64) -> Event {
    Event::Step(Step { started: Some(at(from)), completed: Some(at(to)), ..step(number, name) })
}

/// A step was not necessary.
pub fn cached(number: u8, name: &str, time: f64) -> Event {
    let (started, completed) = (Some(at(time)), Some(at(time)));
    Event::Step(Step { started, completed, cached: true, ..step(number, name) })
}

/// A step has failed.
pub fn failed(number: u8, name: &str, from: f64, to: f64, error: &str) -> Event {
    let (started, completed, error) = (Some(at(from)), Some(at(to)), Some(error.to_owned()));
    Event::Step(Step { started, completed, error, ..step(number, name) })
}

/// A step's process writes.
pub fn output(number: u8, time: f64, text: &str) -> Event {
    let data = text.as_bytes().to_vec();
    Event::Output(Output { step: Digest::from_content(&[number]), is_error: false, data, time: at(time) })
}

/// A step moves bytes.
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
