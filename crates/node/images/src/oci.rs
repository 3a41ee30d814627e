//! OCI and Docker schema 2 document types: descriptor, manifest, index and image config.
//!
//! Serializing an existing document again could change its digest, so these types are serialized only for new
//! images. [`read`] is as lenient as Go's JSON decoder, because the third-party tools that write these
//! documents are usually tested only against Go implementations.

use std::collections::BTreeMap;

use gantry_model::container::{Empty, HealthConfig, one_or_many};
use gantry_model::digest::Digest;
use gantry_model::json;
use gantry_model::platform::Platform;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Media type of an OCI image index.
pub const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// Media type of an OCI image manifest.
pub const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// Media type of an OCI image config.
pub const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
/// Media type of an uncompressed OCI layer.
pub const OCI_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
/// Media type of a gzip-compressed OCI layer.
pub const OCI_LAYER_GZIP: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
/// Media type of a zstd-compressed OCI layer.
pub const OCI_LAYER_ZSTD: &str = "application/vnd.oci.image.layer.v1.tar+zstd";
/// Media type of a Docker manifest list.
pub const DOCKER_INDEX: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
/// Media type of a Docker schema 2 manifest.
pub const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
/// Media type of a Docker image config.
pub const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
/// Media type of a gzip-compressed Docker layer.
pub const DOCKER_LAYER_GZIP: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";

/// Maximum size of a manifest or index. The distribution specification requires registries to accept 4 MiB.
pub const MAX_MANIFEST: u64 = 4 * 1024 * 1024;
/// Maximum size of an image config in bytes.
pub const MAX_CONFIG: u64 = 8 * 1024 * 1024;
/// Maximum number of layers per image, which is overlayfs's limit.
pub const MAX_LAYERS: usize = 500;

/// Parses a manifest, index or config as leniently as Go does.
///
/// # Errors
///
/// Fails if `text` is not valid JSON or does not match the structure of `T`.
pub fn read<T: DeserializeOwned>(text: &[u8]) -> Result<T, json::Error> {
    json::from_slice(text)
}

/// An OCI content descriptor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    /// Media type of the content.
    #[serde(default)]
    pub media_type: String,
    /// Digest of the content.
    pub digest: Digest,
    /// Size of the content in bytes; 0 if omitted.
    #[serde(default)]
    pub size: u64,
    /// The manifest's platform; set only in index entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<IndexPlatform>,
    /// Arbitrary metadata about the content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
    /// Media type of the artifact, in a referrers list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
    /// Alternative download URLs, often the only source of a non-distributable layer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub urls: Vec<String>,
}

impl Descriptor {
    /// Creates a descriptor with only the required fields.
    pub fn new(media_type: &str, digest: Digest, size: u64) -> Descriptor {
        let media_type = media_type.to_owned();
        let (platform, annotations, artifact_type, urls) = Default::default();
        Descriptor { media_type, digest, size, platform, annotations, artifact_type, urls }
    }

    /// Returns whether the media type may denote a file system layer.
    fn is_layer(&self) -> bool {
        let kinds = [".layer.", ".rootfs.", "tar", "gzip", "octet-stream"];
        self.media_type.is_empty() || kinds.iter().any(|kind| self.media_type.contains(kind))
    }

    /// Returns this layer descriptor with the OCI media type for `compression`, if there is one.
    pub(crate) fn to_oci_layer(&self, compression: Compression) -> Descriptor {
        let media_type = match compression.layer_media_type() {
            Some(known) if self.is_non_distributable() => {
                known.replace(".layer.", ".layer.nondistributable.")
            }
            Some(known) => known.to_owned(),
            None => self.media_type.clone(),
        };
        Descriptor { media_type, ..self.clone() }
    }

    /// Returns whether this is a non-distributable (foreign) layer, which registries need not store.
    pub fn is_non_distributable(&self) -> bool {
        self.media_type.contains(".foreign.") || self.media_type.contains(".nondistributable.")
    }
}

/// The platform of a manifest in an index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexPlatform {
    /// CPU architecture, such as `amd64`.
    #[serde(default)]
    pub architecture: String,
    /// Operating system.
    #[serde(default)]
    pub os: String,
    /// Variant of the architecture.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
}

