//! A snapshot of a running deployment: which services are ready to apply, which have failed, and whether the
//! deployment has finished.

use super::service_state::ServiceState;
use crate::resource::Typed;
use crate::state::State;
use gantry_model::node::NodeState;
use gantry_model::service::{ServiceMode, ServiceSpec};
use gantry_resources::application::{
    Application, ApplicationStatus, Component, Condition, Dependency, DeploymentStatus, Failure, LABEL_HASH,
    Progress, Write,
};
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// Time after which progress messages include the cause of the delay.
const SLOW_THRESHOLD: SignedDuration = SignedDuration::from_secs(2);

/// A deployment with the current states of its services.
pub(super) struct Rollout<'s> {
    spec: &'s Application,
    status: &'s DeploymentStatus,
    /// Service states by key. Services that do not exist have no entry.
    pub services: BTreeMap<&'s str, ServiceState>,
}

/// Returns the status of an application, with the progress of its running deployment.
pub fn with_progress(
    state: &State,
    application: Typed<'_, Application>,
    now: Timestamp,
) -> ApplicationStatus {
    let mut status = application.status.clone();
    if let (Some(running), Some(last)) = (application.status.running(), status.deployments.last_mut()) {
        Rollout::new(state, application.spec, running).report(state, last, now);
    }
    status
}

/// Returns a failure reason if another client modified the service during the deployment. Such a write can
/// make the service look settled even though it is not running the deployed version.
fn interference(stored: &ServiceSpec, wanted: &Component, is_changed: bool) -> Option<&'static str> {
    // An autoscaled service with 0 replicas is not stopped, but its update can complete without a task.
    let is_zero = |spec: &ServiceSpec| spec.mode == ServiceMode::Replicated { replicas: 0 };
    if (stored.is_stopped() && !wanted.spec.is_stopped()) || (is_zero(stored) && !is_zero(&wanted.spec)) {
        return Some(
            "during the deployment, another client stopped the service or scaled the service to zero",
        );
    }
    // A write during or after a rollback clears the update status, so only the hash shows the rollback.
    let was_written = is_changed && !matches!(wanted.write, Write::Scale(_));
    (was_written && stored.labels.get(LABEL_HASH) != wanted.spec.labels.get(LABEL_HASH))
        .then_some("the new version was rolled back or replaced during the deployment")
}

impl<'s> Rollout<'s> {
    pub fn new(state: &State, spec: &'s Application, status: &'s DeploymentStatus) -> Self {
        let services = spec.services.iter().filter_map(|(key, wanted)| {
            let service = state.service_named(&wanted.spec.name)?;
            let is_changed = status.changed.contains(key);
            let mut current = ServiceState::new(state, service, is_changed, status.has_swapped);
            if status.applied.contains(key) && !current.is_updating() {
                current.verdict = current.verdict.or_else(|| interference(&service.spec, wanted, is_changed));
            }
            Some((key.as_str(), current))
        });
        Self { spec, status, services: services.collect() }
    }

