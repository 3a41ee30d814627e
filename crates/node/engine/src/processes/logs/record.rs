//! Parses log records. Each line of the log is one JSON object.
//!
//! The monitor always writes the same keys in the same order. A fast path parses records with that layout and
//! stores many messages in a single allocation. A record with any other layout is handled by the general JSON
//! parser.

use crate::request::{LogLine, StdStream};
use bytes::{Bytes, BytesMut};
use jiff::Timestamp;
use jiff::fmt::temporal::DateTimeParser;
use serde::Deserialize;
use std::borrow::Cow;

#[derive(Deserialize)]
struct Record<'a> {
    #[serde(borrow)]
    log: Cow<'a, str>,
    #[serde(borrow)]
    stream: Cow<'a, str>,
    time: Timestamp,
}

/// Parses complete lines, skipping corrupt ones such as those torn by a power failure.
pub(super) fn parse_all(lines: &[u8]) -> Vec<LogLine> {
    let mut texts = BytesMut::with_capacity(lines.len());
    let mut start = 0;
    let parse = |end: usize| {
        let line = &lines[std::mem::replace(&mut start, end + 1)..end];
        texts.clear();
        usual(line, &mut texts).or_else(|| any(line))
    };
    memchr::memchr_iter(b'\n', lines).filter_map(parse).collect()
}

fn any(line: &[u8]) -> Option<LogLine> {
    let record: Record<'_> = serde_json::from_slice(line).ok()?;
    let stream = if record.stream == "stderr" { StdStream::Stderr } else { StdStream::Stdout };
    Some(LogLine { stream, time: record.time, bytes: Bytes::from(record.log.into_owned()) })
}

/// Fast path for records written by the monitor. The message is allocated from `texts`.
fn usual(line: &[u8], texts: &mut BytesMut) -> Option<LogLine> {
    let rest = unescape(line.strip_prefix(br#"{"log":""#)?, texts)?;
    let (stream, rest) = match rest.strip_prefix(br#","stream":"stdout","time":""#) {
        Some(rest) => (StdStream::Stdout, rest),
        None => (StdStream::Stderr, rest.strip_prefix(br#","stream":"stderr","time":""#)?),
    };
    let time = DateTimeParser::new().parse_timestamp(rest.strip_suffix(br#""}"#)?).ok()?;
    Some(LogLine { stream, time, bytes: texts.split().freeze() })
}

/// Unescapes a JSON string into `text` and returns the input after the closing quote.
fn unescape<'a>(mut rest: &'a [u8], text: &mut BytesMut) -> Option<&'a [u8]> {
    loop {
        let (plain, special) = rest.split_at(memchr::memchr2(b'"', b'\\', rest)?);
        text.extend_from_slice(plain);
        let (character, after) = match special {
            [b'"', after @ ..] => return Some(after),
            [_, b'n', after @ ..] => ('\n', after),
            [_, b'r', after @ ..] => ('\r', after),
            [_, b't', after @ ..] => ('\t', after),
            [_, same @ (b'"' | b'\\'), after @ ..] => (char::from(*same), after),
            [_, b'u', after @ ..] => {
                let (digits, after) = after.split_at_checked(4)?;
                let add = |code: u32, digit: &u8| Some(code * 16 + char::from(*digit).to_digit(16)?);
                // A surrogate is not a valid `char`, so surrogate pairs fall back to the JSON parser.
                (char::from_u32(digits.iter().try_fold(0, add)?)?, after)
            }
            _ => return None,
        };
        text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(text: &str, more: &str) -> String {
        format!(r#"{{"log":"{text}","stream":"stderr",{more}"time":"2026-01-01T00:00:01.5Z"}}"#)
    }

    #[test]
    fn the_short_way_reads_what_the_parser_reads() {
        for text in
            ["", r"a\n", r#"\"q\"\\\t\r"#, r"\u003cb\u003e \u0000\ufffd\u2028 ü", r#"\",\"stream\":\""#]
        {
            let line = record(text, "");
            let short = usual(line.as_bytes(), &mut BytesMut::new());
            assert!(short.is_some() && short == any(line.as_bytes()), "{line}");
        }
    }

    #[test]
    fn other_records_are_read_and_damaged_ones_leave_nothing_behind() {
        let lines = [
            record(r"x\ud83d\ude00", ""),
            r#"{"log":"cut"#.to_owned(),
            record("plain", ""),
            record("a", r#""attrs":{"k":"v"},"#),
            record(r"\u12", ""),
        ];
        let read = parse_all(format!("{}\n", lines.join("\n")).as_bytes());
        assert_eq!(read.into_iter().map(|line| line.bytes).collect::<Vec<_>>(), ["x😀", "plain", "a"]);
    }
}
