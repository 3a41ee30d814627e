//! Finds what a deployment would do to existing data: give it a second writer, or leave it behind
//! (docs/guides/volumes.md).

use super::services;
use crate::member;
use crate::state::State;
use crate::volume::change::{self, Switch};
use gantry_model::job::is_job;
use gantry_model::service::{Service, ServiceSpec};
use gantry_model::task::TaskState;
use gantry_resources::application::api::DeployRequest;
use gantry_resources::application::is_part_of;

/// A service that already writes to data on which a deployment would start another writer.
#[derive(Debug, Clone, PartialEq)]
pub struct SecondWriter<'a> {
    /// The service of the deployment.
    pub service: &'a ServiceSpec,
    /// An orphan of the application, or a service that is not part of it.
    pub writer: &'a Service,
    /// The name of the volume, or the host path.
    pub data: String,
}

/// A deployment that is being admitted.
#[derive(Debug, Clone, Copy)]
pub struct Proposal<'a> {
    /// The state before the deployment.
    pub state: &'a State,
    /// The name of the application.
    pub application: &'a str,
    /// The request, with the names of all services filled in.
    pub request: &'a DeployRequest,
    /// Whether the specs come from an earlier release, so that the user has not just chosen their volumes.
    pub is_restore: bool,
}

impl<'a> Proposal<'a> {
    fn specs(self) -> impl Iterator<Item = &'a ServiceSpec> {
        self.request.services.values().map(|service| &service.spec)
    }

    fn deployed(self) -> impl Iterator<Item = &'a Service> {
        services(self.state, self.application).map(AsRef::as_ref)
    }

    fn existing(self, spec: &ServiceSpec) -> Option<&'a Service> {
        let found = self.state.service_named(&spec.name).map(AsRef::as_ref);
        found.filter(|service| is_part_of(&service.spec.labels, self.application))
    }

    /// Returns whether the Compose files define a service with this name.
    fn is_defined(self, name: &str) -> bool {
        self.request.other_services.contains(name) || self.specs().any(|spec| spec.name == name)
    }

    fn is_removed(self, service: &Service) -> bool {
        self.request.remove_first.iter().chain(&self.request.remove_last).any(|it| *it == service.spec.name)
    }

    /// Returns whether `old` may write to data that one of the services is about to start writing to. If
    /// `old` is removed, it must then be removed first.
    pub fn takes_over_from(self, old: &Service) -> bool {
        let shares = |spec: &ServiceSpec| spec.shares_data_with(&old.spec);
        self.specs().any(|new| shares(new) && !self.existing(new).is_some_and(|it| shares(&it.spec)))
    }

    /// Returns the first writer that the deployment would add by what is probably an accident:
    ///
    /// - A service starts to write to the data of an orphan that is kept, typically after a rename.
    /// - A new application runs the same image on the same local volume as another service, typically after
    ///   its directory was copied or renamed.
    pub fn second_writer(self) -> Option<SecondWriter<'a>> {
        if self.deployed().next().is_none() {
            let others = self.state.persistent_services().filter(|other| !other.spec.is_stopped());
            let duplicate = |service, writer: &'a Service| {
                Some(SecondWriter { service, writer, data: change::common_volume(service, &writer.spec)? })
            };
            return others.flat_map(|other| self.specs().filter_map(move |new| duplicate(new, other))).next();
        }
        let orphans = self.deployed().filter(|it| !self.is_defined(&it.spec.name) && !self.is_removed(it));
        let conflict = |writer: &'a Service, service: &'a ServiceSpec| {
            let before = self.existing(service).map(|it| it.spec.common_data(&writer.spec));
            let data =
                service.common_data(&writer.spec).difference(&before.unwrap_or_default()).next().cloned();
            Some(SecondWriter { service, writer, data: data? })
        };
        let mut writers = orphans.filter(|orphan| !has_completed(self.state, orphan));
        writers.find_map(|writer| self.specs().find_map(|service| conflict(writer, service)))
    }

    /// Describes the members that the deployment would remove.
    pub fn removed_members(self) -> impl Iterator<Item = String> {
        self.specs().filter_map(move |new| {
            let names = member::removed_by(self.existing(new)?, new)?;
            Some(format!("service {} would lose these members: {names}", new.name))
        })
    }

    /// Returns the mount points that would show other data than before. `may_read` selects the services
    /// whose mounts the user may learn about.
    pub fn switches(self, may_read: impl Fn(&Service) -> bool) -> Vec<Switch> {
        let undefined: Vec<&Service> =
            self.deployed().filter(|it| self.is_removed(it) || !self.is_defined(&it.spec.name)).collect();
        let mut all = Vec::new();
        for new in self.specs() {
            let existing = self.existing(new);
            let predecessors = existing.as_ref().map_or(&undefined[..], std::slice::from_ref);
            for old in predecessors.iter().filter(|old| may_read(old)) {
                let is_replaced = existing.is_some() || self.is_removed(old);
                let mut found = change::switches(self.state, old, new);
                found.iter_mut().for_each(|switch| switch.is_explicit &= !self.is_restore);
                // An orphan that is kept is a predecessor only if it lost an anonymous volume to a rename.
                all.extend(found.into_iter().filter(|switch| is_replaced || !switch.is_explicit));
            }
            if existing.is_none() {
                all.extend(change::stateful_switches(self.state, new, &self.request.volumes));
            }
        }
        if self.deployed().next().is_none() {
            let specs: Vec<&ServiceSpec> = self.specs().collect();
            let is_other = |name: &str| self.is_defined(name) || self.state.service_named(name).is_some();
            all.extend(change::anonymous_switches(self.state, self.application, &specs, is_other));
        }
        all
    }
}

/// Returns whether a service has done its work. A stopped one has not, because `start` would run it again.
fn has_completed(state: &State, service: &Service) -> bool {
    let states = || state.tasks_of_service(&service.id).map(|task| task.status.state);
    !service.spec.is_stopped()
        && !is_job(&service.spec)
        && states().all(TaskState::is_terminal)
        && states().any(|state| state == TaskState::Complete)
}
