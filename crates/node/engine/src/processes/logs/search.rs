//! Searches one container's log by time and pattern.
//!
//! There is no index. Instead, files that end before the period are not read, and a chunk of records is not
//! parsed if it ends before the period or lacks the text.

use super::{Reader, record};
use crate::error::{Result, parameter};
use crate::request::{LogLine, StdStream};
use bytes::BytesMut;
use gantry_runtime::monitor::MAX_LINE_LEN;
use jiff::Timestamp;
use regex::bytes::{Regex, RegexBuilder};
use std::collections::VecDeque;

const MAX_PATTERN_LEN: usize = 1024;
/// The limit of a compiled pattern in bytes. The time to match a line is at most proportional to this.
const MAX_COMPILED_SIZE: usize = 1 << 20;
/// The parts of a long line are joined up to this many bytes.
const MAX_JOINED_LEN: usize = 256 << 10;
/// The number of chunks that one step reads at most without parsing them.
const MAX_SKIPPED_CHUNKS: usize = 64;

/// A text or regular expression to search logs for.
#[derive(Debug, Clone)]
pub struct LogPattern {
    regex: Regex,
    /// Whether the pattern matches the JSON record of every line that it matches.
    matches_records: bool,
}

impl LogPattern {
    /// Compiles a regular expression in the syntax of the `regex` crate, or a text if `is_fixed`.
    ///
    /// # Errors
    ///
    /// Fails if the pattern is invalid, has more than 1,024 bytes, or compiles to more than 1 MiB.
    pub fn new(pattern: &str, is_fixed: bool, ignore_case: bool) -> Result<Self> {
        if pattern.len() > MAX_PATTERN_LEN {
            return Err(parameter(format!("invalid pattern: it is longer than {MAX_PATTERN_LEN} bytes")));
        }
        let expression = if is_fixed { regex::escape(pattern) } else { pattern.to_owned() };
        let built = RegexBuilder::new(&expression)
            .case_insensitive(ignore_case)
            .size_limit(MAX_COMPILED_SIZE)
            .build();
        let regex = built.map_err(|error| match error {
            regex::Error::CompiledTooBig(_) => {
                parameter("invalid pattern: it is too expensive. Use fewer or smaller counted repetitions")
            }
            error => parameter(format!("invalid pattern: {error}")),
        })?;
        // The monitor escapes none of these characters. A regular expression must be a choice of texts.
        let plain = if is_fixed { " !#$%'()*+,-./:;=?@[]^_`{|}~" } else { " !#%',-/:;=@_|" };
        let matches_records = pattern.chars().all(|it| it.is_alphanumeric() || plain.contains(it));
        Ok(Self { regex, matches_records })
    }
}

/// What to find in a log.
#[derive(Debug, Clone, Default)]
pub struct LogSearch {
    /// The earliest time to include.
    pub since: Option<Timestamp>,
    /// The latest time to include.
    pub until: Option<Timestamp>,
    /// Searches only this many lines before `until`, or before the end of the log.
    pub tail: Option<usize>,
    /// Selects lines. Without it, all lines match.
    pub pattern: Option<LogPattern>,
    /// The number of lines to add before and after each match.
    pub context: usize,
}

/// A line in the result of a search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundLine {
    /// The whole line, even if the log has it in several records.
    pub line: LogLine,
    /// Whether the line is only there because it is near a match.
    pub is_context: bool,
}

/// Selects the matches and their context from consecutive records.
#[derive(Debug, Default)]
pub(crate) struct Filter {
    search: LogSearch,
    /// The start of an unfinished line on stdout and on stderr.
    partial: [Option<LogLine>; 2],
    before: VecDeque<LogLine>,
    /// The number of lines that still belong to the context of the last match.
    after: usize,
    found: Vec<FoundLine>,
}

impl Filter {
    pub fn new(search: LogSearch) -> Self {
        Self { search, ..Self::default() }
    }

