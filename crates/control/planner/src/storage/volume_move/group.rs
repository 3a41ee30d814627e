//! Finds the volumes and services that must move together, and checks that a node can take them.

use super::{Result, rebound, refuse};
use crate::draft::{host_ports, template_of};
use crate::eligibility::is_open;
use crate::index::is_live;
use crate::object::{Object, ObjectRef};
use crate::scheduler::why_not;
use crate::state::State;
use crate::volume::{locate, record_names, required_node};
use gantry_model::node::Node;
use gantry_model::service::Service;
use gantry_model::shared::Shared;
use gantry_model::task::{Task, TaskState};
use gantry_model::task_volume::Replica;
use gantry_resources::footprint::Footprint;
use gantry_resources::volume::Volume;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A set of volumes on one node that must move together. Two volumes belong to the same group if one task
/// mounts both. This rule applies transitively.
pub(crate) struct Group {
    /// Volume record names, sorted.
    pub records: Vec<String>,
    /// Names of the services and jobs that use the volumes, sorted.
    pub services: Vec<String>,
    /// The live tasks, plus a placeholder for each task that the services would create. Placeholders have an
    /// empty ID.
    tasks: Vec<Task>,
}

/// Returns whether a task mounts a volume in `records`.
pub(super) fn mounts(state: &State, task: &Task, records: &[String]) -> bool {
    record_names(state, task).iter().any(|record| records.contains(record))
}

/// Returns whether a task shares volumes or a namespace with one of `services`.
pub(super) fn follows(task: &Task, services: &[String]) -> bool {
    task.spec.companions().any(|companion| services.iter().any(|service| service == companion))
}

/// Builds a placeholder task for each slot that may use one of `records`. A stopped or scaled-down service
/// has no real task in such a slot, so the placeholders are needed to find which of its volumes must move
/// together.
fn probes(service: &Service, records: &BTreeSet<String>) -> Vec<Task> {
    let spec = &service.spec;
    let replica =
        Replica { service_id: &service.id, service_name: &spec.name, labels: &spec.labels, slot: 1 };
    let named = spec.task_template.mounts().iter().filter_map(|mount| replica.pattern(mount, "", ""));
    let anonymous = service.anonymous_volumes.iter().map(|path| replica.anonymous_volumes().pattern(path));
    let in_names = named.chain(anonymous).flat_map(|pattern| pattern.matches(records)).map(|(_, slot)| slot);
    let in_suffixes =
        records.iter().filter_map(|record| record.split_once('@')?.1.rsplit('.').next()?.parse::<u64>().ok());
    let slots: BTreeSet<u64> = in_names.chain(in_suffixes).chain([1]).filter(|slot| *slot > 0).collect();
    let mut template = template_of(service).into_owned();
    template.placement.is_stopped = false;
    let template = Shared::from(template);
    let probe = |slot: u64| Task {
        service_id: service.id.clone(),
        service_name: spec.name.clone(),
        service_labels: spec.labels.clone(),
        spec: template.clone(),
        host_ports: host_ports(service),
        slot,
        ..Task::default()
    };
    slots.into_iter().map(probe).collect()
}

impl Group {
    /// Collects the group that contains the `seed` records on `source`.
    pub fn collect(state: &State, source: &Node, seed: &[String]) -> Self {
        let here = state.resources().all::<Volume>().filter(|record| record.spec.node_id == source.id);
        // Host paths cannot move, so `check_target` rejects services that need one.
        let here = here.filter(|record| Volume::host_path(&record.metadata.name).is_none());
        let here: BTreeSet<String> = here.map(|record| record.metadata.name.clone()).collect();
        let mut rest: Vec<(Task, Vec<String>)> = Vec::new();
        for service in state.services().iter().filter(|service| !service.spec.mode.is_by_node()) {
            if Footprint::from_service(service).has_local_data()
                || service.spec.task_template.companions().next().is_some()
            {
                let live = state.tasks_of_service(&service.id).filter(|task| is_live(task));
                for task in live.map(|task| Task::clone(task)).chain(probes(service, &here)) {
                    let records = record_names(state, &task);
                    rest.push((task, records));
                }
            }
        }
        let mut group = Self { records: Vec::new(), services: Vec::new(), tasks: Vec::new() };
        // Records with the same volume name and node refer to the same directory.
        let mut names: BTreeSet<String> =
            seed.iter().map(|record| Volume::name_of(record).to_owned()).collect();
        loop {
            group.records =
                here.iter().filter(|record| names.contains(Volume::name_of(record))).cloned().collect();
            let (joining, others): (Vec<_>, Vec<_>) = rest.into_iter().partition(|(task, records)| {
                records.iter().any(|record| group.records.contains(record))
                    || follows(task, &group.services)
                        && required_node(state, task).is_some_and(|node| node == source.id)
            });
            if joining.is_empty() {
                return group;
            }
            for (task, records) in joining {
                let own = records.iter().filter(|record| here.contains(*record));
                names.extend(own.map(|record| Volume::name_of(record).to_owned()));
                group.services.push(task.service_name.clone());
                group.tasks.push(task);
            }
            group.services.sort_unstable();
            group.services.dedup();
            rest = others;
        }
    }

