//! The loss of all machines, and the recovery from a state that was saved at any moment.

use super::machine::Machine;
use super::{Model, NODES, PER_SLOT};
use crate::world::node;
use gantry_model::backup::{BackupView, replica_source};
use gantry_planner::{Change, State, backup, recovery};
use gantry_resources::backup_config::{BackupConfig, NAME};
use gantry_resources::recovery::{DisasterRecovery, RecoveryPhase, RecoveryUpdate};
use std::collections::BTreeMap;

/// Returns the backups of a service that `state` lists as complete, with the parts that were saved.
fn repository(state: &State, name: &str, saved: &BTreeMap<String, u64>) -> Option<Vec<BackupView>> {
    let service = state.service_named(name)?;
    let history = backup::history(state, service)?;
    let latest = history.latest()?;
    let slots = service
        .members
        .iter()
        .map(|member| member.slot)
        .filter(|slot| saved.contains_key(&format!("slot-{slot}")));
    let part = |slot| BackupView {
        id: latest.id.clone(),
        source: replica_source(slot),
        origin: history.origin.clone(),
        is_current: false,
        is_unknown: false,
        cluster: String::new(),
        time: latest.time,
        snapshot: String::new(),
        repository: String::new(),
        complete: false,
        mount_points: vec!["/0".to_owned()],
    };
    Some(slots.map(part).collect())
}

impl Model {
    fn update_recovery(&mut self, request: &RecoveryUpdate) {
        let state = &self.world.state;
        let stored = state.resources().all::<DisasterRecovery>().next().expect("a recovery");
        let mut status = stored.status.clone();
        recovery::update(state, &mut status, request, BTreeMap::new()).expect("a valid request");
        self.world.apply(&[Change::replace(stored.raw.with_status(&status).into())]);
    }

    /// Recovers `state` on new machines, whose power fails now and then. A container that starts without its
    /// data lacks the rows in `acknowledged`.
    pub(super) fn recover(&mut self, state: State, acknowledged: BTreeMap<String, u64>) {
        let name = self.names[PER_SLOT].clone();
        let backups = repository(&state, &name, &self.saved).map(|all| (name.clone(), all));
        let status = recovery::prepare(&state, backups.into_iter().collect(), &BTreeMap::new(), "host3")
            .expect("a plan");
        let is_whole = status.services[&name].backup.is_some() && status.services[&name].missing.is_empty();
        self.log.push(format!("recovers {:?}", status.services[&name]));
        // Nothing is left of the later state.
        self.world.state = state.clone();
        self.world.restore(state);
        (self.acknowledged, self.deployer, self.reverted) = (acknowledged, Default::default(), self.counter);
        self.stopped_by_user.clear();
        self.nodes = NODES + 1..=2 * NODES;
        self.machines = self.nodes.clone().map(|number| (node(number), Machine::default())).collect();

        let world = &mut self.world;
        world.add_node(NODES + 1);
        world.apply(&backup::after_recovery(&world.state, world.now));
        let destination =
            world.state.resources().get::<BackupConfig>(NAME).expect("a destination").spec.clone();
        let old = Vec::from_iter(status.nodes.keys().map(ToString::to_string));
        world.apply(&recovery::begin(&world.state, status, &destination, &node(NODES + 1), world.now));
        self.nodes.clone().skip(1).for_each(|number| self.world.add_node(number));
        for (old, new) in old.into_iter().zip(self.nodes.clone()) {
            let nodes = [(old, node(new).to_string())].into();
            self.update_recovery(&RecoveryUpdate { nodes, ..RecoveryUpdate::default() });
            for _ in 0..3 {
                let (seconds, number) = (self.pick(6), NODES + 1 + self.pick(NODES));
                self.seconds(seconds as u64);
                self.log.push(format!("{seconds} s; PowerLoss (node {number})"));
                self.set_link(number, false);
                self.machine(number).kill_containers();
                self.world.planner = Default::default();
                self.seconds(2);
                self.set_link(number, true);
            }
        }
        for _ in 0..30 {
            self.update_recovery(&RecoveryUpdate { retry: true, ..RecoveryUpdate::default() });
            self.seconds(10);
            let status = recovery::status(&self.world.state).expect("a recovery");
            let item = &status.services[&name];
            let expected = if item.was_running { RecoveryPhase::Running } else { RecoveryPhase::Stopped };
            if status.is_idle && (!is_whole || item.is_restored && item.phase == expected) {
                return;
            }
        }
        self.fail(&format!("the recovery does not end: {:#?}", recovery::status(&self.world.state)));
    }
}
