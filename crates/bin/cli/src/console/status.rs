//! Deployment progress on a terminal: one line per service, updated in place.

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use std::collections::BTreeMap;
use std::time::Duration;

/// Spinner animation interval.
const TICK: Duration = Duration::from_millis(120);

/// The status lines of a deployment, by name.
#[derive(Default)]
pub struct StatusLines {
    bars: MultiProgress,
    lines: BTreeMap<String, ProgressBar>,
}

impl StatusLines {
    /// Updates the status line for `name`.
    pub fn set(&mut self, name: &str, message: &str, is_done: bool) {
        let bar =
            self.lines.entry(name.to_owned()).or_insert_with(|| self.bars.add(ProgressBar::new_spinner()));
        let form = if is_done { "  {prefix}: {msg}" } else { "{spinner} {prefix}: {msg}" };
        bar.set_style(
            ProgressStyle::with_template(form).unwrap_or_else(|_| ProgressStyle::default_spinner()),
        );
        bar.set_prefix(name.to_owned());
        bar.set_message(message.to_owned());
        if is_done {
            bar.disable_steady_tick();
            bar.tick();
        } else {
            bar.enable_steady_tick(TICK);
        }
    }
}

impl Drop for StatusLines {
    /// Leaves the final status lines on screen.
    fn drop(&mut self) {
        self.lines.values().for_each(ProgressBar::abandon);
    }
}
