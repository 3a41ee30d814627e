//! JSON encoding of the OTLP 1 messages `ExportLogsServiceRequest` and `ExportTraceServiceRequest`.

use crate::Exporter;
use crate::span::{Span, SpanContext};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The origin of a log record.
#[derive(Debug, Clone)]
pub enum Source {
    /// The daemon's own log.
    Daemon,
    /// The output of a container, with its resource attributes.
    Container(Arc<[(&'static str, String)]>),
}

/// A log record to export.
#[derive(Debug)]
pub struct Log {
    /// The time at which the record was written.
    pub time: Timestamp,
    /// The severity, such as `INFO`, or empty if unknown.
    pub level: &'static str,
    /// The message body.
    pub text: String,
    /// The record's attributes, as key-value pairs.
    pub fields: Vec<(&'static str, String)>,
    /// The daemon or container that wrote the record.
    pub source: Source,
    /// The span that was active when the record was written, if any.
    pub span_context: Option<SpanContext>,
}

impl Log {
    /// Creates a warning that reports `count` dropped records.
    pub(crate) fn about_loss(count: u64) -> Log {
        let text = format!("the export queue overflowed. Number of logs and spans lost: {count}");
        let (time, source) = (Timestamp::now(), Source::Daemon);
        Log { time, level: "WARN", text, fields: Vec::new(), source, span_context: None }
    }
}

type Attributes<'a> = Vec<(&'a str, String)>;

/// Returns the OpenTelemetry resource attributes that identify this daemon.
pub(crate) fn about(exporter: &Exporter) -> Vec<(&'static str, String)> {
    vec![
        ("service.name", "gantry".to_owned()),
        ("service.version", env!("CARGO_PKG_VERSION").to_owned()),
        ("service.instance.id", exporter.instance_id.clone()),
        ("host.name", exporter.host_name.clone()),
    ]
}

fn attributes<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Value {
    pairs.into_iter().map(|(key, value)| json!({"key": key, "value": {"stringValue": value}})).collect()
}

fn resource(pairs: &[(&'static str, String)]) -> Value {
    json!({"attributes": attributes(pairs.iter().map(|(key, value)| (*key, value.as_str())))})
}

fn nanoseconds(time: Timestamp) -> String {
    time.as_nanosecond().to_string()
}

/// Maps a log level to its OpenTelemetry severity number.
fn severity(level: &str) -> u8 {
    match level {
        "TRACE" => 1,
        "DEBUG" => 5,
        "INFO" => 9,
        "WARN" => 13,
        "ERROR" => 17,
        _ => 0,
    }
}

/// Builds an `ExportLogsServiceRequest`, or returns `None` if `logs` is empty.
pub(crate) fn logs(logs: &[Log], about: &[(&'static str, String)]) -> Option<Value> {
    let mut groups: BTreeMap<Attributes<'_>, Vec<Value>> = BTreeMap::new();
    for log in logs {
        let source: &[(&'static str, String)] = match &log.source {
            Source::Daemon => about,
            Source::Container(attributes) => attributes,
        };
        let fields = log.fields.iter().map(|(key, value)| (*key, value.as_str()));
        groups.entry(source.to_vec()).or_default().push(json!({
            "timeUnixNano": nanoseconds(log.time),
            "severityNumber": severity(log.level),
            "severityText": log.level,
            "body": {"stringValue": log.text},
            "attributes": attributes(fields),
            "traceId": log.span_context.as_ref().map_or("", |place| &place.trace),
            "spanId": log.span_context.as_ref().map_or("", |place| &place.span),
        }));
    }
    let group = |(source, records): (Attributes<'_>, Vec<Value>)| {
        let pairs = source.iter().map(|(key, value)| (*key, value.as_str()));
        json!({"resource": {"attributes": attributes(pairs)}, "scopeLogs": [{"logRecords": records}]})
    };
    (!logs.is_empty()).then(|| json!({"resourceLogs": groups.into_iter().map(group).collect::<Vec<_>>()}))
}

/// Builds an `ExportTraceServiceRequest`, or returns `None` if `spans` is empty.
pub(crate) fn spans(spans: &[Span], about: &[(&'static str, String)]) -> Option<Value> {
    const ERROR: u8 = 2;
    let one = |span: &Span| {
        let fields = span.fields.iter().map(|(key, value)| (*key, value.as_str()));
        json!({
            "traceId": span.context.trace,
            "spanId": span.context.span,
            "parentSpanId": span.parent,
            "name": span.name,
            "kind": span.kind as u8,
            "startTimeUnixNano": nanoseconds(span.begun),
            "endTimeUnixNano": nanoseconds(span.ended),
            "attributes": attributes(fields),
            "status": span.failure.as_ref().map_or(json!({}), |reason| json!({"code": ERROR, "message": reason})),
        })
    };
    let all: Vec<Value> = spans.iter().map(one).collect();
    (!all.is_empty())
        .then(|| json!({"resourceSpans": [{"resource": resource(about), "scopeSpans": [{"spans": all}]}]}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_grouped_by_who_wrote_them() {
        let container: Arc<[_]> = Arc::from([("container.name", "web".to_owned())]);
        let log = |text: &str, source: &Source| Log {
            time: Timestamp::UNIX_EPOCH,
            level: "WARN",
            text: text.to_owned(),
            fields: vec![("error", "x".to_owned())],
            source: source.clone(),
            span_context: None,
        };
        let (web, own) = (Source::Container(container), Source::Daemon);
        let about = [("service.name", "gantry".to_owned())];
        let all = [log("a", &web), log("b", &own), log("c", &web)];
        let message = logs(&all, &about).unwrap();
        let groups = message["resourceLogs"].as_array().unwrap();
        assert_eq!(groups.len(), 2);
        assert_eq!(groups[0]["resource"]["attributes"][0]["value"]["stringValue"], "web");
        let lines = groups[0]["scopeLogs"][0]["logRecords"].as_array().unwrap();
        assert_eq!((lines.len(), &lines[1]["body"]["stringValue"]), (2, &json!("c")));
        assert_eq!(lines[0]["severityNumber"], 13);
        assert_eq!(logs(&[], &about), None);
    }
}
