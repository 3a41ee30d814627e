//! Admission control for application deployments.
//!
//! The leader writes the services later, when the client's request is no longer available. This module
//! therefore checks the whole deployment up front, using the permissions of the user who submitted it. The
//! stored deployment refers to existing objects by ID.

mod data;
mod request;

use super::dry_run::DryRun;
use super::objects::Objects;
use super::preflight::Preflight;
use super::{check_host, clean, conflicts, unknown_labels, without_effect};
use crate::daemon::{Daemon, Shared};
use crate::routes::jobs::refused;
use crate::routes::settings::state;
use gantry_api::error::ObjectKind;
use gantry_auth::admission::Refusals;
use gantry_auth::resource::Resource;
use gantry_auth::{Principal, admission};
use gantry_cluster::ErrorKind;
use gantry_endpoints::applications::{CheckDeployment, SubmitDeployment};
use gantry_http_server::ApiError;
use gantry_model::digest::Digest;
use gantry_model::fault::FaultSpec;
use gantry_model::http_ingress::all_labels;
use gantry_model::id::ServiceId;
use gantry_model::service::{PortConfig, Service, ServiceSpec};
use gantry_model::team::{CONFINED_LABEL, DEFAULT_TEAM, TEAM_LABEL, set_team, team_of};
use gantry_planner::application::image_updates::{self, Setting};
use gantry_planner::application::objects::{Claim, Claimant};
use gantry_planner::application::removal::{self, DataConflict};
use gantry_planner::application::{self, Submission, is_up_to_date, operations, order, ports, references};
use gantry_planner::volume::pin::{self, Origin, PinError};
use gantry_planner::{Ids, State, find, validate};
use gantry_rbac::confinement::{Confinement, Level};
use gantry_rbac::{Kind, Labels, Operation, Verb};
use gantry_resources::Resource as _;
use gantry_resources::application::api::{DeployRequest, DeployResponse, ServiceChange};
use gantry_resources::application::{
    Application, Component, LABEL_STACK, Write, is_other_mode, is_part_of, service_key,
};
use gantry_resources::git_repository::GitRepository;
use gantry_resources::release::Release;
use request::{check_request, set_defaults};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How a deployment came about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The client sent the specs.
    Client,
    /// It stops, starts or restarts services.
    Services,
    /// It restores the release with this number.
    Rollback(u64),
    /// It gives the release with this number new images.
    Redeploy(u64),
}

impl Source {
    fn release(self) -> Option<u64> {
        match self {
            Self::Client | Self::Services => None,
            Self::Rollback(number) | Self::Redeploy(number) => Some(number),
        }
    }
}

/// Handles `POST /gantry/applications/{name}/check`, which reports what a deployment would change or why it
/// would be rejected.
pub async fn check(
    daemon: Shared,
    principal: Principal,
    CheckDeployment { name, body }: CheckDeployment,
) -> Result<DeployResponse, ApiError> {
    let (state, principal) = (state(&daemon).await?, confined(principal, &name, &body)?);
    Admission::new(&daemon, &principal, &state, &name, Source::Client, true).deploy(body).await
}

/// Handles `POST /gantry/applications/{name}/deploy`, which starts a deployment without waiting for it.
pub async fn submit(
    daemon: Shared,
    principal: Principal,
    SubmitDeployment { name, body }: SubmitDeployment,
) -> Result<DeployResponse, ApiError> {
    let (state, principal) = (daemon.cluster.state().await?, confined(principal, &name, &body)?);
    Admission::new(&daemon, &principal, &state, &name, Source::Client, false).deploy(body).await
}

/// Confines the principal if it installs a template. That can only take permissions away.
fn confined(principal: Principal, name: &str, request: &DeployRequest) -> Result<Principal, ApiError> {
    let (application, domain, allowed) =
        (name.to_owned(), String::new(), request.allowed_host_access.clone());
    if !allowed.is_empty() && !principal.is_unlimited() {
        return Err(ApiError::denied("only an administrator can allow a template to use the host"));
    }
    let confinement =
        Confinement { level: Level::Template, application, domain, allowed, addons: Vec::new() };
    Ok(principal.confined(request.is_template.then(|| confinement.into())))
}

