//! The store key, which encrypts state kept outside the managers: etcd values and backups.
//!
//! It is derived from the cluster CA key, so every cluster has one and it never changes.

use crate::error::{Error, Result};
use crate::identity::keystore::{decrypt, encrypt};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use gantry_planner::{ClusterRecord, State};
use ring::hmac;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, BufWriter, Write};

const PREFIX: &str = "GANTRYSTORE-1-";
/// Version byte that prefixes sealed data. The payload is JSON, compressed with zstd and encrypted with
/// AES-256-GCM. Increment it when the JSON of the state or of a change is no longer the same.
const FORMAT: u8 = 2;
/// zstd level, kept low because compression is on the write path.
const COMPRESSION_LEVEL: i32 = 1;
/// Size threshold in bytes for streaming compression. JSON up to this size is compressed in a single call,
/// because setting up a streaming encoder costs ten times as much as that call.
const MAX_ONE_SHOT_BYTES: usize = 128 << 10;

/// The store key of a cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreKey([u8; 32]);

fn derive(secret: &[u8], purpose: &str) -> [u8; 32] {
    let mut key = [0; 32];
    key.copy_from_slice(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose.as_bytes()).as_ref());
    key
}

impl StoreKey {
    /// Derives the key from the cluster record.
    pub fn new(record: &ClusterRecord) -> Self {
        let pinned = Self::parse(&record.secrets.store_key);
        pinned.unwrap_or_else(|_| Self(derive(record.secrets.ca_key.as_bytes(), "gantry store key")))
    }

    /// Saves the key in `record`, so that backups and etcd stay readable when the CA key changes.
    pub fn pin(record: &mut ClusterRecord) {
        record.secrets.store_key = Self::new(record).reveal();
    }

    /// Derives the key from the cluster record in `state`.
    pub fn from_state(state: &State) -> Result<Self> {
        let record = state.cluster().ok_or_else(|| Error::precondition("this manager has no swarm state"))?;
        Ok(Self::new(record))
    }

    /// Parses the output of [`StoreKey::reveal`].
    pub fn parse(text: &str) -> Result<Self> {
        let bytes = text.trim().strip_prefix(PREFIX).and_then(|text| STANDARD_NO_PAD.decode(text).ok());
        bytes.and_then(|bytes| bytes.try_into().ok()).map(Self).ok_or_else(|| {
            Error::invalid(format!(
                "invalid store key: expected {PREFIX}…, as printed by `gantry swarm store key`"
            ))
        })
    }

    /// Encodes the secret key as a printable string.
    pub fn reveal(&self) -> String {
        format!("{PREFIX}{}", STANDARD_NO_PAD.encode(self.0))
    }

    /// Returns a non-secret fingerprint of the key.
    pub fn name(&self) -> String {
        derive(&self.0, "name")[..8].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Compresses and encrypts a value with a subkey derived from `name`. Because each name has its own
    /// subkey, a value encrypted under one name cannot be passed off under a different name. Separate subkeys
    /// also limit how often each key is used.
    pub fn seal(&self, name: &str, value: &impl Serialize) -> Result<Vec<u8>> {
        let operation = || format!("seal {name}");
        let packed = pack(value).map_err(|e| Error::from_cause(operation(), &e))?;
        let mut sealed = encrypt(&self.for_value(name), &[FORMAT], &packed)
            .map_err(|e| Error::from_cause(operation(), &e))?;
        sealed.insert(0, FORMAT);
        Ok(sealed)
    }

    /// Decrypts and decodes a value sealed under `name`.
    pub fn unseal<T: DeserializeOwned>(&self, name: &str, sealed: &[u8]) -> Result<T> {
        let damaged = |reason: &str| Error::invalid(format!("failed to read {name}: {reason}"));
        let sealed = match sealed.split_first() {
            Some((&FORMAT, sealed)) => sealed,
            Some((1..FORMAT, _)) => {
                return Err(damaged(
                    "the data is in an older format, which this version of Gantry cannot read. Use the \
                     version that wrote it, or create a new swarm",
                ));
            }
            _ => return Err(damaged("the data is corrupt or was written by a newer Gantry release")),
        };
        let packed = decrypt(&self.for_value(name), &[FORMAT], sealed)
            .ok_or_else(|| damaged("the data is corrupt or was encrypted with a different store key"))?;
        let text = zstd::decode_all(packed.as_slice()).map_err(|e| damaged(&e.to_string()))?;
        crate::json::from_slice(&text).map_err(|e| damaged(&e.to_string()))
    }

    fn for_value(&self, name: &str) -> [u8; 32] {
        derive(&self.0, &format!("value {name}"))
    }
}

/// Serializes a value to compressed JSON, streaming large values to bound memory use.
fn pack(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut text = BufWriter::with_capacity(MAX_ONE_SHOT_BYTES, LazyEncoder(None));
    serde_json::to_writer(&mut text, value)?;
    let (LazyEncoder(stream), rest) = text.into_parts();
    let rest = rest.map_err(io::Error::other)?;
    match stream {
        None => zstd::bulk::compress(&rest, COMPRESSION_LEVEL),
        Some(mut stream) => stream.write_all(&rest).and_then(|()| stream.finish()),
    }
}

/// A zstd encoder that is initialized on the first write.
struct LazyEncoder(Option<zstd::Encoder<'static, Vec<u8>>>);

impl Write for LazyEncoder {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.0 {
            Some(stream) => stream.write(bytes),
            None => self.0.insert(zstd::Encoder::new(Vec::new(), COMPRESSION_LEVEL)?).write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_opens_only_with_its_key_and_under_its_name() {
        let (key, other) = (StoreKey([1; 32]), StoreKey([2; 32]));
        assert!(StoreKey::parse(&key.reveal()).is_ok_and(|parsed| parsed == key));
        for value in [vec!["hush".to_owned()], vec!["hush".to_owned(); MAX_ONE_SHOT_BYTES]] {
            let mut sealed = key.seal("log/1", &value).expect("seal");
            assert_eq!(key.unseal("log/1", &sealed), Ok(value));
            assert!(key.unseal::<Vec<String>>("log/2", &sealed).is_err());
            assert!(other.unseal::<Vec<String>>("log/1", &sealed).is_err());
            sealed.pop();
            assert!(key.unseal::<Vec<String>>("log/1", &sealed).is_err());
        }
    }

    #[test]
    fn a_backup_or_an_etcd_value_in_another_format_is_refused() {
        let key = StoreKey([1; 32]);
        let mut sealed = key.seal("the backup", &1).expect("seal");
        for (format, reason) in [(FORMAT - 1, "an older format"), (FORMAT + 1, "a newer Gantry release")] {
            sealed[0] = format;
            let error = key.unseal::<u8>("the backup", &sealed).expect_err("refused");
            assert!(error.message.contains(reason), "{error}");
        }
    }
}
