//! What distinguishes a container of a Kubernetes pod from a container of Docker's API.

use gantry_linux::namespace::IdRange;
use gantry_linux::user::Identity;
use gantry_runtime::oci;
use gantry_runtime::systemd::Scope;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The label with the Kubernetes namespace of a container's pod.
pub const NAMESPACE_LABEL: &str = "io.kubernetes.pod.namespace";
/// The label with the name of a container's pod.
pub const POD_LABEL: &str = "io.kubernetes.pod.name";
/// The label with a container's name in its pod.
pub const CONTAINER_LABEL: &str = "io.kubernetes.container.name";

/// The settings of a pod's container that its spec cannot express. The caller owns the pod's namespaces, and
/// supplies `/etc/resolv.conf`, `/etc/hostname`, `/etc/hosts` and `/dev/shm` as mounts.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PodContainer {
    /// ID of the pod.
    pub pod: String,
    /// The namespaces to join.
    pub namespaces: PodNamespaces,
    /// Absolute path of the container's cgroup, in every hierarchy.
    pub cgroup: String,
    /// The systemd unit that owns the cgroup, or `None` if the runtime creates the cgroup itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<Scope>,
    /// Path of the log in the CRI's format, or `None` to discard the output.
    pub log_path: Option<PathBuf>,
    /// Whether to ignore the user's group memberships in the image's `/etc/group`.
    pub strict_groups: bool,
    /// The user of the container's processes. The engine resolves it when it creates the container.
    pub user: PodUser,
    /// Destinations of the bind mounts that are ID-mapped into the pod's user namespace.
    pub id_mapped_mounts: BTreeSet<String>,
    /// Limits in bytes by huge page size, such as `2MB`. Ignored without the `hugetlb` controller.
    pub hugepage_limits: BTreeMap<String, u64>,
    /// Values of cgroup v2 files, by file name. Ignored on cgroup v1.
    pub unified: BTreeMap<String, String>,
    /// Opaque text that is stored with the container for the caller.
    pub data: String,
}

/// Paths of a pod's namespaces. For a namespace without a path, the container's spec decides.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PodNamespaces {
    /// The network namespace. Without one, the container uses the host's.
    pub network: Option<PathBuf>,
    /// The IPC namespace.
    pub ipc: Option<PathBuf>,
    /// The UTS namespace.
    pub uts: Option<PathBuf>,
    /// The PID namespace.
    pub pid: Option<PathBuf>,
    /// The user namespace, with its UID and GID mappings.
    pub user: Option<(PathBuf, Vec<IdRange>, Vec<IdRange>)>,
}

/// A resolved user.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PodUser {
    /// The user ID.
    pub uid: u32,
    /// The primary group ID.
    pub gid: u32,
    /// The supplementary group IDs.
    pub groups: Vec<u32>,
    /// The home directory.
    pub home: String,
}

impl PodContainer {
    pub(crate) fn identity(&self) -> Identity {
        let PodUser { uid, gid, groups, home } = self.user.clone();
        Identity { uid, gid, groups, home }
    }

    /// Adds the limits that Docker's API lacks, as far as the host supports them.
    pub(crate) fn add_limits(&self, resources: &mut oci::Resources) {
        // The kubelet sends a limit of 0 for every page size, even if there is no such controller.
        if !self.hugepage_limits.is_empty() && crate::devices::has_controller("hugetlb") {
            let limit = |(size, limit): (&String, &u64)| oci::HugepageLimit {
                page_size: size.clone(),
                limit: *limit,
            };
            resources.hugepage_limits = self.hugepage_limits.iter().map(limit).collect();
        }
        if crate::devices::unified_cgroups() {
            resources.unified.extend(self.unified.clone());
        }
    }
}
