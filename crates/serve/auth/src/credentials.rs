//! Passwords and tokens: how they are made and checked, and how guessing them is slowed down.

use crate::Authorizer;
use crate::{AuditEvent, Source};
use argon2::{Argon2, PasswordHasher, PasswordVerifier};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use gantry_http_server::ApiError;
use gantry_rbac::api::{IssuedToken, TOKEN_PREFIX};
use gantry_rbac::edit::Step;
use gantry_rbac::policy::AuthnError;
use gantry_rbac::record::{Password, RecordType, Token, User};
use gantry_rbac::throttle::Throttle;
use gantry_rbac::{Identity, Policy};
use http::StatusCode;
use parking_lot::{Mutex, MutexGuard};
use ring::hmac;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// How long a session lasts.
pub const SESSION_TTL: Duration = Duration::from_secs(12 * 60 * 60);
/// The length of a password, in bytes.
const PASSWORD_LEN: std::ops::RangeInclusive<usize> = 8..=1024;
/// So many wrong passwords need no wait: from one place, and for one user from all unfamiliar places together.
const FREE_ATTEMPTS: (u32, u32) = (5, 20);
/// How long an unknown token waits. One that was just made is on its way to this node.
const TOKEN_REPLICATION_TIMEOUT: Duration = Duration::from_secs(1);
/// Each hash takes a processor and 19 MiB, so this many run at a time.
static HASH_PERMITS: Semaphore = Semaphore::const_new(2);

/// The wrong passwords and tokens that this node has seen.
pub struct LoginThrottle {
    begun: Instant,
    counts: Mutex<Counts>,
}

struct Counts {
    passwords: Throttle<Source>,
    users: Throttle<String>,
    tokens: Throttle<Source>,
    codes: Throttle<Source>,
    /// From where each user has last logged in. Guesses of others do not make it wait there.
    familiar: HashMap<String, Source>,
}

impl Default for LoginThrottle {
    fn default() -> Self {
        let (passwords, users, tokens) =
            (Throttle::new(FREE_ATTEMPTS.0), Throttle::new(FREE_ATTEMPTS.1), Throttle::new(FREE_ATTEMPTS.1));
        Self {
            begun: Instant::now(),
            counts: Mutex::new(Counts {
                passwords,
                users,
                tokens,
                codes: Throttle::new(FREE_ATTEMPTS.1),
                familiar: HashMap::new(),
            }),
        }
    }
}

impl LoginThrottle {
    fn counts(&self) -> (MutexGuard<'_, Counts>, i64) {
        (self.counts.lock(), self.begun.elapsed().as_secs().cast_signed())
    }

    fn guess_password(&self, place: Source, user: &str) -> Result<(), ApiError> {
        let (mut counts, now) = self.counts();
        let is_familiar = counts.familiar.get(user) == Some(&place);
        let taken = counts.passwords.guess(place, now);
        let taken =
            taken.and_then(|()| if is_familiar { Ok(()) } else { counts.users.guess(user.to_owned(), now) });
        taken.map_err(|wait| {
            ApiError::new(
                StatusCode::TOO_MANY_REQUESTS,
                format!("too many wrong passwords: try again in {wait} seconds"),
            )
        })
    }

    fn was_right(&self, place: Source, user: &str) {
        let (mut counts, _) = self.counts();
        counts.passwords.refund(&place);
        if counts.familiar.insert(user.to_owned(), place) != Some(place) {
            counts.users.refund(&user.to_owned());
        }
    }
}

/// What one guesser has: all processes of an account, or 64 bits of IPv6 addresses.
fn throttle_key(source: Source) -> Source {
    match source {
        Source::Address(address) => Source::Address(match address.to_canonical() {
            IpAddr::V6(six) => Ipv6Addr::from_bits(six.to_bits() >> 64 << 64).into(),
            four => four,
        }),
        Source::Process { uid, .. } => Source::Process { uid, pid: 0 },
        Source::Cluster => source,
    }
}

