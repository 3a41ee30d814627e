//! The documents of an image: descriptor, manifest, index and configuration, as OCI and Docker schema 2 write
//! them.
//!
//! The bytes of a document are its identity. These types are views of them, and are serialised only for new
//! images. Tools write these documents in many ways and test them with Docker and its relatives, so [`read`]
//! accepts what Go accepts.

use std::collections::BTreeMap;

use gantry_model::container::{Empty, one_or_many};
use gantry_model::digest::Digest;
use gantry_model::json;
use gantry_model::platform::Platform;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// OCI image index.
pub const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// OCI image manifest.
pub const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// OCI image configuration.
pub const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
/// OCI layer, plain tar.
pub const OCI_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
/// OCI layer, gzip.
pub const OCI_LAYER_GZIP: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
/// OCI layer, zstd.
pub const OCI_LAYER_ZSTD: &str = "application/vnd.oci.image.layer.v1.tar+zstd";
/// Docker's multi-platform list.
pub const DOCKER_INDEX: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
/// Docker's manifest, schema 2.
pub const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
/// Docker's image configuration.
pub const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
/// Docker's layer, gzip.
pub const DOCKER_LAYER_GZIP: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";

/// The largest accepted manifest or index (by the distribution specification, registries must accept 4 MiB).
pub const MAX_MANIFEST: u64 = 4 * 1024 * 1024;
/// The largest accepted image configuration.
pub const MAX_CONFIG: u64 = 8 * 1024 * 1024;
/// The most layers that an image may have. overlayfs itself stops at 500.
pub const MAX_LAYERS: usize = 500;

/// Reads a document of an image.
pub fn read<T: DeserializeOwned>(text: &[u8]) -> Result<T, json::Error> {
    json::from_slice(text)
}

/// Names content: media type, digest and size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    /// Media type of the content.
    #[serde(default)]
    pub media_type: String,
    /// Digest of the content.
    pub digest: Digest,
    /// Size of the content in bytes; 0 if it was left out.
    #[serde(default)]
    pub size: u64,
    /// Platform, in an index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<IndexPlatform>,
    /// Annotations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
    /// Media type of the artifact, in a referrers list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
    /// Other addresses of the content. Foreign layers, which may not be passed on, are often only there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub urls: Vec<String>,
}

impl Descriptor {
    /// A descriptor without extras.
    pub fn new(media_type: &str, digest: Digest, size: u64) -> Descriptor {
        let media_type = media_type.to_owned();
        let (platform, annotations, artifact_type, urls) = Default::default();
        Descriptor { media_type, digest, size, platform, annotations, artifact_type, urls }
    }

    /// Whether it can contain files of a container.
    fn is_layer(&self) -> bool {
        let kinds = [".layer.", ".rootfs.", "tar", "gzip", "octet-stream"];
        self.media_type.is_empty() || kinds.iter().any(|kind| self.media_type.contains(kind))
    }

    /// Whether it is a layer that registries need not have.
    pub fn is_non_distributable(&self) -> bool {
        self.media_type.contains(".foreign.") || self.media_type.contains(".nondistributable.")
    }
}

/// The platform of a manifest in an index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexPlatform {
    /// Processor architecture.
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
    /// The platform in canonical spelling.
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
    /// Always 2; 0 where it was left out.
    #[serde(default)]
    pub schema_version: u32,
    /// Media type of this document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
    /// Type of the artifact, if this is not an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
    /// The configuration.
    pub config: Descriptor,
    /// The layers, lowest first.
    #[serde(default)]
    pub layers: Vec<Descriptor>,
    /// The manifest that this one refers to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<Descriptor>,
    /// Annotations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
}

/// Why no container can be created from a manifest.
#[derive(Debug, thiserror::Error)]
pub enum NotAnImage {
    /// The configuration has this media type, which is not that of an image.
    #[error("it is of an artifact and not of an image: its configuration is {0:?}")]
    Artifact(String),
    /// A layer is encrypted.
    #[error("layers.{number}: {media_type:?} is encrypted")]
    EncryptedLayer {
        /// The index of the layer.
        number: usize,
        /// Its media type.
        media_type: String,
    },
    /// A layer is not a file system layer.
    #[error("layers.{number}: {media_type:?} is not a layer that a container can have")]
    UnknownLayer {
        /// The index of the layer.
        number: usize,
        /// Its media type.
        media_type: String,
    },
}

impl Manifest {
    /// Whether a container can be made from it. Artifacts (charts, signatures, attestations) are manifests
    /// too.
    pub fn check_is_image(&self) -> Result<(), NotAnImage> {
        let media_type = self.config.media_type.as_str();
        // The last ones are the types that old registries and builders wrote for images.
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
    /// Always 2; 0 where it was left out.
    #[serde(default)]
    pub schema_version: u32,
    /// Media type of this document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
    /// Type of the artifact, if this is not an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
    /// The manifests.
    #[serde(default)]
    pub manifests: Vec<Descriptor>,
    /// The manifest that this one refers to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<Descriptor>,
    /// Annotations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
}

/// An image configuration: the program, the platform and the layers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ImageConfig {
    /// When the image was made, RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    /// Who made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// Processor architecture.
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
    /// Features that it needs from the operating system.
    #[serde(default, rename = "os.features", skip_serializing_if = "Option::is_none")]
    pub os_features: Option<Vec<String>>,
    /// What containers of the image run by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<RunConfig>,
    /// The layers, as the digests of their plain tars, lowest first.
    #[serde(default)]
    pub rootfs: RootFs,
    /// How the layers came about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<Vec<History>>,
    /// Docker: comment of the commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    /// Docker: version of the builder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub docker_version: Option<String>,
    /// Docker: the container that was committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<String>,
    /// Gantry: the steps that made layers of this image, for builds on other nodes.
    #[serde(rename = "gantry.cache", default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<Vec<CachedStep>>,
    /// Gantry: what those steps have read from other stages.
    #[serde(rename = "gantry.cache.reads", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reads: StageReads,
}

