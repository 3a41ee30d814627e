//! Delivers a build's progress events to its watchers.
//!
//! Each watcher has its own queue, and sending never blocks. For backpressure, a builder can await
//! [`Progress::wait_for_capacity`] before reading more process output, so that a slow terminal slows the
//! process as a pipe would. If a queue still overflows, its process output is dropped and replaced with a
//! notice.

use gantry_model::build::{Event, Output, Step};
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Queue size at which the builder should stop reading process output.
const BACKPRESSURE_BYTES: usize = 1 << 20;
/// Queue size above which process output is dropped.
const MAX_QUEUED_BYTES: usize = 8 << 20;
/// Maximum size of the events kept for the history, excluding step states.
const MAX_RETAINED_BYTES: usize = 2 << 20;
/// Maximum size of the events in one message. Older clients reject messages over 4 MiB.
const MAX_BATCH_BYTES: usize = 512 << 10;
/// Time to wait for further events before sending a batch.
const BATCH_DELAY: Duration = Duration::from_millis(15);
/// Estimated size of an event in bytes, excluding its payload.
const EVENT_OVERHEAD: usize = 200;
/// Number of queued events to search when a transfer's progress update is queued. If the search finds an
/// earlier update for the same transfer, the new update replaces the earlier update.
const COALESCE_WINDOW: usize = 64;

/// Maximum number of watchers per build, which bounds queue memory.
const MAX_READERS: usize = 8;

/// Notice sent in place of output that was dropped from a full queue.
const OUTPUT_DROPPED_NOTICE: &[u8] =
    b"\n[output dropped: the build produced output faster than the client could read it]\n";
/// Notice that replaces the oldest output in the build history when a build exceeds the output size limit.
const OUTPUT_TRUNCATED_NOTICE: &[u8] = b"[earlier output of this build was truncated]\n";

/// The error message of a canceled step. If a step's error message ends with this text, clients print
/// CANCELED instead of ERROR.
pub const CANCELED: &str = "context canceled";

/// The sink for one build's progress events.
#[derive(Clone, Default)]
pub struct Progress(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    /// Notified when a watcher consumes events or disconnects.
    emptied: Notify,
    closed: CancellationToken,
}

#[derive(Default)]
struct State {
    /// Latest state of each step.
    steps: Vec<Step>,
    /// All events so far, for replay to new watchers.
    early: Queue,
    /// Whether the replay buffer (`early`) grew too large and was discarded.
    is_late: bool,
    readers: Vec<(u64, Queue)>,
    next_reader: u64,
}

#[derive(Default)]
struct Queue {
    events: VecDeque<Event>,
    cost: usize,
    filled: Arc<Notify>,
}

impl Progress {
    /// Publishes an event without blocking. Callers must send a new event whenever the state of a step or
    /// transfer changes.
    pub fn send(&self, event: Event) {
        let mut state = self.0.lock();
        if let Event::Step(step) = &event {
            match state.steps.iter_mut().rev().find(|known| known.digest == step.digest) {
                Some(known) => known.clone_from(step),
                None => state.steps.push(step.clone()),
            }
        }
        if !state.is_late {
            state.early.push(event.clone());
            state.forget();
        }
        for (_, queue) in &mut state.readers {
            queue.push(event.clone());
        }
    }

    /// Waits until every watcher's queue is below the backpressure threshold. Call this before reading more
    /// process output.
    pub async fn wait_for_capacity(&self) {
        loop {
            let emptied = self.0.emptied.notified();
            if self.0.lock().readers.iter().all(|(_, queue)| queue.cost < BACKPRESSURE_BYTES) {
                return;
            }
            emptied.await;
        }
    }

    /// Closes the stream and marks all running steps as canceled.
    pub(crate) fn close(&self, now: Timestamp) {
        let begun = |step: &&Step| step.started.is_some() && step.completed.is_none();
        let open: Vec<Step> = self.0.lock().steps.iter().filter(begun).cloned().collect();
        for step in open {
            self.send(Event::Step(Step { completed: Some(now), error: Some(CANCELED.to_owned()), ..step }));
        }
        self.0.closed.cancel();
    }

    /// Returns the latest state of each step.
    pub(crate) fn steps(&self) -> Vec<Step> {
        self.0.lock().steps.clone()
    }

    /// Returns whether the replay buffer has been discarded.
    pub(crate) fn is_late(&self) -> bool {
        self.0.lock().is_late
    }

    /// Subscribes to the build's events. Returns `None` if there are too many watchers.
    ///
    /// Past events are replayed if they are still buffered; otherwise the watcher starts with the current
    /// state of each step.
    pub fn watch(&self) -> Option<Watcher> {
        let mut state = self.0.lock();
        if state.readers.len() == MAX_READERS {
            return None;
        }
        let mut queue = Queue::default();
        if state.is_late {
            state.steps.iter().for_each(|step| queue.push(Event::Step(step.clone())));
        } else {
            state.early.events.iter().for_each(|event| queue.push(event.clone()));
        }
        let (id, filled) = (state.next_reader, Arc::clone(&queue.filled));
        state.next_reader += 1;
        state.readers.push((id, queue));
        state.forget();
        Some(Watcher { shared: Arc::clone(&self.0), id, filled })
    }
}

