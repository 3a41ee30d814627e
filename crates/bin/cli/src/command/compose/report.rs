//! Deployment progress display: one line per service, updated in place on a terminal.

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use std::collections::BTreeMap;
use std::time::Duration;

/// Spinner animation interval.
const TICK: Duration = Duration::from_millis(120);

/// The status lines of a deployment, keyed by resource name.
pub struct Report {
    bars: Option<MultiProgress>,
    lines: BTreeMap<String, (String, Option<ProgressBar>)>,
    is_quiet: bool,
}

impl Report {
    /// Creates a report that writes to standard error, leaving standard output for scripts.
    pub fn new(is_quiet: bool) -> Report {
        let is_terminal =
            std::io::IsTerminal::is_terminal(&std::io::stderr()) && !super::json_progress::is_enabled();
        Report { bars: (is_terminal && !is_quiet).then(MultiProgress::new), lines: BTreeMap::new(), is_quiet }
    }

    /// Updates the status line for `name`, unless the status is unchanged.
    pub fn say(&mut self, name: &str, state: &str, is_settled: bool) {
        // The status may include multi-line process output.
        let state =
            state.split(char::is_control).filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ");
        if self.lines.get(name).is_some_and(|(told, _)| *told == state) || self.is_quiet {
            return;
        }
        let Some(bars) = &self.bars else {
            message!("{name}: {state}");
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
    /// Leaves the final status lines on screen.
    fn drop(&mut self) {
        for bar in self.lines.values().filter_map(|(_, bar)| bar.as_ref()) {
            bar.abandon();
        }
    }
}