/// Builds the 409 error for a deployment that the leader rejected. Either another deployment is in progress,
/// or `requested` is not the application's current generation.
pub(super) fn out_of_sequence(state: &State, name: &str, requested: u64) -> ApiError {
    let status = application::status(state, name);
    let (current, is_running) = (status.generation(), status.running().is_some());
    // If the generation matches, the conflicting deployment finished after the rejection.
    let message = if is_running || current == requested {
        format!(
            "another deployment of application {name} is in progress: generation {current} is being deployed"
        )
    } else {
        format!(
            "application {name} is at generation {current}, but the request specifies generation {requested}"
        )
    };
    ApiError::conflict(message).of_kind(Some(gantry_api::error::ErrorKind::DeploymentConflict))
}

/// Validates the name of an application.
pub(super) fn check_name(name: &str) -> Result<(), ApiError> {
    gantry_resources::application::check_name(name).map_err(|error| ApiError::bad_request(error.to_string()))
}

/// Returns a function that tags an error with the object that caused it, so that clients can locate that
/// object in the Compose files.
fn about(kind: ObjectKind, name: &str) -> impl FnOnce(ApiError) -> ApiError + use<> {
    let name = name.to_owned();
    move |error| error.about(kind, name)
}

/// Admission state for one deployment. Writes are simulated in the order in which the leader will apply them.
pub(super) struct Admission<'a> {
    daemon: &'a Daemon,
    principal: &'a Principal,
    name: &'a str,
    /// The team of everything that the deployment writes.
    team: String,
    source: Source,
    is_dry_run: bool,
    /// The state before the deployment.
    before: &'a State,
    copy: DryRun<'a>,
    /// The part of the deployment that has been admitted so far.
    spec: Application,
    /// Keys of the services that keep their currently stored spec, rather than the spec in the request.
    kept: BTreeSet<String>,
    objects: Vec<Claim>,
    response: DeployResponse,
    /// The specs of the services that need new containers, in the form that the managers would store.
    new_tasks: Vec<ServiceSpec>,
    /// The add-ons that a rollback with data leaves as they are, each with the reason.
    omitted_addons: Vec<String>,
}

impl<'a> Admission<'a> {
    pub fn new(
        daemon: &'a Daemon,
        principal: &'a Principal,
        before: &'a State,
        name: &'a str,
        source: Source,
        is_dry_run: bool,
    ) -> Self {
        let (copy, spec, response) =
            (DryRun::new(daemon, principal, before), Application::default(), DeployResponse::default());
        Self {
            daemon,
            principal,
            name,
            team: DEFAULT_TEAM.to_owned(),
            source,
            is_dry_run,
            before,
            copy,
            spec,
            kept: BTreeSet::new(),
            objects: Vec::new(),
            response,
            new_tasks: Vec::new(),
            omitted_addons: Vec::new(),
        }
    }