    /// Returns the services that have not been applied yet.
    pub fn waiting(&self) -> impl Iterator<Item = &'s str> {
        self.spec.services.keys().filter(|key| !self.status.applied.contains(*key)).map(String::as_str)
    }

    fn dependencies(&self, key: &str) -> impl Iterator<Item = (&'s str, Dependency)> {
        let all = self.spec.services.get(key).into_iter().flat_map(|service| &service.depends_on);
        all.filter(|(other, _)| self.spec.services.contains_key(*other))
            .map(|(other, on)| (other.as_str(), *on))
    }

    /// Returns a service's state, or `None` if the deployment has not applied the service yet. Until then,
    /// the state would describe the old version.
    fn applied(&self, key: &str) -> Option<&ServiceState> {
        self.services.get(key).filter(|_| self.status.applied.contains(key))
    }

    fn is_met(&self, key: &str, dependency: Dependency) -> bool {
        self.applied(key).is_some_and(|service| match dependency.condition {
            // A service that restarts with its dependency must wait for the dependency's update to finish.
            Condition::Started if !dependency.restart => {
                service.started + service.completed >= service.wanted
            }
            Condition::Started | Condition::Healthy => service.is_settled(),
            Condition::Completed => service.completed >= service.wanted,
        })
    }

    /// Returns the waiting services whose dependencies are met.
    pub fn due(&self) -> Vec<&'s str> {
        let lost = self.lost();
        let is_ready = |(other, on): (&str, Dependency)| {
            if lost.contains(other) { on.optional } else { self.is_met(other, on) }
        };
        self.waiting().filter(|key| self.dependencies(key).all(is_ready)).collect()
    }

    /// Returns whether a service must restart because a dependency changed.
    pub fn follows_change(&self, key: &str) -> bool {
        self.dependencies(key).any(|(other, on)| {
            self.status.changed.contains(other)
                && on.restarts_after(self.services.get(other).is_some_and(|service| service.has_same_spec))
        })
    }

    /// Returns the services that are still in progress. Excludes services that have settled, have failed, or
    /// are blocked by a failed dependency.
    pub fn unfinished(&self) -> Vec<&'s str> {
        let (lost, all) = (self.lost(), self.spec.services.keys().map(String::as_str));
        all.filter(|key| !lost.contains(key) && !self.applied(key).is_some_and(ServiceState::is_settled))
            .collect()
    }

    /// Returns the services that have failed permanently.
    pub fn failures(&self) -> Vec<Failure> {
        let failure = |key: &String| {
            let Some(service) = self.services.get(key.as_str()) else {
                return Some(Failure {
                    service: key.clone(),
                    reason: "it was removed during the deployment".to_owned(),
                    ..Failure::default()
                });
            };
            let has_exited = service.completed > 0 && service.running == 0 && service.is_settled();
            let needs_it = |other: &&str| {
                self.dependencies(other).any(|(it, on)| it == key && on.condition == Condition::Healthy)
            };
            let dependent = has_exited.then(|| self.waiting().find(needs_it)).flatten();
            let exited = dependent
                .map(|other| format!("the service exited, but {other} requires the service to be healthy"));
            let rolled_back = service.verdict.is_some() && service.running > 0;
            Some(Failure {
                service: key.clone(),
                reason: service.failure().or(exited)?,
                task: service.task.clone(),
                rolled_back,
            })
        };
        self.status.applied.iter().filter_map(failure).collect()
    }

    /// Returns the failed services and the services that require them.
    fn lost(&self) -> BTreeSet<&'s str> {
        let failed =
            self.failures().into_iter().filter_map(|failure| self.status.applied.get(&failure.service));
        let mut lost: BTreeSet<&str> = failed.map(String::as_str).collect();
        loop {
            let is_blocked = |key: &&str| {
                !lost.contains(key)
                    && self.dependencies(key).any(|(other, on)| !on.optional && lost.contains(other))
            };
            let blocked: Vec<&str> = self.waiting().filter(is_blocked).collect();
            if blocked.is_empty() {
                return lost;
            }
            lost.extend(blocked);
        }
    }

    /// Adds per-service progress and the list of down nodes to `status`.
    pub fn report(&self, state: &State, status: &mut DeploymentStatus, now: Timestamp) {
        let is_slow = now.duration_since(status.started_at) > SLOW_THRESHOLD;
        let progress = |key: &String| {
            let unmet: Vec<&str> = self
                .dependencies(key)
                .filter(|(other, on)| !self.is_met(other, *on))
                .map(|(other, _)| other)
                .collect();
            let progress = match self.applied(key) {
                Some(service) => Progress { message: service.describe(is_slow), done: service.is_settled() },
                None if unmet.is_empty() => return None,
                None => Progress { message: format!("waiting for {}", unmet.join(", ")), done: false },
            };
            Some((key.clone(), progress))
        };
        status.progress = self.spec.services.keys().filter_map(progress).collect();
        if self.spec.services.values().any(|service| service.spec.mode == ServiceMode::Global) {
            let down = state.nodes().sorted().into_iter().filter(|node| node.status.state == NodeState::Down);
            status.down_nodes = down.map(|node| node.description.hostname.clone()).collect();
        }
    }
}
