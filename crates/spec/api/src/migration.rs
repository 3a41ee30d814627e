//! A migration from Docker (docs/switching.md). These endpoints are Gantry's own.
//!
//! | request | body | answer |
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

/// Which Docker is taken over, and how. Paths are those of the daemon's machine. It holds secrets, so it can't be printed.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
#[schemars(rename = "MigrationRequest")]
pub struct Request {
    /// Docker's socket; `None`: the usual one.
    pub socket: Option<PathBuf>,
    /// The folder of a stopped Docker; `None`: the usual one.
    pub data_root: Option<PathBuf>,
    /// The folder of Docker's containerd; `None`: it is looked for.
    pub containerd_root: Option<PathBuf>,
    /// Names of things that stay with Docker.
    pub skip: Vec<String>,
    /// Whether a swarm's services are taken over; `None`: yes, if this is its only node.
    pub services: Option<bool>,
    /// The content of secrets in base64, by name.
    pub secrets: BTreeMap<String, String>,
}

/// What a migration would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
#[schemars(rename = "MigrationPlan")]
pub struct Plan {
    /// The Docker that was found, in words.
    pub source: String,
    /// Its things.
    pub items: Vec<Item>,
    /// Bytes that the copies need.
    pub needed: u64,
    /// Bytes that Gantry's disk has.
    pub room: u64,
    /// Names of the secrets whose content must be given.
    pub secrets: Vec<String>,
    /// What will be different.
    pub notes: Vec<String>,
    /// What stands in the way. Nothing is done while there is any.
    pub obstacles: Vec<String>,
}

/// One of Docker's things.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "MigrationItem")]
pub struct Item {
    /// What it is.
    pub kind: Kind,
    /// Its name.
    pub name: String,
    /// Bytes: of a volume all, of the others those that are copied.
    pub size: Option<u64>,
    /// What becomes of it, in words.
    pub action: String,
    /// About how many seconds it does not run, if it runs now. The time that its program needs to start comes on top.
    pub away: Option<u64>,
}

/// The kinds of things, in the order of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "MigrationKind")]
pub enum Kind {
    /// An image.
    Image,
    /// A volume.
    Volume,
    /// A network of the machine or the swarm.
    Network,
    /// A config of the swarm.
    Config,
    /// A secret of the swarm.
    Secret,
    /// A service of the swarm.
    Service,
    /// A container outside services.
    Container,
}

impl fmt::Display for Kind {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(to)
    }
}

/// Where a migration stands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "MigrationStatus")]
pub struct Status {
    /// The phase.
    pub phase: Phase,
    /// When it began.
    #[schemars(with = "gantry_model::time::Time")]
    pub since: Timestamp,
    /// Docker's folder.
    pub data_root: PathBuf,
    /// Number of containers that were taken over.
    pub containers: usize,
    /// Number of volumes.
    pub volumes: usize,
    /// Number of services.
    pub services: usize,
}

/// The phases of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "MigrationPhase")]
pub enum Phase {
    /// Docker is being stopped, and Gantry starts everything.
    Switching,
    /// Gantry runs everything, and Docker's data are there for the way back.
    Switched,
    /// Docker is getting everything back.
    Returning,
    /// The volumes are being moved, and Docker's data removed.
    Finishing,
    /// There is no way back.
    Finished,
}
