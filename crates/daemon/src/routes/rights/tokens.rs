//! Tokens and sessions. A user has its own ones in hand. Those of others need rights of the kind `rights`.

use super::records::{current, edit, find, note, shown};
use crate::daemon::Shared;
use crate::http::body::Small;
use crate::http::{ApiError, Call, Json, Reply, stream};
use crate::rights::{Actor, Visit, credentials};
use crate::server::peer::Client;
use axum::Extension;
use axum::extract::Path;
use gantry_rights::api::{Login, NewToken};
use gantry_rights::edit::Step;
use gantry_rights::record::{Record, Sort, Token, User};
use gantry_rights::{Act, Identity, Kind, Verb};
use http::StatusCode;
use std::time::Duration;

const DAY: u64 = 24 * 60 * 60;
/// The lifetime of a token in seconds: unless the client says otherwise, and at most.
const LIFETIME: (u64, u64) = (30 * DAY, 5 * 366 * DAY);

fn is_own(actor: &Actor, token: &Token) -> bool {
    actor.identity == Identity::Token(token.name.clone())
        || actor.rights.user.as_deref() == Some(&token.user) && !actor.rights.are_narrowed()
}

pub async fn list(daemon: Shared, actor: Actor, call: Call) -> Reply {
    let (policy, now) = (current(&daemon).await?, daemon.cluster.now());
    let sees_all = actor.may(&Act::on_all(Verb::Read, Kind::Rights));
    let wanted = policy.all::<Token>().filter(|(_, token)| {
        token.expires_at > now
            && (sees_all || is_own(&actor, token))
            && call.query.text("user").is_none_or(|user| user == token.user)
    });
    stream::json(&wanted.map(|found| shown(&daemon, &policy, found)).collect::<Vec<_>>())
}

pub async fn create(daemon: Shared, actor: Actor, Json(wanted): Json<NewToken>) -> Reply {
    let own = actor.rights.user.as_deref().unwrap_or_default();
    let user = if wanted.user.is_empty() { own } else { &wanted.user };
    note::<Token>(&actor.visit, Verb::Create, user);
    if user.is_empty() {
        return Err(ApiError::bad_request(format!(
            "a token needs a user, and {} is none: use --user",
            actor.name()
        )));
    }
    let any = Act::on_all(Verb::Create, Kind::Rights);
    if user != own {
        actor.demand(&any)?;
    } else if !actor.is_in_person() && !actor.may(&any) {
        return Err(ApiError::forbidden(
            "permission denied: a token or a socket can't make a token. Log in for that: gantry login --cluster",
        ));
    }
    // A provider does not tell when it disables a user.
    let is_guest = find::<User>(&*current(&daemon).await?, user)?.1.origin.is_some();
    let most = if is_guest { LIFETIME.0 } else { LIFETIME.1 };
    let lifetime = if wanted.lifetime == 0 { LIFETIME.0 } else { wanted.lifetime };
    if lifetime > most {
        return Err(ApiError::bad_request(format!(
            "invalid lifetime: a token of {user} may last {} days",
            most / DAY
        )));
    }
    let token = Token {
        user: user.to_owned(),
        description: wanted.description,
        only: wanted.only,
        ..Token::default()
    };
    let issued = credentials::issue(&daemon, token, Duration::from_secs(lifetime), Vec::new()).await?;
    note::<Token>(&actor.visit, Verb::Create, &format!("{} of {user}", issued.record.name));
    actor.visit.has_result(&Record::from(issued.record.clone()).summary());
    stream::with_status(StatusCode::CREATED, &issued)
}

pub async fn remove(daemon: Shared, actor: Actor, Path(id): Path<String>) -> Reply {
    note::<Token>(&actor.visit, Verb::Delete, &id);
    if !is_own(&actor, find::<Token>(&*current(&daemon).await?, &id)?.1) {
        actor.demand(&Act::on_all(Verb::Delete, Kind::Rights))?;
    }
    edit(&daemon, vec![Step::Remove(Token::key(&id))], StatusCode::NO_CONTENT).await
}

/// Gives a session for a password.
pub async fn login(
    daemon: Shared,
    visit: Visit,
    Extension(client): Extension<Client>,
    Small(login): Small<Login>,
) -> Reply {
    visit.is_about("login", "", "");
    client.may_log_in()?;
    let unchanged = credentials::check_password(&daemon, &visit, &login.user, &login.password).await?;
    stream::json(&credentials::open_session(&daemon, &visit, &login.user, vec![unchanged]).await?)
}
