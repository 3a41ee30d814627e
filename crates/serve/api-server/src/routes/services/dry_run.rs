//! Simulates a deployment's writes on a copy of the cluster state.
//!
//! Each simulated write goes through the same admission control and validation as a real write. Each write
//! also sees the results of the writes before it. The simulation reserves no resources, so the leader
//! validates the writes again when it applies them.

use super::{clean, ports};
use crate::daemon::Daemon;
use crate::routes::jobs::refused;
use gantry_auth::resource::Resource;
use gantry_auth::{Principal, admission};
use gantry_http_server::ApiError;
use gantry_model::id::ServiceId;
use gantry_model::service::{PortConfig, PublishMode, Service, ServiceSpec};
use gantry_model::team::{DEFAULT_TEAM, TEAM_LABEL};
use gantry_planner::validate::ValidationError;
use gantry_planner::write::{self, Target};
use gantry_planner::{Change, Object, State};
use gantry_rbac::Verb;

pub fn random<const N: usize>() -> Result<[u8; N], ApiError> {
    let mut random = [0; N];
    getrandom::fill(&mut random)
        .map_err(|error| ApiError::internal(format!("failed to read random bytes: {error}")))?;
    Ok(random)
}

/// Converts a validation error from a simulated write to an API error. If a quota was exceeded, appends a
/// hint. Services are updated one at a time, so an intermediate step can exceed the quota even if the final
/// application would fit.
fn refused_write(error: ValidationError) -> ApiError {
    let is_quota = matches!(error, ValidationError::QuotaExceeded(_));
    let mut refusal = refused(error);
    if is_quota {
        refusal.message += ". Services are updated one at a time, and the application must fit within the quota after each update. If the application would fit once all updates are done, free up quota first: (1) run `gantry compose stop SERVICE` for each service that will use fewer resources, (2) run `gantry compose rm --stop SERVICE` for each service that will be removed. If you roll back afterward, specify the release number";
    }
    refusal
}

/// A copy of the cluster state, and the principal on whose behalf it is modified.
pub struct DryRun<'a> {
    daemon: &'a Daemon,
    principal: &'a Principal,
    pub state: State,
    /// Whether services are written as by a rollback, without a staged update.
    pub is_rollback: bool,
    /// The host-mode ports that services currently publish.
    of_tasks: Vec<PortConfig>,
}

impl<'a> DryRun<'a> {
    pub fn new(daemon: &'a Daemon, principal: &'a Principal, state: &State) -> Self {
        let ports = state.services().iter().flat_map(|service| service.spec.ports());
        let of_tasks = ports.filter(|port| port.publish_mode == PublishMode::Host).cloned().collect();
        Self { daemon, principal, state: state.clone(), is_rollback: false, of_tasks }
    }

    /// Checks that the caller may remove the service now, and returns the change that does it.
    pub fn admit_removal(&self, service: &Service) -> Result<Change, ApiError> {
        admission::resource(
            &self.daemon.authorizer,
            self.principal,
            Verb::Delete,
            &Resource::service(service),
        )?;
        write::removal(service).map_err(refused)
    }

    pub fn remove(&mut self, service: &Service) -> Result<(), ApiError> {
        self.apply(self.admit_removal(service)?)
    }

    /// Runs admission control on `spec`, and may modify the spec. `old` is the service before the deployment.
    /// Returns `Operate` if the spec only scales or restarts the service. In that case, the spec's contents
    /// were not checked.
    pub fn admit(&self, spec: &mut ServiceSpec, old: Option<&Service>) -> Result<Verb, ApiError> {
        // Clients never see registry credentials, so ignore them when comparing specs.
        let mut old = old.cloned();
        old.iter_mut().for_each(|old| clean(&mut old.spec));
        let is_operated =
            old.as_ref().is_some_and(|old| admission::service::is_only_operated(&old.spec, spec));
        if !is_operated {
            // Without the label, a user who has several teams could get another one for this service.
            spec.labels.entry(TEAM_LABEL.to_owned()).or_insert_with(|| DEFAULT_TEAM.to_owned());
        }
        admission::service::write_in(
            &self.daemon.authorizer,
            self.principal,
            &self.state,
            spec,
            old.as_ref(),
        )?;
        Ok(if is_operated { Verb::Operate } else { Verb::Update })
    }

    /// Resolves port ranges to single ports, and checks that the ports are free on this host.
    pub fn choose_ports(&self, spec: &mut ServiceSpec, old: Option<&Service>) -> Result<(), ApiError> {
        ports::settle_in(self.daemon, &self.state, spec, old, &self.of_tasks)
    }

    /// Simulates creating a service, or updating the service `old`. Returns the spec as the managers would
    /// store it.
    pub fn write(&mut self, spec: ServiceSpec, old: Option<&ServiceId>) -> Result<ServiceSpec, ApiError> {
        let target = match old.and_then(|id| self.state.service(id)) {
            Some(old) if self.is_rollback => Target::Rollback(old),
            Some(old) => Target::Existing(old, old.version),
            None => Target::New(ServiceId::from_random(random()?)),
        };
        let mut service =
            write::service(&self.state, target, spec, self.daemon.cluster.now()).map_err(refused_write)?;
        let spec = service.spec.clone();
        // Release the old ports and claim the new ones, as the planner does after a real write.
        service.endpoint.ports = service.spec.ports().to_vec();
        self.apply(Change::force(Object::Service(Box::new(service))))?;
        Ok(spec)
    }

    pub fn apply(&mut self, change: Change) -> Result<(), ApiError> {
        let applied = self.state.apply(self.state.index() + 1, self.daemon.cluster.now(), &[change]);
        applied.map_err(|refused| ApiError::conflict(refused.reason.to_string()))
    }
}
