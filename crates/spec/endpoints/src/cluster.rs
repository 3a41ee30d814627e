//! The cluster's store (docs/concepts/high-availability.md), upgrades, and connections to other nodes.

use crate::content::{Bytes, Empty, Json, Text};
use gantry_model::store::{Recovery, RepairRequest, StoreInfo, StoreSpec};
use gantry_resources::node_rollout::{ActionState, NodeAction};

endpoints! {
    // An upgrade runs the scripts of the package as root.
    /// Stores a package on this node, for a node rollout that upgrades it.
    UploadPackage: PUT "/gantry/host/package" {
        /// The SHA-256 digest of the package, as `sha256:HEX`.
        digest: String,
    } upload(Bytes) -> 204 Empty, requires Everything;

    /// Upgrades or reboots this node at once, and returns the state of that action. The leader calls this for
    /// a node rollout. Repeating the request with the same ID only returns the state.
    RunHostAction: PUT "/gantry/host/actions/{id}" {
        /// The ID of the rollout.
        id: String,
    } body(Option<NodeAction>) -> 200 Json<ActionState>, requires Everything;

    /// Returns the cluster store's location and each manager's replication status.
    InspectStore: GET "/gantry/store" {} -> 200 Json<StoreInfo>, requires All(Read, Swarm);

    /// Returns the key that decrypts backups and the state in etcd.
    GetStoreKey: GET "/gantry/store/key" {} -> 200 Text, requires All(Read, Swarm);

    /// Moves the cluster's state to another store.
    MoveStore: POST "/gantry/store/move" {
        /// If set, only checks that every manager can use the new store. The cluster state is not moved.
        dry_run as "dryRun": bool,
    } body(StoreSpec) -> 200 Json<StoreInfo>, requires All(Update, Swarm);

    /// Returns an encrypted backup of the cluster's state.
    BackUpStore: GET "/gantry/store/backup" {} -> 200 Bytes, requires All(Read, Swarm);

    /// Restores the cluster's state from a backup. The first line of the request body is a JSON object with
    /// the fields `Key`, `From`, `Store`, `ListenAddr`, `AdvertiseAddr`, `DataPathAddr` and `DryRun`. The
    /// rest of the body is the backup.
    RestoreStore: POST "/gantry/store/restore" {} upload(Bytes) -> 200 Json<Recovery>, requires All(Update, Swarm);

    /// Recovers the cluster from this manager's copy of the state. Use this endpoint if the managers have
    /// lost quorum or the cluster store has been lost.
    RepairStore: POST "/gantry/store/repair" {} body(RepairRequest) -> 200 Json<Recovery>, requires All(Update, Swarm);

    /// Raises the cluster's feature version. Nodes can then no longer be downgraded to the previous release.
    FinalizeUpgrade: POST "/gantry/upgrade/finalize" {} -> 204 Empty, requires All(Update, Swarm);

    // The target node does its own authorization.
    /// Opens a tunnel to another node's API. The request must have the `Upgrade: tcp` header. After the
    /// upgrade, the connection carries the tunneled traffic.
    ConnectToNode: POST "/gantry/nodes/{id}/connect" {
        /// The name or ID of the node.
        id: String,
    } -> 101 Empty, requires Nothing;
}
