//! Snapshots of the application and rollbacks with data. `prune` stands in for their expiry.

use super::machine::{Directory, Machine};
use super::operations::APPLICATION;
use super::{BIND_MOUNT, DATABASE, Model};
use gantry_model::id::NodeId;
use gantry_model::operation_status::OperationState;
use gantry_model::plan::{Operation, OperationKind};
use gantry_model::task_volume::{aside_name, snapshot_name};
use gantry_planner::application::{self, snapshot};
use gantry_planner::volume::pin::Origin;
use gantry_resources::application::Stage;
use gantry_resources::snapshot::DataSnapshot;
use std::collections::BTreeMap;

impl Machine {
    fn directories(&mut self, name: &str) -> &mut BTreeMap<String, Directory> {
        if name.starts_with('/') { &mut self.host_paths } else { &mut self.volumes }
    }

    /// Returns the data without its ID.
    fn copy(&mut self, name: &str) -> Option<Directory> {
        let found = self.directories(name).get(name).cloned();
        let found = found.or_else(|| (name == "/shop/files").then(Directory::default));
        found.map(|it| Directory { id: String::new(), ..it })
    }
}

impl Model {
    pub(super) fn is_replacing_data(&self) -> bool {
        application::status(&self.world.state, APPLICATION)
            .running()
            .is_some_and(|it| it.stage.replaces_data())
    }

    /// Rolls back to any release that has the same services and a usable snapshot. That does not excuse an
    /// old version on newer data.
    pub(super) fn roll_back_with_data(&mut self) {
        if self.is_replacing_data() {
            return;
        }
        let choice = self.pick(10);
        let state = &self.world.state;
        let is_current =
            |name: &String| [DATABASE, BIND_MOUNT].iter().any(|index| self.names[*index] == *name);
        let usable =
            Vec::from_iter(application::releases(state, APPLICATION).into_iter().filter_map(|release| {
                let specs = &release.spec.services;
                let snapshot = snapshot::find(state, APPLICATION, release.spec.number).ok()?;
                let is_whole =
                    snapshot.nodes.values().map(|it| it.volumes.len() + it.host_paths.len()).sum::<usize>()
                        == 2;
                let exists = specs.keys().all(|name| is_current(name) && state.service_named(name).is_some());
                (is_whole && exists).then_some((specs, snapshot))
            }));
        let Some((specs, snapshot)) = usable.get(choice % usable.len().max(1)).copied() else { return };
        let own =
            DataSnapshot { nodes: snapshot.nodes.clone(), is_set_aside: true, ..DataSnapshot::default() };
        let (specs, snapshot) = (Vec::from_iter(specs.values().cloned()), snapshot.clone());
        self.log.push(format!("returns to {}", snapshot.id));
        self.submit(&specs, Origin { node: None, is_rollback: true }, Some(own), Some(snapshot));
    }

    /// Checks that a rollback has swapped everything once it deploys, and nothing once it has been undone.
    pub(super) fn check_rollback(&self) {
        let (state, status) = (&self.world.state, application::status(&self.world.state, APPLICATION));
        let Some(last) = status.deployments.last().filter(|_| self.has_snapshots) else { return };
        let release = application::releases(state, APPLICATION)
            .into_iter()
            .find(|it| Some(it.spec.number) == last.release);
        let Some(own) = release.and_then(|it| it.spec.snapshot.as_ref()).filter(|it| it.is_set_aside) else {
            return;
        };
        let swapped = self.swapped.get(&own.id).map_or(0, |names| names.len());
        let is_undone =
            last.state == OperationState::Failed && last.error.ends_with("previous data and version");
        if last.stage == Stage::Services && swapped != 2 || is_undone && swapped != 0 {
            self.fail(&format!("{swapped} of 2 parts are swapped after {last:?}"));
        }
    }

    /// Runs a deployment's operation on a node, and returns whether it has succeeded.
    pub(super) fn run_on_data(&mut self, node: &NodeId, operation: &Operation) -> bool {
        let mut names = operation.volumes.iter().chain(&operation.host_paths);
        // A step may fail halfway. An undo is repeated until it succeeds.
        names.all(|name| self.rng.roll(8) > 0 && self.run_on(node, name, &operation.kind).is_some())
    }

    fn run_on(&mut self, node: &NodeId, name: &str, kind: &OperationKind) -> Option<()> {
        let machine = self.machines.get_mut(node).expect("a machine");
        let staged = |restore: &str| format!("/staged/{name}/{restore}");
        let (from, restore) = match kind {
            OperationKind::TakeSnapshot { id, .. } => {
                let copy = machine.copy(name)?;
                machine.volumes.insert(snapshot_name(name, id), copy);
                return Some(());
            }
            OperationKind::StageSnapshot { id, is_set_aside, restore, .. } => {
                let copy = machine.copy(&if *is_set_aside {
                    aside_name(name, id)
                } else {
                    snapshot_name(name, id)
                })?;
                machine.host_paths.insert(staged(restore), copy);
                return Some(());
            }
            OperationKind::Swap(restore) => (staged(restore), restore),
            OperationKind::Revert(restore)
                if self.swapped.get(restore).is_some_and(|it| it.contains(name)) =>
            {
                (aside_name(name, restore), restore)
            }
            _ => return Some(()),
        };
        let (new, old) = (machine.copy(&from)?, machine.copy(name).filter(|_| !machine.is_written(name))?);
        machine.directories(name).insert(aside_name(name, restore), old);
        let own = machine.directories(name).entry(name.to_owned()).or_default();
        (own.rows, own.version) = (new.rows, new.version);
        self.acknowledged.insert(name.to_owned(), new.rows);
        let swapped = self.swapped.entry(restore.clone()).or_default();
        if !swapped.remove(name) {
            swapped.insert(name.to_owned());
        }
        Some(())
    }
}
