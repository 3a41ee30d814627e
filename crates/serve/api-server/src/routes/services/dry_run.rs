//! A rehearsal: the writes of a deployment, made on a copy of the cluster's state. Each one passes the admission and the
//! checks of the real write, and sees those before it. New tasks are tried on the nodes. So a client learns of a refusal before it has changed anything.
//!
//! Nothing is reserved. The real writes are checked again.

use super::preflight::Preflight;
use super::{check_host, clean, conflicts, ports};
use crate::daemon::{Daemon, Shared};
use crate::routes::secrets::check_certificate;
use gantry_auth::resource::Resource;
use gantry_auth::{Principal, admission};
use gantry_cluster::ErrorKind;
use gantry_http_server::{ApiError, Json, Reply, stream};
use gantry_model::id::{ConfigId, NetworkId, SecretId, ServiceId};
use gantry_model::network::{Network, NetworkSpec};
use gantry_model::secret::{Config, DataSpec, Secret};
use gantry_model::service::{PortConfig, PublishMode, ServiceSpec};
use gantry_planner::validate::{self, ValidationError};
use gantry_planner::{Change, ClusterNetwork, Object, ObjectRef, State, edit};
use gantry_rbac::{Kind, Verb};
use http::StatusCode;
use serde::Deserialize;

/// Each write looks at those before it, so their number has a limit.
const MAX_WRITES: usize = 5000;

/// Body of `POST /gantry/services/check`. Networks, secrets and configs that are there already are passed over.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct DryRunBody {
    networks: Vec<NetworkSpec>,
    secrets: Vec<DataSpec>,
    configs: Vec<DataSpec>,
    /// Names of services that are removed before the others are written.
    remove: Vec<String>,
    /// Services that are created or updated, in this order.
    services: Vec<ServiceSpec>,
}

/// Answers with the first refusal. Its message begins with the kind and the name of the thing: `service shop_web: `.
pub(super) async fn check(daemon: Shared, principal: Principal, Json(writes): Json<DryRunBody>) -> Reply {
    let DryRunBody { networks, secrets, configs, remove, services } = &writes;
    if networks.len() + secrets.len() + configs.len() + remove.len() + services.len() > MAX_WRITES {
        return Err(ApiError::bad_request(format!("a deployment may have at most {MAX_WRITES} parts")));
    }
    let state = match daemon.cluster.state().await {
        Ok(state) => State::clone(&state),
        // The real deployment makes it a cluster of one.
        Err(error) if error.kind == ErrorKind::NotInSwarm => State::default(),
        Err(error) => return Err(error.into()),
    };
    let ports = state.services().iter().flat_map(|service| service.spec.ports());
    let of_tasks = ports.filter(|port| port.publish_mode == PublishMode::Host).cloned().collect();
    let mut stage = DryRun { daemon: &daemon, principal: &principal, state, of_tasks };
    for spec in writes.networks {
        let about = about("network", &spec.name);
        stage.network(spec).map_err(about)?;
    }
    for spec in writes.secrets {
        let about = about("secret", &spec.name);
        stage.secret(spec).map_err(about)?;
    }
    for spec in writes.configs {
        let about = about("config", &spec.name);
        stage.config(spec).map_err(about)?;
    }
    for name in &writes.remove {
        stage.remove(name).map_err(about("service", name))?;
    }
    let mut new = Vec::new();
    for spec in writes.services {
        let about = about("service", &spec.name);
        new.extend(stage.service(spec).map_err(about)?);
        // An application may have hundreds, and other requests wait for this thread.
        tokio::task::yield_now().await;
    }
    let mut trial = Preflight::new(&daemon);
    for spec in &new {
        let about_it = || about("service", &spec.name);
        conflicts::check_ports(&stage.state, spec).map_err(ApiError::bad_request).map_err(about_it())?;
        trial.run(&stage.state, spec).await.map_err(about_it())?;
    }
    stream::empty(StatusCode::NO_CONTENT)
}

fn about(kind: &str, name: &str) -> impl FnOnce(ApiError) -> ApiError + use<> {
    let resource = format!("{kind} {name}");
    move |error| ApiError { message: format!("{resource}: {}", error.message), ..error }
}

fn refused(error: ValidationError) -> ApiError {
    gantry_cluster::Error::from(error).into()
}

