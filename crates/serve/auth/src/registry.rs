//! Access control for the daemon's registry, based on cluster users and their repository permissions.

use crate::Authorizer;
use crate::{AuditEvent, Principal, Source, credentials};
use futures_util::future::BoxFuture;
use gantry_http_server::ApiError;
use gantry_rbac::api::TOKEN_PREFIX;
use gantry_rbac::record::Password;
use gantry_rbac::{Identity, Kind, Operation, Verb};
use gantry_registry::access::authorizer::{self, AccessAction, AccessRequest, Client};
use gantry_registry::problem::Problem;
use http::StatusCode;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a registry request waits for the daemon to finish starting.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum number of cached password verifications.
const PASSWORD_CACHE_SIZE: usize = 10_000;

/// A cache of verified passwords, keyed by user and source. Each value is a single digest computed from both
/// the password and its stored hash.
type PasswordCache = HashMap<(String, Source), String>;

/// Authorizes requests to the registry, which starts serving before the rest of the daemon is ready.
pub struct RegistryAuthorizer {
    had_users: bool,
    authorizer: watch::Sender<Option<Arc<Authorizer>>>,
    /// A cache of passwords that have already been verified. Registry clients send the password with every
    /// request, and the password hash is deliberately too slow to compute each time.
    proven: Mutex<PasswordCache>,
    /// A lock that allows only one password check at a time. A push uploads several layers concurrently.
    /// Without the lock, each upload would count as a separate login attempt.
    turn: tokio::sync::Mutex<()>,
}

impl fmt::Debug for RegistryAuthorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RegistryAuthorizer")
    }
}

