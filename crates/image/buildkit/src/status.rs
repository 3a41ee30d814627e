//! Converts progress events to BuildKit status messages.

use crate::proto::gantry::buildkit::Moment;
use crate::proto::moby::buildkit::v1::{StatusResponse, Vertex, VertexLog, VertexStatus, VertexWarning};
use crate::proto::pb::{Position, Range, SourceInfo};
use gantry_model::build::{Event, Output, Step, Transfer, Warning};
use jiff::Timestamp;

/// Converts a timestamp to its protobuf form.
pub(crate) fn moment(time: Timestamp) -> Moment {
    // Protobuf requires nonnegative nanoseconds, even before 1970.
    let nanoseconds = time.as_nanosecond();
    let second = nanoseconds.div_euclid(1_000_000_000);
    Moment {
        seconds: i64::try_from(second).unwrap_or_default(),
        nanos: i32::try_from(nanoseconds.rem_euclid(1_000_000_000)).unwrap_or_default(),
    }
}

/// Converts an inclusive, 1-based line range to its protobuf form.
pub(crate) fn range((first, last): (u32, u32)) -> Range {
    let position = |line: u32| Position { line: i32::try_from(line).unwrap_or(i32::MAX), character: 0 };
    Range { start: Some(position(first)), end: Some(position(last)) }
}

/// Combines events into one status message.
pub(crate) fn message(events: Vec<Event>) -> StatusResponse {
    let mut message = StatusResponse::default();
    for event in events {
        match event {
            Event::Step(step) => message.vertexes.push(vertex(step)),
            Event::Transfer(transfer) => message.statuses.push(status(transfer)),
            Event::Output(output) => message.logs.push(log(output)),
            Event::Warning(warning) => message.warnings.push(self::warning(warning)),
        }
    }
    message
}

fn vertex(step: Step) -> Vertex {
    Vertex {
        digest: step.digest.to_string(),
        inputs: step.inputs.iter().map(ToString::to_string).collect(),
        name: step.name,
        cached: step.cached,
        started: step.started.map(moment),
        completed: step.completed.map(moment),
        error: step.error.unwrap_or_default(),
    }
}

fn status(transfer: Transfer) -> VertexStatus {
    let number = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    VertexStatus {
        id: transfer.id,
        vertex: transfer.step.to_string(),
        name: String::new(),
        current: number(transfer.current),
        total: number(transfer.total),
        timestamp: Some(moment(transfer.completed.unwrap_or(transfer.started))),
        started: Some(moment(transfer.started)),
        completed: transfer.completed.map(moment),
    }
}

fn log(output: Output) -> VertexLog {
    VertexLog {
        vertex: output.step.to_string(),
        timestamp: Some(moment(output.time)),
        stream: if output.is_error { 2 } else { 1 },
        msg: output.data,
    }
}

fn warning(warning: Warning) -> VertexWarning {
    VertexWarning {
        vertex: warning.step.to_string(),
        level: 1,
        short: warning.short.into_bytes(),
        detail: vec![warning.detail.into_bytes()],
        url: warning.url,
        info: Some(SourceInfo { filename: warning.file, data: warning.source.as_bytes().to_vec() }),
        ranges: warning.lines.map(range).into_iter().collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nanoseconds_count_forward_before_1970_too() {
        let time = Timestamp::from_nanosecond(-1).unwrap();
        assert_eq!(moment(time), Moment { seconds: -1, nanos: 999_999_999 });
    }
}
