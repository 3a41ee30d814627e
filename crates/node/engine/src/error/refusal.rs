//! Errors for well-formed requests that the engine rejects. Docker's wording is used where it exists, because
//! clients match on it.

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
    /// The container whose namespace was requested is not running.
    #[error("cannot join {what} of a non running container: {other}")]
    JoinStopped {
        /// Namespace type.
        what: String,
        /// ID of the stopped container.
        other: ContainerId,
    },
    /// The container does not share its IPC namespace.
    #[error("cannot join IPC of container {0}: non-shareable IPC: start it with --ipc shareable")]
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
    /// A user's container references an administrator's container.
    #[error("cannot share resources with container {0}: it belongs to an administrator")]
    Administrators(String),
    /// The request references an object with a different owner.
    #[error("{kind} {name} belongs to another owner: it lacks the label {label}")]
    SomebodyElses {
        /// Object type: `container`, `volume` or `image`.
        kind: &'static str,
        /// Object name.
        name: String,
        /// The required label, as `KEY=VALUE`.
        label: String,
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
    /// A volume move has fenced the volume or reserved its name.
    #[error("volume {0} is moving between nodes; see `gantry volume ls --cluster`")]
    VolumeMoving(String),
    /// The volume is in use, so the final pass of a move could miss writes.
    #[error("volume {0} is still in use by a container, a backup or `cp`; retry when it is no longer in use")]
    MoveInUse(String),
    /// The destination node already has a different volume with this name.
    #[error("this node already has a volume {0}; remove it if it is no longer needed")]
    MoveOccupied(String),
    /// The destination node has lost its copy of the volume being moved.
    #[error("the copy of volume {0} no longer exists on this node")]
    MoveIncomplete(String),
    /// Restoring a backup would replace files that containers are using.
    #[error("cannot restore volume {volume}: it is in use; remove its containers first: {}", users.join(", "))]
    RestoreInUse {
        /// Volume name.
        volume: String,
        /// Short IDs of the containers that use the volume.
        users: Vec<String>,
    },
    /// The volume is not a plain local directory.
    #[error(
        "cannot restore volume {0}: volumes with a plugin driver or options cannot be replaced atomically; \
         restore to a new volume and copy from there"
    )]
    RestoreNotLocal(String),
    /// The volume is not empty.
    #[error("cannot restore volume {0}: it is not empty; use --force to replace its contents")]
    RestoreOccupied(String),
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
    #[error("{} does not work on this node (install a version that supports this kernel, or set its path with `gantry daemon --criu`): {said}", criu.display())]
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
        /// The error from locking the hold file.
        source: std::fs::TryLockError,
    },
    /// The runtime failed to checkpoint the container.
    #[error("{said}")]
    Checkpoint {
        /// Last line of the runtime's error output, which names the container.
        said: String,
    },
    /// There is not enough disk space for a live migration.
    #[error("not enough disk space: the writable layer is {} MiB including sparse regions, and migration needs four times that, but only {} MiB is free", size >> 20, free >> 20)]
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
    /// The container's networks belong to a shared sandbox.
    #[error(
        "cannot change the networks of container {0}: they are handed over with its listening sockets; \
         update its service instead"
    )]
    SharedSandbox(String),
}