impl IndexPlatform {
    /// Returns the normalized platform.
    pub fn normal(&self) -> Platform {
        Platform::new(&self.os, &self.architecture, self.variant.as_deref())
    }
}

impl From<&Platform> for IndexPlatform {
    fn from(platform: &Platform) -> IndexPlatform {
        let Platform { architecture, os, variant } = platform.clone();
        IndexPlatform { architecture, os, variant }
    }
}

/// An image manifest: one configuration and its layers, lowest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// Manifest schema version, or 0 if the document omits the field. The specification requires version 2.
    #[serde(default)]
    pub schema_version: u32,
    /// Media type of this document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
    /// Type of the artifact, if this is not an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
    /// Descriptor of the config blob.
    pub config: Descriptor,
    /// The layers, lowest first.
    #[serde(default)]
    pub layers: Vec<Descriptor>,
    /// The manifest that this manifest is attached to as a referrer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<Descriptor>,
    /// Arbitrary metadata about the manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
}

/// The reason a manifest does not describe a runnable image.
#[derive(Debug, thiserror::Error)]
pub enum NotAnImage {
    /// The config is not an image config. Contains its media type.
    #[error("the manifest describes an artifact, not an image (its config media type is {0:?})")]
    Artifact(String),
    /// A layer is encrypted.
    #[error("layers.{number}: {media_type:?} is encrypted")]
    EncryptedLayer {
        /// The index of the layer.
        number: usize,
        /// Media type of the layer.
        media_type: String,
    },
    /// A layer is not a file system layer.
    #[error("layers.{number}: {media_type:?} is not a file system layer")]
    UnknownLayer {
        /// The index of the layer.
        number: usize,
        /// Media type of the layer.
        media_type: String,
    },
}

impl Manifest {
    /// Checks that the manifest describes a runnable image rather than an artifact such as a chart or
    /// signature.
    ///
    /// # Errors
    ///
    /// Fails if the config is not an image config, or a layer is encrypted or not a file system layer.
    pub fn check_is_image(&self) -> Result<(), NotAnImage> {
        let media_type = self.config.media_type.as_str();
        // The trailing entries are legacy image media types written by old registries and builders.
        let image =
            [OCI_CONFIG, DOCKER_CONFIG, "", "application/octet-stream", "application/json", "text/html"];
        if !image.contains(&media_type) {
            return Err(NotAnImage::Artifact(media_type.to_owned()));
        }
        for (number, layer) in self.layers.iter().enumerate() {
            let media_type = &layer.media_type;
            if media_type.ends_with("+encrypted") {
                return Err(NotAnImage::EncryptedLayer { number, media_type: media_type.clone() });
            }
            if !layer.is_layer() {
                return Err(NotAnImage::UnknownLayer { number, media_type: media_type.clone() });
            }
        }
        Ok(())
    }
}

/// An index: manifests for several platforms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Index {
    /// Index schema version, or 0 if the document omits the field. The specification requires version 2.
    #[serde(default)]
    pub schema_version: u32,
    /// Media type of this document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
    /// Type of the artifact, if this is not an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
    /// Descriptors of the child manifests.
    #[serde(default)]
    pub manifests: Vec<Descriptor>,
    /// The manifest that this index is attached to as a referrer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<Descriptor>,
    /// Arbitrary metadata about the index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
}

/// An image config: container defaults, platform and layers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ImageConfig {
    /// Creation time in RFC 3339 format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    /// The image's author.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// CPU architecture, such as `amd64`.
    #[serde(default)]
    pub architecture: String,
    /// Variant of the architecture.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
    /// Operating system.
    #[serde(default)]
    pub os: String,
    /// Version of the operating system.
    #[serde(default, rename = "os.version", skip_serializing_if = "Option::is_none")]
    pub os_version: Option<String>,
    /// Required operating system features.
    #[serde(default, rename = "os.features", skip_serializing_if = "Option::is_none")]
    pub os_features: Option<Vec<String>>,
    /// Default settings for the image's containers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<RunConfig>,
    /// The diff IDs of the layers.
    #[serde(default)]
    pub rootfs: RootFs,
    /// The build history, oldest entry first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<Vec<History>>,
    /// The commit message (Docker extension).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    /// Version of the builder (Docker extension).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub docker_version: Option<String>,
    /// ID of the committed container (Docker extension).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<String>,
    /// Build cache entries for this image's layers (Gantry extension).
    #[serde(rename = "gantry.cache", default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<Vec<CachedStep>>,
    /// Inputs that the cached steps read from other stages (Gantry extension).
    #[serde(rename = "gantry.cache.reads", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reads: StageReads,
}

