//! Dashboard authentication. The dashboard does not authorize proxied requests, because the node that
//! receives each request does so.
//!
//! There are two kinds of session:
//!
//! - A cluster user gets a session that is stored in the cluster, as with `gantry login --cluster`.
//! - Root and holders of an API token get a signed session token. If the cluster has no users, every client
//!   gets such a token.
//!
//! A signed token is valid on every manager, because the signing key is derived from the cluster's CA key.
//!
//! The frontend stores the session token and adds it to each request. A cookie is not used, because the
//! browser would also send the cookie to other servers on the same host.

use crate::Dashboard;
use crate::signed_token::{Holder, Purpose, SignedToken, sign, verify};
use crate::{AccessMode, DashboardError, DashboardSettings};
use gantry_auth::{AuditEvent, Principal, credentials, totp};
use gantry_http_server::ApiError;
use gantry_http_server::peer::Client;
use gantry_rbac::Identity;
use gantry_rbac::api::{Login, TOKEN_PREFIX};
use gantry_rbac::edit::Step;
use gantry_rbac::record::{Password, RecordType, Token, User};
use gantry_registry::Users;
use http::{HeaderMap, StatusCode, header};
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use ring::hmac;
use std::collections::HashMap;
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The lifetime of a single-use login link, in seconds.
const LINK_TTL_SECS: i64 = 10 * 60;
/// The interval at which streams check whether their session has expired.
const EXPIRY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The name of the dashboard's WebSocket subprotocol. Browsers cannot set custom headers on a WebSocket
/// request. The frontend therefore lists two subprotocols, this name and the session token.
pub const WEBSOCKET_PROTOCOL: &str = "gantry";

/// Issues and verifies the dashboard's login links and sessions.
pub struct Access {
    own: hmac::Key,
    users: Option<Users>,
    /// The IDs of redeemed login links and revoked sessions. Each entry is kept until its token expires. The
    /// map is persisted in `file`.
    spent: Mutex<HashMap<String, i64>>,
    file: PathBuf,
    /// Notifies streams when a session is revoked.
    ended: watch::Sender<()>,
}

/// The authenticated session of one request.
#[derive(Clone)]
pub struct Session {
    /// The logged-in client.
    pub principal: Principal,
    /// The signed token, or `None` for a session that is stored in the cluster.
    pub signed: Option<SignedToken>,
    /// How the request has arrived.
    pub way: AccessMode,
    /// Canceled when the request's listener closes.
    pub closed: CancellationToken,
}

