//! Endpoints for the members, plans and backups of services.

use crate::content::{Empty, Json};
use gantry_model::backup::BackupView;
use gantry_model::member::MemberView;
use gantry_model::plan::PlanView;
use gantry_resources::backup_config::BackupConfig;

endpoints! {
    /// Lists the members of a stateful service.
    ListMembers: GET "/gantry/services/{id}/members" {
        /// The name or ID of the service.
        id: String,
    } -> 200 Json<Vec<MemberView>>;

    /// Starts the plan `replace`, which gives a member empty volumes and a new address.
    ReplaceMember: POST "/gantry/services/{id}/members/{member}/replace" {
        /// The name or ID of the service.
        id: String,
        /// The member's name or number.
        member: String,
        /// The name or ID of the new node. By default, the member stays on its node if that is available.
        node: Option<String>,
    } -> 204 Empty;

    /// Lists the plans of all services.
    ListPlans: GET "/gantry/plans" {} -> 200 Json<Vec<PlanView>>;

    /// Lists the plans of a service.
    ListServicePlans: GET "/gantry/services/{id}/plans" {
        /// The name or ID of the service.
        id: String,
    } -> 200 Json<Vec<PlanView>>;

    /// Starts or controls a plan.
    ControlPlan: POST "/gantry/services/{id}/plans/{name}/{command}" {
        /// The name or ID of the service.
        id: String,
        /// The name of the plan.
        name: String,
        /// One of `start`, `pause`, `resume`, `retry`, `skip` and `cancel`.
        command: String,
    } -> 204 Empty;

    /// Lists the backups of a service, oldest first.
    ListBackups: GET "/gantry/services/{id}/backups" {
        /// The name or ID of the service.
        id: String,
    } -> 200 Json<Vec<BackupView>>;

    /// Starts the plan `restore`, which replaces a service's data with a backup.
    RestoreBackup: POST "/gantry/services/{id}/restore" {
        /// The name or ID of the service.
        id: String,
        /// The ID of the backup. Defaults to the latest backup that has all replicas.
        backup: Option<String>,
    } -> 204 Empty;

    /// Opens the repository of the cluster state at a backup destination, and creates it if necessary. Does
    /// not store the configuration.
    InitBackups: POST "/gantry/backups/init" {} body(BackupConfig) -> 204 Empty;
}