/// Records the files that build steps read from other stages. Each key is a hash of the file selection and
/// the stage definitions. Each value is the content digest of the selected files.
pub type StageReads = BTreeMap<Digest, Digest>;

/// A build cache entry for one of an image's layers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedStep {
    /// The cache key: a digest of all the step's inputs.
    pub key: Digest,
    /// Zero-based index of the step's layer in the image.
    pub layer: usize,
    /// When the step ran.
    pub created: jiff::Timestamp,
}

impl ImageConfig {
    /// Returns the normalized platform. A missing OS or architecture defaults to the host's.
    pub fn platform(&self) -> Platform {
        let host = Platform::host();
        let or = |own: &str, other: String| if own.is_empty() { other } else { own.to_owned() };
        let (os, architecture) = (or(&self.os, host.os), or(&self.architecture, host.architecture));
        Platform::new(&os, &architecture, self.variant.as_deref())
    }
}

/// The `rootfs` section of an image config.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootFs {
    /// Always `layers`.
    #[serde(rename = "type", default = "layers")]
    pub kind: String,
    /// Digests of the uncompressed layer tars, base layer first.
    #[serde(default)]
    pub diff_ids: Vec<Digest>,
}

fn layers() -> String {
    "layers".to_owned()
}

impl Default for RootFs {
    fn default() -> RootFs {
        RootFs { kind: layers(), diff_ids: Vec::new() }
    }
}

/// One step of an image's history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// Creation time in RFC 3339 format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    /// The step's author.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// The command that the step ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    /// A free-form comment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    /// Whether the step produced no layer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub empty_layer: Option<bool>,
}

/// The default settings for containers created from an image. The fields are a subset of Docker's container
/// config.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RunConfig {
    /// The user to run as: `user[:group]`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// Ports the image listens on (`80/tcp`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exposed_ports: Option<BTreeMap<String, Empty>>,
    /// Environment, `NAME=value`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub env: Option<Vec<String>>,
    /// The executable and its fixed arguments.
    #[serde(default, deserialize_with = "one_or_many", skip_serializing_if = "Option::is_none")]
    pub entrypoint: Option<Vec<String>>,
    /// Command, or arguments to the entrypoint.
    #[serde(default, deserialize_with = "one_or_many", skip_serializing_if = "Option::is_none")]
    pub cmd: Option<Vec<String>>,
    /// Directories that get an anonymous volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes: Option<BTreeMap<String, Empty>>,
    /// Working directory.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub working_dir: String,
    /// Key-value metadata for the image and its containers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// Signal that stops the container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// Seconds to wait after the stop signal before killing the container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_timeout: Option<i64>,
    /// Shell that runs shell-form commands.
    #[serde(default, deserialize_with = "one_or_many", skip_serializing_if = "Option::is_none")]
    pub shell: Option<Vec<String>>,
    /// The health check (Docker extension).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<HealthConfig>,
    /// `ONBUILD` triggers (Docker extension).
    #[serde(default, deserialize_with = "one_or_many", skip_serializing_if = "Option::is_none")]
    pub on_build: Option<Vec<String>>,
    /// Whether the command is already escaped as one line (Docker extension for Windows).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub args_escaped: Option<bool>,
}

/// The compression format of a tarball.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// Uncompressed.
    None,
    /// Gzip, including multi-member files.
    Gzip,
    /// Zstandard.
    Zstd,
    /// Xz. Used for distribution rootfs tarballs, never for layers.
    Xz,
    /// Bzip2, used by older root file system tarballs.
    Bzip2,
}

impl Compression {
    /// Number of leading bytes needed to detect the format.
    pub const MAGIC_LEN: u64 = 10;