impl State {
    /// Discards the events that are buffered for replay to new watchers. Does nothing until the buffer
    /// exceeds `BACKPRESSURE_BYTES` and at least one watcher has subscribed.
    fn forget(&mut self) {
        if self.early.cost > BACKPRESSURE_BYTES && self.next_reader > 0 {
            self.early = Queue::default();
            self.is_late = true;
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Queue {
    fn push(&mut self, event: Event) {
        match event {
            Event::Output(output) if output.data.len() > MAX_BATCH_BYTES => {
                for data in output.data.chunks(MAX_BATCH_BYTES) {
                    self.push(Event::Output(Output { data: data.to_vec(), ..output.clone() }));
                }
                return;
            }
            Event::Transfer(transfer) => {
                let same = |event: &&mut Event| matches!(event, Event::Transfer(t) if t.step == transfer.step && t.id == transfer.id);
                match self.events.iter_mut().rev().take(COALESCE_WINDOW).find(same) {
                    Some(old) => *old = Event::Transfer(transfer),
                    None => self.add(Event::Transfer(transfer)),
                }
            }
            event => self.add(event),
        }
        self.filled.notify_one();
    }

    fn add(&mut self, event: Event) {
        self.cost += cost(&event);
        self.events.push_back(event);
        if self.cost > MAX_QUEUED_BYTES {
            self.shed();
        }
    }

    /// Replaces all queued process output with a notice.
    fn shed(&mut self) {
        let mut last = None;
        self.events.retain(|event| {
            if let Event::Output(output) = event {
                last = Some((output.step, output.time));
            }
            !matches!(event, Event::Output(_))
        });
        if let Some((step, time)) = last {
            self.events.push_back(Event::Output(Output {
                step,
                is_error: true,
                data: OUTPUT_DROPPED_NOTICE.to_vec(),
                time,
            }));
        }
        self.cost = self.events.iter().map(cost).sum();
    }

    fn take(&mut self) -> Vec<Event> {
        let mut size = 0;
        let fits = |event: &&Event| {
            let first = size == 0;
            size += cost(event);
            first || size <= MAX_BATCH_BYTES
        };
        let count = self.events.iter().take_while(fits).count();
        let taken: Vec<Event> = self.events.drain(..count).collect();
        self.cost = self.cost.saturating_sub(taken.iter().map(cost).sum());
        taken
    }
}

fn cost(event: &Event) -> usize {
    EVENT_OVERHEAD
        + match event {
            Event::Output(output) => output.data.len(),
            Event::Step(step) => step.name.len() + step.inputs.len() * 71,
            Event::Transfer(transfer) => transfer.id.len(),
            Event::Warning(warning) => warning.detail.len() + warning.source.len(),
        }
}

/// A subscription to a build's events, held by a client or the history recorder.
pub struct Watcher {
    shared: Arc<Shared>,
    id: u64,
    filled: Arc<Notify>,
}

impl Watcher {
    /// Returns the next batch of events, or `None` at the end of the stream.
    pub async fn next(&mut self) -> Option<Vec<Event>> {
        loop {
            let ended = self.shared.closed.is_cancelled();
            let events = self.take();
            if !events.is_empty() {
                return Some(events);
            }
            if ended {
                return None;
            }
            tokio::select! {
                () = self.filled.notified() => {
                    let _ = tokio::time::timeout(BATCH_DELAY, self.shared.closed.cancelled()).await;
                }
                () = self.shared.closed.cancelled() => {}
            }
        }
    }

    /// Reads the event stream to its end and returns the events to keep in the build history. The result
    /// starts with the final state of each step. The most recent events of other kinds, such as process
    /// output, follow.
    pub(crate) async fn summary(mut self) -> Vec<Event> {
        let (mut kept, mut size, mut lost) = (VecDeque::new(), 0, None);
        while let Some(events) = self.next().await {
            for event in events.into_iter().filter(|event| !matches!(event, Event::Step(_))) {
                size += cost(&event);
                kept.push_back(event);
            }
            while size > MAX_RETAINED_BYTES
                && let Some(oldest) = kept.pop_front()
            {
                size -= cost(&oldest);
                if let Event::Output(output) = oldest {
                    lost = Some(Event::Output(Output { data: OUTPUT_TRUNCATED_NOTICE.to_vec(), ..output }));
                }
            }
        }
        let steps = self.shared.lock().steps.clone();
        steps.into_iter().map(Event::Step).chain(lost).chain(kept).collect()
    }

    fn take(&self) -> Vec<Event> {
        let mut state = self.shared.lock();
        let queue = state.readers.iter_mut().find(|(id, _)| *id == self.id);
        let events = queue.map(|(_, queue)| queue.take()).unwrap_or_default();
        drop(state);
        self.shared.emptied.notify_waiters();
        events
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.shared.lock().readers.retain(|(id, _)| *id != self.id);
        self.shared.emptied.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::build::Transfer;
    use gantry_model::digest::Digest;

    fn step(name: &str, started: bool) -> Step {
        Step {
            digest: Digest::from_content(name.as_bytes()),
            name: name.to_owned(),
            inputs: Vec::new(),
            started: started.then_some(Timestamp::UNIX_EPOCH),
            completed: None,
            cached: false,
            error: None,
        }
    }

    fn output(size: usize) -> Event {
        let step = Digest::from_content(b"a");
        Event::Output(Output { step, is_error: false, data: vec![b'x'; size], time: Timestamp::UNIX_EPOCH })
    }

    async fn rest(mut watcher: Watcher) -> Vec<Event> {
        let mut all = Vec::new();
        while let Some(mut events) = watcher.next().await {
            all.append(&mut events);
        }
        all
    }

    #[tokio::test]
    async fn who_comes_early_is_told_everything_and_others_how_it_stands() {
        let progress = Progress::default();
        progress.send(Event::Step(step("a", false)));
        progress.send(Event::Step(step("a", true)));
        progress.send(output(3));
        let (first, second) = (progress.watch().unwrap(), progress.watch().unwrap());
        progress.send(output(BACKPRESSURE_BYTES));
        let third = progress.watch().unwrap();
        progress.close(Timestamp::UNIX_EPOCH);
        let stopped = Step {
            completed: Some(Timestamp::UNIX_EPOCH),
            error: Some(CANCELED.to_owned()),
            ..step("a", true)
        };
        let end = Event::Step(stopped);
        for early in [first, second] {
            let news = rest(early).await;
            let beginning = [Event::Step(step("a", false)), Event::Step(step("a", true)), output(3)];
            assert_eq!(news[..3], beginning);
            assert_eq!(news.last(), Some(&end));
        }
        assert_eq!(rest(third).await, [Event::Step(step("a", true)), end]);
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_costs_little() {
        let progress = Progress::default();
        let watcher = progress.watch().unwrap();
        for _ in 0..100 {
            progress.send(output(1 << 20));
        }
        assert!(progress.0.lock().readers[0].1.cost <= MAX_QUEUED_BYTES + EVENT_OVERHEAD);
        progress.close(Timestamp::UNIX_EPOCH);
        let events = rest(watcher).await;
        assert!(
            events
                .iter()
                .any(|event| matches!(event, Event::Output(output) if output.data == OUTPUT_DROPPED_NOTICE))
        );
    }

    #[tokio::test]
    async fn a_summary_has_all_steps_and_the_end_of_the_output() {
        let progress = Progress::default();
        let summary = tokio::spawn(progress.watch().unwrap().summary());
        progress.send(Event::Step(step("a", false)));
        for size in (1..=20).map(|number| number * 20_000) {
            progress.wait_for_capacity().await;
            progress.send(output(size));
        }
        progress.close(Timestamp::UNIX_EPOCH);
        let news = summary.await.unwrap();
        assert!(
            matches!(&news[..], [Event::Step(_), Event::Output(first), ..] if first.data == OUTPUT_TRUNCATED_NOTICE)
        );
        assert_eq!(news.last(), Some(&output(400_000)));
        assert!(news[2..].iter().map(cost).sum::<usize>() <= MAX_RETAINED_BYTES);
    }

    #[tokio::test]
    async fn a_builder_that_asks_for_room_waits_for_the_client() {
        let progress = Progress::default();
        let mut watcher = progress.watch().unwrap();
        progress.send(output(BACKPRESSURE_BYTES));
        assert!(tokio::time::timeout(Duration::from_millis(1), progress.wait_for_capacity()).await.is_err());
        let room = tokio::spawn({
            let progress = progress.clone();
            async move { progress.wait_for_capacity().await }
        });
        watcher.next().await;
        room.await.unwrap();
    }

    #[tokio::test]
    async fn only_the_last_word_on_a_transfer_is_sent() {
        let progress = Progress::default();
        let watcher = progress.watch().unwrap();
        for current in 0..1000 {
            progress.send(Event::Transfer(Transfer {
                step: Digest::from_content(b"a"),
                id: "transferring context:".to_owned(),
                current,
                total: 0,
                started: Timestamp::UNIX_EPOCH,
                completed: None,
            }));
        }
        progress.close(Timestamp::UNIX_EPOCH);
        assert!(matches!(rest(watcher).await.as_slice(), [Event::Transfer(Transfer { current: 999, .. })]));
    }
}
