//! Middleware that authenticates the client and then authorizes it for the matched endpoint.

use crate::Authorizer;
use crate::endpoints::{self, Requirement};
use crate::resource::{PinnedId, Resource};
use crate::{AuditEvent, Principal, admission, credentials};
use axum::body::HttpBody;
use axum::extract::{FromRequestParts, MatchedPath, RawPathParams, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use gantry_endpoints::permission::ResourceParam;
use gantry_http_server::abortable::AbortHandle;
use gantry_http_server::hijack::RawSlot;
use gantry_http_server::peer::{Client, PeerProcess};
use gantry_http_server::{ApiError, Reply, RequestContext};
use gantry_rbac::api::TOKEN_PREFIX;
use gantry_rbac::{Identity, Kind, Operation, Verb};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, header};
use std::sync::Arc;

/// Authenticates a request, attaches its [`AuditEvent`] and [`Principal`], and audits the outcome. Runs
/// first, for every request.
pub async fn identify(
    State(authorizer): State<Arc<Authorizer>>,
    mut request: Request,
    next: Next,
) -> Response {
    let client = request.extensions().get().cloned().unwrap_or(Client::Cluster);
    let audit_event = AuditEvent::new(
        &authorizer.audit,
        client.source(),
        &format!("{} {}", request.method(), request.uri().path()),
    );
    request.extensions_mut().insert(audit_event.clone());
    let is_public = endpoints::is_public(request.uri().path());
    // Ignore tokens on public endpoints, so that an expired one cannot prevent a login.
    let token = token(request.headers()).filter(|_| !is_public);
    let principal = match authenticate(&authorizer, &client, token, &audit_event).await {
        Ok(principal) => principal,
        Err(_) if is_public && !matches!(client, Client::Scoped(..)) => {
            let response = next.run(request).await;
            audit_event.end(response.status());
            return response;
        }
        Err(error) => {
            credentials::count_unauthenticated(&authorizer, &audit_event);
            audit_event.end(error.status);
            return error.into_response();
        }
    };
    let (abort_handle, is_raw) =
        (request.extensions().get::<AbortHandle>().cloned(), request.extensions().get::<RawSlot>().is_some());
    if let Some(Err(error)) = abort_handle.as_ref().map(|it| authorizer.connections.admit(it, &principal)) {
        let error = ApiError::new(StatusCode::TOO_MANY_REQUESTS, error.to_string());
        return ([(header::CONNECTION, "close")], error).into_response();
    }
    request.extensions_mut().insert(principal.clone());
    let response = next.run(request).await;
    if principal.policy.entries().is_empty() {
        audit_event.keep_quiet();
    }
    audit_event.end(response.status());
    let is_root_for_now = matches!(client, Client::Tls(..) | Client::Local(PeerProcess { uid: 1.., .. }));
    let goes_on = is_raw
        || response.status() == StatusCode::SWITCHING_PROTOCOLS
        || response.body().size_hint().exact().is_none();
    if let Some(abort_handle) =
        abort_handle.filter(|_| goes_on && (principal.identity != Identity::Root || is_root_for_now))
    {
        authorizer.streams.watch(&abort_handle, &principal);
    }
    response
}

/// Extracts a Gantry bearer token. Other `Authorization` values are meant for a proxy or plugin and are
/// ignored.
fn token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    Some(token.trim())
        .filter(|token| scheme.eq_ignore_ascii_case("bearer") && token.starts_with(TOKEN_PREFIX))
}

async fn authenticate(
    authorizer: &Authorizer,
    client: &Client,
    token: Option<&str>,
    audit_event: &AuditEvent,
) -> Result<Principal, ApiError> {
    let principal = |identity, by: &str| Principal::new(authorizer, identity, by, audit_event.clone());
    match (client, token) {
        (Client::Cluster, _) => principal(Identity::Root, "cluster"),
        // Scoped sockets ignore tokens, so a stolen token is useless inside a container.
        (Client::Scoped(name, _), _) => principal(Identity::Socket(name.to_string()), "socket"),
        (Client::Forwarded(it), _) => {
            audit_event.is_through(&it.node);
            if it.identity != Identity::Root {
                credentials::arrival(authorizer, |policy| {
                    policy.permissions(&it.identity, authorizer.node.cluster.now()).is_ok()
                })
                .await;
            }
            principal(it.identity.clone(), &it.by)
                .map(|principal| principal.confined(it.confinement.clone().map(Into::into)))
        }
        (_, Some(token)) => {
            audit_event.is_of("", "token");
            let (identity, by) = credentials::bearer(authorizer, token).await?;
            principal(identity, &by)
        }
        (Client::Local(process), None) if process.uid == 0 || !crate::has_users(authorizer) => {
            principal(Identity::Root, "account")
        }
        (Client::Local(process), None) => principal(Identity::User(account(process.uid)), "account"),
        (Client::Tls(chain, _), None) if chain.is_empty() => Err(ApiError::unauthorized(
            "this API requires a client certificate or a token. With the Gantry CLI, run `gantry login \
             --cluster`. With the Docker CLI, set DOCKER_CUSTOM_HEADERS=\"Authorization=Bearer TOKEN\"",
        )),
        (Client::Tls(..), None) if !crate::has_users(authorizer) => principal(Identity::Root, "certificate"),
        (Client::Tls(chain, _), None) => {
            let name = crate::authz_plugins::common_name(&chain[0]);
            principal(
                Identity::User(
                    name.ok_or_else(|| ApiError::unauthorized("the client certificate has no common name"))?,
                ),
                "certificate",
            )
        }
    }
}

