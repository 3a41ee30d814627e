//! Advances a recovery, from the stored state alone.

use super::is_paused;
use crate::application::operations::{self, Lifecycle};
use crate::application::{self, Submission};
use crate::backup::{self, records, settings, siblings, slots};
use crate::change::Change;
use crate::draft::Plan;
use crate::edit::service_switched;
use crate::error::ValidationError;
use crate::ids::Ids;
use crate::object::{Object, ObjectRef};
use crate::plan_spec::RESTORE;
use crate::plan_status::{Rollout, describe, rollout};
use crate::state::State;
use crate::{member, plans, volume};
use gantry_model::backup::BackupRef;
use gantry_model::id::NodeId;
use gantry_model::node::Node;
use gantry_model::operation_status::OperationState;
use gantry_model::plan::{PlanRequest, PlanState};
use gantry_model::service::Service;
use gantry_resources::application::api::LifecycleRequest;
use gantry_resources::application::{Application, Write, service_key};
use gantry_resources::recovery::{
    DisasterRecovery, NAME, RecoveredService, RecoveryPhase as Phase, RecoveryStatus,
};
use gantry_resources::volume::Volume;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::time::Duration;

/// How often a restore is attempted. A restart of its node ends an attempt.
const MAX_ATTEMPTS: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long a service may take to become ready without a deployment.
const START_TIMEOUT: Duration = Duration::from_mins(10);

type Result<T> = std::result::Result<T, ValidationError>;
/// The next phase of a service, and its message.
type Next = (Phase, String);

/// Returns the next changes of the recovery, if there is one.
pub fn plan(state: &State, now: Timestamp, ids: &mut Ids) -> Plan {
    let Some(stored) = state.resources().get::<DisasterRecovery>(NAME) else { return Plan::default() };
    if stored.status.is_confirmed {
        let mut changes = vec![Change::delete(ObjectRef::Resource(stored.raw.key()))];
        let after = state.preview(now, &changes).unwrap_or_default();
        let restored = stored.status.services.iter().filter(|(_, item)| item.is_restored);
        changes.extend(restored.filter_map(|(name, item)| {
            // A user may have restored another backup since.
            let service = state.service_named(name)?;
            let parent = backup::history(state, service).and_then(|it| it.parent.as_ref());
            backup::confirm(&after, service, parent.or(item.backup.as_ref()).cloned()).ok()
        }));
        // Their containers have the archive read-only.
        for service in state.persistent_services().filter(|it| backup::has_archive(state, it)) {
            let mut spec = service.spec.clone();
            spec.task_template.force_update += 1;
            let updated = crate::edit::service_updated(service, service.version, spec, now);
            changes.extend(updated.map(|it| Change::replace(crate::object::Object::Service(Box::new(it)))));
        }
        return Plan { changes, wake_at: None };
    }
    let mut pass = Pass { state, status: stored.status.clone(), plan: Plan::default(), now, ids };
    pass.label_nodes();
    for name in stored.status.services.keys() {
        // A second write to an object in one batch would expect a stale version.
        if pass.plan.changes.is_empty() {
            pass.advance(name);
        }
    }
    let RecoveryStatus { services, images, nodes, .. } = &pass.status;
    let is_active = |it: &RecoveredService| it.phase.is_restoring() || it.phase == Phase::Starting;
    let is_joining = |id: &NodeId| state.node(id).is_some_and(|node| node.volumes.is_none());
    pass.status.is_idle = pass.plan.changes.is_empty()
        && pass.plan.wake_at.is_none()
        && *services == stored.status.services
        && !services.values().any(is_active)
        && images.values().all(|image| !image.error.is_empty())
        && !nodes.values().any(|node| is_joining(&node.replacement));
    if pass.status != *stored.status {
        pass.plan.changes.push(Change::replace(stored.raw.with_status(&pass.status).into()));
    }
    pass.plan
}

struct Pass<'p> {
    state: &'p State,
    status: RecoveryStatus,
    plan: Plan,
    now: Timestamp,
    ids: &'p mut Ids,
}

