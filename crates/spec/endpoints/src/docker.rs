//! The endpoints of the Docker Engine API, with the parameters that Gantry's client sends.
//!
//! Docker's reference describes them. The daemon takes the permissions from here, and reads
//! requests with Docker's more lenient rules. A `{*name}` may contain slashes.
#![allow(missing_docs, reason = "the parameters are Docker's")]

use crate::content::{Bytes, Empty, Json, JsonLines, LogFrames, Tar, Text};
use gantry_api::auth::{AuthConfig, AuthResponse};
use gantry_api::config::ContainerConfig;
use gantry_api::container::{
    ConnectBody, ContainerInspect, ContainerSummary, ContainersPruned, CreateBody, CreateResponse,
    FilesystemChange, IdResponse, TopResponse, UpdateBody, WaitResponse, WarningsResponse,
};
use gantry_api::event::EventMessage;
use gantry_api::exec::{ExecCreateBody, ExecInspect, ExecStartBody};
use gantry_api::filters::Filters;
use gantry_api::image::{
    DistributionInspect, HistoryEntry, ImageDeleted, ImageInspect, ImageSummary, ImagesPruned, RunConfig,
};
use gantry_api::network::{NetworkCreateBody, NetworkCreateResponse, NetworkInspect, NetworksPruned};
use gantry_api::plugin::{PluginSummary, Privilege};
use gantry_api::progress::JsonMessage;
use gantry_api::stats::StatsResponse;
use gantry_api::swarm::{CreatedObject, DataObject, InitBody, JoinBody, NodeUsage, SwarmView, UnlockBody};
use gantry_api::system::{CachesPruned, DiskUsage, InfoResponse, VersionResponse};
use gantry_api::volume::{VolumeCreateBody, VolumeInfo, VolumeList, VolumeUpdateBody, VolumesPruned};
use gantry_model::node::{Node, NodeSpec};
use gantry_model::secret::DataSpec;
use gantry_model::service::{Service, ServiceSpec};
use gantry_model::swarm::SwarmSpec;
use gantry_model::task::Task;

