//! Login throttling, with exponential backoff after repeated failures.

use std::collections::HashMap;
use std::hash::Hash;

/// Maximum delay between attempts, in seconds.
const MAX_DELAY_SECS: i64 = 60;
/// Seconds of inactivity after which the failure count resets.
const RESET_AFTER_SECS: i64 = 15 * 60;
/// Maximum number of tracked addresses or users.
const MAX_TRACKED_KEYS: usize = 100_000;

/// Tracks failed login attempts per key, such as an address or a user. Times are in seconds since an
/// arbitrary epoch.
#[derive(Debug)]
pub struct Throttle<K> {
    free: u32,
    guessers: HashMap<K, Attempts>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Attempts {
    wrong: u32,
    last: i64,
    /// Time of the second most recent attempt.
    before: i64,
}

impl<K: Hash + Eq> Throttle<K> {
    /// Creates a throttle that allows `free` failed attempts without delay.
    pub fn new(free: u32) -> Self {
        Self { free, guessers: HashMap::new() }
    }

    /// Records a login attempt. It counts as a failure until [`Self::refund`] is called, so that concurrent
    /// attempts cannot bypass the limit.
    ///
    /// # Errors
    ///
    /// Returns the number of seconds to wait if the key is currently throttled.
    pub fn guess(&mut self, guesser: K, now: i64) -> Result<(), i64> {
        if self.guessers.len() >= MAX_TRACKED_KEYS {
            // Keep the keys with the most failures, so that attackers cannot evict their own counters.
            let mut counts: Vec<u32> = self.guessers.values().map(|guesses| guesses.wrong).collect();
            let middle = *counts.select_nth_unstable(MAX_TRACKED_KEYS / 2).1;
            self.guessers
                .retain(|_, guesses| guesses.wrong > middle && now - guesses.last < RESET_AFTER_SECS);
        }
        let guesses = self.guessers.entry(guesser).or_default();
        if now - guesses.last >= RESET_AFTER_SECS {
            guesses.wrong = 0;
        }
        let pause =
            guesses.wrong.checked_sub(self.free).map_or(0, |more| (2 << more.min(8)).min(MAX_DELAY_SECS));
        let wait = (guesses.last + pause - now).min(pause);
        if wait > 0 {
            return Err(wait);
        }
        *guesses = Attempts { wrong: guesses.wrong.saturating_add(1), last: now, before: guesses.last };
        Ok(())
    }

    /// Removes the latest attempt from the failure count. Call this after the login has succeeded. Earlier
    /// failures still count, so that attackers cannot reset the count by logging in to their own account.
    pub fn refund(&mut self, guesser: &K) {
        if let Some(guesses) = self.guessers.get_mut(guesser) {
            (guesses.wrong, guesses.last) = (guesses.wrong.saturating_sub(1), guesses.before);
            if guesses.wrong == 0 {
                self.guessers.remove(guesser);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guessing_gets_slower_and_is_forgotten() {
        let mut throttle = Throttle::new(3);
        let taken: Vec<i64> =
            (1000..1200).flat_map(|now| [now; 5]).filter(|now| throttle.guess("a", *now).is_ok()).collect();
        assert_eq!(taken, [1000, 1000, 1000, 1002, 1006, 1014, 1030, 1062, 1122, 1182]);
        assert_eq!(throttle.guess("a", 1200), Err(42));
        assert_eq!(throttle.guess("b", 1200), Ok(()));
        assert!((0..3).all(|_| throttle.guess("a", 1182 + RESET_AFTER_SECS).is_ok()));
    }

    #[test]
    fn a_right_guess_is_free_but_buys_no_wrong_one() {
        let mut throttle = Throttle::new(3);
        let mut wrong = 0;
        while throttle.guess("a", 0).is_ok() {
            throttle.refund(&"a");
            wrong += usize::from(throttle.guess("a", 0).is_ok());
        }
        assert_eq!(wrong, 3);
        // A successful login must not postpone the expiration of earlier failures.
        assert_eq!(throttle.guess("a", RESET_AFTER_SECS - 1), Ok(()));
        throttle.refund(&"a");
        assert!((0..3).all(|_| throttle.guess("a", RESET_AFTER_SECS).is_ok()));
    }

    #[test]
    fn a_crowd_does_not_push_a_guesser_out() {
        let mut throttle = Throttle::new(3);
        while throttle.guess(0, 0).is_ok() {}
        (1..=2 * MAX_TRACKED_KEYS).for_each(|other| assert_eq!(throttle.guess(other, 0), Ok(())));
        assert!(throttle.guess(0, 0).is_err() && throttle.guessers.len() <= MAX_TRACKED_KEYS);
    }
}
