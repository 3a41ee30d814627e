//! Tracing spans for service updates, exported by the leader when an update finishes.

use gantry_cluster::controller::{Controller, Step, Term, Watched};
use gantry_model::id::ServiceId;
use gantry_model::service::{Service, UpdateState, UpdateStatus};
use gantry_model::time::Time;
use gantry_planner::State;
use gantry_telemetry::span::{self, SpanContext};
use jiff::Timestamp;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Start times of updates in progress. An update and its rollback share one span.
#[derive(Debug, Default)]
struct Updates(HashMap<ServiceId, Timestamp>);

impl Updates {
    /// If an update of `service` has finished since the last poll, returns the update's start time and end
    /// time.
    fn ended(
        &mut self,
        service: &Service,
        last: Timestamp,
        now: Timestamp,
    ) -> Option<(Timestamp, Timestamp)> {
        let status = service.update_status.as_ref()?;
        let started = status.started_at.map_or(now, Time::timestamp);
        if status.state.is_going_on() {
            self.0.entry(service.id.clone()).or_insert(started);
            return None;
        }
        let completed = status.completed_at.map(Time::timestamp);
        let begun = self.0.remove(&service.id);
        // An update shorter than the poll interval is never observed in progress.
        let is_new = begun.is_some() || completed.is_some_and(|completed| completed > last);
        is_new.then(|| (begun.unwrap_or(started), completed.unwrap_or(now)))
    }
}

/// Exports a span for each service update that finishes while this node is the leader.
#[derive(Debug, Default)]
pub struct UpdateSpans {
    updates: Updates,
    /// Time of the last planning pass.
    last: Option<Timestamp>,
}

impl Controller for UpdateSpans {
    const NAME: &'static str = "update-spans";
    type Observation = ();
    /// A service and the start and end times of its update.
    type Effect = (Arc<Service>, (Timestamp, Timestamp));

    async fn observe(&mut self, _: &Term) -> gantry_cluster::Result<()> {
        Ok(())
    }

    fn plan(&mut self, state: &State, (): (), now: Timestamp) -> Step<Self::Effect> {
        let last = self.last.replace(now).unwrap_or(now);
        self.updates.0.retain(|id, _| state.services().contains(id.as_str()));
        let ended =
            |service: &Arc<Service>| Some((Arc::clone(service), self.updates.ended(service, last, now)?));
        Step::polling(state.persistent_services().filter_map(ended).collect(), now, POLL_INTERVAL)
    }

    async fn apply(&mut self, _: &Term, ended: Vec<Self::Effect>) -> gantry_cluster::Result<()> {
        ended.iter().for_each(|(service, times)| export_span(service, *times));
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        &[]
    }
}

fn export_span(service: &Service, times: (Timestamp, Timestamp)) {
    let Some(UpdateStatus { state, message, .. }) = &service.update_status else { return };
    let name = service.spec.name.as_str();
    let fields = [("gantry.service.name", name), ("gantry.update.state", state.as_str())];
    let failure = (*state != UpdateState::Completed).then(|| message.clone());
    let parent = SpanContext::read(&service.trace).unwrap_or_else(|| SpanContext::about(service.id.as_str()));
    span::past(Some(parent), &format!("update service {name}"), &fields, times, failure);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).expect("a time")
    }

    fn service(state: UpdateState, started: i64, completed: Option<i64>) -> Service {
        let status = UpdateStatus {
            state,
            started_at: Some(at(started).into()),
            completed_at: completed.map(|second| at(second).into()),
            message: String::new(),
        };
        Service { update_status: Some(status), ..Service::default() }
    }

    #[test]
    fn an_update_is_told_once_from_its_first_moment_on() {
        use UpdateState::{Completed, Paused, RollbackCompleted, RollbackStarted, Updating};
        let mut updates = Updates::default();
        let mut look = |service: Service, now| updates.ended(&service, at(now - 1), at(now));
        assert_eq!(look(service(Completed, 1, Some(2)), 10), None, "it ended long ago");
        assert_eq!(look(service(Completed, 8, Some(10)), 10), Some((at(8), at(10))), "a short one");
        assert_eq!(look(service(Completed, 8, Some(10)), 11), None);
        assert_eq!(look(service(Updating, 12, None), 13), None);
        assert_eq!(look(service(RollbackStarted, 14, None), 15), None);
        assert_eq!(look(service(RollbackCompleted, 14, Some(16)), 17), Some((at(12), at(16))));
        assert_eq!(look(service(Updating, 20, None), 21), None);
        assert_eq!(look(service(Paused, 20, None), 22), Some((at(20), at(22))));
    }
}
