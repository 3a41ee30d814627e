//! Tells the sessions about changes of the store. A change wakes only the nodes that it concerns, so its cost does not depend on
//! the size of the cluster.

use super::Term;
use std::time::Instant;

/// The next round waits so many times as long as the last one took, up to the debounce time.
const SHARE: u32 = 100;

pub async fn run(term: Term) {
    let manager = &term.manager;
    let mut changes = manager.store.watch();
    let mut surroundings = None;
    loop {
        changes.borrow_and_update();
        let begun = Instant::now();
        let now = Some((manager.store.members(), manager.heartbeat()));
        let is_for_all = std::mem::replace(&mut surroundings, now.clone()) != now;
        manager.announce(is_for_all);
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
