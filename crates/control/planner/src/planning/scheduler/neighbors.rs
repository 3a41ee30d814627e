//! Chooses the node for a task whose volumes do not exist yet.
//!
//! The choice is permanent and affects other services. For example, a backup service that mounts the volumes
//! of two databases can run only if both are on the same node and that node meets the backup service's
//! constraints.

use crate::constraint::Constraints;
use crate::state::State;
use crate::volume::{bound_node, locate_service};
use gantry_model::id::NodeId;
use gantry_model::node::Node;
use gantry_model::service::ServiceSpec;
use gantry_model::task::Task;
use gantry_resources::application::{Application, LABEL_STACK};
use std::collections::{BTreeMap, BTreeSet};

/// The services that must run on the same node as a task. These services belong to the task's application and
/// share a volume or namespace with the task, either directly or through another service.
#[derive(Debug)]
pub struct Neighbors {
    /// If a volume or host path of any of these services is already on a node, the ID of that node.
    node: Option<NodeId>,
    constraints: Option<Constraints>,
}

/// Returns a service's colocation keys. Services that share a key must run on the same node.
///
/// The keys are `(true, source)` for each node-bound mount, and `(false, name)` for the service itself and
/// for each service whose containers it joins.
fn links(spec: &ServiceSpec) -> impl Iterator<Item = (bool, &str)> {
    let template = &spec.task_template;
    let mounts = template.mounts().iter().filter(|mount| mount.is_node_bound() && !mount.source.is_empty());
    let services = template.companions().chain([spec.name.as_str()]);
    mounts.map(|mount| (true, mount.source.as_str())).chain(services.map(|name| (false, name)))
}

impl Neighbors {
    /// Finds the services that must be colocated with a task. Returns `None` if no such service restricts the
    /// task's placement.
    pub fn for_task(state: &State, task: &Task) -> Option<Self> {
        let stack = task.service_labels.get(LABEL_STACK).filter(|_| task.slot == 1 && !task.is_in_run())?;
        // Services are created in dependency order, so some exist only in the application spec so far.
        let planned =
            state.resources().get::<Application>(stack).into_iter().flat_map(|it| it.spec.services.values());
        let all =
            state.services_of_stack(stack).map(|service| &service.spec).chain(planned.map(|it| &it.spec));
        let mut rest: BTreeMap<&str, &ServiceSpec> =
            all.filter(|spec| !spec.mode.is_by_node()).map(|spec| (spec.name.as_str(), spec)).collect();
        let own = rest.remove(task.service_name.as_str())?;
        let (mut shared, mut neighbors): (BTreeSet<_>, Vec<&ServiceSpec>) =
            (links(own).collect(), Vec::new());
        while let Some(next) =
            rest.values().copied().find(|spec| links(spec).any(|link| shared.contains(&link)))
        {
            rest.remove(next.name.as_str());
            shared.extend(links(next));
            neighbors.push(next);
        }
        if neighbors.is_empty() {
            return None;
        }
        let of_service = |spec: &&ServiceSpec| Some(locate_service(state, spec).ok()??.node.id.clone());
        let mut volumes = shared.iter().filter(|(is_volume, _)| *is_volume);
        let node = volumes.find_map(|(_, name)| bound_node(state, name).cloned());
        let constraints =
            neighbors.iter().flat_map(|spec| spec.task_template.placement.effective_constraints());
        Some(Self {
            node: node.or_else(|| neighbors.iter().find_map(of_service)),
            constraints: Constraints::parse(&constraints.map(str::to_owned).collect::<Vec<_>>()).ok(),
        })
    }

    /// Returns whether all neighbors could run on `node`.
    pub fn accept(&self, node: &Node) -> bool {
        match &self.node {
            Some(bound) => *bound == node.id,
            None => self.constraints.as_ref().is_some_and(|constraints| constraints.met_by(node)),
        }
    }
}
