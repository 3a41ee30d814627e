//! Exports built images to the local image store, to registries or to the client.

mod blobs;
mod files;

use crate::client::Client;
use crate::failure::of_session;
use crate::{BuildEnv, attest, remote_cache};
use bytes::Bytes;
use files::{Listing, in_dirs, share_a_dir};
use gantry_auth::admission::build::AdmittedBuild;
use gantry_builder::error::Cause;
use gantry_builder::progress::StepProgress;
use gantry_builder::{BuiltImage, CacheLocation, ProgressWriter, Result};
use gantry_buildkit::{Build, Exported, Exporter, Failure, Target};
use gantry_images::LayerFormat;
use gantry_images::oci::Descriptor;
use gantry_images::pack::{Branch, pack_branches};
use gantry_images::save::in_chunks;
use gantry_linux::root::Root;
use gantry_model::digest::{Digest, ImageId};
use gantry_model::reference::Reference;
use jiff::Timestamp;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

impl BuildEnv {
    /// Streams the files of an image as a tar archive. Errors are sent through the stream.
    pub fn rootfs_archive(&self, image: ImageId) -> mpsc::Receiver<io::Result<Bytes>> {
        let (builder, images) = (self.builder.clone(), Arc::clone(&self.images));
        in_chunks(move |out| {
            let layers = images.layers_of(&image).map_err(io::Error::other)?;
            let mounted = builder.show(&layers).map_err(io::Error::other)?;
            let root = Root::open(mounted.path()).map_err(io::Error::other)?;
            pack_branches(&[Branch { root: &root, dir: PathBuf::new(), time: None }], out)
                .map_err(io::Error::other)
        })
    }
}

/// The export phase of one build.
pub(crate) struct Export<'a> {
    pub node: &'a BuildEnv,
    pub build: &'a Build,
    pub pass: &'a AdmittedBuild,
    pub client: &'a Client,
    pub journal: ProgressWriter,
}

