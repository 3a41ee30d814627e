//! Admits and tests notification channels. The generic resource endpoints store them.

use super::jobs::refused;
use super::settings::{missing, state};
use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use gantry_auth::Principal;
use gantry_auth::admission::Admission;
use gantry_auth::resource::require_for_resource;
use gantry_endpoints::monitoring::TestChannel;
use gantry_http_server::ApiError;
use gantry_model::service::LABEL_STACK;
use gantry_model::team::{owner_labels, team_of};
use gantry_planner::{State, kinds};
use gantry_rbac::{Kind, Operation, Verb};
use gantry_resources::channel::{Channel, Delivery, Deployments, is_scoped};
use gantry_resources::{Metadata, RawResource, Resource};

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(test)
}

async fn test(
    daemon: Shared,
    principal: Principal,
    TestChannel { name }: TestChannel,
) -> Result<Delivery, ApiError> {
    let (kind, state) = (kinds::find(Channel::KIND).map_err(refused)?, state(&daemon).await?);
    let channel = state.resources().get::<Channel>(&name).ok_or_else(|| missing::<Channel>(&name))?;
    require_for_resource(&principal, Verb::Update, kind, channel.metadata)?;
    Ok(gantry_monitoring::notifications::test(&daemon.monitor, &state, channel).await?)
}

/// Checks that the principal may write a channel and read all that it receives, and sets its owner.
///
/// Whoever may write settings creates a channel of the cluster, unless its labels name an owner. The channels
/// of other users belong to their team or application. A channel never changes its owner.
pub(super) fn admit(
    daemon: &Daemon,
    principal: &Principal,
    state: &State,
    resource: &mut RawResource,
) -> Result<(), ApiError> {
    let (kind, name) = (kinds::find(Channel::KIND).map_err(refused)?, resource.metadata.name.clone());
    let spec = Channel::parse(&resource.metadata, &resource.spec)
        .map_err(|error| ApiError::bad_request(format!("invalid channel {name}: {error}")))?;
    let old = state.resources().raw(&resource.key()).map(|old| &old.metadata);
    let verb = if old.is_some() { Verb::Update } else { Verb::Create };
    old.iter().try_for_each(|old| require_for_resource(principal, Verb::Update, kind, old))?;
    if is_scoped(&resource.metadata.labels) || !principal.may(&Operation::on_all(verb, Kind::Setting)) {
        claim(principal, verb, &spec, &mut resource.metadata)?;
    }
    let labels = &resource.metadata.labels;
    if !is_scoped(labels) {
        require_for_resource(principal, verb, kind, &resource.metadata)?;
        principal.require(&Operation::on_all(Verb::Read, Kind::System))?;
        if spec.deployments != Deployments::None {
            principal.require(&Operation::on_all(Verb::Read, Kind::Service))?;
        }
    }
    principal.audit_event.is_about(verb.as_str(), Channel::KIND, &name);
    // Otherwise a team could create a channel first, and receive what an administrator sends under its name.
    if old.is_some_and(|old| owner_labels(&old.labels) != owner_labels(labels)) {
        return Err(ApiError::conflict(format!(
            "channel {name} belongs to another team or application. Choose another name, or remove it first"
        )));
    }
    if let Some(other) = spec.teams.iter().find(|it| is_scoped(labels) && *it != team_of(labels)) {
        return Err(ApiError::bad_request(format!(
            "invalid channel {name}: it belongs to team {}, so it cannot receive the events of team {other}",
            team_of(labels)
        )));
    }
    spec.teams.iter().try_for_each(|team| principal.check_team(team))?;
    let secret = state.secret_named(&spec.secret);
    secret.map_or(Ok(()), |it| {
        Admission::new(&daemon.authorizer, principal, labels).data(Kind::Secret, &it.spec)
    })
}

/// Gives a channel the labels of a team or an application in which the principal may write and read every
/// service.
fn claim(principal: &Principal, verb: Verb, spec: &Channel, metadata: &mut Metadata) -> Result<(), ApiError> {
    let labels = &mut metadata.labels;
    let has_all = principal.permissions.complete(&Operation::new(verb, Kind::Service, "*", labels));
    if let [application] = spec.applications.as_slice()
        && !has_all.is_some_and(|it| is_scoped(&it))
    {
        labels.entry(LABEL_STACK.to_owned()).or_insert_with(|| application.clone());
    }
    let services = labels.get(LABEL_STACK).map_or_else(|| "*".to_owned(), |name| format!("{name}_*"));
    let old = (verb == Verb::Update).then(|| labels.clone());
    principal.own(Kind::Service, &services, labels, old.as_ref())?;
    // Events have only these labels, so a grant that depends on others cannot cover them.
    principal.require(&Operation::new(Verb::Read, Kind::Service, &services, &owner_labels(labels)))
}
