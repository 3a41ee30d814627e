//! What the managers know about the backups in a service's repository.

use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::backup::{BackupRef, Retention};
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// The backups of one origin, named after the path of their repository. It outlives its service, like the
/// backups.
///
/// Retention works on this list and not on the repository's snapshots, which a compromised node could add to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct BackupHistory {
    /// A random ID that the backups are tagged with.
    pub origin: String,
    /// Whether the service's data belongs to the origin.
    pub state: OriginState,
    /// The IDs of the volumes that have the data.
    pub volumes: BTreeSet<String>,
    /// The backup from which the data was restored, until the next backup is complete.
    pub parent: Option<BackupRef>,
    /// The backups, oldest first.
    pub backups: Vec<BackupRecord>,
    /// The number of checks that the repository has passed.
    pub checks: u32,
}

/// Whether a service's data belongs to the origin of its backups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum OriginState {
    /// The repository has not been searched for other origins yet.
    #[default]
    New,
    /// The data belongs to the origin, as long as it is in the same volumes.
    Active,
    /// The repository has backups of data that the service does not have.
    Replaced,
    /// The cluster was restored on a new machine, so the origin is that of a cluster that may still run.
    Recovered,
}

/// One backup of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BackupRecord {
    /// The backup's ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// When the backup began.
    pub time: Time,
    /// Whether it is a dump.
    pub is_dump: bool,
    /// The size of its largest replica or its dump, in bytes before compression.
    pub bytes: u64,
    /// Whether all of its parts were saved.
    pub is_complete: bool,
    /// If it is much smaller than an earlier backup and no user has confirmed that, the earlier size.
    pub shrunk_from: Option<u64>,
}

impl BackupHistory {
    /// Returns the latest complete backup.
    pub fn latest(&self) -> Option<&BackupRecord> {
        self.backups.iter().rfind(|backup| backup.is_complete)
    }

    /// Returns the IDs of the backups to delete, oldest first.
    pub fn expired(&self, retention: &Retention) -> Vec<String> {
        // A backup that has failed or shrunk competes only with its like, so it never displaces a good one.
        let class = |backup: &BackupRecord| (backup.is_complete, backup.shrunk_from.is_some());
        let kept = [(true, false), (true, true), (false, false)].map(|wanted| {
            retention.kept(&self.backups.iter().filter(|it| class(it) == wanted).map(|it| it.time).collect())
        });
        let latest = self.backups.iter().rfind(|it| class(it) == (true, false)).map(|it| it.time);
        let is_kept = |backup: &BackupRecord| {
            kept.iter().any(|times| times.contains(&backup.time))
                && (backup.is_complete || Some(backup.time) > latest)
        };
        self.backups.iter().filter(|it| !is_kept(it)).map(|it| it.id.clone()).collect()
    }
}

impl Resource for BackupHistory {
    const KIND: &'static str = "backup-history";
    const NOUN: &'static str = "backup history";
    const DESCRIPTION: &'static str = "The origin and the list of each service's backups";
    // The names reveal the services of all teams.
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::System;
    type Spec = Self;
    type Status = ();

    fn parse(_: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        from_value(spec)
    }
}
