//! Bearer token authentication as defined by the distribution project, using JWTs (RFC 7519) signed by an
//! external issuer.

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use gantry_credentials::jwt::{Expected, KeySet, PublicKey};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use serde::Deserialize;

use super::RequiredAccess;

/// Maximum token length in bytes.
const MAX_TOKEN: usize = 64 * 1024;

/// The reason a bearer token was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenRefusal {
    Invalid,
    InsufficientScope,
}

impl TokenRefusal {
    /// Returns the challenge's `error` attribute (RFC 6750, section 3.1).
    pub(super) fn code(self) -> &'static str {
        match self {
            Self::Invalid => "invalid_token",
            Self::InsufficientScope => "insufficient_scope",
        }
    }
}

/// An error in the token authentication settings.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The certificate file is unreadable or not valid PEM.
    #[error("failed to read the token issuer's certificate {}", path.display())]
    Pem {
        /// Path of the certificate file.
        path: PathBuf,
        /// The underlying I/O or parse error.
        #[source]
        source: pem::Error,
    },
    /// The file contains no certificate or public key.
    #[error("no certificate or public key found in {}", .0.display())]
    Empty(PathBuf),
    /// The file contains an unsupported key type.
    #[error("unsupported key in {}: expected RSA, P-256, P-384 or Ed25519", .0.display())]
    Kind(PathBuf),
    /// A setting contains characters that are not allowed in a `WWW-Authenticate` challenge.
    #[error("invalid {name} {value:?}: must be ASCII without quotes, backslashes or control characters")]
    Text {
        /// Name of the setting: `realm` or `service`.
        name: &'static str,
        /// The rejected value.
        value: String,
    },
}

/// A verifier for the bearer tokens of one issuer.
#[derive(Debug)]
pub struct Tokens {
    realm: String,
    service: String,
    issuer: String,
    keys: KeySet,
}

#[derive(Deserialize)]
struct Claims {
    #[serde(default)]
    access: Option<Vec<Grant>>,
}

#[derive(Deserialize)]
struct Grant {
    r#type: String,
    name: String,
    #[serde(default)]
    actions: Option<Vec<String>>,
}

impl Tokens {
    /// Creates a verifier for tokens that `issuer` issued for `service`.
    ///
    /// `certificates` is a PEM file of trusted certificates or public keys. `realm` is the URL where clients
    /// obtain tokens.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable, contains no key or contains an unsupported key, or if `realm` or
    /// `service` cannot be quoted in a challenge.
    pub fn open(
        realm: impl Into<String>,
        service: impl Into<String>,
        issuer: impl Into<String>,
        certificates: &Path,
    ) -> Result<Tokens, TokenError> {
        let (realm, service) = (quotable("realm", realm.into())?, quotable("service", service.into())?);
        Ok(Tokens { realm, service, issuer: issuer.into(), keys: read_keys(certificates)? })
    }

    /// Builds the challenge for a missing or rejected token (RFC 6750, section 3).
    pub(super) fn challenge(&self, scope: Option<&str>, error: Option<&str>) -> String {
        let mut text = format!("Bearer realm=\"{}\",service=\"{}\"", self.realm, self.service);
        for (name, value) in [("scope", scope), ("error", error)] {
            if let Some(value) = value {
                text.push_str(&format!(",{name}=\"{value}\""));
            }
        }
        text
    }

    /// Checks that `token` is valid and grants the `wanted` access.
    pub(super) fn verify(&self, token: &str, wanted: &RequiredAccess) -> Result<(), TokenRefusal> {
        self.verify_at(token, wanted, SystemTime::now())
    }

    fn verify_at(&self, token: &str, wanted: &RequiredAccess, now: SystemTime) -> Result<(), TokenRefusal> {
        let now = now.duration_since(UNIX_EPOCH).map_or(0.0, |since| since.as_secs_f64());
        let claims = self.claims(token, now).ok_or(TokenRefusal::Invalid)?;
        match grants(&claims, wanted) {
            true => Ok(()),
            false => Err(TokenRefusal::InsufficientScope),
        }
    }

