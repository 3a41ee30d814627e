//! Resolves the resource in a request path to the name and labels that authorization depends on.

use crate::Authorizer;
use crate::Principal;
use axum::extract::{FromRequestParts, RawPathParams};
use gantry_compose::application::LABEL_PATH;
use gantry_endpoints::permission::ResourceParam;
use gantry_engine::{ContainerView, VolumeView};
use gantry_http_server::ApiError;
use gantry_model::network::Network;
use gantry_model::secret::DataSpec;
use gantry_model::service::{Service, ServiceSpec};
use gantry_model::task::Task;
use gantry_model::{job, team};
use gantry_planner::cluster_volume;
use gantry_planner::team::Quota;
use gantry_planner::{State, find, kinds};
use gantry_rbac::{Kind, Labels, Operation, Verb};
use gantry_resources::application::LABEL_STACK;
use gantry_resources::channel::{self, Channel};
use gantry_resources::silence::Silence;
use gantry_resources::{Metadata, RawResource, from_value};
use http::request::Parts;

/// The attributes of a resource that matter for authorization.
#[derive(Debug, Clone)]
pub struct Resource {
    /// The RBAC kind that grants must cover.
    pub kind: Kind,
    /// An unambiguous reference to the resource: its ID, or the name for a volume.
    pub id: String,
    /// The name that grants are matched against.
    pub name: String,
    /// The labels that grants are matched against.
    pub labels: Labels,
}

impl Resource {
    fn new(kind: Kind, id: &str, name: &str, labels: &Labels) -> Self {
        Self { kind, id: id.to_owned(), name: name.to_owned(), labels: labels.clone() }
    }

    /// Returns the operation that applies `verb` to this resource.
    pub fn operation(&self, verb: Verb) -> Operation<'_> {
        Operation::new(verb, self.kind, &self.name, &self.labels)
    }

    /// Returns the authorization attributes of a container.
    pub fn container(view: &ContainerView) -> Self {
        Self::new(Kind::Container, view.id.as_str(), &view.name, &view.spec.program.labels)
    }

    /// Returns the authorization attributes of a volume.
    pub fn volume(volume: &VolumeView) -> Self {
        Self::new(Kind::Volume, &volume.name, &volume.name, &volume.labels)
    }

    /// Returns the authorization attributes of a network.
    pub fn network(network: &Network) -> Self {
        Self::new(Kind::Network, network.id.as_str(), &network.spec.name, &network.spec.labels)
    }

    /// Returns the authorization attributes of a service or job.
    pub fn service(service: &Service) -> Self {
        Self::new(
            kind_of_service(&service.spec),
            service.id.as_str(),
            &service.spec.name,
            &service.spec.labels,
        )
    }

    /// Returns the attributes that stand for all containers of a service, by its team and application.
    pub fn containers_of(service: &Service) -> Self {
        Self { kind: Kind::Container, ..Self::service(service) }
    }

    /// Returns the authorization attributes of a secret or config.
    pub fn data(kind: Kind, id: &str, spec: &DataSpec) -> Self {
        Self::new(kind_of_data(kind, spec), id, &spec.name, &spec.labels)
    }
}

/// Returns [`Kind::Job`] if the spec's labels make it a job, and [`Kind::Service`] otherwise.
pub fn kind_of_service(spec: &ServiceSpec) -> Kind {
    if job::is_job(spec) { Kind::Job } else { Kind::Service }
}

/// Returns the RBAC resource kind of a secret or config.
///
/// If the object's name or a label key starts with `gantry.`, the object is treated as a cluster setting. The
/// owner, path and registry labels are exempt. Such objects affect all teams, because they hold
/// certificates or ACME challenges.
pub fn kind_of_data(kind: Kind, spec: &DataSpec) -> Kind {
    let is_harmless = |key: &str| [team::TEAM_LABEL, LABEL_PATH, "gantry.registry"].contains(&key);
    let is_setting = spec.labels.keys().any(|key| key.starts_with("gantry.") && !is_harmless(key));
    if is_setting || spec.name.starts_with("gantry.") { Kind::Setting } else { kind }
}

/// Returns whether the principal may read the quota and the usage of a team.
pub fn sees_quota(principal: &Principal, team: &str) -> bool {
    principal.permissions.reach(Verb::Read, Kind::Setting)
        && (!principal.permissions.are_outside(team)
            || principal.may(&Operation::on_all(Verb::Read, Kind::Service)))
}

