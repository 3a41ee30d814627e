//! `gantry volume create`

use crate::context::Context;
use crate::error::{Error, Result};
use crate::{syntax, table};
use clap::Args;
use gantry_api::volume::VolumeCreateBody;
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::docker::CreateVolume;
use gantry_model::cluster_volume::{
    CapacityRange, ClusterVolumeSpec, MountVolume, Topology, TopologyRequirement, VolumeAccessMode,
    VolumeAvailability, VolumeScope, VolumeSecret, VolumeSharing,
};
use gantry_model::size;

/// Arguments of `gantry volume create`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Specify volume driver name
    #[arg(short, long, default_value = "local")]
    driver: String,
    /// Set metadata for a volume
    #[arg(long)]
    label: Vec<String>,
    /// Specify volume name
    #[arg(long, hide = true)]
    name: Option<String>,
    /// Set driver specific options
    #[arg(short, long)]
    opt: Vec<String>,
    /// Volume name
    #[arg(value_name = "VOLUME")]
    volume: Option<String>,
    #[command(flatten)]
    cluster: ClusterArguments,
}

/// The options that make a volume a cluster volume.
#[derive(Debug, Default, PartialEq, Args)]
struct ClusterArguments {
    /// Cluster volume availability: active (default), pause or drain
    #[arg(long)]
    availability: Option<VolumeAvailability>,
    /// Cluster volume group
    #[arg(long)]
    group: Option<String>,
    /// Maximum size of the cluster volume
    #[arg(long, value_parser = size::parse_limit)]
    limit_bytes: Option<i64>,
    /// Minimum size of the cluster volume
    #[arg(long, value_parser = size::parse_limit)]
    required_bytes: Option<i64>,
    /// How many nodes can use the cluster volume at a time: single (default) or multi
    #[arg(long)]
    scope: Option<VolumeScope>,
    /// Pass a secret to the cluster volume's driver (KEY=SECRET)
    #[arg(long)]
    secret: Vec<String>,
    /// How tasks share the cluster volume: none (default), readonly, onewriter or all
    #[arg(long)]
    sharing: Option<VolumeSharing>,
    /// A topology that is preferred for the cluster volume (KEY=VALUE,...)
    #[arg(long)]
    topology_preferred: Vec<String>,
    /// A topology from which the cluster volume must be accessible (KEY=VALUE,...)
    #[arg(long)]
    topology_required: Vec<String>,
    /// Cluster volume access type
    #[arg(long = "type", value_name = "TYPE", value_parser = ["mount"])]
    access_type: Option<String>,
}

impl ClusterArguments {
    fn spec(self) -> Option<ClusterVolumeSpec> {
        if self == Self::default() {
            return None;
        }
        let topologies = |all: &[String]| {
            let segments = |text: &String| syntax::map(&Vec::from_iter(text.split(',').map(str::to_owned)));
            all.iter().map(|text| Topology { segments: segments(text) }).collect()
        };
        let secrets = syntax::map(&self.secret).into_iter().map(|(key, secret)| VolumeSecret { key, secret });
        Some(ClusterVolumeSpec {
            group: self.group.unwrap_or_default(),
            access_mode: VolumeAccessMode {
                scope: self.scope.unwrap_or_default(),
                sharing: self.sharing.unwrap_or_default(),
                mount_volume: Some(MountVolume::default()),
                block_volume: None,
            },
            accessibility_requirements: TopologyRequirement {
                requisite: topologies(&self.topology_required),
                preferred: topologies(&self.topology_preferred),
            },
            capacity_range: CapacityRange {
                required_bytes: self.required_bytes.unwrap_or_default(),
                limit_bytes: self.limit_bytes.unwrap_or_default(),
            },
            secrets: secrets.collect(),
            availability: self.availability.unwrap_or_default(),
        })
    }
}

/// Creates a volume and prints its name.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    if arguments.name.is_some() && arguments.volume.is_some() {
        return Err(Error::invalid(
            "conflicting options: cannot specify a volume-name through both --name and as a positional arg",
        ));
    }
    let spec = VolumeCreateBody {
        cluster_volume_spec: arguments.cluster.spec(),
        name: arguments.name.or(arguments.volume).unwrap_or_default(),
        driver: arguments.driver,
        driver_opts: syntax::map(&arguments.opt),
        labels: syntax::map(&arguments.label),
    };
    if spec.cluster_volume_spec.is_some() {
        ensure_cluster(context).await?;
    }
    let answer = context.client.call(CreateVolume { body: spec }).await?;
    table::line(&answer.name);
    Ok(())
}
