//! Displays build progress on standard error as plain lines, a live terminal view or JSON.

use crate::error::{Error, Result};
use crate::terminal;
use gantry_client::build_progress::record::Record;
use gantry_client::build_progress::screen::{Extent, Renderer, Size, picture};
use gantry_client::build_progress::{
    self, BuildProgress, FAILURE_TAIL_LINES, REDRAW_INTERVAL, Update, status,
};
use jiff::Timestamp;
use std::io::{IsTerminal, Write, stderr};

/// Fallback size for a terminal that does not report one.
const DEFAULT_SIZE: Size = Size { rows: 24, columns: 80 };

/// The progress output type selected by `--progress`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Plain lines.
    Plain,
    /// A live terminal view, redrawn in place.
    Picture,
    /// One JSON message per line.
    Json,
    /// No output unless the build fails.
    Quiet,
}

impl Mode {
    /// Parses the value of `--progress`, or else of `BUILDKIT_PROGRESS`.
    pub fn parse(flag: Option<&str>) -> Result<Mode> {
        let variable = std::env::var("BUILDKIT_PROGRESS").unwrap_or_default();
        let text = flag.unwrap_or(&variable);
        match text {
            "" | "auto" | "tty" if stderr().is_terminal() => Ok(Mode::Picture),
            "" | "auto" | "plain" => Ok(Mode::Plain),
            "tty" => Err(Error::invalid("--progress=tty requires standard error to be a terminal")),
            "rawjson" => Ok(Mode::Json),
            "quiet" | "none" => Ok(Mode::Quiet),
            _ => {
                let known = "auto, plain, tty, rawjson or quiet";
                Err(Error::invalid(format!("invalid progress {text:?}: expected {known}")))
            }
        }
    }
}

/// The live view of a build.
pub struct Picture {
    renderer: Renderer,
    begun: Timestamp,
    drawn: Timestamp,
}

impl Picture {
    fn new() -> Self {
        let is_coloured = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        Self { renderer: Renderer::new(is_coloured), begun: Timestamp::now(), drawn: Timestamp::UNIX_EPOCH }
    }

    fn draw(&mut self, record: &Record, extent: Extent) {
        let now = Timestamp::now();
        if extent == Extent::Screen && now.duration_since(self.drawn).unsigned_abs() < REDRAW_INTERVAL {
            return;
        }
        self.drawn = now;
        let size = terminal::size_of(&stderr())
            .map_or(DEFAULT_SIZE, |(rows, columns)| Size { rows: rows.into(), columns: columns.into() });
        write(&self.renderer.paint(&picture(record, self.begun, now, size, extent), size.columns));
    }
}

/// Displays the progress of a build. `view` keeps the live view until the build ends.
pub fn show(
    BuildProgress { record, update, text, is_quiet }: BuildProgress<'_>,
    mode: Mode,
    view: &mut Option<Picture>,
) {
    match (if is_quiet { Mode::Quiet } else { mode }, update) {
        (Mode::Json, Update::Event(event)) => write(&status::line(event, Timestamp::now())),
        (Mode::Json, _) => {}
        (mode, Update::Failure(excerpt)) => {
            let count = if mode == Mode::Plain { FAILURE_TAIL_LINES } else { usize::MAX };
            let text = build_progress::failures(record, count) + excerpt;
            if super::json::is_enabled() { super::json::message(&text) } else { write(&text) }
        }
        (Mode::Quiet, _) => {}
        (Mode::Plain, Update::End) => write(&build_progress::warnings(record)),
        (Mode::Plain, _) => write(text),
        (Mode::Picture, Update::End) => {
            view.take().unwrap_or_else(Picture::new).draw(record, Extent::Whole);
            write(&build_progress::warnings(record));
        }
        (Mode::Picture, _) => view.get_or_insert_with(Picture::new).draw(record, Extent::Screen),
    }
}

/// Writes to standard error, ignoring errors so that they do not abort the build.
fn write(text: &str) {
    let _ = stderr().lock().write_all(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_have_the_names_of_buildkit() {
        assert_eq!(Mode::parse(Some("rawjson")).unwrap(), Mode::Json);
        assert_eq!(Mode::parse(Some("plain")).unwrap(), Mode::Plain);
        assert!(Mode::parse(Some("loud")).unwrap_err().sentence().contains("rawjson"));
    }
}
