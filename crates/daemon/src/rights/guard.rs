//! The guard: finds out who a client is, and then whether it may use the endpoint that the router has chosen.

use super::actor::unknown;
use super::endpoints::{self, Need};
use super::subject::{Pinned, Subject};
use super::{Actor, Visit, admission, credentials};
use crate::daemon::{Daemon, Shared};
use crate::http::hijack::RawSlot;
use crate::http::{ApiError, Call, Reply};
use crate::server::cord::Cord;
use crate::server::peer::{Client, Process};
use axum::body::HttpBody;
use axum::extract::{FromRequestParts, MatchedPath, RawPathParams, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use gantry_rights::api::TOKEN_PREFIX;
use gantry_rights::{Act, Identity, Kind, Verb};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, header};

/// The first step, for every request: gives it a visit and an actor, and writes its end into the audit log.
pub async fn identify(daemon: Shared, mut request: Request, next: Next) -> Response {
    let client = request.extensions().get().cloned().unwrap_or(Client::Cluster);
    let visit = Visit::new(
        &daemon.rights.audit,
        client.source(),
        &format!("{} {}", request.method(), request.uri().path()),
    );
    request.extensions_mut().insert(visit.clone());
    let is_public = endpoints::is_public(request.uri().path());
    // A token that has expired must not keep anybody from logging in.
    let token = token(request.headers()).filter(|_| !is_public);
    let actor = match authenticate(&daemon, &client, token, &visit).await {
        Ok(actor) => actor,
        Err(_) if is_public && !matches!(client, Client::Scoped(..)) => {
            let response = next.run(request).await;
            visit.end(response.status());
            return response;
        }
        Err(error) => {
            credentials::count_stranger(&daemon, &visit);
            visit.end(error.status);
            return error.into_response();
        }
    };
    let (cord, is_raw) =
        (request.extensions().get::<Cord>().cloned(), request.extensions().get::<RawSlot>().is_some());
    request.extensions_mut().insert(actor.clone());
    let response = next.run(request).await;
    if actor.policy.entries().is_empty() {
        visit.keep_quiet();
    }
    visit.end(response.status());
    let is_root_for_now = matches!(client, Client::Tls(..) | Client::Local(Process { uid: 1.., .. }));
    let goes_on = is_raw
        || response.status() == StatusCode::SWITCHING_PROTOCOLS
        || response.body().size_hint().exact().is_none();
    if let Some(cord) = cord.filter(|_| goes_on && (actor.identity != Identity::Root || is_root_for_now)) {
        daemon.rights.streams.watch(&cord, &actor);
    }
    response
}

/// Other credentials in that header are for a proxy or a plug-in.
fn token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    Some(token.trim())
        .filter(|token| scheme.eq_ignore_ascii_case("bearer") && token.starts_with(TOKEN_PREFIX))
}

async fn authenticate(
    daemon: &Daemon,
    client: &Client,
    token: Option<&str>,
    visit: &Visit,
) -> Result<Actor, ApiError> {
    let actor = |identity, by: &str| Actor::new(daemon, identity, by, visit.clone());
    match (client, token) {
        (Client::Cluster, _) => actor(Identity::Root, "cluster"),
        // A token does not widen a socket. So a stolen one is of no use in a container.
        (Client::Scoped(name, _), _) => actor(Identity::Socket(name.to_string()), "socket"),
        (Client::Introduced(it), _) => {
            visit.is_through(&it.node);
            if it.identity != Identity::Root {
                credentials::arrival(daemon, |policy| {
                    policy.rights(&it.identity, daemon.cluster.now()).is_ok()
                })
                .await;
            }
            actor(it.identity.clone(), &it.by)
        }
        (_, Some(token)) => {
            visit.is_of("", "token");
            let (identity, by) = credentials::bearer(daemon, token).await?;
            actor(identity, &by)
        }
        (Client::Local(process), None) if process.uid == 0 || !super::has_users(daemon) => {
            actor(Identity::Root, "account")
        }
        (Client::Local(process), None) => actor(Identity::User(account(process.uid)), "account"),
        (Client::Tls(chain, _), None) if chain.is_empty() => Err(unknown(
            "this API needs a client certificate or a token. Gantry's client: gantry login --cluster. Docker's: DOCKER_CUSTOM_HEADERS=\"Authorization=Bearer TOKEN\"",
        )),
        (Client::Tls(..), None) if !super::has_users(daemon) => actor(Identity::Root, "certificate"),
        (Client::Tls(chain, _), None) => {
            let name = crate::authorization::common_name(&chain[0]);
            actor(
                Identity::User(name.ok_or_else(|| unknown("the client certificate has no common name"))?),
                "certificate",
            )
        }
    }
}

