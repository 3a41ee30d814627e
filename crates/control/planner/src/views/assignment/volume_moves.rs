//! Per-node assignments for volume moves.

use crate::image_distribution::images_of;
use crate::index::is_live;
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::service::ContainerSpec;
use gantry_model::volume_move::{MoveAssignment, MovePhase};
use gantry_resources::volume_move::{VolumeMove, VolumeMoveStatus};
use std::collections::BTreeMap;

pub(super) fn by_node(state: &State) -> BTreeMap<NodeId, Vec<MoveAssignment>> {
    let all = state.resources().all::<VolumeMove>().map(|item| item.status);
    let mut active: Vec<&VolumeMoveStatus> = all.filter(|status| status.phase.is_active()).collect();
    active.sort_unstable_by(|a, b| a.id.cmp(&b.id));
    let mut by_node = BTreeMap::<NodeId, Vec<MoveAssignment>>::new();
    for status in active {
        let part = |peer: &NodeId| MoveAssignment {
            id: status.id.clone(),
            phase: status.phase,
            is_source: *peer == status.target,
            peer: peer.clone(),
            peer_addr: state
                .node(peer)
                .map(|node| node.description.engine.stream_addr.clone())
                .unwrap_or_default(),
            volumes: status.volumes.clone(),
            images: Vec::new(),
        };
        by_node.entry(status.source.clone()).or_default().push(part(&status.target));
        if status.phase <= MovePhase::Publishing {
            let target = MoveAssignment { images: images(state, status), ..part(&status.source) };
            by_node.entry(status.target.clone()).or_default().push(target);
        }
    }
    by_node
}

/// Returns the container specs of the services that will start on the target node, so that it can pull their
/// images.
fn images(state: &State, status: &VolumeMoveStatus) -> Vec<ContainerSpec> {
    let services = status.services.iter().filter_map(|name| state.service_named(name));
    let running = services.filter(|service| {
        status.phase == MovePhase::Copying && state.tasks_of_service(&service.id).any(|task| is_live(task))
    });
    running.filter_map(|service| service.spec.task_template.container_spec.as_ref()).map(images_of).collect()
}
