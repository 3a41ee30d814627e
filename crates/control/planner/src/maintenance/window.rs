//! A window: which nodes it is for, and when.

use crate::constraint::Constraints;
use crate::schedule::{self, Timetable};
use crate::state::State;
use gantry_model::node::{Availability, Maintenance, Node};
use gantry_model::{duration, team};
use gantry_resources::{FieldError, Metadata, Resource, Settings, from_value};
use jiff::Timestamp;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

const KEYS: [&str; 7] = ["schedule", "zone", "duration", "drain", "pause", "nodes", "constraint"];
/// How long the drain and the pause before it take, unless the window says otherwise.
const DEFAULT_LEAD_TIME: Duration = Duration::from_mins(10);
/// The longest duration of a setting.
const MAX_DURATION: Duration = Duration::from_hours(366 * 24);

/// A maintenance window.
#[derive(Debug, Clone)]
pub struct Window {
    /// Its name.
    pub name: String,
    /// Its settings as they were written.
    pub settings: Settings,
    starts: Timetable,
    duration: Duration,
    /// How long before the start the nodes are drained.
    drain: Duration,
    /// How long before that they get no new tasks.
    pause: Duration,
    /// Ids or host names. Without any, the constraints alone choose.
    nodes: BTreeSet<String>,
    constraints: Constraints,
}

impl Resource for Window {
    const KIND: &'static str = "maintenance-window";
    const NOUN: &'static str = "maintenance window";
    const DESCRIPTION: &'static str = "Times at which nodes are drained";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Setting;
    type Spec = Settings;
    type Status = ();

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        let (name, settings): (_, Settings) = (metadata.name.clone(), from_value(spec)?);
        // Intervals count from the creation.
        let origin = metadata.created_at.map_or(Timestamp::UNIX_EPOCH, |time| time.timestamp());
        let refuse = |key: &str, reason: &str| FieldError::new(key, reason);
        team::check_name(&name).map_err(|reason| FieldError::new("name", reason))?;
        if let Some(key) = settings.keys().find(|key| !KEYS.contains(&key.as_str())) {
            return Err(refuse(key, &format!("there is no such setting, only {}", KEYS.join(", "))));
        }
        let text = |key: &str| settings.get(key).map(|text| text.trim()).filter(|text| !text.is_empty());
        let list =
            |key: &str| text(key).into_iter().flat_map(|all| all.split(',')).map(|one| one.trim().to_owned());
        let span = |key: &str, least: Duration| {
            let read =
                |text: &str| duration::parse(text).ok().filter(|span| (least..=MAX_DURATION).contains(span));
            let reason =
                format!("expected a duration such as 90m, from {} to a year", duration::format(least));
            text(key).map(|text| read(text).ok_or_else(|| refuse(key, &reason))).transpose()
        };
        let zone = schedule::zone(text("zone").unwrap_or("UTC"))
            .map_err(|reason| FieldError::new("zone", reason))?;
        let starts = text("schedule").ok_or_else(|| refuse("schedule", "it is missing"))?;
        let starts =
            Timetable::parse(starts, &zone, origin).map_err(|reason| FieldError::new("schedule", reason))?;
        let constraints = Constraints::parse(&list("constraint").collect::<Vec<_>>())
            .map_err(|reason| refuse("constraint", &reason.to_string()))?;
        let nodes: BTreeSet<String> = list("nodes").collect();
        if nodes.contains("") || nodes.is_empty() && constraints.is_empty() {
            return Err(refuse("nodes", "expected their names, or a constraint"));
        }
        let duration =
            span("duration", Duration::from_secs(1))?.ok_or_else(|| refuse("duration", "it is missing"))?;
        let drain = span("drain", Duration::ZERO)?.unwrap_or(DEFAULT_LEAD_TIME);
        let pause = span("pause", Duration::ZERO)?.unwrap_or(DEFAULT_LEAD_TIME);
        Ok(Self { name, settings, starts, duration, drain, pause, nodes, constraints })
    }
}

impl Window {
    /// Whether it is for this node.
    pub fn covers(&self, node: &Node) -> bool {
        (self.nodes.is_empty() || names(node).any(|name| self.nodes.contains(name)))
            && self.constraints.met_by(node)
    }

    /// A name in its list that no node has.
    pub fn unknown_node(&self, state: &State) -> Option<&str> {
        let known: BTreeSet<&str> = state.nodes().iter().flat_map(|node| names(node)).collect();
        self.nodes.iter().map(String::as_str).find(|name| !known.contains(name))
    }

    /// Its present or next time with what that means for nodes now, and when this changes. `None`: all its times are past.
    pub fn phase(&self, now: Timestamp) -> Option<(Maintenance, Timestamp)> {
        let start = self.starts.next(now.checked_sub(self.duration).ok()?)?;
        let (drained, end) = (start.checked_sub(self.drain).ok()?, start.checked_add(self.duration).ok()?);
        let paused = drained.checked_sub(self.pause).ok()?;
        let phases =
            [(Availability::Active, paused), (Availability::Pause, drained), (Availability::Drain, end)];
        let (availability, until) = phases.into_iter().find(|(_, until)| now < *until)?;
        Some((Maintenance { window: self.name.clone(), availability, start, end }, until))
    }

    /// Whether its next time ends only when the one after it already acts on the nodes.
    pub fn never_ends(&self, now: Timestamp) -> bool {
        let following = self.phase(now).and_then(|(next, _)| self.phase(next.end));
        following.is_some_and(|(following, _)| following.availability != Availability::Active)
    }
}

fn names(node: &Node) -> impl Iterator<Item = &str> {
    [node.id.as_str(), node.description.hostname.as_str()].into_iter()
}
