//! This node's WireGuard keys. Private keys never leave the node.
//!
//! A rotation has two steps, so that the node and its peers switch at about the same time. The node first
//! announces a new public key to the managers. It uses the new private key once they have distributed that.

use crate::error::Result;
use crate::id::random_bytes;
use crate::store::{self, Durability};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gantry_linux::netlink::wireguard::Key;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};

#[derive(Serialize, Deserialize)]
struct KeyFile {
    /// Private keys, oldest first.
    keys: Vec<Key>,
}

/// The key in use, followed by the keys that have been announced since.
pub struct Keys {
    path: PathBuf,
    /// Private keys with their public keys in base64. Empty until first used.
    pairs: Vec<(Key, String)>,
}

/// Decodes a public key in base64.
pub fn parse(text: &str) -> Option<Key> {
    STANDARD.decode(text).ok()?.try_into().ok()
}

fn pair(private: Key) -> (Key, String) {
    (private, STANDARD.encode(x25519(private, X25519_BASEPOINT_BYTES)))
}

impl Keys {
    pub fn new(directory: &Path) -> Self {
        Self { path: directory.join("wireguard-keys.json"), pairs: Vec::new() }
    }

    fn load(&mut self) -> Result<()> {
        if self.pairs.is_empty() {
            let keys = store::read::<KeyFile>(&self.path)?.map(|file| file.keys).unwrap_or_default();
            self.pairs = keys.into_iter().map(pair).collect();
        }
        Ok(())
    }

    fn save(&mut self, pairs: Vec<(Key, String)>) -> Result<()> {
        store::write(
            &self.path,
            KeyFile { keys: pairs.iter().map(|(key, _)| *key).collect() },
            Durability::Disk,
        )?;
        self.pairs = pairs;
        Ok(())
    }

    /// Generates a key, and returns its public key.
    pub fn rotate(&mut self) -> Result<String> {
        self.load()?;
        let new = pair(random_bytes()?);
        self.save([self.pairs.clone(), vec![new.clone()]].concat())?;
        Ok(new.1)
    }

    /// Returns the newest public key.
    pub fn announced(&mut self) -> Result<String> {
        self.load()?;
        match self.pairs.last() {
            Some((_, public)) => Ok(public.clone()),
            None => self.rotate(),
        }
    }

    /// Returns the private key for the public key that the managers have distributed, and deletes older keys.
    /// Falls back to the newest key, which the managers will distribute next.
    pub fn select(&mut self, distributed: &str) -> Result<Key> {
        self.announced()?;
        let position = self.pairs.iter().position(|(_, public)| public == distributed);
        let position = position.unwrap_or(self.pairs.len() - 1);
        if position > 0 {
            self.save(self.pairs[position..].to_vec())?;
        }
        Ok(self.pairs[0].0)
    }

    /// Deletes all keys.
    pub fn remove(&mut self) -> Result<()> {
        self.pairs.clear();
        store::remove(&self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_new_key_is_used_only_after_it_was_distributed() {
        let directory = tempfile::tempdir().unwrap();
        let restarted = || Keys::new(directory.path());
        let old = restarted().announced().unwrap();
        let new = restarted().rotate().unwrap();
        assert_ne!(old, new);
        assert_eq!(restarted().announced().unwrap(), new);
        assert_eq!(pair(restarted().select(&old).unwrap()).1, old);
        assert_eq!(pair(restarted().select(&new).unwrap()).1, new);
        assert_eq!(pair(restarted().select(&old).unwrap()).1, new, "the old key is deleted");
        assert_eq!(restarted().path.metadata().unwrap().permissions().mode() & 0o077, 0);
    }
}
