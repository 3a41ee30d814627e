//! Finds drivers that do not honor a volume's required topology.

use super::{Stored, driver_on};
use crate::state::State;
use gantry_model::cluster_volume::{ClusterVolume, Topology};

/// Returns why the driver cannot create the volume, if it requires a topology and the driver has none.
pub(super) fn unsupported(state: &State, volume: &ClusterVolume) -> Option<String> {
    let drivers = state.nodes().iter().filter_map(|node| driver_on(node, &volume.driver));
    // A controller alone does not report a topology.
    let mut mounting = drivers.filter(|driver| !driver.node_id.is_empty()).peekable();
    let is_unsupported = !volume.spec.accessibility_requirements.requisite.is_empty()
        && mounting.peek().is_some()
        && mounting.all(|driver| driver.accessible_topology.segments.is_empty());
    is_unsupported.then(|| {
        format!(
            "CSI driver {} does not support topology constraints. Create the volume without \
             --topology-required",
            volume.driver
        )
    })
}

/// Returns why a volume must not be used, if the driver has created it outside its required topology. The
/// driver should have failed instead (CSI specification, `TopologyRequirement`).
pub(super) fn violation(volume: Stored<'_>) -> Option<String> {
    let required = &volume.spec.spec.accessibility_requirements.requisite;
    let actual = &volume.status.info.as_ref()?.accessible_topology;
    let is_outside = |area: &Topology| required.iter().all(|wanted| are_disjoint(area, wanted));
    (!required.is_empty() && !actual.is_empty() && actual.iter().all(is_outside)).then(|| {
        format!(
            "CSI driver {} created it in {}, outside the required topology {}. Drain and remove the volume",
            volume.spec.driver,
            describe(actual),
            describe(required)
        )
    })
}

/// Areas that have no domain in common may overlap, such as a zone and a rack.
fn are_disjoint(one: &Topology, other: &Topology) -> bool {
    one.segments.iter().any(|(key, value)| other.segments.get(key).is_some_and(|other| other != value))
}

fn describe(areas: &[Topology]) -> String {
    let segments = |area: &Topology| {
        Vec::from_iter(area.segments.iter().map(|(key, value)| format!("{key}={value}"))).join(",")
    };
    Vec::from_iter(areas.iter().map(segments)).join(" or ")
}
