//! Exports build steps as tracing spans.

use gantry_builder::ProgressWriter;
use gantry_model::build::{Event, Step};
use gantry_telemetry::span::{self, SpanContext};

/// Returns a progress writer that passes events to `take` and records each completed step as a span. If
/// `work` is given, it is the parent of those spans.
pub(crate) fn progress_reporter(
    work: Option<SpanContext>,
    take: impl Fn(Event) + Send + Sync + 'static,
) -> ProgressWriter {
    ProgressWriter::new(move |event| {
        if let Event::Step(step) = &event {
            record_span(step, work.as_ref());
        }
        take(event);
    })
}

fn record_span(step: &Step, work: Option<&SpanContext>) {
    let (Some(begun), Some(ended)) = (step.started, step.completed) else { return };
    let fields = [("gantry.build.cached", if step.cached { "true" } else { "false" })];
    // Omit the error message, because it contains the command.
    let failure = step.error.as_ref().map(|_| String::new());
    span::past(work.cloned(), &shown(&step.name), &fields, (begun, ended), failure);
}

/// Shortens a step name to a form such as `[stage-1 2/5] RUN`. The arguments are removed because they may
/// contain passwords.
fn shown(name: &str) -> String {
    let (place, rest) = match name.split_once("] ") {
        Some((place, rest)) if place.starts_with('[') => (Some(format!("{place}]")), rest),
        _ => (None, name),
    };
    let is_own = |word: &&str| word.bytes().all(|byte| byte.is_ascii_lowercase());
    let instruction =
        rest.split(' ').next().filter(|word| word.bytes().all(|byte| byte.is_ascii_uppercase()));
    let words: Vec<&str> = match instruction {
        Some(instruction) => vec![instruction],
        None => rest.split(' ').take_while(is_own).collect(),
    };
    let words: Vec<String> = place.into_iter().chain(words.into_iter().map(str::to_owned)).collect();
    if words.is_empty() { "build step".to_owned() } else { words.join(" ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_addresses_are_not_told() {
        for (name, expected) in [
            ("[stage-1 2/5] RUN curl -u me:secret https://x", "[stage-1 2/5] RUN"),
            ("[1/2] FROM docker.io/library/busybox", "[1/2] FROM"),
            ("[internal] load metadata for docker.io/x", "[internal] load metadata for"),
            ("https://me:secret@host/a.git", "build step"),
            ("exporting to image", "exporting to image"),
        ] {
            assert_eq!(shown(name), expected);
        }
    }
}