    /// Detects the format from its magic bytes. Media types are wrong too often to be trusted.
    pub fn detect(start: &[u8]) -> Compression {
        match start {
            [0x1f, 0x8b, ..] => Compression::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Compression::Zstd,
            // A zstd stream may open with a skippable frame (RFC 8878, 3.1.2).
            [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Compression::Zstd,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Compression::Xz,
            // Also match the block or end-of-stream magic, because a tarball may begin with a file name such
            // as `BZh1`.
            [b'B', b'Z', b'h', b'1'..=b'9', 0x31, 0x41, 0x59, 0x26, 0x53, 0x59, ..]
            | [b'B', b'Z', b'h', b'1'..=b'9', 0x17, 0x72, 0x45, 0x38, 0x50, 0x90, ..] => Compression::Bzip2,
            _ => Compression::None,
        }
    }

    /// Returns the OCI layer media type for this format, or `None` if layers cannot use it.
    pub fn layer_media_type(self) -> Option<&'static str> {
        match self {
            Compression::None => Some(OCI_LAYER),
            Compression::Gzip => Some(OCI_LAYER_GZIP),
            Compression::Zstd => Some(OCI_LAYER_ZSTD),
            Compression::Xz | Compression::Bzip2 => None,
        }
    }
}

/// Computes the chain IDs of a layer stack. Each identifies a layer together with all layers below it (OCI
/// image config specification).
pub fn chain_ids(diff_ids: &[Digest]) -> Vec<Digest> {
    let mut chain: Vec<Digest> = Vec::with_capacity(diff_ids.len());
    for diff_id in diff_ids {
        let id = match chain.last() {
            None => *diff_id,
            Some(parent) => Digest::from_content(format!("{parent} {diff_id}").as_bytes()),
        };
        chain.push(id);
    }
    chain
}

/// Returns whether a media type denotes an OCI index or Docker manifest list.
pub fn is_index(media_type: &str) -> bool {
    matches!(media_type, OCI_INDEX | DOCKER_INDEX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_may_say_nothing_in_many_ways() {
        let text = r#"{"Architecture":"amd64","os":"linux","created":null,"rootfs":{"diff_ids":null},"history":[null],
            "container_config":{"Cmd":["x"]},"config":{"Env":["A=1",null],"User":null,"cmd":"run it","Entrypoint":[],
            "ExposedPorts":{"80/tcp":null},"Volumes":{"/data":null},"Labels":{"a":null},"Healthcheck":{"Test":null},
            "OnBuild":null,"StopTimeout":null,"Tty":null}}"#;
        let config: ImageConfig = read(text.as_bytes()).expect("configuration");
        let run = config.config.as_ref().expect("run configuration");
        assert_eq!((config.architecture.as_str(), config.rootfs), ("amd64", RootFs::default()));
        assert_eq!(config.history, Some(vec![History::default()]));
        assert_eq!(run.env.as_deref(), Some(&["A=1".to_owned(), String::new()][..]));
        assert_eq!(run.cmd.as_deref(), Some(&["run it".to_owned()][..]));
        assert_eq!(run.labels.as_ref().expect("labels")["a"], "");
        let ports = serde_json::to_value(&run.exposed_ports).expect("ports");
        assert_eq!(ports, serde_json::json!({"80/tcp": {}}));
    }

    #[test]
    fn a_bad_document_is_refused_by_the_member_that_is_wrong() {
        let refused = |text: &str| read::<Manifest>(text.as_bytes()).expect_err(text).to_string();
        assert!(refused(r#"{"layers":[]}"#).contains("config"));
        let digest = Digest::from_content(b"");
        let text = format!(r#"{{"config":{{"digest":"{digest}"}},"layers":[{{"digest":"sha256:abc"}}]}}"#);
        assert!(refused(&text).starts_with("layers.0.digest: "), "{}", refused(&text));
        let text = format!(r#"{{"config":{{"digest":"{digest}","size":"7"}},"layers":null}}"#);
        assert!(refused(&text).starts_with("config.size: "), "{}", refused(&text));
    }

    #[test]
    fn the_chain_starts_with_the_lowest_layer() {
        let (a, b) = (Digest::from_content(b"a"), Digest::from_content(b"b"));
        let chain = chain_ids(&[a, b]);
        assert_eq!(chain[0], a);
        assert_eq!(chain[1], Digest::from_content(format!("{a} {b}").as_bytes()));
    }
}
