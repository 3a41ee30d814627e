//! Event streams for subscribed external schedulers.
//!
//! Every session starts with the states of all tasks, so nothing is lost when a connection drops or a manager
//! fails.

use super::capacity::{Capacity, Free};
use crate::amounts::{Amounts, Resource};
use crate::maintenance::Window;
use crate::state::State;
use crate::table::Keyed;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::node::{Maintenance, Node};
use gantry_model::offer::{Event, Offer, Progress, Report};
use gantry_model::time::Time;
use gantry_resources::reservation::Reservation;
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of outstanding offers per subscriber.
const MAX_OFFERS: usize = 100;
const OFFER_TTL: Duration = Duration::from_secs(30);
/// Smallest offer, in nano-CPUs and memory bytes. Matches the smallest valid reservations.
const MIN_OFFER: (i64, i64) = (1_000_000, 4 << 20);

/// An external scheduler's request to receive offers.
#[derive(Debug, Clone, Default)]
pub struct SubscribeRequest {
    /// The name of the scheduler.
    pub scheduler: String,
    /// Owner on whose behalf the scheduler acts, or empty for none.
    pub owner: String,
    /// Minimum CPU per offer, in billionths of a core.
    pub nano_cpus: i64,
    /// Minimum memory per offer, in bytes.
    pub memory_bytes: i64,
}

/// A temporary suppression of offers for one node.
#[derive(Debug, Clone)]
struct DeclineFilter {
    until: Time,
    /// The node's free capacity at the time of the offer. If the node's free capacity grows beyond this
    /// amount, or the scheduler's reservations there change, the node is offered again before the filter
    /// expires.
    free: Free,
}

/// The state of one scheduler subscription.
#[derive(Debug)]
pub struct Session {
    request: SubscribeRequest,
    /// Prefix for this session's offer IDs. It differs between sessions, so offer IDs from earlier sessions
    /// are invalid.
    name: String,
    made: u64,
    offers: BTreeMap<NodeId, (Offer, Free)>,
    refusals: HashMap<NodeId, DeclineFilter>,
    /// Time until which all offers are suppressed.
    rests_until: Option<Time>,
    /// The last state reported to the subscriber.
    seen: Arc<State>,
    /// Time at which to reevaluate offers even if the state is unchanged.
    due: Option<Time>,
}

impl Session {
    /// Starts a session and returns its first event. `name` must be random.
    pub fn new(request: SubscribeRequest, name: String, state: Arc<State>, now: Timestamp) -> (Self, Event) {
        let first = Event::Subscribed { tasks: super::reports(&state, &request.scheduler) };
        let (offers, refusals) = Default::default();
        (
            Self {
                request,
                name,
                made: 0,
                offers,
                refusals,
                rests_until: None,
                seen: state,
                due: Some(now.into()),
            },
            first,
        )
    }

    /// Returns the owner on whose behalf the subscriber acts.
    pub fn owner(&self) -> &str {
        &self.request.owner
    }

    /// Returns the node of an outstanding offer.
    pub fn node_of(&self, offer: &str) -> Option<NodeId> {
        self.offers.values().find(|(open, _)| open.id == offer).map(|(open, _)| open.node_id.clone())
    }

    /// Closes an offer that the scheduler has accepted or declined. `rest` is how long to wait before
    /// offering the same node again. If the node's free capacity grows, the wait ends early.
    pub fn close(&mut self, offer: &str, rest: Duration, now: Timestamp) {
        if let Some((node, (_, free))) = self.node_of(offer).and_then(|node| self.offers.remove_entry(&node))
        {
            self.refusals.insert(node, DeclineFilter { until: Time::from(now).after(rest), free });
            self.due = Some(now.into());
        }
    }

    /// Clears all offers and decline filters, and suppresses new offers for `rest`.
    pub fn rest(&mut self, rest: Duration, now: Timestamp) {
        self.offers.clear();
        self.refusals.clear();
        (self.rests_until, self.due) = (Some(Time::from(now).after(rest)), Some(now.into()));
    }

    /// Advances to a newer state and returns the events to send.
    pub fn advance(&mut self, state: &Arc<State>, now: Timestamp) -> Vec<Event> {
        let now = Time::from(now);
        if state.index() == self.seen.index() && self.due.is_none_or(|due| due > now) {
            return Vec::new();
        }
        let mut events = self.updates(state);
        self.seen = Arc::clone(state);
        self.rests_until.take_if(|until| *until <= now);
        if self.rests_until.is_none() {
            let owner = self.request.owner.clone();
            let capacity = Capacity::new(state, &owner, now);
            let allowed = self.rescind(state, &capacity, now, &mut events);
            self.offer(state, &capacity, allowed, now, &mut events);
        }
        self.refusals.retain(|node, _| state.node(node).is_some());
        let ends = self.offers.values().map(|(offer, _)| Time::from(offer.expires));
        let times = ends.chain(self.refusals.values().map(|refusal| refusal.until)).chain(self.rests_until);
        self.due = times.filter(|time| *time > now).min();
        events
    }

    /// Returns an update for each task whose report changed, examining only changed objects.
    fn updates(&self, state: &State) -> Vec<Event> {
        let mut jobs: BTreeSet<ServiceId> = BTreeSet::new();
        for changed in state.indexes.by_service.changes(&self.seen.indexes.by_service) {
            jobs.extend(ServiceId::parse(changed.latest().key()));
        }
        let report = |state: &State, job: &ServiceId| {
            super::report::report(state, &self.request.scheduler, state.service(job)?)
        };
        let (mut gone, mut news) = (Vec::new(), Vec::new());
        for job in &jobs {
            match (report(&self.seen, job), report(state, job)) {
                (old, Some(new)) if old.as_ref() != Some(&new) => news.push(new),
                (Some(old), None) if !old.state.has_ended() => {
                    gone.push(Report {
                        state: Progress::Killed,
                        reason: "its job was removed".to_owned(),
                        ..old
                    });
                }
                _ => {}
            }
        }
        // Send removals first, because a new task may reuse the name of a removed one.
        gone.into_iter().chain(news).map(Event::Update).collect()
    }

