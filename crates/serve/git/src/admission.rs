//! Authorizes a write of a Git repository, and decides whose permissions its deployments get.

use super::sync::{created_at, download};
use gantry_auth::admission::Admission;
use gantry_auth::{Authorizer, Principal};
use gantry_http_server::ApiError;
use gantry_model::team::team_of;
use gantry_planner::State;
use gantry_rbac::{Kind, Operation, Verb};
use gantry_resources::application::LABEL_STACK;
use gantry_resources::git_repository::{GitRepository, GitUrl};
use gantry_resources::{Metadata, RawResource, Resource};
use gantry_worker::secrets;

/// Checks that the principal may write `resource`, and sets its labels and its user.
///
/// The principal becomes the user if the spec names none. It may keep another user only if it changes nothing
/// but `ForceUpdate`, or is an administrator. Otherwise an administrator who retries a deployment or changes
/// a setting would give someone else's repository all permissions.
///
/// # Errors
///
/// Returns 400 for an invalid spec, and 403 if the principal may not update the application, download from
/// the host's network or use the secrets.
pub fn admit(
    authorizer: &Authorizer,
    principal: &Principal,
    state: &State,
    resource: &mut RawResource,
) -> Result<(), ApiError> {
    let name = resource.metadata.name.clone();
    let invalid = |error: &dyn std::fmt::Display| {
        ApiError::bad_request(format!("invalid {} {name}: {error}", GitRepository::NOUN))
    };
    let mut spec =
        GitRepository::parse(&resource.metadata, &resource.spec).map_err(|error| invalid(&error))?;
    let old = state.resources().raw(&resource.key()).map(|old| &old.metadata);
    if let Some(old) = old {
        let kind = gantry_planner::kinds::find(GitRepository::KIND).map_err(|error| invalid(&error))?;
        gantry_auth::resource::require_for_resource(principal, Verb::Update, kind, old)?;
    }
    // As for an application, a grant may name either the resource or all of its services.
    let labels = &mut resource.metadata.labels;
    labels.insert(LABEL_STACK.to_owned(), name.clone());
    let verb = if old.is_some() { Verb::Update } else { Verb::Create };
    let is_named =
        principal.permissions.complete(&Operation::new(verb, Kind::Service, &name, labels)).is_some();
    let subject = if is_named { name.clone() } else { format!("{name}_*") };
    principal.own(Kind::Service, &subject, labels, old.map(|old| &old.labels))?;
    gantry_auth::admission::application::check_team(principal, state, &name, team_of(labels))?;
    principal.audit_event.is_about(verb.as_str(), GitRepository::KIND, &name);

    let stored = state.resources().get::<GitRepository>(&name).map(|old| old.spec);
    keep_secrets(&mut spec, stored)?;
    if stored.is_some_and(|old| spec == GitRepository { force_update: spec.force_update, ..old.clone() }) {
        *resource = resource.with_spec(&spec);
        return Ok(());
    }
    if !principal.is_interactive() || principal.permissions.are_narrowed() {
        return Err(ApiError::forbidden(
            "a token or a scoped socket cannot configure a Git repository, because its deployments would \
             outlast the token and have all permissions of the user. Log in with `gantry login --cluster`",
        ));
    }
    let kept = stored.filter(|old| old.user == spec.user);
    if let Some(old) = kept.filter(|old| principal.is_unlimited() || old.user == principal.name()) {
        spec.user_created_at = old.user_created_at;
    } else if spec.user.is_empty() || spec.user == principal.name() {
        check_team(principal, &subject, &resource.metadata)?;
        (spec.user, spec.user_created_at) = (principal.name(), created_at(principal));
    } else {
        return Err(ApiError::forbidden(format!(
            "cannot configure Git repository {name} to deploy as user {}. To deploy with your own permissions, \
             run `gantry git update --take-over`, or leave User empty",
            spec.user
        )));
    }
    principal.require(&download())?;
    let host = Admission::new(authorizer, principal, &resource.metadata.labels);
    host.part(Kind::HostNetwork, "download")?;
    for secret in spec.secrets() {
        let found = gantry_planner::find::secret(state, secret).ok();
        found.iter().try_for_each(|it| host.data(Kind::Secret, &it.spec))?;
        secrets::text(state, principal, secret).map_err(|error| invalid(&error))?;
    }
    secrets::auth_config(state, principal, &spec.registry_secret).map_err(|error| invalid(&error))?;
    resource.spec = RawResource::new(GitRepository::KIND, &name, &spec).spec;
    Ok(())
}

/// Fills in what responses omit, and creates a deploy key for an SSH URL.
fn keep_secrets(spec: &mut GitRepository, stored: Option<&GitRepository>) -> Result<(), ApiError> {
    let old = stored.cloned().unwrap_or_default();
    let production = (&mut spec.secret_variables, &old.secret_variables);
    for (new, old) in [production, (&mut spec.previews.secret_variables, &old.previews.secret_variables)] {
        for (name, value) in new.iter_mut().filter(|(_, value)| value.is_empty()) {
            let missing = || ApiError::bad_request(format!("the secret variable {name} needs a value"));
            value.clone_from(old.get(name).ok_or_else(missing)?);
        }
    }
    spec.secret_version = old.secret_version + u64::from(spec.secret_variables != old.secret_variables);
    let has_changed = spec.previews.secret_variables != old.previews.secret_variables;
    spec.previews.secret_version = old.previews.secret_version + u64::from(has_changed);
    (spec.deploy_key, spec.private_key) = (old.deploy_key, old.private_key);
    if spec.private_key.is_empty() && GitUrl::parse(&spec.url).is_some_and(|it| it.scheme == "ssh") {
        let generated = super::ssh::generate_key();
        (spec.deploy_key, spec.private_key) =
            generated.map_err(|_| ApiError::internal("failed to generate a deploy key"))?;
    }
    Ok(())
}

/// Rejects a new user whose deployments would be in another team than the repository.
fn check_team(principal: &Principal, subject: &str, metadata: &Metadata) -> Result<(), ApiError> {
    let mut given = [(LABEL_STACK.to_owned(), metadata.name.clone())].into();
    drop(principal.claim(Verb::Create, Kind::Service, subject, &mut given));
    match team_of(&metadata.labels) {
        team if team == team_of(&given) => Ok(()),
        team => Err(ApiError::forbidden(format!(
            "cannot deploy Git repository {} as {}: it belongs to team {team}, and your deployments are in team {}. Do \
             that as a member of its team",
            metadata.name,
            principal.name(),
            team_of(&given)
        ))),
    }
}
