//! Shows the events of builds and deployments. Results go to standard output, and the rest to standard error.

pub mod build;
pub mod json;
mod status;

use crate::error::Error;
use crate::progress::{ProgressOutput, View};
use crate::{table, terminal};
use build::{Mode, Picture};
use futures_util::future::BoxFuture;
use gantry_client::event::{Event, Frontend};
use parking_lot::Mutex;
use status::StatusLines;

/// The frontend of the CLI.
pub struct Console {
    mode: Mode,
    /// The displays that are updated in place.
    live: Mutex<(Option<StatusLines>, Option<View>, Option<Picture>)>,
}

impl Console {
    /// Creates a console that shows builds and statuses in this `--progress` mode.
    pub fn new(mode: Mode) -> Self {
        Self { mode, live: Mutex::default() }
    }
}

impl Frontend for Console {
    fn show(&self, event: Event<'_>) {
        let (statuses, pull, picture) = &mut *self.live.lock();
        let is_json = json::is_enabled();
        match event {
            Event::Output(line) => table::line(line),
            Event::Notice(text) => json::message(text),
            Event::Warning(text) => json::warning(text),
            Event::Status { name, message, is_done } if !is_json && self.mode == Mode::Picture => {
                statuses.get_or_insert_default().set(name, message, is_done);
            }
            Event::Status { name, message, .. } => json::message(&format!("{name}: {message}")),
            Event::Progress { name, progress } => {
                statuses.iter().for_each(|it| it.set_progress(name, progress))
            }
            Event::Operation { operation, status, kind, name } if is_json => {
                json::operation(operation, status, kind, name);
            }
            Event::Pull { image, update, .. } if is_json => json::layer(image, update),
            Event::Operation { .. } | Event::Pull { is_quiet: true, .. } => {}
            Event::Pull { update, .. } => {
                pull.get_or_insert_with(|| View::new(ProgressOutput::Stderr)).take(update)
            }
            Event::End => {
                *statuses = None;
                pull.take().iter_mut().for_each(View::finish);
            }
            Event::Build(progress) => {
                build::show(progress, if is_json { Mode::Quiet } else { self.mode }, picture)
            }
        }
    }

    fn interrupted(&self) -> BoxFuture<'static, Error> {
        Box::pin(terminal::interrupted())
    }
}