    pub fn push(&mut self, mut line: LogLine) {
        let stream = usize::from(line.stream == StdStream::Stderr);
        if let Some(start) = self.partial[stream].take() {
            let mut bytes = BytesMut::from(start.bytes);
            bytes.extend_from_slice(&line.bytes);
            line = LogLine { bytes: bytes.freeze(), ..start };
        }
        if !line.bytes.ends_with(b"\n") && (MAX_LINE_LEN..MAX_JOINED_LEN).contains(&line.bytes.len()) {
            self.partial[stream] = Some(line);
        } else {
            self.select(line);
        }
    }

    fn select(&mut self, line: LogLine) {
        let LogSearch { since, until, pattern, .. } = &self.search;
        if since.is_some_and(|since| line.time < since) || until.is_some_and(|until| until < line.time) {
            return;
        }
        let text = line.bytes.strip_suffix(b"\n").unwrap_or(&line.bytes);
        // A terminal ends lines with a carriage return too.
        if pattern.as_ref().is_none_or(|it| it.regex.is_match(text.strip_suffix(b"\r").unwrap_or(text))) {
            self.found.extend(self.before.drain(..).map(|line| FoundLine { line, is_context: true }));
            self.found.push(FoundLine { line, is_context: false });
            self.after = self.search.context;
        } else if self.after > 0 {
            self.after -= 1;
            self.found.push(FoundLine { line, is_context: true });
        } else if self.search.context > 0 {
            if self.before.len() == self.search.context {
                self.before.pop_front();
            }
            self.before.push_back(line);
        }
    }

    /// Returns the lines that were selected since the last call. At the end of the log, this includes
    /// unfinished lines.
    pub fn take(&mut self, is_end: bool) -> Vec<FoundLine> {
        if is_end {
            std::mem::take(&mut self.partial).into_iter().flatten().for_each(|line| self.select(line));
        }
        std::mem::take(&mut self.found)
    }

    /// Returns whether these complete records certainly have no line to select.
    fn lacks_match(&self, records: &[u8]) -> bool {
        // A match can span the records of a long line.
        let has_long_line = || {
            let mut start = 0;
            memchr::memchr_iter(b'\n', records)
                .any(|end| end - std::mem::replace(&mut start, end) > MAX_LINE_LEN)
        };
        let pattern = self.search.pattern.as_ref().filter(|pattern| pattern.matches_records);
        self.after == 0
            && self.partial.iter().all(Option::is_none)
            && pattern.is_some_and(|pattern| !pattern.regex.is_match(records) && !has_long_line())
    }
}

/// Returns the last `count` of these complete records.
fn last(records: &[u8], count: usize) -> &[u8] {
    &records[memchr::memrchr_iter(b'\n', records).nth(count).map_or(0, |end| end + 1)..]
}

/// A search in the files of one log.
#[derive(Debug)]
pub(crate) struct Searcher {
    reader: Reader,
    filter: Filter,
    is_done: bool,
}

impl Searcher {
    pub fn new(mut reader: Reader, search: LogSearch) -> Self {
        while reader.file.as_ref().zip(search.since).is_some_and(|(file, since)| file.ends_before(since)) {
            reader.next_file();
        }
        Self { reader, filter: Filter::new(search), is_done: false }
    }

    /// Does a bounded amount of blocking work, and returns the lines that it has found, which may be none.
    /// Returns `None` after the end.
    pub fn step(&mut self) -> Result<Option<Vec<FoundLine>>> {
        if self.is_done {
            return Ok(None);
        }
        let LogSearch { since, until, context, .. } = self.filter.search;
        for _ in 0..MAX_SKIPPED_CHUNKS {
            let records = self.reader.records()?;
            let end = record::parse_all(last(&records, 1)).first().map(|line| line.time);
            self.is_done = records.is_empty() || end.zip(until).is_some_and(|(end, until)| until < end);
            if end.zip(since).is_some_and(|(end, since)| end < since) && !self.is_done {
                continue;
            }
            let is_skipped = self.filter.lacks_match(&records);
            let needed = if is_skipped { last(&records, context) } else { &records };
            record::parse_all(needed).into_iter().for_each(|line| self.filter.push(line));
            if self.is_done || !is_skipped {
                break;
            }
        }
        Ok(Some(self.filter.take(self.is_done)))
    }
}
