//! Errors for requests that are well formed but that the engine rejects. If Docker has the same error, the
//! message uses Docker's wording, because clients match on the message text.

use gantry_model::id::ContainerId;
use std::path::PathBuf;

/// A request conflicts with the current state of an object.
#[derive(Debug, thiserror::Error)]
pub enum Conflict {
    /// A container with this ID already exists.
    #[error("container {0} already exists")]
    ContainerExists(ContainerId),
    /// The container is waiting to be restarted.
    #[error("Container {0} is restarting, wait until the container is running")]
    Restarting(ContainerId),
    /// The container is already paused.
    #[error("Container {0} is already paused")]
    AlreadyPaused(ContainerId),
    /// The container is not paused.
    #[error("Container {0} is not paused")]
    NotPaused(ContainerId),
    /// A restart policy cannot be combined with auto-remove.
    #[error("Restart policy cannot be updated because AutoRemove is enabled for the container")]
    RestartWithAutoRemove,
    /// A container cannot join another container's namespace because the other container is not running.
    #[error("cannot join {what} of a non running container: {other}")]
    JoinStopped {
        /// Namespace type.
        what: String,
        /// ID of the stopped container.
        other: ContainerId,
    },
    /// The container does not share its IPC namespace.
    #[error("cannot join IPC of container {0}: non-shareable IPC. Start that container with --ipc shareable")]
    PrivateIpc(ContainerId),
    /// A linked container is not running.
    #[error("Cannot link to a non running container: /{child} AS /{parent}/{alias}")]
    LinkStopped {
        /// Name of the link target.
        child: String,
        /// Name of the container that declares the link.
        parent: String,
        /// Link alias.
        alias: String,
    },
    /// A confined container would share resources with one that has access to the host.
    #[error(
        "cannot share resources with container {0}, because it has got access to the host. Deploy the service again"
    )]
    HasHostAccess(String),
    /// The request refers to an object of another team. The client may not be allowed to know which one.
    #[error(
        "{kind} {name} belongs to another team, which does not share it with team {team}. Use another name"
    )]
    OtherTeam {
        /// Object type: `container`, `volume`, `network` or `image`.
        kind: &'static str,
        /// Object name.
        name: String,
        /// The team of the request.
        team: String,
    },
    /// The exec instance has already been started.
    #[error("exec command {exec} {}", if *has_ended { "has already run" } else { "is already running" })]
    ExecStarted {
        /// Exec ID.
        exec: String,
        /// Whether the process has exited.
        has_ended: bool,
    },
    /// The exec instance is not running.
    #[error("exec {0} is not running")]
    ExecNotRunning(String),
    /// A sandbox with this ID already exists.
    #[error("sandbox {0} already exists")]
    SandboxExists(String),
    /// A container is still using the sandbox.
    #[error("cannot remove sandbox {sandbox}: it is used by container {container}")]
    SandboxInUse {
        /// Sandbox ID.
        sandbox: String,
        /// One of the containers in the sandbox.
        container: String,
    },
    /// A volume with this name already exists.
    #[error("create {0}: conflict: volume already exists")]
    VolumeExists(String),
    /// The volume already exists with a different driver.
    #[error("create {name}: conflict: volume already exists with driver {driver}")]
    VolumeDriver {
        /// Volume name.
        name: String,
        /// Driver of the existing volume.
        driver: String,
    },
    /// The volume already exists with different options.
    #[error("create {0}: conflict: volume already exists but specified options are different")]
    VolumeOptions(String),
    /// The volume is being moved between nodes. Until the move ends, it cannot be mounted on the source node,
    /// and its name is reserved on the destination node.
    #[error(
        "volume {0} is moving between nodes. To check the status of the move, run `gantry volume ls \
         --cluster`"
    )]
    VolumeMoving(String),
    /// The volume cannot finish moving to another node, because the volume is still in use. Data written
    /// during the final copy could be missed.
    #[error(
        "cannot complete the move because volume {0} is still in use by a container, a backup or a `cp` \
         command. Retry when the volume is no longer in use"
    )]
    MoveInUse(String),
    /// The destination node already has a different volume with this name.
    #[error(
        "the destination node already has a volume {0}. If you no longer need the volume on the \
         destination node, remove it"
    )]
    MoveOccupied(String),
    /// The destination node has lost its copy of the volume being moved.
    #[error("cannot complete the move: the copy of volume {0} no longer exists on the destination node")]
    MoveIncomplete(String),
    /// A move would lose the volume's snapshots.
    #[error(
        "volume {0} has snapshots, which cannot be moved. First remove them with `gantry volume snapshot rm`"
    )]
    MoveSnapshots(String),
    /// The operation needs a btrfs volume.
    #[error(
        "volume {0} does not support snapshots, clones or resizing. They need the option filesystem=btrfs"
    )]
    NotBtrfs(String),
    /// The volume already has a snapshot with this name.
    #[error("volume {volume} already has a snapshot {snapshot}")]
    SnapshotExists {
        /// Volume name.
        volume: String,
        /// Snapshot name.
        snapshot: String,
    },
    /// The volume's directory is a mount point or a link to a directory that the engine does not manage.
    #[error("the data of volume {0} is outside Gantry's data directory. Set backup.command to back it up")]
    VolumeElsewhere(String),
    /// The data that a restore has downloaded is gone.
    #[error("the download for volume {0} is gone, because the node has restarted or the volume has moved")]
    NotDownloaded(String),
    /// A volume cannot be mounted while its data is being replaced.
    #[error("the data of volume {0} is being restored. Try again when that has finished")]
    VolumeReplacing(String),
    /// A volume's data cannot be replaced while it is mounted.
    #[error("cannot replace the data of volume {volume}: it is mounted. First stop these containers: {}", users.join(", "))]
    ReplaceMounted {
        /// Volume name.
        volume: String,
        /// Short IDs of the containers that have mounted the volume.
        users: Vec<String>,
    },
    /// The matching devices are reserved by tasks.
    #[error("the requested devices are reserved: {}", holders(held))]
    DevicesReserved {
        /// Pairs of container name and reserved device.
        held: Vec<(String, String)>,
    },
    /// A device that is in use cannot be reserved.
    #[error("cannot reserve device {device}: it is used by {holder}")]
    DeviceInUse {
        /// Device name.
        device: String,
        /// Name of the container that uses the device.
        holder: String,
    },
    /// A plugin with this name already exists.
    #[error("plugin {0} already exists")]
    PluginExists(String),
    /// The plugin is already enabled.
    #[error("plugin {0} is already enabled")]
    PluginEnabled(String),
    /// The plugin is already disabled.
    #[error("plugin {0} is already disabled")]
    PluginDisabled(String),
    /// An enabled plugin cannot be modified.
    #[error("cannot {operation} plugin {name}: it is enabled; disable it first")]
    PluginInService {
        /// The requested operation.
        operation: &'static str,
        /// Plugin name.
        name: String,
    },
    /// `criu check` failed.
    #[error("{} does not work on this node. Install a CRIU version that supports this kernel, or select another executable with `gantry daemon --criu`. The check failed with: {said}", criu.display())]
    CriuUnusable {
        /// Path of the `criu` executable.
        criu: PathBuf,
        /// Last line of CRIU's error output.
        said: String,
    },
    /// CRIU is still running from an earlier migration.
    #[error("criu is still running for container {container}")]
    CriuAtWork {
        /// Container ID.
        container: String,
        /// The error from locking the migration's marker file, which CRIU keeps locked while it runs.
        source: std::fs::TryLockError,
    },
    /// The runtime failed to checkpoint the container.
    #[error("{said}")]
    Checkpoint {
        /// Last line of the runtime's error output, which names the container.
        said: String,
    },
    /// There is not enough disk space for a live migration.
    #[error("not enough disk space to migrate the container. Its writable layer is {} MiB, including sparse regions. Migration needs four times that size, but only {} MiB is free", size >> 20, free >> 20)]
    NoSpaceToMigrate {
        /// Apparent size of the writable layer in bytes.
        size: u64,
        /// Free disk space in bytes.
        free: u64,
    },
}

