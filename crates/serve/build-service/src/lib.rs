//! Connects a node's builder to BuildKit clients, the classic `POST /build` and `gantry build`.
//!
//! [`BuildService`] combines the node's components ([`BuildEnv`]), the authorizer and the per-tenant state
//! ([`Tenants`]). Every build passes admission before any step runs, and tenants cannot see each other's
//! sessions, builds or history.
//!
//! # Modules
//!
//! | Module | Purpose |
//! |---|---|
//! | [`backend`] | BuildKit clients (`/grpc`) |
//! | [`classic`] | `POST /build` |
//! | [`local`] | `gantry build` |
//! | `tenants` | Per-tenant namespaces |
//! | `client` | Files, secrets, SSH agents and credentials from a session |
//! | `dockerfile` | Dockerfile loading and build requests |
//! | `running_build` | Background execution |
//! | `export` | Image and file exporters |
//! | `attest` | `--provenance` and `--sbom` |
//! | `remote_cache` | `--cache-from` and `--cache-to` |
//! | `check` | `--check` and `--call` |
//! | `debug` | Processes of `buildx debug` |
//! | `history` | Build history |
//! | [`cache`] | Cache disk usage and pruning |
//! | `step_spans` | Tracing spans for steps |
//! | `failure` | Errors with Dockerfile excerpts |
//!
//! # Examples
//!
//! Validating the filters of `docker builder prune`:
//!
//! ```
//! use gantry_build_service::cache::Filter;
//!
//! assert!(Filter::parse(&["type==exec.cachemount,inuse==false".to_owned()]).is_ok());
//! assert!(Filter::parse(&["color==red".to_owned()]).is_err());
//! ```

mod attest;
pub mod backend;
mod build_args;
pub mod cache;
mod check;
pub mod classic;
mod client;
mod debug;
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
    /// The node components used by builds.
    pub node: BuildEnv,
    /// Authorizes builds and the resources they use.
    pub authorizer: Arc<gantry_auth::Authorizer>,
    /// The BuildKit sessions and build history of each client.
    pub tenants: Tenants,
}

/// The node components used by builds.
#[derive(Clone)]
pub struct BuildEnv {
    /// Daemon ID, reported as the BuildKit worker ID.
    pub id: String,
    /// Executes the builds.
    pub builder: Builder,
    /// Container engine, used to publish image events.
    pub engine: Engine,
    /// Store that receives the built images.
    pub images: Arc<Store>,
    /// Provides the registry configuration.
    pub puller: Arc<Puller>,
    /// Directory for sockets.
    pub run_root: PathBuf,
    /// Configured `host-gateway` address, or `None` to use the default bridge's gateway.
    pub host_gateway: Option<IpAddr>,
    /// Network manager, used to look up the default bridge.
    pub networks: Arc<gantry_network::Networks>,
}

impl BuildEnv {
    /// Returns the host's address as seen from containers. Not cached, because a migration can change the
    /// default bridge's gateway.
    fn host_gateway(&self) -> Option<IpAddr> {
        self.host_gateway.or_else(|| {
            let bridge = self.networks.inspect(gantry_model::container::NetworkMode::BRIDGE).ok()?;
            bridge.spec.subnets().find_map(|(_, config)| config.gateway.parse().ok())
        })
    }

    /// Stores per-platform images with their attestations and tags the result with `names`.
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

    /// Stores and tags images like `put`, reporting progress to `entry`.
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
        Ok(put.map_err(|_| gantry_builder::Error::from(Cause::Cancelled("storing the image")))??)
    }

    /// Stores images only for the duration of an export.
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

    /// Pushes the local image `name` to its registry.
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
            journal.warn(reason.clone(), "Attestations require a registry that supports OCI artifacts.");
        }
        Ok(pushed)
    }
}

/// A build result in the image store.
struct StoredImage {
    id: ImageId,
    /// Images for the other platforms of a multi-platform build.
    others: Vec<ImageId>,
}

/// A guard for temporary, untagged images. Dropping the guard removes each image that is still untagged.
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
                    tracing::warn!(error, "failed to remove a temporary image after export");
                }
            }
        });
    }
}
