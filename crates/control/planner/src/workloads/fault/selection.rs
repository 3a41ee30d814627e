//! Selects the targets of a fault without exceeding the disruption budgets.
//!
//! As in Kubernetes, a budget specifies how many containers must stay available. A container is available
//! (`whole` in the code) if the container is healthy and no fault affects the container or its node.
//! Concurrent faults and real failures therefore count against the same budget.

use super::snapshot::{ClusterSnapshot, ContainerSnapshot, NodeSnapshot};
use super::{StoredFault, later};
use gantry_model::digest::Digest;
use gantry_model::fault::{EXEMPT_LABEL, Effect, Injection, Policy, SchedulePhase, Victim};
use gantry_model::id::{NodeId, ResourceId};
use gantry_model::subnet::Subnet;
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Highest latency that can be injected between managers without risking quorum. Quorum must be preserved
/// because stopping a fault requires it.
const MAX_MANAGER_LATENCY: Duration = Duration::from_millis(250);
const MAX_MANAGER_LOSS: f64 = 0.1;

/// The result of target selection.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Decision {
    /// All injections that should be active, by node.
    pub injections: BTreeMap<NodeId, Vec<Injection>>,
    /// Injections that were skipped or ended early, as `(fault ID, round, reason)`.
    pub held_back: Vec<(ResourceId, u64, String)>,
    /// The rounds that include irreversible injections, as `(fault ID, round number)` pairs. The caller must
    /// save these round numbers in the store before sending the injections.
    pub to_store: Vec<(ResourceId, u64)>,
}

/// A container or a node.
#[derive(Clone, Copy)]
struct Target<'s> {
    host: &'s NodeSnapshot,
    member: Option<&'s ContainerSnapshot>,
}

impl<'s> Target<'s> {
    fn key(self) -> &'s str {
        self.member.map_or(self.host.id.as_str(), |member| member.seen.id.as_str())
    }

    fn has(self, injection: &Injection) -> bool {
        injection.victim.container.as_ref() == self.member.map(|member| &member.seen.id)
    }

    fn for_injection(host: &'s NodeSnapshot, injection: &Injection) -> Option<Self> {
        let Some(id) = &injection.victim.container else { return Some(Self { host, member: None }) };
        host.members
            .iter()
            .find(|member| member.seen.id == *id)
            .map(|member| Self { host, member: Some(member) })
    }
}

/// The active round of a fault.
struct Round<'f> {
    fault: &'f StoredFault,
    number: u64,
    ends_at: Timestamp,
}

impl Round<'_> {
    fn has(&self, injection: &Injection) -> bool {
        injection.fault == self.fault.id && injection.round == self.number
    }
}

/// The reason that a target is excluded from a fault.
#[derive(Debug, thiserror::Error)]
enum Refusal<'s> {
    #[error("{0} is protected by the label {EXEMPT_LABEL}")]
    Exempt(String),
    #[error("{0} is not responding. A possible cause is that this fault is already active on {0}")]
    Unreachable(String),
    #[error("{0} is not healthy")]
    Unhealthy(String),
    #[error("{name} already has the conflicting fault {other}")]
    Conflict { name: String, other: &'s Effect },
    #[error("{0} shares no network with any of the fault's peers")]
    NoPeer(String),
    #[error(
        "with this target added, {group} would have {affected} of {size} members affected or missing, \
         exceeding max={most}"
    )]
    AboveMax { group: &'s str, size: u64, affected: u64, most: u64 },
    #[error(
        "with this target added, {group} would have {whole} of {size} members healthy and unaffected, \
         below min-healthy={least}"
    )]
    BelowMinHealthy { group: &'s str, size: u64, whole: u64, least: u64 },
    #[error("the managers might lose quorum without {0}")]
    Quorum(String),
    #[error("no running container or node matches the target")]
    NoMatch,
}

/// Working state of target selection.
struct Selection<'s> {
    snapshot: &'s ClusterSnapshot,
    /// Containers grouped by their swarm or Compose service name.
    groups: BTreeMap<&'s str, Vec<Target<'s>>>,
    /// Active effects by container or node ID.
    hit: BTreeMap<&'s str, Vec<&'s Effect>>,
    decision: Decision,
}

/// Decides which injections should be active at `now`.
pub fn decide(snapshot: &ClusterSnapshot, faults: &[StoredFault], now: Timestamp) -> Decision {
    let round = |fault| match StoredFault::at(fault, now) {
        (SchedulePhase::Round(number), left) => Some(Round { fault, number, ends_at: later(now, left) }),
        _ => None,
    };
    let rounds: Vec<Round<'_>> = faults.iter().filter_map(round).collect();
    let mut choice =
        Selection { snapshot, groups: BTreeMap::new(), hit: BTreeMap::new(), decision: Decision::default() };
    for (host, member) in snapshot.members() {
        let Some(group) = member.group() else { continue };
        choice.groups.entry(group).or_default().push(Target { host, member: Some(member) });
    }
    rounds.iter().for_each(|round| choice.go_on(round));
    rounds.iter().for_each(|round| choice.add(round));
    choice.decision
}

