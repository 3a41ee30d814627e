//! Progress on a terminal: one line for each step, redrawn in place.

use super::record::{Record, StepState, is_cancelled, progress, seconds, shown};
use jiff::Timestamp;
use std::fmt::Write;

/// Number of output lines shown below a running step.
const TAIL_LINES: usize = 6;
/// Durations below this many seconds are shown as zero.
const MIN_REPORTED_SECS: f64 = 0.05;
/// Width of the right-aligned duration column, including a leading space.
const TIME_WIDTH: usize = 8;

/// Terminal dimensions.
#[derive(Debug, Clone, Copy)]
pub struct Size {
    /// Height in rows.
    pub rows: usize,
    /// Width in columns.
    pub columns: usize,
}

/// Whether a frame shows all progress rows or only those that fit on the screen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// Show only the rows that fit on the screen. Used for frames that a later frame will overwrite.
    Screen,
    /// All rows, for the final frame.
    Whole,
}

/// One row of a frame.
#[derive(Debug, PartialEq)]
pub struct Row {
    text: String,
    tone: RowStyle,
}

/// Row color. The discriminants are ECMA-48 SGR codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RowStyle {
    Plain,
    Done = 34,
    Failed = 31,
    Cancelled = 33,
    Output = 2,
}

/// Returns the rows of the progress display at time `now`. `begun` is the time at which the build started.
pub fn picture(record: &Record, begun: Timestamp, now: Timestamp, size: Size, extent: Extent) -> Vec<Row> {
    let (ended, all) = record.count();
    let is_finished =
        extent == Extent::Whole && ended == all && record.begun().all(|s| s.step.error.is_none());
    let head = format!(
        "[+] Building {:.1}s ({ended}/{all}){}",
        seconds(begun, now),
        if is_finished { " FINISHED" } else { "" }
    );
    let mut rows = vec![Row { text: cut(&head, size.columns), tone: RowStyle::Plain }];
    // Reserve one row for the header and one for the cursor.
    let room = if extent == Extent::Whole { usize::MAX } else { size.rows.saturating_sub(2) };
    let is_running = |known: &StepState| known.step.completed.is_none();
    let mut blocks: Vec<_> = record.begun().map(|known| (known, block(known, now, size.columns))).collect();
    let mut height: usize = blocks.iter().map(|(_, rows)| rows.len()).sum();
    let written = blocks
        .iter()
        .filter(|(known, _)| is_running(known))
        .map(|(known, _)| known.lines.len().min(TAIL_LINES));
    let wanted = written.sum::<usize>().min(room / 2);
    // Drop completed steps, oldest first, to fit the running steps and their output.
    blocks.retain(|(known, rows)| {
        let stays = is_running(known) || height.saturating_add(wanted) <= room;
        if !stays {
            height -= rows.len();
        }
        stays
    });
    let running = blocks.iter().filter(|(known, _)| is_running(known)).count();
    let tail = room.saturating_sub(height).checked_div(running).unwrap_or(0).min(TAIL_LINES);
    let mut body = Vec::new();
    for (known, rows) in blocks {
        body.extend(rows);
        if is_running(known) {
            body.extend(output(known, tail, size.columns));
        }
    }
    let hidden = body.len().saturating_sub(room);
    rows.extend(body.into_iter().skip(hidden));
    rows
}

/// Returns the rows for a step and its transfers.
fn block(known: &StepState, now: Timestamp, columns: usize) -> Vec<Row> {
    let step = &known.step;
    let (word, tone) = match (&step.error, step.completed) {
        (_, None) => ("", RowStyle::Plain),
        (Some(error), _) if is_cancelled(error) => ("CANCELED ", RowStyle::Cancelled),
        (Some(_), _) => ("ERROR ", RowStyle::Failed),
        (None, _) if step.cached => ("CACHED ", RowStyle::Done),
        (None, _) => ("", RowStyle::Done),
    };
    let taken = step.started.map_or(0.0, |started| seconds(started, step.completed.unwrap_or(now)));
    let mut rows =
        vec![Row { text: timed(&format!(" => {word}{}", shown(&step.name)), "", taken, columns), tone }];
    rows.extend(known.transfers.iter().map(|transfer| {
        let taken = seconds(transfer.started, transfer.completed.unwrap_or(now));
        let text = timed(&format!(" => => {}", shown(&transfer.id)), &progress(transfer), taken, columns);
        Row { text, tone: if transfer.completed.is_some() { RowStyle::Done } else { RowStyle::Plain } }
    }));
    rows
}

fn output(known: &StepState, count: usize, columns: usize) -> Vec<Row> {
    let lines = known.lines.iter().skip(known.lines.len().saturating_sub(count));
    let row = |text: String| Row { text: cut(&format!(" => => # {text}"), columns), tone: RowStyle::Output };
    lines.map(|line| row(printed(&line.text))).collect()
}

/// Formats a row with left-aligned text and a right-aligned duration. Transfer progress is included if it
/// fits.
fn timed(text: &str, moved: &str, taken: f64, columns: usize) -> String {
    let taken = if taken < MIN_REPORTED_SECS { 0.0 } else { taken };
    let width = columns.saturating_sub(TIME_WIDTH + 1);
    let for_text = width.saturating_sub(if moved.is_empty() { 0 } else { moved.len() + 1 });
    let left = match for_text {
        20.. if !moved.is_empty() => format!("{} {moved}", cut(text, for_text)),
        _ => cut(text, width),
    };
    cut(&format!("{left:width$}{:>TIME_WIDTH$}", format!("{taken:.1}s")), columns)
}

