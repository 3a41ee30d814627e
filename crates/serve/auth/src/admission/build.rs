//! Admission control for builds. The permissions that a Dockerfile needs are not known until the build runs.
//! The builder therefore checks each step against the client's current permissions.

use super::Admission;
use super::{container, image, network};
use crate::Authorizer;
use crate::resource::Resource;
use crate::{AuditEvent, Principal, Source};
use gantry_builder::error::Cause;
use gantry_builder::{BuildPolicy, BuiltImage, Error, Tenant};
use gantry_engine::BoxFuture;
use gantry_http_server::ApiError;
use gantry_images::Image;
use gantry_model::container::{NetworkMode, Spec};
use gantry_model::reference::Reference;
use gantry_model::team::TEAM_LABEL;
use gantry_rbac::record::{Socket, User};
use gantry_rbac::{Identity, Kind, Labels, Operation, Verb};
use http::StatusCode;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Returns the principal's build tenant. A tenant is a namespace that isolates builds and their cached state
/// from other tenants. Two principals share a tenant only if their permissions can never differ.
pub fn tenant(principal: &Principal) -> Tenant {
    let (name, entry) = match (&principal.identity, &principal.permissions.user) {
        _ if principal.is_unlimited() => return Tenant::default(),
        _ if principal.is_fork() => (format!("fork:{}", principal.name()), None),
        (Identity::Socket(name), _) => {
            (principal.name(), principal.policy.entry::<Socket>(name).map(|it| it.0))
        }
        (Identity::Token(id), _) if principal.permissions.are_narrowed() => (format!("token:{id}"), None),
        (_, user) => {
            (principal.name(), user.as_ref().and_then(|user| Some(principal.policy.entry::<User>(user)?.0)))
        }
    };
    // Include the creation time, because the name may be reused later.
    Tenant::named(&entry.map_or(name.clone(), |entry| format!("{name} since {}", entry.created_at)))
}

/// Runs `decision` with the client's current permissions. A denial gets its own audit log entry.
///
/// # Errors
///
/// Fails if the client's identity is no longer valid, the policy is unavailable, or `decision` returns an
/// error.
pub fn decide<T>(
    authorizer: &Authorizer,
    client: &Principal,
    decision: impl FnOnce(&Principal) -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    let audit_event = client.audit_event.part();
    let principal = client.refreshed(authorizer, audit_event.clone());
    principal.and_then(|principal| decision(&principal)).inspect_err(|error| audit_event.end(error.status))
}

/// A build that has passed admission, and the policy that authorizes its steps.
pub struct AdmittedBuild {
    authorizer: Arc<Authorizer>,
    client: Principal,
    tenant: Tenant,
    /// The labels that the client requested, which also apply to the build's containers.
    labels: Labels,
    /// If the build is audited, the build's audit events. There is one event for each tag that the build
    /// creates and one for each image that the build uses.
    visits: Option<Mutex<BTreeMap<(&'static str, String), AuditEvent>>>,
    is_refused: AtomicBool,
}

impl AdmittedBuild {
    /// Admits a build that will produce an image with these names and labels, and records its start in the
    /// audit log.
    ///
    /// # Errors
    ///
    /// Fails if the client may not create the image, its identity or tenant is no longer valid, or a
    /// restricted client's audit entry cannot be written.
    pub fn begin(
        authorizer: &Arc<Authorizer>,
        client: &Principal,
        names: &[Reference],
        labels: &Labels,
    ) -> Result<Arc<Self>, ApiError> {
        let (labels, is_noted) = decide(authorizer, client, |principal| {
            // The client's build sessions belong to the tenant that it had when it connected.
            if tenant(principal) != tenant(client) {
                return Err(ApiError::denied(
                    "the client's permissions have changed since the client connected; run the build again",
                ));
            }
            let labels = match own(authorizer, principal, names, labels.clone()) {
                // An untagged build may not produce an image at all.
                Err(_) if names.is_empty() => {
                    principal.require_some(Verb::Create, Kind::Image).map(|()| Labels::new())
                }
                labels => labels,
            };
            Ok((
                labels?,
                !principal.policy.entries().is_empty() && principal.audit_event.source != Source::Cluster,
            ))
        })?;
        let (authorizer, tenant, client) = (Arc::clone(authorizer), tenant(client), client.clone());
        let visits = is_noted.then(Mutex::default);
        let pass = Self { authorizer, client, tenant, labels, visits, is_refused: AtomicBool::new(false) };
        if names.is_empty() {
            pass.audit_begin(Verb::Create, String::new())?;
        }
        names.iter().try_for_each(|name| pass.audit_begin(Verb::Create, name.familiar()))?;
        Ok(Arc::new(pass))
    }

    /// Records in the audit log that the build is starting to create or use an image.
    fn audit_begin(&self, verb: Verb, name: String) -> Result<(), ApiError> {
        let Some(visits) = &self.visits else { return Ok(()) };
        let mut visits = visits.lock();
        let audit_event =
            visits.entry((verb.as_str(), name.clone())).or_insert_with(|| self.client.audit_event.part());
        audit_event.is_about(verb.as_str(), Kind::Image.as_str(), &name);
        audit_event.begin().or_else(|error| if self.client.is_unlimited() { Ok(()) } else { Err(error) })
    }

    /// Writes the build's outcome into the audit log.
    pub fn end(&self, is_done: bool) {
        let status = match is_done {
            true => StatusCode::OK,
            false if self.is_refused.load(Ordering::Relaxed) => StatusCode::FORBIDDEN,
            false => StatusCode::INTERNAL_SERVER_ERROR,
        };
        if let Some(visits) = &self.visits {
            visits.lock().values().for_each(|audit_event| audit_event.end(status));
        }
    }

