//! Derives the state of the paths to other nodes from probe results. Performs no I/O: the caller supplies the
//! current time.

use gantry_model::id::NodeId;
use gantry_model::overlay::{IpFamily, MeshNode};
use gantry_model::ports::WIREGUARD;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Size of the small probe in bytes, chosen to fit any working IP path.
pub const SMALL_PROBE_SIZE: u32 = 256;
/// Maximum age at which a received packet still counts as evidence that the path works.
const WINDOW: Duration = Duration::from_millis(3500);
/// Time without any response after which a node is considered silent.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(2500);
/// After a peer is added, problems on the path to that peer are not reported for this long.
const GRACE_PERIOD: Duration = Duration::from_secs(4);

/// Returns the intermediate probe sizes below `full`, used to estimate the path MTU.
pub fn probe_sizes(full: u32) -> impl Iterator<Item = u32> {
    [
        512, 576, 900, 1000, 1100, 1150, 1200, 1230, 1250, 1280, 1300, 1330, 1350, 1380, 1400, 1420, 1440,
        1450, 4000, 8000,
    ]
    .into_iter()
    .filter(move |size| *size < full)
}

/// The direction of packets, as seen from this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Direction {
    /// From this node to the peer.
    Outgoing,
    /// From the peer to this node.
    Incoming,
}

/// The health of the path between two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PathState {
    /// Not known yet.
    Pending,
    /// Packets of all sizes are delivered.
    Ok,
    /// The node responds, but no packets get through the tunnel.
    Blocked,
    /// Small packets are delivered, but full-size packets are not.
    MtuTooSmall {
        /// Size in bytes of the largest probe delivered through the tunnel.
        largest: u32,
    },
    /// Only the packets of unencrypted networks are delivered.
    WireGuardDown,
    /// The node does not respond at all.
    Unreachable,
}

/// The probe result for one direction of the path to another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathReport {
    /// The other node.
    pub peer: NodeId,
    /// The other node's hostname.
    pub hostname: String,
    /// The direction that the report covers.
    pub direction: Direction,
    /// The current state of the path.
    pub state: PathState,
    /// The time at which the path entered this state.
    pub since: Timestamp,
    /// A human-readable description that names both nodes and the cause.
    pub detail: String,
}

#[derive(Debug)]
struct Peer {
    node: MeshNode,
    since: Instant,
    /// For each probe size, the time at which a probe of that size last arrived through the tunnel.
    heard: BTreeMap<u32, Instant>,
    control: Option<Control>,
    /// Time of the last ICMP echo reply.
    echo: Option<Instant>,
    /// For each direction, the last reported path state and the time at which the path changed to that state.
    states: HashMap<Direction, (PathState, Timestamp)>,
}

/// The content of the last control packet.
#[derive(Debug)]
struct Control {
    /// Arrival time.
    at: Instant,
    /// The peer's tunnel MTU.
    full: u32,
    /// Time since which the peer has been reachable and listening for probes without interruption.
    listening: Instant,
    /// For each probe size, the time at which the peer last received a probe of that size from this node.
    heard: BTreeMap<u32, Instant>,
}

/// Probe state for all peers.
#[derive(Debug, Default)]
pub struct Paths {
    own: Option<MeshNode>,
    full: u32,
    peers: BTreeMap<NodeId, Peer>,
    /// Time since which this node has been listening for probes without interruption.
    listening: Option<Instant>,
}

/// Returns the largest probe size received within `WINDOW` before `moment`.
fn largest(heard: &BTreeMap<u32, Instant>, moment: Instant) -> Option<u32> {
    let fresh = heard.iter().filter(|(_, when)| moment.saturating_duration_since(**when) < WINDOW);
    fresh.map(|(size, _)| *size).max()
}

impl Paths {
    /// Updates the list of other nodes.
    pub fn set_peers(&mut self, own: &MeshNode, others: &[MeshNode], full: u32, now: Instant) {
        self.own = Some(own.clone());
        self.full = full;
        self.listening.get_or_insert(now);
        self.peers
            .retain(|id, peer| others.iter().any(|node| node.id == *id && node.address == peer.node.address));
        for node in others {
            let new = || Peer {
                node: node.clone(),
                since: now,
                heard: BTreeMap::new(),
                control: None,
                echo: None,
                states: HashMap::new(),
            };
            self.peers.entry(node.id.clone()).or_insert_with(new).node = node.clone();
        }
    }

