//! Builds: the builder of this node, for the clients of BuildKit and for the classic `POST /build`.
//!
//! | module | what it does |
//! |---|---|
//! | [`backend`] | answers BuildKit's clients (`/grpc`) |
//! | [`classic`] | answers `POST /build` |
//! | [`local`] | answers `gantry build` on the same machine |
//! | `tenants` | keeps the sessions, builds and history of clients with different rights apart |
//! | `client` | gets from a client's session what only the client has: files, secrets, an SSH agent, credentials |
//! | `dockerfile` | a Dockerfile with what lies beside it, and the request that it makes with a client's options |
//! | `running_build` | a build that runs while its client still talks |
//! | `export` | brings a finished image where the client wants it |
//! | `attest` | which statements about an image a client wants |
//! | `remote_cache` | caches outside this node |
//! | `check` | `docker build --check` and `--call` |
//! | `history` | the latest builds |
//! | [`cache`] | what is kept for later builds |
//! | `step_spans` | the steps as spans |
//! | `failure` | why a build failed, with the lines of its Dockerfile |

mod attest;
pub mod backend;
mod build_args;
pub mod cache;
mod check;
pub mod classic;
mod client;
mod dockerfile;
mod export;
mod failure;
mod history;
mod ignored;
pub mod local;
mod remote_cache;
mod running_build;
mod step_spans;
mod tenants;

pub use tenants::Tenants;

use gantry_auth::admission::build::AdmittedBuild;
use gantry_builder::error::Cause;
use gantry_builder::progress::StepProgress;
use gantry_builder::{Attestations, Builder, BuiltImage, Inputs, ProgressWriter, Result};
use gantry_engine::{Engine, Event};
use gantry_executor::pull::Puller;
use gantry_images::{PushOutcome, Store};
use gantry_model::digest::ImageId;
use gantry_model::reference::Reference;
use jiff::Timestamp;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

/// Serves the builds of one node.
pub struct BuildService {
    /// The parts of this node that builds need.
    pub node: BuildEnv,
    /// Admits builds, and what they use.
    pub authorizer: Arc<gantry_auth::Authorizer>,
    /// The BuildKit sessions and build history of each client.
    pub tenants: Tenants,
}

/// The parts of this node that builds need.
#[derive(Clone)]
pub struct BuildEnv {
    /// The daemon's id.
    pub id: String,
    /// Builds.
    pub builder: Builder,
    /// Events.
    pub engine: Engine,
    /// Takes the finished images.
    pub images: Arc<Store>,
    /// Knows the ways to registries.
    pub puller: Arc<Puller>,
    /// Folder for sockets.
    pub run_root: PathBuf,
    /// The address at which containers reach the host, if the settings name one.
    pub host_gateway: Option<IpAddr>,
    /// Knows the default network.
    pub networks: Arc<gantry_network::Networks>,
}

impl BuildEnv {
    /// The address at which containers reach the host. A migration may change that of the default network.
    fn host_gateway(&self) -> Option<IpAddr> {
        self.host_gateway.or_else(|| {
            let bridge = self.networks.inspect(gantry_model::container::NetworkMode::BRIDGE).ok()?;
            bridge.spec.subnets().find_map(|(_, config)| config.gateway.parse().ok())
        })
    }

    /// Records an image with what is to be stated about it, and gives it these names.
    async fn put(
        &self,
        pass: &AdmittedBuild,
        images: &[Arc<BuiltImage>],
        names: &[Reference],
        wanted: &Attestations,
    ) -> Result<StoredImage> {
        let mut others = Vec::new();
        let images = images.iter().map(|image| pass.image(image, names)).collect::<Result<Vec<_>>>()?;
        let id = match images.as_slice() {
            [image] => self.record(image, names, wanted).await?,
            images => {
                for image in images {
                    others.push(self.record(image, &[], wanted).await?);
                }
                self.images.unite(&others, names)?
            }
        };
        self.engine.publish(Event::local("image", "create", id.to_string()).with("name", id.to_string()));
        for name in names {
            self.engine.publish(Event::local("image", "tag", id.to_string()).with("name", name.familiar()));
        }
        others.retain(|other| *other != id);
        Ok(StoredImage { id, others })
    }

    /// The same, with lines of progress in a step.
    async fn store(
        &self,
        pass: &AdmittedBuild,
        images: &[Arc<BuiltImage>],
        names: &[Reference],
        wanted: &Attestations,
        entry: &StepProgress,
    ) -> Result<StoredImage> {
        let begun = Timestamp::now();
        let stored = self.put(pass, images, names, wanted).await?;
        entry.transfer(&format!("writing image {}", stored.id), 0, 0, begun, true);
        for name in names {
            entry.transfer(&format!("naming to {name}"), 0, 0, begun, true);
        }
        Ok(stored)
    }

    async fn record(
        &self,
        image: &Arc<BuiltImage>,
        names: &[Reference],
        wanted: &Attestations,
    ) -> Result<ImageId> {
        let statements = self.builder.state(image, wanted).await?;
        let (images, image, names) = (Arc::clone(&self.images), Arc::clone(image), names.to_vec());
        let put = move || images.put_built(&image.config, &image.layers, &names, &statements);
        let put = gantry_task::spawn_blocking(put).await;
        Ok(put.map_err(|_| gantry_builder::Error::from(Cause::Cancelled("recording the image")))??)
    }

    /// Records images that leave the node and are not to stay.
    async fn store_temporary(
        &self,
        pass: &AdmittedBuild,
        images: &[Arc<BuiltImage>],
        wanted: &Attestations,
    ) -> Result<TemporaryImages> {
        let mut lent = TemporaryImages { ids: Vec::new(), images: Arc::clone(&self.images) };
        for image in images {
            lent.ids.push(self.record(&pass.image(image, &[])?, &[], wanted).await?);
        }
        Ok(lent)
    }

    /// Pushes an image of this node under one of its names.
    async fn push(
        &self,
        pass: &AdmittedBuild,
        name: &Reference,
        client: &dyn Inputs,
        (journal, entry): (&ProgressWriter, &StepProgress),
    ) -> Result<PushOutcome> {
        pass.push(name)?;
        let (begun, title) = (Timestamp::now(), format!("pushing {name}"));
        entry.transfer(&title, 0, 0, begun, false);
        let login = client.credentials(name.domain()).await;
        let registries = self.puller.registries();
        let pushed = self.images.push(name, None, login, registries, Arc::new(())).await?;
        entry.transfer(&title, 0, 0, begun, true);
        if let Some(reason) = &pushed.unstated {
            journal.warn(reason.clone(), "A registry needs to take OCI artifacts for that.");
        }
        Ok(pushed)
    }
}

/// A recorded image.
struct StoredImage {
    id: ImageId,
    /// The images for its other platforms.
    others: Vec<ImageId>,
}

/// Images without a name. Dropping this removes them, unless they have got one.
struct TemporaryImages {
    ids: Vec<ImageId>,
    images: Arc<Store>,
}

impl Drop for TemporaryImages {
    fn drop(&mut self) {
        let (ids, images) = (std::mem::take(&mut self.ids), Arc::clone(&self.images));
        std::thread::spawn(move || {
            for id in ids {
                let is_nameless = images.image(&id).is_ok_and(|image| image.is_dangling());
                if is_nameless && let Err(error) = images.remove(&id.to_string(), false, &|_| Vec::new()) {
                    let error = gantry_model::error::chain(&error);
                    tracing::warn!(error, "remove an image that was made for an output only");
                }
            }
        });
    }
}