impl<'p> Pass<'p> {
    fn label_nodes(&mut self) {
        let mut labeled: BTreeMap<&NodeId, Node> = BTreeMap::new();
        for lost in self.status.nodes.values_mut().filter(|lost| !lost.labels.is_empty()) {
            let Some(node) = self.state.node(&lost.replacement) else { continue };
            let labels = &mut labeled.entry(&node.id).or_insert_with(|| Node::clone(node)).spec.labels;
            // Its own labels win, and a user may remove the others again.
            *labels = std::mem::take(&mut lost.labels).into_iter().chain(labels.clone()).collect();
        }
        self.plan
            .changes
            .extend(labeled.into_values().map(|node| Change::replace(Object::Node(Box::new(node)))));
    }

    fn advance(&mut self, name: &str) {
        let item = self.status.services[name].clone();
        let next = match self.state.service_named(name) {
            Some(service) if item.phase == Phase::Stopped && is_started(self.state, service) => {
                Ok((Phase::Running, "a user has started it".to_owned()))
            }
            _ if item.phase.is_final() => return,
            None => Ok((Phase::Stopped, "the service was removed".to_owned())),
            Some(service) => match item.phase {
                Phase::Waiting => Ok(self.restore(service, &item)),
                Phase::Restoring | Phase::Loading => Ok(self.await_restore(service, &item)),
                Phase::Initializing => self.load(service, &item),
                Phase::Restored => self.start_application(service, &item),
                _ => Ok(self.await_start(service, &item)),
            },
        };
        self.set(name, next.unwrap_or_else(|error| (Phase::Failed, error.to_string())));
    }

    fn set(&mut self, name: &str, (phase, message): Next) {
        let Some(item) = self.status.services.get_mut(name) else { return };
        if phase != item.phase {
            item.since = Some(self.now.into());
        }
        (item.phase, item.message) = (phase, message);
    }

    fn edit(&mut self, service: &Service, change: impl FnOnce(&mut RecoveredService)) {
        if let Some(item) = self.status.services.get_mut(&service.spec.name) {
            change(item);
        }
    }

    fn has_passed(&mut self, item: &RecoveredService, span: Duration) -> bool {
        item.since.is_none_or(|since| self.plan.has_passed(self.now, since.after(span).timestamp()))
    }

