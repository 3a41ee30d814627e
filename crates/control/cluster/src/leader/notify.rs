//! Tells the sessions about changes of the store. A change wakes only the nodes that it concerns, so its cost does not depend on
//! the size of the cluster.

use super::Term;
use std::time::{Duration, Instant};

/// A round owes a pause of so many times its own length, up to the debounce time.
const IDLE_FACTOR: u32 = 100;
/// So many of the longest pauses may be owed. The start of a task is a few changes in a row, and none of them should wait.
const BURST: u32 = 4;

/// Spaces the rounds, so that a busy cluster's changes are gathered into one message.
struct Throttle {
    debounce: Duration,
    /// When all pauses so far would be over.
    even: Instant,
}

impl Throttle {
    /// Notes a round. Returns the time from its beginning to the next one.
    fn after(&mut self, begun: Instant, took: Duration) -> Duration {
        self.even = self.even.max(begun) + (took * IDLE_FACTOR).min(self.debounce);
        (self.even - begun).saturating_sub(self.debounce * BURST)
    }
}

pub async fn run(term: Term) {
    let manager = &term.manager;
    let mut changes = manager.store.watch();
    let mut environment = None;
    let mut pace = Throttle { debounce: manager.timing.debounce, even: Instant::now() };
    loop {
        changes.borrow_and_update();
        let begun = Instant::now();
        let now = Some((manager.store.members(), manager.heartbeat()));
        let is_for_all = std::mem::replace(&mut environment, now.clone()) != now;
        manager.announce(is_for_all);
        let next = begun + pace.after(begun, begun.elapsed());
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = term.end.cancelled() => return,
        }
        if next > Instant::now() {
            tokio::time::sleep_until(next.into()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_rounds_come_at_once_and_then_one_for_each_debounce_time() {
        let (debounce, mut now) = (Duration::from_millis(100), Instant::now());
        let mut pace = Throttle { debounce, even: now };
        for _ in 0..2 {
            let pauses = [(); 7].map(|()| {
                let pause = pace.after(now, Duration::from_millis(5));
                now += pause;
                pause.as_millis()
            });
            assert_eq!(pauses, [0, 0, 0, 0, 100, 100, 100]);
            now += debounce * BURST;
        }
    }
}