/// Counts a client that could not say who it is. If there were many from its place, it stays out of the audit log.
pub fn count_unauthenticated(authorizer: &Authorizer, audit_event: &AuditEvent) {
    let (mut counts, now) = authorizer.guesses.counts();
    if counts.tokens.guess(throttle_key(audit_event.source), now).is_err() {
        audit_event.keep_quiet();
    }
}

/// Counts a guess of a user's password, and then looks whether it is right. A guesser who has to wait gets no look.
pub async fn guess(
    authorizer: &Authorizer,
    audit_event: &AuditEvent,
    user: &str,
    is_right: impl Future<Output = Result<bool, ApiError>>,
) -> Result<bool, ApiError> {
    let (place, user) = (throttle_key(audit_event.source), user.chars().take(128).collect::<String>());
    authorizer.guesses.guess_password(place, &user)?;
    let is_right = is_right.await?;
    if is_right {
        authorizer.guesses.was_right(place, &user);
    }
    Ok(is_right)
}

/// The same for the code of a provider. Each look is a request there.
pub async fn guess_code<T>(
    authorizer: &Authorizer,
    audit_event: &AuditEvent,
    look: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    let (guesses, place) = (&authorizer.guesses, throttle_key(audit_event.source));
    let taken = {
        let (mut counts, now) = guesses.counts();
        counts.codes.guess(place, now)
    };
    taken.map_err(|wait| {
        ApiError::new(
            StatusCode::TOO_MANY_REQUESTS,
            format!("too many failed log-ins: try again in {wait} seconds"),
        )
    })?;
    look.await.inspect(|_| guesses.counts().0.codes.refund(&place))
}

/// A key for one purpose that all managers have, and nobody else. It follows from that of the cluster's CA.
pub fn managers_key(authorizer: &Authorizer, purpose: &str) -> Option<hmac::Key> {
    let state = authorizer.node.cluster.known_state()?;
    let ca = Some(&state.cluster()?.secrets.ca_key).filter(|key| !key.is_empty())?;
    let secret = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, ca.as_bytes()), purpose.as_bytes());
    Some(hmac::Key::new(hmac::HMAC_SHA256, secret.as_ref()))
}

/// Bytes that nobody can guess.
pub fn random<const BYTES: usize>() -> Result<[u8; BYTES], ApiError> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes).map_err(|error| ApiError::internal(format!("draw a secret: {error}")))?;
    Ok(bytes)
}

async fn hashing<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    // The turn goes with the work, which a client that leaves does not end.
    let turn = HASH_PERMITS.acquire().await;
    let done = gantry_task::spawn_blocking(move || (work(), drop(turn)).0).await;
    done.map_err(|error| ApiError::internal(format!("hash a password: {error}")))
}

/// The record of a new password: Argon2id with 19 MiB and two passes, as OWASP advises.
pub async fn password(user: &str, password: String) -> Result<Password, ApiError> {
    if !PASSWORD_LEN.contains(&password.len()) || password.starts_with(TOKEN_PREFIX) {
        let (least, most) = PASSWORD_LEN.into_inner();
        return Err(ApiError::bad_request(format!(
            "invalid password: expected {least} to {most} bytes that do not begin with {TOKEN_PREFIX}"
        )));
    }
    let salt = random::<16>()?;
    let hash = move || {
        Argon2::default().hash_password_with_salt(password.as_bytes(), &salt).map(|hash| hash.to_string())
    };
    let hash =
        hashing(hash).await?.map_err(|error| ApiError::internal(format!("hash a password: {error}")))?;
    Ok(Password { name: user.to_owned(), hash })
}

