//! Request and response types for the volume endpoints.

use gantry_model::nullable;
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
    /// Cluster volume spec. Unsupported, and rejected if set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_volume_spec: Option<serde_json::Value>,
}

/// A volume, as returned by the API.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeInfo {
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
