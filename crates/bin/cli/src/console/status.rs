//! The progress of an operation on a terminal: one line per service or node, updated in place.

use gantry_model::operation_status::{OperationProgress, ProgressUnit};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use std::collections::BTreeMap;
use std::time::Duration;

/// Spinner animation interval.
const TICK: Duration = Duration::from_millis(120);

/// The status lines of an operation, by name.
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

    /// Adds a progress bar to the status line for `name`.
    pub fn set_progress(&self, name: &str, OperationProgress { current, total, unit }: OperationProgress) {
        let Some(bar) = self.lines.get(name) else { return };
        let amount = match unit {
            ProgressUnit::Bytes => "{bytes}/{total_bytes} {bytes_per_sec}".to_owned(),
            unit => format!("{{pos}}/{{len}} {unit}"),
        };
        let style = ProgressStyle::with_template(&format!(
            "{{spinner}} {{prefix}}: {{msg}} [{{bar:20.cyan}}] {amount}"
        ));
        bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> "));
        bar.set_length(total);
        bar.set_position(current);
    }
}

impl Drop for StatusLines {
    /// Leaves the final status lines on screen.
    fn drop(&mut self) {
        self.lines.values().for_each(ProgressBar::abandon);
    }
}
