//! Formats progress like the classic builder: `Step 1/3 : FROM busybox`, step output and the image ID.

use crate::step_spans;
use gantry_api::progress::JsonMessage;
use gantry_builder::ProgressWriter;
use gantry_http_server::progress::ProgressSender;
use gantry_model::build::{Event, Step};
use gantry_model::digest::{Digest, ImageId};
use gantry_model::reference::Reference;
use gantry_telemetry::span::SpanContext;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// Converts one build's progress events to text lines.
#[derive(Clone)]
pub(super) struct LineWriter {
    reports: ProgressSender,
    /// Whether to print only the image ID.
    is_quiet: bool,
    headings: Arc<Mutex<Headings>>,
}

/// The `Step N/M` heading of each step.
#[derive(Default)]
struct Headings {
    all: HashMap<Digest, String>,
    /// The step whose heading was printed most recently.
    last: Option<Digest>,
}

impl LineWriter {
    pub fn new(reports: ProgressSender, is_quiet: bool) -> LineWriter {
        LineWriter { reports, is_quiet, headings: Arc::default() }
    }

    /// Returns a progress writer that prints events as lines.
    pub fn progress_reporter(&self) -> ProgressWriter {
        let lines = self.clone();
        step_spans::progress_reporter(SpanContext::current(), move |event| lines.report(event))
    }

    fn report(&self, event: Event) {
        if self.is_quiet {
            return;
        }
        let mut headings = self.headings.lock();
        match event {
            Event::Step(step) => self.step(&step, &mut headings),
            Event::Output(output) => {
                self.turn_to(output.step, &mut headings);
                if output.is_error {
                    // Docker shows standard error in red.
                    self.say(format!("\u{1b}[91m{}\u{1b}[0m", String::from_utf8_lossy(&output.data)));
                } else {
                    self.say(String::from_utf8_lossy(&output.data).into_owned());
                }
            }
            Event::Warning(warning) => self.say(format!("[Warning] {}\n", warning.short)),
            Event::Transfer(_) => {}
        }
    }

    /// Prints a step's heading if the most recent heading belongs to a different step. Stages run
    /// concurrently and their output interleaves, so the same heading may be printed several times.
    fn turn_to(&self, step: Digest, headings: &mut Headings) {
        if let Some(heading) = headings.all.get(&step)
            && headings.last.replace(step) != Some(step)
        {
            self.say(heading.clone());
        }
    }

    fn step(&self, step: &Step, headings: &mut Headings) {
        let Some((number, text)) = numbered(&step.name).filter(|_| step.started.is_some()) else { return };
        headings.all.insert(step.digest, format!("Step {number} : {text}\n"));
        self.turn_to(step.digest, headings);
        if step.completed.is_some() && step.error.is_none() {
            if step.cached && !text.starts_with("FROM ") {
                self.say(" ---> Using cache\n".to_owned());
            }
            self.say(format!(" ---> {}\n", &step.digest.hex()[..12]));
        }
    }

    /// Reports the finished image. docker-py parses the ID from the `Successfully built` line.
    pub fn end(&self, id: &ImageId, names: &[Reference]) {
        if self.is_quiet {
            return self.say(format!("{id}\n"));
        }
        let _ = self.reports.send(JsonMessage::aux(serde_json::json!({ "ID": id.to_string() })));
        self.say(format!("Successfully built {}\n", &id.digest().hex()[..12]));
        for name in names {
            self.say(format!("Successfully tagged {}\n", name.familiar()));
        }
    }

    fn say(&self, text: String) {
        // If the client has disconnected, the build is canceled anyway.
        let _ = self.reports.send(JsonMessage::stream(text));
    }
}

/// Splits `[stage-1 2/5] RUN make` into `2/5` and `RUN make`. Returns `None` for internal steps, which have
/// no number.
fn numbered(title: &str) -> Option<(&str, &str)> {
    let (prefix, text) = title.strip_prefix('[')?.split_once("] ")?;
    let number = prefix.rsplit(' ').next()?;
    let (step, count) = number.split_once('/')?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    (is_number(step) && is_number(count)).then_some((number, text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc::unbounded_channel;

    #[test]
    fn steps_of_the_dockerfile_have_a_number() {
        assert_eq!(numbered("[2/5] RUN make"), Some(("2/5", "RUN make")));
        assert_eq!(numbered("[linux/amd64 base 1/2] FROM a"), Some(("1/2", "FROM a")));
        for title in ["[internal] load build context", "exporting to image", "[linux/amd64] x"] {
            assert_eq!(numbered(title), None, "{title}");
        }
    }

    #[test]
    fn output_stands_under_its_own_step() {
        let (reports, mut received) = unbounded_channel();
        let journal = LineWriter::new(reports, false).progress_reporter();
        let (a, _b) = (journal.begin("[a 2/2] RUN a", ""), journal.begin("[b 2/3] RUN b", ""));
        a.output(false, b"one\n".to_vec());
        a.output(false, b"two\n".to_vec());
        let text: String = std::iter::from_fn(|| received.try_recv().ok()?.stream).collect();
        assert_eq!(text, "Step 2/2 : RUN a\nStep 2/3 : RUN b\nStep 2/2 : RUN a\none\ntwo\n");
    }

    #[test]
    fn a_build_reads_as_clients_expect() {
        let (reports, mut received) = unbounded_channel();
        let lines = LineWriter::new(reports, false);
        let entry = lines.progress_reporter().begin("[2/2] RUN true", "");
        entry.output(false, b"hello\n".to_vec());
        entry.done(Ok(())).unwrap();
        let id = ImageId::new(Digest::from_content(b"x"));
        lines.end(&id, &[Reference::parse("a:1").unwrap()]);
        let mut text = String::new();
        while let Ok(message) = received.try_recv() {
            text += &String::from_utf8(message.to_line()).unwrap();
        }
        for expected in ["Step 2/2 : RUN true", "hello", "Successfully built ", "Successfully tagged a:1"] {
            assert!(text.contains(expected), "{text}");
        }
    }
}