/// Checks a user's password. The step makes an edit fail if the password has changed since.
pub async fn check_password(
    authorizer: &Authorizer,
    audit_event: &AuditEvent,
    user: &str,
    password: &str,
) -> Result<Step, ApiError> {
    let policy = crate::policy(authorizer)?;
    // People type their password where the name belongs.
    let known = policy.get::<User>(user).map_or("", |known| known.name.as_str());
    audit_event.is_of(known, "password");
    if authorizer.node.cluster.known_state().is_none() {
        return Err(ApiError::unauthorized(format!(
            "node {} is no manager, so it knows no passwords: use a token",
            authorizer.node.name
        )));
    }
    let stored = policy.entry::<Password>(user);
    let (hash, given) = (stored.map(|(_, stored)| stored.hash.clone()), password.to_owned());
    let is_right = hashing(move || match hash {
        Some(hash) => Argon2::default().verify_password(given.as_bytes(), hash.as_str()).is_ok(),
        // This takes as long, so the time does not tell who exists.
        None => Argon2::default().hash_password_with_salt(given.as_bytes(), &[0; 16]).is_ok_and(|_| false),
    });
    let is_right = guess(authorizer, audit_event, user, is_right).await?;
    let (entry, _) =
        stored.filter(|_| is_right).ok_or_else(|| ApiError::unauthorized("wrong user or password"))?;
    policy
        .permissions(&Identity::User(user.to_owned()), authorizer.node.cluster.now())
        .map_err(ApiError::unauthorized)?;
    Ok(Step::Rely(Password::key(user), entry.version))
}

/// SHA-256, in Base64 for URLs.
pub fn digest(text: &str) -> String {
    BASE64.encode(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()))
}

/// Stores a new token, together with other steps. `token` needs no id, hash and end.
pub async fn issue(
    authorizer: &Authorizer,
    token: Token,
    lifetime: Duration,
    mut steps: Vec<Step>,
) -> Result<IssuedToken, ApiError> {
    let id: String = random::<6>()?.iter().map(|byte| format!("{byte:02x}")).collect();
    let text = format!("{TOKEN_PREFIX}{id}_{}", BASE64.encode(random::<32>()?));
    let expires_at = authorizer.node.cluster.now().saturating_add(lifetime).unwrap_or_default();
    let record = Token { name: id, expires_at, hash: String::new(), ..token };
    steps.push(Step::Create(Token { hash: digest(&text), ..record.clone() }.into()));
    authorizer.node.cluster.edit_rbac(steps).await?;
    Ok(IssuedToken { record, token: text })
}

/// A session for a user who has just shown who it is.
pub async fn open_session(
    authorizer: &Authorizer,
    audit_event: &AuditEvent,
    user: &str,
    steps: Vec<Step>,
) -> Result<IssuedToken, ApiError> {
    // An administrator must get in to make room on a full disk.
    drop(audit_event.begin());
    let token = Token {
        user: user.to_owned(),
        session: true,
        description: format!("from {}", audit_event.source),
        ..Token::default()
    };
    issue(authorizer, token, SESSION_TTL, steps).await
}

/// Waits a moment for rules of which something is true. They may be on their way from the leader.
pub async fn arrival(authorizer: &Authorizer, holds: impl Fn(&Policy) -> bool) -> Option<Arc<Policy>> {
    let arrived = async {
        let mut policy = authorizer.node.cluster.policy();
        while !policy.as_deref().is_some_and(&holds) {
            policy = authorizer.node.cluster.next_policy(policy.as_ref()).await;
        }
        policy
    };
    tokio::time::timeout(TOKEN_REPLICATION_TIMEOUT, arrived).await.ok().flatten()
}

/// The identity of whoever has the text of a token, and what it is called in the audit log. A wrong one takes a second.
pub async fn bearer(authorizer: &Authorizer, text: &str) -> Result<(Identity, String), ApiError> {
    let id = text.strip_prefix(TOKEN_PREFIX).and_then(|rest| rest.split('_').next()).unwrap_or_default();
    // The time of this comparison tells about a hash, from which nobody finds the text.
    let hash = digest(text);
    let policy =
        arrival(authorizer, |policy| policy.get::<Token>(id).is_some_and(|token| token.hash == hash)).await;
    let Some(token) = policy.as_ref().and_then(|policy| policy.get::<Token>(id)) else {
        return Err(crate::policy(authorizer).err().unwrap_or_else(|| AuthnError::NoToken.into()));
    };
    Ok((Identity::Token(id.to_owned()), format!("{} {id}", if token.session { "session" } else { "token" })))
}
