//! Image pulls for tasks: pull policy, registry credentials and fallback to local images.

use crate::peers::ClusterPeers;
use gantry_api::auth::AuthConfig;
use gantry_api::auth::decode_auth;
use gantry_cluster::{NodeStream, TrackerClient};
use gantry_images::client::Peer;
use gantry_images::p2p::Peers;
use gantry_images::pull::RemoteImage;
use gantry_images::{Image, Locks, PullOptions, Registries, RegistryAuth, Store};
use gantry_model::digest::{Digest, ImageId};
use gantry_model::error::chain;
use gantry_model::pull_auth::PullAuth;
use gantry_model::reference::{InvalidReference, Reference, registry_at};
use gantry_model::service::{ContainerSpec, PullPolicy};
use gantry_telemetry::span::{self, step};
use jiff::Timestamp;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// Pull timeout when a usable local image exists.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);

/// An error in obtaining an image.
#[derive(Debug, thiserror::Error)]
pub enum PullError {
    /// The image reference is invalid.
    #[error(transparent)]
    Reference(#[from] InvalidReference),
    /// The image is missing and the policy is [`PullPolicy::Never`].
    #[error("image {0} is not present on this node, and the service's pull policy is never")]
    Forbidden(String),
    /// A registry request or an image store operation failed.
    #[error(transparent)]
    Images(Box<gantry_images::Error>),
    /// Refreshing an existing local image timed out.
    #[error("the registry did not respond within {} s", REGISTRY_TIMEOUT.as_secs())]
    Slow,
    /// The image belongs to other tenants.
    #[error(
        "image {0} was pulled with someone else's credentials; name it by its repository, and use --with-registry-auth"
    )]
    Private(String),
    /// An image that no registry has could not be fetched from another node.
    #[error("image {name} is not on this node")]
    Missing {
        /// The image's name, or else its ID.
        name: String,
        /// The cause.
        source: Box<gantry_images::Error>,
    },
}

impl From<gantry_images::Error> for PullError {
    fn from(error: gantry_images::Error) -> Self {
        Self::Images(Box::new(error))
    }
}

/// Pulls images for this node.
pub struct Puller {
    images: Arc<Store>,
    registries: Arc<Registries>,
    /// The other nodes, while this node is in a cluster.
    peers: Mutex<Option<Arc<ClusterPeers>>>,
    /// A lock for each missing image, by the digest of its name, so that tasks share one pull.
    pulling: Locks<tokio::sync::Mutex<()>>,
}

impl Puller {
    /// Creates a puller that stores images in `images`.
    pub fn new(images: Arc<Store>, registries: Registries) -> Self {
        Self { images, registries: Arc::new(registries), peers: Mutex::default(), pulling: Locks::default() }
    }

    pub(crate) fn store(&self) -> &Arc<Store> {
        &self.images
    }

    pub(crate) fn set_tracker(&self, tracker: Option<TrackerClient>) {
        *self.peers.lock() = tracker.map(|tracker| Arc::new(ClusterPeers(tracker)));
    }

    /// Answers another node's request for an image, in the background.
    pub(crate) fn serve(&self, stream: NodeStream) {
        let peers = self.peers.lock().clone();
        if let Some(peers) = peers {
            gantry_task::spawn(peers.serve(Arc::clone(&self.images), self.options(None), stream));
        }
    }

    fn options(&self, auth: Option<RegistryAuth>) -> PullOptions {
        let peers = self.peers.lock().clone().map(|peers| peers as Arc<dyn Peers>);
        PullOptions {
            auth,
            registries: Arc::clone(&self.registries),
            peers,
            is_private: true,
            ..PullOptions::default()
        }
    }

    fn options_for(&self, image: &Reference, auth: Option<&PullAuth>) -> PullOptions {
        let auth = auth.and_then(|auth| decode_auth(auth.header())).filter(|auth| is_for(auth, image));
        self.options(auth.map(registry_auth))
    }

