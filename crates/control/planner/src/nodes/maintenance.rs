//! Maintenance windows: scheduled periods during which nodes are drained (docs/guides/maintenance.md).
//!
//! ```text
//!  active ─► paused ─► drained ─────────────────► active
//!            │ pause   │ drain   │ duration       │
//!                                start            end
//! ```
//!
//! The planner stores the phase on the node separately from the operator-set availability, and the stricter
//! of the two applies. Neither overwrites the other, and a new leader needs only the windows and the current
//! time. Reboots and node pools drain nodes in the same way.

mod window;

pub use window::Window;

use crate::draft::Draft;
use crate::error::{self, ValidationError};
use crate::state::State;
use gantry_model::id::NodeId;
use gantry_model::node::{Availability, Maintenance, MaintenanceCause, Node, WindowView};
use gantry_model::time::Time;
use gantry_resources::node_pool::{MachinePhase, NodePool};
use gantry_resources::node_rollout::{NodeAction, NodeRollout, NodeStep};
use jiff::Timestamp;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Reconciler that applies maintenance phases to nodes. Its fields are only a cache.
#[derive(Debug, Clone, Default)]
pub(crate) struct WindowReconciler {
    /// The inputs from which `open` was last computed, as a tuple of (`resources_touched` index, time of the
    /// computation).
    read: Option<(u64, Timestamp)>,
    /// Time of the next phase transition in any window.
    until: Option<Timestamp>,
    /// The windows currently in effect.
    open: Vec<(Window, Maintenance)>,
    /// The nodes that a reboot or a node pool is draining.
    drained: BTreeMap<NodeId, Maintenance>,
    /// Value of `nodes_touched` when all nodes were last found to match `open`.
    agreed: Option<u64>,
}

impl WindowReconciler {
    pub fn reconcile(&mut self, draft: &mut Draft<'_>) {
        let (now, indexes) = (draft.now.timestamp(), &draft.state.indexes);
        let is_current = self.read.is_some_and(|(data, at)| data == indexes.resources_touched && at <= now);
        if !is_current || self.until.is_some_and(|until| until <= now) {
            self.read(&draft.state, now);
        }
        // Only this reconciler puts nodes into maintenance, so node changes are irrelevant while no window is
        // open.
        let nodes = indexes.nodes_touched;
        if !self.agreed.is_some_and(|agreed| self.is_idle() || agreed == nodes) {
            let changed: Vec<Node> =
                draft.state.nodes().iter().filter_map(|node| self.changed(node)).collect();
            // The plan may be rejected, so cache the result only once a pass finds nothing to change.
            self.agreed = changed.is_empty().then_some(nodes);
            changed.into_iter().for_each(|node| draft.put_node(node));
        }
        if let Some(until) = self.until {
            draft.wake(until.into());
        }
    }

    fn read(&mut self, state: &State, now: Timestamp) {
        let was_idle = self.is_idle();
        (self.open, self.drained) = (Vec::new(), drained_nodes(state));
        (self.read, self.until) = (Some((state.indexes.resources_touched, now)), None);
        for window in windows(state) {
            let Some((phase, until)) = window.phase(now) else { continue };
            self.until = Some(self.until.map_or(until, |other| other.min(until)));
            if phase.availability != Availability::Active {
                self.open.push((window.clone(), phase));
            }
        }
        self.open.sort_by_key(|(_, phase)| Reverse((phase.availability, phase.end, phase.window.clone())));
        if !was_idle || !self.is_idle() {
            self.agreed = None;
        }
    }

    fn is_idle(&self) -> bool {
        self.open.is_empty() && self.drained.is_empty()
    }

    fn changed(&self, node: &Node) -> Option<Node> {
        let phase = self.open.iter().find(|(window, _)| window.covers(node)).map(|(_, phase)| phase);
        let phase = self.drained.get(&node.id).or(phase);
        (phase != node.maintenance.as_deref())
            .then(|| Node { maintenance: phase.cloned().map(Box::new), ..node.clone() })
    }
}

/// Returns the nodes that are drained for a reboot or for their deletion. The end is not known in advance.
fn drained_nodes(state: &State) -> BTreeMap<NodeId, Maintenance> {
    let drain = |cause, since: Time| Maintenance {
        cause,
        window: String::new(),
        availability: Availability::Drain,
        start: since.timestamp(),
        end: since.timestamp(),
    };
    let reboots = state.resources().all::<NodeRollout>().filter(|it| it.spec.action == NodeAction::Reboot);
    let reboots = reboots.filter_map(|it| it.status.active());
    let reboots = reboots.filter(|it| matches!(it.step, NodeStep::Draining | NodeStep::Running));
    let reboots = reboots.map(|it| (it.node_id.clone(), drain(MaintenanceCause::Reboot, it.since)));
    let machines = state.resources().all::<NodePool>().flat_map(|pool| pool.status.machines.values());
    let machines = machines.filter(|it| matches!(it.phase, MachinePhase::Draining | MachinePhase::Deleting));
    reboots
        .chain(machines.map(|it| (it.node_id.clone(), drain(MaintenanceCause::Deletion, it.since))))
        .collect()
}

/// Returns the API representation of all windows, sorted by name.
pub fn views(state: &State, now: Timestamp) -> Vec<WindowView> {
    let show = |window: &Window| {
        let covered = state.nodes().iter().filter(|node| window.covers(node));
        let mut nodes: Vec<String> = covered.map(|node| node.description.hostname.clone()).collect();
        nodes.sort();
        WindowView {
            next: window.phase(now).map(|(phase, _)| phase),
            nodes,
            name: window.name.clone(),
            settings: window.settings.clone(),
        }
    };
    let mut all: Vec<WindowView> = windows(state).map(show).collect();
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all
}

/// Validates a maintenance window. Rejects a window that lies entirely in the past, never ends, or names an
/// unknown node. When updating a window, a past schedule or an unknown node is accepted if the `old` window
/// already had that value.
pub(crate) fn check(
    state: &State,
    window: &Window,
    old: Option<&Window>,
    now: Timestamp,
) -> Result<(), ValidationError> {
    let (name, wanted) = (&window.name, &window.settings);
    let is_new = |key: &str| old.is_none_or(|old| old.settings.get(key) != wanted.get(key));
    if is_new("schedule") && window.phase(now).is_none() {
        return error::spec(format!(
            "invalid maintenance window {name}: schedule: all occurrences are in the past"
        ));
    }
    if window.never_ends(now) {
        return error::spec(format!(
            "invalid maintenance window {name}: schedule: the nodes would never become active again \
             between windows. The occurrences must be further apart than the sum of the pause, drain and \
             duration settings"
        ));
    }
    match window.unknown_node(state).filter(|_| is_new("nodes")) {
        Some(node) => Err(ValidationError::NotFound { kind: "node", name: node.to_owned() }),
        None => Ok(()),
    }
}

fn windows(state: &State) -> impl Iterator<Item = &Window> {
    state.resources().all::<Window>().map(|window| window.spec)
}
