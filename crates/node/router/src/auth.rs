//! Users with passwords, as `htpasswd` writes them: bcrypt (`-B`), MD5 (`-m`, its default) and SHA-1 (`-s`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName};
use md5::{Digest, Md5};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, PoisonError};

/// How many proofs are remembered. Each check of a password takes long on purpose, and browsers send it with every
/// request.
const MAX_CACHED_LOGINS: usize = 1024;

/// The users of a route.
pub struct Users {
    /// The hash of each one's password.
    hashes: BTreeMap<String, Hash>,
    /// What the browser shows.
    pub realm: String,
    /// Whether the containers don't see the password.
    pub is_hidden: bool,
    /// The header that tells containers who it is.
    pub header: Option<HeaderName>,
    /// Digests of what was right.
    proven: Mutex<Vec<[u8; 32]>>,
}

/// Prints no hash.
impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Users").field("users", &self.hashes.len()).finish_non_exhaustive()
    }
}

#[derive(Clone)]
enum Hash {
    Bcrypt(String),
    Apache { salt: String, hash: String },
    Sha1(Vec<u8>),
}

impl Users {
    /// Reads `name:hash` lines.
    pub fn parse<'t>(lines: impl Iterator<Item = &'t str>, realm: &str) -> Result<Self, String> {
        let mut hashes = BTreeMap::new();
        for line in lines {
            // The line holds a secret, so the message does not quote it.
            let (user, hash) =
                line.split_once(':').ok_or("a user is not of the form name:hash (see htpasswd -nB NAME)")?;
            let hash = Hash::parse(hash).ok_or_else(|| {
                format!("the password of {user:?} is not hashed as htpasswd does it; in a Compose file, write $$ for each $")
            })?;
            hashes.insert(user.to_owned(), hash);
        }
        if hashes.is_empty() {
            return Err("there is no user, so nobody could log in".to_owned());
        }
        let realm = realm.replace(['"', '\\'], "").chars().filter(|c| !c.is_control()).collect();
        Ok(Self { hashes, realm, is_hidden: false, header: None, proven: Mutex::default() })
    }

    /// The user whom a request names with the right password.
    pub async fn who(&self, headers: &HeaderMap) -> Option<String> {
        let (scheme, coded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        let text = STANDARD.decode(coded.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let text = text.filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let (user, password) = text.split_once(':')?;
        let hash = self.hashes.get(user)?;
        let mut proof = [0; 32];
        proof.copy_from_slice(digest(&SHA256, text.as_bytes()).as_ref());
        if self.proven.lock().unwrap_or_else(PoisonError::into_inner).contains(&proof) {
            return Some(user.to_owned());
        }
        let (hash, password) = (hash.clone(), password.to_owned());
        let fits = tokio::task::spawn_blocking(move || hash.fits(&password)).await.unwrap_or(false);
        if fits {
            let mut proven = self.proven.lock().unwrap_or_else(PoisonError::into_inner);
            if proven.len() >= MAX_CACHED_LOGINS {
                proven.clear();
            }
            proven.push(proof);
        }
        fits.then(|| user.to_owned())
    }
}

impl Hash {
    fn parse(text: &str) -> Option<Self> {
        if let Some(coded) = text.strip_prefix("{SHA}") {
            return STANDARD.decode(coded).ok().filter(|hash| hash.len() == 20).map(Self::Sha1);
        }
        if let Some(rest) = text.strip_prefix("$apr1$") {
            let (salt, hash) = rest.split_once('$')?;
            let is_whole = hash.len() == 22 && (1..=8).contains(&salt.len());
            return is_whole.then(|| Self::Apache { salt: salt.to_owned(), hash: hash.to_owned() });
        }
        text.parse::<bcrypt::HashParts>().ok().map(|_| Self::Bcrypt(text.to_owned()))
    }

    fn fits(&self, password: &str) -> bool {
        match self {
            Self::Bcrypt(hash) => bcrypt::verify(password, hash).unwrap_or(false),
            Self::Apache { salt, hash } => apache(password.as_bytes(), salt.as_bytes()) == *hash,
            Self::Sha1(hash) => digest(&SHA1_FOR_LEGACY_USE_ONLY, password.as_bytes()).as_ref() == hash,
        }
    }
}

/// The MD5 hash of Apache's tools (`apr_md5_encode`).
fn apache(password: &[u8], salt: &[u8]) -> String {
    let of = |parts: &[&[u8]]| -> [u8; 16] {
        let mut digest = Md5::new();
        parts.iter().for_each(|part| digest.update(part));
        digest.finalize().into()
    };
    let inner = of(&[password, salt, password]);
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
        last = of(&parts);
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

    #[tokio::test]
    async fn what_htpasswd_writes_is_understood() {
        // The passwords are `test` and `test2`, as in Traefik's documentation, and `geheim`.
        let bcrypt = bcrypt::hash("geheim", 4).expect("a hash");
        let lines = [
            "test:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/".to_owned(),
            "test2:$apr1$d9hr9HBB$4HxwgUir3HP4EsggP/QNo0".to_owned(),
            "sha:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=".to_owned(),
            format!("anna:{bcrypt}"),
        ];
        let users = Users::parse(lines.iter().map(String::as_str), "x").expect("users");
        let knows = async |user: &str, password: &str| {
            let mut headers = HeaderMap::new();
            let text = STANDARD.encode(format!("{user}:{password}"));
            headers.insert(AUTHORIZATION, format!("Basic {text}").parse().expect("a value"));
            users.who(&headers).await == Some(user.to_owned())
        };
        for (user, password) in
            [("test", "test"), ("test2", "test2"), ("sha", "test"), ("anna", "geheim"), ("anna", "geheim")]
        {
            assert!(knows(user, password).await, "{user}");
            assert!(!knows(user, "wrong").await, "{user}");
        }
        assert!(!knows("nobody", "test").await);
        assert_eq!(users.who(&HeaderMap::new()).await, None);
        let reason = Users::parse(std::iter::once("anna:geheim"), "x").expect_err("no hash");
        assert!(!reason.contains("geheim"), "{reason}");
    }
}