    /// Returns the token's claims if it is valid at the Unix time `now`.
    fn claims(&self, token: &str, now: f64) -> Option<Claims> {
        let token = Some(token).filter(|token| token.len() <= MAX_TOKEN)?;
        let expected = Expected { issuer: &self.issuer, audience: &self.service, now };
        serde_json::from_value(self.keys.verify(token, &expected).ok()?.into()).ok()
    }
}

fn grants(claims: &Claims, wanted: &RequiredAccess) -> bool {
    let given = claims.access.as_deref().unwrap_or_default();
    let allows = |kind: &str, name: &str, action: &str| {
        let fitting = given.iter().filter(|grant| grant.r#type == kind && grant.name == name);
        fitting
            .flat_map(|grant| grant.actions.as_deref().unwrap_or_default())
            .any(|given| given == action || given == "*")
    };
    match wanted {
        RequiredAccess::Base => true,
        RequiredAccess::Catalog => allows("registry", "catalog", "*"),
        RequiredAccess::Repositories(scopes) => scopes
            .iter()
            .all(|scope| scope.actions.iter().all(|action| allows("repository", &scope.repository, action))),
    }
}

fn quotable(name: &'static str, value: String) -> Result<String, TokenError> {
    match value.chars().any(|c| c.is_control() || matches!(c, '"' | '\\') || !c.is_ascii()) {
        true => Err(TokenError::Text { name, value }),
        false => Ok(value),
    }
}

fn read_keys(path: &Path) -> Result<KeySet, TokenError> {
    let failed = |source| TokenError::Pem { path: path.to_owned(), source };
    let kind = || TokenError::Kind(path.to_owned());
    let mut keys = Vec::new();
    for certificate in CertificateDer::pem_file_iter(path).map_err(failed)? {
        let certificate = certificate.map_err(failed)?;
        let (_, parsed) = x509_parser::parse_x509_certificate(&certificate).map_err(|_| kind())?;
        keys.push(PublicKey::from_spki(parsed.tbs_certificate.subject_pki.raw).ok_or_else(kind)?);
    }
    for key in SubjectPublicKeyInfoDer::pem_file_iter(path).map_err(failed)? {
        let key = key.map_err(failed)?;
        keys.push(PublicKey::from_spki(&key).ok_or_else(kind)?);
    }
    if keys.is_empty() { Err(TokenError::Empty(path.to_owned())) } else { Ok(KeySet::new(keys)) }
}

#[cfg(test)]
mod tests {
    use super::super::{PULL, PUSH, Scope};
    use super::*;
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
    use serde_json::json;
    use std::time::Duration;

    struct Issuer {
        key: EcdsaKeyPair,
        dir: tempfile::TempDir,
    }

    impl Issuer {
        fn new() -> Issuer {
            let dir = tempfile::tempdir().expect("folder");
            let signing_key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("key");
            let cert = rcgen::CertificateParams::default().self_signed(&signing_key).expect("certificate");
            std::fs::write(dir.path().join("issuer.crt"), cert.pem()).expect("write");
            let public = signing_key.public_key_pem();
            std::fs::write(dir.path().join("issuer.pub"), public).expect("write");
            let der = signing_key.serialize_der();
            let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &der, &SystemRandom::new());
            Issuer { key: key.expect("key"), dir }
        }

        fn tokens(&self) -> Tokens {
            Tokens::open("https://auth/token", "registry", "issuer", &self.dir.path().join("issuer.crt"))
                .expect("tokens")
        }

        fn sign(&self, header: serde_json::Value, claims: serde_json::Value) -> String {
            let encode = |value: serde_json::Value| URL_SAFE_NO_PAD.encode(value.to_string());
            let signed = format!("{}.{}", encode(header), encode(claims));
            let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes()).expect("sign");
            format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
        }
    }

    fn claims() -> serde_json::Value {
        json!({"iss": "issuer", "aud": "registry", "exp": 2000, "nbf": 1000,
            "access": [{"type": "repository", "name": "team/app", "actions": ["pull"]}]})
    }

    fn repository(name: &str, actions: &'static [&'static str]) -> RequiredAccess {
        RequiredAccess::Repositories(vec![Scope { repository: name.to_owned(), actions }])
    }

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn a_token_allows_what_it_says_while_it_lasts() {
        let issuer = Issuer::new();
        let token = issuer.sign(json!({"alg": "ES256", "typ": "JWT", "kid": "x"}), claims());
        let public = issuer.dir.path().join("issuer.pub");
        let by_key = Tokens::open("https://auth/token", "registry", "issuer", &public).expect("tokens");
        for tokens in [issuer.tokens(), by_key] {
            let verify = |wanted: &RequiredAccess, seconds| tokens.verify_at(&token, wanted, at(seconds));
            assert_eq!(verify(&repository("team/app", PULL), 1500), Ok(()));
            assert_eq!(verify(&RequiredAccess::Base, 1500), Ok(()));
            assert_eq!(verify(&repository("team/app", PUSH), 1500), Err(TokenRefusal::InsufficientScope));
            assert_eq!(verify(&repository("team/other", PULL), 1500), Err(TokenRefusal::InsufficientScope));
            assert_eq!(verify(&RequiredAccess::Catalog, 1500), Err(TokenRefusal::InsufficientScope));
            assert_eq!(verify(&RequiredAccess::Base, 900), Err(TokenRefusal::Invalid));
            assert_eq!(verify(&RequiredAccess::Base, 2061), Err(TokenRefusal::Invalid));
        }
    }

    #[test]
    fn forged_and_foreign_tokens_are_refused() {
        let issuer = Issuer::new();
        let tokens = issuer.tokens();
        let header = || json!({"alg": "ES256"});
        let with = |name: &str, value: serde_json::Value| {
            let mut claims = claims();
            claims[name] = value;
            claims
        };
        let good = issuer.sign(header(), with("aud", json!(["other", "registry"])));
        assert_eq!(tokens.verify_at(&good, &RequiredAccess::Base, at(1500)), Ok(()));
        let body = good.split('.').nth(1).expect("claims").to_owned();
        let none = URL_SAFE_NO_PAD.encode(json!({"alg": "none"}).to_string());
        let (signed, signature) = good.rsplit_once('.').expect("signature");
        let mut flipped = URL_SAFE_NO_PAD.decode(signature).expect("signature");
        flipped[10] ^= 1;
        for token in [
            String::new(),
            "a.b.c".to_owned(),
            format!("{none}.{body}."),
            format!("{signed}.{}", URL_SAFE_NO_PAD.encode(flipped)),
            format!("{signed}.{signature}="),
            issuer.sign(json!({"alg": "HS256"}), claims()),
            issuer.sign(json!({"alg": "RS256"}), claims()),
            issuer.sign(json!({"alg": "ES256", "crit": ["x"]}), claims()),
            issuer.sign(header(), with("iss", json!("other"))),
            issuer.sign(header(), with("aud", json!("other"))),
            issuer.sign(header(), with("exp", json!(null))),
            Issuer::new().sign(header(), claims()),
        ] {
            assert_eq!(
                tokens.verify_at(&token, &RequiredAccess::Base, at(1500)),
                Err(TokenRefusal::Invalid),
                "{token}"
            );
        }
    }

    #[test]
    fn challenges_name_server_service_and_scope() {
        let tokens = Issuer::new().tokens();
        let text = tokens.challenge(Some("repository:a/b:pull"), Some("insufficient_scope"));
        let expected = r#"Bearer realm="https://auth/token",service="registry",scope="repository:a/b:pull",error="insufficient_scope""#;
        assert_eq!(text, expected);
        let dir = tempfile::tempdir().expect("folder");
        let path = dir.path().join("x");
        std::fs::write(&path, "").expect("write");
        assert!(matches!(Tokens::open("r", "s", "i", &path), Err(TokenError::Empty(_))));
        assert!(matches!(Tokens::open("a\"b", "s", "i", &path), Err(TokenError::Text { .. })));
    }
}
