//! Records the history of the cluster (docs/guides/timeline.md).
//!
//! The history is a part of the replicated state. An event is stored in the same batch that puts it into the
//! queues of the channels, so a change of the leader neither loses nor repeats it.

pub use super::alerts::AlertReport;
pub use super::pages::{MAX_SIZE, RETENTION};

use super::alerts::{self, Alerts, Transition};
use super::events;
use super::notification::{Message, Outcome, Queues};
use super::pages::{Editor, Owner, Pages, owner};
use crate::change::Change;
use crate::ids::Ids;
use crate::state::State;
use crate::team;
use gantry_model::history::{Event, EventStatus, EventType};
use gantry_model::id::ResourceId;
use gantry_resources::application::Application;
use gantry_resources::git_repository::GitRepository;
use gantry_resources::history::HistoryPage;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// A restart or a backup counts as a repetition of the last one if that ended less than this long ago.
const REPEAT_WINDOW: SignedDuration = SignedDuration::from_mins(10);
/// The number of owners whose pages one batch writes, which limits it to about a megabyte.
const MAX_OWNERS: usize = 50;

/// Returns the events that have not expired, in arbitrary order.
pub fn all(state: &State, now: Timestamp) -> impl Iterator<Item = &Event> {
    let stored = state.resources().all::<HistoryPage>().flat_map(|page| &page.spec.events);
    stored.filter(move |event| now.duration_since(event.end()) <= RETENTION && has_owner(state, event))
}

/// Returns false if the event's team has been removed. A later team with the same name must not get it.
fn has_owner(state: &State, event: &Event) -> bool {
    event.team.is_empty()
        || team::exists(state, &event.team)
            && team::created_at(state, &event.team).is_none_or(|time| time <= event.end())
}

/// Returns whether the result of an application's last deployment is still to be recorded. It is lost if the
/// application is removed before that.
pub fn is_behind(state: &State, application: &str, now: Timestamp) -> bool {
    let stored = state.resources().get::<Application>(application);
    let mut last =
        stored.into_iter().flat_map(|it| events::deployments(state, None, it)).map(Event::sanitized);
    last.any(|event| {
        now.duration_since(event.end()) < events::MAX_AGE
            && !all(state, now).any(|it| it.application == application && covers(it, &event))
    })
}

/// Returns the names of the applications that are previews of Git branches.
pub fn previews(state: &State) -> BTreeSet<&str> {
    let of_repositories = state.resources().all::<GitRepository>().flat_map(|repository| {
        let names = repository.status.environments.iter().map(|it| it.application.as_str());
        names.filter(move |name| *name != repository.metadata.name)
    });
    of_repositories.collect()
}

/// What has happened outside the store since the last step.
#[derive(Debug, Default)]
pub struct Observation {
    /// The alerts of all nodes, if the leader has evaluated its rules since the last step.
    pub alerts: Option<Vec<AlertReport>>,
    /// The attempts to send a message that have ended.
    pub outcomes: Vec<Outcome>,
    /// The channels to which a message is being sent.
    pub sending: BTreeSet<ResourceId>,
}

/// What the leader has to do.
#[derive(Debug, Default)]
pub struct Step {
    /// The writes to the history and to the channels.
    pub changes: Vec<Change>,
    /// The messages to send.
    pub messages: Vec<Message>,
    /// When the next message is due.
    pub wake_at: Option<Timestamp>,
}

/// Writes the history, and decides which notifications to send. It lasts for one term of a leader.
#[derive(Debug, Clone, Default)]
pub struct Recorder {
    seen: State,
    /// The events that were derived from the state. They stay here until they are stored, because a write can
    /// fail.
    unstored: Vec<Event>,
    alerts: Alerts,
    /// The outcomes that the status of their channel does not show yet.
    outcomes: Vec<Outcome>,
}

impl Recorder {
    /// Returns the next step.
    pub fn plan(&mut self, state: &State, observation: Observation, now: Timestamp, ids: &mut Ids) -> Step {
        let seen = std::mem::replace(&mut self.seen, state.clone());
        let pages = Pages::new(state);
        let has_team = |team: &str| team.is_empty() || team::exists(state, team);
        self.unstored.extend(events::between(&seen, state, now));
        self.unstored
            .retain(|event| has_owner(state, event) && !pages.related(event).any(|it| covers(it, event)));
        self.unstored.sort_by_key(|event| event.time);
        let is_evaluated = observation.alerts.is_some();
        if let Some(reports) = observation.alerts {
            self.alerts.observe(state, reports, now);
        }
        let firing = pages.events().filter(|event| event.status == EventStatus::Firing);
        let mut new = self.alerts.transitions(state, firing, now);
        new.retain(|it| has_team(&it.event.team));
        new.extend(self.unstored.iter().map(|event| Transition { event: event.clone(), is_news: true }));

        // The events of the cluster have no team and so come first, which puts causes before their effects.
        let mut owners = BTreeMap::<Owner<'_>, Vec<&Transition>>::new();
        new.iter().for_each(|it| owners.entry(owner(&it.event)).or_default().push(it));
        let mut queues = Queues::new(state);
        self.outcomes.extend(observation.outcomes);
        self.outcomes.retain(|outcome| queues.finish(outcome));
        let previews = if owners.is_empty() { BTreeSet::new() } else { previews(state) };
        let mut changes = Vec::new();
        for (owner, transitions) in owners.iter().take(MAX_OWNERS) {
            let mut editor = pages.edit(*owner);
            for Transition { event, is_news } in transitions {
                record(&mut editor, event);
                // A drill must not page anyone.
                if *is_news && !previews.contains(owner.1) && !state.is_recovering() {
                    queues.push(event, now);
                }
            }
            changes.append(&mut editor.finish(ids));
        }
        if changes.is_empty() && is_evaluated {
            changes = pages.garbage(has_team, now);
        }
        let mut step = queues.plan(&self.alerts, &observation.sending, now);
        step.changes.append(&mut changes);
        step
    }
}

fn can_repeat(event: &Event) -> bool {
    matches!(event.r#type, EventType::Restart | EventType::Backup)
}

fn is_alike(a: &Event, b: &Event) -> bool {
    (a.r#type, a.status, &a.rule, &a.about) == (b.r#type, b.status, &b.rule, &b.about)
}

/// Returns whether `stored` is `event`, or counts it as a repetition.
fn covers(stored: &Event, event: &Event) -> bool {
    let last = if can_repeat(stored) { stored.end() } else { stored.time };
    is_alike(stored, event) && (stored.time..=last).contains(&event.time)
}

fn record(editor: &mut Editor<'_>, event: &Event) {
    let is_repeated = |it: &Event| {
        is_alike(it, event) && it.time <= event.time && event.time.duration_since(it.end()) < REPEAT_WINDOW
    };
    if event.r#type == EventType::Alert
        && let Some(stored) = editor.find(|it| alerts::is_same(it, event))
    {
        stored.clone_from(event);
    } else if can_repeat(event)
        && let Some(stored) = editor.find(is_repeated)
    {
        (stored.repeats, stored.ended_at) =
            (stored.repeats.saturating_add(1), stored.ended_at.max(event.ended_at));
    } else {
        editor.push(event.clone());
    }
}
