//! The keystore holds the data keys that encrypt a node's secrets at rest. The unlock key can in turn encrypt
//! the data keys.
//!
//! ```text
//! unlock key (kept by the operator, and in the cluster store while autolock is on)
//!   └─ seals ─► data keys (`data-key.json`; plaintext while autolock is off)
//!                 └─ seal ─► Raft log, snapshot, assignment, the node's private key
//! ```
//!
//! Toggling autolock or rotating the unlock key therefore rewrites only one small file. Locking a keystore
//! whose keys were stored in plaintext generates a new data key for subsequent writes. Data encrypted with
//! the old key is removed along with old log segments and snapshots.

use super::{IdentityError, files, random};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use gantry_model::format::{self, FormatError, UnsupportedFormatError};
use parking_lot::RwLock;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FILE: &str = "data-key.json";
/// Version of the file's format.
const FORMAT: u32 = 1;
/// First byte of sealed (encrypted) data, which identifies its layout.
const SEALED_TAG: u8 = 1;
/// Length of the header: the tag byte and the data key number.
const HEADER_LEN: usize = 1 + size_of::<u32>();
const KEY_LEN: usize = 32;
/// Prefix of an unlock key, the same as SwarmKit's.
const UNLOCK_PREFIX: &str = "SWMKEY-1-";

/// The operator's unlock key, encoded as `SWMKEY-1-` followed by 32 bytes in unpadded base64.
#[derive(Clone, PartialEq, Eq)]
pub struct UnlockKey([u8; KEY_LEN]);

impl UnlockKey {
    /// Generates a random key.
    ///
    /// # Errors
    ///
    /// Fails if the system random number generator fails.
    pub fn generate() -> Result<Self, IdentityError> {
        random().map(Self)
    }

    /// Parses the output of [`UnlockKey::reveal`].
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = STANDARD_NO_PAD.decode(text.trim().strip_prefix(UNLOCK_PREFIX)?).ok()?;
        bytes.try_into().ok().map(Self)
    }

    /// Encodes the secret key as a printable string.
    pub fn reveal(&self) -> String {
        format!("{UNLOCK_PREFIX}{}", STANDARD_NO_PAD.encode(self.0))
    }
}

impl fmt::Debug for UnlockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UnlockKey(…)")
    }
}

/// An error in opening the keystore or unsealing data.
#[derive(Debug, thiserror::Error)]
pub enum KeystoreError {
    /// The keystore is locked, and no unlock key was given.
    #[error("the data key is locked")]
    Locked,
    /// The unlock key is wrong.
    #[error("incorrect unlock key")]
    WrongKey,
    /// The key file is corrupt.
    #[error("failed to read {path}: {reason}")]
    Unreadable {
        /// Path of the key file.
        path: String,
        /// Description of the corruption.
        reason: String,
    },
    /// The key file was written by another release.
    #[error("failed to read {path}: {format}")]
    Unsupported {
        /// Path of the key file.
        path: String,
        /// Details of the unsupported format version.
        format: UnsupportedFormatError,
    },
    /// The sealed data was modified or belongs to another node.
    #[error("failed to decrypt {what}: the data is corrupt or was encrypted by another node")]
    Damaged {
        /// Label under which the data was sealed.
        what: &'static str,
    },
    /// The data was sealed with a key that is not in this keystore.
    #[error("failed to decrypt {what}: data key {number} is missing")]
    Missing {
        /// Number of the missing data key.
        number: u32,
        /// Label under which the data was sealed.
        what: &'static str,
    },
    /// File I/O or random number generation failed.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

/// Contents of `data-key.json`.
#[derive(Serialize, Deserialize)]
struct KeyFile {
    format: u32,
    locked: bool,
    /// Maps each key number to a base64-encoded data key. If `locked` is true, the data keys are encrypted
    /// with the unlock key.
    keys: BTreeMap<u32, String>,
}

struct Keys {
    /// Data keys by number. The highest-numbered key encrypts new data.
    data: BTreeMap<u32, [u8; KEY_LEN]>,
    unlock: Option<UnlockKey>,
}

struct Shared {
    file: PathBuf,
    keys: RwLock<Keys>,
}

/// An open keystore. Clones share the same keys.
#[derive(Clone)]
pub struct Keystore {
    shared: Arc<Shared>,
}

impl fmt::Debug for Keystore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Vault").field("file", &self.shared.file).finish_non_exhaustive()
    }
}

