//! The task that delivers one queue's lines to the receiver.
//!
//! ```text
//! read a batch ──► send it, retrying until accepted ──► advance the cursor ──┐
//!   │   ▲────────────────────────────────────────────────────────────────────┘
//!   └──(empty)──► wait for a wakeup, or exit if the container has stopped
//! ```

use crate::driver::Driver;
use crate::error::{Error, Result, in_queue};
use crate::line::{Batch, Format, Line, Partial, Stream, unique_id};
use crate::origin::Origin;
use crate::queue::{self, Reader};
use crate::route::Connection;
use crate::settings::LogSettings;
use crate::stalls::Stalls;
use gantry_model::error::chain;
use gantry_plugin::Plugins;
use gantry_runtime::monitor::MAX_LINE_LEN;
use gantry_runtime::monitor::queue::{Header, Kind};
use jiff::Timestamp;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Once a batch reaches this many bytes, no more lines are added. The value is well below Splunk's 1 MB
/// request limit.
const MAX_BATCH_BYTES: usize = 256 << 10;
/// Minimum and maximum retry delay. Within these bounds, the delay is a quarter of the time since the first
/// failure.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(15));

/// A change in the delivery status of a container's logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Report {
    /// Delivery failed with this error. The lines remain queued.
    Failed(String),
    /// Delivery resumed after a failure.
    Resumed,
    /// Log lines were permanently dropped. Contains the number of lines.
    Dropped(u64),
}

/// Callback that receives delivery reports.
pub type Listener = Arc<dyn Fn(&Origin, Report) + Send + Sync>;

/// State shared by all forwarders.
#[derive(Clone)]
pub(crate) struct Shared {
    pub plugins: Plugins,
    pub listener: Listener,
    pub closing: CancellationToken,
    pub stalls: Stalls,
}

/// The container state last reported by the engine.
pub(crate) struct ContainerState {
    pub origin: Arc<Origin>,
    /// Retention state of the queue after the container has exited. `None` while the container is running.
    pub ended: Option<EndedQueue>,
}

/// Retention state of an exited container's queue.
#[derive(Clone, Copy)]
pub(crate) struct EndedQueue {
    /// Time at which undelivered lines are dropped.
    pub deadline: Instant,
    /// Disk usage of the queue when the container exited.
    pub bytes: u64,
}

/// Delivers the lines of one queue.
pub(crate) struct Forwarder {
    dir: PathBuf,
    state: watch::Receiver<ContainerState>,
    node: Shared,
    origin: Arc<Origin>,
    driver: Driver,
    reader: Reader,
    connection: Option<Connection>,
    /// The partial line in progress on each stream.
    pieces: [Option<Partial>; 2],
    /// Number of lines read but not yet delivered.
    held: u64,
    failing_since: Option<Instant>,
}

/// Why a forwarder has stopped.
#[derive(PartialEq, Eq)]
pub(crate) enum StopReason {
    /// The container has stopped and the queue is empty.
    Drained,
    /// The daemon is shutting down.
    Closing,
}

impl Forwarder {
    pub fn new(
        node: Shared,
        dir: PathBuf,
        driver: Driver,
        connection: Option<Connection>,
        state: watch::Receiver<ContainerState>,
    ) -> Forwarder {
        let (origin, reader) = (Arc::clone(&state.borrow().origin), Reader::open(&dir));
        let (pieces, held, failing_since) = Default::default();
        Forwarder { dir, state, node, origin, driver, reader, connection, pieces, held, failing_since }
    }

    /// Returns whether the container has started or exited since the queue was last read.
    pub fn has_state_changed(&self) -> bool {
        self.state.has_changed().unwrap_or(false)
    }

    /// Forwards lines until the queue is drained or the daemon shuts down.
    pub async fn run(&mut self) -> StopReason {
        loop {
            match self.step().await {
                Ok(None) => {}
                Ok(Some(end)) => return end,
                Err(error) => {
                    if !self.backoff_after(&error).await {
                        return StopReason::Closing;
                    }
                }
            }
        }
    }

    async fn step(&mut self) -> Result<Option<StopReason>> {
        // Check the state before reading, so that the final lines of a run are not missed.
        let runs = self.refresh_state()?;
        let Some(batch) = self.next_batch()? else {
            if !runs || self.node.closing.is_cancelled() {
                return Ok(Some(if runs { StopReason::Closing } else { StopReason::Drained }));
            }
            tokio::select! {
                rung = queue::wait_for_wakeup(&self.dir) => rung.map_err(in_queue("wait for", &self.dir))?,
                _ = self.state.changed() => {}
                () = self.node.closing.cancelled() => {}
            }
            return Ok(None);
        };
        while let Err(error) = self.deliver(&batch).await {
            if !self.backoff_after(&error).await {
                return Ok(Some(StopReason::Closing));
            }
        }
        self.held = 0;
        // Keep delivering on a full disk, since that frees space. At worst, some lines are resent after a
        // restart.
        let _ = self.reader.commit();
        if self.failing_since.take().is_some() {
            self.node.stalls.end(&self.origin);
            self.report(Report::Resumed);
        }
        if runs && batch.bytes.len() < MAX_BATCH_BYTES {
            self.node.closing.run_until_cancelled(tokio::time::sleep(self.driver.route.batch_delay())).await;
        }
        tokio::task::coop::consume_budget().await;
        Ok(None)
    }

