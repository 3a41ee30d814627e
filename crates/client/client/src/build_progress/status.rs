//! `--progress rawjson`: prints one BuildKit status message per line as JSON.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_model::build::{Event, Output, Step, Transfer, Warning};
use jiff::Timestamp;
use serde_json::{Map, Value, json};

/// Serializes an event as a JSON line.
pub fn line(event: &Event, now: Timestamp) -> String {
    let (list, mut entry) = match event {
        Event::Step(step) => ("vertexes", vertex(step)),
        Event::Transfer(transfer) => ("statuses", status(transfer, now)),
        Event::Output(output) => ("logs", log(output)),
        Event::Warning(warning) => ("warnings", problem(warning)),
    };
    // Omit empty fields, except for the byte count.
    if let Value::Object(fields) = &mut entry {
        let is_empty = |value: &Value| *value == json!("") || *value == json!([]) || *value == json!(false);
        fields.retain(|_, value| !value.is_null() && !is_empty(value));
    }
    let message: Map<String, Value> = [(list.to_owned(), json!([entry]))].into_iter().collect();
    format!("{}\n", Value::Object(message))
}

fn vertex(step: &Step) -> Value {
    json!({
        "digest": step.digest,
        "inputs": step.inputs,
        "name": step.name,
        "started": step.started,
        "completed": step.completed,
        "cached": step.cached,
        "error": step.error,
    })
}

fn status(transfer: &Transfer, now: Timestamp) -> Value {
    json!({
        "id": transfer.id,
        "vertex": transfer.step,
        "total": (transfer.total > 0).then_some(transfer.total),
        "current": transfer.current,
        "timestamp": transfer.completed.unwrap_or(now),
        "started": transfer.started,
        "completed": transfer.completed,
    })
}

fn log(output: &Output) -> Value {
    json!({
        "vertex": output.step,
        "stream": if output.is_error { 2 } else { 1 },
        "data": STANDARD.encode(&output.data),
        "timestamp": output.time,
    })
}

fn problem(warning: &Warning) -> Value {
    let range =
        warning.lines.map(|(first, last)| json!([{ "start": { "line": first }, "end": { "line": last } }]));
    json!({
        "vertex": warning.step,
        "level": 1,
        "short": STANDARD.encode(&warning.short),
        "detail": [STANDARD.encode(&warning.detail)],
        "url": warning.url,
        "sourceInfo": { "filename": warning.file },
        "range": range,
    })
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{at, cached, output, transfer};
    use super::*;

    #[test]
    fn events_are_those_of_buildkit() {
        let step = "sha256:4bf5122f344554c53bde2ebb8cd2b7e3d1600ad631c385a5d7cce23c7785459a";
        assert_eq!(
            line(&cached(1, "a", 1.0), at(2.0)),
            format!(
                "{{\"vertexes\":[{{\"cached\":true,\"completed\":\"1970-01-01T00:00:01Z\",\"digest\":\"{step}\",\"name\":\"a\",\
                 \"started\":\"1970-01-01T00:00:01Z\"}}]}}\n"
            )
        );
        assert_eq!(
            line(&output(1, 1.0, "hi"), at(2.0)),
            format!(
                "{{\"logs\":[{{\"data\":\"aGk=\",\"stream\":1,\"timestamp\":\"1970-01-01T00:00:01Z\",\"vertex\":\"{step}\"}}]}}\n"
            )
        );
        let text = line(&transfer(1, "context:", (0, 0), 0.0, None), at(2.0));
        assert!(text.contains("\"current\":0,\"id\":\"context:\",") && !text.contains("total"), "{text}");
    }
}