impl Keystore {
    /// Opens the keystore in `dir`, creating an unlocked one if none exists. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the keystore is locked and `unlock` is missing or wrong, or if the key file is inaccessible,
    /// corrupt or from a newer release.
    pub fn open(dir: &Path, unlock: Option<&UnlockKey>) -> Result<Self, KeystoreError> {
        let file = dir.join(FILE);
        let bytes = match std::fs::read(&file) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Self::create(dir, file),
            Err(cause) => {
                return Err(IdentityError::File {
                    operation: "read",
                    path: file.display().to_string(),
                    cause,
                }
                .into());
            }
        };
        let unreadable =
            |reason: String| KeystoreError::Unreadable { path: file.display().to_string(), reason };
        let saved: KeyFile = format::read(&bytes, FORMAT).map_err(|error| match error {
            FormatError::Unsupported(format) => {
                KeystoreError::Unsupported { path: file.display().to_string(), format }
            }
            FormatError::Damaged(damage) => unreadable(damage.to_string()),
        })?;
        let unlock = match (saved.locked, unlock) {
            (false, _) => None,
            (true, Some(key)) => Some(key.clone()),
            (true, None) => return Err(KeystoreError::Locked),
        };
        let mut data = BTreeMap::new();
        for (number, text) in saved.keys {
            let bytes = STANDARD_NO_PAD.decode(&text).map_err(|e| unreadable(e.to_string()))?;
            let bytes = match &unlock {
                None => bytes,
                Some(key) => decrypt(&key.0, &number.to_le_bytes(), &bytes).ok_or(KeystoreError::WrongKey)?,
            };
            let key = bytes
                .try_into()
                .map_err(|_| unreadable(format!("data key {number} is not 32 bytes long")))?;
            data.insert(number, key);
        }
        if data.is_empty() {
            return Err(unreadable("the file contains no keys".into()));
        }
        Ok(Self { shared: Arc::new(Shared { file, keys: RwLock::new(Keys { data, unlock }) }) })
    }

    fn create(dir: &Path, file: PathBuf) -> Result<Self, KeystoreError> {
        files::make_dir(dir)?;
        let keys = Keys { data: BTreeMap::from([(1, random()?)]), unlock: None };
        keys.save(&file)?;
        Ok(Self { shared: Arc::new(Shared { file, keys: RwLock::new(keys) }) })
    }

    /// Returns whether `key` is the keystore's current unlock key. If `key` is `None`, returns whether the
    /// keystore has no unlock key.
    pub fn is_locked_by(&self, key: Option<&UnlockKey>) -> bool {
        self.shared.keys.read().unlock.as_ref() == key
    }

    /// Sets the unlock key, or removes it if `unlock` is `None`. A crash leaves either the old or the new key
    /// valid. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if random number generation fails or the key file cannot be written.
    pub fn lock_by(&self, unlock: Option<UnlockKey>) -> Result<(), KeystoreError> {
        let mut keys = self.shared.keys.write();
        let mut data = keys.data.clone();
        if keys.unlock.is_none() && unlock.is_some() {
            let number = data.last_key_value().map_or(1, |(number, _)| number + 1);
            data.insert(number, random()?);
        }
        let new = Keys { data, unlock };
        new.save(&self.shared.file)?;
        *keys = new;
        Ok(())
    }

    /// Encrypts `plain` with the latest data key. `what` is a label for the data and is used as additional
    /// authenticated data. Decryption succeeds only with the same label.
    ///
    /// # Errors
    ///
    /// Fails if a nonce cannot be generated or `plain` exceeds the AES-GCM size limit.
    pub fn seal(&self, what: &'static str, plain: &[u8]) -> Result<Vec<u8>, KeystoreError> {
        let keys = self.shared.keys.read();
        // `open` and `create` guarantee at least one key.
        let (number, key) = keys.data.last_key_value().ok_or(KeystoreError::Missing { number: 0, what })?;
        let mut sealed = Vec::with_capacity(HEADER_LEN + NONCE_LEN + plain.len() + AES_256_GCM.tag_len());
        sealed.push(SEALED_TAG);
        sealed.extend(number.to_le_bytes());
        sealed.extend(encrypt(key, what.as_bytes(), plain)?);
        Ok(sealed)
    }

    /// Decrypts data sealed under the label `what`.
    ///
    /// # Errors
    ///
    /// Fails if the data key is missing or the data fails authentication.
    pub fn unseal(&self, what: &'static str, bytes: &[u8]) -> Result<Vec<u8>, KeystoreError> {
        let rest = bytes.strip_prefix(&[SEALED_TAG]).ok_or(KeystoreError::Damaged { what })?;
        let (number, sealed) = rest.split_first_chunk().ok_or(KeystoreError::Damaged { what })?;
        let number = u32::from_le_bytes(*number);
        let keys = self.shared.keys.read();
        let key = keys.data.get(&number).ok_or(KeystoreError::Missing { number, what })?;
        decrypt(key, what.as_bytes(), sealed).ok_or(KeystoreError::Damaged { what })
    }
}