    /// Records a packet that came through the tunnel.
    pub fn heard_tunnel(&mut self, from: &NodeId, address: IpAddr, size: u32, now: Instant) {
        if let Some(peer) = self.peers.get_mut(from)
            && peer.node.gateway(IpFamily::V4) == address
            && (peer.heard.len() < 64 || peer.heard.contains_key(&size))
        {
            peer.heard.insert(size, now);
        }
    }

    /// Records a control packet from a peer. `full` is the peer's tunnel MTU. `listening` is how long the
    /// peer has been listening for probes. `heard` lists the size and age of each probe that the peer
    /// received. Times are in milliseconds.
    pub fn heard_control(
        &mut self,
        from: &NodeId,
        address: IpAddr,
        (full, listening): (u32, u64),
        heard: &[(u32, u64)],
        now: Instant,
    ) {
        if let Some(peer) = self.peers.get_mut(from)
            && [peer.node.address, peer.node.gateway(IpFamily::V4)].contains(&address)
        {
            let then = |ago: u64| now.checked_sub(Duration::from_millis(ago)).unwrap_or(now);
            let heard = heard.iter().take(64).map(|(size, ago)| (*size, then(*ago))).collect();
            // Clamp to the grace period, because longer durations are equivalent.
            let listening = then(listening.min(millis(GRACE_PERIOD)));
            // After a partition, the control packets may arrive again before the probes do.
            let listening = match &peer.control {
                Some(last) if now.saturating_duration_since(last.at) >= WINDOW => now,
                Some(last) => listening.max(last.listening),
                None => listening,
            };
            peer.control = Some(Control { at: now, full, listening, heard });
        }
    }

    /// Records an ICMP echo reply.
    pub fn heard_echo(&mut self, address: IpAddr, now: Instant) {
        for peer in self.peers.values_mut().filter(|peer| peer.node.address == address) {
            peer.echo = Some(now);
        }
    }

    /// Records that this node started listening for probes at `now`. Probes sent before that time may have
    /// been missed. Called at startup and after the probe thread stalls.
    pub fn begin_listening(&mut self, now: Instant) {
        self.listening = Some(now);
    }

    /// Returns the nodes that have not responded for `SILENCE_TIMEOUT`. If a node has never replied to an
    /// ICMP echo request, the node is excluded, because it may be configured to ignore such requests.
    pub fn silent_nodes(&self, now: Instant) -> Vec<NodeId> {
        let long_ago = |when: Instant| now.saturating_duration_since(when) >= SILENCE_TIMEOUT;
        if !self.listening.is_none_or(long_ago) {
            return Vec::new();
        }
        let silent = |peer: &Peer| {
            peer.echo.is_some_and(long_ago)
                && peer.heard.values().all(|when| long_ago(*when))
                && peer.control.as_ref().is_none_or(|control| long_ago(control.at))
        };
        self.peers.iter().filter(|(_, peer)| silent(peer)).map(|(id, _)| id.clone()).collect()
    }

    /// Returns the probes recently received from `peer`, as (size, age in milliseconds) pairs. This node
    /// sends the list to the peer in the next control packet.
    pub fn heard(&self, peer: &NodeId, now: Instant) -> Vec<(u32, u64)> {
        let Some(peer) = self.peers.get(peer) else { return Vec::new() };
        let ago = |when: &Instant| millis(now.saturating_duration_since(*when));
        peer.heard.iter().map(|(size, when)| (*size, ago(when))).filter(|(_, ago)| *ago < 10_000).collect()
    }

    /// Returns whether `peer` receives this node's small probes but not its full-size ones.
    pub fn is_narrow(&self, peer: &NodeId, now: Instant) -> bool {
        self.peers.get(peer).is_some_and(|peer| {
            matches!(self.state(peer, Direction::Outgoing, now), PathState::MtuTooSmall { .. })
        })
    }

