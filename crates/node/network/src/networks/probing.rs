//! Runs the thread that probes connectivity to other nodes ([`crate::probe`]) and exposes the results.

use super::Networks;
use crate::probe::{PROBE_INTERVAL, PathReport, PathState, Prober};
use gantry_model::id::NodeId;
use gantry_model::node::PathProblem;
use std::sync::Weak;
use std::time::Instant;

impl Networks {
    /// Returns recent probe results for the paths to and from every other node.
    pub fn probe_reports(&self) -> Vec<PathReport> {
        self.probes.reports()
    }

    /// Returns the nodes that used to be reachable but have not responded for several seconds, even to ICMP
    /// echo requests. These nodes are either down or partitioned from this node. If only a node's daemon is
    /// down, the node's kernel still answers ICMP, so the node is not listed.
    pub fn silent_nodes(&self) -> Vec<NodeId> {
        self.probes.silent_nodes()
    }

    /// Returns the problems on network paths to other nodes, for use in this node's description. A path has a
    /// problem if it is blocked or its MTU is too small. Nodes that do not respond at all are omitted,
    /// because the managers already know that those nodes are down.
    pub fn path_problems(&self) -> Vec<PathProblem> {
        let broken =
            |report: &PathReport| matches!(report.state, PathState::Blocked | PathState::MtuTooSmall { .. });
        let trouble =
            |report: PathReport| PathProblem { peer: report.peer.as_str().to_owned(), detail: report.detail };
        self.probe_reports().into_iter().filter(broken).map(trouble).collect()
    }
}

/// Starts the probe thread, which exits when `Networks` is dropped.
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
