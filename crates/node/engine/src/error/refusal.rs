//! Valid requests that the engine refuses. Where Docker has a sentence for a case, this is its sentence, because clients look for it.

use gantry_model::id::ContainerId;
use std::path::PathBuf;

/// The state of an object does not allow a request.
#[derive(Debug, thiserror::Error)]
pub enum Conflict {
    /// A container has this id.
    #[error("container {0} exists already")]
    ContainerExists(ContainerId),
    /// The container waits for its next start.
    #[error("Container {0} is restarting, wait until the container is running")]
    Restarting(ContainerId),
    /// The container is paused.
    #[error("Container {0} is already paused")]
    AlreadyPaused(ContainerId),
    /// The container is not paused.
    #[error("Container {0} is not paused")]
    NotPaused(ContainerId),
    /// A container that is removed at its end cannot start again.
    #[error("Restart policy cannot be updated because AutoRemove is enabled for the container")]
    RestartWithAutoRemove,
    /// Only a running container has namespaces.
    #[error("cannot join {what} of a non running container: {other}")]
    JoinStopped {
        /// The namespace.
        what: String,
        /// The container that does not run.
        other: ContainerId,
    },
    /// The container does not share its IPC namespace.
    #[error("cannot join IPC of container {0}: non-shareable IPC: start it with --ipc shareable")]
    PrivateIpc(ContainerId),
    /// A linked container does not run.
    #[error("Cannot link to a non running container: /{child} AS /{parent}/{alias}")]
    LinkStopped {
        /// Its name.
        child: String,
        /// Name of the container that has the link.
        parent: String,
        /// Name of the link.
        alias: String,
    },
    /// A user's container names that of an administrator.
    #[error("container {0} is an administrator's, so it shares nothing with this one")]
    Administrators(String),
    /// A request names an object of another owner.
    #[error("{kind} {name} belongs to somebody else: it lacks the label {label}")]
    SomebodyElses {
        /// `container`, `volume` or `image`.
        kind: &'static str,
        /// Its name.
        name: String,
        /// The label of the request, as `KEY=VALUE`.
        label: String,
    },
    /// An exec starts only once.
    #[error("exec command {exec} {}", if *has_ended { "has already run" } else { "is already running" })]
    ExecStarted {
        /// Its id.
        exec: String,
        /// Whether its process has ended.
        has_ended: bool,
    },
    /// The exec has no process.
    #[error("exec {0} is not running")]
    ExecNotRunning(String),
    /// A sandbox has this id.
    #[error("sandbox {0} exists already")]
    SandboxExists(String),
    /// The sandbox holds a container.
    #[error("remove sandbox {sandbox}: container {container} runs in it")]
    SandboxInUse {
        /// Its id.
        sandbox: String,
        /// One of its containers.
        container: String,
    },
    /// A volume has this name.
    #[error("create {0}: conflict: volume already exists")]
    VolumeExists(String),
    /// The volume of this name has another driver.
    #[error("create {name}: conflict: volume already exists with driver {driver}")]
    VolumeDriver {
        /// The volume.
        name: String,
        /// Its driver.
        driver: String,
    },
    /// The volume of this name has other options.
    #[error("create {0}: conflict: volume already exists but specified options are different")]
    VolumeOptions(String),
    /// A move has fenced the volume, or has reserved its name.
    #[error("volume {0} is moving between nodes. See `gantry volume ls --cluster`")]
    VolumeMoving(String),
    /// The final pass of a move could miss a write.
    #[error("volume {0} is still in use by a container, a backup or `cp`. Move it when that has ended")]
    MoveInUse(String),
    /// The target of a move has another volume with the name.
    #[error("this node already has a volume {0}. If you do not need that one, remove it")]
    MoveOccupied(String),
    /// The target of a move has lost its copy.
    #[error("the copy of volume {0} is gone from this node")]
    MoveIncomplete(String),
    /// A backup would replace files that containers use.
    #[error("restore volume {volume}: containers use it, remove them first: {}", users.join(", "))]
    RestoreInUse {
        /// The volume.
        volume: String,
        /// Short ids of the containers.
        users: Vec<String>,
    },
    /// The volume is not a plain folder of the engine.
    #[error(
        "restore volume {0}: a volume of a plug-in or with options can't be replaced in one step: restore a new one, and copy from that"
    )]
    RestoreNotLocal(String),
    /// The volume is not empty.
    #[error("restore volume {0}: it has files; --force replaces them")]
    RestoreOccupied(String),
    /// Tasks have reserved the devices that would meet a request.
    #[error("the requested devices are reserved: {}", holders(held))]
    DevicesReserved {
        /// Each holder, and its device.
        held: Vec<(String, String)>,
    },
    /// A device that is in use cannot be reserved.
    #[error("reserve the device {device}: {holder} uses it")]
    DeviceInUse {
        /// Its name.
        device: String,
        /// Its user.
        holder: String,
    },
    /// A plug-in has this name.
    #[error("plugin {0} already exists")]
    PluginExists(String),
    /// The plug-in is enabled.
    #[error("plugin {0} is already enabled")]
    PluginEnabled(String),
    /// The plug-in is disabled.
    #[error("plugin {0} is already disabled")]
    PluginDisabled(String),
    /// An enabled plug-in cannot be changed.
    #[error("{operation} plugin {name}: it is enabled; disable it first")]
    PluginInService {
        /// The change.
        operation: &'static str,
        /// The plug-in.
        name: String,
    },
    /// `criu check` fails.
    #[error("{} does not work here (install one that knows this kernel, or name it with `gantry daemon --criu`): {said}", criu.display())]
    CriuUnusable {
        /// The program.
        criu: PathBuf,
        /// Its last line.
        said: String,
    },
    /// The criu of an earlier move has not ended.
    #[error("criu is still at work in container {container}")]
    CriuAtWork {
        /// Its id.
        container: String,
        /// Why its lock cannot be taken.
        source: std::fs::TryLockError,
    },
    /// The runtime cannot save the container as it is.
    #[error("{said}")]
    Checkpoint {
        /// The runtime's last line, which names the container.
        said: String,
    },
    /// The disk has no room for the files of a move.
    #[error("the container has written files of {} MiB, holes included: a move needs four times that, and {} MiB are free", size >> 20, free >> 20)]
    NoSpaceToMigrate {
        /// Bytes that the container has written.
        size: u64,
        /// Free bytes.
        free: u64,
    },
}

fn holders(held: &[(String, String)]) -> String {
    held.iter().map(|(holder, device)| format!("{holder} has {device}")).collect::<Vec<_>>().join(", ")
}

/// An object never allows a request.
#[derive(Debug, thiserror::Error)]
pub enum Forbidden {
    /// Nothing can be copied to a read-only root or mount.
    #[error("container rootfs is marked read-only")]
    ReadOnlyRoot,
    /// The container has no network namespace of its own.
    #[error(
        "container sharing network namespace with another container or host cannot be connected to any other network"
    )]
    SharedNetwork,
    /// The network `none` stands alone.
    #[error(
        "container cannot be connected to multiple networks with one of the networks in private (none) mode"
    )]
    NoneWithOthers,
    /// The network `host` is chosen at creation.
    #[error("container cannot be disconnected from host network or connected to host network")]
    HostNetwork,
    /// The container is not in the network.
    #[error("container {container} is not connected to network {network}")]
    NotConnected {
        /// The container.
        container: ContainerId,
        /// The network in the request.
        network: String,
    },
    /// The networks belong to a berth, which several containers share.
    #[error("container {0} passes its networks on with its listening sockets: update its service instead")]
    SharedSandbox(String),
}
