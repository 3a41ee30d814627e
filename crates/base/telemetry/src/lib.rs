//! Logs and traces for OpenTelemetry, if the settings name an address: the daemon's log, the output of all containers, and
//! spans of requests to the API and of the work that they cause. They are sent as OTLP 1 in JSON over HTTP.
//!
//! The messages are two documents that have not changed since OTLP 1.0. The SDK for them would be eight crates whose
//! versions must fit together, and it has no client with this node's proxies and authorities.

pub mod message;
pub mod span;

use bytes::Bytes;
use gantry_http_client::Config;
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

/// So many records wait for their turn.
const QUEUE_SIZE: usize = 8192;
/// Most records in one message.
const MAX_BATCH_SIZE: usize = 1000;
/// The longest time that a record waits for others.
const BATCH_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a message is sent until it is given up.
const MAX_ATTEMPTS: u32 = 6;

/// Something to send.
#[derive(Debug)]
enum Record {
    Log(Log),
    Span(Span),
}

/// The way to the sender. It exists if somebody wants the records.
struct Queue {
    records: mpsc::Sender<Record>,
    /// The other end, until the daemon takes it.
    end: Mutex<Option<mpsc::Receiver<Record>>>,
    /// Records for which there was no room.
    lost: AtomicU64,
}

static RECORDS: OnceLock<Queue> = OnceLock::new();

/// Begins to collect.
pub fn begin() {
    let (records, end) = mpsc::channel(QUEUE_SIZE);
    RECORDS.get_or_init(|| Queue { records, end: Mutex::new(Some(end)), lost: AtomicU64::new(0) });
}

impl Queue {
    /// Nobody waits for a collector that is slow. What is lost is counted.
    fn add(&self, record: Record) {
        if self.records.try_send(record).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Takes the daemon's own log.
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

/// The fields of an event.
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

/// Whether [`begin`] was called.
pub fn is_enabled() -> bool {
    RECORDS.get().is_some()
}

/// Queues a log record, and waits if the queue is full. Returns false if nothing exports records.
pub async fn log(record: Log) -> bool {
    let Some(queue) = RECORDS.get() else { return false };
    queue.records.send(Record::Log(record)).await.is_ok()
}

/// Where records are exported to, and as whom.
#[derive(Debug)]
pub struct Exporter {
    /// The base URL of the OTLP/HTTP collector.
    pub endpoint: String,
    /// The attribute `service.instance.id`.
    pub instance_id: String,
    /// The attribute `host.name`.
    pub host_name: String,
    /// How the collector is reached.
    pub http: Config,
}

/// Exports the queued records until `stop`. Records that the collector does not accept are dropped with a warning.
pub async fn export(exporter: Exporter, stop: CancellationToken) {
    let Some(queue) = RECORDS.get() else { return };
    let end = queue.end.lock().take();
    let Some(mut records) = end else { return };
    let mut batch = Vec::new();
    let mut is_heard = true;
    while !stop.is_cancelled() {
        let wait = tokio::time::timeout(BATCH_TIMEOUT, records.recv_many(&mut batch, MAX_BATCH_SIZE));
        if stop.run_until_cancelled(wait).await.is_none() {
            // The last words are worth a try.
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
            // This goes into the log, and so here. It is said only when it changes.
            if let Err(error) = &sent
                && is_heard
            {
                tracing::warn!(reason = chain(error), "logs and traces are lost, because nobody takes them");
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
    let mut pause = Duration::from_millis(500);
    let mut tries = 1;
    loop {
        match gantry_http_client::post_json(address, text.clone(), config).await {
            Ok(()) => return Ok(()),
            Err(error) if tries == MAX_ATTEMPTS || stop.is_cancelled() => return Err(error),
            Err(_) => drop(stop.run_until_cancelled(tokio::time::sleep(pause)).await),
        }
        tries += 1;
        pause *= 2;
    }
}
