//! Makes plans until there is nothing to do. Then it waits for a change, or for the time that the last plan
//! named.

use super::Term;
use crate::backend::ProposeError;
use futures_util::future::OptionFuture;
use gantry_planner::change::Precondition;
use gantry_planner::{Change, Ids, Object, Planner};
use jiff::Timestamp;
use std::time::{Duration, Instant};

/// Pause after a refusal: someone else was faster, and their change will be visible in a moment.
const CONFLICT_BACKOFF: Duration = Duration::from_millis(5);
/// Pause when the store cannot be written.
const WRITE_FAILURE_BACKOFF: Duration = Duration::from_millis(200);
/// New tasks in one batch: about a megabyte.
const MAX_NEW_TASKS: usize = 1000;
/// Longest sleep: a clock that jumps must not stop the cluster.
const MAX_SLEEP: Duration = Duration::from_secs(30);
/// After a plan without changes, news wait so many times as long as it took. Otherwise the planner would use a whole
/// processor as long as the tasks of large services report.
const IDLE_FACTOR: u32 = 5;
/// A shorter rest is left out, and a longer one is cut.
const IDLE_DELAY_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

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
        let planned = gantry_task::spawn_blocking(move || {
            let begun = Instant::now();
            let plan = mind.0.plan(&state, now, &mut mind.1);
            (mind, plan, begun.elapsed())
        });
        let (plan, took) = match planned.await {
            Ok((returned, plan, took)) => {
                mind = returned;
                (plan, took)
            }
            Err(error) => {
                tracing::error!(%error, "planning failed");
                mind = (Planner::default(), Ids::new(crate::identity::random().unwrap_or(seed)));
                term.pause(WRITE_FAILURE_BACKOFF).await;
                continue;
            }
        };
        if plan.changes.is_empty() {
            let sleep = plan.wake_at.map_or(MAX_SLEEP, |at| until(at, term.manager.store.now()));
            let rest =
                Some((took * IDLE_FACTOR).min(IDLE_DELAY_RANGE.1)).filter(|rest| *rest > IDLE_DELAY_RANGE.0);
            let news = async {
                OptionFuture::from(rest.map(tokio::time::sleep)).await;
                changes.changed().await
            };
            tokio::select! {
                changed = news => if changed.is_err() { return },
                () = tokio::time::sleep(sleep) => {}
                () = term.end.cancelled() => return,
            }
            continue;
        }
        match write(&term, plan.changes).await {
            Ok(()) => {}
            Err(ProposeError::Refused(refused)) => {
                tracing::debug!(error = %crate::error::chain(&refused), "the plan is overtaken; planning again");
                term.pause(CONFLICT_BACKOFF).await;
            }
            Err(error) => {
                tracing::debug!(error = %crate::error::chain(&error), "the plan could not be written");
                // The plan may still be committed. The state is certain only after a later, empty batch.
                while term.pause(WRITE_FAILURE_BACKOFF).await
                    && term.manager.store.propose(Vec::new()).await.is_err()
                {}
            }
        }
    }
}

async fn write(term: &Term, changes: Vec<Change>) -> Result<(), ProposeError> {
    for batch in batches(changes) {
        // Another leader's plans may have made the rest outdated.
        if term.end.is_cancelled() {
            return Err(ProposeError::NoLeader);
        }
        term.manager.store.propose(batch).await?;
    }
    Ok(())
}

/// A plan is one batch, but for very many new tasks of services. Those follow in batches of their own, between which the store
/// takes other writes. If they are lost, the next plan finds their slots empty.
fn batches(changes: Vec<Change>) -> Vec<Vec<Change>> {
    let (mut batches, mut count) = (vec![Vec::new()], 0);
    for change in changes {
        let can_wait = matches!(&change, Change::Put { object: Object::Task(task), expect: Precondition::Absent } if task.work.is_none());
        let place = if can_wait { count / MAX_NEW_TASKS } else { 0 };
        count += usize::from(can_wait);
        batches.resize_with(batches.len().max(place + 1), Vec::new);
        batches[place].push(change);
    }
    batches
}

fn until(time: Timestamp, now: Timestamp) -> Duration {
    Duration::try_from(time.duration_since(now)).unwrap_or_default().min(MAX_SLEEP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_tasks_beyond_a_thousand_leave_the_first_batch() {
        let new = Change::create(Object::Task(Box::default()));
        let other = Change::replace(Object::Task(Box::default()));
        let sizes = |count| {
            let changes = std::iter::repeat_n(new.clone(), count).chain([other.clone()]).collect();
            batches(changes).iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!((sizes(0), sizes(1000), sizes(2001)), (vec![1], vec![1001], vec![1001, 1000, 1]));
    }
}