    /// Checks that the client may store the built image under `names`. Returns the image with its team.
    ///
    /// # Errors
    ///
    /// Fails if the client's current permissions do not allow creating the image under every name.
    pub fn image(&self, built: &Arc<BuiltImage>, names: &[Reference]) -> Result<Arc<BuiltImage>, Error> {
        let found = crate::lookup::image_labels(&built.config);
        let labels = self.decide(|principal| {
            // The request chooses the team and the labels that grants select, not the Dockerfile or a base
            // image.
            let (keys, mut labels) = (principal.permissions.deciding_keys(), found.clone());
            labels.retain(|key, _| key != TEAM_LABEL && !keys.contains(key.as_str()));
            let requested = built.request.options.labels.iter();
            let requested = requested.filter(|(key, _)| *key == TEAM_LABEL || keys.contains(key.as_str()));
            labels.extend(requested.map(|(key, value)| (key.clone(), value.clone())));
            own(&self.authorizer, principal, names, labels)
        })?;
        if labels == found {
            return Ok(Arc::clone(built));
        }
        let mut built = BuiltImage::clone(built);
        built.config.config.get_or_insert_default().labels = Some(labels);
        Ok(Arc::new(built))
    }

    /// Admits the push of an image that was just built.
    ///
    /// # Errors
    ///
    /// Fails if the image does not exist or the client may not use it.
    pub fn push(&self, name: &Reference) -> Result<(), Error> {
        self.decide(|principal| {
            image::require(&self.authorizer, principal, Verb::Use, &name.familiar()).map(drop)
        })
    }

    fn decide<T>(&self, decision: impl FnOnce(&Principal) -> Result<T, ApiError>) -> Result<T, Error> {
        decide(&self.authorizer, &self.client, decision).map_err(|error| self.refusal(error))
    }

    fn refusal(&self, error: ApiError) -> Error {
        if !matches!(error.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            return Cause::Client(error.message).into();
        }
        self.is_refused.store(true, Ordering::Relaxed);
        Cause::Refused(error.message).into()
    }

    /// Admits a build step, which needs the same permissions as an equivalent container.
    async fn admit(&self, principal: &Principal, spec: &mut Spec) -> Result<(), ApiError> {
        if principal.is_alone() {
            return Ok(());
        }
        let host = Admission::new(&self.authorizer, principal, &self.labels);
        host.confinement(spec)?;
        match &mut spec.network {
            NetworkMode::Named(name) => *name = network::join(&self.authorizer, host, name).await?,
            NetworkMode::Container(other) => {
                let view = container::enter(&self.authorizer, principal, other)?;
                host.check_team(&Resource::container(&view).operation(Verb::Use))?;
                *other = view.id.to_string();
            }
            NetworkMode::Host | NetworkMode::Sandbox(_) | NetworkMode::None => {}
        }
        Ok(())
    }
}

/// Requires permission to create an image under each name. Returns `labels` plus the labels that the grants
/// require.
fn own(
    authorizer: &Authorizer,
    principal: &Principal,
    names: &[Reference],
    mut labels: Labels,
) -> Result<Labels, ApiError> {
    if names.is_empty() {
        image::create(authorizer, principal, None, &mut labels)?;
    }
    for name in names {
        image::create(authorizer, principal, Some(name), &mut labels)?;
        // Other users rely on digest references coming only from a registry.
        if name.digest().is_some() && !principal.is_unlimited() {
            return Err(ApiError::denied(format!(
                "a build cannot tag an image with the digest reference {name}"
            )));
        }
    }
    Ok(labels)
}

impl BuildPolicy for AdmittedBuild {
    fn tenant(&self) -> &Tenant {
        &self.tenant
    }

    fn use_image(&self, name: &Reference, image: &Image) -> Result<(), Error> {
        let labels = self.client.image_labels(image);
        let (id, shown) = (image.id.to_string(), name.clone().with_default_tag().familiar());
        self.decide(|principal| {
            let operation = Operation::new(Verb::Use, Kind::Image, &shown, &labels);
            match self.authorizer.node.images.resolve(&name.to_string()) {
                Ok(_) => principal.require(&operation),
                // The name is a prefix of the image ID.
                Err(_) if image::may(principal, Verb::Use, &id, &image.repo_tags, &labels) => Ok(()),
                Err(_) => Err(principal.refuse(&operation)),
            }?;
            Admission::new(&self.authorizer, principal, &self.labels).check_team(&operation)
        })?;
        self.audit_begin(Verb::Use, shown).map_err(|error| self.refusal(error))
    }

    fn pull(&self, name: &Reference) -> Result<(), Error> {
        self.decide(|principal| image::pull(&self.authorizer, principal, name))
    }

    fn run<'a>(&'a self, spec: &'a mut Spec) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let principal = self.decide(|principal| Ok(principal.clone()))?;
            let admitted = self.admit(&principal, spec).await;
            admitted
                .inspect_err(|error| principal.audit_event.end(error.status))
                .map_err(|error| self.refusal(error))
        })
    }

    fn reach(&self, what: &str) -> Result<(), Error> {
        self.decide(|principal| {
            if principal.is_fork() {
                return Err(ApiError::denied(format!("a pull request from a fork cannot fetch from {what}")));
            }
            let host = Admission::new(&self.authorizer, principal, &self.labels);
            host.part(Kind::HostNetwork, "download").map_err(|mut refusal| {
                refusal.message +=
                    &format!(". You need this permission because the daemon would fetch from {what} using the host's network");
                refusal
            })
        })
    }
}
