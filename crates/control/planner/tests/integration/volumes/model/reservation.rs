//! An external scheduler in the model-based test, with a reservation that has a persistent volume.

use super::{Model, NODES};
use crate::teams::{CPU, owned};
use crate::volumes::with_volumes;
use crate::world::{node, replicated};
use gantry_model::id::NodeId;
use gantry_model::job::JobAction;
use gantry_model::offer::RESERVATION_LABEL;
use gantry_model::service::ServiceSpec;
use gantry_planner::job;
use gantry_planner::offer::{self, Launch};
use gantry_resources::reservation::Reservation;
use serde_json::{Value, json};

const SCHEDULER: &str = "framework";
const RESERVATION: &str = "held";
const VOLUME: &str = "persistent";
/// A service that would take the reserved CPUs on every node.
pub const COMPETITOR: &str = "competitor";

impl Model {
    fn reserved_node(&self) -> Option<NodeId> {
        self.world.state.resources().get::<Reservation>(RESERVATION).map(|it| it.spec.node_id.clone())
    }

    /// Accepts an offer, which the managers may reject.
    fn accept(&mut self, node: NodeId, operations: Value, tasks: Vec<ServiceSpec>) -> Result<(), String> {
        let (operations, node) = (serde_json::from_value(operations).expect("operations"), Some(node));
        let wanted = Launch { scheduler: SCHEDULER.into(), owner: String::new(), node, operations, tasks };
        let changes = offer::launch(&self.world.state, &wanted, self.world.now, &mut self.world.ids);
        self.world.apply(&changes.map_err(|error| error.to_string())?);
        Ok(())
    }

    pub(super) fn create_reservation(&mut self) {
        (1..=NODES).for_each(|number| self.world.set_disk(number, 100));
        self.reserve(1);
        self.launch();
        assert_eq!(offer::reports(&self.world.state, SCHEDULER).len(), 1, "{:?}", self.log);
    }

    pub(super) fn reserve(&mut self, number: usize) {
        let operations = json!([
            {"Type": "reserve", "Name": RESERVATION, "NanoCPUs": 3 * CPU, "DiskBytes": 1},
            {"Type": "create", "Name": VOLUME, "Reservation": RESERVATION, "SizeBytes": 1},
        ]);
        let result = self.accept(node(number), operations, Vec::new());
        self.log.push(format!("{result:?}"));
    }

    pub(super) fn launch(&mut self) {
        let Some(node) = self.reserved_node() else { return };
        let mut task = owned(with_volumes(&format!("t{}", self.counter), 1, &[VOLUME]), "", 3, 0);
        task.labels.insert(RESERVATION_LABEL.into(), RESERVATION.into());
        let result = self.accept(node, json!([]), vec![task]);
        self.log.push(format!("{result:?}"));
    }

    /// Kills the scheduler's tasks, and acknowledges those that have ended.
    pub(super) fn kill_launched(&mut self) {
        for report in offer::reports(&self.world.state, SCHEDULER) {
            let (service, _) =
                offer::find_task(&self.world.state, SCHEDULER, &report.name).expect("the task");
            let (id, name) = (service.id.clone(), service.spec.name.clone());
            if report.state.has_ended() {
                self.world.remove(&id);
            } else if let Ok((changes, _)) =
                job::apply(&self.world.state, &name, JobAction::Stop(None), self.world.now)
            {
                self.world.apply(&changes);
            }
        }
    }

    /// Destroys the volume and releases the reservation.
    pub(super) fn unreserve(&mut self) {
        self.kill_launched();
        self.seconds(7);
        self.kill_launched();
        let is_reachable =
            |node: &NodeId| !self.machines[node].is_cut_off && self.machines[node].unmounted.is_none();
        let Some(node) = self.reserved_node().filter(is_reachable) else { return };
        let operations =
            json!([{"Type": "destroy", "Name": VOLUME}, {"Type": "unreserve", "Name": RESERVATION}]);
        if self.accept(node.clone(), operations, Vec::new()).is_ok() {
            let machine = self.machines.get_mut(&node).expect("a machine");
            if machine.is_written(VOLUME) {
                self.fail("the persistent volume is destroyed while a container writes to it");
            }
            machine.volumes.remove(VOLUME);
            self.acknowledged.remove(VOLUME);
        }
    }

    pub(super) fn toggle_competitor(&mut self) {
        match self.world.state.service_named(COMPETITOR).map(|service| service.id.clone()) {
            Some(id) => self.world.remove(&id),
            None => drop(self.world.create(owned(replicated(COMPETITOR, 3), "", 3, 0))),
        }
    }

    /// Asserts that a new task on the reservation runs in the repaired cluster.
    pub(super) fn check_reservation(&mut self) {
        let Some(node) = self.reserved_node() else { return };
        for _ in 0..2 {
            self.kill_launched();
            self.seconds(7);
        }
        self.launch();
        self.seconds(5);
        if !self.machines[&node].is_written(VOLUME) {
            self.fail("the scheduler cannot use its reservation");
        }
    }
}