/// Returns the local user name for `uid`, or a name like `uid-1234` if it is not in /etc/passwd.
fn account(uid: u32) -> String {
    let accounts = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    gantry_linux::user::name_in(&accounts, uid).map_or_else(|| format!("uid-{uid}"), str::to_owned)
}

/// Authorizes a routed request and records its start in the audit log. Runs after [`identify`].
///
/// # Errors
///
/// Returns 403 if a permission is missing, and 503 if the audit log cannot be written. Also fails if the
/// resource in the path cannot be resolved.
pub async fn decide(State(authorizer): State<Arc<Authorizer>>, request: Request, next: Next) -> Reply {
    let (mut parts, body) = request.into_parts();
    // Access control and auditing are off until a user or socket exists.
    let is_open =
        |principal: &Principal| principal.identity == Identity::Root && principal.policy.entries().is_empty();
    let is_first =
        parts.method == Method::POST && matches!(parts.uri.path(), "/gantry/users" | "/gantry/sockets");
    if let Some(principal) =
        parts.extensions.get::<Principal>().filter(|principal| is_first || !is_open(principal)).cloned()
    {
        let route = parts.extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str);
        let need = endpoints::requirement(&parts.method, route);
        let is_noted = require(&authorizer, &principal, need, &mut parts).await?;
        match is_noted {
            true if is_first && is_open(&principal) => drop(principal.audit_event.begin()),
            true => principal.record()?,
            false => {}
        }
    }
    Ok(next.run(Request::from_parts(parts, body)).await)
}

/// Enforces an endpoint's requirement, and returns whether the request should be audited.
async fn require(
    authorizer: &Authorizer,
    principal: &Principal,
    need: Requirement,
    parts: &mut Parts,
) -> Result<bool, ApiError> {
    let params = RawPathParams::from_request_parts(parts, &())
        .await
        .map_err(|error| ApiError::bad_request(error.body_text()))?;
    let Ok(call) = RequestContext::from_request_parts(parts, &()).await;
    let named = params.iter().next().map(|(_, value)| value).unwrap_or_default();
    let note = |verb: Verb, kind: Kind| {
        principal.audit_event.is_about(verb.as_str(), kind.as_str(), named);
        verb != Verb::Read || kind == Kind::Swarm
    };
    match need {
        Requirement::Nothing => Ok(false),
        Requirement::Handler => Ok(true),
        Requirement::Everything => principal.require_all().map(|()| parts.method != Method::GET),
        Requirement::Any(verb, kind) => principal.require_some(verb, kind).map(|()| note(verb, kind)),
        Requirement::All(verb, kind) => {
            principal.require(&Operation::on_all(verb, kind)).map(|()| note(verb, kind))
        }
        Requirement::On(verb, subject) => {
            let verb = if verb == Verb::Logs && call.query.flag("stdin") { Verb::Exec } else { verb };
            let is_noted = note(verb, subject.kind());
            if principal.permissions.are_roots() && !is_noted {
                return Ok(false);
            }
            let resource =
                match Resource::find(subject, authorizer, named, call.query.text("scope"), principal).await {
                    Ok(resource) => resource,
                    // Let the handler return Docker's error message.
                    Err(_) if principal.is_unlimited() => return Ok(is_noted),
                    Err(error) => return Err(error),
                };
            principal.audit_event.is_about(verb.as_str(), resource.kind.as_str(), &resource.name);
            admission::resource(authorizer, principal, verb, &resource)?;
            if subject == ResourceParam::Exec {
                // Another user may have created the exec as privileged.
                let exec = gantry_engine::Processes::parse_id(named)?;
                if authorizer.node.engine.processes.get(&exec)?.spec.privileged {
                    principal.require(&Operation::named(Verb::Use, Kind::Privileged, "mode"))?;
                }
            } else if !principal.is_unlimited() {
                parts.extensions.insert(PinnedId(resource.id));
            }
            // Skip auditing of exec inspect and resize, which clients send many times per terminal session.
            let route = parts.extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str);
            Ok(is_noted && route != "/exec/{id}/json" && !route.ends_with("/resize"))
        }
    }
}
