//! What admission knows about the node that it runs on.

use crate::Authorizer;
use crate::sockets::Sockets;
use gantry_images::Image;
use gantry_model::container::CgroupNamespace;
use gantry_planner::State;
use gantry_rbac::Labels;

/// The isolation that a container gets unless it asks for less.
#[derive(Debug, Default)]
pub(super) struct Defaults<'n> {
    pub runtime: &'n str,
    pub no_new_privileges: bool,
    /// Whether the host's cgroup namespace would show a container other cgroups than it sees by default.
    pub hides_cgroups: bool,
}

/// The facts that the admission of a service needs besides the cluster state. With them, it is a pure
/// function.
pub(super) trait LocalNode: Sync {
    fn defaults(&self) -> Defaults<'_>;

    fn sockets(&self) -> &Sockets;

    fn image(&self, reference: &str) -> Option<Image>;

    /// Returns the labels of the node's volume `name`. With `state`, the question is about a service, which
    /// does not get that volume if the cluster keeps one of its name on another node.
    fn volume_labels(&self, name: &str, state: Option<&State>) -> Option<Labels>;
}

impl LocalNode for Authorizer {
    fn defaults(&self) -> Defaults<'_> {
        let config = self.node.engine.config();
        Defaults {
            runtime: &config.default_runtime,
            no_new_privileges: config.default_security.no_new_privileges == Some(true),
            // With cgroup v1, a container only ever sees its own cgroups.
            hides_cgroups: self.node.cgroup_version == 2
                && config.default_cgroup_namespace != Some(CgroupNamespace::Host),
        }
    }

    fn sockets(&self) -> &Sockets {
        &self.sockets
    }

    fn image(&self, reference: &str) -> Option<Image> {
        self.node.images.get(reference).ok()
    }

    fn volume_labels(&self, name: &str, state: Option<&State>) -> Option<Labels> {
        let volume = self.node.engine.volumes.get(name).ok()?;
        state.is_none_or(|state| !self.node.cluster.is_volume_elsewhere(state, name)).then_some(volume.labels)
    }
}
