//! Admission control: permission checks that depend on a request's contents. For example, a container
//! references volumes, networks and other containers, and may request host access.
//!
//! These functions inspect the same typed spec that the engine or leader receives, so the two cannot
//! interpret it differently. They store the team in the labels, and replace names with IDs.
//!
//! Everything that a spec uses needs two answers: the principal must have the permission, and the team of the
//! object that is written must own it or be allowed it. The second applies to administrators too.
//! A preview or a template needs a third, from its [`confinement`].

pub mod application;
pub mod build;
pub mod confinement;
pub mod container;
pub mod host;
pub mod http_ingress;
pub mod image;
mod local;
pub mod network;
pub mod service;
#[cfg(test)]
mod tests;
pub mod volume;

use crate::Authorizer;
use crate::Principal;
use crate::resource::{Resource, kind_of_data};
use gantry_http_server::ApiError;
use gantry_model::network::is_predefined;
use gantry_model::secret::DataSpec;
use gantry_model::service::LABEL_STACK;
use gantry_model::team::{TEAM_LABEL, team_of};
use gantry_rbac::{Kind, Labels, Limit, Operation, Verb};
use http::StatusCode;
use local::LocalNode;
use parking_lot::Mutex;

/// The refusals of one request, so that a user learns of all missing permissions at once.
#[derive(Default)]
pub struct Refusals(Mutex<Vec<ApiError>>);

impl Refusals {
    /// Records a refusal, and returns any other error.
    ///
    /// # Errors
    ///
    /// Fails if `result` is an error other than 403.
    pub fn record(&self, result: Result<(), ApiError>) -> Result<(), ApiError> {
        match result {
            Err(refusal) if refusal.status == StatusCode::FORBIDDEN => self.0.lock().push(refusal),
            other => return other,
        }
        Ok(())
    }

    /// Returns the refusals as one error, or `result` if there are none.
    ///
    /// # Errors
    ///
    /// A refusal hides any other error, which may come from an object that the client must not see.
    pub fn finish<T>(self, result: Result<T, ApiError>) -> Result<T, ApiError> {
        let mut all = self.0.into_inner().into_iter();
        let Some(mut first) = all.next() else { return result };
        for refusal in all {
            for line in refusal.reason().lines() {
                if !first.message.contains(line) {
                    first.message += &format!("\n{line}");
                }
            }
        }
        Err(first)
    }
}

/// Checks what one container, service, volume, network or build uses.
#[derive(Clone, Copy)]
pub struct Admission<'a> {
    node: &'a dyn LocalNode,
    principal: &'a Principal,
    /// The labels of the object, with its team.
    labels: &'a Labels,
    refusals: Option<&'a Refusals>,
    /// Whether the object exists, so that only the principal is checked.
    is_existing: bool,
}

impl<'a> Admission<'a> {
    /// Begins to check an object with these labels, which [`Principal::own`] has completed.
    pub fn new(authorizer: &'a Authorizer, principal: &'a Principal, labels: &'a Labels) -> Self {
        Self::on(authorizer, principal, labels)
    }

    fn on(node: &'a dyn LocalNode, principal: &'a Principal, labels: &'a Labels) -> Self {
        Self { node, principal, labels, refusals: None, is_existing: false }
    }

    /// Makes the checks go on after a refusal, which [`Refusals::finish`] then reports.
    fn collecting(self, refusals: &'a Refusals) -> Self {
        Self { refusals: Some(refusals), ..self }
    }

    /// Requires the use of a secret or config, for the principal and for the team.
    ///
    /// # Errors
    ///
    /// Returns 403 if one of them may not use it.
    pub fn data(&self, kind: Kind, spec: &DataSpec) -> Result<(), ApiError> {
        self.require(&Resource::data(kind, "", spec).operation(Verb::Use))
    }

    /// Checks that the team may have one more object on this node. `existing` returns the labels of all of
    /// its kind.
    fn check_another<I: IntoIterator<Item = Labels>>(
        &self,
        limit: Limit,
        noun: &str,
        existing: impl FnOnce() -> I,
    ) -> Result<(), ApiError> {
        let limits = self.principal.policy.limits(self.team());
        // The list is built only if it is read.
        let existing = std::iter::once_with(existing).flatten();
        limits.check_another(limit, noun, existing).map_err(|error| ApiError::bad_request(error.to_string()))
    }

