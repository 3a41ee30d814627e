//! The progress of a deployment: a line for each service, which changes on a terminal.

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use std::collections::BTreeMap;
use std::time::Duration;

/// How often a line that waits moves.
const TICK: Duration = Duration::from_millis(120);

/// The lines so far.
pub struct Report {
    bars: Option<MultiProgress>,
    lines: BTreeMap<String, (String, Option<ProgressBar>)>,
    is_quiet: bool,
}

impl Report {
    /// A report on standard error, because the output of the command may be read by a program.
    pub fn new(is_quiet: bool) -> Report {
        let is_terminal = std::io::IsTerminal::is_terminal(&std::io::stderr());
        Report { bars: (is_terminal && !is_quiet).then(MultiProgress::new), lines: BTreeMap::new(), is_quiet }
    }

    /// Says how far something is. Nothing is said twice.
    pub fn say(&mut self, name: &str, state: &str, is_settled: bool) {
        // What a program said may have several lines.
        let state =
            state.split(char::is_control).filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ");
        if self.lines.get(name).is_some_and(|(told, _)| *told == state) || self.is_quiet {
            return;
        }
        let Some(bars) = &self.bars else {
            eprintln!("{name}: {state}");
            self.lines.insert(name.to_owned(), (state, None));
            return;
        };
        let known = self.lines.remove(name).and_then(|(_, bar)| bar);
        let bar = known.unwrap_or_else(|| bars.add(ProgressBar::new_spinner()));
        let form = if is_settled { "  {prefix}: {msg}" } else { "{spinner} {prefix}: {msg}" };
        bar.set_style(
            ProgressStyle::with_template(form).unwrap_or_else(|_| ProgressStyle::default_spinner()),
        );
        bar.set_prefix(name.to_owned());
        bar.set_message(state.clone());
        if is_settled {
            bar.disable_steady_tick();
            bar.tick();
        } else {
            bar.enable_steady_tick(TICK);
        }
        self.lines.insert(name.to_owned(), (state, Some(bar)));
    }
}

impl Drop for Report {
    /// The last lines stay.
    fn drop(&mut self) {
        for bar in self.lines.values().filter_map(|(_, bar)| bar.as_ref()) {
            bar.abandon();
        }
    }
}
