//! Decides which logs a search covers, and whose they are.

use crate::application::{self, transfer};
use crate::state::State;
use crate::status::is_up_to_date;
use crate::team;
use gantry_model::id::NodeId;
use gantry_model::service::{Service, ServiceSpec};
use gantry_model::service_log::ServiceLog;
use gantry_model::team::{Transfer, team_of};
use gantry_resources::application::{LABEL_HASH, LABEL_STACK};
use gantry_resources::release::{Release, ReleaseState};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The logs that a client asks for. The fields have the meaning of the parameters of `GET /gantry/logs`.
#[derive(Debug, Clone, Default)]
#[allow(missing_docs)]
pub struct LogSelector {
    pub services: Vec<String>,
    pub application: Option<String>,
    pub all: bool,
    pub release: Option<u64>,
    pub slot: Option<u64>,
}

/// Returns whether `name` is the name or ID of a log's service, or the full or short ID of its task.
pub fn is_named(log: &ServiceLog, name: &str) -> bool {
    const SHORT_ID_LEN: usize = 12;
    let is_task = name.len() >= SHORT_ID_LEN && log.task_id.as_str().starts_with(name);
    name == log.service_name || name == log.service_id.as_str() || is_task
}

/// A [`LogSelector`] that is resolved against a state.
pub struct LogSelection<'s> {
    state: &'s State,
    selector: &'s LogSelector,
    transfers: Vec<Transfer>,
    /// The selected services that exist.
    pub services: Vec<&'s Arc<Service>>,
    /// The application's last release, if that has failed.
    failed_release: Option<&'s Release>,
    /// The hashes that the containers of the selected release have.
    hashes: Option<BTreeSet<&'s str>>,
}

impl<'s> LogSelection<'s> {
    /// Resolves a selector.
    pub fn new(state: &'s State, selector: &'s LogSelector) -> Self {
        let names = |name: &str| selector.services.iter().any(|it| it == name);
        let services = match &selector.application {
            Some(name) => application::services(state, name)
                .filter(|it| {
                    selector.services.is_empty()
                        || names(gantry_resources::application::service_key(&it.spec))
                })
                .collect(),
            None => {
                state.services().iter().filter(|it| names(it.id.as_str()) || names(&it.spec.name)).collect()
            }
        };
        let last = selector.application.as_ref().and_then(|name| application::releases(state, name).pop());
        let failed =
            last.filter(|it| matches!(it.status.state, ReleaseState::Failed | ReleaseState::Aborted));
        Self {
            state,
            selector,
            failed_release: failed.map(|it| it.spec),
            transfers: transfer::transfers(state).cloned().collect(),
            services,
            hashes: None,
        }
    }

    /// Narrows the selection to the selector's release, if it has one. The hash of a service can change
    /// without new containers, so this goes by the task template.
    /// Returns `None` if the release is not stored.
    pub fn with_release(mut self) -> Option<Self> {
        let Some(number) = self.selector.release else { return Some(self) };
        let of_service = || self.services.first()?.spec.labels.get(LABEL_STACK);
        let name = self.selector.application.as_ref().or_else(of_service).map_or("", String::as_str);
        let all = application::releases(self.state, name);
        let release = all.iter().find(|it| it.spec.number == number)?;
        let is_same = |(key, spec): &(&String, &ServiceSpec)| {
            release.spec.services.get(*key).is_some_and(|own| own.task_template == spec.task_template)
        };
        let same = all.iter().flat_map(|it| &it.spec.services).filter(is_same);
        self.hashes =
            Some(same.filter_map(|(_, spec)| spec.labels.get(LABEL_HASH)).map(String::as_str).collect());
        Some(self)
    }

    fn is_all(&self) -> bool {
        self.selector.all || self.selector.release.is_some()
    }

    /// Returns the nodes that may have selected logs. Only the nodes know where removed containers were.
    pub fn nodes(&self) -> BTreeSet<&'s NodeId> {
        if self.is_all() {
            return self.state.nodes().iter().map(|node| &node.id).collect();
        }
        let tasks = self.services.iter().flat_map(|service| self.state.tasks_of_service(&service.id));
        tasks.filter_map(|task| Some(&self.state.node(&task.node_id)?.id)).collect()
    }

    /// Returns whether a log is selected.
    pub fn covers(&self, log: &ServiceLog) -> bool {
        let LogSelector { services, application, slot, .. } = self.selector;
        let names = |name: &str| services.iter().any(|it| it == name);
        let is_selected = match application {
            Some(name) => log.application == *name && (services.is_empty() || names(log.key())),
            None => services.iter().any(|name| is_named(log, name)),
        };
        is_selected
            && slot.is_none_or(|slot| slot == log.slot)
            && self.hashes.as_ref().is_none_or(|hashes| hashes.contains(log.config_hash.as_str()))
            && (self.is_all() || self.is_current(log))
    }

    /// Returns whether Docker or Compose would show a log. A release that has failed counts too, because its
    /// containers say why.
    fn is_current(&self, log: &ServiceLog) -> bool {
        let Some(service) = self.state.service(&log.service_id) else { return false };
        if self.selector.application.is_none() {
            return log.removed.is_none();
        }
        let is_served = self.state.task(&log.task_id).is_some_and(|task| {
            // A replica that has moved to another node has left its log in another container.
            is_up_to_date(service, task)
                || task.spec.container_spec == service.spec.task_template.container_spec
        });
        let failed = self.failed_release.and_then(|it| it.services.get(log.key())?.labels.get(LABEL_HASH));
        let has_failed = failed == Some(&log.config_hash) && failed != service.spec.labels.get(LABEL_HASH);
        is_served && log.removed.is_none() || has_failed
    }

    /// Returns the team that has a log now. It is empty if the team was removed and its name used again.
    pub fn team<'a>(&'a self, log: &'a ServiceLog) -> &'a str {
        let is_replaced = |team: &str, since, until| {
            team::created_at(self.state, team).is_some_and(|time| since < time && time <= until)
        };
        let (mut team, mut since) = (log.team.as_str(), log.created);
        for it in
            self.transfers.iter().filter(|it| log.created <= it.time && it.application == log.application)
        {
            // The label of a container that existed at a transfer may have the new team already.
            let was_there = log.removed.is_none_or(|removed| it.time <= removed);
            if it.from == team && !is_replaced(team, since, it.time) || it.to == team && was_there {
                (team, since) = (&it.to, it.time);
            }
        }
        // A team cannot be removed while it has a service.
        let has_service = self.state.service(&log.service_id).is_some();
        if !has_service && is_replaced(team, since, Timestamp::MAX) { "" } else { team }
    }

    /// Returns what decides who may read a log: its service if that exists, and otherwise the labels of its
    /// present owner. Returns `None` if the container's labels contradict its service.
    pub fn owner(&self, log: &ServiceLog) -> Option<LogOwner<'s>> {
        let team = self.team(log);
        let Some(service) = self.state.service(&log.service_id) else {
            return Some(LogOwner::Labels(
                ServiceLog { team: team.to_owned(), ..log.clone() }.owner_labels(),
            ));
        };
        let labels = &service.spec.labels;
        let is_part =
            self.selector.application.as_ref().is_none_or(|name| labels.get(LABEL_STACK) == Some(name));
        (is_part && team_of(labels) == team).then_some(LogOwner::Service(service))
    }
}

/// What decides who may read a log.
#[derive(Debug)]
pub enum LogOwner<'s> {
    /// The service still exists.
    Service(&'s Arc<Service>),
    /// The labels that name the team and application of a removed service.
    Labels(BTreeMap<String, String>),
}
