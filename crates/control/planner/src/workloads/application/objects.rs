//! Decides whether a deployment may use an existing network, secret or config that has the name it wants.
//!
//! Names are predictable, so someone else can create an object first. An object is used only if the
//! application owns it, or if `docker stack deploy` made the same object for the same team.

use crate::change::Change;
use crate::error::ValidationError;
use crate::object::{ClusterNetwork, Object, ObjectRef};
use crate::state::State;
use crate::validate;
use gantry_model::id::SecretId;
use gantry_model::network::NetworkSpec;
use gantry_model::secret::{Config, DataSpec, Secret};
use gantry_model::team::team_of;
use gantry_rbac::Labels;
use gantry_resources::application::{LABEL_HASH, LABEL_STACK, is_part_of};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How a deployment gets one of its objects.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Claim {
    /// The object is new. Its spec has passed admission, and is validated when it is written.
    Create(Object),
    /// The object exists without an owner, and becomes the application's.
    Adopt(ObjectRef),
    /// The object exists, and stays as it is.
    Use(ObjectRef),
    /// The object is one of the application's generated secrets, and gets this content, in base64.
    Update(SecretId, String),
}

/// The reason that a deployment cannot use an existing object. The messages do not name the owner, whom the
/// client may not be allowed to see.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    /// The object is not the application's.
    #[error(
        "it already exists, and belongs to another team or application, or to none. Remove it, or choose \
         another name. To use it as it is, declare it with `external: true`"
    )]
    Foreign,
    /// A secret has the name of a generated one, but the deployment cannot use it as that.
    #[error(
        "it already exists, but was not generated for this application. Existing data may need it. Choose another \
         name. To use it as it is, remove `x-gantry.generate`"
    )]
    Generated,
    /// A secret or config has other content.
    #[error("it already exists with different content. Remove it, or choose another name")]
    Content,
    /// A network has other settings.
    #[error(
        "it already exists with a different configuration, which cannot change while containers use the \
         network. Run `gantry down` first, which keeps your volumes"
    )]
    Settings,
}

/// A deployment that needs objects.
#[derive(Debug)]
pub struct Claimant<'a> {
    /// The state before the deployment.
    pub state: &'a State,
    /// The name of the application.
    pub application: &'a str,
    /// The application's team.
    pub team: &'a str,
}

impl Claimant<'_> {
    /// Decides about an existing network. One with an explicit name may belong to another application of the
    /// team.
    ///
    /// # Errors
    ///
    /// Fails if the network is someone else's, or has other settings.
    pub fn network(
        &self,
        existing: &ClusterNetwork,
        wanted: &NetworkSpec,
        is_explicit: bool,
    ) -> Result<Claim, Conflict> {
        let (id, stored) = (&existing.network.id, &existing.network.spec);
        let owner = existing.application.as_deref();
        let project = owner.or(stored.labels.get(LABEL_STACK).map(String::as_str));
        let is_shared = is_explicit
            && project.is_some_and(|project| project != self.application)
            && team_of(&stored.labels) == self.team;
        if !is_shared && !self.may_use(owner, &stored.labels) {
            return Err(Conflict::Foreign);
        }
        // The hash also covers the labels, which name the application.
        let is_same = match stored.labels.get(LABEL_HASH).filter(|_| owner == Some(self.application)) {
            Some(hash) => wanted.labels.get(LABEL_HASH) == Some(hash),
            None => has_settings(stored, wanted),
        };
        let claim = if owner.is_some() || is_shared { Claim::Use } else { Claim::Adopt };
        is_same.then(|| claim(ObjectRef::Network(id.clone()))).ok_or(Conflict::Settings)
    }

    /// Decides about an existing secret. Empty data in `wanted` matches any content of an own secret, and
    /// other data replaces that of a generated one.
    ///
    /// # Errors
    ///
    /// Fails if the secret is someone else's, or has other content.
    pub fn secret(
        &self,
        existing: &Secret,
        wanted: &DataSpec,
        is_generated: bool,
    ) -> Result<Claim, Conflict> {
        if existing.generated != is_generated {
            return Err(if is_generated { Conflict::Generated } else { Conflict::Foreign });
        }
        let (object, owner) = (ObjectRef::Secret(existing.id.clone()), existing.application.as_deref());
        match self.data(object, owner, &existing.spec, wanted) {
            Err(Conflict::Content) if is_generated && owner.is_some() && !wanted.data.is_empty() => {
                Ok(Claim::Update(existing.id.clone(), wanted.data.clone()))
            }
            claim => claim,
        }
    }

    /// Decides about an existing config, like [`Self::secret`].
    ///
    /// # Errors
    ///
    /// Fails if the config is someone else's, or has other content.
    pub fn config(&self, existing: &Config, wanted: &DataSpec) -> Result<Claim, Conflict> {
        self.data(
            ObjectRef::Config(existing.id.clone()),
            existing.application.as_deref(),
            &existing.spec,
            wanted,
        )
    }

    fn data(
        &self,
        object: ObjectRef,
        owner: Option<&str>,
        stored: &DataSpec,
        wanted: &DataSpec,
    ) -> Result<Claim, Conflict> {
        if !self.may_use(owner, &stored.labels) {
            return Err(Conflict::Foreign);
        }
        let has_content = stored.data == wanted.data || wanted.data.is_empty() && owner.is_some();
        let claim = if owner.is_some() { Claim::Use(object) } else { Claim::Adopt(object) };
        (has_content && stored.templating == wanted.templating).then_some(claim).ok_or(Conflict::Content)
    }

    fn may_use(&self, owner: Option<&str>, labels: &Labels) -> bool {
        // Another team may have had an application of this name.
        team_of(labels) == self.team
            && owner.map_or_else(|| is_part_of(labels, self.application), |owner| owner == self.application)
    }
}

