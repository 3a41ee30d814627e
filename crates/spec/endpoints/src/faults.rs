//! Fault injection (docs/guides/fault-injection.md).

use crate::content::Json;
use gantry_api::filters::Filters;
use gantry_model::fault::{Fault, FaultSpec, Injection, Outcome, Report};
use gantry_model::id::ResourceId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A special name that makes [`StopFault`] stop all faults. It cannot collide with a real fault, because
/// fault names cannot start with an underscore.
pub const ALL: &str = "_all";

endpoints! {
    // Most clients get an empty list.
    /// Lists the faults.
    ListFaults: GET "/gantry/faults" {
        /// Filters by `label`, `name` and `state`.
        filters: Filters,
    } -> 200 Json<Vec<Fault>>, requires Nothing;

    /// Creates a fault and starts it immediately.
    CreateFault: POST "/gantry/faults" {
        /// Validates the fault without creating it, and responds with 204.
        check: bool,
        /// Replaces a finished fault with the same name.
        replace: bool,
    } body(FaultSpec) -> 201 Json<CreatedFault>, or 204, requires All(Create, Fault);

    /// Returns a fault.
    InspectFault: GET "/gantry/faults/{name}" {
        /// The name or ID of the fault.
        name: String,
    } -> 200 Json<Fault>, requires All(Read, Fault);

    /// Stops a fault and removes it along with its event log.
    RemoveFault: DELETE "/gantry/faults/{name}" {
        /// The name or ID of the fault.
        name: String,
    } -> 200 Json<Outcome>, requires All(Delete, Fault);

    /// Stops a fault. This works on any node, even if no manager is reachable.
    StopFault: POST "/gantry/faults/{name}/stop" {
        /// The name or ID of the fault, or `_all`.
        name: String,
    } -> 200 Json<Outcome>, requires All(Operate, Fault);

    /// Returns a fault's event log and its impact on requests and health.
    GetFaultReport: GET "/gantry/faults/{name}/report" {
        /// The name or ID of the fault.
        name: String,
    } -> 200 Json<Report>, requires All(Read, Fault);

    /// Lists the containers and nodes currently affected by faults.
    ListInjections: GET "/gantry/injections" {} -> 200 Json<ActiveInjections>, requires All(Read, Fault);
}

/// The result of creating a fault.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CreatedFault {
    /// The ID of the new fault.
    #[serde(rename = "ID")]
    pub id: ResourceId,
}

/// The fault injections that are currently active across all nodes.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ActiveInjections {
    /// Currently active injections.
    pub injections: Vec<Injection>,
    /// One message for each node that did not respond.
    pub warnings: Vec<String>,
}
