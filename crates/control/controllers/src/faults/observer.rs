//! Request statistics for one fault, collected from its probes and from the reverse proxies.

use axum::body::Body;
use gantry_executor::faults::FaultAgent;
use gantry_executor::faults::injections::append_record;
use gantry_model::duration;
use gantry_model::error::chain;
use gantry_model::fault::{Effect, FaultEvent, Policy, Probe, RequestCounts, SchedulePhase};
use gantry_planner::fault::StoredFault;
use http::{Request, StatusCode, header};
use http_body_util::BodyExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// Interval between probe requests. Requests may overlap.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// Probe timeout, extended if the fault's expectations allow slower responses.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which counts are written to the fault record.
const FLUSH_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of distinct probe errors in the fault record.
const MAX_FAILURE_REASONS: usize = 32;

/// A sample of requests, as a tuple of (request target, whether a fault round was active, request counts).
type Sample = (String, bool, RequestCounts);

/// Handle to the task that counts requests during a fault. If the handle is dropped without a call to
/// [`Observer::close`], the fault record stays open so that the next leader can continue the record.
pub struct Observer(mpsc::UnboundedSender<Option<Sample>>);

impl Observer {
    /// Spawns the task that sends probe requests and counts the results for `fault`.
    pub fn start(agent: Arc<FaultAgent>, fault: StoredFault) -> Self {
        // An unbounded channel is safe because the task blocks only on this channel and its timers.
        let (sender, receiver) = mpsc::unbounded_channel();
        gantry_task::spawn(observe(agent, fault, receiver));
        Self(sender)
    }

    /// Adds request counts reported by the reverse proxies.
    pub fn count(&self, subject: String, in_round: bool, tally: RequestCounts) {
        let _ = self.0.send(Some((subject, in_round, tally)));
    }

    /// Closes the record once in-flight probes finish.
    pub fn close(self) {
        let _ = self.0.send(None);
    }
}

async fn observe(
    agent: Arc<FaultAgent>,
    fault: StoredFault,
    mut others: mpsc::UnboundedReceiver<Option<Sample>>,
) {
    let (mut asked, mut pace, mut write) =
        (JoinSet::new(), interval(PROBE_INTERVAL), interval(FLUSH_INTERVAL));
    pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let timeout = fault
        .policy
        .expectations
        .max_answer_time
        .map_or(PROBE_TIMEOUT, |most| (most * 2).clamp(PROBE_TIMEOUT, PROBE_TIMEOUT * 6));
    let (mut tallies, mut reasons) = (Tallies::default(), BTreeSet::new());
    append_record(&agent, &fault.id, FaultEvent::Watching);
    let is_over = loop {
        tokio::select! {
            _ = pace.tick(), if !fault.policy.probes.is_empty() => {
                let in_round = matches!(fault.at(agent.cluster.now()).0, SchedulePhase::Round(_));
                // A node that simulates an outage must not send probes.
                let probes = if plays_dead(&agent) { Vec::new() } else { fault.policy.probes.clone() };
                for probe in probes {
                    asked.spawn(async move { (probe.name(), in_round, measure(&probe, timeout).await) });
                }
            }
            Some(Ok((subject, in_round, (tally, failure)))) = asked.join_next() => {
                let is_new = |reason: &String| reasons.len() < MAX_FAILURE_REASONS && reasons.insert((subject.clone(), reason.clone()));
                if let Some(detail) = failure.filter(is_new) {
                    append_record(&agent, &fault.id, FaultEvent::ProbeFailed { subject: subject.clone(), detail });
                }
                tallies.add((subject, in_round, tally));
            }
            _ = write.tick() => tallies.write(&agent, &fault),
            other = others.recv() => match other {
                Some(Some(counted)) => tallies.add(counted),
                end => break end.is_some(),
            },
        }
    };
    // Wait for in-flight probes, since the slowest requests matter most.
    while let Some(Ok((subject, in_round, (tally, _)))) = asked.join_next().await {
        tallies.add((subject, in_round, tally));
    }
    tallies.write(&agent, &fault);
    if is_over && is_stored(&agent, &fault) {
        append_record(&agent, &fault.id, FaultEvent::Closed);
    }
}

fn plays_dead(agent: &FaultAgent) -> bool {
    let mut policies =
        agent.injections.active().into_iter().filter_map(|one| Policy::from_settings(&one.settings).ok());
    policies.any(|policy| policy.effect == Effect::NodeDown)
}

fn is_stored(agent: &FaultAgent, fault: &StoredFault) -> bool {
    agent.cluster.known_state().is_some_and(|state| fault.is_in(&state))
}

#[derive(Default)]
struct Tallies(BTreeMap<(String, bool), RequestCounts>);

impl Tallies {
    fn add(&mut self, (subject, in_round, tally): Sample) {
        self.0.entry((subject, in_round)).or_default().add(tally);
    }

    fn write(&mut self, agent: &FaultAgent, fault: &StoredFault) {
        for ((subject, in_round), tally) in
            std::mem::take(&mut self.0).into_iter().filter(|_| is_stored(agent, fault))
        {
            append_record(agent, &fault.id, FaultEvent::Requests { subject, in_round, tally });
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error("no response within {}", duration::format(*.0))]
    Timeout(Duration),
    #[error("{}", chain(.0))]
    Request(#[from] http::Error),
    #[error("failed to connect to {server}: {cause}")]
    Connect { server: String, cause: std::io::Error },
    #[error("{}", chain(.0))]
    Http(#[from] hyper::Error),
    #[error("status {0}")]
    Status(StatusCode),
}

/// Times one probe request. Returns its counts and the error message, if any.
async fn measure(probe: &Probe, time_limit: Duration) -> (RequestCounts, Option<String>) {
    let begin = Instant::now();
    let answer = timeout(time_limit, ask(probe)).await.unwrap_or(Err(ProbeError::Timeout(time_limit)));
    let failure = answer.err().map(|error| error.to_string());
    let seconds = begin.elapsed().as_secs_f64();
    (RequestCounts { count: 1, failed: u64::from(failure.is_some()), seconds, slowest: seconds }, failure)
}

/// Sends a probe request on a new connection, so that each request is load-balanced separately.
async fn ask(probe: &Probe) -> Result<(), ProbeError> {
    let request = Request::get(&probe.path)
        .header(header::HOST, &probe.host)
        .header(header::USER_AGENT, "gantry-probe");
    let request = request.body(Body::empty())?;
    let connected = TcpStream::connect(&probe.server).await;
    let stream =
        connected.map_err(|cause| ProbeError::Connect { server: probe.server.to_string(), cause })?;
    let mut answer = gantry_http_client::send_over(stream, request).await?;
    while let Some(frame) = answer.frame().await {
        frame?;
    }
    if answer.status().as_u16() < 400 { Ok(()) } else { Err(ProbeError::Status(answer.status())) }
}
