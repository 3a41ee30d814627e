//! The event stream of one external scheduler. A subscription lasts as long as its connection.
//!
//! Events are generated on demand from the current state, so a stalled client causes no backlog.

use crate::daemon::Daemon;
use futures_util::{StreamExt, stream as streams};
use gantry_http_server::{ApiError, Reply, stream};
use gantry_planner::offer::{Event, Session, SubscribeRequest};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex as Lock;

/// The interval at which the cluster state is polled. In a busy cluster the state changes far more often than
/// this.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval at which the manager verifies that it can reach the leader and sends a heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// Subscribes a scheduler and streams its events.
pub(super) async fn open(daemon: Arc<Daemon>, wish: SubscribeRequest) -> Reply {
    daemon.cluster.reach_leader().await?;
    let (state, now, scheduler) =
        (daemon.cluster.state().await?, daemon.cluster.now(), wish.scheduler.clone());
    let name = getrandom::u64()
        .map_err(|error| ApiError::internal(format!("failed to generate an offer ID: {error}")))?;
    let begun =
        gantry_task::spawn_blocking(move || Session::new(wish, format!("{name:016x}"), state, now)).await;
    let (session, first) = begun
        .map_err(|error| ApiError::internal(format!("failed to list the tasks of {scheduler}: {error}")))?;
    let session = Arc::new(Lock::new(session));
    daemon.state.schedulers.replace(&scheduler, &session);
    let subscription = Subscription { daemon, scheduler, session, beat: Instant::now() };
    let later = streams::unfold(Some(subscription), async |subscription| {
        let mut subscription = subscription?;
        Some(match subscription.next().await {
            Ok(events) => (events, Some(subscription)),
            Err(reason) => (vec![Event::Error { reason: reason.to_string() }], None),
        })
    });
    Ok(stream::json_lines(streams::iter([first]).chain(later.flat_map(streams::iter))))
}

/// The reason that a subscription was closed.
#[derive(Debug, thiserror::Error)]
enum SubscriptionError {
    #[error("this subscription was closed because scheduler {0} opened a newer subscription on this manager")]
    Replaced(String),
    #[error(transparent)]
    Cluster(#[from] gantry_cluster::Error),
    #[error("this node is no longer a manager")]
    NotManager,
    #[error("failed to compute offers: {0}")]
    Interrupted(#[from] tokio::task::JoinError),
}

struct Subscription {
    daemon: Arc<Daemon>,
    scheduler: String,
    session: Arc<Lock<Session>>,
    /// The time of the last heartbeat.
    beat: Instant,
}

impl Subscription {
    /// Waits one poll interval and returns the new events, if any.
    async fn next(&mut self) -> Result<Vec<Event>, SubscriptionError> {
        tokio::time::sleep(POLL_INTERVAL).await;
        let cluster = &self.daemon.cluster;
        if !self
            .daemon
            .state
            .schedulers
            .get(&self.scheduler)
            .is_ok_and(|newest| Arc::ptr_eq(&newest, &self.session))
        {
            return Err(SubscriptionError::Replaced(self.scheduler.clone()));
        }
        if self.beat.elapsed() >= HEARTBEAT_INTERVAL {
            // A partitioned manager would stay silent forever. Fail so that the scheduler tries another one.
            cluster.reach_leader().await?;
            self.beat = Instant::now();
            return Ok(vec![Event::Heartbeat]);
        }
        let mut session = Arc::clone(&self.session).lock_owned().await;
        let (state, now) = (cluster.known_state().ok_or(SubscriptionError::NotManager)?, cluster.now());
        let events = gantry_task::spawn_blocking(move || session.advance(&state, now)).await;
        Ok(events?)
    }
}