    fn team(&self) -> &'a str {
        team_of(self.labels)
    }

    fn defer(&self, result: Result<(), ApiError>) -> Result<(), ApiError> {
        match self.refusals {
            Some(refusals) => refusals.record(result),
            None => result,
        }
    }

    /// Requires an operation on the host or on another object, for the principal and for the team.
    fn require(&self, operation: &Operation<'_>) -> Result<(), ApiError> {
        let permitted = self.principal.require(operation);
        // Nobody should ask for a share of an object that they cannot see.
        let is_hidden = permitted.is_err() && operation.kind.is_workload();
        self.defer(permitted)?;
        if is_hidden { Ok(()) } else { self.defer(self.check_team(operation)) }
    }

    /// Requires the use of an object that will have the name `name`, and adds the labels that the grant
    /// selects.
    fn claim(&self, kind: Kind, name: &str, labels: &mut Labels) -> Result<(), ApiError> {
        labels.insert(TEAM_LABEL.to_owned(), self.team().to_owned());
        // Among several grants on applications, only that on this object's own counts.
        let granted = self.principal.permissions.applications();
        if let Some(application) = self.labels.get(LABEL_STACK).filter(|it| granted.contains(it.as_str())) {
            labels.entry(LABEL_STACK.to_owned()).or_insert_with(|| application.clone());
        }
        let claimed = self.principal.claim(Verb::Use, kind, name, labels).and_then(|()| {
            confinement::check_operation(self.principal, &Operation::named(Verb::Use, kind, name))
        });
        // The node sets it.
        labels.remove(TEAM_LABEL);
        claimed
    }

    fn check_team(&self, operation: &Operation<'_>) -> Result<(), ApiError> {
        let (team, Operation { verb, kind, name, .. }) = (self.team(), operation);
        if !self.is_existing {
            confinement::check_operation(self.principal, operation)?;
        }
        if self.is_existing || self.principal.policy.team_may(team, operation) {
            return Ok(());
        }
        let mut grant = operation.to_string();
        let problem = match operation.team().filter(|_| kind.is_workload()) {
            Some(owner) => {
                grant += &format!(",team={owner}");
                format!("{kind} {name} belongs to team {owner}, which does not share it with team {team}")
            }
            None => format!("team {team} is not allowed to {verb} {kind} {name}").trim_end().to_owned(),
        };
        let who = self.principal.administrators();
        Err(ApiError::denied(format!(
            "{problem}. {who} can allow it: gantry team update {team} --allow-add {grant}"
        )))
    }
}

/// Checks that the principal may perform `verb` on an existing resource.
///
/// # Errors
///
/// Returns 403 if the principal lacks the permission. For `exec` on a container, fails like
/// [`container::enter`].
pub fn resource(
    authorizer: &Authorizer,
    principal: &Principal,
    verb: Verb,
    resource: &Resource,
) -> Result<(), ApiError> {
    match (verb, resource.kind) {
        (Verb::Exec, Kind::Container) => container::enter(authorizer, principal, &resource.id).map(drop),
        (Verb::Read, Kind::Network) if is_predefined(&resource.name) => {
            principal.require_some(verb, resource.kind)
        }
        _ => principal.require(&resource.operation(verb)),
    }
}

/// Checks that no object of another team has the name of a new container, network, secret or config with
/// these labels. The write would fail anyway, but with an error that names the other object's ID and not its
/// team.
///
/// # Errors
///
/// Returns 409 if one has.
pub fn check_name_is_free(
    authorizer: &Authorizer,
    principal: &Principal,
    kind: Kind,
    name: &str,
    labels: &Labels,
) -> Result<(), ApiError> {
    if !principal.policy.has_teams() {
        return Ok(());
    }
    let (node, state) = (&authorizer.node, authorizer.node.cluster.known_state().unwrap_or_default());
    let of_data = |spec: &DataSpec| spec.name.eq_ignore_ascii_case(name).then(|| spec.labels.clone());
    let holder = match kind {
        Kind::Container => node
            .engine
            .containers
            .get(name)
            .ok()
            .filter(|it| it.name == name)
            .map(|it| it.spec.program.labels.clone()),
        Kind::Network if !is_predefined(name) => {
            let local = node.networks.inspect(name).ok().map(|it| it.spec).filter(|it| it.name == name);
            local.or_else(|| Some(state.network_named(name)?.network.spec.clone())).map(|it| it.labels)
        }
        Kind::Secret => state.secrets().iter().find_map(|it| of_data(&it.spec)),
        Kind::Config => state.configs().iter().find_map(|it| of_data(&it.spec)),
        _ => None,
    };
    let other = holder.filter(|other| team_of(other) != team_of(labels));
    other.map_or(Ok(()), |other| Err(principal.name_in_use(kind.as_str(), name, &other)))
}

/// Admits a new secret or config, or a change to its labels.
///
/// # Errors
///
/// Returns 403 if the principal may not write the object or use its driver plugin.
pub fn data(
    principal: &Principal,
    kind: Kind,
    spec: &mut DataSpec,
    old: Option<&DataSpec>,
) -> Result<(), ApiError> {
    let name = old.map_or(&spec.name, |old| &old.name).clone();
    confinement::check_data(principal, kind, spec)?;
    match kind_of_data(kind, spec) {
        same if same == kind => principal.own(kind, &name, &mut spec.labels, old.map(|old| &old.labels))?,
        // This kind of object affects all teams.
        other => {
            principal.audit_event.is_about(Verb::Create.as_str(), other.as_str(), &name);
            principal.require(&Operation::on_all(Verb::Create, other))?;
            let team = team_of(&spec.labels).to_owned();
            principal.check_team(&team)?;
            gantry_model::team::set_team(&mut spec.labels, &team);
        }
    }
    let driver = spec.driver.iter().map(|driver| &driver.name).find(|name| !name.is_empty());
    driver.map_or(Ok(()), |name| principal.require(&Operation::named(Verb::Use, Kind::Plugin, name)))
}
