//! Progress display for pulls and pushes. Draws bars on a terminal and prints plain lines when
//! output is redirected.

use crate::client::Call;

use crate::context::Context;
use crate::error::Result;
use gantry_api::progress::JsonMessage;
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use std::collections::HashMap;
use std::io::{IsTerminal, Write};

/// The destination of progress output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProgressOutput {
    /// Print progress to stdout. Used when the progress is the command's main output.
    Stdout,
    /// Print progress to stderr. Used when stdout is reserved for a container's output.
    Stderr,
    /// No output. Errors are still reported.
    Nothing,
}

/// Sends a request and shows its stream of progress messages. Fails if one of them is an error.
pub async fn follow(call: Call, show: ProgressOutput, context: &Context) -> Result<()> {
    let mut view = View::new(show);
    let result = context
        .client
        .progress(call, |it| {
            if it.aux.is_none() {
                view.take(it)
            }
        })
        .await;
    view.finish();
    result
}

/// A progress display with one line per object.
pub struct View {
    show: ProgressOutput,
    bars: Option<MultiProgress>,
    by_id: HashMap<String, ProgressBar>,
    told: HashMap<String, String>,
}

impl View {
    /// Creates an empty view.
    pub fn new(show: ProgressOutput) -> Self {
        let terminal = match show {
            ProgressOutput::Stdout => std::io::stdout().is_terminal(),
            ProgressOutput::Stderr => std::io::stderr().is_terminal(),
            ProgressOutput::Nothing => false,
        };
        Self { show, bars: terminal.then(MultiProgress::new), by_id: HashMap::new(), told: HashMap::new() }
    }

    /// Shows a progress message of the Engine API.
    pub fn take(&mut self, message: &JsonMessage) {
        if self.show == ProgressOutput::Nothing {
            return;
        }
        let [id, status, stream] =
            [&message.id, &message.status, &message.stream].map(|it| it.as_deref().unwrap_or_default());
        if !stream.is_empty() {
            return self.line(stream.trim_end_matches('\n'));
        }
        let detail = message.progress_detail.clone().unwrap_or_default();
        self.step(id, status, detail.current.unwrap_or(0), detail.total.unwrap_or(0));
    }

    /// Shows an object's status, with a progress bar if `total` (in bytes) is nonzero.
    fn step(&mut self, id: &str, status: &str, current: u64, total: u64) {
        if self.bars.is_some() && !id.is_empty() && !is_pull_heading(status) {
            return self.bar(id, status, current, total);
        }
        // Without a terminal, print only status changes rather than every progress update.
        let text = if id.is_empty() { status.to_owned() } else { format!("{id}: {status}") };
        if self.told.insert(id.to_owned(), text.clone()).as_deref() != Some(&text) || id.is_empty() {
            self.line(&text);
        }
    }

    fn bar(&mut self, id: &str, status: &str, current: u64, total: u64) {
        let Some(bars) = &self.bars else { return };
        let style = if total > 0 {
            "{prefix}: {msg} [{bar:40.cyan}] {bytes}/{total_bytes} {bytes_per_sec}"
        } else {
            "{prefix}: {msg}"
        };
        let style = ProgressStyle::with_template(style).unwrap_or_else(|_| ProgressStyle::default_bar());
        let style = style.progress_chars("=> ");
        let bar = self.by_id.entry(id.to_owned()).or_insert_with(|| {
            // Adding the bar draws it, so set the style first.
            bars.add(ProgressBar::hidden().with_style(style.clone()).with_prefix(printable(id)))
        });
        bar.set_style(style);
        bar.set_length(total);
        bar.set_position(current.min(total));
        bar.set_message(printable(status));
        bar.tick();
    }

    fn line(&self, text: &str) {
        let text = printable(text);
        match &self.bars {
            Some(bars) => {
                let _ = bars.println(&text);
            }
            None if self.show == ProgressOutput::Stdout => crate::table::line(&text),
            None => {
                let _ = writeln!(std::io::stderr(), "{text}");
            }
        }
    }

    /// Leaves the bars on the screen as they are.
    pub fn finish(&mut self) {
        for bar in self.by_id.values() {
            bar.abandon();
        }
    }
}

/// Strips control characters so that registry messages cannot inject escape sequences.
fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control() || *c == '\t').collect()
}

/// Returns whether `status` is the "Pulling from" heading of an image pull. In the heading, the `id` field
/// holds a tag instead of a layer ID. Docker's progress stream does not mark the heading, so this function
/// has to match the text.
fn is_pull_heading(status: &str) -> bool {
    status.starts_with("Pulling from")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_do_not_reach_the_terminal() {
        assert_eq!(printable("a\x1b[2Jb"), "a[2Jb");
    }
}
