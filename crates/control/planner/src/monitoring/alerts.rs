//! Compares the alerts that the nodes report with those that the history has as firing.

use crate::silence;
use crate::state::State;
use gantry_model::history::{Event, EventStatus, EventType};
use gantry_model::node::NodeState;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An alert is resolved once this many evaluations have not found it. It therefore outlasts a lost report,
/// a restart of its node's daemon, and an election.
const MAX_MISSES: u32 = 4;

/// The condition of an alert, as one evaluation has found it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertReport {
    /// The alert. Only its texts, severity, owner, node and start time count.
    pub event: Event,
    /// The seconds for which the condition must still last before the alert fires.
    pub pending_seconds: u32,
    /// Whether a manager has sent the alert to the channels already, because there was no leader.
    pub is_sent: bool,
}

/// The rule, subject, node, team and application of an alert.
type Key = [String; 5];

fn key(Event { rule, about, node, team, application, .. }: &Event) -> Key {
    [rule, about, node, team, application].map(String::clone)
}

/// Returns whether `stored` is the firing alert that `event` is about.
pub fn is_same(stored: &Event, event: &Event) -> bool {
    stored.status == EventStatus::Firing
        && (&stored.rule, &stored.about, &stored.node) == (&event.rule, &event.about, &event.node)
}

#[derive(Debug, Clone)]
struct Tracked {
    report: AlertReport,
    seen_at: Timestamp,
    misses: u32,
}

/// A new or changed alert.
pub struct Transition {
    /// The new version of its event.
    pub event: Event,
    /// Whether the channels get it.
    pub is_news: bool,
}

/// The alerts of the latest evaluations.
#[derive(Debug, Clone, Default)]
pub struct Alerts(BTreeMap<Key, Tracked>);

impl Alerts {
    /// Records the result of one evaluation on all nodes.
    pub fn observe(&mut self, state: &State, reports: Vec<AlertReport>, now: Timestamp) {
        let mut down = None;
        for Tracked { report, misses, .. } in self.0.values_mut() {
            // Nobody knows whether the alerts of a node that is down have ended.
            let node = report.event.node.as_str();
            *misses +=
                u32::from(node.is_empty() || !down.get_or_insert_with(|| down_nodes(state)).contains(node));
        }
        for AlertReport { event, pending_seconds, is_sent } in reports {
            let Event { time, rule, severity, about, node, team, application, message, advice, .. } =
                event.sanitized();
            let (r#type, status, time) = (EventType::Alert, EventStatus::Firing, time.min(now));
            let event = Event {
                time,
                r#type,
                status,
                rule,
                severity,
                about,
                node,
                team,
                application,
                message,
                advice,
                ..Event::default()
            };
            let report = AlertReport { event, pending_seconds, is_sent };
            self.0.insert(key(&report.event), Tracked { report, seen_at: now, misses: 0 });
        }
    }

    /// Returns what differs between the reports and the `firing` events of the history.
    pub fn transitions<'s>(
        &mut self,
        state: &State,
        firing: impl Iterator<Item = &'s Event>,
        now: Timestamp,
    ) -> Vec<Transition> {
        let firing = BTreeMap::from_iter(firing.map(|event| (key(event), event)));
        self.0.retain(|key, it| it.misses < MAX_MISSES || firing.contains_key(key));
        for (key, event) in &firing {
            // An earlier leader has recorded it.
            self.0.entry(key.clone()).or_insert_with(|| {
                let report = AlertReport { event: Event::clone(event), pending_seconds: 0, is_sent: false };
                Tracked { report, seen_at: now, misses: 0 }
            });
        }
        let silences = silence::all(state);
        let is_silenced = |event: &Event| {
            silences.values().any(|it| it.matches(&event.rule, &event.about) && !it.is_expired(now))
        };
        let changed = self.0.iter().filter_map(|(key, Tracked { report, seen_at, misses })| {
            let (reported, stored) = (&report.event, firing.get(key).copied());
            if let Some(stored) = stored.filter(|_| *misses >= MAX_MISSES) {
                let ended_at = Some(stored.time.max(*seen_at));
                let event = Event { status: EventStatus::Resolved, ended_at, ..stored.clone() };
                return Some(Transition { event, is_news: !stored.is_silenced });
            }
            if report.pending_seconds > 0 {
                return None;
            }
            let is_silenced = is_silenced(reported);
            let event = match stored {
                None => Event { is_silenced, ..reported.clone() },
                Some(_) if is_silenced => return None,
                Some(stored) if reported.severity < stored.severity || stored.is_silenced && *misses == 0 => {
                    let severity = reported.severity.min(stored.severity);
                    Event { time: stored.time, severity, is_silenced, ..reported.clone() }
                }
                Some(_) => return None,
            };
            Some(Transition { event, is_news: !is_silenced && !report.is_sent })
        });
        changed.collect()
    }

    /// Returns the alerts that are about to fire, each with the time at which it will.
    pub fn pending(&self) -> impl Iterator<Item = (&Event, Timestamp)> {
        let pending = self.0.values().filter(|it| it.report.pending_seconds > 0 && it.misses <= 1);
        pending.map(|it| {
            (&it.report.event, it.seen_at + SignedDuration::from_secs(it.report.pending_seconds.into()))
        })
    }

    /// Returns the alerts that are about to be resolved. One miss may be only a late report.
    pub fn ending(&self) -> impl Iterator<Item = &Event> {
        self.0
            .values()
            .filter(|it| it.report.pending_seconds == 0 && it.misses > 1)
            .map(|it| &it.report.event)
    }
}

fn down_nodes(state: &State) -> BTreeSet<&str> {
    let down = state.nodes().iter().filter(|node| node.status.state == NodeState::Down);
    down.map(|node| node.description.hostname.as_str()).collect()
}
