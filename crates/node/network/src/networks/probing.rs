//! The thread that probes the paths to other nodes ([`crate::probe`]), and access to its results.

use super::Networks;
use crate::probe::{PROBE_INTERVAL, PathReport, PathState, Prober};
use gantry_model::id::NodeId;
use gantry_model::node::PathProblem;
use std::sync::Weak;
use std::time::Instant;

impl Networks {
    /// The paths to all other nodes, two for each, according to the probes of the last seconds.
    pub fn probe_reports(&self) -> Vec<PathReport> {
        self.probes.reports()
    }

    /// The nodes from which this one has heard nothing for some seconds, not even an echo of their kernels,
    /// although it did before. They are dead or cut off from here. A node with only a dead daemon is not
    /// among them.
    pub fn silent_nodes(&self) -> Vec<NodeId> {
        self.probes.silent_nodes()
    }

    /// The paths that do not carry all packets, in the form of node descriptions. Nodes that do not answer at
    /// all are not included, because the managers already know that they are down.
    pub fn path_problems(&self) -> Vec<PathProblem> {
        let broken =
            |report: &PathReport| matches!(report.state, PathState::Blocked | PathState::MtuTooSmall { .. });
        let trouble =
            |report: PathReport| PathProblem { peer: report.peer.as_str().to_owned(), detail: report.detail };
        self.probe_reports().into_iter().filter(broken).map(trouble).collect()
    }
}

/// Starts the thread. It ends with the last user of the network layer.
pub(super) fn start(networks: Weak<Networks>) {
    std::thread::spawn(move || {
        let mut prober = Prober::default();
        while let Some(networks) = networks.upgrade() {
            prober.tick(&networks.config, &networks.host, &networks.overlay, &networks.probes);
            drop(networks);
            prober.listen(Instant::now() + PROBE_INTERVAL);
        }
    });
}
