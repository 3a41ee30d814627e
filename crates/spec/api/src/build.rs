//! Types for `POST /gantry/build`, which lets the daemon read the build context directly from disk instead of
//! receiving an upload. `gantry build` uses this endpoint when it runs on the daemon's host.
//!
//! The response is a stream with one [`BuildMessage`] per line. Docker has no equivalent endpoint, because
//! its clients always upload their files.

use crate::auth::AuthConfig;
use gantry_model::build::{Event, Report};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// A build request.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BuildBody {
    /// Dockerfile frontend options with BuildKit's names, such as `target`, `build-arg:V`, `label:L`,
    /// `platform` and `no-cache`.
    pub options: BTreeMap<String, String>,
    /// Contents of the Dockerfile. The `filename` option gives its name.
    pub dockerfile: String,
    /// Contents of the `.dockerignore` file.
    pub dockerignore: String,
    /// Whether to read the Dockerfile from the build context (an archive or URL) instead of this request.
    pub context_has_dockerfile: bool,
    /// Whether the client must upload the build context because the daemon cannot read it from disk. If set,
    /// the daemon responds with status 415, which asks the client to retry with an upload.
    pub sends_files: bool,
    /// Build context directory. If unset, the context is empty.
    pub context: Option<Dir>,
    /// Named contexts that are local directories. Other named contexts are passed as options.
    pub contexts: BTreeMap<String, Dir>,
    /// Build secrets (`--secret`), keyed by ID.
    pub secrets: BTreeMap<String, SecretValue>,
    /// SSH agent sockets (`--ssh`), keyed by ID.
    pub agents: BTreeMap<String, String>,
    /// Credentials by registry, for base images and for pushes.
    pub logins: BTreeMap<String, AuthConfig>,
    /// Granted entitlements (`--allow`).
    pub entitlements: Vec<String>,
    /// Names for the image.
    pub names: Vec<String>,
    /// The names under which the image is pushed. They must be among `names`, and fully qualified.
    pub push: Vec<String>,
    /// Cache export destinations (`--cache-to`). `--cache-from` is passed as an option.
    pub cache_to: Vec<Cache>,
    /// Directories of `local` caches, keyed by path.
    pub caches: BTreeMap<String, Dir>,
}

/// An external build cache.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cache {
    /// Cache type: `registry`, `local` or `inline`.
    pub kind: String,
    /// Attributes as given to `--cache-to`. Never logged, because they may contain cloud credentials.
    pub attributes: BTreeMap<String, String>,
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").field("kind", &self.kind).finish_non_exhaustive()
    }
}

/// A base64-encoded secret value. It is never logged.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct SecretValue(pub String);

impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretValue")
    }
}

/// A directory that the client holds open. The daemon opens it through the client process's file descriptor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Dir {
    /// File descriptor in the client process.
    pub descriptor: i32,
    /// Device number of the directory.
    pub device: u64,
    /// The directory's inode number. The daemon compares the inode and device numbers to verify that it
    /// opened the directory that the client meant.
    pub inode: u64,
    /// Path of the directory. A rootless daemon uses the path, because it cannot access the file descriptors
    /// of other processes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// The result of a successful build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BuiltImage {
    /// Image ID.
    pub id: String,
    /// IDs of the images built for other platforms.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<String>,
    /// Registry digest, if the image was pushed.
    pub pushed: Option<String>,
    /// Descriptors of the caches exported to local directories, keyed by path.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub caches: BTreeMap<String, serde_json::Value>,
}

/// One line of the build response stream.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub enum BuildMessage {
    /// A progress event.
    Event(Event),
    /// The image was built. This is the last line.
    Image(BuiltImage),
    /// The result of a frontend subrequest, which the client selects with the `requestid` option. This
    /// message is the last line of the response.
    Report(Report),
    /// The build failed. This is the last line.
    Failure {
        /// Error message.
        message: String,
        /// The offending Dockerfile lines, with surrounding context.
        excerpt: String,
        /// The exit code of the process that failed.
        exit_code: Option<i32>,
    },
}