impl Access {
    /// Loads or creates the node's signing key, and loads the htpasswd file and the revocation list.
    ///
    /// # Errors
    ///
    /// Fails if the key cannot be read or created, or the htpasswd file cannot be loaded.
    pub fn open(data_root: &Path, settings: &DashboardSettings) -> Result<Access, DashboardError> {
        let path = data_root.join("dashboard.key");
        let failed = |operation| {
            let path = path.clone();
            move |source| DashboardError::File { operation, path, source }
        };
        let secret = match std::fs::read(&path) {
            Ok(secret) if secret.len() == 32 => secret,
            Ok(_) => new_key(&path).map_err(failed("failed to create the dashboard key"))?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                new_key(&path).map_err(failed("failed to create the dashboard key"))?
            }
            Err(error) => return Err(failed("failed to read the dashboard key")(error)),
        };
        let file = data_root.join("dashboard.ended");
        let spent = std::fs::read_to_string(&file).unwrap_or_default();
        let spent = spent.lines().filter_map(|line| line.split_once(' '));
        Ok(Access {
            own: hmac::Key::new(hmac::HMAC_SHA256, &secret),
            users: crate::users(settings)?,
            spent: Mutex::new(
                spent.filter_map(|(id, until)| Some((id.to_owned(), until.parse().ok()?))).collect(),
            ),
            file,
            ended: watch::Sender::default(),
        })
    }

    /// Returns the keys used to verify session tokens. The first key is also used to sign new tokens.
    fn keys(&self, dashboard: &Dashboard) -> Vec<hmac::Key> {
        // This string is a key derivation input, so it must be the same on all managers.
        let shared = credentials::managers_key(&dashboard.authorizer, "gantry dashboard");
        // Keep accepting the node's own key, so that sessions survive joining a cluster.
        shared.into_iter().chain([self.own.clone()]).collect()
    }

    /// Creates a single-use token for logging in to this node as `principal`.
    ///
    /// # Errors
    ///
    /// Returns 403 if the principal is a scoped socket, and 500 if no random bytes are available.
    pub fn link(&self, principal: &Principal, client: &Client) -> Result<String, ApiError> {
        let is_root =
            principal.policy.has_users() || matches!(client, Client::Local(process) if process.uid == 0);
        let holder = match &principal.identity {
            Identity::Root if is_root => Holder::Root,
            Identity::Root => Holder::Anybody(String::new()),
            Identity::User(name) => Holder::User(name.clone()),
            Identity::Token(id) => Holder::Token(id.clone()),
            Identity::Socket(_) => return Err(crate::closed_to_sockets()),
        };
        sign(&self.own, Purpose::Link, Timestamp::now().as_second() + LINK_TTL_SECS, &holder)
    }

    /// Redeems a login link for a new session.
    ///
    /// # Errors
    ///
    /// Returns 403 if the link is invalid, used or expired. Also fails if its identity is no longer valid or
    /// the session cannot be stored.
    pub async fn enter_with_link(
        &self,
        dashboard: &Dashboard,
        audit_event: &AuditEvent,
        token: &str,
    ) -> Result<String, ApiError> {
        audit_event.is_of("", "link");
        let link = verify(&self.own, Purpose::Link, token, Timestamp::now().as_second());
        let link = link.filter(|link| self.stands(dashboard, link) && self.spend(&link.id, link.until));
        let Some(link) = link else {
            credentials::count_unauthenticated(&dashboard.authorizer, audit_event);
            return Err(ApiError::forbidden(
                "this login link was already used or has expired. To get a new link, run `gantry \
                 dashboard` again",
            ));
        };
        Principal::new(&dashboard.authorizer, identity(&link.holder), "link", audit_event.clone())?;
        if let Holder::User(name) = &link.holder {
            return Ok(credentials::open_session(&dashboard.authorizer, audit_event, name, Vec::new())
                .await?
                .token);
        }
        if gantry_auth::has_users(&dashboard.authorizer) {
            // Ignore audit failures, so that root can log in to fix a full disk.
            drop(audit_event.begin());
        }
        self.signed_session(dashboard, &link.holder)
    }

    /// Verifies a password and opens a session. If the user has no password stored in the cluster, the
    /// password is checked against the htpasswd file.
    ///
    /// # Errors
    ///
    /// Fails if the credentials are wrong, the user is disabled, the attempt is throttled, password login is
    /// not available on this node, or the session cannot be stored.
    pub async fn enter_with_password(
        &self,
        dashboard: &Dashboard,
        audit_event: &AuditEvent,
        login: &Login,
    ) -> Result<String, ApiError> {
        let (user, password) = (login.user.as_str(), login.password.as_str());
        let policy = gantry_auth::policy(&dashboard.authorizer)?;
        if !policy.has_users() {
            self.check_file(dashboard, audit_event, user, password).await?;
            return self.signed_session(dashboard, &Holder::Anybody(user.to_owned()));
        }
        // Exclude OIDC users, who can choose their own names.
        let of_file = policy.entry::<User>(user).filter(|(_, own)| {
            own.origin.is_none()
                && policy.get::<Password>(user).is_none()
                && self.users.as_ref().is_some_and(|users| users.knows(user))
        });
        let steps = match of_file {
            Some((entry, _)) => {
                audit_event.is_of(user, "htpasswd");
                let checked = self.check_file(dashboard, audit_event, user, password).await;
                // Use the same status as for cluster passwords, to avoid revealing who is in the file.
                checked.map_err(|error| match error.status {
                    StatusCode::FORBIDDEN => ApiError::unauthorized(error.message),
                    _ => error,
                })?;
                policy
                    .permissions(&Identity::User(user.to_owned()), dashboard.cluster.now())
                    .map_err(ApiError::unauthorized)?;
                vec![Step::Rely(User::key(user), entry.version)]
            }
            None => totp::check_login(&dashboard.authorizer, audit_event, login).await?,
        };
        Ok(credentials::open_session(&dashboard.authorizer, audit_event, user, steps).await?.token)
    }

    async fn check_file(
        &self,
        dashboard: &Dashboard,
        audit_event: &AuditEvent,
        user: &str,
        password: &str,
    ) -> Result<(), ApiError> {
        let Some(users) = &self.users else {
            return Err(ApiError::forbidden(
                "password login is not configured for this node's dashboard. To get a login link instead, \
                 run `gantry dashboard`",
            ));
        };
        if credentials::guess(&dashboard.authorizer, audit_event, user, async {
            Ok(users.verify(user, password).await)
        })
        .await?
        {
            return Ok(());
        }
        tracing::warn!(from = %audit_event.source, "dashboard login failed: incorrect username or password");
        Err(ApiError::forbidden("incorrect username or password"))
    }

    fn signed_session(&self, dashboard: &Dashboard, holder: &Holder) -> Result<String, ApiError> {
        let until = Timestamp::now().as_second() + credentials::SESSION_TTL.as_secs().cast_signed();
        sign(&self.keys(dashboard)[0], Purpose::Session, until, holder)
    }

    /// Authenticates a request by its session token.
    ///
    /// # Errors
    ///
    /// Returns 401 if the token is missing, invalid, expired, revoked or not a session token, and 503 if the
    /// policy is unavailable.
    pub async fn allow(
        &self,
        dashboard: &Dashboard,
        audit_event: AuditEvent,
        way: AccessMode,
        request: &http::request::Parts,
    ) -> Result<Session, ApiError> {
        let closed = request.extensions.get().cloned().unwrap_or_default();
        let refused = || ApiError::new(StatusCode::UNAUTHORIZED, "log in first");
        let Some(token) = token(&request.headers) else {
            // Every new page load starts without a session, so do not audit it.
            audit_event.keep_quiet();
            return Err(refused());
        };
        audit_event.is_of("", "dashboard");
        if token.starts_with(TOKEN_PREFIX) {
            let (identity, by) = credentials::bearer(&dashboard.authorizer, token).await?;
            let principal =
                Principal::new(&dashboard.authorizer, identity, &format!("dashboard, {by}"), audit_event)?;
            // Reject API tokens, because logging out would delete a token that other software may depend on.
            let is_session = |id: &str| principal.policy.get::<Token>(id).is_some_and(|token| token.session);
            return match &principal.identity {
                Identity::Token(id) if is_session(id) => Ok(Session { principal, signed: None, way, closed }),
                _ => Err(ApiError::unauthorized(
                    "this token cannot be used because the dashboard accepts only session tokens. To get a \
                     login link, run `gantry dashboard`",
                )),
            };
        }
        let now = Timestamp::now().as_second();
        let signed = self.keys(dashboard).iter().find_map(|key| verify(key, Purpose::Session, token, now));
        let signed = signed.filter(|signed| self.stands(dashboard, signed)).ok_or_else(refused)?;
        let by = match &signed.holder {
            Holder::Token(id) => format!("dashboard, token {id}"),
            _ => "dashboard".to_owned(),
        };
        Ok(Session {
            principal: Principal::new(&dashboard.authorizer, identity(&signed.holder), &by, audit_event)?,
            signed: Some(signed),
            way,
            closed,
        })
    }

    /// Returns whether a signed token is still valid.
    fn stands(&self, dashboard: &Dashboard, signed: &SignedToken) -> bool {
        let is_known =
            |name: &str| name.is_empty() || self.users.as_ref().is_none_or(|users| users.knows(name));
        let is_held = match &signed.holder {
            Holder::Anybody(name) => !gantry_auth::has_users(&dashboard.authorizer) && is_known(name),
            Holder::Root | Holder::Token(_) | Holder::User(_) => true,
        };
        is_held && signed.until > Timestamp::now().as_second() && !self.spent().contains_key(&signed.id)
    }

    /// Revokes a signed session that expires at `until` (Unix seconds), and closes its streams.
    pub fn end(&self, id: &str, until: i64) {
        self.spend(id, until);
        self.ended.send_replace(());
    }

    /// Waits until the session expires or is revoked, or its way to the dashboard is closed.
    pub async fn over(&self, dashboard: &Dashboard, session: &Session) {
        let mut ended = self.ended.subscribe();
        loop {
            let policy = dashboard.cluster.policy();
            let identity = &session.principal.identity;
            let has_rights = *identity == Identity::Root
                || policy
                    .as_ref()
                    .is_some_and(|policy| policy.permissions(identity, dashboard.cluster.now()).is_ok());
            let is_shut_out = session.closed.is_cancelled()
                || session.way == AccessMode::Hostname
                    && !crate::hostname::is_allowed(dashboard, session.principal.audit_event.source);
            if is_shut_out
                || !has_rights
                || session.signed.as_ref().is_some_and(|signed| !self.stands(dashboard, signed))
            {
                return;
            }
            tokio::select! {
                _ = dashboard.cluster.next_policy(policy.as_ref()) => {}
                _ = ended.changed() => {}
                () = tokio::time::sleep(EXPIRY_POLL_INTERVAL) => {}
            }
        }
    }

    /// Adds a link or session to the revocation list. Returns `false` if it was already listed.
    fn spend(&self, id: &str, until: i64) -> bool {
        let mut spent = self.spent();
        let now = Timestamp::now().as_second();
        spent.retain(|_, until| *until > now);
        let is_new = spent.insert(id.to_owned(), until).is_none();
        let lines: String = spent.iter().map(|(id, until)| format!("{id} {until}\n")).collect();
        if let Err(error) = gantry_linux::file::replace(&self.file, lines.as_bytes()) {
            tracing::warn!(%error, "failed to save the list of revoked dashboard sessions; will retry the next time a session is revoked");
        }
        is_new
    }

    fn spent(&self) -> MutexGuard<'_, HashMap<String, i64>> {
        self.spent.lock()
    }
}

