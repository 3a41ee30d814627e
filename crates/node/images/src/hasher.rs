//! Incremental SHA-256 hashing.
//!
//! Uses `ring`, whose SIMD code is about twice as fast as `sha2` on CPUs without SHA instructions.

use gantry_model::digest::Digest;
use ring::digest::{Context, SHA256};

/// An incremental SHA-256 hasher.
#[derive(Clone)]
pub struct Hasher(Context);

impl Hasher {
    /// Adds data to the hash.
    pub fn update(&mut self, piece: impl AsRef<[u8]>) {
        self.0.update(piece.as_ref());
    }

    /// Returns the digest of all data added.
    pub fn finish(self) -> Digest {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(self.0.finish().as_ref());
        Digest::from_bytes(bytes)
    }
}

impl Default for Hasher {
    fn default() -> Hasher {
        Hasher(Context::new(&SHA256))
    }
}

impl std::fmt::Debug for Hasher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Hasher").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_have_the_digest_of_the_whole() {
        let whole: Vec<u8> = (0..=255).cycle().take(1000).collect();
        let mut hasher = Hasher::default();
        whole.chunks(37).for_each(|piece| hasher.update(piece));
        assert_eq!(hasher.finish(), Digest::from_content(&whole));
    }
}
