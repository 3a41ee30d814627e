//! Typed model of a Compose project, with sizes in bytes, times as durations and keywords as enums.

pub(crate) mod build;
pub(crate) mod deploy;
pub(crate) mod develop;
pub(crate) mod field;
pub(crate) mod limits;
pub(crate) mod mount;
pub(crate) mod policy;
pub(crate) mod port;
pub(crate) mod process;
pub(crate) mod project;
pub(crate) mod resource;
pub(crate) mod service;
pub(crate) mod service_parts;
pub(crate) mod sharing;
pub(crate) mod text;

pub use build::{Build, Ssh};
pub use deploy::{
    Deploy, DeployMode, DeviceCount, DeviceRequest, Discrete, EndpointMode, FailureAction, GenericResource,
    Order, Placement, Preference, Resource, Resources, RestartCondition, RestartPolicy, Update,
};
pub use develop::{Action, Develop, Watch};
pub use field::{Extensions, Unprinted};
pub use limits::{Blkio, Device, Hosts, Throttle, Ulimit, WeightDevice};
pub use mount::{
    Bind, ImageOptions, Memory, Mount, MountKind, Propagation, Recursive, RootMode, SeLinux, VolumeOptions,
};
pub use policy::{PullPolicy, Restart};
pub use port::{Port, PortMode, Ports, Protocol};
pub use process::{Command, Healthcheck, Hook, InitContainer, Test};
pub use project::Project;
pub use resource::{Config, Ipam, Model, Network, Pool, Secret, Volume};
pub use service::{Schedule, Service, Triggers};
pub use service_parts::{
    Attachment, Cgroup, Condition, CredentialSpec, Dependency, EnvFile, FileMount, Logging, ModelBinding,
    Provider, Requirement,
};
pub use sharing::{Link, Namespace, NetworkMode, Tmpfs, VolumesFrom};
pub use text::{Mode, Size};
