//! Engine events. The last 1,000 are retained across restarts, and new events are broadcast to subscribers.

mod history;
mod journal;

use crate::request::Filters;
use history::History;
use jiff::Timestamp;
use journal::Journal;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::broadcast;

/// An event, as reported by `docker events`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Object type: `container`, `image`, `volume`, `network`, `daemon`, `service`, `node`, `secret` or
    /// `config`.
    pub r#type: String,
    /// Action, such as `start`, `die` or `exec_create: ls`.
    pub action: String,
    /// The affected object.
    pub actor: Actor,
    /// Scope: `local` or `swarm`.
    pub scope: String,
    /// Time at which the event occurred.
    pub time: Timestamp,
}

/// The object affected by an event.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Actor {
    /// Object ID, or the name if the object has no ID.
    pub id: String,
    /// The object's labels, plus details such as `name`, `image` and `exitCode`.
    pub attributes: BTreeMap<String, String>,
}

impl Event {
    /// Creates an event with local scope and the current time.
    pub fn local(kind: &str, action: impl Into<String>, id: impl Into<String>) -> Self {
        Self {
            r#type: kind.to_owned(),
            action: action.into(),
            actor: Actor { id: id.into(), attributes: BTreeMap::new() },
            scope: "local".to_owned(),
            time: Timestamp::now(),
        }
    }

    /// Adds an attribute.
    pub fn with(mut self, key: &str, value: impl Into<String>) -> Self {
        self.actor.attributes.insert(key.to_owned(), value.into());
        self
    }

    /// Returns whether the event matches all filters. A filter matches if the event matches at least one of
    /// the filter's values.
    pub fn matches(&self, filters: &Filters) -> bool {
        filters
            .iter()
            .all(|(key, values)| values.is_empty() || values.iter().any(|v| self.matches_one(key, v)))
    }

    fn matches_one(&self, key: &str, value: &str) -> bool {
        let attribute = |name: &str| self.actor.attributes.get(name).map(String::as_str).unwrap_or_default();
        let named = |kind: &str| {
            self.r#type == kind
                && (self.actor.id == value || attribute("name") == value || self.actor.id.starts_with(value))
        };
        match key {
            "event" => self.action == value || self.action.split(':').next() == Some(value),
            "type" => self.r#type == value,
            "scope" => self.scope == value,
            "label" => match value.split_once('=') {
                Some((name, wanted)) => self.actor.attributes.get(name).is_some_and(|v| v == wanted),
                None => self.actor.attributes.contains_key(value),
            },
            "image" => {
                let of_image = |name: &str| name == value || name.split([':', '@']).next() == Some(value);
                named("image")
                    || of_image(attribute("image"))
                    || (self.r#type == "image" && of_image(attribute("name")))
            }
            "container" | "volume" | "network" | "daemon" | "node" | "service" | "secret" | "config"
            | "plugin" => named(key),
            _ => false,
        }
    }
}

/// The keys that events can be filtered by.
pub const FILTER_KEYS: [&str; 14] = [
    "config",
    "container",
    "daemon",
    "event",
    "image",
    "label",
    "network",
    "node",
    "plugin",
    "scope",
    "secret",
    "service",
    "type",
    "volume",
];

/// Stores recent events and broadcasts new ones.
#[derive(Debug)]
pub struct EventLog {
    kept: Mutex<History>,
    live: broadcast::Sender<Arc<Event>>,
    /// Writer that persists events to disk. `None` if events are kept only in memory.
    journal: Mutex<Option<Journal>>,
}

impl Default for EventLog {
    fn default() -> Self {
        let (live, _) = broadcast::channel(history::MAX_EVENTS);
        Self { kept: Mutex::default(), live, journal: Mutex::default() }
    }
}

impl EventLog {
    /// Opens a persistent event log in `dir` and loads the stored events.
    pub(crate) fn open(dir: &Path) -> std::io::Result<Self> {
        let mut kept = History::default();
        journal::read(dir).iter().for_each(|event| kept.push(event));
        let journal = Mutex::new(Some(Journal::start(dir)?));
        Ok(Self { kept: Mutex::new(kept), journal, ..Self::default() })
    }

    /// Flushes pending events and stops persisting new ones. Blocking.
    pub(crate) fn close(&self) {
        let journal = self.journal.lock().take();
        if let Some(journal) = journal {
            journal.close();
        }
    }

