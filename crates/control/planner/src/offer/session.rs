//! A session: what one subscriber has been told, and what it is told next.
//!
//! A new session begins with the states of all tasks. So nothing is lost with a connection, a manager or a leader.

use super::capacity::Capacity;
use crate::amounts::{Amounts, Resource};
use crate::maintenance::Window;
use crate::state::State;
use crate::table::Keyed;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::node::{Maintenance, Node};
use gantry_model::offer::{Event, Offer, Progress, Report};
use gantry_model::time::Time;
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// A subscriber has so many offers at a time.
const MAX_OFFERS: usize = 100;
/// How long an offer is good.
const OFFER_TTL: Duration = Duration::from_secs(30);
/// The least that is worth an offer: the smallest reservations that a task can have.
const MIN_OFFER: (i64, i64) = (1_000_000, 4 << 20);

/// Who subscribes, and to what.
#[derive(Debug, Clone, Default)]
pub struct SubscribeRequest {
    /// The name of the scheduler.
    pub scheduler: String,
    /// For whom it works; may be empty.
    pub owner: String,
    /// It wants no offers with fewer billionths of a CPU.
    pub nano_cpus: i64,
    /// The same for bytes of memory.
    pub memory_bytes: i64,
}

/// What a subscriber has said about a node.
#[derive(Debug, Clone, Copy)]
struct DeclineFilter {
    until: Time,
    /// What was free then. More than that is offered at once.
    free: Amounts,
}

/// One subscription.
#[derive(Debug)]
pub struct Session {
    request: SubscribeRequest,
    /// The ids of offers begin with this, so that those of an earlier session mean nothing.
    name: String,
    made: u64,
    offers: BTreeMap<NodeId, (Offer, Amounts)>,
    refusals: HashMap<NodeId, DeclineFilter>,
    /// No offers are wanted before this time.
    rests_until: Option<Time>,
    /// The state of which the subscriber knows.
    seen: Arc<State>,
    /// When the offers must be looked at again even if the state is the same.
    due: Option<Time>,
}

impl Session {
    /// Begins a session. `name` is drawn at random.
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

    /// The owner for whom the subscriber works.
    pub fn owner(&self) -> &str {
        &self.request.owner
    }

    /// The node of an offer that is good.
    pub fn node_of(&self, offer: &str) -> Option<NodeId> {
        self.offers.values().find(|(open, _)| open.id == offer).map(|(open, _)| open.node_id.clone())
    }

    /// Ends an offer that was accepted or declined. Its node is offered again after `rest`, or as soon as it has more room.
    pub fn close(&mut self, offer: &str, rest: Duration, now: Timestamp) {
        if let Some((node, (_, free))) = self.node_of(offer).and_then(|node| self.offers.remove_entry(&node))
        {
            self.refusals.insert(node, DeclineFilter { until: Time::from(now).after(rest), free });
            self.due = Some(now.into());
        }
    }

    /// Ends all offers and forgets all refusals. New offers come after `rest`.
    pub fn rest(&mut self, rest: Duration, now: Timestamp) {
        self.offers.clear();
        self.refusals.clear();
        (self.rests_until, self.due) = (Some(Time::from(now).after(rest)), Some(now.into()));
    }

    /// What the subscriber has to hear, given a newer state.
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
            let capacity = Capacity::new(state, &owner);
            let allowed = self.rescind(state, &capacity, now, &mut events);
            self.offer(state, &capacity, allowed, now, &mut events);
        }
        self.refusals.retain(|node, _| state.node(node).is_some());
        let ends = self.offers.values().map(|(offer, _)| Time::from(offer.expires));
        let times = ends.chain(self.refusals.values().map(|refusal| refusal.until)).chain(self.rests_until);
        self.due = times.filter(|time| *time > now).min();
        events
    }

    /// The tasks whose states differ from those that the subscriber knows. Only changed objects are looked at.
    fn updates(&self, state: &State) -> Vec<Event> {
        let mut jobs: BTreeSet<ServiceId> = BTreeSet::new();
        for changed in state.indexes.by_service.changes(&self.seen.indexes.by_service) {
            let group = changed.now.or(changed.before);
            jobs.extend(group.and_then(|group| ServiceId::parse(group.key()).ok()));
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
        // A new task may have the name of one that is gone.
        gone.into_iter().chain(news).map(Event::Update).collect()
    }

    /// Takes back the offers that no longer hold. Returns what the quota leaves beside the others.
    fn rescind(
        &mut self,
        state: &State,
        capacity: &Capacity<'_>,
        now: Time,
        events: &mut Vec<Event>,
    ) -> Amounts {
        let mut allowed = capacity.allowed();
        self.offers.retain(|node, (offer, _)| {
            let offered = Amounts::new(offer.nano_cpus, offer.memory_bytes);
            let reason = match state.node(node).and_then(|node| capacity.on(node)) {
                None => "its node takes no tasks",
                Some(free) if !offered.fits(free) => "its room is taken",
                Some(_) if !offered.fits(allowed) => "the quota is used",
                Some(free) if offer.expires <= now.timestamp() => {
                    // So the other nodes come first.
                    self.refusals.insert(node.clone(), DeclineFilter { until: now, free });
                    "it has expired"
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

    /// Makes new offers. Together they stay within the quota, so the subscriber can accept all of them.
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
        if self.offers.len() >= MAX_OFFERS || !least.fits(allowed) {
            return;
        }
        let (nodes, mut windows) = (self.candidates(state, capacity, least, now), None);
        for (node, free) in nodes.into_iter().take(MAX_OFFERS - self.offers.len()) {
            let offered = Amounts::by(|resource| free[resource].min(allowed[resource]).max(0));
            if !least.fits(offered) {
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

    /// The nodes that can be offered: first the owner's own, last those of the reserve, and else those that have waited longest.
    fn candidates<'s>(
        &self,
        state: &'s State,
        capacity: &Capacity<'_>,
        least: Amounts,
        now: Time,
    ) -> Vec<(&'s Node, Amounts)> {
        let open = state.nodes().iter().filter_map(|node| Some((node.as_ref(), capacity.on(node)?)));
        let is_wanted = |(node, free): &(&Node, Amounts)| {
            let is_refused = |refusal: &DeclineFilter| refusal.until > now && free.fits(refusal.free);
            least.fits(*free)
                && !self.offers.contains_key(&node.id)
                && !self.refusals.get(&node.id).is_some_and(is_refused)
        };
        let mut nodes: Vec<_> = open.filter(is_wanted).collect();
        nodes.sort_by_cached_key(|(node, _)| {
            (
                node.owner().is_none(),
                node.is_reserve(),
                self.refusals.get(&node.id).map(|refusal| refusal.until),
            )
        });
        nodes
    }
}

/// The windows that have a time to come, the earliest first.
fn coming_windows(state: &State, now: Timestamp) -> Vec<(Window, Maintenance)> {
    let with_time = |window: Window| window.phase(now).map(|(next, _)| (window, next));
    let mut all: Vec<_> =
        state.resources().all::<Window>().map(|window| window.spec.clone()).filter_map(with_time).collect();
    all.sort_by_key(|(_, next)| next.start);
    all
}