    /// Looks up a service within this application. A deployment never modifies other applications' services.
    fn existing(&self, service: &str) -> Option<&'a Service> {
        let found = self.before.service_named(service).map(AsRef::as_ref);
        found.filter(|found| is_part_of(&found.spec.labels, self.name))
    }

    /// Lets only a user who could change an image say that it follows its tag. Others deploy the new images,
    /// and an unchanged service has passed without a look at its privileges.
    async fn check_tracked(&self, request: &mut DeployRequest) -> Result<(), ApiError> {
        if self.source != Source::Client || self.principal.is_unlimited() {
            return Ok(());
        }
        let has_window = request.image_updates.as_ref().is_some_and(|it| !it.window.is_empty());
        let last = application::releases(self.before, self.name).pop();
        let is_new = |key: &String| last.is_none_or(|it| !it.spec.tracked_images.contains(key));
        let exists =
            |key: &String| request.services.get(key).is_some_and(|it| self.existing(&it.spec.name).is_some());
        let keys = request.tracked_images.iter().filter(|key| exists(key) && (has_window || is_new(key)));
        let digests =
            BTreeMap::from_iter(keys.map(|key| (key.clone(), Digest::from_content(b"").to_string())));
        if digests.is_empty() {
            return Ok(());
        }
        let mut changed = request.clone();
        operations::set_digests(&mut changed, &digests).map_err(refused)?;
        let mut trial =
            Admission::new(self.daemon, self.principal, self.before, self.name, self.source, true);
        trial.choose_team(&mut changed)?;
        match trial.run(&changed).await {
            Err(error) if has_window => {
                let message = format!(
                    "x-gantry.image-updates.window needs the permission to change the images: {}",
                    error.message
                );
                return Err(ApiError::forbidden(message));
            }
            Err(_) => request.tracked_images.retain(|key| !digests.contains_key(key)),
            Ok(()) => {}
        }
        Ok(())
    }

    /// Admits the deployment and, unless this is a dry run, hands it to the leader.
    pub async fn deploy(mut self, mut request: DeployRequest) -> Result<DeployResponse, ApiError> {
        let Self { daemon, principal, name, .. } = self;
        set_defaults(self.before, name, &mut request);
        check_request(name, &request)?;
        admission::confinement::check_deployment(principal, name, &request)?;
        if let Some(settings) = &request.image_updates {
            image_updates::validate(settings, daemon.cluster.now()).map_err(refused)?;
        }
        self.choose_team(&mut request)?;
        self.run(&request).await?;
        self.check_tracked(&mut request).await?;
        if !self.is_dry_run {
            self.check_is_due(&request)?;
        }
        // A service that is started again has run before, and `stop` must always succeed.
        if self.source != Source::Services {
            self.preflight().await?;
        }
        let snapshot = self.snapshot(&request)?;
        // This comes last, because its errors name flags that would not help with the others.
        self.check_data(self.proposal(&request))?;
        if self.is_dry_run {
            return Ok(self.response);
        }
        let mut submission = self.submission(request)?;
        if let Some(release) = &mut submission.release {
            release.snapshot = snapshot;
        }
        principal.audit_event.is_about("deploy", Application::KIND, name);
        let changed = self.response.services.iter().filter(|(_, change)| **change != ServiceChange::Keep);
        let changed: Vec<&str> = changed.map(|(key, _)| key.as_str()).collect();
        let (changed, removed) = (changed.join(", "), self.response.removed.join(", "));
        principal.audit_event.has_result(&format!("changes: {changed}; removes: {removed}"));
        if let Some(running) = application::status(self.before, name).running() {
            self.response
                .warnings
                .push(format!("canceled the deployment of {name} that {} started", running.user));
        }
        let requested = submission.generation;
        if let Err(error) = daemon.cluster.deploy(submission).await {
            let state = daemon.cluster.known_state().filter(|_| error.kind == ErrorKind::OutOfSequence);
            return Err(state.map_or_else(|| error.into(), |state| out_of_sequence(&state, name, requested)));
        }
        let generation = requested.saturating_add(1);
        let status = application::status(&daemon.cluster.known_state().unwrap_or_default(), name);
        let release =
            status.deployments.iter().find(|it| it.generation == generation).and_then(|it| it.release);
        Ok(DeployResponse { generation, release, ..self.response })
    }

    /// Puts all objects of a request into one team: the one that it names, or else that of the principal's
    /// grant. What a client sends never gets its team from an existing application, which another team may
    /// have created to receive it.
    fn choose_team(&mut self, request: &mut DeployRequest) -> Result<(), ApiError> {
        let Self { principal, name, before, .. } = *self;
        let verb = if request.release_source.is_some() { Verb::Update } else { Verb::Operate };
        let DeployRequest { services, networks, secrets, configs, generated_secrets, .. } = request;
        let first = services.values().next().map(|it| (it.spec.name.clone(), it.spec.labels.clone()));
        let mut all = Vec::from_iter(
            (services.values_mut().map(|it| &mut it.spec.labels))
                .chain(networks.iter_mut().map(|it| &mut it.labels))
                .chain(secrets.iter_mut().chain(configs).map(|it| &mut it.labels))
                .chain(generated_secrets.iter_mut().map(|it| &mut it.spec.labels)),
        );
        let mut named = BTreeSet::from_iter(all.iter().filter_map(|labels| labels.get(TEAM_LABEL).cloned()));
        if named.len() > 1 {
            let teams = Vec::from_iter(named).join(", ");
            return Err(ApiError::bad_request(format!(
                "invalid deployment of {name}: it names several teams: {teams}"
            )));
        }
        self.team = match named.pop_first() {
            Some(team) => team,
            None if self.source != Source::Client || all.is_empty() => {
                application::owner_labels(before, name).map_or(DEFAULT_TEAM, team_of).to_owned()
            }
            None => {
                let stack = || (format!("{name}_*"), [(LABEL_STACK.to_owned(), name.to_owned())].into());
                let (service, mut labels) = first.unwrap_or_else(stack);
                // A principal without a grant is refused with the object that needs one.
                drop(
                    principal
                        .claim(Verb::Create, Kind::Service, &service, &mut labels)
                        .or_else(|_| principal.claim(verb, Kind::Service, &service, &mut labels)),
                );
                team_of(&labels).to_owned()
            }
        };
        admission::application::check_team(principal, before, name, &self.team)?;
        admission::application::require(principal, before, name, verb)?;
        all.iter_mut().for_each(|labels| set_team(labels, &self.team));
        Ok(())
    }

    /// Fails if the deployment has to wait for another one, or for a removal.
    fn check_is_due(&self, request: &DeployRequest) -> Result<(), ApiError> {
        let name = self.name;
        if !application::status(self.before, name).accepts(request.generation, request.replace) {
            return Err(out_of_sequence(self.before, name, request.generation));
        }
        let conflict = removal::conflict(self.before, name, &self.spec, &self.objects);
        let Some(DataConflict { removal, object, down_node }) = conflict else { return Ok(()) };
        let Some(node) = down_node else {
            let error = ApiError::conflict(format!("{object} of application {name} is being removed"));
            return Err(error.of_kind(Some(gantry_api::error::ErrorKind::DeploymentConflict)));
        };
        Err(ApiError::conflict(format!(
            "cannot deploy {name} because the removal of {object} waits for node {node}, which is down. Start \
             the node, or remove it with `gantry node rm {node}`. To keep the data instead, run `gantry \
             resource rm removal {removal}`"
        )))
    }

    /// Asks the nodes whether they could run the new tasks.
    async fn preflight(&self) -> Result<(), ApiError> {
        let (mut preflight, after) = (Preflight::new(self.daemon), &self.copy.state);
        for spec in &self.new_tasks {
            conflicts::check_ports(after, spec)
                .map_err(ApiError::from)
                .map_err(about(ObjectKind::Service, &spec.name))?;
            preflight.run(after, spec).await.map_err(about(ObjectKind::Service, &spec.name))?;
        }
        Ok(())
    }

    fn admit_objects(&mut self, request: &DeployRequest) -> Result<(), ApiError> {
        let Self { daemon, principal, is_dry_run, .. } = *self;
        let claimant = Claimant { state: self.before, application: self.name, team: &self.team };
        let objects = Objects { daemon, principal, claimant, is_dry_run };
        self.objects = objects.admit(request, &mut self.copy, &mut self.response)?;
        let has_objects = self.objects.iter().any(|claim| !matches!(claim, Claim::Use(_)));
        if has_objects {
            admission::application::require(principal, self.before, self.name, Verb::Update)?;
        }
        Ok(())
    }

    async fn run(&mut self, request: &DeployRequest) -> Result<(), ApiError> {
        if let Source::Rollback(number) = self.source {
            (self.spec.is_rollback, self.copy.is_rollback) = (true, true);
            self.response.restored_release = Some(number);
        }
        if let Some(number) = self.source.release() {
            admission::application::require_release(self.principal, self.before, self.name, number)?;
            let specs = request.services.values().map(|service| &service.spec);
            references::check_rollback(self.before, self.name, number, specs).map_err(refused)?;
        }
        self.admit_objects(request)?;
        let is_own = self.source.release().is_some() || !request.release_commit.is_empty();
        let from_git = self.before.resources().get::<GitRepository>(self.name).is_some();
        if from_git && !is_own && request.release_source.is_some() {
            self.response.warnings.push(format!(
                "{0} is deployed from Git. This deployment lacks the variables that are set there, and the next commit \
                 replaces it. To return to the repository's version, run `gantry git redeploy {0}`",
                self.name
            ));
        }
        let order = order::sorted(&request.services).map_err(|keys| {
            let keys = keys.join(", ");
            ApiError::bad_request(format!(
                "invalid deployment of {}: DependsOn: there is a cycle among {keys}",
                self.name
            ))
        })?;
        let existing =
            |names: &[String]| names.iter().filter_map(|name| self.existing(name)).collect::<Vec<_>>();
        let (mut first, mut last) = (existing(&request.remove_first), existing(&request.remove_last));
        let proposal = self.proposal(request);
        // A service that was renamed must stop writing before it starts under its new name.
        first.extend(last.extract_if(.., |old| proposal.takes_over_from(old)));
        self.response.removed =
            first.iter().chain(&last).map(|it| service_key(&it.spec).to_owned()).collect();
        self.move_ports(request, &first)?;
        for service in first {
            if self.copy.state.service(&service.id).is_some() {
                self.copy.remove(service).map_err(about(ObjectKind::Service, &service.spec.name))?;
                self.spec.remove_first.push(service.id.clone());
            }
        }
        let refusals = Refusals::default();
        for key in order {
            let wanted = &request.services[key];
            let admitted =
                self.service(key, wanted.clone()).map_err(about(ObjectKind::Service, &wanted.spec.name));
            if admitted.is_err() {
                self.principal.audit_event.keep_target();
            }
            if let Err(error) = refusals.record(admitted) {
                return refusals.finish(Err(error));
            }
            // Yield so that an application with hundreds of services does not starve other requests.
            tokio::task::yield_now().await;
        }
        refusals.finish(Ok(()))?;
        // Routes may refer to services that are written after their own.
        let after = &self.copy.state;
        let changed = request
            .services
            .iter()
            .filter(|(key, _)| self.response.services.get(*key) != Some(&ServiceChange::Keep));
        let changed: Vec<_> =
            changed.filter_map(|(_, service)| Some(&after.service_named(&service.spec.name)?.spec)).collect();
        self.response.warnings.extend(crate::routes::ingress_config::label_warnings(after, &changed));
        for service in last {
            self.copy.admit_removal(service).map_err(about(ObjectKind::Service, &service.spec.name))?;
            self.spec.remove_last.push(service.id.clone());
        }
        if application::services(self.before, self.name).next().is_none()
            && let Some(service) = application::services(&self.copy.state, self.name).next()
        {
            admission::application::require_new(self.principal, self.name, service)?;
        }
        if request.release_source.is_some() {
            let new =
                application::new_faults(&self.copy.state, self.name, &request.faults).map_err(refused)?;
            if !new.is_empty() {
                self.principal.require(&Operation::on_all(Verb::Create, Kind::Fault))?;
            }
            let warning =
                |it: &&FaultSpec| format!("fault {} is injected once the deployment succeeds", it.name);
            self.response.warnings.extend(new.iter().map(warning));
            self.spec.faults = Some(request.faults.clone());
        }
        self.check_pins(request)
    }

    fn origin(&self, request: &DeployRequest) -> Origin {
        let node = request.has_local_paths.then(|| self.daemon.cluster.info().node_id);
        Origin { node, is_rollback: self.source.release().is_some() }
    }

    /// Simulates pinning the deployment's services to nodes, and reports any resulting errors and warnings.
    /// Nothing is stored here, because the leader pins the services later.
    fn check_pins(&mut self, request: &DeployRequest) -> Result<(), ApiError> {
        let (origin, now, mut ids) = (self.origin(request), self.daemon.cluster.now(), Ids::new([0; 32]));
        let pins = pin::plan(self.before, self.name, &self.spec, &origin, now, &mut ids)
            .map_err(|PinError { service, reason }| refused(reason).about(ObjectKind::Service, service))?;
        self.response.warnings.extend(pins.warnings);
        Ok(())
    }

    fn move_ports(&mut self, request: &DeployRequest, removed: &[&'a Service]) -> Result<(), ApiError> {
        let (nothing, specs) =
            (ServiceSpec::default(), request.services.values().map(|service| &service.spec));
        let updated = specs.clone().filter_map(|spec| Some((self.existing(&spec.name)?, spec)));
        let changes: Vec<_> = updated.chain(removed.iter().map(|service| (*service, &nothing))).collect();
        let mut moves = ports::moves(&changes, &specs.flat_map(ServiceSpec::ports).collect::<Vec<_>>());
        for (id, ports) in moves.release.iter_mut().chain(&mut moves.acquire) {
            let Some(service) = self.before.service(id) else { continue };
            let verb =
                if removed.iter().any(|removed| removed.id == *id) { Verb::Delete } else { Verb::Update };
            let admitted = self.principal.require(&Resource::service(service).operation(verb));
            admitted
                .and_then(|()| self.set_ports(id, ports))
                .map_err(about(ObjectKind::Service, &service.spec.name))?;
        }
        self.response.moves_ports = !moves.ports.is_empty();
        self.spec.port_moves = moves;
        Ok(())
    }

    fn set_ports(&mut self, id: &ServiceId, wanted: &mut Vec<PortConfig>) -> Result<(), ApiError> {
        let Some(old) = self.copy.state.service(id) else { return Ok(()) };
        let mut spec = ports::with_ports(&old.spec, wanted);
        self.copy.choose_ports(&mut spec, Some(old))?;
        *wanted = spec.ports().to_vec();
        self.copy.write(spec, Some(id)).map(drop)
    }

    fn service(&mut self, key: &str, mut wanted: Component) -> Result<(), ApiError> {
        let spec = &mut wanted.spec;
        let existing = self.existing(&spec.name);
        let old = existing.filter(|old| !is_other_mode(&old.spec, spec));
        wanted.write = match (existing, old) {
            (_, Some(old)) => Write::Update(old.id.clone()),
            (Some(other), None) => self.copy.remove(other).map(|()| Write::Replace(other.id.clone()))?,
            (None, None) => Write::Create,
        };
        let credentials = spec.task_template.container_spec.as_mut().and_then(|it| it.pull_auth.take());
        // Reread the service, because `move_ports` may have changed it.
        let current = old.and_then(|old| self.copy.state.service(&old.id)).cloned();
        // An unchanged protected service keeps its stored spec, even if the leader restarts it.
        let protected = old.filter(|_| !self.principal.is_unlimited());
        let is_kept = |old: &&Service| {
            !wanted.recreate.applies(false)
                && current.as_deref() == Some(*old)
                && is_up_to_date(&self.copy.state, &old.spec, spec)
        };
        if let Some(old) = protected.filter(is_kept) {
            // Otherwise admission could add labels, which would recreate the containers.
            spec.clone_from(&old.spec);
            clean(spec);
            self.kept.insert(key.to_owned());
        }
        references::check_networks(&self.copy.state, spec).map_err(refused)?;
        if self.copy.admit(spec, old)? == Verb::Operate
            && let Some(old) = protected
        {
            wanted.write = Write::Scale(old.id.clone());
        }
        // Admission lifts this limit for an administrator, but nobody has looked at an updated image.
        let is_confined = |old: &Service| all_labels(&old.spec).any(|(key, _)| key == CONFINED_LABEL);
        if matches!(self.source, Source::Redeploy(_)) && old.is_some_and(is_confined) {
            let container = spec.task_template.container_spec.iter_mut();
            container.for_each(|it| drop(it.labels.insert(CONFINED_LABEL.to_owned(), "true".to_owned())));
        }
        self.copy.choose_ports(spec, current.as_deref())?;
        let follows_change =
            wanted.depends_on.iter().any(|(other, on)| match self.response.services.get(other) {
                None | Some(ServiceChange::Keep) => false,
                Some(change) => on.restarts_after(*change == ServiceChange::Restart),
            });
        let change = match current.filter(|current| is_up_to_date(&self.copy.state, &current.spec, spec)) {
            None => self.write(spec, existing, old)?,
            Some(current)
                if wanted.recreate.applies(follows_change)
                    || application::needs_start(self.before, &current) =>
            {
                ServiceChange::Restart
            }
            Some(_) => ServiceChange::Keep,
        };
        // The credentials replace those of an unchanged service too.
        let may_update = |old: &Service| self.principal.may(&Resource::service(old).operation(Verb::Update));
        let credentials = credentials.filter(|_| protected.is_none_or(may_update));
        spec.task_template.container_spec.iter_mut().for_each(|it| it.pull_auth.clone_from(&credentials));
        references::pin(&self.copy.state, spec);
        self.response.services.insert(key.to_owned(), change);
        self.spec.services.insert(key.to_owned(), wanted);
        Ok(())
    }

    /// Validates a new or changed spec by simulating the write. `existing` is the service that is currently
    /// deployed, if any. If that service is updated in place, `old` is the same service. If that service is
    /// replaced, `old` is `None`.
    fn write(
        &mut self,
        spec: &ServiceSpec,
        existing: Option<&Service>,
        old: Option<&Service>,
    ) -> Result<ServiceChange, ApiError> {
        check_host(self.daemon, spec)?;
        let stored = self.copy.write(spec.clone(), old.map(|old| &old.id))?;
        let (after, warnings) = (&self.copy.state, &mut self.response.warnings);
        // A service that is only stopped or started has had its warnings.
        if self.source != Source::Services {
            warnings.extend(
                [without_effect(spec), unknown_labels(spec), validate::service_warnings(after, &stored)]
                    .concat(),
            );
        }
        warnings.extend(crate::routes::diagnostics::blocked_service_ports(self.daemon, spec));
        let has_same_tasks = |old: &ServiceSpec| {
            !old.is_stopped() && old.task_template == stored.task_template && old.ports() == stored.ports()
        };
        if self.source != Source::Services && !old.is_some_and(|old| has_same_tasks(&old.spec)) {
            conflicts::check(after, &stored)?;
            self.new_tasks.push(stored.clone());
        }
        let Some(existing) = existing else { return Ok(ServiceChange::Create) };
        let has_backups = |spec: &ServiceSpec| spec.enables(gantry_model::backup::LABEL);
        if self.source.release().is_some() && has_backups(&existing.spec) && !has_backups(&stored) {
            self.response.warnings.push(format!("service {} will no longer be backed up", stored.name));
        }
        if !self.principal.may(&Resource::service(existing).operation(Verb::Read)) {
            return Ok(ServiceChange::Update(Vec::new()));
        }
        let network_name = |target: &str| {
            find::network(after, target).map_or_else(|_| target.to_owned(), |it| it.network.spec.name.clone())
        };
        Ok(ServiceChange::Update(gantry_compose::application::diff(&existing.spec, &stored, network_name)))
    }

    /// Builds the submission that the leader stores.
    fn submission(&mut self, mut request: DeployRequest) -> Result<Submission, ApiError> {
        let origin = self.origin(&request);
        let (principal, name, mut spec) = (self.principal, self.name, std::mem::take(&mut self.spec));
        // A release may contain only specs that passed admission, now or earlier, because a rollback can run
        // with another user's permissions.
        let earlier = application::releases(self.before, name);
        for (key, requested) in request.services.iter_mut().filter(|(key, _)| self.kept.contains(*key)) {
            let stored = &spec.services[key].spec;
            let released = earlier
                .iter()
                .rev()
                .filter_map(|release| release.spec.services.get(key))
                .find(|it| is_up_to_date(self.before, stored, it));
            requested.spec.clone_from(released.unwrap_or(stored));
        }
        let mut release = request.release_source.map(|source| Release {
            user: principal.name(),
            source,
            commit: request.release_commit,
            is_rollback: spec.is_rollback,
            files: request.release_files,
            tracked_images: request.tracked_images,
            faults: request.faults,
            ..release(request.services, &spec)
        });
        let redeployed_at =
            matches!(self.source, Source::Redeploy(_)).then(|| self.daemon.cluster.now().into());
        if let Some(release) = &mut release {
            release.refreshed_at = image_updates::refresh_times(self.before, name, release, redeployed_at);
        }
        let image_updates = match (self.source, &release) {
            (Source::Client, Some(_)) => request.image_updates.map_or(Setting::Off, Setting::On),
            _ => Setting::Keep,
        };
        spec.prune = request.prune;
        if principal.require_all().is_ok() {
            spec.project_files = request.project_files;
        }
        if !request.secret_key.0.is_empty() {
            admission::application::require(principal, self.before, name, Verb::Update)?;
            spec.secret_key = request.secret_key;
        }
        spec.deadline = request
            .timeout
            .and_then(|seconds| self.daemon.cluster.now().checked_add(Duration::from_secs(seconds)).ok());
        spec.submitter = principal.permissions.user.as_deref().map(str::to_owned);
        spec.trace = gantry_telemetry::span::current();

        let services: Vec<&Labels> =
            application::services(&self.copy.state, name).map(|service| &service.spec.labels).collect();
        let mut labels = common_labels(&services);
        labels.insert(LABEL_STACK.to_owned(), name.to_owned());
        labels.insert(TEAM_LABEL.to_owned(), self.team.clone());
        if services.is_empty() && self.before.resources().get::<Application>(name).is_none() {
            admission::application::claim(principal, Verb::Create, name, &mut labels)?;
        }
        set_team(&mut labels, &self.team);
        let (name, generation, user) = (name.to_owned(), request.generation, principal.name());
        let (replace, objects, ids) =
            (request.replace, std::mem::take(&mut self.objects), Default::default());
        let volumes = request.volumes.clone();
        Ok(Submission {
            name,
            labels,
            generation,
            replace,
            objects,
            volumes,
            user,
            spec,
            release,
            image_updates,
            origin,
            ids,
        })
    }
}