fn identity(holder: &Holder) -> Identity {
    match holder {
        Holder::Root | Holder::Anybody(_) => Identity::Root,
        Holder::Token(id) => Identity::Token(id.clone()),
        Holder::User(name) => Identity::User(name.clone()),
    }
}

/// Extracts the session token from the `Authorization` header or the WebSocket subprotocols.
fn token(headers: &HeaderMap) -> Option<&str> {
    let text = |name| headers.get(name).and_then(|value: &http::HeaderValue| value.to_str().ok());
    let bearer = text(header::AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer "));
    let protocols = || {
        text(header::SEC_WEBSOCKET_PROTOCOL)?
            .split(',')
            .map(str::trim)
            .find(|word| *word != WEBSOCKET_PROTOCOL)
    };
    bearer.or_else(protocols)
}

fn new_key(path: &Path) -> std::io::Result<Vec<u8>> {
    use std::io::Write;
    let mut secret = vec![0; 32];
    getrandom::fill(&mut secret).map_err(std::io::Error::other)?;
    let mut file =
        std::fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(&secret)?;
    Ok(secret)
}

/// Rejects cross-site requests, including DNS rebinding attacks on a loopback listener.
pub fn same_site(way: AccessMode, headers: &HeaderMap) -> Result<(), ApiError> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let refused = || ApiError::forbidden("cross-site requests are not allowed");
    let host = text(header::HOST).unwrap_or_default();
    if way == AccessMode::Loopback && !is_loopback(host) {
        return Err(refused());
    }
    if text(header::HeaderName::from_static("sec-fetch-site"))
        .is_some_and(|site| !matches!(site, "same-origin" | "none"))
    {
        return Err(refused());
    }
    match text(header::ORIGIN) {
        Some(origin) if origin.split_once("://").is_none_or(|(_, site)| site != host) => Err(refused()),
        _ => Ok(()),
    }
}

