//! Endpoints for the members, plans and backups of services.

use crate::content::{Empty, Json};
use gantry_model::backup::{BackupCoverage, BackupView};
use gantry_model::member::MemberView;
use gantry_model::plan::PlanView;
use gantry_resources::backup_config::BackupConfig;
use gantry_resources::recovery::{RecoverRequest, RecoveryStatus, RecoveryUpdate};

endpoints! {
    /// Lists the members of a stateful service.
    ListMembers: GET "/gantry/services/{id}/members" {
        /// The name or ID of the service.
        id: String,
    } -> 200 Json<Vec<MemberView>>, requires On(Read, Service);

    /// Starts the plan `replace`, which gives a member empty volumes and a new address.
    ReplaceMember: POST "/gantry/services/{id}/members/{member}/replace" {
        /// The name or ID of the service.
        id: String,
        /// The member's name or number.
        member: String,
        /// The name or ID of the new node. By default, the member stays on its node if that is available.
        node: Option<String>,
    } -> 204 Empty, requires On(Update, Service);

    /// Lists the plans of all services.
    ListPlans: GET "/gantry/plans" {} -> 200 Json<Vec<PlanView>>, requires Any(Read, Service);

    /// Lists the plans of a service.
    ListServicePlans: GET "/gantry/services/{id}/plans" {
        /// The name or ID of the service.
        id: String,
    } -> 200 Json<Vec<PlanView>>, requires On(Read, Service);

    /// Starts or controls a plan.
    ControlPlan: POST "/gantry/services/{id}/plans/{name}/{command}" {
        /// The name or ID of the service.
        id: String,
        /// The name of the plan.
        name: String,
        /// One of `start`, `pause`, `resume`, `retry`, `skip` and `cancel`.
        command: String,
    } -> 204 Empty, requires On(Operate, Service);

    /// Lists the backups of a service, oldest first.
    ListBackups: GET "/gantry/services/{id}/backups" {
        /// The name or ID of the service.
        id: String,
        /// The service whose backups to use, or the path of a repository. Defaults to the service itself.
        from: Option<String>,
        /// The name of the destination. Defaults to the one that the cluster backs up to.
        destination: Option<String>,
    } -> 200 Json<Vec<BackupView>>, requires On(Read, Service);

    /// Lists the services that have data, with the state of their backups.
    ListBackupCoverage: GET "/gantry/backups" {} -> 200 Json<Vec<BackupCoverage>>, requires Any(Read, Service);

    /// Confirms a service's current data. Paused backups continue with a new origin, and a backup that has
    /// shrunk counts as a normal one.
    ConfirmBackups: POST "/gantry/services/{id}/backups/confirm" {
        /// The name or ID of the service.
        id: String,
    } -> 204 Empty, requires On(Update, Service);

    // The handler checks whose backup it is.
    /// Starts the plan `restore`, which replaces a service's data with a backup. Returns a part of that
    /// backup.
    RestoreBackup: POST "/gantry/services/{id}/restore" {
        /// The name or ID of the service.
        id: String,
        /// The ID of the backup. Defaults to the latest backup that has all replicas.
        backup: Option<String>,
        /// The backup's origin. Defaults to the current origin, or else to the only one.
        origin: Option<String>,
        /// The service whose backups to use, or the path of a repository. Defaults to the service itself.
        from: Option<String>,
        /// The name of the destination. Defaults to the one that the cluster backs up to.
        destination: Option<String>,
        /// For a service with an archive, the time to restore to in RFC 3339 format, or `latest`. Defaults to
        /// the end of the named backup, or else to `latest`.
        time: Option<String>,
        /// Whether to only choose the backup.
        dry_run: bool,
    } -> 200 Json<BackupView>, requires On(Update, Service);

    /// Starts the plan `backup-verify`, which restores a backup into a temporary copy of its service. Returns
    /// a part of that backup.
    VerifyBackup: POST "/gantry/services/{id}/backups/verify" {
        /// The name or ID of the service.
        id: String,
        /// The ID of the backup. Defaults to the latest backup that has all replicas.
        backup: Option<String>,
        /// The backup's origin. Defaults to the current origin, or else to the only one.
        origin: Option<String>,
    } -> 200 Json<BackupView>, requires On(Operate, Service);

    /// Opens the repository of the cluster state at a backup destination, and creates it unless the
    /// destination is read-only. Does not store the configuration.
    InitBackups: POST "/gantry/backups/init" {} body(BackupConfig) -> 204 Empty, requires Everything;

    /// Recovers a lost cluster on a node that is in no cluster, and returns the plan. The managers carry it
    /// out, and record the progress in the resource `recovery`.
    RecoverCluster: POST "/gantry/backups/recover" {} body(RecoverRequest) -> 200 Json<RecoveryStatus>, requires Everything;

    /// Assigns new nodes to the old ones of a recovery, retries its failures, or confirms it.
    UpdateRecovery: POST "/gantry/backups/recovery" {} body(RecoveryUpdate) -> 204 Empty, requires Everything;
}
