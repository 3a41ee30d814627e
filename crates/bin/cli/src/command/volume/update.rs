//! `gantry volume update`

use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_api::volume::VolumeUpdateBody;
use gantry_endpoints::docker::{InspectVolume, UpdateVolume};
use gantry_model::cluster_volume::{ClusterVolumeSpec, VolumeAvailability};

/// Arguments of `gantry volume update`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Cluster volume availability: active, pause or drain
    #[arg(long)]
    availability: VolumeAvailability,
    /// Volume name
    volume: String,
}

/// Changes a cluster volume's availability.
pub async fn run(Arguments { availability, volume: name }: Arguments, context: &Context) -> Result<()> {
    let found = context.client.call(InspectVolume { name: name.clone() }).await?;
    let not_updatable = || Error::invalid(format!("cannot update {name}: it is not a cluster volume"));
    let volume = found.cluster_volume.ok_or_else(not_updatable)?;
    let body = VolumeUpdateBody { spec: ClusterVolumeSpec { availability, ..volume.spec } };
    // Version 0 skips the check, which a concurrent change of the volume's status would fail.
    context.client.call(UpdateVolume { name: volume.id, version: Some(0), body }).await
}