    /// Publishes an event.
    pub fn publish(&self, event: Event) {
        // The lock is held while sending, so that a new subscriber sees each event once.
        let mut kept = self.kept.lock();
        kept.push(&event);
        let event = Arc::new(event);
        if let Some(journal) = &*self.journal.lock() {
            journal.append(Arc::clone(&event));
        }
        let _ = self.live.send(event);
    }

    /// Returns the stored events from the time `since` onward, and a receiver for all future events.
    fn snapshot(&self, since: Option<Timestamp>) -> (Vec<Event>, broadcast::Receiver<Arc<Event>>) {
        let kept = self.kept.lock();
        let past = match since {
            Some(since) => kept.all().filter(|event| event.time >= since).collect(),
            None => Vec::new(),
        };
        (past, self.live.subscribe())
    }

    /// Streams matching events up to `until`. Past events are replayed only if `since` or `until` is set.
    pub fn subscribe(
        &self,
        since: Option<Timestamp>,
        until: Option<Timestamp>,
        filters: Filters,
    ) -> impl futures_util::Stream<Item = Event> + Send + 'static {
        let past_wanted = since.or_else(|| until.map(|_| Timestamp::UNIX_EPOCH));
        let (past, live) = self.snapshot(past_wanted);
        let wanted =
            move |event: &Event| event.matches(&filters) && until.is_none_or(|until| event.time <= until);
        let state = (past.into_iter(), live, until, wanted);
        futures_util::stream::unfold(state, |(mut past, mut live, until, wanted)| async move {
            for event in past.by_ref() {
                if wanted(&event) {
                    return Some((event, (past, live, until, wanted)));
                }
            }
            loop {
                let event = next_live(&mut live, until).await?;
                if wanted(&event) {
                    return Some(((*event).clone(), (past, live, until, wanted)));
                }
            }
        })
    }
}

/// Waits for the next live event. Returns `None` if `until` has passed or the engine has closed.
///
/// Publishers never wait for subscribers. If a subscriber falls 1,000 events behind, the subscriber misses
/// the oldest events.
async fn next_live(
    live: &mut broadcast::Receiver<Arc<Event>>,
    until: Option<Timestamp>,
) -> Option<Arc<Event>> {
    loop {
        let received = match until {
            None => live.recv().await,
            Some(until) => {
                let left = until.duration_since(Timestamp::now());
                let left = std::time::Duration::try_from(left).unwrap_or_default();
                tokio::time::timeout(left, live.recv()).await.ok()?
            }
        };
        match received {
            Ok(event) => return Some(event),
            Err(broadcast::error::RecvError::Lagged(_)) => {}
            Err(broadcast::error::RecvError::Closed) => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt;

    fn filters(pairs: &[(&str, &str)]) -> Filters {
        let mut map = Filters::new();
        for (key, value) in pairs {
            map.entry((*key).to_owned()).or_default().push((*value).to_owned());
        }
        map
    }

    #[test]
    fn every_key_must_match_by_one_of_its_values() {
        let event =
            Event::local("container", "exec_create: ls", "abc123").with("name", "web").with("tier", "front");
        assert!(event.matches(&Filters::new()));
        assert!(event.matches(&filters(&[("event", "exec_create"), ("container", "web")])));
        assert!(event.matches(&filters(&[("event", "die"), ("event", "exec_create")])));
        assert!(event.matches(&filters(&[("label", "tier=front")])));
        assert!(!event.matches(&filters(&[("label", "tier=back")])));
        assert!(!event.matches(&filters(&[("type", "image")])));
    }

    #[tokio::test]
    async fn past_and_new_events_come_once_and_in_order() {
        let log = EventLog::default();
        log.publish(Event::local("container", "create", "1"));
        let stream = log.subscribe(Some(Timestamp::UNIX_EPOCH), None, Filters::new());
        log.publish(Event::local("container", "start", "1"));
        let actions: Vec<_> = stream.take(2).map(|e| e.action).collect().await;
        assert_eq!(actions, ["create", "start"]);
    }

    #[test]
    fn events_survive_a_restart() {
        let (dir, event) = (tempfile::tempdir().unwrap(), Event::local("container", "die", "1"));
        let log = EventLog::open(dir.path()).unwrap();
        log.publish(event.clone());
        log.close();
        assert_eq!(EventLog::open(dir.path()).unwrap().snapshot(Some(Timestamp::UNIX_EPOCH)).0, [event]);
    }

    #[tokio::test]
    async fn until_in_the_past_ends_the_stream() {
        let log = EventLog::default();
        log.publish(Event::local("container", "create", "1"));
        let stream = log.subscribe(None, Some(Timestamp::now()), Filters::new());
        assert_eq!(stream.count().await, 1);
    }
}