/// Returns the RBAC kind of one of Gantry's own resources. A team's channel counts as one of its services.
fn kind_of_resource(kind: &kinds::Kind, metadata: &Metadata) -> Kind {
    let is_channel = kind.name == <Channel as gantry_resources::Resource>::KIND;
    if is_channel && channel::is_scoped(&metadata.labels) { Kind::Service } else { kind.rbac }
}

/// Returns whether one of Gantry's own resources is visible to the principal.
pub fn sees_resource(principal: &Principal, kind: &kinds::Kind, metadata: &Metadata) -> bool {
    match kind_of_resource(kind, metadata) {
        Kind::Setting if kind.name == <Channel as gantry_resources::Resource>::KIND => {
            principal.may(&Operation::on_all(Verb::Read, Kind::System))
        }
        // Like alerts, silences can reference any team's services.
        _ if kind.name == <Silence as gantry_resources::Resource>::KIND => {
            principal.may(&Operation::on_all(Verb::Read, Kind::System))
        }
        _ if kind.name == <Quota as gantry_resources::Resource>::KIND => {
            sees_quota(principal, &metadata.name)
        }
        Kind::Setting => principal.permissions.reach(Verb::Read, Kind::Setting),
        Kind::Service => {
            principal.may(&application_resource(principal, Verb::Read, metadata).operation(Verb::Read))
        }
        other => principal.may(&Operation::on_all(Verb::Read, other)),
    }
}

/// Returns whether the principal may read the logs of a resource that stands for an application.
pub fn sees_logs(principal: &Principal, metadata: &Metadata) -> bool {
    principal.may(&application_resource(principal, Verb::Logs, metadata).operation(Verb::Logs))
}

/// Requires `verb` on one of Gantry's own resources, and sets it as the audit event's target.
///
/// # Errors
///
/// Returns 403 if the principal lacks the permission.
pub fn require_for_resource(
    principal: &Principal,
    verb: Verb,
    kind: &kinds::Kind,
    metadata: &Metadata,
) -> Result<(), ApiError> {
    principal.audit_event.is_about(verb.as_str(), kind.name, &metadata.name);
    if verb == Verb::Read && sees_resource(principal, kind, metadata) {
        return Ok(());
    }
    // Resources that represent services belong to a team. All others affect the whole cluster.
    match kind_of_resource(kind, metadata) {
        Kind::Setting if verb == Verb::Read && kind.name == <Channel as gantry_resources::Resource>::KIND => {
            principal.require(&Operation::on_all(Verb::Read, Kind::System))
        }
        Kind::Service => principal.require(&application_resource(principal, verb, metadata).operation(verb)),
        // The cluster cannot be created or deleted, so every write counts as an update.
        Kind::Swarm if verb != Verb::Read => principal.require(&Operation::on_all(Verb::Update, Kind::Swarm)),
        other => principal.require(&Operation::on_all(verb, other)),
    }
}

/// Returns `<application>_*`, which stands for all of an application's services in a permission check. The
/// check passes only if a grant covers every name with that prefix.
pub(crate) fn service_pattern(application: &str) -> String {
    format!("{application}_*")
}

/// Returns the authorization attributes of an application or release. A grant may match the resource's own
/// name or the names of the application's services.
pub(crate) fn application_resource(principal: &Principal, verb: Verb, metadata: &Metadata) -> Resource {
    let own = Resource::new(Kind::Service, "", &metadata.name, &metadata.labels);
    match metadata.labels.get(LABEL_STACK) {
        Some(name) if !principal.may(&own.operation(verb)) => Resource { name: service_pattern(name), ..own },
        _ => own,
    }
}

/// Returns the name and labels used to authorize access to a service in a release.
pub(crate) fn release_service(spec: &ServiceSpec) -> Resource {
    Resource::new(kind_of_service(spec), "", &spec.name, &spec.labels)
}

/// Filters a release's services, dropping any that the principal may not read or that fail to parse.
pub fn filter_release(principal: &Principal, release: &mut RawResource) {
    if principal.is_unlimited() {
        return;
    }
    let Some(services) = release.spec.get_mut("Services").and_then(|it| it.as_object_mut()) else { return };
    services.retain(|_, spec| {
        from_value::<ServiceSpec>(spec)
            .is_ok_and(|spec| principal.may(&release_service(&spec).operation(Verb::Read)))
    });
}