/// The name of an account of this machine; `uid-1234` if /etc/passwd does not have it.
fn account(uid: u32) -> String {
    let accounts = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    gantry_linux::user::name_in(&accounts, uid).map_or_else(|| format!("uid-{uid}"), str::to_owned)
}

/// The second step, for requests that have an endpoint: demands what it needs, and writes the beginning into the audit log.
pub async fn decide(daemon: Shared, request: Request, next: Next) -> Reply {
    let (mut parts, body) = request.into_parts();
    // Without users and sockets, there is nothing to decide and nobody to tell apart.
    let is_open = |actor: &Actor| actor.identity == Identity::Root && actor.policy.entries().is_empty();
    let is_first =
        parts.method == Method::POST && matches!(parts.uri.path(), "/gantry/users" | "/gantry/sockets");
    if let Some(actor) = parts.extensions.get::<Actor>().filter(|actor| is_first || !is_open(actor)).cloned()
    {
        let route = parts.extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str);
        let need = endpoints::need(&parts.method, route);
        let is_noted = demand(&daemon, &actor, need, &mut parts).await?;
        match is_noted {
            true if is_first && is_open(&actor) => drop(actor.visit.begin()),
            true => actor.record()?,
            false => {}
        }
    }
    Ok(next.run(Request::from_parts(parts, body)).await)
}

/// Returns whether the request belongs in the audit log.
async fn demand(daemon: &Daemon, actor: &Actor, need: Need, parts: &mut Parts) -> Result<bool, ApiError> {
    let params = RawPathParams::from_request_parts(parts, &())
        .await
        .map_err(|error| ApiError::bad_request(error.body_text()))?;
    let Ok(call) = Call::from_request_parts(parts, &()).await;
    let named = params.iter().next().map(|(_, value)| value).unwrap_or_default();
    let note = |verb: Verb, kind: Kind| {
        actor.visit.is_about(verb.as_str(), kind.as_str(), named);
        verb != Verb::Read || kind == Kind::Swarm
    };
    match need {
        Need::Nothing => Ok(false),
        Need::Handler => Ok(true),
        Need::Everything => actor.demand_all().map(|()| parts.method != Method::GET),
        Need::Any(verb, kind) => actor.demand_some(verb, kind).map(|()| note(verb, kind)),
        Need::All(verb, kind) => actor.demand(&Act::on_all(verb, kind)).map(|()| note(verb, kind)),
        Need::On(verb, subject) => {
            let verb = if verb == Verb::Logs && call.query.flag("stdin") { Verb::Exec } else { verb };
            let is_noted = note(verb, subject.kind());
            if actor.rights.are_roots() && !is_noted {
                return Ok(false);
            }
            let thing = match subject.find(daemon, named, call.query.text("scope"), actor).await {
                Ok(thing) => thing,
                // The handler has Docker's answer for that.
                Err(_) if actor.is_unlimited() => return Ok(is_noted),
                Err(error) => return Err(error),
            };
            actor.visit.is_about(verb.as_str(), thing.kind.as_str(), &thing.name);
            admission::thing(daemon, actor, verb, &thing)?;
            if subject == Subject::Exec {
                // Somebody else may have created it.
                if daemon.engine.processes.get(named)?.spec.privileged {
                    actor.demand(&Act::named(Verb::Use, Kind::Privileged, "mode"))?;
                }
            } else if !actor.is_unlimited() {
                parts.extensions.insert(Pinned(thing.id));
            }
            // Clients send many of these for one terminal.
            let route = parts.extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str);
            Ok(is_noted && route != "/exec/{id}/json" && !route.ends_with("/resize"))
        }
    }
}
