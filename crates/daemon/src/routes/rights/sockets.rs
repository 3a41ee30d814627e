//! Scoped sockets. One that a user makes never has more rights than that user.

use super::records::{self, current, edit, find, note, note_result, shown};
use crate::daemon::Shared;
use crate::http::{ApiError, Call, Json, Reply, stream};
use crate::rights::Actor;
use axum::extract::Path;
use gantry_rights::edit::Step;
use gantry_rights::record::{Socket, Sort};
use gantry_rights::{Act, Identity, Kind, Verb};
use http::StatusCode;
use std::time::Duration;

/// How long the answer waits for the socket of this node.
const OPENING: Duration = Duration::from_secs(5);

fn is_own(actor: &Actor, socket: &Socket) -> bool {
    actor.rights.user.as_deref() == Some(&socket.user) && !actor.rights.are_narrowed()
}

fn is_seen(actor: &Actor, socket: &Socket) -> bool {
    is_own(actor, socket)
        || actor.identity == Identity::Socket(socket.name.clone())
        || actor.may(&Act::named(Verb::Read, Kind::Socket, &socket.name))
}

pub async fn list(daemon: Shared, actor: Actor) -> Reply {
    let policy = current(&daemon).await?;
    let seen = policy.all::<Socket>().filter(|(_, socket)| is_seen(&actor, socket));
    stream::json(&seen.map(|found| shown(&daemon, &policy, found)).collect::<Vec<_>>())
}

pub async fn inspect(daemon: Shared, actor: Actor, Path(name): Path<String>) -> Reply {
    let policy = current(&daemon).await?;
    let found = find::<Socket>(&policy, &name)?;
    if !is_seen(&actor, found.1) {
        return Err(actor.refuse(&Act::named(Verb::Read, Kind::Socket, &name)));
    }
    stream::json(&shown(&daemon, &policy, found))
}

/// A socket has the rights of its user and no end, whatever the token or socket has with which it was asked for.
fn refuse_tokens(actor: &Actor) -> Result<(), ApiError> {
    if !actor.is_in_person() && !actor.is_unlimited() {
        let name = actor.name();
        return Err(ApiError::forbidden(format!(
            "permission denied: {name} may not make or change a socket with a token or through a socket. Log in for that"
        )));
    }
    Ok(())
}

pub async fn create(daemon: Shared, actor: Actor, Json(mut socket): Json<Socket>) -> Reply {
    if socket.name.is_empty() {
        socket.name = crate::routes::services::made_up_name(1)?;
    }
    let name = socket.name.clone();
    note_result(&actor.visit, Verb::Create, &socket);
    refuse_tokens(&actor)?;
    actor.demand(&Act::named(Verb::Create, Kind::Socket, &name))?;
    // The sockets of an administrator stay when that person leaves.
    let user = actor.rights.user.as_deref().filter(|_| !actor.is_unlimited()).unwrap_or_default().to_owned();
    daemon.cluster.edit_rights(vec![Step::Create(Socket { user, ..socket }.into())]).await?;
    let opened = tokio::time::timeout(OPENING, daemon.rights.sockets.opened(&name)).await;
    if let Ok(Err(why)) = opened {
        return Err(ApiError::internal(format!(
            "the socket {name} is stored, but this node can't {why}. It tries again"
        )));
    }
    let policy = current(&daemon).await?;
    stream::with_status(StatusCode::CREATED, &shown(&daemon, &policy, find::<Socket>(&policy, &name)?))
}

pub async fn update(
    daemon: Shared,
    actor: Actor,
    Path(name): Path<String>,
    call: Call,
    socket: Json<Socket>,
) -> Reply {
    note::<Socket>(&actor.visit, Verb::Update, &name);
    refuse_tokens(&actor)?;
    actor.demand(&Act::named(Verb::Update, Kind::Socket, &name))?;
    // Whoever widens another's socket gives rights away that may not be the own ones.
    if !is_own(&actor, find::<Socket>(&*current(&daemon).await?, &name)?.1) {
        actor.demand(&Act::on_all(Verb::Update, Kind::Rights))?;
    }
    records::update(daemon, actor.visit, Path(name), call, socket).await
}

pub async fn remove(daemon: Shared, actor: Actor, Path(name): Path<String>) -> Reply {
    note::<Socket>(&actor.visit, Verb::Delete, &name);
    if !is_own(&actor, find::<Socket>(&*current(&daemon).await?, &name)?.1) {
        actor.demand(&Act::named(Verb::Delete, Kind::Socket, &name))?;
    }
    edit(&daemon, vec![Step::Remove(Socket::key(&name))], StatusCode::NO_CONTENT).await
}
