//! Pulls for tasks: which registry is asked, with which credentials, and when an existing image is good
//! enough.

use bytes::Bytes;
use gantry_api::auth::AuthConfig;
use gantry_api::auth::decode_auth;
use gantry_cluster::executor::ImageArchive;
use gantry_images::{Image, PullOptions, Registries, RegistryAuth, Store};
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

/// How long a registry may take to answer if a usable image exists.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a node does not get an image.
#[derive(Debug, thiserror::Error)]
pub enum PullError {
    /// The name is invalid.
    #[error(transparent)]
    Reference(#[from] InvalidReference),
    /// The policy is [`PullPolicy::Never`].
    #[error("this node does not have image {0}, and the service does not let it pull")]
    Forbidden(String),
    /// The registry or the store has failed.
    #[error(transparent)]
    Images(Box<gantry_images::Error>),
    /// The registry is slow, and there is an image that will do.
    #[error("the registry did not answer within {} s", REGISTRY_TIMEOUT.as_secs())]
    Slow,
    /// No manager gives it.
    #[error(transparent)]
    Manager(#[from] gantry_cluster::Error),
    /// A manager's archive does not have it.
    #[error("the node has sent another image")]
    OtherImage,
    /// The daemon is ending.
    #[error("load the image")]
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
    /// Held while an image comes from another node, so that several tasks do not fetch the same one.
    fetching: tokio::sync::Mutex<()>,
}

impl Puller {
    /// Pulls into the store of this node.
    pub fn new(images: Arc<Store>, registries: Registries) -> Self {
        Self { images, registries: Arc::new(registries), fetching: tokio::sync::Mutex::default() }
    }

    /// The configured ways to registries.
    pub fn registries(&self) -> &Arc<Registries> {
        &self.registries
    }

    /// An image that is here. It counts as used, so that it is not collected before its container exists.
    fn in_use(&self, name: &str) -> Option<Image> {
        self.images.record_image_use(&self.images.resolve(name).ok()?, Timestamp::now());
        self.images.get(name).ok()
    }

    /// Ensures that an image exists here that no registry has. `fetch` gets it as an archive from another node.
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
        // The archive will lack the layers that are here now.
        let _shelter = self.images.block_eviction();
        let known = self.images.known_chains().iter().map(ToString::to_string).collect();
        let archive = fetch(known).await?;
        let images = Arc::clone(&self.images);
        let reader = SyncIoBridge::new(StreamReader::new(archive));
        gantry_task::spawn_blocking(move || images.load(reader, None)).await??;
        self.images.get(id).map(drop).map_err(|_| PullError::OtherImage)
    }

    /// An image of this node as an archive, in which it has this name. The reader has the layers with the known chain ids.
    /// Blocks.
    pub fn export(
        &self,
        id: &str,
        name: &str,
        known: &[String],
    ) -> Result<Receiver<io::Result<Bytes>>, PullError> {
        let found = self.images.resolve(id)?;
        let name = Reference::parse(name).ok().map(Reference::with_default_tag);
        let known = known.iter().filter_map(|chain| Digest::parse(chain).ok()).collect();
        self.images.save_as(&[found], &name.into_iter().collect::<Vec<_>>(), known).map_err(PullError::from)
    }

    /// Ensures that the image of a task exists here. With [`PullPolicy::Always`] it has the newest content of
    /// its tag if the registry answers.
    pub async fn ensure(
        &self,
        image: &str,
        policy: PullPolicy,
        auth: Option<&PullAuth>,
    ) -> Result<(), PullError> {
        let reference = match Reference::parse(image) {
            Ok(reference) => reference.with_default_tag(),
            // This is an image id. It cannot be pulled.
            Err(error) => return self.in_use(image).map(drop).ok_or_else(|| error.into()),
        };
        let here = self.in_use(image);
        match (policy, &here) {
            (PullPolicy::Missing | PullPolicy::Never, Some(_)) => return Ok(()),
            (PullPolicy::Never, None) => return Err(PullError::Forbidden(image.to_owned())),
            _ => {}
        }
        if let Some(found) = &here {
            // A digest never changes. And an image that did not come from a registry under this name cannot
            // be updated from one.
            let origin = format!("{}@", reference.familiar_name());
            let from_registry = found.repo_digests.iter().any(|digest| digest.starts_with(&origin));
            if reference.digest().is_some() || !from_registry {
                return Ok(());
            }
        }
        let auth = auth.and_then(|auth| decode_auth(auth.header())).filter(|auth| is_for(auth, &reference));
        let registries = Arc::clone(&self.registries);
        let options = PullOptions { auth: auth.map(registry_auth), registries, platform: None };
        let pull = span::pull(image, self.images.pull(&reference, &options, Arc::new(())));
        let pull = async { pull.await.map(drop).map_err(PullError::from) };
        if here.is_none() {
            return pull.await;
        }
        if let Err(error) = tokio::time::timeout(REGISTRY_TIMEOUT, pull).await.unwrap_or(Err(PullError::Slow))
        {
            tracing::warn!(image, reason = chain(&error), "pull failed; the image that is here is used");
        }
        Ok(())
    }
}

/// Whether credentials belong to the registry of an image. If a service's image moves to another registry,
/// the service keeps its credentials until the client sends others. The new registry must not see them.
fn is_for(auth: &AuthConfig, reference: &Reference) -> bool {
    match registry_at(&auth.serveraddress) {
        // Clients other than docker's leave the address out.
        "" => true,
        host => host.eq_ignore_ascii_case(reference.domain()),
    }
}

/// Converts the API's credentials for the images crate.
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