/// The digests of files that steps have read from other stages. A key is the digest of which files they were, and of how their
/// stages are defined.
pub type StageReads = BTreeMap<Digest, Digest>;

/// A step of a build that made one of an image's layers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedStep {
    /// The digest of all that decides its result.
    pub key: Digest,
    /// The place of its layer in the image, from 0.
    pub layer: usize,
    /// When it ran.
    pub created: jiff::Timestamp,
}

impl ImageConfig {
    /// The platform in canonical spelling. If the image leaves something out, this host's value is assumed,
    /// because the image has run somewhere.
    pub fn platform(&self) -> Platform {
        let host = Platform::host();
        let or = |own: &str, other: String| if own.is_empty() { other } else { own.to_owned() };
        let (os, architecture) = (or(&self.os, host.os), or(&self.architecture, host.architecture));
        Platform::new(&os, &architecture, self.variant.as_deref())
    }
}

/// The layers of an image by the digests of their plain tars.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootFs {
    /// Always `layers`.
    #[serde(rename = "type", default = "layers")]
    pub kind: String,
    /// Digests of the plain tars, lowest first.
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
    /// When, RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    /// Who.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// The command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    /// A comment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    /// The step made no layer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub empty_layer: Option<bool>,
}

/// The defaults for containers of an image: Docker's container configuration, as far as images contain it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RunConfig {
    /// User and group.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// Ports the image listens on (`80/tcp`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exposed_ports: Option<BTreeMap<String, Empty>>,
    /// Environment, `NAME=value`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub env: Option<Vec<String>>,
    /// Entry point.
    #[serde(default, deserialize_with = "one_or_many", skip_serializing_if = "Option::is_none")]
    pub entrypoint: Option<Vec<String>>,
    /// Command, or arguments of the entry point.
    #[serde(default, deserialize_with = "one_or_many", skip_serializing_if = "Option::is_none")]
    pub cmd: Option<Vec<String>>,
    /// Folders that get an anonymous volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes: Option<BTreeMap<String, Empty>>,
    /// Working directory.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub working_dir: String,
    /// Labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// Signal that asks the process to end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// Seconds to wait after that signal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_timeout: Option<i64>,
    /// Shell of the shell form of commands.
    #[serde(default, deserialize_with = "one_or_many", skip_serializing_if = "Option::is_none")]
    pub shell: Option<Vec<String>>,
    /// Docker: health check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<Healthcheck>,
    /// Docker: triggers of builds on this image.
    #[serde(default, deserialize_with = "one_or_many", skip_serializing_if = "Option::is_none")]
    pub on_build: Option<Vec<String>>,
    /// Docker: the command is one escaped line (Windows).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub args_escaped: Option<bool>,
}

/// Docker's health check; durations in nanoseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Healthcheck {
    /// `["NONE"]`, `["CMD", …]` or `["CMD-SHELL", line]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test: Option<Vec<String>>,
    /// Between two checks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<i64>,
    /// For one check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<i64>,
    /// Grace at the start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_period: Option<i64>,
    /// Between two checks during the grace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_interval: Option<i64>,
    /// Failures in a row that make it unhealthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retries: Option<i64>,
}

/// How a tarball is packed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// Plain tar.
    None,
    /// Gzip, of one or several members.
    Gzip,
    /// Zstandard.
    Zstd,
    /// Xz, which distributions use for their root file systems. Layers are never compressed with it.
    Xz,
    /// Bzip2, for the older ones of these.
    Bzip2,
}

impl Compression {
    /// How many bytes at the start tell.
    pub const MAGIC_LEN: u64 = 10;

    /// The format according to the first bytes. Media types are wrong too often to be trusted.
    pub fn detect(start: &[u8]) -> Compression {
        match start {
            [0x1f, 0x8b, ..] => Compression::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Compression::Zstd,
            // A zstd stream may open with a skippable frame (RFC 8878, 3.1.2).
            [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Compression::Zstd,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Compression::Xz,
            // Includes the mark of the first block or of the end, because a tarball may begin with a file
            // name such as `BZh1`.
            [b'B', b'Z', b'h', b'1'..=b'9', 0x31, 0x41, 0x59, 0x26, 0x53, 0x59, ..]
            | [b'B', b'Z', b'h', b'1'..=b'9', 0x17, 0x72, 0x45, 0x38, 0x50, 0x90, ..] => Compression::Bzip2,
            _ => Compression::None,
        }
    }

    /// The OCI media type of a layer in this compression, if layers may have it.
    pub fn layer_media_type(self) -> Option<&'static str> {
        match self {
            Compression::None => Some(OCI_LAYER),
            Compression::Gzip => Some(OCI_LAYER_GZIP),
            Compression::Zstd => Some(OCI_LAYER_ZSTD),
            Compression::Xz | Compression::Bzip2 => None,
        }
    }
}

/// The chain ids of a stack of layers. Each one identifies a layer together with all layers below it (OCI
/// image specification, config).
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

/// Whether a media type is one of an index.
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
