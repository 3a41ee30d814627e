//! `POST /webhooks/NAME`: authenticates a webhook, and has the leader check the repository.

use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::StreamExt;
use gantry_auth::Authorizer;
use gantry_http_server::{ApiError, Reply, stream};
use gantry_resources::git_repository::GitRepository;
use gantry_worker::secrets;
use http::{HeaderMap, StatusCode};
use ring::hmac;
use std::time::Duration;

/// GitHub's limit for a payload, in bytes.
const MAX_PAYLOAD: usize = 25 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// Verifies a request without buffering its body.
struct Verifier {
    mac: hmac::Context,
    proof: Proof,
}

enum Proof {
    /// The HMAC-SHA256 of the body in hexadecimal, from GitHub or Gitea.
    Hex(String),
    /// The `v1,BASE64` signatures of Standard Webhooks, from a GitLab signing token.
    Standard(String),
    /// GitLab's secret token, which has been compared already and does not depend on the body.
    Token,
}

impl Verifier {
    /// Returns `None` if the request is not signed in a known way.
    fn new(secret: &str, headers: &HeaderMap) -> Option<Self> {
        let header = |name| headers.get(name)?.to_str().ok();
        let mac = |key: &[u8]| hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
        let github = header("x-hub-signature-256").and_then(|value| value.strip_prefix("sha256="));
        if let Some(hex) = github.or(header("x-gitea-signature")) {
            return Some(Self { mac: mac(secret.as_bytes()), proof: Proof::Hex(hex.to_owned()) });
        }
        // A webhook may have both kinds of token, and the secret may be either.
        if header("x-gitlab-token").is_some_and(|token| is_equal(secret, token)) {
            return Some(Self { mac: mac(b""), proof: Proof::Token });
        }
        // The timestamp is not checked, because a replay has no effect.
        let key = STANDARD.decode(secret.strip_prefix("whsec_")?).ok().filter(|key| !key.is_empty())?;
        let mut mac = mac(&key);
        mac.update(format!("{}.{}.", header("webhook-id")?, header("webhook-timestamp")?).as_bytes());
        Some(Self { mac, proof: Proof::Standard(header("webhook-signature")?.to_owned()) })
    }

    fn verify(self) -> bool {
        let tag = self.mac.sign();
        match self.proof {
            Proof::Hex(given) => {
                is_equal(&tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect::<String>(), &given)
            }
            Proof::Standard(given) => {
                let expected = format!("v1,{}", STANDARD.encode(tag));
                given.split(' ').any(|one| is_equal(&expected, one))
            }
            Proof::Token => true,
        }
    }
}

/// Compares in a time that does not depend on the common prefix.
fn is_equal(expected: &str, given: &str) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, b"");
    hmac::verify(&key, given.as_bytes(), hmac::sign(&key, expected.as_bytes()).as_ref()).is_ok()
}

/// Responds with 202 once the webhook for the repository `name` is stored.
///
/// # Errors
///
/// Returns 401 for an unknown repository as for a bad signature, and 503 on a worker or without a leader.
pub async fn receive(authorizer: &Authorizer, name: String, headers: HeaderMap, body: Body) -> Reply {
    let refused = || ApiError::unauthorized("unknown repository or invalid webhook signature");
    // The local copy suffices, and anonymous clients then cause no requests to the leader.
    let state = authorizer.node.cluster.known_state();
    let state = state.ok_or_else(|| ApiError::unavailable("send webhooks to a manager"))?;
    let repository = state.resources().get::<GitRepository>(&name).ok_or_else(refused)?;
    let principal = super::sync::principal(authorizer, &name, repository.spec).map_err(|_| refused())?;
    let secret = secrets::text(&state, &principal, &repository.spec.webhook_secret).ok().flatten();
    let mut verifier = secret.and_then(|secret| Verifier::new(&secret, &headers)).ok_or_else(refused)?;
    let read = async {
        let (mut chunks, mut size) = (body.into_data_stream(), 0);
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.ok()?;
            size = Some(size + chunk.len()).filter(|size| *size <= MAX_PAYLOAD)?;
            verifier.mac.update(&chunk);
        }
        Some(())
    };
    let is_complete = tokio::time::timeout(BODY_TIMEOUT, read).await.ok().flatten().is_some();
    if !is_complete || !verifier.verify() {
        return Err(refused());
    }
    let counted = authorizer.node.cluster.update_status::<GitRepository>(&name, |_, status| {
        status.webhooks += 1;
        true
    });
    counted.await?;
    stream::empty(StatusCode::ACCEPTED)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_valid(secret: &str, headers: &[(&str, &str)], body: &str) -> bool {
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        Verifier::new(secret, &headers.collect()).is_some_and(|mut verifier| {
            verifier.mac.update(body.as_bytes());
            verifier.verify()
        })
    }

    #[test]
    fn webhook_signatures_match_the_published_examples() {
        let hex = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
        let (secret, github) = ("It's a Secret to Everybody", format!("sha256={hex}"));
        let standard = [
            ("webhook-id", "msg_p5jXN8AQM9LWM0D4loKWxJek"),
            ("webhook-timestamp", "1614265330"),
            ("webhook-signature", "v1,old v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="),
        ];
        for (secret, headers, body) in [
            (secret, &[("x-hub-signature-256", github.as_str())][..], "Hello, World!"),
            (secret, &[("x-gitea-signature", hex)], "Hello, World!"),
            ("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", &standard, r#"{"test": 2432232314}"#),
        ] {
            assert!(is_valid(secret, headers, body), "{headers:?}");
            assert!(
                !is_valid(secret, headers, "{}") && !is_valid("whsec_AAAA", headers, body),
                "{headers:?}"
            );
            assert!(!is_valid(secret, &headers[1..], body), "{headers:?}");
        }
        let both = [&standard[..], &[("x-gitlab-token", "another")]].concat();
        assert!(is_valid("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", &both, r#"{"test": 2432232314}"#));
        assert!(is_valid("ab", &[("x-gitlab-token", "ab")], "{}"));
        assert!(!is_valid("ab", &[("x-gitlab-token", "a")], "{}"));
    }
}