impl Keys {
    fn save(&self, file: &Path) -> Result<(), KeystoreError> {
        let mut keys = BTreeMap::new();
        for (number, key) in &self.data {
            let bytes = match &self.unlock {
                None => key.to_vec(),
                Some(unlock) => encrypt(&unlock.0, &number.to_le_bytes(), key)?,
            };
            keys.insert(*number, STANDARD_NO_PAD.encode(bytes));
        }
        let saved = KeyFile { format: FORMAT, locked: self.unlock.is_some(), keys };
        let text = serde_json::to_vec(&saved).map_err(|e| KeystoreError::Unreadable {
            path: file.display().to_string(),
            reason: e.to_string(),
        })?;
        files::replace(file, &text).map_err(Into::into)
    }
}

fn cipher(key: &[u8; KEY_LEN]) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key).ok().map(LessSafeKey::new)
}

/// Encrypts with AES-256-GCM and prepends the random nonce. Safe for up to 2^32 messages per key (NIST SP
/// 800-38D, section 8.3).
pub(crate) fn encrypt(key: &[u8; KEY_LEN], bound: &[u8], plain: &[u8]) -> Result<Vec<u8>, IdentityError> {
    let nonce: [u8; NONCE_LEN] = random()?;
    let mut text = plain.to_vec();
    let failed = || IdentityError::Unreadable("the data is too large to encrypt".into());
    cipher(key)
        .ok_or_else(failed)?
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(bound), &mut text)
        .map_err(|_| failed())?;
    Ok([nonce.as_slice(), &text].concat())
}

