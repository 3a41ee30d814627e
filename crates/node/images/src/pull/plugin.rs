//! Managed plugin packages.
//!
//! A registry stores a plugin like an image with a different config type. Locally, each plugin has its own
//! directory, because it writes to its root file system:
//!
//! | Path | Content |
//! |---|---|
//! | `manifest.json` | The unmodified registry manifest |
//! | `content/` | The config and layer blobs, kept for pushing |
//! | `rootfs/` | The flattened layers |

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gantry_linux::root::Root;
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;

use super::download::Source;
use super::{Store, blocking, log_mirror_failure, next_may_do_better, parse};
use crate::client::{Access, Client, Registries, RegistryAuth};
use crate::content::ContentStore;
use crate::error::{Error, Result};
use crate::layer::DecompressedReader;
use crate::oci::{DOCKER_LAYER_GZIP, DOCKER_MANIFEST, Descriptor, MAX_CONFIG, MAX_LAYERS, Manifest};
use crate::progress::{LayerStatus, Progress, ProgressSink};
use crate::push::upload_file;
use crate::tarball::TarReader;
use crate::unpack::{Limits, OPAQUE, Whiteouts, unpack};
use crate::upload::written;

const CONFIG_TYPE: &str = "application/vnd.docker.plugin.v1+json";

/// A plugin in a registry, whose layers have not been downloaded yet.
#[derive(Debug)]
pub struct RemotePlugin {
    /// The digest that the plugin's reference resolved to.
    pub digest: Digest,
    /// The raw plugin config.
    pub config: Vec<u8>,
    client: Client,
    manifest: Manifest,
    manifest_text: Vec<u8>,
}

/// The directory of a local plugin package.
#[derive(Debug, Clone)]
pub struct PluginPackage(pub PathBuf);

impl Store {
    /// Fetches a plugin's manifest and config, trying mirrors before the registry.
    ///
    /// # Errors
    ///
    /// Fails if the manifest or config cannot be fetched, the manifest does not describe a valid plugin for
    /// this platform, or the signature policy rejects it.
    pub async fn remote_plugin(
        &self,
        reference: &Reference,
        auth: Option<RegistryAuth>,
        registries: &Arc<Registries>,
    ) -> Result<RemotePlugin> {
        for mirror in registries.before(reference.domain()) {
            let host = mirror.host.clone();
            let offer = async {
                self.remote_plugin_at(
                    Client::at_mirror(mirror, reference, registries).await?,
                    reference,
                    registries,
                )
                .await
            };
            match offer.await {
                Err(error) if next_may_do_better(&error) => log_mirror_failure(&host, reference, &error),
                other => return other,
            }
        }
        self.remote_plugin_at(
            Client::open(reference, Access::Pull, auth, registries).await?,
            reference,
            registries,
        )
        .await
    }

    async fn remote_plugin_at(
        &self,
        client: Client,
        reference: &Reference,
        registries: &Registries,
    ) -> Result<RemotePlugin> {
        let top = client.manifest(&reference.selector()).await?;
        let (fetched, manifest) = super::choose_at(&client, reference, &top, &Platform::host()).await?;
        super::verify::admit(&client, reference, (&top, &fetched), registries).await?;
        let wrong = |what| Error::Document { document: "manifest", image: reference.familiar(), what };
        if manifest.config.media_type != CONFIG_TYPE {
            return Err(wrong(format!(
                "the image is not a plugin (its config media type is {:?})",
                manifest.config.media_type
            )));
        }
        if manifest.layers.len() > MAX_LAYERS {
            return Err(wrong(format!("it has more than {MAX_LAYERS} layers")));
        }
        let config = client.small_blob(&manifest.config.digest, MAX_CONFIG).await?;
        Ok(RemotePlugin { digest: top.digest, config, client, manifest, manifest_text: fetched.content })
    }
}

impl RemotePlugin {
    /// Downloads and unpacks the plugin into `package`.
    ///
    /// # Errors
    ///
    /// Fails if a layer cannot be downloaded, verified or unpacked, or the directory cannot be written.
    pub async fn download(&self, package: &PluginPackage, progress: &dyn ProgressSink) -> Result<()> {
        let content = package.content()?;
        for descriptor in &self.manifest.layers {
            let source = Source { client: &self.client, descriptor, progress };
            source.report(LayerStatus::PullingFsLayer, 0);
            let (content, package, layer) = (content.clone(), package.clone(), descriptor.clone());
            let take = move |incoming: &mut dyn Read| {
                let mut blob = content.ingest()?;
                io::copy(incoming, &mut blob).map_err(Error::io("download into", &package.0))?;
                blob.commit(Some(&layer.digest), Some(layer.size))?;
                package.apply(&content.path(&layer.digest))
            };
            source.read_with(take).await?;
            source.report(LayerStatus::PullComplete, 0);
        }
        let (package, config, manifest) = (package.clone(), self.config.clone(), self.manifest_text.clone());
        blocking("storing a plugin", move || package.finish(&config, &manifest)).await
    }
}

