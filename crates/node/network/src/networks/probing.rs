//! Runs the thread that probes connectivity to other nodes ([`crate::probe`]) and exposes the results.

use super::Networks;
use crate::probe::{Direction, PROBE_INTERVAL, PathReport, PathState, Prober};
use gantry_model::id::NodeId;
use gantry_model::node::{Connectivity, PathProblem};
use jiff::Timestamp;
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

    /// Summarizes the probe results for the leader.
    pub fn connectivity(&self) -> Connectivity {
        let reports = self.probe_reports();
        let mut summary = Connectivity::default();
        for report in &reports {
            let problem = PathProblem { peer: report.peer.to_string(), detail: report.detail.clone() };
            match report.state {
                PathState::Blocked | PathState::MtuTooSmall { .. } | PathState::WireGuardDown => {
                    summary.problems.push(problem);
                }
                PathState::Unreachable if report.direction == Direction::Incoming => {
                    let outage = Timestamp::now().duration_since(report.since).as_millis();
                    summary.unreachable.push((problem, outage.try_into().unwrap_or(0)));
                }
                PathState::Unreachable | PathState::Pending | PathState::Ok => {}
            }
        }
        // If only one peer is unreachable, the fault may be on either side.
        let count = |is_counted: fn(&PathReport) -> bool| reports.iter().filter(|it| is_counted(it)).count();
        let failed = count(|it| it.state == PathState::WireGuardDown);
        let is_cut_off = failed > 1 && failed == count(|it| it.direction == Direction::Outgoing);
        let cause = self.overlay.wireguard.problem();
        let cause = cause.or_else(|| is_cut_off.then(|| "WireGuard reaches no other node".to_owned()));
        if let Some((cause, state)) = cause.zip(self.overlay.state()) {
            let own = state.ingress.iter().flat_map(|mesh| &mesh.nodes).find(|node| node.id == state.node_id);
            let name = own.map_or("", |own| &own.hostname);
            let detail = format!("node {name} gets no new tasks on encrypted networks: {cause}");
            summary.problems.push(PathProblem { peer: state.node_id.to_string(), detail });
        }
        let is_down =
            |report: &PathReport| matches!(report.state, PathState::Blocked | PathState::Unreachable);
        let mut peers = reports.chunk_by(|a, b| a.peer == b.peer);
        summary.is_isolated = !reports.is_empty() && peers.all(|directions| directions.iter().any(is_down));
        summary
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