impl Export<'_> {
    /// Runs all of the build's exporters, then its cache exports.
    pub async fn run(&self, images: &[Arc<BuiltImage>]) -> Result<Exported, Failure> {
        let mut exported = Exported::default();
        for exporter in &self.build.request().exporters {
            let title = match &exporter.target {
                Target::Images { .. } => "exporting to image",
                Target::Directory => "exporting to client directory",
                Target::Archive => "exporting to client tarball",
                Target::Image { .. } | Target::Blobs { .. } => "exporting to oci image format",
            };
            let entry = self.journal.begin(title, &format!("{}:{}", self.build.id(), exporter.number));
            let done = tokio::select! {
                done = self.export(exporter, images, &entry, &mut exported) => done,
                () = self.build.stopped().cancelled() => return Err(Failure::canceled()),
            };
            entry.done(done).map_err(|error| Failure::new(error.whole()))?;
        }
        let caches = tokio::select! {
            caches = self.leave_caches(images) => caches,
            () = self.build.stopped().cancelled() => return Err(Failure::canceled()),
        };
        let manifest = caches.map_err(|error| Failure::new(error.whole()))?;
        exported.cache_manifest = manifest.and_then(|manifest| serde_json::to_value(manifest).ok());
        Ok(exported)
    }

    /// Exports the build cache to each requested target. If a target has `type=local`, returns the descriptor
    /// of that cache's manifest, so that the client can add the manifest to its cache index.
    async fn leave_caches(&self, images: &[Arc<BuiltImage>]) -> Result<Option<Descriptor>> {
        let mut listed = None;
        for target in remote_cache::targets(&self.build.request().cache_to)? {
            let manifest =
                self.node.builder.export_cache(images, &target, self.client, &self.journal).await?;
            if let CacheLocation::Dir(_) = target.location {
                listed = manifest;
            }
        }
        Ok(listed)
    }

    async fn export(
        &self,
        exporter: &Exporter,
        images: &[Arc<BuiltImage>],
        entry: &StepProgress,
        exported: &mut Exported,
    ) -> Result<()> {
        match &exporter.target {
            Target::Images { names, push } => {
                exported.names.clone_from(names);
                let wanted = attest::wanted(self.client.options())?;
                let id = self.node.store(self.pass, images, names, &wanted, entry).await?.id;
                (exported.digest, exported.config_digest) = (Some(id.digest()), Some(id.digest()));
                for name in names.iter().filter(|_| *push) {
                    let pushed = self.node.push(self.pass, name, self.client, (&self.journal, entry)).await?;
                    exported.digest = Some(pushed.digest);
                }
                Ok(())
            }
            Target::Directory => self.send_directory(exporter.number, in_dirs(images, exporter)).await,
            Target::Archive => self.send_archive(exporter.number, in_dirs(images, exporter)).await,
            Target::Image { names, .. } => {
                let id = self.send_image(exporter.number, images, names).await?;
                // Prefer the digest from an image exporter, which may be a registry digest.
                if exported.digest.is_none() {
                    (exported.digest, exported.config_digest, exported.names) = (id, id, names.clone());
                }
                Ok(())
            }
            Target::Blobs { names } => {
                let top = self.send_blobs(images, names).await?;
                (exported.digest, exported.descriptor) = (Some(top.digest), serde_json::to_value(top).ok());
                exported.names.clone_from(names);
                Ok(())
            }
        }
    }

    async fn send_directory(&self, number: u32, images: Vec<(PathBuf, Arc<BuiltImage>)>) -> Result<()> {
        let session = self.build.session().await.map_err(|error| of_session(&error))?;
        let builder = self.node.builder.clone();
        let runtime = tokio::runtime::Handle::current();
        let sending = move || {
            let mut listing = Listing::open(&builder, &images)?;
            runtime.block_on(session.send_directory(number, &mut listing)).map_err(|error| of_session(&error))
        };
        let sent = gantry_task::spawn_blocking(sending).await;
        sent.map_err(|_| gantry_builder::Error::from(Cause::Cancelled("sending a directory")))?
    }

    async fn send_archive(&self, number: u32, images: Vec<(PathBuf, Arc<BuiltImage>)>) -> Result<()> {
        let builder = self.node.builder.clone();
        let content = in_chunks(move |out| {
            if share_a_dir(&images) {
                // Fail if several platforms contain the same file path.
                Listing::open(&builder, &images).map_err(io::Error::other)?;
            }
            let mut shown = Vec::new();
            for (dir, image) in images {
                let place = builder.show(&image.layers).map_err(io::Error::other)?;
                let root = Root::open(place.path()).map_err(io::Error::other)?;
                shown.push((dir, image.epoch.map(Timestamp::as_second), root, place));
            }
            let branches = shown.iter().map(|(dir, time, root, _)| {
                let (dir, time) = (dir.clone(), *time);
                Branch { root, dir, time }
            });
            let branches: Vec<Branch<'_>> = branches.collect();
            pack_branches(&branches, out).map_err(io::Error::other)
        });
        self.send_file(number, content).await
    }

    /// Sends an image archive and returns the ID of the first image.
    async fn send_image(
        &self,
        number: u32,
        images: &[Arc<BuiltImage>],
        names: &[Reference],
    ) -> Result<Option<Digest>> {
        let lent =
            self.node.store_temporary(self.pass, images, &attest::wanted(self.client.options())?).await?;
        let content = self.node.images.save_as(&lent.ids, names, LayerFormat::Gzip)?;
        self.send_file(number, content).await?;
        Ok(lent.ids.first().map(|id| id.digest()))
    }

    /// Writes an OCI layout on the client and returns the descriptor of its manifest or index.
    async fn send_blobs(&self, images: &[Arc<BuiltImage>], names: &[Reference]) -> Result<Descriptor> {
        let session = self.build.session().await.map_err(|error| of_session(&error))?;
        let lent =
            self.node.store_temporary(self.pass, images, &attest::wanted(self.client.options())?).await?;
        blobs::send(self.node.images.save_as(&lent.ids, names, LayerFormat::Gzip)?, session).await
    }

    async fn send_file(&self, number: u32, content: mpsc::Receiver<io::Result<Bytes>>) -> Result<()> {
        let session = self.build.session().await.map_err(|error| of_session(&error))?;
        session.send_file(number, ReceiverStream::new(content)).await.map_err(|error| of_session(&error))
    }
}