/// Returns whether a network has everything that `wanted` asks for. One that is not attachable will do,
/// because that default differs between Compose and stacks.
fn has_settings(stored: &NetworkSpec, wanted: &NetworkSpec) -> bool {
    let has_subnet = |subnet: &str| stored.ipam.config.iter().any(|it| it.subnet == subnet);
    (wanted.driver.is_empty() || stored.driver == wanted.driver)
        && stored.internal == wanted.internal
        && (wanted.attachable || !stored.attachable)
        && wanted.enable_ipv6.is_none_or(|enabled| stored.enable_ipv6.unwrap_or(false) == enabled)
        && wanted.ipam.config.iter().all(|it| it.subnet.is_empty() || has_subnet(&it.subnet))
        && wanted.options.iter().all(|(key, value)| stored.options.get(key) == Some(value))
}

impl Claim {
    /// Returns whether this is a claim on the existing `object`.
    pub(super) fn is_on(&self, object: &ObjectRef) -> bool {
        match self {
            Self::Create(_) => false,
            Self::Adopt(own) | Self::Use(own) => own == object,
            Self::Update(id, _) => matches!(object, ObjectRef::Secret(other) if other == id),
        }
    }

    /// Returns the change that creates or adopts the object, if it needs one. A generated secret records the
    /// deployment's `volumes`.
    ///
    /// # Errors
    ///
    /// Fails if a new object is invalid or its name is taken, or if an existing one has been removed.
    pub fn change(
        &self,
        state: &State,
        application: &str,
        volumes: &BTreeSet<String>,
        now: Timestamp,
    ) -> Result<Option<Change>, ValidationError> {
        let mut object = match self {
            Self::Create(object) => Some(validated(state, object.clone(), now)?),
            Self::Adopt(ObjectRef::Network(id)) => {
                state.network(id).map(|it| Object::Network(Box::new(ClusterNetwork::clone(it))))
            }
            Self::Adopt(ObjectRef::Secret(id)) => {
                state.secret(id).map(|it| Object::Secret(Box::new(Secret::clone(it))))
            }
            Self::Adopt(ObjectRef::Config(id)) => {
                state.config(id).map(|it| Object::Config(Box::new(Config::clone(it))))
            }
            Self::Use(ObjectRef::Secret(id)) if let Some(secret) = state.secret(id) => {
                let mut secret = Box::new(Secret::clone(secret));
                return Ok(record(&mut secret, volumes).then(|| Change::replace(Object::Secret(secret))));
            }
            Self::Update(id, data) if let Some(secret) = state.secret(id) => {
                let mut secret = Box::new(Secret::clone(secret));
                record(&mut secret, volumes);
                secret.spec.data.clone_from(data);
                return Ok(Some(Change::replace(Object::Secret(secret))));
            }
            Self::Use(object) if state.version_of(object).is_some() => return Ok(None),
            Self::Adopt(_) | Self::Use(_) | Self::Update(..) => None,
        };
        let owner = match &mut object {
            Some(Object::Network(network)) => &mut network.application,
            Some(Object::Secret(secret)) => {
                record(secret, volumes);
                &mut secret.application
            }
            Some(Object::Config(config)) => &mut config.application,
            _ => return Err(ValidationError::OutOfSequence),
        };
        if owner.replace(application.to_owned()).is_some() {
            return Err(ValidationError::OutOfSequence);
        }
        Ok(object.map(if matches!(self, Self::Create(_)) { Change::create } else { Change::replace }))
    }
}

/// Adds `volumes` to those that a generated secret knows. Returns whether that changed the secret.
fn record(secret: &mut Secret, volumes: &BTreeSet<String>) -> bool {
    let known = secret.volumes.len();
    secret.volumes.extend(volumes.iter().filter(|_| secret.generated).cloned());
    secret.volumes.len() != known
}

fn validated(state: &State, mut object: Object, now: Timestamp) -> Result<Object, ValidationError> {
    match &mut object {
        Object::Network(it) => {
            it.network.spec = validate::network_spec(state, std::mem::take(&mut it.network.spec))?;
            it.network.created = now.to_string();
        }
        Object::Secret(it) => it.spec = validate::secret_spec(state, std::mem::take(&mut it.spec), None)?,
        Object::Config(it) => it.spec = validate::config_spec(state, std::mem::take(&mut it.spec), None)?,
        _ => {}
    }
    Ok(object)
}