impl<'s> Selection<'s> {
    /// Renews a fault's injections. An injection is not renewed if its target has become exempt or if too few
    /// containers remain available.
    fn go_on(&mut self, round: &Round<'s>) {
        let policy = &round.fault.policy;
        for host in &self.snapshot.hosts {
            let places = |all: &'s [Injection]| {
                let own = all.iter().filter(|injection| round.has(injection));
                own.filter_map(|injection| Target::for_injection(host, injection)).collect::<Vec<_>>()
            };
            // A signaled container can take a while to exit, so keep counting it as affected.
            for place in places(&host.past).into_iter().filter(|_| policy.effect.is_once()) {
                self.hit.entry(place.key()).or_default().push(&policy.effect);
            }
            for place in places(&host.injections) {
                match self.spares_exempt(policy, place).and_then(|()| self.keeps_enough(policy, place)) {
                    Ok(()) => self.inject(round, place),
                    Err(reason) => {
                        self.hold_back(round, format!("fault lifted from {}: {reason}", victim(place).name))
                    }
                }
            }
        }
    }

    /// Adds as many targets as the budget allows.
    fn add(&mut self, round: &Round<'s>) {
        let (fault, policy) = (round.fault, &round.fault.policy);
        if policy.effect.is_once() && fault.last_round >= round.number {
            return;
        }
        let had = |place: &Target<'_>| {
            place.host.injections.iter().chain(&place.host.past).any(|one| round.has(one) && place.has(one))
        };
        let (had, mut places): (Vec<_>, Vec<_>) = self.targets(policy).into_iter().partition(had);
        // Shuffle by hash, so that the order varies by round but is the same on every leader.
        places.sort_by_cached_key(|place| {
            Digest::from_content(format!("{}/{}/{}", fault.id, round.number, place.key()).as_bytes()).hex()
        });
        let (mut cause, mut has_new) = (None, false);
        for place in places {
            match self.allows(policy, place) {
                Ok(()) => {
                    self.inject(round, place);
                    has_new = true;
                }
                Err(reason) => cause = cause.or(Some(reason)),
            }
        }
        if has_new && policy.effect.is_once() {
            self.decision.to_store.push((fault.id.clone(), round.number));
        }
        if !has_new && had.is_empty() {
            self.hold_back(round, cause.unwrap_or(Refusal::NoMatch).to_string());
        }
    }

    fn targets(&self, policy: &Policy) -> Vec<Target<'s>> {
        let (snapshot, target) = (self.snapshot, &policy.target);
        if target.means_nodes() {
            return snapshot
                .hosts
                .iter()
                .filter(|host| host.fits(target))
                .map(|host| Target { host, member: None })
                .collect();
        }
        let members = snapshot.members().filter(|(host, member)| snapshot.fits(target, host, member));
        members.map(|(host, member)| Target { host, member: Some(member) }).collect()
    }

    fn allows(&self, policy: &Policy, place: Target<'s>) -> Result<(), Refusal<'s>> {
        let (host, name) = (place.host, victim(place).name);
        self.spares_exempt(policy, place)?;
        if !host.answers {
            return Err(Refusal::Unreachable(name));
        }
        if place.member.is_some_and(|member| !member.seen.is_healthy) {
            return Err(Refusal::Unhealthy(name));
        }
        if let Some(&other) =
            self.hit.get(place.key()).into_iter().flatten().find(|other| other.excludes(&policy.effect))
        {
            return Err(Refusal::Conflict { name, other });
        }
        let peers = self.snapshot.peers(policy, host, place.member);
        let needs_peers = policy.effect.direction().is_some() || policy.effect == Effect::NodeDown;
        if needs_peers && peers.as_ref().is_some_and(Vec::is_empty) {
            return Err(Refusal::NoPeer(name));
        }
        let (group, size, whole) = self.count(policy, place, place);
        let most = policy.budget.most(size);
        if size - whole > most {
            return Err(Refusal::AboveMax { group, size, affected: size - whole, most });
        }
        if place.member.is_none() {
            self.keeps_majority(policy, place, &peers.unwrap_or_default())?;
        }
        self.keeps_enough(policy, place)
    }

    fn spares_exempt(&self, policy: &Policy, place: Target<'s>) -> Result<(), Refusal<'s>> {
        let host = place.host;
        let has_packets = policy.effect.direction().is_some() || matches!(policy.effect, Effect::Dns { .. });
        let suffers = |other: &&ContainerSnapshot| {
            place.member.is_none_or(|own| {
                own.seen.id == other.seen.id || has_packets && own.network() == other.network()
            })
        };
        match host.labels.contains_key(EXEMPT_LABEL)
            || host.members.iter().filter(suffers).any(|member| self.snapshot.is_exempt(host, member))
        {
            true => Err(Refusal::Exempt(victim(place).name)),
            false => Ok(()),
        }
    }

    /// Computes how a fault on `victim` would affect the group that contains the target `one`. Returns the
    /// group's name, the group's size, and the number of members that would remain available.
    ///
    /// A service's containers form a group. All targeted nodes form one group, as do all targeted standalone
    /// containers.
    fn count(&self, policy: &Policy, one: Target<'s>, victim: Target<'s>) -> (&'s str, u64, u64) {
        let alone;
        let (name, places) = match one.member.map(ContainerSnapshot::group) {
            Some(Some(group)) => (group, &self.groups[group]),
            kind => {
                alone = self
                    .targets(policy)
                    .into_iter()
                    .filter(|place| place.member.map(ContainerSnapshot::group) == kind)
                    .collect();
                (if kind.is_some() { "the containers" } else { "the nodes" }, &alone)
            }
        };
        let desired = self.snapshot.services.get(name).map_or(0, |service| service.desired);
        let whole = places.iter().filter(|place| self.is_whole(**place, victim)).count() as u64;
        (name, desired.max(places.len() as u64), whole)
    }

    fn is_whole(&self, place: Target<'_>, victim: Target<'_>) -> bool {
        let is_hit = |key: &str| key == victim.key() || self.hit.contains_key(key);
        place.host.answers
            && place.member.is_none_or(|member| member.seen.is_healthy)
            && !is_hit(place.key())
            && !is_hit(place.host.id.as_str())
    }

    /// Checks that enough containers would stay healthy to satisfy `min-healthy` if the fault hit `victim`.
    /// If `victim` is a container, checks that container's group. If `victim` is a node, checks every service
    /// that runs on the node.
    fn keeps_enough(&self, policy: &Policy, victim: Target<'s>) -> Result<(), Refusal<'s>> {
        let concerned: Vec<&ContainerSnapshot> = match victim.member {
            Some(member) => vec![member],
            None => victim.host.members.iter().filter(|member| member.group().is_some()).collect(),
        };
        let mut seen = BTreeSet::new();
        for member in concerned.into_iter().filter(|member| seen.insert(member.group())) {
            let (group, size, whole) = self.count(policy, Target { member: Some(member), ..victim }, victim);
            let least = policy.budget.least(size);
            if whole < least {
                return Err(Refusal::BelowMinHealthy { group, size, whole, least });
            }
        }
        Ok(())
    }

    /// Rejects a target if the fault could cost the managers their quorum.
    fn keeps_majority(
        &self,
        policy: &Policy,
        victim: Target<'s>,
        peers: &[Subnet],
    ) -> Result<(), Refusal<'s>> {
        let parts = match policy.effect {
            Effect::Latency { delay, jitter } => delay + jitter > MAX_MANAGER_LATENCY,
            Effect::Loss(share, _) => share > MAX_MANAGER_LOSS,
            Effect::Duplicate(_) | Effect::Reorder(_) | Effect::Dns { .. } | Effect::Cpu(_) => false,
            _ => true,
        };
        let hosts = &self.snapshot.hosts;
        let is_peer =
            |host: &NodeSnapshot| host.addresses.iter().any(|ip| peers.iter().any(|peer| peer.contains(*ip)));
        let managers = hosts.iter().filter(|host| host.is_manager).map(|host| Target { host, member: None });
        let whole = managers.clone().filter(|place| self.is_whole(*place, victim)).count();
        if parts && victim.host.is_manager && hosts.iter().any(is_peer) && whole * 2 <= managers.count() {
            return Err(Refusal::Quorum(victim.host.name.clone()));
        }
        Ok(())
    }

    fn inject(&mut self, round: &Round<'s>, place: Target<'s>) {
        let fault = round.fault;
        self.hit.entry(place.key()).or_default().push(&fault.policy.effect);
        self.decision.injections.entry(place.host.id.clone()).or_default().push(Injection {
            fault: fault.id.clone(),
            name: fault.spec.name.clone(),
            settings: fault.spec.settings.clone(),
            round: round.number,
            victim: victim(place),
            peers: self.snapshot.peers(&fault.policy, place.host, place.member),
            ends_at: round.ends_at,
            node: place.host.name.clone(),
        });
    }

    fn hold_back(&mut self, round: &Round<'_>, reason: String) {
        self.decision.held_back.push((round.fault.id.clone(), round.number, reason));
    }
}

fn victim(place: Target<'_>) -> Victim {
    match place.member {
        Some(ContainerSnapshot { seen, .. }) => {
            Victim { container: Some(seen.id.clone()), name: seen.name.clone() }
        }
        None => Victim { container: None, name: format!("node {}", place.host.name) },
    }
}
