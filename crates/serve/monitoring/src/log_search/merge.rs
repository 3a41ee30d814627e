//! Merges streams of log lines that are each in time order.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_endpoints::logs::{LogBatch, LogLine};
use jiff::Timestamp;
use std::collections::{BTreeSet, VecDeque};
use tokio::sync::mpsc;

/// The number of inputs that are started at once, and that run even if their lines are not due yet.
const READ_AHEAD: usize = 8;
/// A batch ends when its lines have about this many bytes.
const BATCH_SIZE: usize = 64 << 10;
/// What the JSON of a line adds to its text, in bytes.
const LINE_OVERHEAD: usize = 64;

type Producer = Box<dyn FnOnce(mpsc::Sender<LogBatch>) -> BoxFuture<'static, ()> + Send>;

/// A stream that has not been started. A service can have many more logs than a node can have open.
pub(super) struct Input {
    start: Timestamp,
    produce: Producer,
}

impl Input {
    /// `produce` sends lines that are not older than `start`, and should return if its receiver is closed.
    pub fn new<F>(
        start: Timestamp,
        produce: impl FnOnce(mpsc::Sender<LogBatch>) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Self { start, produce: Box::new(|sender| produce(sender).boxed()) }
    }
}

/// A running input, and its lines that are not due yet.
struct Cursor {
    batches: mpsc::Receiver<LogBatch>,
    lines: VecDeque<LogLine>,
}

/// Returns the lines of all inputs in time order, and each distinct warning once.
pub(super) fn merge(inputs: Vec<Input>) -> mpsc::Receiver<LogBatch> {
    let (sender, receiver) = mpsc::channel(1);
    gantry_task::spawn(async move {
        tokio::select! {
            () = run(inputs, &sender) => {}
            () = sender.closed() => {}
        }
    });
    receiver
}

async fn run(mut waiting: Vec<Input>, sender: &mpsc::Sender<LogBatch>) {
    waiting.sort_by_key(|input| std::cmp::Reverse(input.start));
    let (mut cursors, mut warned) = (Vec::<Cursor>::new(), BTreeSet::new());
    while !(cursors.is_empty() && waiting.is_empty()) {
        for cursor in &mut cursors {
            while cursor.lines.is_empty() {
                let Some(LogBatch { lines, mut warnings, .. }) = cursor.batches.recv().await else { break };
                cursor.lines = lines.into();
                warnings.retain(|warning| warned.insert(warning.clone()));
                if !warnings.is_empty() {
                    drop(sender.send(LogBatch { warnings, ..LogBatch::default() }).await);
                }
            }
        }
        cursors.retain(|cursor| !cursor.lines.is_empty());
        // No running input can still send a line from before this time.
        let horizon = cursors.iter().filter_map(|it| it.lines.iter().map(|line| line.time).max()).min();
        let horizon = horizon.unwrap_or(Timestamp::MAX);
        let running = cursors.len();
        while cursors.len() < running + READ_AHEAD
            && let Some(input) = waiting.pop_if(|it| it.start <= horizon || cursors.len() < READ_AHEAD)
        {
            let (sender, batches) = mpsc::channel(1);
            gantry_task::spawn((input.produce)(sender));
            cursors.push(Cursor { batches, lines: VecDeque::new() });
        }
        if cursors.len() == running {
            send_due(&mut cursors, horizon, sender).await;
        }
    }
}

async fn send_due(cursors: &mut [Cursor], horizon: Timestamp, sender: &mpsc::Sender<LogBatch>) {
    let mut due = Vec::new();
    for Cursor { lines, .. } in cursors {
        let count = lines.iter().take_while(|line| line.time <= horizon).count();
        // If a clock was set back, the lines of one input still keep their order.
        let mut latest = Timestamp::MIN;
        due.extend(lines.drain(..count).map(|line| {
            latest = latest.max(line.time);
            (latest, line)
        }));
    }
    due.sort_by_key(|(time, _)| *time);
    let mut due = due.into_iter().map(|(_, line)| line).peekable();
    while due.peek().is_some() {
        let (mut lines, mut size) = (Vec::new(), 0);
        while let Some(line) = due.next_if(|_| size < BATCH_SIZE) {
            size += line.text.len() + LINE_OVERHEAD;
            lines.push(line);
        }
        drop(sender.send(LogBatch { lines, ..LogBatch::default() }).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn input(seconds: Vec<i64>) -> Input {
        let time = |second: i64| Timestamp::from_second(second).unwrap();
        Input::new(time(seconds[0]), move |sender| async move {
            for chunk in seconds.chunks(3) {
                let lines =
                    chunk.iter().map(|it| LogLine { time: time(*it), ..LogLine::default() }).collect();
                let warnings = vec!["the same".to_owned()];
                sender.send(LogBatch { lines, warnings, ..LogBatch::default() }).await.unwrap();
            }
        })
    }

    async fn merged(inputs: Vec<Input>) -> (Vec<i64>, usize) {
        let (mut batches, mut seconds, mut warnings) = (merge(inputs), Vec::new(), 0);
        while let Some(batch) = batches.recv().await {
            seconds.extend(batch.lines.iter().map(|line| line.time.as_second()));
            warnings += batch.warnings.len();
        }
        (seconds, warnings)
    }

    #[tokio::test]
    async fn overlapping_and_consecutive_inputs_are_merged_in_time_order() {
        let all = Vec::from_iter((0..50).rev().map(|n| Vec::from_iter((0..20).map(|i| n * 7 + i * (n % 9)))));
        let mut expected = all.concat();
        expected.sort_unstable();
        assert_eq!(merged(all.into_iter().map(input).collect()).await, (expected, 1));
    }

    #[tokio::test]
    async fn a_log_keeps_its_order_when_the_clock_is_set_back() {
        assert_eq!(merged(vec![input(vec![5, 9, 2, 3]), input(vec![6])]).await.0, [5, 6, 9, 2, 3]);
    }
}
