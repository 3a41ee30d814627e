//! Logs that go to receivers: their forwarders, and the events that tell what happens to them.

use super::Processes;
use crate::container::Container;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::events::Event;
use crate::log_driver;
use gantry_logging::{Forwarders, Origin, Report};
use gantry_runtime::monitor::QueueConfig;
use std::sync::Arc;

pub(super) fn forwarders(context: &Arc<Context>) -> Forwarders {
    let (folder, context) = (context.config.data_dir.join("log-queues"), Arc::clone(context));
    let plugins = context.config.plugins.clone();
    Forwarders::new(folder, plugins, Arc::new(move |origin, report| context.publish(event(origin, report))))
}

/// The container may be gone by now, so its origin describes it.
fn event(origin: &Origin, report: Report) -> Event {
    let name = origin.plain_name();
    let about = |action: &str| {
        let mut event = Event::local("container", action, &origin.id);
        event.actor.attributes.clone_from(&origin.labels);
        event.with("name", name).with("image", &origin.image).with("driver", &origin.driver)
    };
    match report {
        Report::Failed(error) => {
            tracing::warn!(container = name, error, "log lines wait for their receiver");
            about("log_failed").with("error", error)
        }
        Report::Resumed => about("log_resumed"),
        Report::Dropped(lines) => {
            tracing::warn!(container = name, lines, "log lines were dropped");
            about("log_dropped").with("lines", lines.to_string())
        }
    }
}

impl Processes {
    /// Prepares the queue of a container that is about to start, if its log goes to a receiver.
    pub(crate) async fn begin_forwarding(&self, container: &Container) -> Result<Option<QueueConfig>> {
        let origin = {
            let record = container.record();
            log_driver::is_forwarded(&record.spec.log).then(|| log_driver::origin(&record))
        };
        let Some(origin) = origin else { return Ok(None) };
        let failed = |error: gantry_logging::Error| Error::Start {
            message: format!("failed to initialize logging driver: {}", gantry_model::error::chain(&error)),
            exit_code: 128,
        };
        self.forwarders.begin(origin).await.map(Some).map_err(failed)
    }
}
