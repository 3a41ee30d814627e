//! Deterministic pseudorandom numbers.

/// Returns the seed in `GANTRY_SEED`, or `default`.
pub fn seed(default: u64) -> u64 {
    std::env::var("GANTRY_SEED").map_or(default, |seed| seed.parse().expect("GANTRY_SEED is a number"))
}

/// A SplitMix64 generator.
#[derive(Debug, Clone)]
pub struct Random(u64);

impl Random {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns a number in `0..limit`.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % limit
    }

    /// Shuffles a slice with the Fisher-Yates algorithm.
    pub fn shuffle<T>(&mut self, list: &mut [T]) {
        for last in (1..list.len()).rev() {
            let chosen = self.below(last as u64 + 1);
            list.swap(last, usize::try_from(chosen).unwrap_or(last));
        }
    }
}
