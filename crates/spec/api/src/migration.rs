//! Gantry-specific endpoints for migrating from Docker (docs/guides/docker-migration.md).
//!
//! | Request | Body | Response |
//! |---|---|---|
//! | `POST /gantry/migration/plan` | [`Request`] | [`Plan`] |
//! | `POST /gantry/migration` | [`Request`] | progress messages |
//! | `GET /gantry/migration` | | [`Status`], or `null` |
//! | `POST /gantry/migration/back?force=1` | | progress messages |
//! | `POST /gantry/migration/finish` | | progress messages |

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

/// The source and options of a migration from Docker. Paths refer to the daemon's host. The request contains
/// secrets and is never logged.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
#[schemars(rename = "MigrationRequest")]
pub struct Request {
    /// Path of Docker's socket. Defaults to the standard location.
    pub socket: Option<PathBuf>,
    /// Data root of a stopped Docker daemon. Defaults to the standard location.
    pub data_root: Option<PathBuf>,
    /// Root directory of Docker's containerd. Detected automatically if unset.
    pub containerd_root: Option<PathBuf>,
    /// Names of objects to exclude from the migration.
    pub skip: Vec<String>,
    /// Whether to migrate swarm services. Defaults to true for a single-node swarm.
    pub services: Option<bool>,
    /// Base64-encoded secret values, keyed by name.
    pub secrets: BTreeMap<String, String>,
}

/// A preview of a migration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
#[schemars(rename = "MigrationPlan")]
pub struct Plan {
    /// Description of the detected Docker installation.
    pub source: String,
    /// Objects found in the Docker installation.
    pub items: Vec<Item>,
    /// Disk space required for the data that the migration copies, in bytes.
    pub needed: u64,
    /// Free space on Gantry's disk, in bytes.
    pub room: u64,
    /// Names of the secrets whose values must be supplied.
    pub secrets: Vec<String>,
    /// Differences to expect after the migration.
    pub notes: Vec<String>,
    /// Blocking problems. The migration cannot start until all are resolved.
    pub obstacles: Vec<String>,
}

/// A Docker object in a migration plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "MigrationItem")]
pub struct Item {
    /// Object type.
    pub kind: Kind,
    /// Object name.
    pub name: String,
    /// A size in bytes. For a volume, this is the volume's total size. For any other object, this is the
    /// amount of data that the migration must copy.
    pub size: Option<u64>,
    /// Description of the planned action.
    pub action: String,
    /// If the container or service is running, its estimated downtime in seconds. The estimate does not
    /// include the time that the application itself needs to start.
    pub away: Option<u64>,
}

/// Object types, in the order in which a plan lists them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "MigrationKind")]
pub enum Kind {
    /// An image.
    Image,
    /// A volume.
    Volume,
    /// A local or swarm network.
    Network,
    /// A swarm config.
    Config,
    /// A swarm secret.
    Secret,
    /// A swarm service.
    Service,
    /// A standalone container.
    Container,
}

impl fmt::Display for Kind {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(to)
    }
}

/// The status of a migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "MigrationStatus")]
pub struct Status {
    /// Current phase.
    pub phase: Phase,
    /// Start time.
    #[schemars(with = "gantry_model::time::Time")]
    pub since: Timestamp,
    /// Docker's data root.
    pub data_root: PathBuf,
    /// Number of migrated containers.
    pub containers: usize,
    /// Number of migrated volumes.
    pub volumes: usize,
    /// Number of migrated services.
    pub services: usize,
}

/// The phases of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "MigrationPhase")]
pub enum Phase {
    /// Docker is being stopped, and Gantry is starting the workloads.
    Switching,
    /// Gantry runs the workloads. Docker's data is retained for rollback.
    Switched,
    /// The migration is being rolled back to Docker.
    Returning,
    /// The volumes are being moved into Gantry's data directory, and Docker's remaining data is being
    /// removed.
    Finishing,
    /// The migration is complete and can no longer be rolled back.
    Finished,
}