endpoints! {
    docker:

    Ping: GET "/_ping" {} -> 200 Text, requires Nothing;
    GetVersion: GET "/version" {} -> 200 Json<VersionResponse> ["ApiVersion"], requires Nothing;
    GetInfo: GET "/info" {} -> 200 Json<InfoResponse> ["ServerVersion"], requires Nothing;
    // Events are filtered individually.
    Events: GET "/events" { since: Option<String>, until: Option<String>, filters: Filters }
        -> 200 JsonLines<EventMessage>, requires Nothing;
    CheckAuth: POST "/auth" {} body(AuthConfig) -> 200 Json<AuthResponse>, requires Any(Read, Image);
    GetDiskUsage: GET "/system/df" { kinds as "type": Vec<String> }
        -> 200 Json<DiskUsage>, requires All(Read, System);
    Metrics: GET "/metrics" {} -> 200 Text, requires All(Read, System);

    ListContainers: GET "/containers/json" { all: bool, size: bool, limit: Option<i64>, filters: Filters }
        -> 200 Json<Vec<ContainerSummary>> ["Id"], requires Any(Read, Container);
    CreateContainer: POST "/containers/create" { name: Option<String>, platform: Option<String> }
        body(CreateBody) -> 201 Json<CreateResponse> ["Id"], requires Any(Create, Container);
    PruneContainers: POST "/containers/prune" { filters: Filters }
        -> 200 Json<ContainersPruned>, requires Any(Delete, Container);
    InspectContainer: GET "/containers/{id}/json" { id: String, size: bool }
        -> 200 Json<ContainerInspect> ["Id", "State", "Config"], requires On(Read, Container);
    InspectLink: GET "/containers/{id}/{alias}/json" { id: String, alias: String }
        -> 200 Json<ContainerInspect>, requires Nothing;
    RemoveContainer: DELETE "/containers/{id}" { id: String, force: bool, link: bool, volumes as "v": bool }
        -> 204 Empty, requires On(Delete, Container);
    RemoveLink: DELETE "/containers/{id}/{alias}" { id: String, alias: String }
        -> 204 Empty, requires On(Update, Container);
    UpdateContainer: POST "/containers/{id}/update" { id: String }
        body(UpdateBody) -> 200 Json<WarningsResponse>, requires Handler;
    RenameContainer: POST "/containers/{id}/rename" { id: String, name: String }
        -> 204 Empty, requires On(Update, Container);
    StartContainer: POST "/containers/{id}/start" { id: String }
        -> 204 Empty, requires On(Operate, Container);
    StopContainer: POST "/containers/{id}/stop" { id: String, timeout as "t": Option<i64>, signal: Option<String> }
        -> 204 Empty, requires On(Operate, Container);
    RestartContainer: POST "/containers/{id}/restart" { id: String, timeout as "t": Option<i64>, signal: Option<String> }
        -> 204 Empty, requires On(Operate, Container);
    KillContainer: POST "/containers/{id}/kill" { id: String, signal: Option<String> }
        -> 204 Empty, requires On(Operate, Container);
    PauseContainer: POST "/containers/{id}/pause" { id: String }
        -> 204 Empty, requires On(Operate, Container);
    UnpauseContainer: POST "/containers/{id}/unpause" { id: String }
        -> 204 Empty, requires On(Operate, Container);
    /// Waits for an exit. The headers arrive at once, and confirm that the wait has begun.
    WaitContainer: POST "/containers/{id}/wait" { id: String, condition: Option<String> }
        -> 200 Json<WaitResponse> ["StatusCode"], requires On(Read, Container);
    ResizeContainer: POST "/containers/{id}/resize" { id: String, h: Option<u16>, w: Option<u16> }
        -> 200 Empty, requires On(Operate, Container);
    AttachContainer: POST "/containers/{id}/attach" { id: String, stream: bool, stdin: bool, stdout: bool, stderr: bool }
        -> 101 Empty, requires On(Logs, Container);
    AttachWebSocket: GET "/containers/{id}/attach/ws" { id: String }
        -> 101 Empty, requires On(Exec, Container);
    // The guard requires `exec` instead if stdin is attached.
    ContainerLogs: GET "/containers/{id}/logs" {
        id: String, stdout: bool, stderr: bool, since: Option<String>, until: Option<String>,
        timestamps: bool, follow: bool, tail: Option<String>, details: bool,
    } -> 200 LogFrames, requires On(Logs, Container);
    TopContainer: GET "/containers/{id}/top" { id: String, ps_args: Option<String> }
        -> 200 Json<TopResponse>, requires On(Read, Container);
    /// Streams a container's resource usage, or returns one sample.
    ContainerStats: GET "/containers/{id}/stats" { id: String, stream: Option<bool> }
        -> 200 JsonLines<StatsResponse>, requires On(Read, Container);
    ContainerChanges: GET "/containers/{id}/changes" { id: String }
        -> 200 Json<Option<Vec<FilesystemChange>>>, requires On(Read, Container);
    ExportContainer: GET "/containers/{id}/export" { id: String } -> 200 Tar, requires On(Exec, Container);
    /// Describes a path in the header `X-Docker-Container-Path-Stat`.
    StatArchive: HEAD "/containers/{id}/archive" { id: String, path: String }
        -> 200 Empty, requires On(Exec, Container);
    GetArchive: GET "/containers/{id}/archive" { id: String, path: String }
        -> 200 Tar, requires On(Exec, Container);
    PutArchive: PUT "/containers/{id}/archive" {
        id: String, path: String, keep_types as "noOverwriteDirNonDir": bool, copy_owners as "copyUIDGID": bool,
    } upload(Tar) -> 200 Empty, requires On(Exec, Container);
    ListCheckpoints: GET "/containers/{id}/checkpoints" { id: String } -> 501 Empty, requires Nothing;
    CreateCheckpoint: POST "/containers/{id}/checkpoints" { id: String } -> 501 Empty, requires Nothing;
    RemoveCheckpoint: DELETE "/containers/{id}/checkpoints/{name}" { id: String, name: String }
        -> 501 Empty, requires Nothing;

    CreateExec: POST "/containers/{id}/exec" { id: String }
        body(ExecCreateBody) -> 201 Json<IdResponse> ["Id"], requires On(Exec, Container);
    /// Starts the process. Unless it is detached, the connection is upgraded.
    StartExec: POST "/exec/{id}/start" { id: String }
        body(ExecStartBody) -> 200 Empty, requires On(Exec, Exec);
    ResizeExec: POST "/exec/{id}/resize" { id: String, h: Option<u16>, w: Option<u16> }
        -> 200 Empty, requires On(Exec, Exec);
    InspectExec: GET "/exec/{id}/json" { id: String }
        -> 200 Json<ExecInspect> ["ExitCode"], requires On(Exec, Exec);

    ListImages: GET "/images/json" { all: bool, manifests: bool, filters: Filters }
        -> 200 Json<Vec<ImageSummary>> ["Id"], requires Any(Read, Image);
    SearchImages: GET "/images/search" { term: String } -> 200 Bytes, requires Any(Read, Image);
    /// Pulls an image. With `private`, other users cannot use it without credentials of their own.
    PullImage: POST "/images/create" {
        image as "fromImage": String, tag: Option<String>, platform: Option<String>, private: Option<bool>,
    } -> 200 JsonLines<JsonMessage>, requires Any(Create, Image);
    /// Creates an image from a file system at a URL, or in the body if `source` is `-`.
    ImportImage: POST "/images/create" {
        source as "fromSrc": String, repo: Option<String>, tag: Option<String>, message: Option<String>,
        platform: Option<String>, changes: Vec<String>,
    } upload(Tar) -> 200 JsonLines<JsonMessage>, requires Any(Create, Image);
    // An archive can contain arbitrary names and labels.
    LoadImages: POST "/images/load" { quiet: Option<bool>, platform: Vec<String> }
        upload(Tar) -> 200 JsonLines<JsonMessage>, requires All(Create, Image);
    /// Returns images, or with `rootfs` their files.
    SaveImages: GET "/images/get" {
        names: Vec<String>, platform: Vec<String>, index: bool, rootfs: bool, new_names as "as": Vec<String>,
    } -> 200 Tar, requires Any(Use, Image);
    PruneImages: POST "/images/prune" { filters: Filters }
        -> 200 Json<ImagesPruned>, requires Any(Delete, Image);
    /// Returns an image, and with `indexes` the platforms of its indexes.
    InspectImage: GET "/images/{*name}/json" { name: String, indexes: bool }
        -> 200 Json<ImageInspect<RunConfig>> ["Id"], requires Nothing;
    ImageHistory: GET "/images/{*name}/history" { name: String }
        -> 200 Json<Vec<HistoryEntry>>, requires Nothing;
    TagImage: POST "/images/{*name}/tag" { name: String, repo: String, tag: Option<String> }
        -> 201 Empty, requires Any(Use, Image);
    PushImage: POST "/images/{*name}/push" { name: String, tag: Option<String>, platform: Option<String> }
        -> 200 JsonLines<JsonMessage>, requires Any(Use, Image);
    RemoveImage: DELETE "/images/{*name}" { name: String, force: bool, noprune: bool }
        -> 200 Json<Vec<ImageDeleted>>, requires Any(Delete, Image);
    InspectDistribution: GET "/distribution/{*name}/json" { name: String }
        -> 200 Json<DistributionInspect> ["Descriptor"], requires Any(Read, Image);
    CommitContainer: POST "/commit" {
        container: String, repo: Option<String>, tag: Option<String>, author: Option<String>,
        comment: Option<String>, pause: Option<bool>, changes: Vec<String>,
    } body(ContainerConfig) -> 201 Json<IdResponse> ["Id"], requires Any(Create, Image);

    // Each build is admitted and audited individually, because buildx does not show why a connection was
    // rejected.
    BuildImage: POST "/build" {} upload(Tar) -> 200 JsonLines<JsonMessage>, requires Nothing;
    CancelBuild: POST "/build/cancel" { id: String } -> 200 Empty, requires Nothing;
    ConnectToBuildKit: POST "/grpc" {} -> 101 Empty, requires Nothing;
    OpenBuildSession: POST "/session" {} -> 101 Empty, requires Nothing;
    /// Removes build cache. Before API 1.48, Docker knows `reserved-space` only as `keep-storage`.
    PruneBuildCache: POST "/build/prune" {
        all: bool, filters: Filters, reserved_space as "keep-storage": Option<i64>,
        max_used_space as "max-used-space": Option<i64>, min_free_space as "min-free-space": Option<i64>,
    } -> 200 Json<CachesPruned>, requires Handler;

    ListVolumes: GET "/volumes" { filters: Filters }
        -> 200 Json<VolumeList> ["Volumes"], requires Any(Read, Volume);
    CreateVolume: POST "/volumes/create" {}
        body(VolumeCreateBody) -> 201 Json<VolumeInfo> ["Name"], requires Any(Create, Volume);
    PruneVolumes: POST "/volumes/prune" { filters: Filters }
        -> 200 Json<VolumesPruned>, requires Any(Delete, Volume);
    InspectVolume: GET "/volumes/{*name}" { name: String }
        -> 200 Json<VolumeInfo> ["Name"], requires On(Read, Volume);
    // Draining a cluster volume stops its users, and is the first step of its removal.
    UpdateVolume: PUT "/volumes/{*name}" { name: String, version: Option<u64> }
        body(VolumeUpdateBody) -> 200 Empty, requires Any(Delete, Volume);
    RemoveVolume: DELETE "/volumes/{*name}" { name: String, force: bool }
        -> 204 Empty, requires On(Delete, Volume);

    ListNetworks: GET "/networks" { filters: Filters }
        -> 200 Json<Vec<NetworkInspect>> ["Id", "Name"], requires Any(Read, Network);
    CreateNetwork: POST "/networks/create" {} body(NetworkCreateBody)
        -> 201 Json<NetworkCreateResponse> ["Id"], requires Any(Create, Network);
    PruneNetworks: POST "/networks/prune" { filters: Filters }
        -> 200 Json<NetworksPruned>, requires Any(Delete, Network);
    InspectNetwork: GET "/networks/{id}" { id: String, verbose: bool }
        -> 200 Json<NetworkInspect> ["Id", "Name"], requires On(Read, Network);
    RemoveNetwork: DELETE "/networks/{id}" { id: String } -> 204 Empty, requires On(Delete, Network);
    ConnectNetwork: POST "/networks/{id}/connect" { id: String }
        body(ConnectBody) -> 200 Empty, requires Any(Update, Container);
    DisconnectNetwork: POST "/networks/{id}/disconnect" { id: String }
        body(ConnectBody) -> 200 Empty, requires Any(Update, Container);

    ListPlugins: GET "/plugins" { filters: Filters }
        -> 200 Json<Vec<PluginSummary>> ["Id", "Name"], requires All(Read, Plugin);
    PluginPrivileges: GET "/plugins/privileges" { remote: String }
        -> 200 Json<Option<Vec<Privilege>>>, requires All(Read, Plugin);
    PullPlugin: POST "/plugins/pull" { remote: String, name: String }
        body(Vec<Privilege>) -> 200 JsonLines<JsonMessage>, requires All(Create, Plugin);
    CreatePlugin: POST "/plugins/create" { name: String }
        upload(Tar) -> 204 Empty, requires All(Create, Plugin);
    // `docker inspect` tries this route for every name and relies on a 404.
    InspectPlugin: GET "/plugins/{*name}/json" { name: String }
        -> 200 Json<PluginSummary> ["Name"], requires Nothing;
    EnablePlugin: POST "/plugins/{*name}/enable" { name: String, timeout: Option<u64> }
        -> 200 Empty, requires All(Update, Plugin);
    DisablePlugin: POST "/plugins/{*name}/disable" { name: String, force: bool }
        -> 200 Empty, requires All(Update, Plugin);
    SetPlugin: POST "/plugins/{*name}/set" { name: String }
        body(Vec<String>) -> 204 Empty, requires All(Update, Plugin);
    PushPlugin: POST "/plugins/{*name}/push" { name: String }
        -> 200 JsonLines<JsonMessage>, requires All(Update, Plugin);
    UpgradePlugin: POST "/plugins/{*name}/upgrade" { name: String, remote: String }
        body(Vec<Privilege>) -> 200 JsonLines<JsonMessage>, requires All(Update, Plugin);
    RemovePlugin: DELETE "/plugins/{*name}" { name: String, force: bool }
        -> 200 Empty, requires All(Delete, Plugin);

    InspectSwarm: GET "/swarm" {}
        -> 200 Json<SwarmView> ["Version", "Spec", "JoinTokens"], requires All(Read, Swarm);
    /// Creates a cluster, and returns this node's ID.
    InitSwarm: POST "/swarm/init" {} body(InitBody) -> 200 Json<String>, requires Nothing;
    JoinSwarm: POST "/swarm/join" {} body(JoinBody) -> 200 Empty, requires All(Update, Swarm);
    LeaveSwarm: POST "/swarm/leave" { force: bool } -> 200 Empty, requires All(Update, Swarm);
    UpdateSwarm: POST "/swarm/update" {
        version: Option<u64>, rotate_worker_token as "rotateWorkerToken": bool,
        rotate_manager_token as "rotateManagerToken": bool, rotate_unlock_key as "rotateManagerUnlockKey": bool,
    } body(SwarmSpec) -> 200 Empty, requires All(Update, Swarm);
    GetUnlockKey: GET "/swarm/unlockkey" {}
        -> 200 Json<UnlockBody> ["UnlockKey"], requires All(Read, Swarm);
    UnlockSwarm: POST "/swarm/unlock" {} body(UnlockBody) -> 200 Empty, requires All(Update, Swarm);

    // Service commands need the full node list, so name and label selectors do not apply.
    ListNodes: GET "/nodes" { filters: Filters }
        -> 200 Json<Vec<Node>> ["ID", "Status"], requires Any(Read, Node);
    InspectNode: GET "/nodes/{id}" { id: String }
        -> 200 Json<Node> ["ID", "Version", "Spec"], requires Any(Read, Node);
    InspectNodeUsage: GET "/nodes/{id}" { id: String } -> 200 Json<NodeUsage>, requires Any(Read, Node);
    UpdateNode: POST "/nodes/{id}/update" { id: String, version: Option<u64> }
        body(NodeSpec) -> 200 Empty, requires Handler;
    RemoveNode: DELETE "/nodes/{id}" { id: String, force: bool } -> 200 Empty, requires All(Delete, Node);

    // These also cover jobs, so the handlers determine which kind applies.
    /// Lists services, and with `status` counts their tasks.
    ListServices: GET "/services" { filters: Filters, status: bool }
        -> 200 Json<Vec<Service>> ["ID", "Spec"], requires Nothing;
    CreateService: POST "/services/create" {}
        body(ServiceSpec) -> 201 Json<CreatedObject> ["ID"], requires Handler;
    InspectService: GET "/services/{id}" { id: String }
        -> 200 Json<Service> ["ID", "Version", "Spec"], requires On(Read, Service);
    UpdateService: POST "/services/{id}/update" {
        id: String, version: Option<u64>, auth_from as "registryAuthFrom": Option<String>, rollback: Option<String>,
    } body(ServiceSpec) -> 200 Json<WarningsResponse>, requires Handler;
    RemoveService: DELETE "/services/{id}" { id: String } -> 200 Empty, requires On(Delete, Service);
    ServiceLogs: GET "/services/{id}/logs" {
        id: String, stdout: bool, stderr: bool, since: Option<String>, until: Option<String>,
        timestamps: bool, follow: bool, tail: Option<String>, details: bool,
    } -> 200 LogFrames, requires On(Logs, Service);
    ListTasks: GET "/tasks" { filters: Filters }
        -> 200 Json<Vec<Task>> ["ID", "Status"], requires Nothing;
    InspectTask: GET "/tasks/{id}" { id: String }
        -> 200 Json<Task> ["ID", "Status"], requires On(Read, Task);
    TaskLogs: GET "/tasks/{id}/logs" {
        id: String, stdout: bool, stderr: bool, since: Option<String>, until: Option<String>,
        timestamps: bool, follow: bool, tail: Option<String>, details: bool,
    } -> 200 LogFrames, requires On(Logs, Task);

    ListSecrets: GET "/secrets" { filters: Filters }
        -> 200 Json<Vec<DataObject>> ["ID", "Spec"], requires Any(Read, Secret);
    CreateSecret: POST "/secrets/create" {}
        body(DataSpec) -> 201 Json<CreatedObject> ["ID"], requires Handler;
    InspectSecret: GET "/secrets/{id}" { id: String }
        -> 200 Json<DataObject> ["ID", "Spec"], requires On(Read, Secret);
    UpdateSecret: POST "/secrets/{id}/update" { id: String, version: Option<u64> }
        body(DataSpec) -> 200 Empty, requires On(Update, Secret);
    RemoveSecret: DELETE "/secrets/{id}" { id: String } -> 204 Empty, requires On(Delete, Secret);

    ListConfigs: GET "/configs" { filters: Filters }
        -> 200 Json<Vec<DataObject>> ["ID", "Spec"], requires Any(Read, Config);
    CreateConfig: POST "/configs/create" {}
        body(DataSpec) -> 201 Json<CreatedObject> ["ID"], requires Handler;
    InspectConfig: GET "/configs/{id}" { id: String }
        -> 200 Json<DataObject> ["ID", "Spec"], requires On(Read, Config);
    UpdateConfig: POST "/configs/{id}/update" { id: String, version: Option<u64> }
        body(DataSpec) -> 200 Empty, requires On(Update, Config);
    RemoveConfig: DELETE "/configs/{id}" { id: String } -> 204 Empty, requires On(Delete, Config);
}
