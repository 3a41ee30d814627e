//! `GET /gantry/whoami` and `GET /gantry/can-i?verb=&kind=&name=&label=&user=&socket=`. Every node answers by itself.

use crate::daemon::{Daemon, Shared};
use crate::http::{ApiError, Call, Reply, stream};
use crate::rights::subject::Subject;
use crate::rights::{Actor, Visit, admission};
use gantry_model::reference::Reference;
use gantry_rights::api::{Verdict, Whoami};
use gantry_rights::record::{Group, Socket, Token, User};
use gantry_rights::word::UnknownWord;
use gantry_rights::{Act, Identity, Kind, Labels, Verb};
use http::StatusCode;

pub async fn whoami(daemon: Shared, actor: Actor) -> Reply {
    let policy = &actor.policy;
    let user = actor.rights.user.as_deref().and_then(|name| policy.get::<User>(name));
    let groups: Vec<String> = user.iter().flat_map(|user| policy.groups_of(user)).cloned().collect();
    let of_groups =
        groups.iter().filter_map(|name| policy.get::<Group>(name)).flat_map(|group| &group.grants);
    let (token_id, only) = match &actor.identity {
        Identity::Token(id) => (id.clone(), policy.get::<Token>(id).map(|token| token.only.clone())),
        Identity::Socket(name) => {
            (String::new(), policy.get::<Socket>(name).map(|socket| socket.only.clone()))
        }
        Identity::Root | Identity::User(_) => (String::new(), None),
    };
    stream::json(&Whoami {
        name: actor.name(),
        by: actor.by.to_string(),
        token_id,
        expires_at: actor.rights.until,
        grants: user.iter().flat_map(|user| &user.grants).chain(of_groups).cloned().collect(),
        groups,
        only: only.unwrap_or_default(),
        has_users: crate::rights::has_users(&daemon),
    })
}

pub async fn can_i(daemon: Shared, asker: Actor, call: Call) -> Reply {
    let invalid = |error: UnknownWord| ApiError::bad_request(error.to_string());
    let verb: Verb = call.query.required("verb")?.parse().map_err(invalid)?;
    let kind: Kind = call.query.required("kind")?.parse().map_err(invalid)?;
    if !kind.verbs().contains(&verb) {
        let verbs: Vec<&str> = kind.verbs().iter().map(|verb| verb.as_str()).collect();
        return Err(ApiError::bad_request(format!(
            "nothing needs {verb},kind={kind}: the verbs for {kind} are {}",
            verbs.join(", ")
        )));
    }
    let labels = call.query.all("label").map(|label| label.split_once('=').unwrap_or((label, "")));
    let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let of_user = call.query.text("user").map(|name| Identity::User(name.to_owned()));
    let other = of_user.or_else(|| call.query.text("socket").map(|name| Identity::Socket(name.to_owned())));
    if other.is_some() {
        asker.demand(&Act::on_all(Verb::Read, Kind::Rights))?;
    }
    // A question is no attempt, so it has a visit that never reaches the log.
    let visit = Visit::new(&daemon.rights.audit, asker.visit.source, "");
    let outcome = match Actor::new(&daemon, other.unwrap_or(asker.identity), &asker.by, visit) {
        Ok(actor) => {
            attempt(&daemon, &actor, verb, kind, call.query.text("name").unwrap_or_default(), labels).await
        }
        Err(stranger) => {
            Err(ApiError::forbidden(stranger.message.trim_start_matches("authentication required: ")))
        }
    };
    match outcome {
        Ok(()) => stream::json(&Verdict { allowed: true, reason: String::new() }),
        Err(refusal) if refusal.status == StatusCode::FORBIDDEN => {
            stream::json(&Verdict { allowed: false, reason: refusal.message })
        }
        Err(error) => Err(error),
    }
}

/// Decides as a request would be decided. A thing that exists has its own labels.
async fn attempt(
    daemon: &Daemon,
    actor: &Actor,
    verb: Verb,
    kind: Kind,
    name: &str,
    mut labels: Labels,
) -> Result<(), ApiError> {
    let subjects = [
        Subject::Container,
        Subject::Volume,
        Subject::Network,
        Subject::Service,
        Subject::Job,
        Subject::Secret,
        Subject::Config,
    ];
    let is_there = !name.is_empty() && labels.is_empty() && verb != Verb::Create;
    if let Some(subject) = subjects.iter().find(|subject| is_there && subject.kind() == kind) {
        return admission::thing(daemon, actor, verb, &subject.find(daemon, name, None, actor).await?);
    }
    match (verb, kind) {
        (Verb::Create, Kind::Image) => {
            let name = Reference::parse(name).ok().map(Reference::with_default_tag);
            admission::image::create(daemon, actor, name.as_ref(), &mut labels)
        }
        (_, Kind::Image) if is_there => admission::image::demand(daemon, actor, verb, name).map(drop),
        (Verb::Create, _) if kind.is_workload() && kind != Kind::Repository => {
            actor.own(kind, name, &mut labels, None)
        }
        (Verb::Read, Kind::Node | Kind::Setting) => actor.demand_some(verb, kind),
        // Lists show what a client may see.
        (Verb::Read, _) if kind.is_workload() && name.is_empty() && labels.is_empty() => {
            actor.demand_some(verb, kind)
        }
        (_, Kind::HostMount) => {
            admission::host::Host { daemon, actor, labels: &labels }.path(name, verb == Verb::Use)
        }
        _ => actor.demand(&Act::new(verb, kind, name, &labels)),
    }
}
