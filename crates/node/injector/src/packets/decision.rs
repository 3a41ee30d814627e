//! Per-packet fault decisions. The caller supplies the current time.

use super::dns;
use crate::{Result, failed};
use gantry_linux::nfqueue::{Packet, Verdict};
use gantry_model::fault::Effect;
use std::time::{Duration, Instant};

/// Delay applied to a reordered packet.
const REORDER_DELAY: Duration = Duration::from_millis(10);
/// Buffer size of a bandwidth-limited link, as `(duration, minimum bytes)`. The buffer holds as much data as
/// the link can transmit in that duration, but never less than the minimum.
const BUFFER: (Duration, usize) = (Duration::from_millis(100), 8 * 1500);

/// The action to take for a packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Apply the verdict immediately.
    Now(Verdict),
    /// Apply the verdict at the given time.
    At(Instant, Verdict),
    /// Accept the packet and send a duplicate.
    Twice,
}

/// Decision state for one direction of traffic.
pub struct Decider {
    effect: Effect,
    /// The state of SplitMix64.
    random: u64,
    /// Release time of the most recently scheduled packet.
    last: Option<Instant>,
}

impl Decider {
    /// Creates a decider with a random seed.
    pub fn new(effect: Effect) -> Result<Self> {
        let seed = getrandom::u64()
            .map_err(|error| failed("generate a random seed")(std::io::Error::other(error.to_string())))?;
        Ok(Self { effect, random: seed, last: None })
    }

    /// Decides how to handle a packet that arrived at `now`.
    pub fn decide(&mut self, packet: &Packet, now: Instant) -> Decision {
        let (chance, free) = (self.draw(), self.last.map_or(now, |last| last.max(now)));
        match &self.effect {
            Effect::Latency { delay, jitter } => {
                self.in_order(free.max(now + (*delay - *jitter) + jitter.mul_f64(2.0 * chance)))
            }
            Effect::Bandwidth(bits, _) => {
                let time_of = |bytes: usize| Duration::from_secs_f64(bytes as f64 * 8.0 / *bits as f64);
                match free - now > BUFFER.0.max(time_of(BUFFER.1)) {
                    true => Decision::Now(Verdict::Drop),
                    false => self.in_order(free + time_of(packet.length)),
                }
            }
            Effect::Loss(share, _) if chance < *share => Decision::Now(Verdict::Drop),
            Effect::Cut(_) | Effect::NodeDown => Decision::Now(Verdict::Drop),
            Effect::Duplicate(share) if chance < *share => Decision::Twice,
            Effect::Reorder(share) if chance < *share => Decision::At(now + REORDER_DELAY, Verdict::Accept),
            Effect::Dns { answer, delay, names } => match dns::verdict(&packet.bytes, *answer, names) {
                Some(verdict) => Decision::At(now + *delay, verdict),
                None => Decision::Now(Verdict::Accept),
            },
            _ => Decision::Now(Verdict::Accept),
        }
    }

    fn in_order(&mut self, time: Instant) -> Decision {
        self.last = Some(time);
        Decision::At(time, Verdict::Accept)
    }

    /// Returns a pseudorandom number in `0.0..1.0`.
    fn draw(&mut self) -> f64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ self.random >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ mixed >> 31) >> 11) as f64 / (1_u64 << 53) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::fault::Direction;

    /// Returns the delay in milliseconds for each of 10,000 packets of 1250 bytes, or `None` for a dropped
    /// packet.
    fn waits(effect: Effect, gap: Duration) -> Vec<Option<f64>> {
        let (mut fates, begin) = (Decider { effect, random: 1, last: None }, Instant::now());
        let wait = |id| match fates.decide(&Packet { id, length: 1250, bytes: Vec::new() }, begin + gap * id)
        {
            Decision::At(time, _) => Some((time - (begin + gap * id)).as_secs_f64() * 1e3),
            Decision::Now(Verdict::Drop) => None,
            _ => Some(0.0),
        };
        (0..10_000).map(wait).collect()
    }

    #[test]
    fn jitter_spreads_around_the_latency_and_keeps_the_order() {
        let latency =
            Effect::Latency { delay: Duration::from_millis(100), jitter: Duration::from_millis(20) };
        let apart: Vec<f64> = waits(latency.clone(), Duration::from_secs(1)).into_iter().flatten().collect();
        assert!(apart.iter().all(|ms| (80.0..=120.0).contains(ms)) && apart.iter().any(|ms| *ms < 81.0));
        assert!((apart.iter().sum::<f64>() / 1e4 - 100.0).abs() < 0.5);
        let close: Vec<f64> = waits(latency, Duration::from_millis(1)).into_iter().flatten().collect();
        assert!(close.windows(2).all(|pair| pair[1] + 1.000_001 >= pair[0]));
    }

    #[test]
    fn a_slow_link_passes_its_rate_and_drops_what_its_buffer_can_not_hold() {
        let passed: Vec<f64> = waits(Effect::Bandwidth(5_000_000, Direction::In), Duration::from_millis(1))
            .into_iter()
            .flatten()
            .collect();
        assert!((5000..5060).contains(&passed.len()), "{}", passed.len());
        assert!(passed.iter().all(|ms| *ms < 103.0));
    }
}
