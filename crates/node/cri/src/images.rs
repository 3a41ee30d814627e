//! The CRI's `ImageService`.
//!
//! The kubelet removes every listed image that no pod uses and that is not *pinned*. The store is shared with
//! Docker's API and the cluster, so an image is pinned unless the kubelet itself has brought it to the node,
//! and nothing else uses it.

use crate::api::{self, Empty, Id};
use crate::error::{Result, blocking, unknown};
use crate::service::Reply;
use crate::stats;
use futures_util::future::BoxFuture;
use gantry_engine::Engine;
use gantry_images::{ContainerUse, Error, ErrorKind, Image, PullOptions, Registries, RegistryAuth, Store};
use gantry_model::digest::ImageId;
use gantry_model::error::chain;
use gantry_model::reference::Reference;
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// How long to wait for the cluster to say which images it needs.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns those of the given image names and IDs that the cluster needs, or `None` if that is unknown.
pub type NeededImages =
    Arc<dyn Fn(BTreeSet<String>) -> BoxFuture<'static, Option<BTreeSet<String>>> + Send + Sync>;

pub struct Images {
    pub engine: Engine,
    pub store: Arc<Store>,
    pub registries: Arc<Registries>,
    pub needed: Option<NeededImages>,
}

fn full_names(names: &[String]) -> Vec<String> {
    names.iter().filter_map(|name| Reference::parse(name).ok()).map(|name| name.to_string()).collect()
}

fn describe(image: &Image, pinned: bool) -> api::Image {
    let user = image.config.config.as_ref().map_or("", |config| config.user.as_str());
    let user = user.split_once(':').map_or(user, |(user, _)| user);
    let uid = user.parse().ok().map(|value| api::Signed { value });
    api::Image {
        id: image.id.to_string(),
        repo_tags: full_names(&image.repo_tags),
        repo_digests: full_names(&image.repo_digests),
        // The kubelet refuses an image of size 0.
        size: image.size.max(1),
        username: if uid.is_none() { user.to_owned() } else { String::new() },
        uid,
        pinned,
    }
}

/// The kubelet shows these prefixes as the reason, but only with the code `Unknown`.
fn pull_error(error: Error) -> Status {
    let message = chain(&error);
    match (&error, error.kind()) {
        (Error::Signature(_), _) => Status::unknown(format!("SignatureValidationFailed: {message}")),
        (_, ErrorKind::Unavailable) => Status::unknown(format!("RegistryUnavailable: {message}")),
        (_, ErrorKind::NotFound) => Status::not_found(message),
        _ => Status::unknown(message),
    }
}

impl Images {
    async fn find(&self, spec: Option<api::ImageSpec>) -> Result<Option<Image>> {
        let (store, name) = (Arc::clone(&self.store), spec.unwrap_or_default().image);
        blocking(move || match store.get(&name) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            other => other.map(Some).map_err(unknown),
        })
        .await
    }

    /// Returns whether the image belongs to, or is used by, Docker's API.
    fn is_foreign(&self, image: &Image) -> bool {
        let containers = &self.engine.containers;
        !image.record.is_kubelets
            || containers.users_of_image(&image.id).iter().any(|id| containers.get(id.as_str()).is_ok())
    }

    /// Returns all images. Blocking.
    fn all(store: &Store) -> Vec<Image> {
        store.list().iter().filter_map(|it| store.image(&it.id).ok()).collect()
    }

    /// Describes images. If the cluster does not answer, they are all pinned.
    async fn describe_all(&self, images: &[Image]) -> Vec<api::Image> {
        let names: BTreeSet<String> =
            images.iter().filter(|it| !self.is_foreign(it)).flat_map(Image::names).collect();
        let needed = match &self.needed {
            Some(needed) => tokio::time::timeout(CLUSTER_TIMEOUT, needed(names.clone())).await.ok().flatten(),
            None => Some(BTreeSet::new()),
        };
        let is_unused =
            |name: String| names.contains(&name) && needed.as_ref().is_some_and(|it| !it.contains(&name));
        images.iter().map(|image| describe(image, !image.names().all(&is_unused))).collect()
    }
}

#[tonic::async_trait]
impl api::image_service_server::ImageService for Images {
    async fn list_images(&self, request: Request<api::ImageQuery>) -> Reply<api::Images> {
        let wanted = request.into_inner().filter.and_then(|it| it.image).filter(|it| !it.image.is_empty());
        let store = Arc::clone(&self.store);
        let images = match wanted {
            Some(spec) => Vec::from_iter(self.find(Some(spec)).await?),
            None => blocking(move || Ok(Self::all(&store))).await?,
        };
        Ok(Response::new(api::Images { items: self.describe_all(&images).await }))
    }

    // A missing image is no error: after NotFound, the kubelet would not pull it.
    async fn image_status(&self, request: Request<api::OneImage>) -> Reply<api::ImageReport> {
        let image = self.find(request.into_inner().image).await?;
        // The kubelet is about to create a container, so Gantry's garbage collection should spare the image.
        image.iter().for_each(|image| self.store.record_image_use(&image.id, Timestamp::now()));
        // Starting a container must not wait for the cluster. The kubelet takes `pinned` from the list.
        Ok(Response::new(api::ImageReport {
            image: image.map(|image| describe(&image, self.is_foreign(&image))),
        }))
    }

    async fn pull_image(&self, request: Request<api::Pull>) -> Reply<Id> {
        let api::Pull { image, auth } = request.into_inner();
        let reference = Reference::parse(&image.unwrap_or_default().image);
        let reference =
            reference.map_err(|error| Status::invalid_argument(chain(&error)))?.with_default_tag();
        let auth = auth.map(|it| RegistryAuth {
            username: it.username,
            password: it.password,
            auth: it.auth,
            server_address: it.server_address,
            identity_token: it.identity_token,
            registry_token: it.registry_token,
        });
        let registries = Arc::clone(&self.registries);
        let options = PullOptions { auth, registries, is_for_kubelet: true, ..PullOptions::default() };
        let image = self.store.pull(&reference, &options, Arc::new(())).await.map_err(pull_error)?.image;
        Ok(Response::new(Id { id: image.to_string() }))
    }

    async fn remove_image(&self, request: Request<api::OneImage>) -> Reply<Empty> {
        let Some(image) = self.find(request.into_inner().image).await? else {
            return Ok(Response::new(Empty {}));
        };
        let id = image.id.to_string();
        if self.describe_all(&[image]).await.iter().any(|it| it.pinned) {
            return Err(Status::failed_precondition(format!(
                "image {id} is pinned, because the kubelet has not pulled it or something else needs it. Remove \
                 it with `gantry rmi`"
            )));
        }
        let (store, containers) = (Arc::clone(&self.store), self.engine.containers.clone());
        blocking(move || {
            let users = |id: &ImageId| -> Vec<ContainerUse> {
                containers
                    .users_of_image(id)
                    .into_iter()
                    .map(|id| ContainerUse { id, running: true })
                    .collect()
            };
            match store.remove(&id, true, &users) {
                Err(error) if error.kind() == ErrorKind::Conflict => {
                    Err(Status::failed_precondition(chain(&error)))
                }
                Err(error) if error.kind() != ErrorKind::NotFound => Err(unknown(error)),
                _ => Ok(()),
            }
        })
        .await?;
        Ok(Response::new(Empty {}))
    }

    async fn image_fs_info(&self, _: Request<Empty>) -> Reply<api::Filesystems> {
        let usage = vec![stats::filesystem(self.store.dir(), self.store.layers_size())];
        Ok(Response::new(api::Filesystems { images: usage.clone(), containers: usage }))
    }
}