/// Returns whether a task is visible to the principal.
pub fn sees_task(principal: &Principal, state: &State, task: &Task) -> bool {
    match state.service(&task.service_id) {
        Some(service) => sees_service(principal, &service.spec),
        None => principal.sees(Kind::Service, &task.service_name, &task.service_labels),
    }
}

/// Returns whether a service or job is visible to the principal.
pub fn sees_service(principal: &Principal, spec: &ServiceSpec) -> bool {
    principal.is_unlimited() || principal.sees(kind_of_service(spec), &spec.name, &spec.labels)
}

impl Resource {
    /// Resolves `reference` the same way as the handlers do. `scope` applies only to networks.
    ///
    /// # Errors
    ///
    /// Fails if the resource does not exist, the reference is ambiguous, or the cluster state is needed but
    /// unavailable.
    pub async fn find(
        subject: ResourceParam,
        authorizer: &Authorizer,
        reference: &str,
        scope: Option<&str>,
        principal: &Principal,
    ) -> Result<Resource, ApiError> {
        // For administrators the name is only needed for auditing, which does not justify waiting for the
        // leader.
        let state = async || match authorizer.node.cluster.known_state() {
            Some(state) if principal.is_unlimited() => Ok(state),
            _ => authorizer.node.cluster.state().await,
        };
        let refused = |error| ApiError::from(gantry_cluster::Error::from(error));
        Ok(match subject {
            ResourceParam::Container => {
                Resource::container(&authorizer.node.engine.containers.get(reference)?)
            }
            ResourceParam::Exec => {
                let engine = &authorizer.node.engine;
                let exec = engine.processes.get(&gantry_engine::Processes::parse_id(reference)?)?;
                Resource::container(&engine.containers.get(exec.container.as_str())?)
            }
            ResourceParam::Volume => match authorizer.node.engine.volumes.inspect(reference).await {
                Ok(volume) => Resource::volume(&volume),
                Err(error) => {
                    let state = authorizer.node.cluster.known_state();
                    let found = state.as_ref().and_then(|state| cluster_volume::find(state, reference));
                    let Metadata { name, labels, .. } = found.ok_or(error)?.metadata;
                    Resource::new(Kind::Volume, name, name, labels)
                }
            },
            ResourceParam::Network => {
                Resource::network(&crate::lookup::network(authorizer, reference, scope).await?)
            }
            ResourceParam::Service => {
                Resource::service(&*find::service(&*state().await?, reference).map_err(refused)?)
            }
            ResourceParam::Job => {
                Resource::service(&find::job(&*state().await?, reference).map_err(refused)?.0)
            }
            ResourceParam::Task => {
                let state = state().await?;
                let task = find::task(&state, reference).map_err(refused)?;
                let of_past = || Resource::new(Kind::Service, "", &task.service_name, &task.service_labels);
                let service = state
                    .service(&task.service_id)
                    .map_or_else(of_past, |service| Resource::service(service));
                Resource { id: task.id.to_string(), ..service }
            }
            ResourceParam::Secret => {
                let secret = find::secret(&*state().await?, reference).map_err(refused)?;
                Resource::data(Kind::Secret, secret.id.as_str(), &secret.spec)
            }
            ResourceParam::Config => {
                let config = find::config(&*state().await?, reference).map_err(refused)?;
                Resource::data(Kind::Config, config.id.as_str(), &config.spec)
            }
        })
    }
}

/// An extractor for the first path parameter. If the authorization middleware has resolved the parameter to a
/// resource, the extractor returns that resource's ID. Using the name would be unsafe, because the name could
/// refer to a different resource by the time the handler runs.
#[derive(Debug, Clone)]
pub struct PinnedId(pub String);

impl<S: Send + Sync> FromRequestParts<S> for PinnedId {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        if let Some(pinned) = parts.extensions.get::<Self>() {
            return Ok(pinned.clone());
        }
        let params = RawPathParams::from_request_parts(parts, state)
            .await
            .map_err(|error| ApiError::bad_request(error.body_text()))?;
        Ok(Self(params.iter().next().map(|(_, value)| value.to_owned()).unwrap_or_default()))
    }
}
