//! The `/gantry/operations` endpoints.

use super::settings::state;
use crate::daemon::Shared;
use crate::routing::Routes;
use gantry_auth::resource::{sees_resource, sees_service};
use gantry_auth::{Principal, admission};
use gantry_endpoints::resources::{InspectOperation, ListOperations};
use gantry_http_server::ApiError;
use gantry_model::operation_status::{OperationStatus, OperationType};
use gantry_planner::operations::{self, Found, Subject};
use gantry_planner::{State, kinds};
use gantry_rbac::{Kind, Operation, Verb};

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(list).endpoint(inspect)
}

async fn list(
    daemon: Shared,
    principal: Principal,
    _: ListOperations,
) -> Result<Vec<OperationStatus>, ApiError> {
    let state = state(&daemon).await?;
    let all = operations::in_progress(&state, daemon.cluster.now());
    Ok(all.into_iter().filter_map(|it| visible(&principal, &state, it)).collect())
}

async fn inspect(
    daemon: Shared,
    principal: Principal,
    InspectOperation { operation_type, name }: InspectOperation,
) -> Result<OperationStatus, ApiError> {
    let r#type =
        operation_type.parse::<OperationType>().map_err(|error| ApiError::bad_request(error.to_string()))?;
    let state = state(&daemon).await?;
    let found = operations::find(&state, r#type, &name, daemon.cluster.now());
    let found = found.and_then(|it| visible(&principal, &state, it));
    found.ok_or_else(|| ApiError::not_found(format!("no such operation: {type} {name}")))
}

fn visible(principal: &Principal, state: &State, (subject, status): Found<'_>) -> Option<OperationStatus> {
    let is_visible = match subject {
        Subject::Application(name) => admission::application::may_read(principal, state, name),
        Subject::Resource(it) => {
            kinds::find(&it.kind).is_ok_and(|kind| sees_resource(principal, kind, &it.metadata))
        }
        Subject::Service(service) => sees_service(principal, &service.spec),
        Subject::Nodes => principal.may(&Operation::on_all(Verb::Read, Kind::Node)),
    };
    is_visible.then_some(status)
}
