//! Per-object migration blockers.

use gantry_api::config;
use gantry_api::migration::Kind;
use gantry_model::id::InvalidId;
use gantry_network::NetworkError;

/// Reason why an image, volume, network, config, secret, service or container cannot be migrated.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("a {0} with this name already exists in Gantry. Remove the existing {0} with `gantry {0} rm`")]
    NameInUse(Kind),
    #[error("it needs {0} {1}, which is not being migrated")]
    Needs(Kind, String),

    #[error("layers stored by the {0} storage driver can only be read while Docker is running")]
    StorageDriver(String),
    #[error("it uses the volume plugin {0}, but only local volumes can be migrated")]
    VolumePlugin(String),
    #[error("secret driver {0} is not supported")]
    SecretDriver(String),

    #[error("its subnet overlaps Gantry's network {0}")]
    SubnetOverlap(String),
    #[error("the network uses the network plugin {0}, but plugins cannot be migrated")]
    NetworkPlugin(String),
    #[error(transparent)]
    Network(Box<NetworkError>),

    #[error("the service is a job, and migrating a job would run it again")]
    Job,
    #[error("it has no container spec")]
    NoContainerSpec,

    #[error("a container with this ID already exists in Gantry")]
    IdInUse,
    #[error("it is being removed")]
    Removing,
    #[error(
        "the container's writable layer uses the overlayfs feature redirect_dir or metacopy, which cannot \
         be migrated. Commit or recreate the container first"
    )]
    OverlayRedirects,
    #[error("the container's image {0} is missing from Docker's store")]
    MissingImage(String),
    #[error("it needs container {0}, which is not being migrated")]
    NeedsContainer(String),
    #[error("the container has a disk quota (--storage-opt size), but disk quotas cannot be migrated")]
    DiskQuota,
    #[error(transparent)]
    Id(#[from] InvalidId),
    #[error(transparent)]
    Config(#[from] config::Invalid),
    #[error(transparent)]
    Engine(Box<gantry_engine::Error>),
}