fn cut(text: &str, columns: usize) -> String {
    text.chars().take(columns).collect()
}

/// Strips escape sequences from an output line and discards text overwritten by a carriage return.
fn printed(line: &str) -> String {
    let mut text = String::new();
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            '\r' => text.clear(),
            // ECMA-48, 5.4: a control sequence ends with a character from @ to ~.
            '\u{1b}' if characters.next() == Some('[') => {
                characters.by_ref().find(|end| ('@'..='~').contains(end));
            }
            character if character.is_control() => text.push(' '),
            character => text.push(character),
        }
    }
    text
}

/// Redraws frames in place on a terminal.
pub struct Renderer {
    is_coloured: bool,
    widths: Vec<usize>,
}

impl Renderer {
    /// Creates a renderer with no previous frame.
    pub fn new(is_coloured: bool) -> Renderer {
        Renderer { is_coloured, widths: Vec::new() }
    }

    /// Returns the terminal output that replaces the previous frame with `picture`. The output starts by
    /// hiding the cursor and ends by showing the cursor again, so the cursor never stays hidden between
    /// frames.
    pub fn paint(&mut self, picture: &[Row], columns: usize) -> String {
        let mut text = "\u{1b}[?25l".to_owned();
        // Rows of the previous frame wrap if the terminal has been narrowed.
        let up: usize = self.widths.iter().map(|width| width.div_ceil(columns.max(1)).max(1)).sum();
        if up > 0 {
            let _ = write!(text, "\u{1b}[{up}A\r");
        }
        for row in picture {
            match row.tone {
                tone if tone != RowStyle::Plain && self.is_coloured => {
                    let _ = write!(text, "\u{1b}[{}m{}\u{1b}[0m", tone as u8, row.text);
                }
                _ => text.push_str(&row.text),
            }
            text.push_str("\u{1b}[K\n");
        }
        self.widths = picture.iter().map(|row| row.text.trim_end().chars().count()).collect();
        text + "\u{1b}[J\u{1b}[?25h"
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{at, cached, done, failed, output, started, transfer, waiting};
    use super::*;

    const SMALL: Size = Size { rows: 24, columns: 50 };

    fn record() -> Record {
        let mut record = Record::default();
        for event in [
            waiting(4, "exporting to image"),
            done(1, "[internal] load build context", 0.0, 0.3),
            transfer(1, "transferring context:", (36_000, 0), 0.0, Some(0.2)),
            cached(2, "[2/3] COPY f /f", 0.4),
            started(3, "[3/3] RUN make a program with a very long name", 0.4),
            output(3, 0.5, "one\n\u{1b}[1mtwo\u{1b}[0m\n10%\r20%\n"),
        ] {
            record.take(&event);
        }
        record
    }

    fn texts(rows: &[Row]) -> Vec<&str> {
        rows.iter().map(|row| row.text.as_str()).collect()
    }

    #[test]
    fn a_picture_has_steps_times_transfers_and_the_last_output() {
        let rows = picture(&record(), at(0.0), at(1.6), SMALL, Extent::Screen);
        let expected = [
            "[+] Building 1.6s (2/4)",
            " => [internal] load build context            0.3s",
            " => => transferring context: 36.00kB         0.2s",
            " => CACHED [2/3] COPY f /f                   0.0s",
            " => [3/3] RUN make a program with a very     1.2s",
            " => => # one",
            " => => # two",
            " => => # 20%",
        ];
        assert_eq!(texts(&rows), expected);
        assert_eq!((rows[1].tone, rows[4].tone), (RowStyle::Done, RowStyle::Plain));
    }

    #[test]
    fn running_steps_stay_on_a_small_screen_and_the_last_picture_has_all() {
        let small = Size { rows: 5, columns: 50 };
        let rows = picture(&record(), at(0.0), at(1.6), small, Extent::Screen);
        assert_eq!(
            texts(&rows),
            [
                "[+] Building 1.6s (2/4)",
                " => CACHED [2/3] COPY f /f                   0.0s",
                " => [3/3] RUN make a program with a very     1.2s",
                " => => # 20%",
            ]
        );
        let mut record = record();
        record.take(&failed(3, "[3/3] RUN make", 0.4, 2.0, "no"));
        let rows = picture(&record, at(0.0), at(2.0), small, Extent::Whole);
        assert_eq!((rows.len(), rows[0].text.as_str()), (5, "[+] Building 2.0s (3/4)"));
        assert_eq!(rows[4].text, " => ERROR [3/3] RUN make                     1.6s");
        record = Record::default();
        record.take(&done(1, "a", 0.0, 1.0));
        let rows = picture(&record, at(0.0), at(2.0), small, Extent::Whole);
        assert_eq!(rows[0].text, "[+] Building 2.0s (1/1) FINISHED");
    }

    #[test]
    fn a_picture_is_drawn_over_the_last_one_even_if_the_terminal_has_shrunk() {
        let row = |text: &str, tone| Row { text: text.to_owned(), tone };
        let mut painter = Renderer::new(true);
        let text = painter.paint(&[row("head", RowStyle::Plain), row("0123456789", RowStyle::Done)], 20);
        assert_eq!(
            text,
            "\u{1b}[?25lhead\u{1b}[K\n\u{1b}[34m0123456789\u{1b}[0m\u{1b}[K\n\u{1b}[J\u{1b}[?25h"
        );
        let text = painter.paint(&[row("head", RowStyle::Plain)], 5);
        assert_eq!(text, "\u{1b}[?25l\u{1b}[3A\rhead\u{1b}[K\n\u{1b}[J\u{1b}[?25h");
    }
}
