//! The job trace, which exports the events of every job run to a file or to PostgreSQL.
//!
//! The exporter finds new events by comparing the current cluster state with the state that it last exported.
//! It therefore needs no queue while the file or database is unavailable. When the destination is available
//! again, the exporter recovers the missed events from the job history that the cluster retains.

mod file;
mod postgres;

use crate::Monitor;
use gantry_model::error::chain;
use gantry_model::job::Run;
use gantry_planner::{Changed, State};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::HashSet;
use std::io;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The interval between successful writes.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// The maximum number of runs per write.
const BATCH_SIZE: usize = 1000;

/// The destination of the job trace. Its `Debug` output omits the password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// A file with a line of JSON for each event.
    File(PathBuf),
    /// The table `gantry_job_events` of a database.
    Postgres(Box<tokio_postgres::Config>),
}

/// The error for a string that is not a valid [`Target`]. It omits the input, which may contain a password.
#[derive(Debug, thiserror::Error)]
#[error("expected an absolute path or postgres://USER:PASSWORD@HOST/DATABASE")]
pub struct InvalidTarget;

impl FromStr for Target {
    type Err = InvalidTarget;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.starts_with('/') {
            return Ok(Self::File(text.into()));
        }
        let config = text.parse().ok().filter(|_| text.starts_with("postgres"));
        config.map(|config| Self::Postgres(Box::new(config))).ok_or(InvalidTarget)
    }
}

/// The error from the most recent job trace write.
#[derive(Debug, Default)]
pub struct LastError(Mutex<Option<String>>);

impl LastError {
    /// Returns the error message if the last write failed.
    pub fn get(&self) -> Option<String> {
        self.0.lock().clone()
    }
}

/// A job trace event. Its fields match the columns of the `gantry_job_events` table.
#[derive(Debug, Clone, Serialize)]
struct Event<'r> {
    /// A deterministic ID that is the same on every manager.
    id: String,
    time: Timestamp,
    job: &'r str,
    run: u64,
    due: Timestamp,
    /// `run` or `attempt`.
    kind: &'static str,
    state: &'static str,
    started: Option<Timestamp>,
    shard: Option<&'r str>,
    attempt: Option<usize>,
    node: Option<&'r str>,
    exit_code: Option<i64>,
    reason: &'r str,
}

/// Returns the events that a job run has produced so far. There is one event when the run starts, one
/// whenever an attempt ends, and one when the run ends.
fn events(run: &Run) -> Vec<Event<'_>> {
    let event = |name: &str, time, state, reason| Event {
        id: format!("{}.{name}", run.id),
        time,
        job: &run.job,
        run: run.number,
        due: run.due,
        kind: "run",
        state,
        started: run.started_at,
        shard: None,
        attempt: None,
        node: None,
        exit_code: None,
        reason,
    };
    let mut all: Vec<Event<'_>> =
        run.started_at.map(|time| event("start", time, "running", "")).into_iter().collect();
    for (place, shard) in run.shards.iter().enumerate() {
        all.extend((1..).zip(&shard.attempts).map(|(number, attempt)| Event {
            kind: "attempt",
            started: attempt.started_at,
            shard: Some(&shard.name),
            attempt: Some(number),
            node: Some(&attempt.node),
            exit_code: attempt.exit_code,
            ..event(
                &format!("{place}.{number}"),
                attempt.ended_at.unwrap_or(run.due),
                attempt.state.as_str(),
                &attempt.reason,
            )
        }));
    }
    all.extend(run.ended_at.map(|time| event("end", time, run.state.as_str(), &run.reason)));
    all
}

/// Returns the events that `change` added to a job run.
fn new_events<'r>(change: &Changed<'r, Run>) -> Vec<Event<'r>> {
    let known: HashSet<String> =
        change.before.into_iter().flat_map(|run| events(run)).map(|event| event.id).collect();
    change.now.into_iter().flat_map(|run| events(run)).filter(|event| !known.contains(&event.id)).collect()
}

/// An open target.
enum Sink {
    File(file::FileSink),
    Postgres(postgres::PostgresSink),
}

impl Sink {
    async fn write(&mut self, written: &State, state: &State) -> io::Result<()> {
        let mut changes = state.runs().changes(written.runs());
        changes.retain(|change| change.now.is_some());
        changes.sort_unstable_by_key(|change| change.now.map(|run| run.version));
        for changes in changes.chunks(BATCH_SIZE) {
            match self {
                Self::File(lines) => lines.write(state, changes).await?,
                Self::Postgres(table) => {
                    table.write(&changes.iter().flat_map(new_events).collect::<Vec<_>>()).await?
                }
            }
        }
        match self {
            Self::File(lines) if !changes.is_empty() => lines.reached(state).await,
            _ => Ok(()),
        }
    }
}

/// Writes the trace while this node is a manager, until the daemon stops.
pub async fn write(monitor: Arc<Monitor>, target: Target, stop: CancellationToken) {
    let mut sink = match target {
        Target::File(path) => Sink::File(file::FileSink::new(path, &monitor.settings.data_root)),
        Target::Postgres(config) => Sink::Postgres(postgres::PostgresSink::new(config)),
    };
    let writing = async {
        let mut written = Arc::<State>::default();
        loop {
            let state = monitor.cluster.known_state().unwrap_or_else(|| Arc::clone(&written));
            let failure = sink.write(&written, &state).await.err().map(|error| chain(&error));
            let pause = if failure.is_some() { RETRY_DELAY } else { WRITE_INTERVAL };
            if failure.is_none() {
                written = state;
            }
            *monitor.job_trace.0.lock() = failure;
            tokio::time::sleep(pause).await;
        }
    };
    stop.run_until_cancelled(writing).await;
}