    /// Asks a tag's registry for its image, without pulling. Returns `None` if that has the digest `known`.
    ///
    /// # Errors
    ///
    /// Fails if the tag is invalid or unknown, or the registry is unreachable or denies access.
    pub async fn changed_image(
        &self,
        tag: &str,
        known: &str,
        auth: Option<&PullAuth>,
    ) -> Result<Option<RemoteImage>, PullError> {
        let reference = Reference::parse(tag)?.with_default_tag();
        let auth = self.options_for(&reference, auth).auth;
        // Docker Hub counts a `GET` of a manifest as a pull, but not a `HEAD`. A mirror decides what nodes
        // get.
        if !self.registries.has_mirror(reference.domain())
            && let Ok(repository) = Peer::source(&reference, auth.clone(), &self.registries).await
            && let Ok(Some(digest)) = repository.digest(&reference.selector()).await
            && digest.to_string() == known
        {
            return Ok(None);
        }
        let remote = self.images.remote(&reference, auth, &self.registries).await?;
        Ok(Some(remote).filter(|remote| remote.digest.to_string() != known))
    }

    /// Returns the registry configuration.
    pub fn registries(&self) -> &Arc<Registries> {
        &self.registries
    }

    /// Looks up a local image that a task with these options may use, and marks it as recently used. The mark
    /// prevents garbage collection from removing the image before the task's container is created.
    fn in_use(&self, name: &str, options: &PullOptions) -> Option<Image> {
        let id = self.images.resolve(name).ok().filter(|id| !self.images.is_private(id, options))?;
        self.images.record_image_use(&id, Timestamp::now());
        self.images.get(name).ok()
    }

    /// Waits for another task's pull of the image `name`, or else makes other tasks wait until the result is
    /// dropped. If that pull fails, the waiting tasks try at the same time, and not one after the other.
    async fn turn(&self, name: &str) -> Option<tokio::sync::OwnedMutexGuard<()>> {
        let lock = self.pulling.get(&Digest::from_content(name.as_bytes()));
        let first = Arc::clone(&lock).try_lock_owned().ok();
        if first.is_none() {
            drop(lock.lock().await);
        }
        first
    }

    /// Ensures that all images of a spec are available locally.
    ///
    /// # Errors
    ///
    /// Fails if an image is missing, and its reference is invalid, the policy forbids pulling, or neither its
    /// registry nor another node provides it.
    pub async fn ensure_all(&self, spec: &ContainerSpec) -> Result<(), PullError> {
        self.ensure_main(spec).await?;
        for image in Vec::from_iter(spec.images().skip(1)) {
            self.ensure_mounted(image, spec).await?;
        }
        Ok(())
    }

    /// Lets `user` use the spec's main image if a task with this spec could.
    ///
    /// # Errors
    ///
    /// Fails if the image store cannot be written.
    pub fn share_with(&self, spec: &ContainerSpec, user: &str) -> Result<(), PullError> {
        let Ok(reference) = Reference::parse(&spec.image) else { return Ok(()) };
        let image = self.in_use(&spec.image, &self.options_for(&reference, spec.pull_auth.as_ref()));
        Ok(image.map_or(Ok(()), |image| self.images.share_with(&image.id, user))?)
    }

    /// Ensures that a spec's main image is available locally.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::ensure_all`].
    pub async fn ensure_main(&self, spec: &ContainerSpec) -> Result<(), PullError> {
        if spec.image_id.is_empty() {
            return self
                .ensure(&spec.image, spec.pull_policy.unwrap_or_default(), spec.pull_auth.as_ref())
                .await;
        }
        self.ensure_by_id(&spec.image_id, &spec.image).await
    }

    /// Ensures that the image of a mount or an init container is available locally.
    pub(crate) async fn ensure_mounted(&self, image: &str, spec: &ContainerSpec) -> Result<(), PullError> {
        let policy =
            spec.pull_policy.filter(|policy| *policy == PullPolicy::Never).unwrap_or(PullPolicy::Missing);
        // The service's credentials only apply to its main image's registry.
        let domain = |image| Reference::parse(image).ok().map(|it| it.domain().to_owned());
        self.ensure(image, policy, spec.pull_auth.as_ref().filter(|_| domain(image) == domain(&spec.image)))
            .await
    }

