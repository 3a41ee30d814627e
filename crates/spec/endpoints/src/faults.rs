//! Fault injection (docs/game-day.md).

use crate::content::Json;
use gantry_api::filters::Filters;
use gantry_model::fault::{Fault, FaultSpec, Injection, Outcome, Report};
use gantry_model::id::ResourceId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Stands for all faults in [`StopFault`]. No name begins with an underscore.
pub const ALL: &str = "_all";

endpoints! {
    /// Lists the faults.
    ListFaults: GET "/gantry/faults" {
        /// Filters by `label`, `name` and `state`.
        filters: Filters,
    } -> 200 Json<Vec<Fault>>;

    /// Creates a fault, which begins at once.
    CreateFault: POST "/gantry/faults" {
        /// Only validates it. The status is 204.
        check: bool,
        /// Replaces a fault of the same name that has ended.
        replace: bool,
    } body(FaultSpec) -> 201 Json<CreatedFault>, or 204;

    /// Returns a fault.
    InspectFault: GET "/gantry/faults/{name}" {
        /// The name or id of the fault.
        name: String,
    } -> 200 Json<Fault>;

    /// Stops a fault, and removes it with its records.
    RemoveFault: DELETE "/gantry/faults/{name}" {
        /// The name or id of the fault.
        name: String,
    } -> 200 Json<Outcome>;

    /// Stops a fault. This works on any node, also without managers.
    StopFault: POST "/gantry/faults/{name}/stop" {
        /// The name or id of the fault, or `_all`.
        name: String,
    } -> 200 Json<Outcome>;

    /// Returns what a fault has done, and its effect on requests and health.
    GetFaultReport: GET "/gantry/faults/{name}/report" {
        /// The name or id of the fault.
        name: String,
    } -> 200 Json<Report>;

    /// Lists the containers and nodes that a fault affects now.
    ListInjections: GET "/gantry/injections" {} -> 200 Json<ActiveInjections>;
}

/// A new fault.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CreatedFault {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: ResourceId,
}

/// The injections on all nodes.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ActiveInjections {
    /// The injections.
    pub injections: Vec<Injection>,
    /// One message for each node that did not respond.
    pub warnings: Vec<String>,
}
