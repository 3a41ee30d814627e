//! Backups in restic repositories (docs/guides/backup-restore.md).

use crate::id::ServiceId;
use crate::string_enum::string_enum;
use crate::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The label that enables backups of a service. The labels of its settings start with this label and a dot.
pub const LABEL: &str = "gantry.backup";

/// The label that gives a service's containers an archive to which they write their backups and their log.
pub const ARCHIVE_LABEL: &str = "gantry.backup.archive";

/// The source of a backup that is a command's output.
pub const DUMP: &str = "dump";

/// The source of a backup of the host paths that a service only reads.
pub const FILES: &str = "files";

/// Returns the source of a backup of the volumes of the replica in `slot`.
pub fn replica_source(slot: u64) -> String {
    format!("replica-{slot}")
}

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
    /// Whether nothing may be written, not even a lock.
    pub read_only: bool,
    /// The ID of the cluster that new backups come from. Empty for the cluster state.
    pub cluster: String,
    /// The origin of new backups. Empty for the cluster state.
    pub origin: String,
}

impl Repository {
    /// Returns the value for restic's `--repo`.
    pub fn url(&self) -> String {
        format!("{}/{}", self.root.trim_end_matches('/'), self.path)
    }

    /// Returns the directory or `s3:` URL of the archive that `cluster` has for the repository. A container
    /// can read its archive, so a service with the same name in another cluster must have another.
    pub fn archive_url(&self) -> String {
        format!("{}/archives/{}/{}", self.root.trim_end_matches('/'), self.cluster, self.path)
    }
}

/// The archive of a service that runs on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ArchiveAssignment {
    /// The service.
    #[serde(rename = "ServiceID")]
    pub service_id: ServiceId,
    /// The service's repository, which has the location and the credentials.
    pub repository: Repository,
}

/// How much of an archive's log a restore replays.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RestoreTarget {
    /// All of it.
    #[default]
    Latest,
    /// Up to the end of the backup.
    Backup,
    /// Up to this time.
    Time(Time),
}

impl std::fmt::Display for RestoreTarget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Latest => f.write_str("latest"),
            Self::Backup => f.write_str("backup"),
            Self::Time(time) => time.timestamp().fmt(f),
        }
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

    /// Returns the times to keep: for each period, the latest time in each of the last periods that have one.
    /// This follows `restic forget`, in UTC.
    pub fn kept(&self, times: &BTreeSet<Time>) -> BTreeSet<Time> {
        let formats = ["%s%N", "%Y%j%H", "%Y%j", "%G%V", "%Y%m", "%Y"];
        let mut kept = BTreeSet::new();
        for (period, format) in Self::PERIODS.into_iter().zip(formats) {
            let mut latest = Vec::from_iter(times.iter().rev().copied());
            latest.dedup_by_key(|time| time.timestamp().strftime(format).to_string());
            kept.extend(latest.into_iter().take(self.0.get(period).map_or(0, |count| *count as usize)));
        }
        kept
    }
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
    /// What was backed up: `replica-N`, `dump` or `files`. This is the snapshot's host in restic.
    pub source: String,
    /// The ID of the data that was backed up. Retention and "latest" stay within one origin.
    pub origin: String,
    /// Whether new backups of the repository's service have this origin.
    pub is_current: bool,
    /// Whether the backup claims the current origin, although the managers have not started it.
    pub is_unknown: bool,
    /// The ID of the cluster that took the backup.
    pub cluster: String,
    /// When the snapshot was taken.
    pub time: Time,
    /// The snapshot's ID in restic.
    pub snapshot: String,
    /// The URL of the restic repository.
    pub repository: String,
    /// Whether the backup has everything that a restore of the service needs now.
    pub complete: bool,
    /// Where the volumes and bind mounts of this part were mounted.
    #[serde(default)]
    pub mount_points: Vec<String>,
}

/// Identifies a backup in any destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct BackupRef {
    /// The name of the destination.
    pub destination: String,
    /// The repository's path in the destination.
    pub repository: String,
    /// The backup's origin.
    pub origin: String,
    /// The backup's ID, which is unique within its origin.
    #[serde(rename = "ID")]
    pub id: String,
    /// For a service with an archive, where the restore ends.
    pub target: RestoreTarget,
}

string_enum! {
    /// How well a service's data is backed up.
    BackupHealth, "backup status":
    /// The service has no backups.
    Off = "none",
    /// The service has no backups, but those of other services of its application have all of its data.
    Shared = "shared",
    /// The destination is read-only.
    ReadOnly = "read-only",
    /// No backup is taken until a user restores or confirms.
    Paused = "paused",
    /// The latest backup has failed.
    Failed = "failed",
    /// The latest check of the repository has failed.
    CheckFailed = "check-failed",
    /// The latest verification has failed.
    VerifyFailed = "verify-failed",
    /// The latest backup is much smaller than earlier ones.
    Shrunk = "shrunk",
    /// The first backup has yet to be taken.
    Pending = "pending",
    /// The latest backup, check and verification have succeeded.
    Ok = "ok",
}

/// A service that has data, and the state of its backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BackupCoverage {
    /// The service's ID.
    #[serde(rename = "ServiceID")]
    pub service_id: ServiceId,
    /// The service's name.
    pub service: String,
    /// The state of the backups.
    pub status: BackupHealth,
    /// When the latest complete backup began.
    pub backed_up_at: Option<Time>,
    /// The size of that backup's largest replica or its dump, in bytes before compression.
    pub bytes: u64,
    /// When the repository last passed a check.
    pub checked_at: Option<Time>,
    /// When a backup was last verified.
    pub verified_at: Option<Time>,
    /// The writable volumes and host paths that backups leave out.
    pub omitted: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_keeps_the_latest_backup_of_each_period() {
        let time = |text: &str| Time::from(format!("{text}:00Z").parse::<jiff::Timestamp>().unwrap());
        let all =
            ["2026-11-30T03", "2026-12-27T03", "2026-12-31T03", "2027-01-03T03", "2027-01-03T09"].map(time);
        for (period, count, kept) in [
            ("last", 2, &[3, 4][..]),
            ("hourly", 2, &[3, 4]),
            ("daily", 2, &[2, 4]),
            // The last week of 2026 ends on January 3.
            ("weekly", 2, &[1, 4]),
            ("monthly", 9, &[0, 2, 4]),
            ("yearly", 9, &[2, 4]),
        ] {
            let found = Retention([(period.to_owned(), count)].into()).kept(&all.into());
            assert_eq!(found, kept.iter().map(|index| all[*index]).collect(), "{period}");
        }
    }
}
