//! `GET /gantry/volumes`: node-bound volumes and the services that use them.

use super::settings::state;
use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_endpoints::resources::{BoundVolume, ListBoundVolumes};
use gantry_http_server::ApiError;
use gantry_model::task::PendingCause;
use gantry_planner::kinds::Admission;
use gantry_planner::volume::service_records;
use gantry_resources::volume::Volume;
use std::collections::{BTreeSet, HashMap};

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(list)
}

async fn list(daemon: Shared, _: ListBoundVolumes) -> Result<Vec<BoundVolume>, ApiError> {
    let state = state(&daemon).await?;
    let waiting = state.unplaced().filter(|task| task.status.pending_cause == Some(PendingCause::Volume));
    let waiting: HashMap<&str, &str> =
        waiting.map(|task| (task.service_name.as_str(), task.status.err.as_str())).collect();
    let mut users = HashMap::<String, BTreeSet<String>>::new();
    for service in state.services().iter() {
        for record in service_records(&state, service) {
            users.entry(record).or_default().insert(service.spec.name.clone());
        }
    }
    let mut all = Vec::new();
    for record in state.resources().all::<Volume>() {
        let (name, node_id) = (&record.metadata.name, &record.spec.node_id);
        let mut services = users.remove(name).unwrap_or_default();
        // This reads the specs of all services, so it is done only for the remaining volumes.
        if services.is_empty() {
            services.extend(<Volume as Admission>::users(&state, name));
        }
        let reason = services.iter().find_map(|service| waiting.get(service.as_str()).copied());
        all.push(BoundVolume {
            name: name.clone(),
            node_id: node_id.clone(),
            waiting_reason: reason.unwrap_or_default().to_owned(),
            services: services.into_iter().collect(),
        });
    }
    all.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(all)
}
