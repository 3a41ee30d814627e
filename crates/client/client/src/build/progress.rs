//! Turns the daemon's build events into a log and into events for the frontend.

use crate::build_progress::plain::Plain;
use crate::build_progress::record::Record;
use crate::build_progress::{BuildProgress, Update};
use crate::context::Context;
use crate::event;
use gantry_resources::release::MAX_BUILD_LOG_LEN;
use jiff::Timestamp;

/// Follows the events of one build.
pub(super) struct Progress<'a> {
    record: Record,
    plain: Plain,
    /// The end of the plain output, also of earlier builds.
    log: &'a mut String,
    context: &'a Context,
}

impl<'a> Progress<'a> {
    pub fn new(log: &'a mut String, context: &'a Context) -> Self {
        Self { record: Record::default(), plain: Plain::default(), log, context }
    }

    /// Records an update, and passes it to the frontend.
    pub fn report(&mut self, update: Update<'_>) {
        let text = match update {
            Update::Event(event) => {
                let lines: Vec<String> = self.record.take(event).iter().map(ToString::to_string).collect();
                self.plain.render(&self.record, event, &lines, Timestamp::now())
            }
            Update::Tick => self.plain.tick(&self.record, Timestamp::now()),
            Update::End | Update::Failure(_) => String::new(),
        };
        self.log.push_str(&text);
        if self.log.len() > 2 * MAX_BUILD_LOG_LEN || matches!(update, Update::End) {
            self.log.drain(..self.log.ceil_char_boundary(self.log.len().saturating_sub(MAX_BUILD_LOG_LEN)));
        }
        let progress =
            BuildProgress { record: &self.record, update, text: &text, is_quiet: self.context.is_quiet };
        self.context.frontend.show(event::Event::Build(progress));
    }
}
