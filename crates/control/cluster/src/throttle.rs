//! A rate limit that allows bursts (the generic cell rate algorithm).

use std::time::{Duration, Instant};

/// Spaces out work, each piece of which costs some time. Work is not delayed until its accumulated cost
/// exceeds the burst allowance.
pub struct Throttle {
    burst: Duration,
    /// The time at which the whole allowance is available again.
    restored: Instant,
}

impl Throttle {
    pub fn new(burst: Duration, now: Instant) -> Self {
        Self { burst, restored: now }
    }

    /// Records work at `now`, and returns how long after `now` the next work may start.
    pub fn delay(&mut self, now: Instant, cost: Duration) -> Duration {
        self.restored = self.restored.max(now) + cost;
        (self.restored - now).saturating_sub(self.burst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_not_delayed_and_then_work_is_spaced_out() {
        let (cost, mut now) = (Duration::from_millis(100), Instant::now());
        let mut throttle = Throttle::new(cost * 4, now);
        for _ in 0..2 {
            let pauses = [(); 7].map(|()| {
                let pause = throttle.delay(now, cost);
                now += pause;
                pause.as_millis()
            });
            assert_eq!(pauses, [0, 0, 0, 0, 100, 100, 100]);
            now += cost * 4;
        }
    }
}