    /// Rescinds offers that are no longer valid. Returns the quota that is left after subtracting the offers
    /// that remain open.
    fn rescind(
        &mut self,
        state: &State,
        capacity: &Capacity<'_>,
        now: Time,
        events: &mut Vec<Event>,
    ) -> Amounts {
        let mut allowed = capacity.allowed();
        self.offers.retain(|node, (offer, was)| {
            let amounts = [offer.nano_cpus, offer.memory_bytes, offer.disk_bytes];
            let offered = Amounts::by(|resource| amounts[resource as usize].into());
            let reason = match state.node(node).and_then(|node| capacity.on(node, &self.request.scheduler)) {
                None => "the node is not accepting tasks",
                Some(free)
                    if !offered.fits(free.amounts) || !free.taken_ports.is_subset(&was.taken_ports) =>
                {
                    "the capacity is no longer available"
                }
                Some(free) if free.reservations != was.reservations => "the reservations have changed",
                Some(_) if !offered.fits(allowed) => "the quota is exhausted",
                Some(free) if offer.expires <= now.timestamp() => {
                    // Move this node to the back of the queue.
                    self.refusals.insert(node.clone(), DeclineFilter { until: now, free });
                    "the offer expired"
                }
                Some(_) => {
                    allowed = allowed - offered;
                    return true;
                }
            };
            events.push(Event::Rescind { id: offer.id.clone(), reason });
            false
        });
        allowed
    }

    /// Creates new offers. Their total stays within the quota, so the subscriber can accept all of them.
    fn offer(
        &mut self,
        state: &State,
        capacity: &Capacity<'_>,
        mut allowed: Amounts,
        now: Time,
        events: &mut Vec<Event>,
    ) {
        let least =
            Amounts::new(self.request.nano_cpus.max(MIN_OFFER.0), self.request.memory_bytes.max(MIN_OFFER.1));
        // Reservations are offered even when they have used up the quota.
        let has_reservations =
            state.resources().all::<Reservation>().any(|it| it.spec.scheduler == self.request.scheduler);
        if self.offers.len() >= MAX_OFFERS || !least.fits(allowed) && !has_reservations {
            return;
        }
        let (nodes, mut windows) = (self.candidates(state, capacity, least, now), None);
        for (node, free) in nodes.into_iter().take(MAX_OFFERS - self.offers.len()) {
            let offered = Amounts::by(|resource| free.amounts[resource].min(allowed[resource]).max(0));
            if !least.fits(offered) && free.reservations.is_empty() {
                break;
            }
            allowed = allowed - offered;
            self.made += 1;
            let windows = windows.get_or_insert_with(|| coming_windows(state, now.timestamp()));
            let offer = Offer {
                id: format!("{}-{}", self.name, self.made),
                node_id: node.id.clone(),
                hostname: node.description.hostname.clone(),
                labels: node.spec.labels.clone(),
                nano_cpus: offered.api_value(Resource::Cpu),
                memory_bytes: offered.api_value(Resource::Memory),
                disk_bytes: offered.api_value(Resource::Storage),
                ports: free.ports(),
                reservations: free.reservations.clone(),
                reserved: node.owner().is_some(),
                maintenance: windows
                    .iter()
                    .find(|(window, _)| window.covers(node))
                    .map(|(_, next)| next.clone()),
                expires: now.after(OFFER_TTL).timestamp(),
            };
            events.push(Event::Offer(offer.clone()));
            self.offers.insert(node.id.clone(), (offer, free));
        }
    }

    /// Returns the nodes to offer, in this order: those with the scheduler's reservations, the owner's
    /// dedicated nodes, other nodes, and reserve nodes. Within each group, the least recently offered node
    /// comes first.
    fn candidates<'s>(
        &self,
        state: &'s State,
        capacity: &Capacity<'_>,
        least: Amounts,
        now: Time,
    ) -> Vec<(&'s Node, Free)> {
        let scheduler = &self.request.scheduler;
        let open =
            state.nodes().iter().filter_map(|node| Some((node.as_ref(), capacity.on(node, scheduler)?)));
        let is_wanted = |(node, free): &(&Node, Free)| {
            let is_refused = |DeclineFilter { until, free: was }: &DeclineFilter| {
                *until > now
                    && Amounts::by(|it| free.amounts[it].max(0)).fits(was.amounts)
                    && free.reservations == was.reservations
            };
            (least.fits(free.amounts) || !free.reservations.is_empty())
                && !self.offers.contains_key(&node.id)
                && !self.refusals.get(&node.id).is_some_and(is_refused)
        };
        let mut nodes: Vec<_> = open.filter(is_wanted).collect();
        nodes.sort_by_cached_key(|(node, free)| {
            (
                free.reservations.is_empty(),
                node.owner().is_none(),
                node.is_reserve(),
                self.refusals.get(&node.id).map(|refusal| refusal.until),
            )
        });
        nodes
    }
}

/// Returns the maintenance windows with a current or future occurrence, earliest first.
fn coming_windows(state: &State, now: Timestamp) -> Vec<(Window, Maintenance)> {
    let with_time = |window: Window| window.phase(now).map(|(next, _)| (window, next));
    let mut all: Vec<_> =
        state.resources().all::<Window>().map(|window| window.spec.clone()).filter_map(with_time).collect();
    all.sort_by_key(|(_, next)| next.start);
    all
}
