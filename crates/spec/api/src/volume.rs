//! Request and response types for the volume endpoints.

use gantry_model::cluster_volume::{ClusterVolumeSpec, CsiVolume, VolumePublication};
use gantry_model::nullable;
use gantry_model::service::Version;
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Body of `POST /volumes/create`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeCreateBody {
    /// Volume name. If empty, a name of 64 random hex digits is generated.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// Volume driver; empty means `local`.
    #[serde(deserialize_with = "nullable")]
    pub driver: String,
    /// Driver-specific options.
    #[serde(deserialize_with = "nullable")]
    pub driver_opts: BTreeMap<String, String>,
    /// User-defined key-value metadata.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// If set, the volume is a cluster volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_volume_spec: Option<ClusterVolumeSpec>,
}

/// Body of `PUT /volumes/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeUpdateBody {
    /// The new settings. As in Docker, only the availability is used.
    pub spec: ClusterVolumeSpec,
}

/// The part of a [`VolumeInfo`] that only cluster volumes have.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClusterVolumeInfo {
    /// Volume ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Object version for optimistic concurrency control.
    pub version: Version,
    /// Creation time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<Time>,
    /// Time of the last update.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<Time>,
    /// The volume's settings.
    pub spec: ClusterVolumeSpec,
    /// The nodes that have the volume.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub publish_status: Vec<VolumePublication>,
    /// What the driver returned; absent until it has created the volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub info: Option<CsiVolume>,
}

/// A volume, as returned by the API.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeInfo {
    /// Details of a cluster volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_volume: Option<ClusterVolumeInfo>,
    /// Creation time (RFC 3339).
    pub created_at: String,
    /// Volume driver name.
    pub driver: String,
    /// Labels; null when there are none.
    pub labels: Option<BTreeMap<String, String>>,
    /// Path on the host.
    pub mountpoint: String,
    /// Volume name.
    pub name: String,
    /// Driver-specific options; null if there are none.
    pub options: Option<BTreeMap<String, String>>,
    /// Volume scope: `local`, or `global` if all nodes share the volume.
    pub scope: String,
    /// Status reported by the volume plugin.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub status: BTreeMap<String, serde_json::Value>,
    /// Disk usage (in `GET /system/df` only).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage_data: Option<VolumeUsage>,
}

/// Disk usage of a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeUsage {
    /// Number of containers that use the volume.
    pub ref_count: i64,
    /// Size in bytes.
    pub size: i64,
}

/// Response of `GET /volumes`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeList {
    /// Volumes that match the filters.
    #[serde(deserialize_with = "nullable")]
    pub volumes: Vec<VolumeInfo>,
    /// Warnings about volume drivers.
    pub warnings: Option<Vec<String>>,
}

/// Response of `POST /volumes/prune`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumesPruned {
    /// Names of the removed volumes; null if there were none.
    pub volumes_deleted: Option<Vec<String>>,
    /// Disk space reclaimed, in bytes.
    pub space_reclaimed: u64,
}
