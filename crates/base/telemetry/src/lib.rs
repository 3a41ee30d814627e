//! OpenTelemetry export of logs and traces, using OTLP 1 with JSON over HTTP.
//!
//! When an endpoint is configured, [`begin`] enables collection and [`export`] sends records in batches.
//! Records come from:
//!
//! - [`LogLayer`], for the daemon's own log;
//! - [`log`], for container output (see [`message`]);
//! - [`span`], for API requests and the work that they trigger.
//!
//! Daemon logs and spans never wait for the collector: they are dropped and counted if the queue is full.
//!
//! The crate does not use the OpenTelemetry SDK, which would add eight version-coupled crates and lacks a
//! client that honors the node's proxy and CA settings. The two message types needed have been stable since
//! OTLP 1.0.
//!
//! # Examples
//!
//! ```
//! use gantry_telemetry::span::SpanContext;
//!
//! let traceparent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
//! let context = SpanContext::read(traceparent).expect("a valid header");
//! assert_eq!(context.span, "00f067aa0ba902b7");
//! assert_eq!(context.to_string(), traceparent);
//! ```

pub mod message;
pub mod span;

use bytes::Bytes;
use gantry_http_client::Config;
use gantry_model::backoff::Backoff;
use gantry_model::error::chain;
use jiff::Timestamp;
use message::{Log, Source};
use parking_lot::Mutex;
use span::{Span, SpanContext};
use std::fmt::Debug;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// Maximum number of records waiting for export.
const QUEUE_SIZE: usize = 8192;
/// Maximum number of records per export request.
const MAX_BATCH_SIZE: usize = 1000;
/// Maximum time to wait for the next batch of records.
const BATCH_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of delivery attempts before a batch is dropped.
const MAX_ATTEMPTS: u32 = 6;

#[derive(Debug)]
enum Record {
    Log(Log),
    Span(Span),
}

/// The channel to the exporter. Exists only if telemetry is enabled.
struct Queue {
    records: mpsc::Sender<Record>,
    /// The receiving end of the channel. `None` after [`export`] has taken it.
    end: Mutex<Option<mpsc::Receiver<Record>>>,
    /// Number of records dropped because the queue was full.
    lost: AtomicU64,
}

static RECORDS: OnceLock<Queue> = OnceLock::new();

/// Enables the collection of logs and spans. Later calls have no effect.
pub fn begin() {
    let (records, end) = mpsc::channel(QUEUE_SIZE);
    RECORDS.get_or_init(|| Queue { records, end: Mutex::new(Some(end)), lost: AtomicU64::new(0) });
}

impl Queue {
    /// Queues a record without blocking. If the queue is full, drops the record and increments the count of
    /// lost records.
    fn add(&self, record: Record) {
        if self.records.try_send(record).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// A `tracing` layer that queues the daemon's log events for export.
#[derive(Debug)]
pub struct LogLayer;

impl<S: Subscriber> Layer<S> for LogLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let Some(queue) = RECORDS.get() else { return };
        let mut words = EventFields::default();
        event.record(&mut words);
        queue.add(Record::Log(Log {
            time: Timestamp::now(),
            level: event.metadata().level().as_str(),
            text: words.message,
            fields: words.others,
            source: Source::Daemon,
            span_context: SpanContext::current(),
        }));
    }
}

#[derive(Debug, Default)]
struct EventFields {
    message: String,
    others: Vec<(&'static str, String)>,
}

impl Visit for EventFields {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => value.clone_into(&mut self.message),
            name => self.others.push((name, value.to_owned())),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

/// Returns whether [`begin`] has been called.
pub fn is_enabled() -> bool {
    RECORDS.get().is_some()
}

/// Queues a log record, waiting if the queue is full. Returns `false` if telemetry is disabled or the
/// exporter has stopped.
pub async fn log(record: Log) -> bool {
    let Some(queue) = RECORDS.get() else { return false };
    queue.records.send(Record::Log(record)).await.is_ok()
}

/// The collector endpoint and this node's resource attributes.
#[derive(Debug)]
pub struct Exporter {
    /// The base URL of the OTLP/HTTP collector.
    pub endpoint: String,
    /// The attribute `service.instance.id`.
    pub instance_id: String,
    /// The attribute `host.name`.
    pub host_name: String,
    /// HTTP client settings for requests to the collector.
    pub http: Config,
}

/// Exports queued records until `stop` is canceled. Records rejected by the collector are dropped with a
/// warning.
pub async fn export(exporter: Exporter, stop: CancellationToken) {
    let Some(queue) = RECORDS.get() else { return };
    let end = queue.end.lock().take();
    let Some(mut records) = end else { return };
    let mut batch = Vec::new();
    let mut is_heard = true;
    while !stop.is_cancelled() {
        let wait = tokio::time::timeout(BATCH_TIMEOUT, records.recv_many(&mut batch, MAX_BATCH_SIZE));
        if stop.run_until_cancelled(wait).await.is_none() {
            // Try to flush the remaining records on shutdown.
            while let Ok(record) = records.try_recv() {
                batch.push(record);
            }
        }
        if batch.is_empty() {
            continue;
        }
        let (mut logs, mut spans) = (Vec::new(), Vec::new());
        for record in batch.drain(..) {
            match record {
                Record::Log(log) => logs.push(log),
                Record::Span(span) => spans.push(span),
            }
        }
        let lost = queue.lost.swap(0, Ordering::Relaxed);
        if lost > 0 {
            logs.push(Log::about_loss(lost));
        }
        let about = message::about(&exporter);
        for (kind, text) in
            [("logs", message::logs(&logs, &about)), ("traces", message::spans(&spans, &about))]
        {
            let Some(text) = text else { continue };
            let address = format!("{}/v1/{kind}", exporter.endpoint.trim_end_matches('/'));
            let sent = deliver(&exporter.http, &address, Bytes::from(text.to_string()), &stop).await;
            // This warning is itself exported, so log it only on the first of consecutive failures.
            if let Err(error) = &sent
                && is_heard
            {
                tracing::warn!(
                    reason = chain(error),
                    "failed to export logs and traces, so the unsent records were dropped"
                );
            }
            is_heard = sent.is_ok();
        }
    }
}

async fn deliver(
    config: &Config,
    address: &str,
    text: Bytes,
    stop: &CancellationToken,
) -> gantry_http_client::Result<()> {
    let (backoff, mut tries) = (Backoff::from_millis(500, 8_000), 1);
    loop {
        match gantry_http_client::post_json(address, text.clone(), config).await {
            Ok(()) => return Ok(()),
            Err(error) if tries == MAX_ATTEMPTS || stop.is_cancelled() => return Err(error),
            Err(_) => drop(stop.run_until_cancelled(tokio::time::sleep(backoff.delay(tries - 1))).await),
        }
        tries += 1;
    }
}