impl RegistryAuthorizer {
    /// Creates the authorizer. It cannot authenticate users until [`Self::serve`] is called, so it reads the
    /// marker file in `data_root` to determine whether authentication is required.
    pub fn new(data_root: &Path) -> Self {
        Self {
            had_users: crate::has_had_users(data_root),
            authorizer: watch::Sender::new(None),
            proven: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// Attaches the daemon's authorizer once it is ready, which unblocks waiting requests.
    pub fn serve(&self, authorizer: Arc<Authorizer>) {
        self.authorizer.send_replace(Some(authorizer));
    }

    async fn authorizer(&self) -> Result<Arc<Authorizer>, Problem> {
        let mut authorizer = self.authorizer.subscribe();
        let open = tokio::time::timeout(STARTUP_TIMEOUT, authorizer.wait_for(Option::is_some)).await;
        let open = open.ok().and_then(|open| open.ok()?.clone());
        open.ok_or_else(|| {
            Problem::Waiting("the registry cannot authenticate users until the daemon has started".to_owned())
        })
    }

    async fn decide(&self, knock: AccessRequest<'_>) -> Result<AdmittedRequest, Problem> {
        let authorizer = self.authorizer().await?;
        let audit_event = AuditEvent::new(&authorizer.audit, Source::Address(knock.peer), &knock.request);
        let act = operation(knock.action);
        match act {
            Some(act) => audit_event.is_about(act.verb.as_str(), act.kind.as_str(), act.name),
            None if knock.action == AccessAction::LogIn => audit_event.is_about("login", "registry", ""),
            None => audit_event.is_about(Verb::Read.as_str(), Kind::Repository.as_str(), ""),
        }
        let principal = match self.identify(&authorizer, &audit_event, knock.client, knock.action).await {
            Ok(principal) => principal,
            Err(problem) => {
                audit_event.end(problem.status());
                return Err(problem);
            }
        };
        if let (Some(principal), Some(act)) = (&principal, act)
            && let Err(refusal) = principal.require(&act)
        {
            audit_event.end(refusal.status);
            return Err(problem(refusal));
        }
        if matches!(knock.action, AccessAction::LogIn | AccessAction::Push(_) | AccessAction::Delete(_)) {
            let may_go_on =
                principal.as_ref().is_none_or(Principal::is_unlimited) || knock.action == AccessAction::LogIn;
            audit_event.begin().or_else(|error| if may_go_on { Ok(()) } else { Err(problem(error)) })?;
        }
        Ok(AdmittedRequest { audit_event, principal })
    }

    /// Authenticates a client. Returns `None` if the registry's own access settings admitted the client.
    async fn identify(
        &self,
        authorizer: &Authorizer,
        audit_event: &AuditEvent,
        client: Client,
        deed: AccessAction<'_>,
    ) -> Result<Option<Principal>, Problem> {
        let known = match client {
            Client::Own { user, by, refusal } => {
                audit_event.is_of(&user, by);
                refusal.map_or(Ok(None), Err)
            }
            Client::Anonymous => {
                let refusal = problem(ApiError::unauthorized(
                    "authentication is required because this registry's cluster has users. Log in with \
                     `docker login`. To allow pulls without a login, start the daemon with \
                     --registry-anonymous-pull",
                ));
                // Every client starts with an anonymous request to get the authentication challenge.
                if deed == AccessAction::LogIn {
                    audit_event.keep_quiet();
                    return Err(refusal);
                }
                Err(refusal)
            }
            // Audit every wrong password. The login throttle bounds their number.
            Client::Password { user, password } if !password.starts_with(TOKEN_PREFIX) => {
                return self
                    .log_in(authorizer, audit_event, user, &password)
                    .await
                    .map(Some)
                    .map_err(problem);
            }
            Client::Password { user, password } => {
                self.log_in(authorizer, audit_event, user, &password).await.map(Some).map_err(problem)
            }
        };
        known.inspect_err(|_| credentials::count_unauthenticated(authorizer, audit_event))
    }

    async fn log_in(
        &self,
        authorizer: &Authorizer,
        audit_event: &AuditEvent,
        user: String,
        password: &str,
    ) -> Result<Principal, ApiError> {
        if password.starts_with(TOKEN_PREFIX) {
            audit_event.is_of("", "token");
            let (identity, by) = credentials::bearer(authorizer, password).await?;
            return Principal::new(authorizer, identity, &by, audit_event.clone());
        }
        let key = (user, audit_event.source);
        if !self.is_proven(&key, mark(authorizer, &key.0, password)?) {
            let _turn = self.turn.lock().await;
            let mark = mark(authorizer, &key.0, password)?;
            if !self.is_proven(&key, mark.clone()) {
                credentials::check_password(authorizer, audit_event, &key.0, password).await?;
                let mut proven = self.proven();
                if proven.len() >= PASSWORD_CACHE_SIZE {
                    proven.clear();
                }
                proven.extend(mark.map(|mark| (key.clone(), mark)));
            }
        }
        if crate::policy(authorizer)?.get::<gantry_rbac::record::Totp>(&key.0).is_some() {
            return Err(ApiError::unauthorized(
                "this user needs a one-time code, which a registry login cannot send. Use a token as the password",
            ));
        }
        Principal::new(authorizer, Identity::User(key.0), "password", audit_event.clone())
    }

    /// Returns whether the password matches the cached entry. If the password does not match, removes the
    /// entry. Cache lookups are not rate limited, so an attacker could otherwise test any number of passwords
    /// against the cache.
    fn is_proven(&self, key: &(String, Source), mark: Option<String>) -> bool {
        let mut proven = self.proven();
        let is_same = mark.is_some() && proven.get(key) == mark.as_ref();
        if !is_same {
            proven.remove(key);
        }
        is_same
    }

    fn proven(&self) -> MutexGuard<'_, PasswordCache> {
        self.proven.lock()
    }
}

/// Returns the cache digest for a password. The digest also covers the stored hash, so a password change
/// invalidates the cache entry.
fn mark(authorizer: &Authorizer, user: &str, password: &str) -> Result<Option<String>, ApiError> {
    let policy = crate::policy(authorizer)?;
    Ok(policy.get::<Password>(user).map(|stored| credentials::digest(&format!("{} {password}", stored.hash))))
}

fn operation(deed: AccessAction<'_>) -> Option<Operation<'_>> {
    let (verb, name) = match deed {
        AccessAction::LogIn | AccessAction::List => return None,
        AccessAction::Pull(name) => (Verb::Read, name),
        AccessAction::Upload(name) | AccessAction::Push(name) => (Verb::Create, name),
        AccessAction::Delete(name) => (Verb::Delete, name),
    };
    Some(Operation::named(verb, Kind::Repository, name))
}

fn problem(error: ApiError) -> Problem {
    match error.status {
        StatusCode::UNAUTHORIZED => Problem::Stranger(error.message),
        StatusCode::FORBIDDEN => Problem::Denied(error.message),
        StatusCode::TOO_MANY_REQUESTS => Problem::TooMany(error.message),
        _ => Problem::Waiting(error.message),
    }
}

impl authorizer::ExternalAuthorizer for RegistryAuthorizer {
    fn has_users(&self) -> bool {
        self.authorizer.borrow().as_deref().map_or(self.had_users, crate::has_users)
    }

    fn admit<'a>(
        &'a self,
        knock: AccessRequest<'a>,
    ) -> BoxFuture<'a, Result<Box<dyn authorizer::Authorization>, Problem>> {
        Box::pin(async move { Ok(Box::new(self.decide(knock).await?) as Box<dyn authorizer::Authorization>) })
    }
}

struct AdmittedRequest {
    audit_event: AuditEvent,
    principal: Option<Principal>,
}

impl authorizer::Authorization for AdmittedRequest {
    fn sees(&self, repository: &str) -> bool {
        self.principal.as_ref().is_none_or(|principal| {
            principal.may(&Operation::named(Verb::Read, Kind::Repository, repository))
        })
    }

    fn end(&self, status: StatusCode) {
        self.audit_event.end(status);
    }
}