pub(crate) fn decrypt(key: &[u8; KEY_LEN], bound: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let (nonce, text) = sealed.split_first_chunk::<NONCE_LEN>()?;
    let mut text = text.to_vec();
    let plain = cipher(key)?
        .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(bound), &mut text)
        .ok()?
        .len();
    text.truncate(plain);
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unlock_key_reads_as_it_was_written() {
        let key = UnlockKey::generate().expect("key");
        let text = key.reveal();
        assert!(text.starts_with("SWMKEY-1-") && text.len() == 9 + 43, "{text}");
        assert_eq!(UnlockKey::parse(&format!(" {text}\n")), Some(key.clone()));
        for wrong in ["", "SWMKEY-1-", "SWMKEY-1-AAAA", &text[9..], &format!("{text}A")] {
            assert_eq!(UnlockKey::parse(wrong), None, "{wrong}");
        }
        assert!(!format!("{key:?}").contains(&text[9..]));
    }

    #[test]
    fn what_is_sealed_comes_back_and_only_as_what_it_is() {
        let dir = tempfile::tempdir().expect("folder");
        let keystore = Keystore::open(dir.path(), None).expect("open");
        let sealed = keystore.seal("entry", b"a secret").expect("seal");
        assert!(!sealed.windows(8).any(|window| window == b"a secret"));
        assert_ne!(sealed, keystore.seal("entry", b"a secret").expect("seal"), "never the same twice");
        let again = Keystore::open(dir.path(), None).expect("open again");
        assert_eq!(again.unseal("entry", &sealed).expect("unseal"), b"a secret");
        assert!(matches!(again.unseal("snapshot", &sealed), Err(KeystoreError::Damaged { .. })));
        for at in 0..sealed.len() {
            let mut bent = sealed.clone();
            bent[at] ^= 0x40;
            assert!(again.unseal("entry", &bent).is_err(), "byte {at}");
            assert!(again.unseal("entry", &sealed[..at]).is_err(), "{at} bytes");
        }
        assert!(matches!(again.unseal("entry", b"{}"), Err(KeystoreError::Damaged { .. })));
    }

    #[test]
    fn a_locked_keystore_opens_with_its_key_only() {
        let dir = tempfile::tempdir().expect("folder");
        let keystore = Keystore::open(dir.path(), None).expect("open");
        let before = keystore.seal("entry", b"before").expect("seal");
        let bare = std::fs::read(dir.path().join(FILE)).expect("file");
        let (first, second) = (UnlockKey::generate().expect("key"), UnlockKey::generate().expect("key"));
        keystore.lock_by(Some(first.clone())).expect("lock");
        let after = keystore.seal("entry", b"after").expect("seal");

        assert!(matches!(Keystore::open(dir.path(), None), Err(KeystoreError::Locked)));
        assert!(matches!(Keystore::open(dir.path(), Some(&second)), Err(KeystoreError::WrongKey)));
        let opened = Keystore::open(dir.path(), Some(&first)).expect("open");
        assert_eq!(opened.unseal("entry", &before).expect("unseal"), b"before");
        assert_eq!(opened.unseal("entry", &after).expect("unseal"), b"after");

        // A copy of the disk taken before locking cannot decrypt data written afterward.
        let thief = tempfile::tempdir().expect("folder");
        std::fs::write(thief.path().join(FILE), bare).expect("write");
        let thief = Keystore::open(thief.path(), None).expect("open");
        assert!(matches!(thief.unseal("entry", &after), Err(KeystoreError::Missing { number: 2, .. })));

        opened.lock_by(Some(second.clone())).expect("lock anew");
        assert!(matches!(Keystore::open(dir.path(), Some(&first)), Err(KeystoreError::WrongKey)));
        let opened = Keystore::open(dir.path(), Some(&second)).expect("open");
        opened.lock_by(None).expect("unlock");
        let opened = Keystore::open(dir.path(), None).expect("open");
        assert_eq!(opened.unseal("entry", &after).expect("unseal"), b"after");
    }

    #[test]
    fn a_file_that_is_damaged_is_named() {
        let dir = tempfile::tempdir().expect("folder");
        for (text, reason) in [
            ("", "EOF"),
            (r#"{"format":2,"locked":false,"keys":{}}"#, "format 2 is newer"),
            (r#"{"format":1,"locked":false,"keys":{}}"#, "no key"),
            (r#"{"format":1,"locked":false,"keys":{"1":"AAAA"}}"#, "32 bytes"),
        ] {
            std::fs::write(dir.path().join(FILE), text).expect("write");
            let error = Keystore::open(dir.path(), None).expect_err("refused").to_string();
            assert!(error.contains("data-key.json") && error.contains(reason), "{error}");
        }
    }
}
