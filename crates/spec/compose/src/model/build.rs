//! The `build` section of a service.

use crate::error::Fault;
use crate::model::field::{Field, record};
use crate::model::limits::{Hosts, Ulimit};
use crate::model::service_parts::FileMount;
use crate::model::text::Size;
use crate::output::{Format, Output};
use crate::tree::Node;
use std::collections::BTreeMap;

record! {
    /// Image build settings.
    Build {
        /// Path or URL of the build context.
        context: String = "context",
        /// Path of the Dockerfile, relative to the context.
        dockerfile: String = "dockerfile",
        /// Inline Dockerfile contents.
        dockerfile_inline: String = "dockerfile_inline",
        /// Extra privileges granted to the build, such as `network.host`.
        entitlements: Vec<String> = "entitlements",
        /// Build arguments (`ARG` values).
        args: BTreeMap<String, Option<String>> = "args",
        /// Provenance attestation setting, such as `true` or `mode=max`.
        provenance: String = "provenance",
        /// SBOM attestation setting.
        sbom: String = "sbom",
        /// SSH agents and keys that steps may use.
        ssh: Ssh = "ssh",
        /// Labels of the image.
        labels: BTreeMap<String, String> = "labels",
        /// External cache sources.
        cache_from: Vec<String> = "cache_from",
        /// Cache export destinations.
        cache_to: Vec<String> = "cache_to",
        /// Whether to disable the build cache.
        no_cache: bool = "no_cache",
        /// Stages that are built without the cache.
        no_cache_filter: Vec<String> = "no_cache_filter",
        /// Additional named build contexts.
        additional_contexts: BTreeMap<String, String> = "additional_contexts",
        /// Whether to always pull base images.
        pull: bool = "pull",
        /// Additional `/etc/hosts` entries during the build.
        extra_hosts: Hosts = "extra_hosts",
        /// Isolation technology (Windows only).
        isolation: String = "isolation",
        /// Network mode of `RUN` instructions.
        network: String = "network",
        /// Target build stage.
        target: String = "target",
        /// Secrets that steps may read.
        secrets: Vec<FileMount> = "secrets",
        /// The size of `/dev/shm`.
        shm_size: Size = "shm_size",
        /// Additional image tags.
        tags: Vec<String> = "tags",
        /// Resource limits of build containers.
        ulimits: BTreeMap<String, Ulimit> = "ulimits",
        /// Platforms for which the image is built.
        platforms: Vec<String> = "platforms",
        /// Whether to build with elevated privileges.
        privileged: bool = "privileged",
    }
}

/// The SSH agent sockets or key files that a build can use, keyed by ID. If an ID has no path (`None`), that
/// ID refers to the client's default SSH agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ssh(pub BTreeMap<String, Option<String>>);

impl Field for Ssh {
    fn read(node: &Node) -> Result<Self, Fault> {
        BTreeMap::read(node).map(Ssh)
    }

    fn show(&self, _: Format) -> Output {
        let entry = |(id, path): (&String, &Option<String>)| match path.as_deref() {
            None | Some("") => Output::text(id.as_str()),
            Some(path) => Output::Text(format!("{id}: {path}")),
        };
        Output::List(self.0.iter().map(entry).collect())
    }

    fn omits(&self, _: Format) -> bool {
        self.0.is_empty()
    }
}
