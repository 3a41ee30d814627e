//! Reads logs back from a plugin. `LogDriver.ReadLogs` responses use the same framing as the FIFO.

use super::{Entry, info};
use crate::origin::Origin;
use bytes::{Buf, Bytes, BytesMut};
use gantry_plugin::{Failure, Kind, Plugin, Plugins, Result, Stream};
use jiff::Timestamp;
use prost::Message;
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;

/// Maximum size of a message read from a plugin. The daemon sends lines in 16 KiB fragments, but the plugin
/// may join the fragments and return longer messages.
const MAX_MESSAGE_BYTES: usize = 1 << 20;
/// Go's zero `time.Time`, which means unset.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Capabilities {
    cap: Capability,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Capability {
    read_logs: bool,
}

/// Selects the log lines to read.
#[derive(Debug, Clone, Copy)]
pub struct Selection {
    /// Earliest timestamp to include.
    pub since: Option<Timestamp>,
    /// Latest timestamp to include.
    pub until: Option<Timestamp>,
    /// Number of lines to read from the end of the log. `None` reads all lines.
    pub tail: Option<usize>,
    /// Whether to keep streaming new lines. The stream ends when the plugin learns that the container has
    /// exited.
    pub follow: bool,
}

/// A log line or fragment returned by a plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredLine {
    /// Whether the line was written to standard error.
    pub is_stderr: bool,
    /// Time at which the line was written.
    pub time: Timestamp,
    /// Message bytes, including the newline if the line is complete.
    pub bytes: Bytes,
}

/// A logging plugin from which a container's log can be read.
pub struct Store {
    plugin: Plugin,
    info: Value,
}

impl Store {
    /// Looks up a container's logging plugin. Returns `None` if the driver is built in or does not support
    /// reading.
    ///
    /// # Errors
    ///
    /// Fails if the plugin cannot be found or its `LogDriver.Capabilities` call fails.
    pub async fn for_origin(origin: &Origin, plugins: &Plugins) -> Result<Option<Store>> {
        if crate::NAMES.contains(&origin.driver.as_str()) {
            return Ok(None);
        }
        let plugin = plugins.find(Kind::Log, &origin.driver).await?;
        match plugin.call::<Capabilities>("LogDriver.Capabilities", &json!({})).await {
            Err(error) if matches!(error.failure(), Some(Failure::Unknown)) => Ok(None),
            answer => Ok(answer?.cap.read_logs.then(|| Store { plugin, info: info(origin) })),
        }
    }

    /// Requests log lines. When following, the plugin may not respond until the first line is available.
    ///
    /// # Errors
    ///
    /// Fails if the plugin is unreachable, times out or rejects the request.
    pub async fn read(&self, selection: Selection) -> Result<Entries> {
        let Selection { since, until, tail, follow } = selection;
        let [since, until] =
            [since, until].map(|time| time.map_or(ZERO_TIME.to_owned(), |time| time.to_string()));
        let tail = tail.and_then(|tail| i64::try_from(tail).ok()).unwrap_or(-1);
        let config = json!({"Since": since, "Until": until, "Tail": tail, "Follow": follow});
        let timeout = if follow { Duration::MAX } else { self.plugin.timeout() };
        let request = json!({"Info": self.info, "Config": config});
        let stream = self.plugin.stream("LogDriver.ReadLogs", &request, timeout).await?;
        Ok(Entries { stream, rest: BytesMut::new() })
    }
}

/// A stream of log lines from a plugin.
pub struct Entries {
    stream: Stream,
    rest: BytesMut,
}

impl Entries {
    /// Returns the next line, or `None` at the end of the stream.
    ///
    /// # Errors
    ///
    /// Fails if the connection is lost or a message is malformed, truncated or larger than 1 MiB.
    pub async fn next(&mut self) -> Result<Option<StoredLine>> {
        loop {
            if let Some(stored) = take(&mut self.rest).map_err(|reason| self.stream.invalid(reason))? {
                return Ok(Some(stored));
            }
            match self.stream.next().await? {
                Some(bytes) => self.rest.extend_from_slice(&bytes),
                None if self.rest.is_empty() => return Ok(None),
                None => return Err(self.stream.invalid("the stream ended in the middle of a message")),
            }
        }
    }
}

/// An invalid message from the plugin.
#[derive(Debug, thiserror::Error)]
enum MessageError {
    #[error("message too large ({0} bytes)")]
    TooLarge(usize),
    #[error(transparent)]
    Decode(#[from] prost::DecodeError),
}

/// Removes and decodes the first message in `rest`, if it is complete.
fn take(rest: &mut BytesMut) -> Result<Option<StoredLine>, MessageError> {
    let Some(length) = rest.first_chunk().map(|head| u32::from_be_bytes(*head) as usize) else {
        return Ok(None);
    };
    if length > MAX_MESSAGE_BYTES {
        return Err(MessageError::TooLarge(length));
    }
    let Some(message) = rest.get(4..4 + length) else { return Ok(None) };
    let mut entry = Entry::decode(message)?;
    rest.advance(4 + length);
    // Lines are sent without a newline, but some plugins add one when returning them.
    if entry.piece.map_or(!entry.partial, |piece| piece.last) && !entry.line.ends_with(b"\n") {
        entry.line.push(b'\n');
    }
    let time = Timestamp::from_nanosecond(entry.time_nano.into()).unwrap_or_default();
    Ok(Some(StoredLine { is_stderr: entry.source == "stderr", time, bytes: entry.line.into() }))
}

#[cfg(test)]
mod tests {
    use super::super::PartialMetadata;
    use super::*;

    #[test]
    fn only_the_end_of_a_line_gets_a_newline_and_only_one() {
        let mut rest = BytesMut::new();
        for (line, last) in [("a", None), ("b\n", None), ("c", Some(false)), ("d", Some(true))] {
            let piece = last.map(|last| PartialMetadata { last, ..PartialMetadata::default() });
            let entry = Entry { line: line.into(), partial: last.is_some(), piece, ..Entry::default() };
            rest.extend(u32::try_from(entry.encoded_len()).unwrap().to_be_bytes());
            rest.extend(entry.encode_to_vec());
        }
        rest.extend([0, 0, 0, 9, 26]);
        let all: Vec<Bytes> = std::iter::from_fn(|| take(&mut rest).unwrap()).map(|it| it.bytes).collect();
        assert_eq!((all.concat(), rest.len()), (b"a\nb\ncd\n".to_vec(), 5));
        assert!(
            take(&mut BytesMut::from(&[0, 16, 0, 1][..])).unwrap_err().to_string().contains("1048577 bytes")
        );
    }
}
