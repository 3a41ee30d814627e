//! Backups in restic repositories (docs/guides/backup-restore.md).

use crate::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The label that enables backups of a service. The labels of its settings start with this label and a dot.
pub const LABEL: &str = "gantry.backup";

/// A restic repository and its credentials.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Repository {
    /// The directory or `s3:` URL that contains all repositories of the cluster.
    pub root: String,
    /// The repository's path below `root`.
    pub path: String,
    /// The repository's own password.
    pub password: String,
    /// The `AWS_*` variables for restic.
    pub environment: BTreeMap<String, String>,
}

impl Repository {
    /// Returns the value for restic's `--repo`.
    pub fn url(&self) -> String {
        format!("{}/{}", self.root.trim_end_matches('/'), self.path)
    }
}

/// Omits the credentials.
impl std::fmt::Debug for Repository {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Repository").field("url", &self.url()).finish_non_exhaustive()
    }
}

/// How many backups to keep for each of restic's periods, such as `last` or `daily`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Retention(pub BTreeMap<String, u32>);

impl Retention {
    /// The periods of restic's `--keep-*` flags.
    pub const PERIODS: [&str; 6] = ["last", "hourly", "daily", "weekly", "monthly", "yearly"];
}

impl Default for Retention {
    fn default() -> Self {
        let counts = [("last", 3), ("daily", 7), ("weekly", 4), ("monthly", 6)];
        Self(counts.map(|(period, count)| (period.to_owned(), count)).into())
    }
}

/// The part of a backup that belongs to one replica, or a dump.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BackupView {
    /// The backup's ID, which is the same for all replicas.
    #[serde(rename = "ID")]
    pub id: String,
    /// What was backed up: `replica-N` or `dump`. This is the snapshot's host in restic.
    pub source: String,
    /// When the snapshot was taken.
    pub time: Time,
    /// The snapshot's ID in restic.
    pub snapshot: String,
    /// The URL of the restic repository.
    pub repository: String,
    /// Whether the backup has everything that a restore of the service needs now.
    pub complete: bool,
}
