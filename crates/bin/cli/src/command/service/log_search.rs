//! The flags and the output that `service logs` and `compose logs` share.

use crate::context::Context;
use crate::error::{Error, Result};
use crate::units;
use clap::Args;
use gantry_endpoints::logs::{LogLine, LogSource, SearchLogs};
use regex::{Regex, RegexBuilder};
use std::io::{self, BufWriter, Write};

/// Flags that select lines.
#[derive(Debug, Default, Args)]
pub struct Selection {
    /// Follow log output
    #[arg(short, long, conflicts_with_all = ["all", "release", "context_lines", "limit"])]
    pub follow: bool,
    /// Show all logs that the nodes have kept. Implied by --since, --until, --grep and --release
    #[arg(short, long)]
    all: bool,
    /// Show logs since a timestamp (e.g. "2013-01-02T13:23:37Z") or relative time (e.g. "42m")
    #[arg(long)]
    pub since: Option<String>,
    /// Show logs before a timestamp or relative time
    #[arg(long)]
    pub until: Option<String>,
    /// Number of lines to show from the end of the logs for each container
    #[arg(short = 'n', long, default_value = "all")]
    pub tail: String,
    /// Only show lines that match this regular expression
    #[arg(short, long, value_name = "PATTERN", allow_hyphen_values = true)]
    grep: Option<String>,
    /// Take the pattern as plain text
    #[arg(short = 'F', long, requires = "grep")]
    fixed_strings: bool,
    /// Ignore case in the pattern
    #[arg(short, long, requires = "grep")]
    ignore_case: bool,
    /// Show this many lines of the same container before and after each match
    #[arg(short = 'C', long, value_name = "LINES", requires = "grep")]
    context_lines: Option<usize>,
    /// Only show the containers that ran the services as this release defines them
    #[arg(long, value_name = "NUMBER")]
    release: Option<u64>,
    /// Stop after this many lines; 0 means no limit [default: 10000 with --grep]
    #[arg(long, value_name = "LINES")]
    limit: Option<usize>,
    /// Show timestamps
    #[arg(short, long)]
    pub timestamps: bool,
}

/// Converts the value of `--since` or `--until` for the API.
pub fn time(text: Option<&str>) -> Result<Option<String>> {
    text.map(|text| units::parse_since(text, jiff::Timestamp::now())).transpose()
}

impl Selection {
    /// Selects all lines, including future ones.
    pub fn following(timestamps: bool) -> Self {
        Self { follow: true, tail: "all".to_owned(), timestamps, ..Self::default() }
    }

    /// Returns whether the flags ask for the logs of the past too.
    pub fn is_all(&self) -> bool {
        self.all
            || self.since.is_some()
            || self.until.is_some()
            || self.grep.is_some()
            || self.release.is_some()
    }

    /// Returns the search that the flags describe. The caller adds the services.
    pub fn request(&self) -> Result<SearchLogs> {
        Ok(SearchLogs {
            all: self.is_all(),
            release: self.release,
            since: time(self.since.as_deref())?,
            until: time(self.until.as_deref())?,
            // As in Docker, anything but a number means all lines.
            tail: self.tail.parse().ok(),
            pattern: self.grep.clone(),
            fixed: self.fixed_strings,
            ignore_case: self.ignore_case,
            context: self.context_lines,
            limit: self.limit,
            ..SearchLogs::default()
        })
    }

    /// Returns the pattern for the streams of Docker's API, which have no search.
    pub fn pattern(&self) -> Result<Option<Regex>> {
        if self.release.is_some() || self.context_lines.is_some() || self.limit.is_some() {
            return Err(Error::invalid(
                "--release, --context-lines and --limit do not apply to a task, a job or --details",
            ));
        }
        let compile = |text: &String| {
            let expression = if self.fixed_strings { regex::escape(text) } else { text.clone() };
            let built = RegexBuilder::new(&expression).case_insensitive(self.ignore_case).build();
            built.map_err(|error| Error::invalid(format!("invalid pattern: {error}")))
        };
        self.grep.as_ref().map(compile).transpose()
    }
}

/// Prints the result of a search. `prefixes` returns the text that precedes the lines of each source, if
/// any. `time_first` puts timestamps before that text, as `docker service logs` does.
pub async fn print(
    request: SearchLogs,
    prefixes: impl Fn(&[LogSource]) -> Vec<Option<String>>,
    (timestamps, time_first): (bool, bool),
    context: &Context,
) -> Result<()> {
    let mut batches = context.client.stream(request).await?;
    let mut printer = Printer { prefixes: Vec::new(), timestamps, time_first };
    while let Some(batch) = batches.next().await? {
        if !batch.sources.is_empty() {
            printer.prefixes = prefixes(&batch.sources);
        }
        for lines in batch.lines.chunk_by(|a, b| a.is_stderr == b.is_stderr) {
            let written = match lines[0].is_stderr {
                true => printer.write(lines, io::stderr().lock()),
                false => printer.write(lines, io::stdout().lock()),
            };
            written.map_err(Error::printing("write the log"))?;
        }
        batch.warnings.iter().for_each(|warning| context.warn(warning));
        if batch.is_last {
            return Ok(());
        }
    }
    Err(Error::Stream("the logs are incomplete, because the connection to the manager was lost".to_owned()))
}

struct Printer {
    prefixes: Vec<Option<String>>,
    timestamps: bool,
    time_first: bool,
}

impl Printer {
    fn write(&self, lines: &[LogLine], to: impl Write) -> io::Result<()> {
        let mut to = BufWriter::with_capacity(64 << 10, to);
        for line in lines {
            let time = if self.timestamps { format!("{:.9} ", line.time) } else { String::new() };
            let text = line.text.trim_end_matches('\n').trim_end_matches('\r');
            // As in grep, a dash marks the context.
            let separator = if line.is_context { '-' } else { '|' };
            match self.prefixes.get(line.source).and_then(Option::as_ref) {
                Some(prefix) if self.time_first => writeln!(to, "{time}{prefix} {separator} {text}")?,
                Some(prefix) => writeln!(to, "{prefix} {separator} {time}{text}")?,
                None => writeln!(to, "{time}{text}")?,
            }
        }
        to.flush()
    }
}
