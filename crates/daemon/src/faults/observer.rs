//! The requests of one fault: those of its probes, and those that the routers have counted.

use super::injections::note;
use crate::daemon::Daemon;
use crate::http::client;
use axum::body::Body;
use gantry_model::fault::{Happening, Moment, Probe, Tally};
use gantry_planner::fault::Stored;
use http::{Request, header};
use http_body_util::BodyExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// The time between two requests of a probe. They do not wait for each other.
const PACE: Duration = Duration::from_millis(100);
/// A request that takes longer has failed, unless the fault expects answers to be slower.
const PATIENCE: Duration = Duration::from_secs(5);
/// How often the counts go into the record.
const WRITE: Duration = Duration::from_secs(10);

/// A subject, whether it was in a round, and the requests.
type Counted = (String, bool, Tally);

/// The way to a task that counts. Without [`Observer::close`], it ends as for a fault that another leader takes over.
pub struct Observer(mpsc::UnboundedSender<Option<Counted>>);

impl Observer {
    /// Begins to ask the probes.
    pub fn start(daemon: Arc<Daemon>, fault: Stored) -> Self {
        // The task never waits for anything but this channel and its clocks.
        let (sender, receiver) = mpsc::unbounded_channel();
        tokio::spawn(observe(daemon, fault, receiver));
        Self(sender)
    }

    /// Adds requests of others.
    pub fn count(&self, subject: String, in_round: bool, tally: Tally) {
        let _ = self.0.send(Some((subject, in_round, tally)));
    }

    /// Closes the record once the last probes have ended.
    pub fn close(self) {
        let _ = self.0.send(None);
    }
}

async fn observe(daemon: Arc<Daemon>, fault: Stored, mut others: mpsc::UnboundedReceiver<Option<Counted>>) {
    let (mut asked, mut pace, mut write) = (JoinSet::new(), interval(PACE), interval(WRITE));
    pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let patience = fault
        .policy
        .expectations
        .max_answer_time
        .map_or(PATIENCE, |most| (most * 2).clamp(PATIENCE, PATIENCE * 6));
    let mut tallies = Tallies::default();
    let is_over = loop {
        tokio::select! {
            _ = pace.tick(), if !fault.policy.probes.is_empty() => {
                let in_round = matches!(fault.at(daemon.cluster.now()).0, Moment::Round(_));
                for probe in fault.policy.probes.clone() {
                    asked.spawn(async move { (probe.name(), in_round, measure(&probe, patience).await) });
                }
            }
            Some(Ok(counted)) = asked.join_next() => tallies.add(counted),
            _ = write.tick() => tallies.write(&daemon, &fault),
            other = others.recv() => match other {
                Some(Some(counted)) => tallies.add(counted),
                end => break end.is_some(),
            },
        }
    };
    // The slowest requests are those that matter.
    while let Some(Ok(counted)) = asked.join_next().await {
        tallies.add(counted);
    }
    tallies.write(&daemon, &fault);
    if is_over && is_stored(&daemon, &fault) {
        note(&daemon, &fault.id, Happening::Closed);
    }
}

fn is_stored(daemon: &Daemon, fault: &Stored) -> bool {
    daemon.cluster.known_state().is_some_and(|state| state.config(&fault.id).is_some())
}

#[derive(Default)]
struct Tallies(BTreeMap<(String, bool), Tally>);

impl Tallies {
    fn add(&mut self, (subject, in_round, tally): Counted) {
        self.0.entry((subject, in_round)).or_default().add(tally);
    }

    fn write(&mut self, daemon: &Daemon, fault: &Stored) {
        for ((subject, in_round), tally) in
            std::mem::take(&mut self.0).into_iter().filter(|_| is_stored(daemon, fault))
        {
            note(daemon, &fault.id, Happening::Requests { subject, in_round, tally });
        }
    }
}

async fn measure(probe: &Probe, patience: Duration) -> Tally {
    let begin = Instant::now();
    let is_answered = timeout(patience, ask(probe)).await == Ok(Some(()));
    let seconds = begin.elapsed().as_secs_f64();
    Tally { count: 1, failed: u64::from(!is_answered), seconds, slowest: seconds }
}

/// Each request has a connection of its own, and so a task of its own choice.
async fn ask(probe: &Probe) -> Option<()> {
    let request = Request::get(&probe.path)
        .header(header::HOST, &probe.host)
        .header(header::USER_AGENT, "gantry-probe");
    let stream = TcpStream::connect(&probe.server).await.ok()?;
    let mut answer = client::send(stream, request.body(Body::empty()).ok()?).await.ok()?;
    while let Some(frame) = answer.frame().await {
        frame.ok()?;
    }
    (answer.status().as_u16() < 400).then_some(())
}
