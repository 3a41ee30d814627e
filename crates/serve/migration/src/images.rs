//! Copies Docker's images into Gantry's image store. Each image is streamed as an archive. If Gantry already
//! has a layer, that layer is left out of the archive.

use crate::docker::Inventory;
use crate::docker::store::{Content, Image};
use crate::error::{Error, Result, blocking, failed};
use crate::{Node, Reporter};
use gantry_api::progress::JsonMessage;
use gantry_images::Store;
use gantry_model::digest::Digest;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::sync::Arc;
use tokio_util::io::SyncIoBridge;

/// Number of bytes between progress updates.
const PROGRESS_STEP: u64 = 8 << 20;

/// Imports and tags `images`. Returns whether any image had to be copied.
pub async fn copy(node: &Node, docker: &Inventory, images: &[Image], reports: &Reporter) -> Result<bool> {
    let mut was_missing = false;
    for image in images {
        let (store, own, told) = (Arc::clone(&node.images), image.clone(), reports.clone());
        let operation = format!("copy image {}", image.title());
        if store.image(&image.id).is_err() {
            was_missing = true;
            reports.send(JsonMessage::about(image.title(), "Copying"));
            match docker.api().filter(|_| image.is_hidden()) {
                Some(api) => {
                    let archive = SyncIoBridge::new(api.save(&image.docker_id).await?);
                    blocking(move || store.load(archive, &[]).map(drop).map_err(failed("load the archive")))
                        .await
                }
                None => blocking(move || load(&store, &own, &told)).await,
            }
            .map_err(failed(&operation))?;
            reports.send(JsonMessage::about(image.title(), "Copied"));
        }
        let (store, own) = (Arc::clone(&node.images), image.clone());
        blocking(move || store.name_as(&own.id, &own.names).map_err(failed(operation))).await?;
    }
    Ok(was_missing)
}

fn load(store: &Arc<Store>, image: &Image, reports: &Reporter) -> Result<()> {
    // The manifest, and thus the digest, is preserved only if the archive contains all blobs.
    let known = if image.manifest.is_some() { BTreeSet::new() } else { store.known_chains() };
    let (reader, writer) = io::pipe().map_err(failed("create a pipe"))?;
    std::thread::scope(|scope| {
        let written =
            scope.spawn(|| write(image, &known, io::BufWriter::with_capacity(256 << 10, writer), reports));
        let loaded = store.load(reader, &[]).map(drop).map_err(failed("load the archive"));
        let is_cut =
            |error: &Error| gantry_model::error::errno(error) == Some(rustix::io::Errno::PIPE.raw_os_error());
        match written
            .join()
            .unwrap_or_else(|_| Err(failed("write the archive")("the writer thread panicked")))
        {
            // If loading fails, the writer only sees `EPIPE`, so report the store's error in that case.
            Err(error) if !is_cut(&error) => Err(error),
            _ => loaded,
        }
    })
}

/// Writes an image in `docker save` format, omitting the `known` layers.
fn write(image: &Image, known: &BTreeSet<Digest>, to: impl Write, reports: &Reporter) -> Result<()> {
    let mut archive = tar::Builder::new(to);
    let mut add = |name: &str, size: u64, content: &mut dyn Read| {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        archive.append_data(&mut header, name, content).map_err(failed(format!("read {name}")))
    };
    let name = |chain: &Digest| format!("layer-{}", chain.hex());
    let missing = || image.layers.iter().filter(|layer| !known.contains(&layer.chain));
    let mut progress =
        Progress { reports, title: image.title(), done: 0, total: missing().map(|layer| layer.size).sum() };
    for layer in missing() {
        let (size, content) = layer.content.open()?;
        add(&name(&layer.chain), size, &mut CountingReader { content, progress: &mut progress })?;
    }
    let manifest = image.manifest.iter().map(|(_, path)| ("manifest", path));
    for (name, path) in manifest.chain([("config", &image.config)]) {
        let (size, mut content) = Content::Blob(path.clone()).open()?;
        add(name, size, &mut content)?;
    }
    let layers: Vec<String> = image.layers.iter().map(|layer| name(&layer.chain)).collect();
    let index = image
        .manifest
        .iter()
        .map(|(manifest, _)| ("index.json", json!({ "schemaVersion": 2, "manifests": [manifest] })));
    for (name, document) in
        index.chain([("manifest.json", json!([{ "Config": "config", "Layers": layers }]))])
    {
        let text = document.to_string();
        add(name, text.len() as u64, &mut text.as_bytes())?;
    }
    archive.into_inner().and_then(|mut to| to.flush()).map_err(failed("write the archive"))
}

struct Progress<'r> {
    reports: &'r Reporter,
    title: String,
    done: u64,
    total: u64,
}

/// Layer reader that reports progress.
struct CountingReader<'p, 'r> {
    content: Box<dyn Read>,
    progress: &'p mut Progress<'r>,
}

impl Read for CountingReader<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (count, progress) = (self.content.read(buffer)?, &mut *self.progress);
        let before = progress.done / PROGRESS_STEP;
        progress.done += count as u64;
        if progress.done / PROGRESS_STEP > before {
            let (done, total) = (progress.done.min(progress.total), Some(progress.total));
            progress.reports.send(JsonMessage::count(&progress.title, "Copying", done, total));
        }
        Ok(count)
    }
}