    /// Returns the node that is, or has taken the place of, the node with this ID.
    fn replacement(&self, id: &NodeId) -> Option<&'p Node> {
        let id = self.status.nodes.get(id).map_or(id, |lost| &lost.replacement);
        self.state.node(id).map(AsRef::as_ref)
    }

    /// Returns whether a volume is still on its disk, because the machine has survived.
    fn has_survived(&self, name: &str, record: &Volume) -> bool {
        let node = self.replacement(&record.node_id).filter(|_| self.state.node(&record.node_id).is_none());
        !record.id.is_empty()
            && node.is_some_and(|it| volume::data_id(it, Volume::name_of(name)) == Some(&record.id))
    }

    /// Returns what a service waits for before anything is done for it.
    fn obstacle(&self, service: &Service, item: &RecoveredService) -> Option<Next> {
        let waits = |what: String| Some((Phase::Waiting, format!("waiting for {what}")));
        let (records, template) = (records(self.state, service), &service.spec.task_template);
        let has_constraints = !template.placement.constraints.is_empty();
        for (id, lost) in &self.status.nodes {
            let is_needed = records.values().any(|record| record.node_id == *id)
                || service.members.iter().any(|member| member.node_id == *id)
                || has_constraints && !lost.labels.is_empty();
            if is_needed && self.replacement(id).is_none_or(|node| node.volumes.is_none()) {
                return waits(format!("a node that replaces {}", lost.hostname));
            }
        }
        let images = template.container_spec.iter().flat_map(|container| container.images());
        if let Some(image) = images.filter_map(|id| self.status.images.get(id)).next() {
            return match image.error.as_str() {
                "" => waits(format!("image {}", image.name)),
                error => Some((Phase::Failed, format!("failed to restore image {}: {error}", image.name))),
            };
        }
        // Services may share data. The latest backup of it is restored last.
        let place = |name: &str, item: &RecoveredService| {
            (!item.phase.is_restoring(), item.backed_up_at, name.to_owned())
        };
        let own = place(&service.spec.name, item);
        let mut others = siblings(self.state, service).filter(|_| item.backup.is_some());
        let first = others.find(|other| {
            let found = self.status.services.get(&other.spec.name);
            let found = found.filter(|it| it.backup.is_some() && it.phase < Phase::Restored);
            found.is_some_and(|it| place(&other.spec.name, it) < own)
                && other.spec.shares_data_with(&service.spec)
        })?;
        waits(format!("service {}", first.spec.name))
    }

    /// Binds a service's records to the new nodes, and returns it with its members there.
    fn rebind(&mut self, service: &Service) -> Service {
        for (name, record) in records(self.state, service) {
            let stored = self.state.resources().get::<Volume>(&name);
            let Some((stored, node)) = stored.zip(self.replacement(&record.node_id)) else { continue };
            let id = if self.has_survived(&name, record) { record.id.clone() } else { String::new() };
            if node.id != record.node_id {
                let bound = Volume { node_id: node.id.clone(), id, provisional: false };
                self.plan.changes.push(Change::force(stored.raw.with_spec(&bound).into()));
            }
        }
        let mut service = service.clone();
        for member in &mut service.members {
            member.node_id =
                self.replacement(&member.node_id).map(|node| node.id.clone()).unwrap_or_default();
        }
        service
    }

    fn write(&mut self, service: Service) {
        if self.state.service(&service.id).is_none_or(|old| **old != service) {
            self.plan.changes.push(Change::replace(Object::Service(Box::new(service))));
        }
    }

    fn restore(&mut self, service: &Service, item: &RecoveredService) -> Next {
        if let Some(next) = self.obstacle(service, item) {
            return next;
        }
        let Some(backup) = item.backup.as_ref().filter(|_| !item.is_restored) else {
            return (Phase::Restored, String::new());
        };
        if item.failures > 0 && !self.has_passed(item, RETRY_DELAY) {
            return (item.phase, item.message.clone());
        }
        let mut volumes = records(self.state, service);
        volumes.retain(|name, _| Volume::host_path(name).is_none());
        let has_survived =
            !volumes.is_empty() && volumes.iter().all(|(name, it)| self.has_survived(name, it));
        let moved = self.rebind(service);
        if has_survived {
            self.write(moved);
            self.edit(service, |item| item.is_restored = true);
            return (Phase::Restored, "its node still has its volumes".to_owned());
        }
        match plans::recover(self.state, &moved, &slots(service), backup, self.now) {
            Some(restoring) => {
                self.write(restoring);
                (Phase::Restoring, String::new())
            }
            None => self.initialize(&moved),
        }
    }

    /// Starts a service as a new one, so that it can load a dump.
    fn initialize(&mut self, service: &Service) -> Next {
        // Members whose volumes have records would expect data in them.
        let volumes =
            records(self.state, service).into_keys().filter(|name| Volume::host_path(name).is_none());
        let stored = volumes.filter_map(|name| self.state.resources().get::<Volume>(&name));
        self.plan.changes.extend(stored.map(|it| Change::delete(ObjectRef::Resource(it.raw.key()))));
        self.write(Service { members: Vec::new(), ..service_switched(service, true, self.now) });
        (Phase::Initializing, String::new())
    }

    /// Returns why a service is not ready, and whether that has lasted too long.
    fn not_ready(&mut self, service: &Service, item: &RecoveredService) -> Option<(String, bool)> {
        let (ready, all) = (member::ready(self.state, service), member::slots(self.state, service));
        let reason = match (rollout(service), all.iter().find(|slot| !ready.contains_key(slot))) {
            (Rollout::Failed(reason), _) => return Some((reason, true)),
            (_, Some(slot)) => member::why_not_ready(self.state, service, *slot),
            (Rollout::Running(reason), None) => reason,
            (Rollout::Done, None) if all.is_empty() && service.replicas() != Some(0) => "starting".to_owned(),
            (Rollout::Done, None) => return None,
        };
        Some((reason, self.has_passed(item, START_TIMEOUT)))
    }

    fn load(&mut self, service: &Service, item: &RecoveredService) -> Result<Next> {
        match self.not_ready(service, item) {
            Some((reason, true)) => return Ok(self.give_up(service, reason)),
            Some((reason, false)) => return Ok((Phase::Initializing, reason)),
            None => {}
        }
        let backup: BackupRef = item.backup.clone().unwrap_or_default();
        let request = PlanRequest::Restore(backup);
        self.plan.changes.extend(plans::apply(self.state, service.id.as_str(), &request, self.now)?);
        Ok((Phase::Loading, String::new()))
    }

    /// Stops a database that runs without its dump.
    fn give_up(&mut self, service: &Service, reason: String) -> Next {
        self.write(service_switched(service, false, self.now));
        (Phase::Failed, reason)
    }

    fn await_restore(&mut self, service: &Service, item: &RecoveredService) -> Next {
        let plan = service.plan(RESTORE).cloned().unwrap_or_default();
        let is_dump = settings(self.state, service).is_some_and(|it| it.command.is_some() && !it.has_archive);
        match plan.state {
            PlanState::Running | PlanState::Paused => {
                let step = format!("{}: {}", describe(service, &plan), plan.message);
                (item.phase, step.trim_end_matches([':', ' ']).to_owned())
            }
            PlanState::Complete if is_dump && item.phase == Phase::Restoring => self.initialize(service),
            PlanState::Complete => {
                self.edit(service, |item| item.is_restored = true);
                (Phase::Restored, String::new())
            }
            PlanState::Failed if item.failures + 1 < MAX_ATTEMPTS => {
                self.edit(service, |item| item.failures += 1);
                let next = if item.phase == Phase::Loading { Phase::Initializing } else { Phase::Waiting };
                (next, format!("retrying after: {}", plan.message))
            }
            _ if item.phase == Phase::Loading => self.give_up(service, plan.message),
            // A failed plan keeps holding the replicas.
            _ => (Phase::Failed, plan.message),
        }
    }

    /// Returns a service whose data must be back before the application of `own` starts. That includes the
    /// databases that it reaches over a network, which must get no clients before their dumps.
    fn awaited(&self, own: &[&Service]) -> Option<(&String, &RecoveredService)> {
        let networks = |service: &Service| {
            let all =
                service.spec.task_template.networks.iter().chain(service.spec.networks.iter().flatten());
            Vec::from_iter(all.map(|network| network.target.clone()))
        };
        let joined = Vec::from_iter(own.iter().flat_map(|service| networks(service)));
        self.status.services.iter().find(|(name, item)| {
            let Some(service) = self.state.service_named(name) else { return false };
            match own.iter().any(|it| it.id == service.id) {
                true => item.phase < Phase::Restored || item.phase == Phase::Failed,
                false => {
                    let is_owed = item.backup.is_some() && !item.is_restored && item.phase != Phase::Stopped;
                    is_owed && networks(service).iter().any(|it| joined.contains(it))
                }
            }
        })
    }

    fn start_application(&mut self, service: &'p Service, item: &RecoveredService) -> Result<Next> {
        let own = Vec::from_iter(
            siblings(self.state, service).filter(|it| self.status.services.contains_key(&it.spec.name)),
        );
        match self.awaited(&own) {
            Some((name, other)) if other.phase == Phase::Failed => {
                return Ok((Phase::Failed, format!("service {name} has failed")));
            }
            Some((name, _)) => return Ok((Phase::Restored, format!("waiting for service {name}"))),
            None => {}
        }
        for service in &own {
            let kept =
                records(self.state, service).into_iter().filter(|(name, it)| self.has_survived(name, it));
            let kept = Vec::from_iter(kept.map(|(name, _)| Volume::describe(&name)));
            self.edit(service, |item| item.missing.retain(|data| !kept.contains(data)));
        }
        let missing = own.iter().find_map(|service| self.status.services[&service.spec.name].missing.first());
        let reason = missing.map(|data| format!("{data} has no backup"));
        // The records must name the new nodes before a deployment checks them.
        for service in own.iter().filter(|_| reason.is_none()) {
            let moved = self.rebind(service);
            self.write(moved);
        }
        let mut started = Vec::new();
        for service in own.iter().filter(|_| self.plan.changes.is_empty()).collect::<Vec<_>>() {
            let next = match &reason {
                _ if is_paused(service) => {
                    (Phase::Stopped, "jobs are paused until the confirmation".to_owned())
                }
                Some(reason) => (Phase::Stopped, reason.clone()),
                None if self.status.services[&service.spec.name].was_running => {
                    (Phase::Starting, String::new())
                }
                None => (Phase::Stopped, "it was stopped".to_owned()),
            };
            match next.0 {
                Phase::Starting => started.push(*service),
                _ if is_paused(service) => {}
                _ => self.write(service_switched(service, false, self.now)),
            }
            self.set(&service.spec.name, next);
        }
        if !started.is_empty() {
            self.start(&item.application, &started)?;
        }
        let own = &self.status.services[&service.spec.name];
        Ok((own.phase, own.message.clone()))
    }

    /// Starts services, in the order of their dependencies if `gantry up` has deployed them.
    fn start(&mut self, name: &str, services: &[&Service]) -> Result<()> {
        let Some(stored) =
            self.state.resources().get::<Application>(name).filter(|_| is_deployed(self.state, services[0]))
        else {
            services.iter().for_each(|service| self.write(service_switched(service, true, self.now)));
            return Ok(());
        };
        let keys = services.iter().map(|service| service_key(&service.spec).to_owned()).collect();
        let request = LifecycleRequest { services: keys, ..LifecycleRequest::default() };
        let (mut deployment, _) = operations::lifecycle(self.state, name, Lifecycle::Start, &request)?;
        for component in deployment.services.values_mut() {
            let service = self.state.service_named(&component.spec.name);
            component.write = Write::Scale(service.map(|it| it.id.clone()).unwrap_or_default());
        }
        let submission = Submission {
            name: name.to_owned(),
            labels: stored.metadata.labels.clone(),
            generation: deployment.generation,
            user: "the recovery".to_owned(),
            spec: Application { services: deployment.services, ..Application::default() },
            ids: [self.ids.resource(), self.ids.resource()],
            ..Submission::default()
        };
        self.plan.changes.extend(application::submit(self.state, &submission, self.now)?);
        Ok(())
    }

    fn await_start(&mut self, service: &Service, item: &RecoveredService) -> Next {
        if !is_deployed(self.state, service) {
            return match self.not_ready(service, item) {
                Some((reason, is_final)) => (if is_final { Phase::Failed } else { Phase::Starting }, reason),
                None => (Phase::Running, String::new()),
            };
        }
        let deployment =
            application::status(self.state, &item.application).deployments.pop().unwrap_or_default();
        match deployment.state {
            OperationState::Running | OperationState::Blocked => (Phase::Starting, String::new()),
            OperationState::Succeeded => (Phase::Running, String::new()),
            OperationState::Failed | OperationState::Canceled => (Phase::Failed, deployment.reason()),
        }
    }
}

fn is_started(state: &State, service: &Service) -> bool {
    !is_paused(service) && !service.spec.is_stopped() && !member::ready(state, service).is_empty()
}

/// Returns whether a service belongs to an application, and not just to a stack.
fn is_deployed(state: &State, service: &Service) -> bool {
    let stack = service.spec.labels.get(gantry_model::service::LABEL_STACK);
    stack.is_some_and(|name| state.resources().get::<Application>(name).is_some())
}
