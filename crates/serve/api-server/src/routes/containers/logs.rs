//! Container logs, with the same framing as attached output.

use crate::daemon::Shared;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use gantry_api::stdcopy::{HEADER_LEN, Stream as Std, header};
use gantry_api::time::parse_bound;
use gantry_auth::PinnedId;
use gantry_engine::{LogLine, LogOptions};
use gantry_http_server::hijack::{frame_of, std_of};
use gantry_http_server::{ApiError, Reply, RequestContext, stream};
use gantry_logging::Origin;
use gantry_model::container::{ContainerStatus, ProcessConfig};
use jiff::Timestamp;
use std::collections::BTreeMap;

pub(super) async fn logs(daemon: Shared, PinnedId(id): PinnedId, call: RequestContext) -> Reply {
    let container = daemon.engine.containers.get(&id)?;
    let mut options = options(&call)?;
    // The engine would wait for the first start. Docker does not, and a failed start may never be retried.
    options.follow &= container.state.status != ContainerStatus::Created;
    let shape = LineFormat {
        tty: container.spec.tty,
        timestamps: call.query.flag("timestamps"),
        details: call
            .query
            .flag("details")
            .then(|| details(&container.spec.program, &container.spec.log.options)),
    };
    let lines = daemon.engine.processes.logs(container.id.as_str(), options).await?;
    let content_type = if shape.tty || !call.since(42) { stream::RAW } else { stream::MULTIPLEXED };
    // Batch the available lines, because the per-chunk overhead exceeds the cost of a line.
    let chunks = lines.ready_chunks(MAX_LINES_PER_CHUNK).flat_map(move |lines| {
        let size = lines.iter().flatten().map(|line| line.bytes.len() + HEADER_LEN).sum();
        let (mut bytes, mut lost) = (BytesMut::with_capacity(size), None);
        for line in lines {
            match line {
                Ok(line) => shape.encode(&line, &mut bytes),
                Err(error) => {
                    let text = format!("{}\n", error.full_message());
                    bytes.extend_from_slice(&frame_or_raw(shape.tty, Std::System, text.into()));
                    lost = Some(error.full_message());
                }
            }
        }
        stream::then_broken(bytes.freeze(), lost)
    });
    Ok(stream::chunks(content_type, chunks))
}

/// The maximum number of log lines per response chunk.
const MAX_LINES_PER_CHUNK: usize = 256;

/// Parses the parameters that select the lines of a container's, task's or service's log.
pub(crate) fn options(call: &RequestContext) -> Result<LogOptions, ApiError> {
    let query = &call.query;
    let options = LogOptions {
        stdout: query.flag("stdout"),
        stderr: query.flag("stderr"),
        since: parse_bound(query.get("since").unwrap_or(""), Timestamp::now())?,
        until: parse_bound(query.get("until").unwrap_or(""), Timestamp::now())?,
        tail: tail(query.get("tail").unwrap_or("")),
        follow: query.flag("follow"),
    };
    if options.stdout || options.stderr {
        Ok(options)
    } else {
        Err(ApiError::bad_request("Bad parameters: you must choose at least one stream"))
    }
}

/// Parses the `tail` parameter as a line count. Returns `None`, meaning all lines, if the value is not a
/// non-negative number (for example `all` or an empty string).
fn tail(text: &str) -> Option<usize> {
    text.parse().ok()
}

/// Formats the `--details` prefix from the labels and environment variables that the log options select.
fn details(program: &ProcessConfig, options: &BTreeMap<String, String>) -> String {
    let (options, env, labels) = (options.clone(), program.env.clone(), program.labels.clone());
    let shown = Origin { options, env, labels, ..Origin::default() }.attributes().unwrap_or_default();
    shown.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

struct LineFormat {
    tty: bool,
    timestamps: bool,
    details: Option<String>,
}

impl LineFormat {
    /// Appends an encoded log line to the response buffer.
    fn encode(&self, line: &LogLine, answer: &mut BytesMut) {
        let time = self.timestamps.then(|| timestamp(line.time));
        let words = time.iter().chain(&self.details);
        if !self.tty {
            let length = words.clone().map(|word| word.len() + 1).sum::<usize>() + line.bytes.len();
            answer.extend_from_slice(&header(std_of(line.stream), u32::try_from(length).unwrap_or(u32::MAX)));
        }
        for word in words {
            answer.extend_from_slice(word.as_bytes());
            answer.extend_from_slice(b" ");
        }
        answer.extend_from_slice(&line.bytes);
    }
}

/// Wraps output in a multiplexed stream frame, or leaves it raw for a TTY.
pub(crate) fn frame_or_raw(tty: bool, stream: Std, bytes: Bytes) -> Bytes {
    if tty { bytes } else { frame_of(stream, &bytes) }
}

/// Formats a timestamp with all nine fractional digits, so that lines are aligned.
pub(crate) fn timestamp(time: Timestamp) -> String {
    format!("{time:.9}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_engine::StdStream;

    #[test]
    fn lines_have_their_dress() {
        let line = LogLine {
            stream: StdStream::Stderr,
            time: "2026-01-02T03:04:05.1Z".parse().unwrap(),
            bytes: Bytes::from_static(b"oh\n"),
        };
        let encode = |shape: &LineFormat| {
            let mut answer = BytesMut::new();
            shape.encode(&line, &mut answer);
            answer
        };
        let plain = LineFormat { tty: true, timestamps: true, details: None };
        assert_eq!(encode(&plain), "2026-01-02T03:04:05.100000000Z oh\n");
        let framed = LineFormat { tty: false, timestamps: false, details: Some("a=b".into()) };
        assert_eq!(&encode(&framed)[..], b"\x02\0\0\0\0\0\0\x07a=b oh\n");
    }

    #[test]
    fn details_are_what_the_log_options_name() {
        let mut program = ProcessConfig { env: vec!["A=1".into(), "B=2".into()], ..ProcessConfig::default() };
        program.labels = BTreeMap::from([("tier".into(), "front".into()), ("x".into(), "y".into())]);
        let options =
            BTreeMap::from([("labels".to_owned(), "tier,z".to_owned()), ("env".to_owned(), "B".to_owned())]);
        assert_eq!(details(&program, &options), "B=2,tier=front");
        assert_eq!(details(&program, &BTreeMap::new()), "");
    }

    #[test]
    fn tails_are_numbers_or_all() {
        assert_eq!(tail("5"), Some(5));
        assert_eq!(tail("all"), None);
        assert_eq!(tail("-1"), None);
    }
}
