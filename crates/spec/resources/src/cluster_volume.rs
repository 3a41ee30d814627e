//! The resource kind of cluster volumes.

use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::cluster_volume::{CapacityRange, ClusterVolume, ClusterVolumeStatus};
use gantry_model::container::check_volume_name;
use serde_json::Value;

impl Resource for ClusterVolume {
    const KIND: &'static str = "cluster-volume";
    const NOUN: &'static str = "cluster volume";
    const DESCRIPTION: &'static str = "Volumes on shared storage, provided by CSI drivers";
    // Teams use `/volumes`, which also checks their access to the driver and the secrets.
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::System;
    type Spec = Self;
    type Status = ClusterVolumeStatus;

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        check_volume_name(&metadata.name).map_err(|error| FieldError::new("name", error))?;
        let volume: Self = from_value(spec)?;
        let CapacityRange { required_bytes, limit_bytes } = volume.spec.capacity_range;
        let (field, reason) = if matches!(volume.driver.as_str(), "" | "local") {
            ("Driver", "a cluster volume needs a CSI driver. Name one with --driver")
        } else if volume.spec.access_mode.block_volume.is_some() {
            ("AccessMode", "block volumes are not supported. Create the volume with --type mount")
        } else if required_bytes < 0 || limit_bytes != 0 && limit_bytes < required_bytes {
            ("CapacityRange", "RequiredBytes must be between 0 and LimitBytes")
        } else {
            return Ok(volume);
        };
        Err(FieldError::new(field, reason))
    }
}
