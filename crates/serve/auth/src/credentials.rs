//! Creation, verification and brute-force throttling of passwords and tokens.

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
/// The allowed password length in bytes.
const PASSWORD_LEN: std::ops::RangeInclusive<usize> = 8..=1024;
/// The number of failed logins allowed before backoff starts. The first limit applies to each source address,
/// and the second applies to each user. If an attempt comes from the source of the user's last successful
/// login, the attempt does not count toward the user's limit.
const FREE_ATTEMPTS: (u32, u32) = (5, 20);
/// How long to wait before rejecting an unknown token. A newly created token may not have been replicated to
/// this node yet.
const TOKEN_REPLICATION_TIMEOUT: Duration = Duration::from_secs(1);
/// Limits concurrent password hashing, because each hash uses a CPU and 19 MiB of memory.
static HASH_PERMITS: Semaphore = Semaphore::const_new(2);

/// Counters of failed authentication attempts on this node.
pub struct LoginThrottle {
    begun: Instant,
    counts: Mutex<Counts>,
}

struct Counts {
    passwords: Throttle<Source>,
    users: Throttle<String>,
    tokens: Throttle<Source>,
    codes: Throttle<Source>,
    /// The source of each user's last successful login. That source is exempt from the per-user limit, so
    /// attackers cannot lock the user out.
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
        taken.map_err(throttled)
    }

    fn was_right(&self, place: Source, user: &str) {
        let (mut counts, _) = self.counts();
        counts.passwords.refund(&place);
        if counts.familiar.insert(user.to_owned(), place) != Some(place) {
            counts.users.refund(&user.to_owned());
        }
    }
}

fn throttled(seconds: i64) -> ApiError {
    ApiError::new(
        StatusCode::TOO_MANY_REQUESTS,
        format!("too many failed login attempts: try again in {seconds}s"),
    )
}

/// Maps a source to its rate limit bucket: one per local UID, IPv4 address or IPv6 /64.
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

/// Counts a failed authentication against the request's source. If that source has exceeded its rate limit,
/// the failure is omitted from the audit log.
pub fn count_unauthenticated(authorizer: &Authorizer, audit_event: &AuditEvent) {
    let (mut counts, now) = authorizer.guesses.counts();
    if counts.tokens.guess(throttle_key(audit_event.source), now).is_err() {
        audit_event.keep_quiet();
    }
}

/// Runs the password check `is_right` under the login rate limit. If the attempt is throttled, the password
/// is not checked.
///
/// # Errors
///
/// Returns 429 if the source or user is throttled, or the error from `is_right`.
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

/// Runs `look`, which redeems an OIDC authorization code, under the login rate limit. The limit applies
/// because each attempt sends a request to the provider.
///
/// # Errors
///
/// Returns 429 if the source is throttled, or the error from `look`.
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
    taken.map_err(throttled)?;
    look.await.inspect(|_| guesses.counts().0.codes.refund(&place))
}

/// Derives a key for `purpose` from the cluster's CA key, so that all managers derive the same key. Returns
/// `None` if this node is not a manager.
pub fn managers_key(authorizer: &Authorizer, purpose: &str) -> Option<hmac::Key> {
    let state = authorizer.node.cluster.known_state()?;
    let ca = Some(&state.cluster()?.secrets.ca_key).filter(|key| !key.is_empty())?;
    let secret = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, ca.as_bytes()), purpose.as_bytes());
    Some(hmac::Key::new(hmac::HMAC_SHA256, secret.as_ref()))
}

/// Returns cryptographically secure random bytes.
///
/// # Errors
///
/// Returns 500 if the system's random number generator fails.
pub fn random<const BYTES: usize>() -> Result<[u8; BYTES], ApiError> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes)
        .map_err(|error| ApiError::internal(format!("failed to generate a secret: {error}")))?;
    Ok(bytes)
}

async fn hashing<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    // Move the permit into the blocking task, which keeps running if the client disconnects.
    let turn = HASH_PERMITS.acquire().await;
    let done = gantry_task::spawn_blocking(move || (work(), drop(turn)).0).await;
    done.map_err(|error| ApiError::internal(format!("failed to hash the password: {error}")))
}

/// Hashes a new password with Argon2id, using 19 MiB and two passes as OWASP recommends.
///
/// # Errors
///
/// Returns 400 if the password is not 8 to 1024 bytes long or starts with the token prefix, and 500 if
/// hashing fails.
pub async fn password(user: &str, password: String) -> Result<Password, ApiError> {
    if !PASSWORD_LEN.contains(&password.len()) || password.starts_with(TOKEN_PREFIX) {
        let (least, most) = PASSWORD_LEN.into_inner();
        return Err(ApiError::bad_request(format!(
            "invalid password: must be {least} to {most} bytes long and must not start with {TOKEN_PREFIX}"
        )));
    }
    let salt = random::<16>()?;
    let hash = move || {
        Argon2::default().hash_password_with_salt(password.as_bytes(), &salt).map(|hash| hash.to_string())
    };
    let hash = hashing(hash)
        .await?
        .map_err(|error| ApiError::internal(format!("failed to hash the password: {error}")))?;
    Ok(Password { name: user.to_owned(), hash })
}

