//! Tells the sessions about changes of the store. A change wakes only the nodes that it concerns, so its cost does not depend on
//! the size of the cluster.

use super::Term;
use gantry_planner::Concerned;
use std::time::Instant;

/// This loop takes one part in so many of a processor at most, and leaves the rest to the sessions that it wakes.
const SHARE: u32 = 100;

pub async fn run(term: Term) {
    let manager = &term.manager;
    let mut changes = manager.store.watch();
    let mut surroundings = None;
    loop {
        changes.borrow_and_update();
        let (begun, state) = (Instant::now(), manager.store.read());
        let now = Some((manager.store.members(), manager.heartbeat()));
        let is_for_all = std::mem::replace(&mut surroundings, now.clone()) != now;
        manager.desk.advance(&state, |index, concerned| {
            manager.hub.announce(index, if is_for_all { Concerned::All } else { concerned });
        });
        drop(state);
        // A task on a quiet cluster starts at once. With many nodes or tasks, changes are gathered into one message.
        let next = begun + (begun.elapsed() * SHARE).min(manager.timing.debounce);
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = term.end.cancelled() => return,
        }
        if next > Instant::now() {
            tokio::time::sleep_until(next.into()).await;
        }
    }
}