fn holders(held: &[(String, String)]) -> String {
    held.iter().map(|(holder, device)| format!("{holder} has {device}")).collect::<Vec<_>>().join(", ")
}

/// An operation that is never allowed on the target object.
#[derive(Debug, thiserror::Error)]
pub enum Forbidden {
    /// The copy destination is on a read-only rootfs or mount.
    #[error("container rootfs is marked read-only")]
    ReadOnlyRoot,
    /// The container has no network namespace of its own.
    #[error(
        "container sharing network namespace with another container or host cannot be connected to any \
         other network"
    )]
    SharedNetwork,
    /// The `none` network cannot be combined with other networks.
    #[error(
        "container cannot be connected to multiple networks with one of the networks in private (none) mode"
    )]
    NoneWithOthers,
    /// Host networking cannot be changed after the container is created.
    #[error("container cannot be disconnected from host network or connected to host network")]
    HostNetwork,
    /// The container is not connected to the network.
    #[error("container {container} is not connected to network {network}")]
    NotConnected {
        /// Container ID.
        container: ContainerId,
        /// Network name or ID, as given in the request.
        network: String,
    },
    /// The container's networks cannot be changed because it runs in a shared sandbox.
    #[error(
        "cannot change the networks of container {0} because the tasks of its service share a network \
         namespace to hand over listening sockets. To change the networks, update its service instead"
    )]
    SharedSandbox(String),
}