    /// If the image `id` is missing, gets it from another node. `name` may be empty.
    pub(crate) async fn ensure_by_id(&self, id: &str, name: &str) -> Result<(), PullError> {
        let _first = self.turn(id).await;
        let options = self.options(None);
        if self.in_use(id, &options).is_some() {
            return Ok(());
        } else if self.images.resolve(id).is_ok() {
            return Err(PullError::Private(id.to_owned()));
        }
        let fetch = async {
            let id = Digest::parse(id).map_err(|_| gantry_images::Error::NoSuchImage(id.to_owned()))?;
            self.images.pull_by_id(ImageId::new(id), Reference::parse(name).ok(), &options).await
        };
        let fetched = step("get image from another node", &[("container.image.id", id)], fetch).await;
        let name = if name.is_empty() { id } else { name }.to_owned();
        fetched.map_err(|source| PullError::Missing { name, source: Box::new(source) })
    }

    /// With [`PullPolicy::Always`], pulls a tag even if a local image exists. If that pull fails, uses the
    /// local image.
    async fn ensure(
        &self,
        image: &str,
        policy: PullPolicy,
        auth: Option<&PullAuth>,
    ) -> Result<(), PullError> {
        if Digest::parse(image).is_ok() {
            return self.ensure_by_id(image, "").await;
        }
        let reference = match Reference::parse(image) {
            Ok(reference) => reference.with_default_tag(),
            // A bare image ID is not a valid reference and cannot be pulled.
            Err(error) => {
                return self.in_use(image, &self.options(None)).map(drop).ok_or_else(|| error.into());
            }
        };
        let options = self.options_for(&reference, auth);
        let here = self.in_use(image, &options);
        match (policy, &here) {
            (PullPolicy::Missing | PullPolicy::Never, Some(_)) => return Ok(()),
            (PullPolicy::Never, None) => return Err(PullError::Forbidden(image.to_owned())),
            _ => {}
        }
        if let Some(found) = &here {
            // Digests are immutable, and an image that was not pulled under this name cannot be refreshed.
            let origin = format!("{}@", reference.familiar_name());
            let from_registry = found.repo_digests.iter().any(|digest| digest.starts_with(&origin));
            if reference.digest().is_some() || !from_registry {
                return Ok(());
            }
        }
        let pull = span::pull(image, self.images.pull(&reference, &options, Arc::new(())));
        let pull = async { pull.await.map(drop).map_err(PullError::from) };
        if here.is_none() {
            let _first = self.turn(image).await;
            return if self.in_use(image, &options).is_some() { Ok(()) } else { pull.await };
        }
        if let Err(error) = tokio::time::timeout(REGISTRY_TIMEOUT, pull).await.unwrap_or(Err(PullError::Slow))
        {
            tracing::warn!(image, reason = chain(&error), "pull failed; using the local image");
        }
        Ok(())
    }
}

/// Returns whether `auth` is for the image's registry. A service keeps its old credentials when it switches
/// to an image in another registry, and those credentials must not be sent to the new registry.
fn is_for(auth: &AuthConfig, reference: &Reference) -> bool {
    match registry_at(&auth.serveraddress) {
        // Clients other than the Docker CLI omit the address.
        "" => true,
        host => host.eq_ignore_ascii_case(reference.domain()),
    }
}

/// Converts API credentials to the type used by the images crate.
pub fn registry_auth(auth: AuthConfig) -> RegistryAuth {
    RegistryAuth {
        username: auth.username,
        password: auth.password,
        auth: auth.auth,
        server_address: auth.serveraddress,
        identity_token: auth.identitytoken,
        registry_token: auth.registrytoken,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_for_one_registry() {
        let is_for = |server: &str, image: &str| {
            let auth = AuthConfig { serveraddress: server.to_owned(), ..AuthConfig::default() };
            super::is_for(&auth, &Reference::parse(image).unwrap())
        };
        assert!(is_for("reg.example:5000", "reg.example:5000/app"));
        assert!(is_for("https://reg.example/v2/", "reg.example/app"));
        assert!(is_for("https://index.docker.io/v1/", "busybox"));
        assert!(is_for("", "reg.example/app"));
        assert!(!is_for("reg.example:5000", "reg.example/app"));
        assert!(!is_for("reg.example", "busybox"));
        assert!(!is_for("https://index.docker.io/v1/", "reg.example/app"));
    }
}
