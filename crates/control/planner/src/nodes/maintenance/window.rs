//! The maintenance window resource: a node selector and a schedule.

use crate::constraint::Constraints;
use crate::schedule::{self, Timetable};
use crate::state::State;
use gantry_model::node::{Availability, Maintenance, MaintenanceCause, Node};
use gantry_model::{duration, team};
use gantry_resources::{FieldError, Metadata, Resource, Settings, from_value};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// Default length of the pause phase and of the drain phase.
const DEFAULT_LEAD_TIME: Duration = Duration::from_mins(10);
/// Maximum value of a duration setting.
const MAX_DURATION: Duration = Duration::from_hours(366 * 24);

/// When and where a maintenance window applies. It needs `nodes`, `constraint` or both.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct WindowSpec {
    /// When the window starts: schedules as for jobs, separated by semicolons. Required.
    schedule: String,
    /// Time zone of the schedule. The default is UTC.
    zone: String,
    /// How long the window lasts, such as `90m`. Required.
    duration: String,
    /// How long before the window the drain starts. The default is `10m`.
    drain: String,
    /// How long before the drain the nodes stop accepting tasks. The default is `10m`.
    pause: String,
    /// Node IDs or hostnames, separated by commas.
    nodes: String,
    /// Placement constraints that select nodes, separated by commas.
    constraint: String,
}

/// A maintenance window.
#[derive(Debug, Clone)]
pub struct Window {
    /// The window's resource name.
    pub name: String,
    /// The settings as submitted.
    pub settings: Settings,
    starts: Timetable,
    duration: Duration,
    /// Time between the start of the drain and the start of the window.
    drain: Duration,
    /// Length of the pause phase before the drain, during which the nodes accept no new tasks.
    pause: Duration,
    /// Node IDs or hostnames. If empty, only the constraints select nodes.
    nodes: BTreeSet<String>,
    constraints: Constraints,
}

impl Resource for Window {
    const KIND: &'static str = "maintenance-window";
    const NOUN: &'static str = "maintenance window";
    const DESCRIPTION: &'static str = "Time windows during which nodes are drained";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Setting;
    type Spec = WindowSpec;
    type Status = ();

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        let (name, settings): (_, Settings) = (metadata.name.clone(), from_value(spec)?);
        // Intervals are measured from the creation time.
        let origin = metadata.created_at.map_or(Timestamp::UNIX_EPOCH, |time| time.timestamp());
        let refuse = |key: &str, reason: &str| FieldError::new(key, reason);
        team::check_name(&name).map_err(|reason| FieldError::new("name", reason))?;
        let spec: WindowSpec = from_value(spec)?;
        let list =
            |all| given(all).into_iter().flat_map(|all| all.split(',')).map(|one| one.trim().to_owned());
        let span = |key: &str, text: &str, least: Duration| {
            let read =
                |text: &str| duration::parse(text).ok().filter(|span| (least..=MAX_DURATION).contains(span));
            let reason =
                format!("expected a duration between {} and one year, such as 90m", duration::format(least));
            given(text).map(|text| read(text).ok_or_else(|| refuse(key, &reason))).transpose()
        };
        let zone = schedule::zone(given(&spec.zone).unwrap_or("UTC"))
            .map_err(|reason| FieldError::new("zone", reason))?;
        let starts = given(&spec.schedule).ok_or_else(|| refuse("schedule", "a value is required"))?;
        let starts =
            Timetable::parse(starts, &zone, origin).map_err(|reason| FieldError::new("schedule", reason))?;
        let constraints = Constraints::parse(&list(&spec.constraint).collect::<Vec<_>>())
            .map_err(|reason| refuse("constraint", &reason.to_string()))?;
        let nodes: BTreeSet<String> = list(&spec.nodes).collect();
        if nodes.contains("") || nodes.is_empty() && constraints.is_empty() {
            return Err(refuse("nodes", "expected node names or a constraint"));
        }
        let duration = span("duration", &spec.duration, Duration::from_secs(1))?
            .ok_or_else(|| refuse("duration", "a value is required"))?;
        let drain = span("drain", &spec.drain, Duration::ZERO)?.unwrap_or(DEFAULT_LEAD_TIME);
        let pause = span("pause", &spec.pause, Duration::ZERO)?.unwrap_or(DEFAULT_LEAD_TIME);
        Ok(Self { name, settings, starts, duration, drain, pause, nodes, constraints })
    }
}

impl Window {
    /// Returns whether the window applies to `node`.
    pub fn covers(&self, node: &Node) -> bool {
        (self.nodes.is_empty() || names(node).any(|name| self.nodes.contains(name)))
            && self.constraints.met_by(node)
    }

    /// Returns a listed node name that matches no node, if any.
    pub fn unknown_node(&self, state: &State) -> Option<&str> {
        let known: BTreeSet<&str> = state.nodes().iter().flat_map(|node| names(node)).collect();
        self.nodes.iter().map(String::as_str).find(|name| !known.contains(name))
    }

    /// Returns the phase of the current or next occurrence and the time at which that phase ends. Returns
    /// `None` if all occurrences are in the past.
    pub fn phase(&self, now: Timestamp) -> Option<(Maintenance, Timestamp)> {
        let start = self.starts.next(now.checked_sub(self.duration).ok()?)?;
        let (drained, end) = (start.checked_sub(self.drain).ok()?, start.checked_add(self.duration).ok()?);
        let paused = drained.checked_sub(self.pause).ok()?;
        let phases =
            [(Availability::Active, paused), (Availability::Pause, drained), (Availability::Drain, end)];
        let (availability, until) = phases.into_iter().find(|(_, until)| now < *until)?;
        let (cause, window) = (MaintenanceCause::Window, self.name.clone());
        Some((Maintenance { cause, window, availability, start, end }, until))
    }

    /// Returns whether the window's next two occurrences overlap, which would keep the nodes in maintenance
    /// permanently.
    pub fn never_ends(&self, now: Timestamp) -> bool {
        let following = self.phase(now).and_then(|(next, _)| self.phase(next.end));
        following.is_some_and(|(following, _)| following.availability != Availability::Active)
    }
}

fn given(text: &str) -> Option<&str> {
    Some(text.trim()).filter(|text| !text.is_empty())
}

fn names(node: &Node) -> impl Iterator<Item = &str> {
    [node.id.as_str(), node.description.hostname.as_str()].into_iter()
}