impl PluginPackage {
    /// Returns the path of the plugin's root file system.
    pub fn rootfs(&self) -> PathBuf {
        self.0.join("rootfs")
    }

    fn content(&self) -> Result<ContentStore> {
        fs::create_dir_all(self.rootfs()).map_err(Error::io("create directory", &self.rootfs()))?;
        Ok(ContentStore::open(&self.0.join("content"))?)
    }

    /// Creates the plugin package from an archive that contains `config.json` and `rootfs/`. Returns the
    /// stored config. Performs blocking I/O.
    ///
    /// The callback `complete` receives the archive's config and the layer's diff ID. It returns the config
    /// to store.
    ///
    /// # Errors
    ///
    /// Fails if the archive is invalid or lacks either entry, `complete` fails, or the directory cannot be
    /// written.
    pub fn create<E: From<Error>>(
        &self,
        archive: impl Read,
        complete: impl FnOnce(&[u8], Digest) -> std::result::Result<Vec<u8>, E>,
    ) -> std::result::Result<Vec<u8>, E> {
        let given = self.take_apart(archive)?;
        let (layer, diff_id) = self.pack()?;
        let config = complete(&given, diff_id)?;
        let manifest = Manifest {
            schema_version: 2,
            media_type: Some(DOCKER_MANIFEST.to_owned()),
            artifact_type: None,
            config: Descriptor::new(CONFIG_TYPE, Digest::from_content(&config), config.len() as u64),
            layers: vec![layer],
            subject: None,
            annotations: None,
        };
        self.finish(&config, &written(&manifest)?)?;
        Ok(config)
    }

    /// Extracts the archive, moves `rootfs/` into place and returns the content of `config.json`.
    fn take_apart(&self, archive: impl Read) -> Result<Vec<u8>> {
        let dir = self.0.join("given");
        fs::create_dir_all(&dir).map_err(Error::io("create directory", &dir))?;
        unpack_into(archive, &dir)?;
        let mut config = Vec::new();
        let file = open(&dir)?.open_regular(Path::new("config.json"), gantry_linux::root::Links::Follow);
        let file =
            file.map_err(|error| Error::archive_because(OPERATION, "the archive has no config.json", error))?;
        file.take(MAX_CONFIG).read_to_end(&mut config).map_err(Error::io("read config.json in", &dir))?;
        // Reject a symlink, which could point to host files.
        if !dir.join("rootfs").symlink_metadata().is_ok_and(|found| found.is_dir()) {
            return Err(Error::archive(OPERATION, "the archive has no rootfs directory"));
        }
        fs::rename(dir.join("rootfs"), self.rootfs())
            .map_err(Error::io("move into place", &self.rootfs()))?;
        fs::remove_dir_all(&dir).map_err(Error::io("remove", &dir))?;
        Ok(config)
    }

    /// Stores the root file system as one layer and returns its descriptor and diff ID.
    fn pack(&self) -> Result<(Descriptor, Digest)> {
        let blob = BufWriter::new(self.content()?.ingest()?);
        let mut packed = flate2::write::GzEncoder::new(blob, flate2::Compression::fast());
        let (diff_id, ..) = crate::plain_layers::write(&self.rootfs(), &mut packed, |root, out| {
            crate::pack::pack(root, out, Whiteouts::Literal)
        })?;
        let blob = packed.finish().and_then(|blob| Ok(blob.into_inner()?));
        let stored = blob.map_err(Error::io("write a layer in", &self.0))?.commit(None, None)?;
        Ok((Descriptor::new(DOCKER_LAYER_GZIP, stored.digest, stored.size), diff_id))
    }

    /// Unpacks a layer on top of the earlier ones.
    fn apply(&self, layer: &Path) -> Result<()> {
        let file = || File::open(layer).map_err(Error::io("open", layer));
        let root = open(&self.rootfs())?;
        let is_first = root.read_dir("").is_ok_and(|names| names.is_empty());
        let whiteouts = if is_first { Vec::new() } else { whiteouts(file()?)? };
        let stuck = |error| {
            Error::archive_because(
                OPERATION,
                "failed to remove a file that a layer marks as deleted with a whiteout entry",
                error,
            )
        };
        for whiteout in &whiteouts {
            let (dir, name) =
                (whiteout.parent().unwrap_or(Path::new("")), whiteout.file_name().unwrap_or_default());
            let hidden = match name.as_bytes() {
                OPAQUE => root.read_dir(dir).unwrap_or_default(),
                name => vec![OsStr::from_bytes(&name[WHITEOUT.len()..]).to_owned()],
            };
            let paths = hidden.iter().map(|name| dir.join(name));
            paths
                .filter(|path| root.exists(path))
                .try_for_each(|path| root.remove_all(path))
                .map_err(stuck)?;
        }
        unpack_into(file()?, &self.rootfs())?;
        whiteouts.iter().try_for_each(|whiteout| root.remove_all(whiteout)).map_err(stuck)
    }