/// Builds the release for the requested services, with the labels that admission has added for a grant.
fn release(requested: BTreeMap<String, Component>, admitted: &Application) -> Release {
    let mut release = Release::default();
    for (key, Component { mut spec, depends_on, .. }) in requested {
        let Some(admitted) = admitted.services.get(&key).map(|service| &service.spec) else { continue };
        spec.labels.clone_from(&admitted.labels);
        if let (Some(own), Some(admitted)) =
            (&mut spec.task_template.container_spec, &admitted.task_template.container_spec)
        {
            (own.labels, own.mounts, own.pull_auth) =
                (admitted.labels.clone(), admitted.mounts.clone(), None);
        }
        release.dependencies.extend((!depends_on.is_empty()).then(|| (key.clone(), depends_on)));
        release.services.insert(key, spec);
    }
    release
}

/// Returns the labels common to all services, excluding service configuration labels.
pub(super) fn common_labels(services: &[&Labels]) -> Labels {
    let is_setting = |key: &str| {
        key != TEAM_LABEL
            && ["com.docker.compose.", "gantry.", "traefik."].iter().any(|prefix| key.starts_with(prefix))
    };
    let mut labels = services.first().copied().cloned().unwrap_or_default();
    labels
        .retain(|key, value| !is_setting(key) && services.iter().all(|other| other.get(key) == Some(value)));
    labels
}