fn random() -> Result<[u8; 17], ApiError> {
    let mut random = [0; 17];
    getrandom::fill(&mut random).map_err(|error| ApiError::internal(format!("draw an id: {error}")))?;
    Ok(random)
}

/// The copy of the state, and who writes to it.
struct DryRun<'a> {
    daemon: &'a Daemon,
    principal: &'a Principal,
    state: State,
    /// The ports that containers of services have on their nodes now.
    of_tasks: Vec<PortConfig>,
}

impl DryRun<'_> {
    fn apply(&mut self, change: Change) -> Result<(), ApiError> {
        let applied = self.state.apply(self.state.index() + 1, self.daemon.cluster.now(), &[change]);
        applied.map_err(|refused| ApiError::conflict(refused.reason.to_string()))
    }

    fn network(&mut self, mut spec: NetworkSpec) -> Result<(), ApiError> {
        if self.state.network_named(&spec.name).is_some() {
            return Ok(());
        }
        admission::network::create(&self.daemon.authorizer, self.principal, &mut spec)?;
        let spec = validate::network_spec(&self.state, spec).map_err(refused)?;
        let network =
            Network { id: NetworkId::from_random(random()?).to_string(), created: String::new(), spec };
        self.apply(Change::create(Object::Network(Box::new(ClusterNetwork {
            network,
            ..Default::default()
        }))))
    }

    fn secret(&mut self, mut spec: DataSpec) -> Result<(), ApiError> {
        if self.state.secrets().iter().any(|known| known.spec.name == spec.name) {
            return Ok(());
        }
        admission::data(self.principal, Kind::Secret, &mut spec, None)?;
        check_certificate(&spec)?;
        let spec = validate::secret_spec(&self.state, spec, None).map_err(refused)?;
        let secret = Secret { id: SecretId::from_random(random()?), spec, ..Secret::default() };
        self.apply(Change::create(Object::Secret(Box::new(secret))))
    }

    fn config(&mut self, mut spec: DataSpec) -> Result<(), ApiError> {
        if self.state.configs().iter().any(|known| known.spec.name == spec.name) {
            return Ok(());
        }
        admission::data(self.principal, Kind::Config, &mut spec, None)?;
        let spec = validate::config_spec(&self.state, spec, None).map_err(refused)?;
        let config = Config { id: ConfigId::from_random(random()?), spec, ..Config::default() };
        self.apply(Change::create(Object::Config(Box::new(config))))
    }

    fn remove(&mut self, name: &str) -> Result<(), ApiError> {
        let Some(service) = self.state.service_named(name).cloned() else { return Ok(()) };
        let resource = Resource::service(&service);
        self.principal.audit_event.is_about(Verb::Delete.as_str(), resource.kind.as_str(), &resource.name);
        admission::resource(&self.daemon.authorizer, self.principal, Verb::Delete, &resource)?;
        self.apply(Change::delete(ObjectRef::Service(service.id.clone())))
    }

    /// Returns the specification as the managers keep it, if its containers differ from the present ones.
    fn service(&mut self, mut spec: ServiceSpec) -> Result<Option<ServiceSpec>, ApiError> {
        let (daemon, state, now) = (self.daemon, &self.state, self.daemon.cluster.now());
        let old = state.service_named(&spec.name).map(|old| &**old);
        clean(&mut spec);
        admission::service::write_in(&daemon.authorizer, self.principal, state, &mut spec, old)?;
        check_host(daemon, &spec)?;
        ports::settle_in(daemon, state, &mut spec, old, &self.of_tasks)?;
        let spec = validate::service_spec(state, spec, old).map_err(refused)?;
        validate::job_times(&spec, old, now).map_err(refused)?;
        let is_like = |old: &ServiceSpec| {
            !old.is_stopped() && old.task_template == spec.task_template && old.ports() == spec.ports()
        };
        let new = old.is_none_or(|old| !is_like(&old.spec)).then(|| spec.clone());
        new.iter().try_for_each(|spec| conflicts::check(state, spec)).map_err(ApiError::bad_request)?;
        let mut service = match old {
            Some(old) => edit::service_updated(old, old.version, spec, now).map_err(refused)?,
            None => edit::service_created(ServiceId::from_random(random()?), spec),
        };
        // The planner does this after a real write: the old ports are free, and the new ones are taken.
        service.endpoint.ports = service.spec.ports().to_vec();
        self.apply(Change::force(Object::Service(Box::new(service))))?;
        Ok(new)
    }
}