    /// Writes the config and manifest, then syncs the package to disk.
    fn finish(&self, config: &[u8], manifest: &[u8]) -> Result<()> {
        self.content()?.put(config)?;
        let path = self.0.join("manifest.json");
        fs::write(&path, manifest).map_err(Error::io("write", &path))?;
        let synced = File::open(&path).and_then(|file| Ok(rustix::fs::syncfs(file)?));
        synced.map_err(Error::io("flush", &self.0))
    }

    /// Pushes the package to `reference` and returns the manifest's digest and size.
    ///
    /// # Errors
    ///
    /// Fails if the package is unreadable, or the registry is unreachable, denies access or rejects an
    /// upload.
    pub async fn push(
        &self,
        reference: &Reference,
        auth: Option<RegistryAuth>,
        registries: &Arc<Registries>,
        progress: &dyn ProgressSink,
    ) -> Result<(Digest, usize)> {
        let path = self.0.join("manifest.json");
        let text = fs::read(&path).map_err(Error::io("read", &path))?;
        let manifest: Manifest = parse(&text, "manifest", reference)?;
        let (content, client) =
            (self.content()?, Client::open(reference, Access::Push, auth, registries).await?);
        for Descriptor { digest, size, .. } in manifest.layers.iter().chain([&manifest.config]) {
            let report = |status, current| {
                let total = if current > 0 { *size } else { 0 };
                progress.report(Progress::Layer { id: digest.short(), status, current, total });
            };
            if client.has_blob(digest).await? {
                report(LayerStatus::LayerAlreadyExists, 0);
            } else if let Some(location) = client.start_upload(digest, None).await? {
                upload_file(&client, &location, &content, digest, |sent| report(LayerStatus::Pushing, sent))
                    .await?;
                report(LayerStatus::Pushed, 0);
            }
        }
        let media_type = manifest.media_type.as_deref().unwrap_or(crate::oci::OCI_MANIFEST);
        client.put_manifest(&reference.selector(), media_type, &text).await?;
        Ok((Digest::from_content(&text), text.len()))
    }
}

const OPERATION: &str = "unpack a plugin";
const WHITEOUT: &[u8] = b".wh.";

fn open(dir: &Path) -> Result<Root> {
    Root::open(dir).map_err(|error| Error::io("open", dir)(io::Error::other(error)))
}

fn entries(archive: impl Read) -> Result<TarReader<impl io::BufRead>> {
    let plain = DecompressedReader::new(archive, Limits::default());
    let plain =
        plain.map_err(|error| Error::archive_because(OPERATION, "the archive is unreadable", error))?;
    Ok(TarReader::new(BufReader::with_capacity(128 << 10, plain)))
}

fn unpack_into(archive: impl Read, dir: &Path) -> Result<()> {
    let unpacked = unpack(&mut entries(archive)?, open(dir)?, &Limits::default(), Whiteouts::Literal);
    unpacked
        .map(drop)
        .map_err(|error| Error::archive_because(OPERATION, "the archive cannot be extracted", error))
}

fn whiteouts(layer: File) -> Result<Vec<PathBuf>> {
    let (mut archive, mut found) = (entries(layer)?, Vec::new());
    let unreadable = |error| Error::archive_because(OPERATION, "the archive is unreadable", error);
    while let Some(entry) = archive.next_entry().map_err(unreadable)? {
        let path = Path::new(OsStr::from_bytes(&entry.path));
        found.extend(
            path.file_name().filter(|name| name.as_bytes().starts_with(WHITEOUT)).map(|_| path.to_owned()),
        );
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_layer_hides_files_of_an_earlier_one() {
        let dir = tempfile::tempdir().unwrap();
        let package = PluginPackage(dir.path().to_owned());
        package.content().unwrap();
        for names in [["a/old", "b/gone", "b/stays"], ["a/new", "a/.wh..wh..opq", "b/.wh.gone"]] {
            let mut layer = tar::Builder::new(File::create(dir.path().join("layer")).unwrap());
            for name in names {
                let mut header = tar::Header::new_gnu();
                header.set_metadata(&File::create(dir.path().join("empty")).unwrap().metadata().unwrap());
                layer.append_data(&mut header, name, io::empty()).unwrap();
            }
            layer.finish().unwrap();
            package.apply(&dir.path().join("layer")).unwrap();
        }
        let root = open(&package.rootfs()).unwrap();
        assert_eq!([root.read_dir("a").unwrap(), root.read_dir("b").unwrap()], [["new"], ["stays"]]);
    }
}