    /// Picks up changed container metadata, such as a new name, and returns whether the container is running.
    fn refresh_state(&mut self) -> Result<bool> {
        let subject = self.state.borrow_and_update();
        if !Arc::ptr_eq(&subject.origin, &self.origin) {
            self.origin = Arc::clone(&subject.origin);
            self.driver.format = LogSettings::parse(&self.origin)?.driver.format;
        }
        Ok(subject.ended.is_none())
    }

    fn next_batch(&mut self) -> Result<Option<Batch>> {
        let (mut batch, mut dropped) = (Batch::default(), 0);
        let found = self.reader.read(|header, text| {
            let format = self.driver.format.as_mut();
            if header.kind == Kind::Dropped {
                dropped += report_dropped(header, text, format, &mut batch);
                self.pieces = [None, None];
            } else {
                encode(header, text, &mut self.pieces, format, &mut batch);
                self.held += 1;
            }
            batch.bytes.len() < MAX_BATCH_BYTES
        });
        if dropped > 0 {
            self.report(Report::Dropped(dropped));
        }
        // Lines read before an error are already consumed and must still be sent.
        let found = !batch.bytes.is_empty() || found.map_err(in_queue("read", &self.dir))?;
        Ok(found.then_some(batch))
    }

    async fn deliver(&mut self, batch: &Batch) -> Result<()> {
        if batch.bytes.is_empty() {
            return Ok(());
        }
        let route = &self.driver.route;
        // Receivers close idle connections, so retry on a new one before reporting a failure.
        let old = match self.connection.take() {
            Some(mut connection) => {
                route.send(&mut connection, batch).await.ok().map(|lost| (connection, lost))
            }
            None => None,
        };
        let (connection, lost) = match old {
            Some(sent) => sent,
            None => {
                let mut connection = route.connect(&self.node.plugins).await?;
                let lost = route.send(&mut connection, batch).await?;
                (connection, lost)
            }
        };
        self.connection = Some(connection);
        if lost > 0 {
            self.report(Report::Dropped(lost));
        }
        Ok(())
    }

    /// Waits before retrying a failed delivery. If the previous attempt also failed, the error is not
    /// reported again. Returns `false` if the daemon shuts down during the wait.
    async fn backoff_after(&mut self, error: &Error) -> bool {
        self.node.stalls.record(&self.origin, chain(error));
        if self.failing_since.is_none() {
            self.report(Report::Failed(chain(error)));
        }
        let pause = (self.failing_since.get_or_insert_with(Instant::now).elapsed() / 4)
            .clamp(BACKOFF_RANGE.0, BACKOFF_RANGE.1);
        self.node.closing.run_until_cancelled(tokio::time::sleep(pause)).await.is_some()
    }

    /// Closes the connection. It is reopened if more lines arrive.
    pub async fn close(&mut self) {
        self.driver.route.close(&self.node.plugins, self.connection.take()).await;
    }

    /// Discards the remaining lines and reports them as dropped.
    pub fn give_up(&mut self) {
        let mut left = std::mem::take(&mut self.held);
        let mut count = |header: Header, text: &[u8]| {
            left += if header.kind == Kind::Dropped { number(text) } else { 1 };
            true
        };
        while self.reader.read(&mut count).unwrap_or(false) {}
        self.report(Report::Dropped(left));
    }

    fn report(&self, report: Report) {
        (self.node.listener)(&self.origin, report);
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.node.stalls.end(&self.origin);
    }
}

fn time(header: Header) -> Timestamp {
    Timestamp::from_nanosecond(header.time.into()).unwrap_or_default()
}

fn number(text: &[u8]) -> u64 {
    String::from_utf8_lossy(text).parse().unwrap_or(0)
}

/// Adds a notice about dropped lines to the batch. Returns how many lines were dropped.
fn report_dropped(header: Header, text: &[u8], format: &mut dyn Format, batch: &mut Batch) -> u64 {
    let note = format!(
        "gantry: {} line(s) dropped because the buffer for this log destination was full",
        number(text)
    );
    format.encode(
        &Line { stream: Stream::Stderr, time: time(header), text: note.as_bytes(), piece: None },
        batch,
    );
    number(text)
}

fn encode(
    header: Header,
    text: &[u8],
    pieces: &mut [Option<Partial>; 2],
    format: &mut dyn Format,
    batch: &mut Batch,
) {
    let stream = if header.kind == Kind::Stderr { Stream::Stderr } else { Stream::Stdout };
    let (whole, open) = (text.strip_suffix(b"\n"), &mut pieces[usize::from(stream == Stream::Stderr)]);
    // A short record without a newline ends the output, and must not be joined with the next run's first
    // line.
    let is_last = whole.is_some() || text.len() < MAX_LINE_LEN;
    if !is_last || open.is_some() {
        let first = || Partial { id: unique_id(), ordinal: 0, is_last: false, time: time(header) };
        let piece = open.get_or_insert_with(first);
        (piece.ordinal, piece.is_last) = (piece.ordinal.saturating_add(1), is_last);
    }
    let time = open.as_ref().map_or_else(|| time(header), |piece| piece.time);
    format.encode(&Line { stream, time, text: whole.unwrap_or(text), piece: open.as_ref() }, batch);
    open.take_if(|piece| piece.is_last);
}
