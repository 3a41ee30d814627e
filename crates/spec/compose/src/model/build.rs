//! How the image of a service is built.

use crate::error::Fault;
use crate::model::field::{Field, record};
use crate::model::limits::{Hosts, Ulimit};
use crate::model::service_parts::FileMount;
use crate::model::text::Size;
use crate::output::{Format, Output};
use crate::tree::Node;
use std::collections::BTreeMap;

record! {
    /// A build.
    Build {
        /// The folder or the address of the files.
        context: String = "context",
        /// The Dockerfile in the context.
        dockerfile: String = "dockerfile",
        /// The Dockerfile itself.
        dockerfile_inline: String = "dockerfile_inline",
        /// Rights beyond the usual ones, such as `network.host`.
        entitlements: Vec<String> = "entitlements",
        /// Arguments of the Dockerfile.
        args: BTreeMap<String, Option<String>> = "args",
        /// Which provenance is attested: `true`, `mode=max`…
        provenance: String = "provenance",
        /// Whether the image's contents are listed.
        sbom: String = "sbom",
        /// SSH agents and keys that steps may use.
        ssh: Ssh = "ssh",
        /// Labels of the image.
        labels: BTreeMap<String, String> = "labels",
        /// Caches that are read.
        cache_from: Vec<String> = "cache_from",
        /// Caches that are written.
        cache_to: Vec<String> = "cache_to",
        /// Whether no cache is used.
        no_cache: bool = "no_cache",
        /// More contexts by name.
        additional_contexts: BTreeMap<String, String> = "additional_contexts",
        /// Whether base images are pulled again.
        pull: bool = "pull",
        /// Names with fixed addresses.
        extra_hosts: Hosts = "extra_hosts",
        /// The kind of isolation (Windows).
        isolation: String = "isolation",
        /// The network of the steps.
        network: String = "network",
        /// The stage that is built.
        target: String = "target",
        /// Secrets that steps may read.
        secrets: Vec<FileMount> = "secrets",
        /// The size of `/dev/shm`.
        shm_size: Size = "shm_size",
        /// More names for the image.
        tags: Vec<String> = "tags",
        /// Limits of the steps' processes.
        ulimits: BTreeMap<String, Ulimit> = "ulimits",
        /// Platforms for which the image is built.
        platforms: Vec<String> = "platforms",
        /// Whether steps have all privileges.
        privileged: bool = "privileged",
    }
}

/// SSH agents and keys by id. Without a path, it is the agent of the client.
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