    /// Checks that the live tasks can be stopped and will remain stopped until they start on the target.
    fn check_interruptible(&self, state: &State) -> Result<()> {
        for task in self.tasks.iter().filter(|task| !task.id.is_empty()) {
            let name = &task.service_name;
            if task.spec.lifecycle.is_one_off() && task.may_have_run() && !task.is_stopped_by_user() {
                return refuse(format!(
                    "service {name} is running and would have to restart, but its restart policy does not \
                     allow a restart. Wait for the service to exit, or run `gantry compose stop`"
                ));
            }
            let stays = |other: &&Arc<Task>| {
                is_live(other)
                    && task.spec.companions().any(|companion| companion == other.service_name)
                    && self.services.contains(&other.service_name)
                    && self.tasks.iter().all(|moving| moving.id != other.id)
            };
            if let Some(other) = state.tasks_of_node(&task.node_id).find(stays) {
                return refuse(format!(
                    "service {name} shares namespaces or volumes with {}. A replica of that other service \
                     would stay behind on the source node, so the two services would be separated. To move \
                     the volume, stop {name} first",
                    other.service_name
                ));
            }
        }
        Ok(())
    }

    /// Checks that all tasks can be stopped, and then started on `target`.
    pub fn check_target(&self, state: &State, records: &[String], target: &Node) -> Result<()> {
        self.check_interruptible(state)?;
        self.check_placement(state, records, target)
    }

    /// Checks that all tasks would be schedulable on `target` if `records` were bound to it.
    pub fn check_placement(&self, state: &State, records: &[String], target: &Node) -> Result<()> {
        let (host, index) = (&target.description.hostname, state.index());
        if !is_open(target) {
            return refuse(format!("node {host} is down, paused or drained; choose an active node"));
        }
        let cannot_run = |task: &Task, reason: String| -> Result<()> {
            refuse(format!("service {} would not be able to run on node {host}: {reason}", task.service_name))
        };
        let mut after = state.clone();
        for record in records.iter().filter_map(|name| rebound(state, name, &target.id, "")) {
            after.insert(index, record.into());
        }
        // Skip tasks whose volumes are on several nodes, because consolidating them takes more than one move.
        for task in self.tasks.iter().filter(|task| locate(state, task).is_ok()) {
            match locate(&after, task) {
                Err(reason) => return cannot_run(task, reason.to_string()),
                Ok(Some(data)) if data.node.id != target.id => {
                    return cannot_run(
                        task,
                        format!(
                            "{} is on node {}",
                            Volume::describe(&data.volume),
                            data.node.description.hostname
                        ),
                    );
                }
                Ok(_) => {}
            }
        }
        // Skip placeholders that need a co-located service, which would fail on every node while it is not
        // running.
        let is_probe = |task: &&Task| task.id.is_empty() && task.spec.companions().next().is_none();
        for probe in self.tasks.iter().filter(is_probe) {
            if let Some(reason) = why_not(&after, probe, target) {
                return cannot_run(probe, reason);
            }
        }
        let live = self.tasks.iter().filter(|task| !task.id.is_empty() && !task.is_job());
        let by_slot: BTreeMap<_, &Task> = live.map(|task| ((&task.service_id, task.slot), task)).collect();
        let mut waiting: Vec<&Task> = by_slot.into_values().collect();
        // Place tasks one at a time, since each consumes resources and may satisfy another's co-location
        // requirement.
        while let Some(first) = waiting.first().copied() {
            let Some(position) = waiting.iter().position(|task| why_not(&after, task, target).is_none())
            else {
                return cannot_run(first, why_not(&after, first, target).unwrap_or_default());
            };
            let mut task = waiting.swap_remove(position).clone();
            after.delete(index, &ObjectRef::Task(task.id.clone()));
            task.node_id.clone_from(&target.id);
            (task.status.state, task.desired_state) = (TaskState::Running, TaskState::Running);
            after.insert(index, Object::Task(Box::new(task)));
        }
        Ok(())
    }
}
