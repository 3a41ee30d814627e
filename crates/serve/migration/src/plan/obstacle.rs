//! The reasons why one of Docker's objects can't be migrated.

use gantry_api::config;
use gantry_api::migration::Kind;
use gantry_model::id::InvalidId;
use gantry_network::NetworkError;

/// Why an image, volume, network, config, secret, service or container can't be migrated.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("Gantry has a {0} of this name: `gantry {0} rm` removes that one")]
    NameInUse(Kind),
    #[error("its {0} {1} is not taken over")]
    Needs(Kind, String),

    #[error("only a running Docker can read layers of {0}")]
    StorageDriver(String),
    #[error("the plug-in {0} keeps it, and only local volumes are taken over")]
    VolumePlugin(String),
    #[error("Gantry lacks its driver {0}")]
    SecretDriver(String),

    #[error("Gantry's network {0} has the same addresses")]
    SubnetOverlap(String),
    #[error("Gantry can't encrypt networks yet")]
    EncryptedNetwork,
    #[error("its driver {0} is a plug-in, and those are not taken over")]
    NetworkPlugin(String),
    #[error(transparent)]
    Network(Box<NetworkError>),

    #[error("it is a job, which would run again")]
    Job,
    #[error("it runs no containers")]
    NoContainerSpec,

    #[error("Gantry has a container with its id")]
    IdInUse,
    #[error("Docker has begun to remove it")]
    Removing,
    #[error(
        "its files refer to those of its image (overlayfs's redirect_dir or metacopy): commit it, or make it anew"
    )]
    OverlayRedirects,
    #[error("Docker has lost its image {0}")]
    MissingImage(String),
    #[error("it needs container {0}, which is not taken over")]
    NeedsContainer(String),
    #[error("it has --storage-opt size, and its files can't be moved into another quota")]
    DiskQuota,
    #[error(transparent)]
    Id(#[from] InvalidId),
    #[error(transparent)]
    Config(#[from] config::Invalid),
    #[error(transparent)]
    Engine(Box<gantry_engine::Error>),
}
