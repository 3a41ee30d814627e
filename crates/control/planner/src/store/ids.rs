//! Deterministic ID generation from a caller-provided seed.

use gantry_model::id::{NetworkId, ResourceId, ServiceId, TaskId};

/// An ID generator based on `xoshiro256**`. With a random seed, IDs do not repeat during the lifetime of a
/// cluster. With a fixed seed, simulations are reproducible.
#[derive(Debug, Clone)]
pub struct Ids([u64; 4]);

impl Ids {
    /// Creates a generator from a 32-byte seed.
    pub fn new(seed: [u8; 32]) -> Self {
        let mut words = [0u64; 4];
        for (word, bytes) in words.iter_mut().zip(seed.as_chunks().0) {
            *word = u64::from_be_bytes(*bytes);
        }
        if words == [0; 4] {
            // An all-zero state would make the generator produce only zeros.
            words[0] = 0x9e37_79b9_7f4a_7c15;
        }
        let mut ids = Self(words);
        // Discard the first outputs, which are poorly mixed if the seed has few set bits.
        for _ in 0..16 {
            ids.next();
        }
        ids
    }

    /// Generates a task ID.
    pub fn task(&mut self) -> TaskId {
        TaskId::from_random(self.bytes())
    }

    /// Generates a service ID.
    pub fn service(&mut self) -> ServiceId {
        ServiceId::from_random(self.bytes())
    }

    /// Generates a network ID.
    pub fn network(&mut self) -> NetworkId {
        NetworkId::from_random(self.bytes())
    }

    /// Generates a resource ID.
    pub fn resource(&mut self) -> ResourceId {
        ResourceId::from_random(self.bytes())
    }

    fn bytes(&mut self) -> [u8; 17] {
        let mut bytes = [0; 17];
        for chunk in bytes.chunks_mut(8) {
            let word = self.next().to_le_bytes();
            chunk.copy_from_slice(&word[..chunk.len()]);
        }
        bytes
    }

    fn next(&mut self) -> u64 {
        let [s0, s1, s2, s3] = &mut self.0;
        let result = s1.wrapping_mul(5).rotate_left(7).wrapping_mul(9);
        let shifted = *s1 << 17;
        *s2 ^= *s0;
        *s3 ^= *s1;
        *s1 ^= *s2;
        *s0 ^= *s3;
        *s2 ^= shifted;
        *s3 = s3.rotate_left(45);
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn ids_differ_and_the_same_seed_gives_the_same_ids() {
        let (mut one, mut two) = (Ids::new([0; 32]), Ids::new([0; 32]));
        let ids: Vec<TaskId> = (0..1000).map(|_| one.task()).collect();
        assert!(ids.iter().all(|id| *id == two.task()));
        assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), 1000);
    }
}
