//! `POST /gantry/build`: a build whose files the daemon reads where they are. `gantry build` uses it on the daemon's own machine.
//!
//! The answer has a [`BuildMessage`] on each line. Docker has no such endpoint: its clients send their files.

use crate::auth::AuthConfig;
use gantry_model::build::{Event, Report};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// What is to be built.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BuildBody {
    /// Options of the Dockerfile front end, under BuildKit's names: `target`, `build-arg:V`, `label:L`, `platform`, `no-cache` …
    pub options: BTreeMap<String, String>,
    /// Content of the Dockerfile; its name is the option `filename`.
    pub dockerfile: String,
    /// Content of its `.dockerignore`.
    pub dockerignore: String,
    /// The Dockerfile is not in the order, but in the build context, which is an archive or has a URL.
    pub context_has_dockerfile: bool,
    /// The client has to send its files. The answer is status 415, which says that the daemon takes them.
    pub sends_files: bool,
    /// The build context. Without one, it is empty.
    pub context: Option<Dir>,
    /// Named contexts that are folders. Others are options.
    pub contexts: BTreeMap<String, Dir>,
    /// `--secret`, by id.
    pub secrets: BTreeMap<String, SecretValue>,
    /// `--ssh`: sockets of SSH agents, by id.
    pub agents: BTreeMap<String, String>,
    /// Credentials by registry, for base images and for pushes.
    pub logins: BTreeMap<String, AuthConfig>,
    /// `--allow`.
    pub entitlements: Vec<String>,
    /// Names for the image.
    pub names: Vec<String>,
    /// Whether it is pushed to the registries of its names.
    pub push: bool,
    /// Without that, those of its names under which it is pushed.
    pub push_only: Vec<String>,
    /// `--cache-to`. Those of `--cache-from` are an option.
    pub cache_to: Vec<Cache>,
    /// The folders of caches of type `local`, by their paths.
    pub caches: BTreeMap<String, Dir>,
}

impl BuildBody {
    /// Whether the image is pushed under one of its names.
    pub fn pushes(&self, name: &str) -> bool {
        self.push || self.push_only.iter().any(|only| only == name)
    }
}

/// A build cache outside the daemon.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cache {
    /// `registry`, `local` or `inline`.
    pub kind: String,
    /// Details, in the words of `--cache-to`. They may have keys to a cloud and are not printed.
    pub attributes: BTreeMap<String, String>,
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").field("kind", &self.kind).finish_non_exhaustive()
    }
}

/// A secret's value in base64. It is never printed.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct SecretValue(pub String);

impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretValue")
    }
}

/// A folder that the client has open. The daemon finds it by the process at the other end of the connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Dir {
    /// The client's descriptor.
    pub descriptor: i32,
    /// Number of its device, and …
    pub device: u64,
    /// … of its inode. Both say that it is still the folder that the client means.
    pub inode: u64,
    /// Its path, for a daemon without root, which may not look at other processes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// An image that was built.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BuiltImage {
    /// Its id.
    pub id: String,
    /// The ids of the images for its other platforms.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<String>,
    /// The digest that registries have, if it was pushed.
    pub pushed: Option<String>,
    /// The descriptors of caches that the build left in folders, by their paths.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub caches: BTreeMap<String, serde_json::Value>,
}

/// A line of the answer.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub enum BuildMessage {
    /// Something happened.
    Event(Event),
    /// The image is there. This is the last line.
    Image(BuiltImage),
    /// The answer to a question (option `requestid`). This is the last line.
    Report(Report),
    /// The build failed. This is the last line.
    Failure {
        /// Why.
        message: String,
        /// The lines of the Dockerfile to blame, with their neighbours.
        excerpt: String,
        /// The exit code of the process that failed.
        exit_code: Option<i32>,
    },
}
