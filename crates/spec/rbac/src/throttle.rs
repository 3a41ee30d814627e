//! The throttle: after a few wrong guesses, each further one has to wait longer.

use std::collections::HashMap;
use std::hash::Hash;

/// The longest wait, in seconds.
const MAX_DELAY_SECS: i64 = 60;
/// Guesses are forgotten after this many seconds without one.
const RESET_AFTER_SECS: i64 = 15 * 60;
/// So many guessers are remembered.
const MAX_TRACKED_KEYS: usize = 100_000;

/// Counts the guesses of addresses, or those about users. Times are seconds since any moment.
#[derive(Debug)]
pub struct Throttle<K> {
    free: u32,
    guessers: HashMap<K, Attempts>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Attempts {
    wrong: u32,
    last: i64,
    /// The time of the guess before the last one.
    before: i64,
}

impl<K: Hash + Eq> Throttle<K> {
    /// So many wrong guesses need no wait.
    pub fn new(free: u32) -> Self {
        Self { free, guessers: HashMap::new() }
    }

    /// Counts a guess as wrong before it is looked at, so that many at once are not free. Fails with the seconds to wait.
    pub fn guess(&mut self, guesser: K, now: i64) -> Result<(), i64> {
        if self.guessers.len() >= MAX_TRACKED_KEYS {
            // Those with the most guesses stay, so nobody can push the own count out.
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

    /// Takes one guess back, because it was right. The others stay: an own account must not buy more guesses.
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
        // Nor does it keep old mistakes alive.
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