/// Returns whether `HOST[:PORT]` is `localhost` or a loopback address.
pub fn is_loopback(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => host.split(':').next(),
    };
    let name = name.unwrap_or_default();
    name == "localhost" || name.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_sites_are_refused() {
        let check = |way, pairs: &[(&'static str, &'static str)]| {
            let mut headers = HeaderMap::new();
            for (name, value) in pairs {
                headers.insert(*name, value.parse().unwrap());
            }
            same_site(way, &headers).is_ok()
        };
        let host = ("host", "localhost:9321");
        assert!(check(AccessMode::Loopback, &[host]));
        assert!(check(AccessMode::Loopback, &[("host", "[::1]:9321"), ("origin", "http://[::1]:9321")]));
        assert!(check(
            AccessMode::Loopback,
            &[host, ("origin", "http://localhost:9321"), ("sec-fetch-site", "same-origin")]
        ));
        assert!(!check(AccessMode::Loopback, &[host, ("origin", "http://localhost:80")]));
        assert!(!check(AccessMode::Loopback, &[host, ("origin", "null")]));
        assert!(!check(AccessMode::Loopback, &[host, ("sec-fetch-site", "cross-site")]));
        assert!(!check(
            AccessMode::Loopback,
            &[("host", "evil.example:9321"), ("origin", "http://evil.example:9321")]
        ));
        assert!(check(AccessMode::Address, &[("host", "node1:9321"), ("origin", "https://node1:9321")]));
    }
}
