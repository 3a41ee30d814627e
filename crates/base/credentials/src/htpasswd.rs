//! Users and password hashes in the format of Apache's `htpasswd`.
//!
//! Three hash formats are supported: bcrypt (`htpasswd -B`), APR1-MD5 (`-m`, the default) and SHA-1 (`-s`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use parking_lot::Mutex;
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use subtle::ConstantTimeEq;
use tokio::sync::Semaphore;

/// Maximum number of concurrent password hash computations per [`Users`] value. bcrypt is slow by design, so
/// without a limit a brute-force attack could occupy every CPU.
const HASH_CONCURRENCY: usize = 2;

/// Maximum password length in bytes. The limit bounds the cost of APR1, which hashes the password almost
/// 2,000 times. For comparison, `htpasswd` accepts only 255 bytes.
const MAX_PASSWORD_LEN: usize = 1024;

/// An error parsing an `htpasswd` line as an [`Entry`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// The line has no colon, or the username is empty.
    #[error("invalid user entry: expected name:hash. To generate an entry, run `htpasswd -nB NAME`")]
    Syntax,
    /// The given user's password hash has an unsupported format.
    #[error("the password of user {0:?} is not hashed in a supported htpasswd format")]
    Hash(String),
}

/// One `name:hash` line.
pub struct Entry {
    name: String,
    hash: Hash,
}

impl Entry {
    /// Returns whether the hash is bcrypt. The other formats are fast to compute, so they don't slow down
    /// guessing.
    pub fn is_bcrypt(&self) -> bool {
        matches!(self.hash, Hash::Bcrypt(_))
    }
}

impl FromStr for Entry {
    type Err = EntryError;

    fn from_str(line: &str) -> Result<Self, EntryError> {
        let (name, hash) =
            line.split_once(':').filter(|(name, _)| !name.is_empty()).ok_or(EntryError::Syntax)?;
        let hash = Hash::parse(hash).ok_or_else(|| EntryError::Hash(name.to_owned()))?;
        Ok(Self { name: name.to_owned(), hash })
    }
}

/// An immutable set of users, collected from [entries](Entry). If a name occurs twice, the last entry wins.
pub struct Users {
    hashes: BTreeMap<String, Hash>,
    /// Cache of each user's last correct password, stored as a salted digest. HTTP clients send the password
    /// with every request, and the cache avoids running bcrypt each time.
    verified: Mutex<BTreeMap<String, ring::digest::Digest>>,
    permits: Arc<Semaphore>,
}

impl FromIterator<Entry> for Users {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        Self {
            hashes: entries.into_iter().map(|entry| (entry.name, entry.hash)).collect(),
            verified: Mutex::default(),
            permits: Arc::new(Semaphore::new(HASH_CONCURRENCY)),
        }
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Users").field("len", &self.len()).finish_non_exhaustive()
    }
}

impl Users {
    /// Returns the number of users.
    pub fn len(&self) -> usize {
        self.hashes.len()
    }

    /// Returns whether there are no users.
    pub fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    /// Returns whether the user `name` exists.
    pub fn contains(&self, name: &str) -> bool {
        self.hashes.contains_key(name)
    }

    /// Returns whether the user exists and `password` is correct. Hashing runs on Tokio's blocking threads.
    /// Passwords longer than 1,024 bytes are always rejected.
    ///
    /// For an unknown user, the password is checked against another user's hash, so that the response time
    /// does not reveal which users exist. This protection requires all hashes to have the same format and
    /// cost.
    pub async fn verify(&self, name: &str, password: &str) -> bool {
        if password.len() > MAX_PASSWORD_LEN {
            return false;
        }
        let Some(hash) = self.hashes.get(name).or_else(|| self.hashes.values().next()) else { return false };
        let salted = hash.salted_digest(password);
        let is_cached = || {
            self.verified.lock().get(name).is_some_and(|cached| cached.as_ref().ct_eq(salted.as_ref()).into())
        };
        if is_cached() {
            return true;
        }
        let Ok(permit) = Arc::clone(&self.permits).acquire_owned().await else { return false };
        // Clients send their first requests in parallel, so a concurrent request may have verified the
        // password by now.
        if is_cached() {
            return true;
        }
        let (hash, password) = (hash.clone(), password.to_owned());
        // Move the permit into the task, because hashing continues even if the client disconnects.
        let hashing = gantry_task::spawn_blocking(move || {
            let _permit = permit;
            hash.matches(&password)
        });
        let is_correct = hashing.await.unwrap_or(false) && self.contains(name);
        if is_correct {
            self.verified.lock().insert(name.to_owned(), salted);
        }
        is_correct
    }
}

#[derive(Clone)]
enum Hash {
    Bcrypt(String),
    Apr1 { salt: String, hash: String },
    Sha1(Vec<u8>),
}

impl Hash {
    fn parse(text: &str) -> Option<Self> {
        if let Some(encoded) = text.strip_prefix("{SHA}") {
            return STANDARD.decode(encoded).ok().filter(|hash| hash.len() == 20).map(Self::Sha1);
        }
        if let Some(rest) = text.strip_prefix("$apr1$") {
            let (salt, hash) = rest.split_once('$')?;
            let is_complete = hash.len() == 22 && (1..=8).contains(&salt.len());
            return is_complete.then(|| Self::Apr1 { salt: salt.to_owned(), hash: hash.to_owned() });
        }
        text.parse::<bcrypt::HashParts>().ok().map(|_| Self::Bcrypt(text.to_owned()))
    }