    /// Returns how long this node has been listening without interruption, in milliseconds.
    pub fn listening_for(&self, now: Instant) -> u64 {
        self.listening.map_or(0, |since| millis(now.saturating_duration_since(since)))
    }

    /// Determines the state of a path.
    ///
    /// When a peer's daemon dies, its probes and control packets stop at slightly different times. To avoid
    /// mistaking that gap for a blocked tunnel, probe ages are measured from the last control packet rather
    /// than from `now`. If either node has only just started listening, missing probes do not count as a
    /// failure.
    fn state(&self, peer: &Peer, direction: Direction, now: Instant) -> PathState {
        let young = |since: Instant| now.saturating_duration_since(since) < GRACE_PERIOD;
        let begun = young(peer.since) || self.listening.is_some_and(young);
        let fresh = |control: &&Control| now.saturating_duration_since(control.at) < WINDOW;
        let Some(control) = peer.control.as_ref().filter(fresh) else {
            return match largest(&peer.heard, now) {
                // Without control packets the expected size is unknown, so treat any received probe as
                // success.
                Some(_) => PathState::Ok,
                None if begun => PathState::Pending,
                None => PathState::Unreachable,
            };
        };
        let (heard, full) = match direction {
            Direction::Incoming => (&peer.heard, control.full),
            Direction::Outgoing => (&control.heard, self.full),
        };
        match largest(heard, control.at) {
            Some(largest) if largest >= full => PathState::Ok,
            _ if begun || young(control.listening) => PathState::Pending,
            Some(largest) => PathState::MtuTooSmall { largest },
            None => PathState::Blocked,
        }
    }

    /// Returns a report for every path. If a path's state has changed, the report's `since` field is set to
    /// the wall clock time `clock`.
    pub fn reports(
        &mut self,
        now: Instant,
        clock: Timestamp,
        vxlan_port: u16,
        control_port: u16,
    ) -> Vec<PathReport> {
        let Some(own) = self.own.clone() else { return Vec::new() };
        let mut reports = Vec::new();
        let ids: Vec<NodeId> = self.peers.keys().cloned().collect();
        for id in ids {
            for direction in [Direction::Outgoing, Direction::Incoming] {
                let Some(peer) = self.peers.get(&id) else { continue };
                let state = self.state(peer, direction, now);
                let full = match (direction, &peer.control) {
                    (Direction::Incoming, Some(control)) => control.full,
                    _ => self.full,
                };
                let node = peer.node.clone();
                let detail = detail(&own, &node, direction, state, full, (vxlan_port, control_port));
                let Some(peer) = self.peers.get_mut(&id) else { continue };
                let entry = peer.states.entry(direction).or_insert((state, clock));
                if std::mem::discriminant(&entry.0) != std::mem::discriminant(&state) {
                    *entry = (state, clock);
                }
                let since = entry.1;
                reports.push(PathReport {
                    peer: id.clone(),
                    hostname: node.hostname,
                    direction,
                    state,
                    since,
                    detail,
                });
            }
        }
        reports
    }
}

