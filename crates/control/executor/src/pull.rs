//! Image pulls for tasks: pull policy, registry credentials and fallback to local images.

use bytes::Bytes;
use gantry_api::auth::AuthConfig;
use gantry_api::auth::decode_auth;
use gantry_cluster::executor::ImageArchive;
use gantry_images::{Image, LayerFormat, PullOptions, Registries, RegistryAuth, Store};
use gantry_model::digest::Digest;
use gantry_model::error::chain;
use gantry_model::pull_auth::PullAuth;
use gantry_model::reference::{InvalidReference, Reference, registry_at};
use gantry_model::service::PullPolicy;
use gantry_telemetry::span::{self, step};
use jiff::Timestamp;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::Receiver;
use tokio_util::io::{StreamReader, SyncIoBridge};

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
    /// No manager could provide the image.
    #[error(transparent)]
    Manager(#[from] gantry_cluster::Error),
    /// The archive from the manager did not contain the requested image.
    #[error("the archive sent by the manager does not contain the requested image")]
    OtherImage,
    /// Loading was interrupted by daemon shutdown.
    #[error("failed to load the image")]
    Interrupted(#[from] tokio::task::JoinError),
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
    /// Serializes fetches from other nodes, so that concurrent tasks do not download the same image.
    fetching: tokio::sync::Mutex<()>,
}

impl Puller {
    /// Creates a puller that stores images in `images`.
    pub fn new(images: Arc<Store>, registries: Registries) -> Self {
        Self { images, registries: Arc::new(registries), fetching: tokio::sync::Mutex::default() }
    }

    /// Returns the registry configuration.
    pub fn registries(&self) -> &Arc<Registries> {
        &self.registries
    }

    /// Looks up a local image and marks the image as recently used. The mark prevents garbage collection from
    /// removing the image before the task's container is created.
    fn in_use(&self, name: &str) -> Option<Image> {
        self.images.record_image_use(&self.images.resolve(name).ok()?, Timestamp::now());
        self.images.get(name).ok()
    }

    /// Ensures that image `id`, which is not in any registry, is available locally. If it is missing, calls
    /// `fetch` to download it from another node.
    ///
    /// # Errors
    ///
    /// Fails if the archive cannot be fetched or loaded, or does not contain image `id`.
    pub async fn ensure_local<F>(
        &self,
        id: &str,
        fetch: impl FnOnce(Vec<String>) -> F,
    ) -> Result<(), PullError>
    where
        F: Future<Output = gantry_cluster::Result<ImageArchive>>,
    {
        if self.in_use(id).is_some() {
            return Ok(());
        }
        step("get image from a manager", &[("container.image.id", id)], self.fetch(id, fetch)).await
    }

    async fn fetch<F>(&self, id: &str, fetch: impl FnOnce(Vec<String>) -> F) -> Result<(), PullError>
    where
        F: Future<Output = gantry_cluster::Result<ImageArchive>>,
    {
        let _only = self.fetching.lock().await;
        if self.images.get(id).is_ok() {
            return Ok(());
        }
        // The archive omits layers that exist locally, so keep them from being evicted.
        let _shelter = self.images.block_eviction();
        let known = self.images.known_chains().iter().map(ToString::to_string).collect();
        let archive = fetch(known).await?;
        let images = Arc::clone(&self.images);
        let reader = SyncIoBridge::new(StreamReader::new(archive));
        gantry_task::spawn_blocking(move || images.load(reader, &[])).await??;
        self.images.get(id).map(drop).map_err(|_| PullError::OtherImage)
    }

    /// Exports a local image as an archive tagged `name`, omitting layers whose chain IDs are in `known`.
    /// Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the image does not exist or cannot be read from the store.
    pub fn export(
        &self,
        id: &str,
        name: &str,
        known: &[String],
    ) -> Result<Receiver<io::Result<Bytes>>, PullError> {
        let found = self.images.resolve(id)?;
        let name = Reference::parse(name).ok().map(Reference::with_default_tag);
        let known = known.iter().filter_map(|chain| Digest::parse(chain).ok()).collect();
        self.images
            .save_as(&[found], &name.into_iter().collect::<Vec<_>>(), LayerFormat::Stored, known)
            .map_err(PullError::from)
    }

    /// Ensures that a task's image is available locally. With [`PullPolicy::Always`], pulls the tag even if a
    /// local image exists. If that pull fails, uses the local image.
    ///
    /// # Errors
    ///
    /// Fails if there is no local image and the reference is invalid, the policy forbids pulling, or the pull
    /// fails.
    pub async fn ensure(
        &self,
        image: &str,
        policy: PullPolicy,
        auth: Option<&PullAuth>,
    ) -> Result<(), PullError> {
        let reference = match Reference::parse(image) {
            Ok(reference) => reference.with_default_tag(),
            // An image ID is not a valid reference and cannot be pulled.
            Err(error) => return self.in_use(image).map(drop).ok_or_else(|| error.into()),
        };
        let here = self.in_use(image);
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
        let auth = auth.and_then(|auth| decode_auth(auth.header())).filter(|auth| is_for(auth, &reference));
        let registries = Arc::clone(&self.registries);
        let options = PullOptions { auth: auth.map(registry_auth), registries, ..PullOptions::default() };
        let pull = span::pull(image, self.images.pull(&reference, &options, Arc::new(())));
        let pull = async { pull.await.map(drop).map_err(PullError::from) };
        if here.is_none() {
            return pull.await;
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
