//! Exponential backoff between retries.

use std::time::Duration;

/// Delays that begin at `initial` and double up to `max`.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs, reason = "described above")]
pub struct Backoff {
    pub initial: Duration,
    pub max: Duration,
}

impl Backoff {
    /// Creates a backoff from its limits in milliseconds.
    pub const fn from_millis(initial: u64, max: u64) -> Self {
        Self { initial: Duration::from_millis(initial), max: Duration::from_millis(max) }
    }

    /// Returns the delay that follows `last`. Zero is followed by the initial delay.
    pub fn after(self, last: Duration) -> Duration {
        last.saturating_mul(2).max(self.initial).min(self.max)
    }

    /// Returns the delay after `retries` earlier delays.
    pub fn delay(self, retries: u32) -> Duration {
        self.initial.saturating_mul(2_u32.saturating_pow(retries)).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_limit() {
        let backoff = Backoff::from_millis(100, 350);
        assert_eq!([0, 1, 2, u32::MAX].map(|it| backoff.delay(it).as_millis()), [100, 200, 350, 350]);
        let after = [0, 100, 200, u64::MAX].map(|it| backoff.after(Duration::from_millis(it)).as_millis());
        assert_eq!(after, [100, 200, 350, 350]);
    }
}