/// Marks the outgoing path to `peer` as blocked, if nothing but WireGuard is wrong with it.
pub fn report_wireguard_failure(reports: &mut [PathReport], own: &MeshNode, peer: &MeshNode) {
    let is_affected = |it: &&mut PathReport| it.peer == peer.id && it.direction == Direction::Outgoing;
    for report in reports.iter_mut().filter(is_affected).filter(|it| it.state == PathState::Ok) {
        report.state = PathState::WireGuardDown;
        report.detail = format!(
            "encrypted networks do not work between node {} and node {}. Open UDP port {WIREGUARD} in the \
             firewalls between the two nodes, and run `gantry doctor` on both",
            name(own),
            name(peer)
        );
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

fn name(node: &MeshNode) -> String {
    let name = if node.hostname.is_empty() { node.id.as_str() } else { &node.hostname };
    format!("{name} ({})", node.address)
}

fn detail(
    own: &MeshNode,
    peer: &MeshNode,
    direction: Direction,
    state: PathState,
    full: u32,
    (vxlan, control): (u16, u16),
) -> String {
    let (from, to) = match direction {
        Direction::Outgoing => (name(own), name(peer)),
        Direction::Incoming => (name(peer), name(own)),
    };
    match state {
        PathState::Pending => format!("the path from node {from} to node {to} is being probed"),
        PathState::Ok | PathState::WireGuardDown => {
            format!("the path from node {from} to node {to} carries packets of {full} bytes")
        }
        PathState::Blocked => format!(
            "UDP port {vxlan} is blocked from node {from} to node {to}. VXLAN packets do not arrive, \
             although other packets do. Open UDP port {vxlan} in the firewalls between the two nodes"
        ),
        PathState::MtuTooSmall { largest } => format!(
            "the MTU between node {from} and node {to} is too small. The tunnel drops packets of {full} \
             bytes. The largest packet that arrived was {largest} bytes. Either raise the MTU of the \
             network between the nodes to {}, or lower the MTU of the nodes' interfaces to {}",
            full + 50,
            largest + 50
        ),
        PathState::Unreachable => format!(
            "node {} is unreachable from node {}. Either the unreachable node is down or has \
             another address now, the network is partitioned, both nodes are behind NAT, or UDP port {control} \
             is blocked",
            name(peer),
            name(own)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(n: u16) -> MeshNode {
        MeshNode {
            id: NodeId::parse(&format!("n{n}")).expect("id"),
            hostname: format!("host{n}"),
            index: n,
            mtu: None,
            public_key: String::new(),
            address: IpAddr::from([192, 0, 2, u8::try_from(n).expect("small")]),
        }
    }

    struct Test {
        paths: Paths,
        start: Instant,
    }

    impl Test {
        fn new() -> Self {
            let mut test = Self { paths: Paths::default(), start: Instant::now() };
            let start = test.start;
            test.paths.set_peers(&node(1), &[node(2)], 1450, start);
            test
        }

        fn at(&self, seconds: u64) -> Instant {
            self.start + Duration::from_secs(seconds)
        }

        fn hear(&mut self, seconds: u64, sizes: &[u32]) {
            for size in sizes {
                self.paths.heard_tunnel(&node(2).id, node(2).gateway(IpFamily::V4), *size, self.at(seconds));
            }
        }

        fn control(&mut self, seconds: u64, heard: &[u32]) {
            self.says(seconds, 60_000, &heard.iter().map(|size| (*size, 500)).collect::<Vec<_>>());
        }

        fn says(&mut self, seconds: u64, listening: u64, heard: &[(u32, u64)]) {
            let now = self.at(seconds);
            self.paths.heard_control(&node(2).id, node(2).address, (1450, listening), heard, now);
        }

        fn states(&mut self, seconds: u64) -> [PathState; 2] {
            let reports = self.paths.reports(self.at(seconds), Timestamp::UNIX_EPOCH, 4789, 7946);
            [reports[0].state, reports[1].state]
        }
    }

    #[test]
    fn a_whole_path_is_ok_in_both_directions() {
        let mut test = Test::new();
        assert_eq!(test.states(0), [PathState::Pending; 2]);
        test.hear(5, &[SMALL_PROBE_SIZE, 1450]);
        test.control(5, &[SMALL_PROBE_SIZE, 1450]);
        assert_eq!(test.states(6), [PathState::Ok; 2]);
    }

    #[test]
    fn each_direction_is_judged_by_itself() {
        let mut test = Test::new();
        test.hear(5, &[SMALL_PROBE_SIZE, 1450]);
        test.control(5, &[]);
        assert_eq!(test.states(6), [PathState::Blocked, PathState::Ok]);
        test.control(7, &[SMALL_PROBE_SIZE, 1450]);
        test.control(9, &[SMALL_PROBE_SIZE, 1450]);
        assert_eq!(test.states(9), [PathState::Ok, PathState::Blocked]);
    }

    #[test]
    fn a_narrow_path_tells_how_narrow() {
        let mut test = Test::new();
        test.hear(5, &[SMALL_PROBE_SIZE, 1450]);
        test.control(5, &[SMALL_PROBE_SIZE, 1000, 1200]);
        assert_eq!(test.states(6), [PathState::MtuTooSmall { largest: 1200 }, PathState::Ok]);
        assert!(test.paths.is_narrow(&node(2).id, test.at(6)));
        let reports = test.paths.reports(test.at(6), Timestamp::UNIX_EPOCH, 4789, 7946);
        let text = &reports[0].detail;
        assert!(
            text.contains("host1") && text.contains("host2") && text.contains("MTU") && text.contains("1250"),
            "{text}"
        );
    }

    #[test]
    fn a_silent_node_is_unreachable_not_blocked() {
        let mut test = Test::new();
        test.hear(1, &[SMALL_PROBE_SIZE, 1450]);
        test.control(1, &[SMALL_PROBE_SIZE, 1450]);
        assert_eq!(test.states(2), [PathState::Ok; 2]);
        assert_eq!(test.states(9), [PathState::Unreachable; 2]);
    }

    #[test]
    fn a_partition_that_has_healed_is_not_called_a_blocked_port() {
        let mut test = Test::new();
        test.control(5, &[]);
        for (seconds, state) in [(30, PathState::Pending), (32, PathState::Pending), (34, PathState::Blocked)]
        {
            test.control(seconds, &[]);
            assert_eq!(test.states(seconds), [state; 2]);
        }
    }

    #[test]
    fn a_daemon_that_dies_or_begins_is_not_called_a_blocked_port() {
        let mut test = Test::new();
        test.hear(10, &[SMALL_PROBE_SIZE, 1450]);
        // The peer last received a probe 900 ms before its final control packet.
        test.says(10, 60_000, &[(SMALL_PROBE_SIZE, 900), (1450, 900)]);
        let just_before = test.at(13) + Duration::from_millis(499);
        let reports = test.paths.reports(just_before, Timestamp::UNIX_EPOCH, 4789, 7946);
        assert_eq!([reports[0].state, reports[1].state], [PathState::Ok; 2]);
        assert_eq!(test.states(14), [PathState::Unreachable; 2]);
        // The peer is back, but neither side has received a tunnel probe yet.
        test.says(20, 100, &[]);
        assert_eq!(test.states(20), [PathState::Pending; 2]);
        test.says(23, 3_100, &[]);
        assert_eq!(test.states(23), [PathState::Pending; 2]);
        test.says(25, 5_100, &[]);
        assert_eq!(test.states(25), [PathState::Blocked; 2]);
        // This node stalled, so its earlier results are inconclusive.
        test.paths.begin_listening(test.at(40));
        assert_eq!(test.states(41), [PathState::Pending; 2]);
        assert_eq!(test.states(45), [PathState::Unreachable; 2]);
    }

    #[test]
    fn a_node_is_silent_when_even_its_kernel_is() {
        let mut test = Test::new();
        let two = || vec![node(2).id];
        test.hear(1, &[SMALL_PROBE_SIZE, 1450]);
        test.control(1, &[SMALL_PROBE_SIZE, 1450]);
        assert_eq!(test.paths.silent_nodes(test.at(9)), [], "its kernel never gave an echo");
        test.paths.heard_echo(node(2).address, test.at(10));
        assert_eq!(test.paths.silent_nodes(test.at(12)), []);
        assert_eq!(test.paths.silent_nodes(test.at(13)), two());
        test.paths.heard_echo(node(3).address, test.at(13));
        assert_eq!(test.paths.silent_nodes(test.at(13)), two(), "another's echo");
        test.paths.heard_echo(node(2).address, test.at(13));
        assert_eq!(test.states(14), [PathState::Unreachable; 2], "its daemon is dead, but its kernel lives");
        assert_eq!(test.paths.silent_nodes(test.at(14)), []);
        test.paths.begin_listening(test.at(20));
        assert_eq!(test.paths.silent_nodes(test.at(22)), [], "this node itself was not listening");
        assert_eq!(test.paths.silent_nodes(test.at(23)), two());
    }

    #[test]
    fn a_stranger_changes_nothing() {
        let mut test = Test::new();
        test.paths.heard_tunnel(&node(2).id, node(3).gateway(IpFamily::V4), 1450, test.at(5));
        test.paths.heard_control(&node(2).id, node(3).address, (1450, 60_000), &[], test.at(5));
        assert_eq!(test.states(6), [PathState::Unreachable; 2]);
    }
}
