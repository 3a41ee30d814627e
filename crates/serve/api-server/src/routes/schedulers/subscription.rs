//! A subscription: the stream of events for one scheduler. It lives as long as its connection.
//!
//! Events are made when the client can take them, from the state of that moment. So nothing piles up for one that does not read.

use crate::daemon::Daemon;
use futures_util::{StreamExt, stream as streams};
use gantry_http_server::{ApiError, Reply, stream};
use gantry_planner::offer::{Event, Session, SubscribeRequest};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex as Lock;

/// How often the state is looked at. In a busy cluster it changes far more often.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often the manager makes sure that it has a leader, and tells the scheduler so.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// Subscribes a scheduler, and answers with its events.
pub(super) async fn open(daemon: Arc<Daemon>, wish: SubscribeRequest) -> Reply {
    daemon.cluster.reach_leader().await?;
    let (state, now, scheduler) =
        (daemon.cluster.state().await?, daemon.cluster.now(), wish.scheduler.clone());
    let name =
        getrandom::u64().map_err(|error| ApiError::internal(format!("draw an id for offers: {error}")))?;
    let begun =
        gantry_task::spawn_blocking(move || Session::new(wish, format!("{name:016x}"), state, now)).await;
    let (session, first) =
        begun.map_err(|error| ApiError::internal(format!("list the tasks of {scheduler}: {error}")))?;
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

/// Why a subscription ends.
#[derive(Debug, thiserror::Error)]
enum SubscriptionError {
    #[error("scheduler {0} has subscribed again at this manager")]
    Replaced(String),
    #[error(transparent)]
    Cluster(#[from] gantry_cluster::Error),
    #[error("this node is no manager any more")]
    NotManager,
    #[error("work out the offers: {0}")]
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
    /// The next events, which may be none.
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
            // A manager that is cut off would tell nothing for ever. The scheduler has to try another one.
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
