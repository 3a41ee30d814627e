//! Log forwarding: starts forwarders, publishes their status events and reads logs back from plugins.

use super::Processes;
use super::logs::{until_deadline, wanted};
use crate::container::Container;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::events::Event;
use crate::log_driver;
use crate::request::{LogLine, LogOptions, ResultStream, StdStream};
use futures_util::{StreamExt, TryStreamExt, stream};
use gantry_logging::{Entries, Forwarders, Origin, Report, Selection, Store, StoredLine};
use gantry_runtime::monitor::{Failure, QueueConfig};
use jiff::Timestamp;
use std::sync::Arc;

pub(super) fn forwarders(context: &Arc<Context>) -> Forwarders {
    let (dir, context) = (context.config.data_dir.join("log-queues"), Arc::clone(context));
    let plugins = context.config.plugins.clone();
    Forwarders::new(dir, plugins, Arc::new(move |origin, report| context.publish(event(origin, report))))
}

/// Converts a log forwarder's status report to an engine event. The container's details come from `origin`,
/// because the container itself may already have been removed.
fn event(origin: &Origin, report: Report) -> Event {
    let name = origin.plain_name();
    let about = |action: &str| {
        let mut event = Event::local("container", action, &origin.id);
        event.actor.attributes.clone_from(&origin.labels);
        event.with("name", name).with("image", &origin.image).with("driver", &origin.driver)
    };
    match report {
        Report::Failed(error) => {
            tracing::warn!(container = name, error, "log delivery failed; lines remain queued");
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
    /// Sets up the log queue for a starting container if its driver forwards logs.
    pub(crate) async fn begin_forwarding(&self, container: &Container) -> Result<Option<QueueConfig>> {
        let Some(origin) = origin(container) else { return Ok(None) };
        let failed = |error: gantry_logging::Error| {
            Error::Start(Failure::new(
                format!("failed to initialize logging driver: {}", gantry_model::error::chain(&error)),
                128,
            ))
        };
        self.forwarders.begin(origin).await.map(Some).map_err(failed)
    }

    /// Publishes an event reporting that `lines` log lines were dropped. Used when the monitor could not
    /// report the loss through the forwarding queue.
    pub(crate) fn report_dropped_lines(&self, container: &Container, lines: u64) {
        if lines > 0
            && let Some(origin) = origin(container)
        {
            self.context.publish(event(&origin, Report::Dropped(lines)));
        }
    }

    /// Reads a log from the logging plugin, for containers without a local log file.
    pub(super) async fn logs_of_plugin(
        &self,
        container: &Container,
        options: LogOptions,
    ) -> Result<ResultStream<LogLine>> {
        let store = match origin(container) {
            Some(origin) => Store::for_origin(&origin, &self.context.config.plugins).await?,
            None => None,
        };
        let store = store.ok_or(Error::UnreadableLog)?;
        let LogOptions { since, until, tail, .. } = options;
        let is_open = until.is_none_or(|until| until > Timestamp::now());
        let follow = options.follow && is_open && container.run().is_some();
        let entries = stream::once(async move { store.read(Selection { since, until, tail, follow }).await });
        let lines = entries.map_ok(|entries| stream::try_unfold(entries, next_line)).try_flatten();
        // Plugins do not filter by stream, and older ones ignore `until`.
        let lines = lines.try_filter(move |line| std::future::ready(wanted(&options, line)));
        Ok(Box::pin(lines.map_err(Error::from).take_until(until_deadline(until.filter(|_| follow)))))
    }
}

/// Returns the container metadata for the log driver, or `None` if logs are not forwarded.
fn origin(container: &Container) -> Option<Origin> {
    let record = container.record();
    log_driver::is_forwarded(&record.spec.log).then(|| log_driver::origin(&record))
}

async fn next_line(mut entries: Entries) -> gantry_plugin::Result<Option<(LogLine, Entries)>> {
    let Some(StoredLine { is_stderr, time, bytes }) = entries.next().await? else { return Ok(None) };
    let stream = if is_stderr { StdStream::Stderr } else { StdStream::Stdout };
    Ok(Some((LogLine { stream, time, bytes }, entries)))
}