/// Verifies a user's password, but not their second factor. Returns a precondition to include in a later RBAC
/// edit, so that the edit fails if the password has changed in the meantime.
///
/// # Errors
///
/// Returns 401 if the credentials are wrong, the user is disabled or this node is not a manager, 429 if the
/// attempt is throttled, and 503 if the policy is unavailable.
pub async fn check_password(
    authorizer: &Authorizer,
    audit_event: &AuditEvent,
    user: &str,
    password: &str,
) -> Result<Step, ApiError> {
    let policy = crate::policy(authorizer)?;
    // Log only known user names, because users sometimes type their password into the name field.
    let known = policy.get::<User>(user).map_or("", |known| known.name.as_str());
    audit_event.is_of(known, "password");
    if authorizer.node.cluster.known_state().is_none() {
        return Err(ApiError::unauthorized(format!(
            "node {} is not a manager and cannot verify passwords. To authenticate on this node, use a token",
            authorizer.node.name
        )));
    }
    let stored = policy.entry::<Password>(user);
    let (hash, given) = (stored.map(|(_, stored)| stored.hash.clone()), password.to_owned());
    let is_right = hashing(move || match hash {
        Some(hash) => Argon2::default().verify_password(given.as_bytes(), hash.as_str()).is_ok(),
        // Hash anyway, so that response times do not reveal which users exist.
        None => Argon2::default().hash_password_with_salt(given.as_bytes(), &[0; 16]).is_ok_and(|_| false),
    });
    let is_right = guess(authorizer, audit_event, user, is_right).await?;
    let (entry, _) = stored
        .filter(|_| is_right)
        .ok_or_else(|| ApiError::unauthorized("incorrect username or password"))?;
    policy
        .permissions(&Identity::User(user.to_owned()), authorizer.node.cluster.now())
        .map_err(ApiError::unauthorized)?;
    Ok(Step::Rely(Password::key(user), entry.version))
}

/// Returns the SHA-256 digest of `text` in URL-safe base64.
pub fn digest(text: &str) -> String {
    BASE64.encode(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()))
}

/// Returns a new ID, and a secret of the form `ID_SECRET`.
///
/// # Errors
///
/// Returns 500 if no random bytes are available.
pub fn id_and_secret() -> Result<(String, String), ApiError> {
    let id = data_encoding::HEXLOWER.encode(&random::<6>()?);
    let secret = format!("{id}_{}", BASE64.encode(random::<32>()?));
    Ok((id, secret))
}

/// Generates a token and stores it in the same RBAC edit as `steps`. The ID, hash and expiry in `token` are
/// overwritten.
///
/// # Errors
///
/// Fails if no random bytes are available, or if the leader is unreachable or rejects the edit.
pub async fn issue(
    authorizer: &Authorizer,
    token: Token,
    lifetime: Duration,
    mut steps: Vec<Step>,
) -> Result<IssuedToken, ApiError> {
    let (id, secret) = id_and_secret()?;
    let text = format!("{TOKEN_PREFIX}{secret}");
    let expires_at = authorizer.node.cluster.now().saturating_add(lifetime).unwrap_or_default();
    let record = Token { name: id, expires_at, hash: String::new(), ..token };
    steps.push(Step::Create(Token { hash: digest(&text), ..record.clone() }.into()));
    authorizer.node.cluster.edit_rbac(steps).await?;
    Ok(IssuedToken { record, token: text })
}

/// Issues a session token for a user who has just authenticated.
///
/// # Errors
///
/// Fails if the token cannot be issued, for example because a precondition in `steps` no longer holds.
pub async fn open_session(
    authorizer: &Authorizer,
    audit_event: &AuditEvent,
    user: &str,
    steps: Vec<Step>,
) -> Result<IssuedToken, ApiError> {
    // Ignore audit failures, so that an administrator can log in to fix a full disk.
    drop(audit_event.begin());
    let token = Token {
        user: user.to_owned(),
        session: true,
        description: format!("from {}", audit_event.source),
        ..Token::default()
    };
    issue(authorizer, token, SESSION_TTL, steps).await
}

/// Waits up to one second until the policy replicated from the leader satisfies `holds`. Returns that policy,
/// or `None` on timeout.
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

/// Authenticates a bearer token, and returns its identity and its name for the audit log.
///
/// # Errors
///
/// After a one-second wait, returns 401 if the token is unknown, or 503 if the policy is unavailable.
pub async fn bearer(authorizer: &Authorizer, text: &str) -> Result<(Identity, String), ApiError> {
    let id = text.strip_prefix(TOKEN_PREFIX).and_then(|rest| rest.split('_').next()).unwrap_or_default();
    // The comparison need not be constant-time, because timing could only leak the hash, not the token.
    let hash = digest(text);
    let policy =
        arrival(authorizer, |policy| policy.get::<Token>(id).is_some_and(|token| token.hash == hash)).await;
    let Some(token) = policy.as_ref().and_then(|policy| policy.get::<Token>(id)) else {
        return Err(crate::policy(authorizer).err().unwrap_or_else(|| AuthnError::NoToken.into()));
    };
    Ok((Identity::Token(id.to_owned()), format!("{} {id}", if token.session { "session" } else { "token" })))
}
