//! `GET /gantry/whoami` and `GET /gantry/can-i?verb=&kind=&name=&label=&user=&socket=`. Every node serves
//! both locally.

use crate::daemon::{Daemon, Shared};
use gantry_auth::resource::Resource;
use gantry_auth::{AuditEvent, Principal, admission};
use gantry_endpoints::auth::{GetIdentity, ReviewAccess};
use gantry_endpoints::permission::ResourceParam;
use gantry_http_server::ApiError;
use gantry_model::reference::Reference;
use gantry_rbac::api::{AccessReview, Whoami};
use gantry_rbac::record::{Group, Password, Socket, Token, Totp, User};
use gantry_rbac::terms::UnknownTerm;
use gantry_rbac::{Identity, Kind, Labels, Operation, Verb};
use http::StatusCode;

pub async fn whoami(daemon: Shared, principal: Principal, _: GetIdentity) -> Result<Whoami, ApiError> {
    let policy = &principal.policy;
    let user = principal.permissions.user.as_deref().and_then(|name| policy.get::<User>(name));
    let groups: Vec<String> = user.iter().flat_map(|user| policy.groups_of(user)).cloned().collect();
    let of_groups =
        groups.iter().filter_map(|name| policy.get::<Group>(name)).flat_map(|group| &group.grants);
    let (token_id, only) = match &principal.identity {
        Identity::Token(id) => (id.clone(), policy.get::<Token>(id).map(|token| token.only.clone())),
        Identity::Socket(name) => {
            (String::new(), policy.get::<Socket>(name).map(|socket| socket.only.clone()))
        }
        Identity::Root | Identity::User(_) => (String::new(), None),
    };
    Ok(Whoami {
        name: principal.name(),
        by: principal.by.to_string(),
        token_id,
        expires_at: principal.permissions.until,
        grants: user.iter().flat_map(|user| &user.grants).chain(of_groups).cloned().collect(),
        groups,
        only: only.unwrap_or_default(),
        has_users: gantry_auth::has_users(&daemon.authorizer),
        has_totp: user
            .and_then(|it| policy.get::<Password>(&it.name))
            .map(|it| policy.get::<Totp>(&it.name).is_some()),
    })
}

pub async fn can_i(
    daemon: Shared,
    asker: Principal,
    request: ReviewAccess,
) -> Result<AccessReview, ApiError> {
    let invalid = |error: UnknownTerm| ApiError::bad_request(error.to_string());
    let verb: Verb = request.verb.parse().map_err(invalid)?;
    let kind: Kind = request.kind.parse().map_err(invalid)?;
    if !kind.verbs().contains(&verb) {
        let verbs: Vec<&str> = kind.verbs().iter().map(|verb| verb.as_str()).collect();
        return Err(ApiError::bad_request(format!(
            "invalid permission {verb},kind={kind}: the verbs for {kind} are {}",
            verbs.join(", ")
        )));
    }
    let labels = request.label.iter().map(|label| label.split_once('=').unwrap_or((label, "")));
    let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let of_user = request.user.map(Identity::User);
    let other = of_user.or(request.socket.map(Identity::Socket));
    if other.is_some() {
        asker.require(&Operation::on_all(Verb::Read, Kind::Rights))?;
    }
    // An access review is not an actual attempt, so it uses an audit event that is never logged.
    let audit_event = AuditEvent::new(&daemon.authorizer.audit, asker.audit_event.source, "");
    let outcome =
        match Principal::new(&daemon.authorizer, other.unwrap_or(asker.identity), &asker.by, audit_event) {
            Ok(principal) => {
                attempt(&daemon, &principal, verb, kind, request.name.as_deref().unwrap_or_default(), labels)
                    .await
            }
            Err(stranger) => Err(ApiError::forbidden(stranger.reason())),
        };
    match outcome {
        Ok(()) => Ok(AccessReview { allowed: true, reason: String::new() }),
        Err(refusal) if refusal.status == StatusCode::FORBIDDEN => {
            Ok(AccessReview { allowed: false, reason: refusal.reason().to_owned() })
        }
        Err(error) => Err(error),
    }
}

/// Checks whether an action would be allowed, using the same authorization logic as a real request. If the
/// named resource exists, its actual labels are used for the check.
async fn attempt(
    daemon: &Daemon,
    principal: &Principal,
    verb: Verb,
    kind: Kind,
    name: &str,
    mut labels: Labels,
) -> Result<(), ApiError> {
    let subjects = [
        ResourceParam::Container,
        ResourceParam::Volume,
        ResourceParam::Network,
        ResourceParam::Service,
        ResourceParam::Job,
        ResourceParam::Secret,
        ResourceParam::Config,
    ];
    let is_there = !name.is_empty() && labels.is_empty() && verb != Verb::Create;
    if let Some(subject) = subjects.iter().find(|subject| is_there && subject.kind() == kind) {
        return admission::resource(
            &daemon.authorizer,
            principal,
            verb,
            &Resource::find(*subject, &daemon.authorizer, name, None, principal).await?,
        );
    }
    match (verb, kind) {
        (Verb::Create, Kind::Image) => {
            let name = Reference::parse(name).ok().map(Reference::with_default_tag);
            admission::image::create(&daemon.authorizer, principal, name.as_ref(), &mut labels)
        }
        (_, Kind::Image) if is_there => {
            admission::image::require(&daemon.authorizer, principal, verb, name).map(drop)
        }
        (Verb::Create, _) if kind.is_workload() && kind != Kind::Repository => {
            principal.own(kind, name, &mut labels, None)
        }
        (Verb::Read, Kind::Node | Kind::Setting) => principal.require_some(verb, kind),
        // Lists are filtered, so access to any resource of the kind is enough.
        (Verb::Read, _) if kind.is_workload() && name.is_empty() && labels.is_empty() => {
            principal.require_some(verb, kind)
        }
        (_, Kind::HostMount) => {
            drop(principal.claim(Verb::Create, Kind::Container, "", &mut labels));
            admission::Admission::new(&daemon.authorizer, principal, &labels).path(name, verb == Verb::Use)
        }
        _ => principal.require(&Operation::new(verb, kind, name, &labels)),
    }
}