    fn matches(&self, password: &str) -> bool {
        let password = password.as_bytes();
        match self {
            Self::Bcrypt(hash) => bcrypt::verify(password, hash).unwrap_or(false),
            Self::Apr1 { salt, hash } => {
                apr1(password, salt.as_bytes()).as_bytes().ct_eq(hash.as_bytes()).into()
            }
            Self::Sha1(hash) => digest(&SHA1_FOR_LEGACY_USE_ONLY, password).as_ref().ct_eq(hash).into(),
        }
    }

    /// Returns a fast digest of `password`, salted with the stored hash.
    fn salted_digest(&self, password: &str) -> ring::digest::Digest {
        let mut context = Context::new(&SHA256);
        context.update(match self {
            Self::Bcrypt(hash) | Self::Apr1 { hash, .. } => hash.as_bytes(),
            Self::Sha1(hash) => hash,
        });
        context.update(password.as_bytes());
        context.finish()
    }
}

/// Computes Apache's APR1-MD5 password hash (`apr_md5_encode`).
fn apr1(password: &[u8], salt: &[u8]) -> String {
    let md5 = |parts: &[&[u8]]| -> [u8; 16] {
        let mut digest = Md5::new();
        parts.iter().for_each(|part| digest.update(part));
        digest.finalize().into()
    };
    let inner = md5(&[password, salt, password]);
    let mut first = Md5::new();
    for part in [password, b"$apr1$", salt] {
        first.update(part);
    }
    for start in (0..password.len()).step_by(16) {
        first.update(&inner[..(password.len() - start).min(16)]);
    }
    let mut length = password.len();
    while length > 0 {
        first.update(if length & 1 == 1 { &[0] } else { &password[..1] });
        length >>= 1;
    }
    let mut last: [u8; 16] = first.finalize().into();
    for round in 0..1000 {
        let odd = round & 1 == 1;
        let mut parts: Vec<&[u8]> = vec![if odd { password } else { &last }];
        if round % 3 != 0 {
            parts.push(salt);
        }
        if round % 7 != 0 {
            parts.push(password);
        }
        parts.push(if odd { &last } else { password });
        last = md5(&parts);
    }
    const DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let groups = [(0, 6, 12), (1, 7, 13), (2, 8, 14), (3, 9, 15), (4, 10, 5)];
    let numbers =
        groups.map(|(a, b, c)| (u32::from(last[a]) << 16 | u32::from(last[b]) << 8 | u32::from(last[c]), 4));
    let digits = numbers.into_iter().chain([(u32::from(last[11]), 2)]);
    digits
        .flat_map(|(n, count)| (0..count).map(move |i| char::from(DIGITS[(n >> (6 * i) & 63) as usize])))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(lines: &[&str]) -> Users {
        lines.iter().map(|line| line.parse().expect("an entry")).collect()
    }

    #[tokio::test]
    async fn every_hash_format_is_verified() {
        let bcrypt = format!("anna:{}", bcrypt::hash("secret", 4).expect("a hash"));
        let users = users(&[
            "test:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/",
            "test2:$apr1$d9hr9HBB$4HxwgUir3HP4EsggP/QNo0",
            "sha:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=",
            &bcrypt,
        ]);
        for (name, password) in [("test", "test"), ("test2", "test2"), ("sha", "test"), ("anna", "secret")] {
            for _ in ["hashed", "cached"] {
                assert!(users.verify(name, password).await, "{name}");
                assert!(!users.verify(name, "wrong").await, "{name}");
            }
        }
    }

    #[tokio::test]
    async fn an_unknown_name_is_rejected_with_the_password_of_another_user() {
        let one = users(&["sha:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M="]);
        assert!(one.verify("sha", "test").await);
        assert!(!one.verify("nobody", "test").await);
        assert!(!one.verify("nobody", "test").await, "the attempt is not cached");
        assert!(!users(&[]).verify("", "").await);
    }

    #[tokio::test]
    async fn only_a_cached_password_is_accepted_while_all_permits_are_taken() {
        let users = users(&["sha:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M="]);
        assert!(users.verify("sha", "test").await);
        let _permits = users.permits.acquire_many(HASH_CONCURRENCY as u32).await.expect("permits");
        assert!(users.verify("sha", "test").await);
        let guess = tokio::time::timeout(std::time::Duration::from_millis(50), users.verify("sha", "guess"));
        assert!(guess.await.is_err());
    }

    #[tokio::test]
    async fn a_password_over_the_length_limit_is_rejected() {
        for (length, expected) in [(MAX_PASSWORD_LEN, true), (MAX_PASSWORD_LEN + 1, false)] {
            let password = "x".repeat(length);
            let hash = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password.as_bytes()));
            assert_eq!(users(&[&format!("a:{{SHA}}{hash}")]).verify("a", &password).await, expected);
        }
    }

    #[test]
    fn errors_do_not_contain_the_password() {
        for line in ["anna:hunter2", "hunter2", ":hunter2", "anna:{SHA}hunter2", "anna:$apr1$hunter2"] {
            let error = line.parse::<Entry>().err().expect(line);
            assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
        }
    }
}
