//! Makes plans until there is nothing to do. Then it waits for a change, or for the time that the last plan
//! named.

use super::Term;
use crate::raft::store::ProposeError;
use gantry_planner::{Ids, Planner};
use jiff::Timestamp;
use std::time::Duration;

/// Pause after a refusal: someone else was faster, and their change will be visible in a moment.
const REFUSED: Duration = Duration::from_millis(5);
/// Pause when the store cannot be written.
const STUCK: Duration = Duration::from_millis(200);
/// Longest sleep: a clock that jumps must not stop the cluster.
const LONGEST: Duration = Duration::from_secs(30);

pub async fn run(term: Term) {
    let seed = match crate::identity::random() {
        Ok(seed) => seed,
        Err(error) => return tracing::error!(%error, "nothing can be planned"),
    };
    let mut changes = term.manager.store.watch();
    let mut mind = (Planner::default(), Ids::new(seed));
    while !term.end.is_cancelled() {
        changes.borrow_and_update();
        let (state, now) = (term.manager.store.read(), term.manager.store.now());
        // In a large cluster a plan takes milliseconds. Meanwhile the async thread must answer others.
        let planned = tokio::task::spawn_blocking(move || {
            let plan = mind.0.plan(&state, now, &mut mind.1);
            (mind, plan)
        });
        let plan = match planned.await {
            Ok((returned, plan)) => {
                mind = returned;
                plan
            }
            Err(error) => {
                tracing::error!(%error, "planning failed");
                mind = (Planner::default(), Ids::new(crate::identity::random().unwrap_or(seed)));
                term.pause(STUCK).await;
                continue;
            }
        };
        if plan.changes.is_empty() {
            let sleep = plan.wake_at.map_or(LONGEST, |at| until(at, term.manager.store.now()));
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(sleep) => {}
                () = term.end.cancelled() => return,
            }
            continue;
        }
        match term.manager.store.propose(plan.changes).await {
            Ok(_) => {}
            Err(ProposeError::Refused(refused)) => {
                tracing::debug!(error = %crate::error::chain(&refused), "the plan is overtaken; planning again");
                term.pause(REFUSED).await;
            }
            Err(error) => {
                tracing::debug!(error = %crate::error::chain(&error), "the plan could not be written");
                // The plan may still be committed. The state is certain only after a later, empty batch.
                while term.pause(STUCK).await && term.manager.store.propose(Vec::new()).await.is_err() {}
            }
        }
    }
}

fn until(time: Timestamp, now: Timestamp) -> Duration {
    Duration::try_from(time.duration_since(now)).unwrap_or_default().min(LONGEST)
}
