//! Migration planning: decides how to handle each Docker object and collects blockers. Planning has no side
//! effects.

mod containers;
mod networks;
mod obstacle;
mod ports;
mod swarm;
#[cfg(test)]
mod tests;

pub use containers::ContainerImport;
pub use networks::overlapping;
pub use swarm::SwarmPlan;

use crate::Node;
use crate::docker::store::{Content, Image};
use crate::docker::{Inventory, Volume};
use crate::error::{Result, failed, on};
use gantry_api::migration::{Item, Kind, Plan, Request};
use gantry_cluster::LocalNodeState;
use gantry_engine::EngineConfig;
use gantry_model::container::NetworkMode;
use gantry_model::digest::{Digest, ImageId};
use gantry_model::error::chain;
use gantry_model::network::{IpamConfig, Network};
use gantry_planner::state::State;
use obstacle::Obstacle;
pub use ports::blocked_ports;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Free disk space that must remain after copying.
const MIN_FREE_BYTES: u64 = 256 << 20;
/// The factor by which a compressed layer's size is multiplied to estimate its disk usage. The estimate
/// covers both the compressed blob and the unpacked files.
const UNPACKED_SIZE_FACTOR: u64 = 4;
/// `daemon.json` keys that are irrelevant to Gantry.
const DOCKER_ONLY_SETTINGS: [&str; 8] = [
    "data-root",
    "exec-root",
    "pidfile",
    "hosts",
    "storage-driver",
    "features",
    "live-restore",
    "containerd",
];

/// Snapshot of the Gantry node before the migration.
pub struct NodeState {
    pub config: EngineConfig,
    /// Names and IDs of existing containers.
    pub containers: BTreeSet<String>,
    pub volumes: BTreeSet<String>,
    pub networks: Vec<Network>,
    /// Whether any container is attached to the default network.
    pub uses_bridge: bool,
    pub images: BTreeSet<ImageId>,
    pub layers: BTreeSet<Digest>,
    /// Free space in the data directory, in bytes.
    pub free_bytes: u64,
    /// Device number of the data directory's file system.
    pub device: u64,
    pub cluster: Membership,
    pub has_authorization: bool,
}

/// Cluster role of the Gantry node.
pub enum Membership {
    Outside,
    Manager(Arc<State>),
    /// A worker or an unavailable manager.
    Other,
}

impl NodeState {
    pub async fn from_node(node: &Node) -> Result<Self> {
        let disk = rustix::fs::statvfs(&node.dir).map_err(on("measure", &node.dir))?;
        let volumes = node.engine.volumes.list(&Default::default()).map_err(failed("list the volumes"))?;
        let networks = node.networks.list();
        let bridge = networks.iter().find(|network| network.spec.name == NetworkMode::BRIDGE);
        let info = node.cluster.info();
        Ok(Self {
            config: node.engine.config().clone(),
            has_authorization: node.has_authorization,
            containers: node
                .engine
                .containers
                .list()
                .into_iter()
                .flat_map(|view| [view.id.to_string(), view.name])
                .collect(),
            volumes: volumes.into_iter().map(|volume| volume.name).collect(),
            uses_bridge: bridge.is_some_and(|bridge| !node.networks.members(&bridge.id).is_empty()),
            networks,
            images: node.images.list().into_iter().map(|image| image.id).collect(),
            layers: node.images.known_chains(),
            free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            device: rustix::fs::stat(&node.dir).map_err(on("stat", &node.dir))?.st_dev,
            cluster: match node.cluster.state().await {
                Ok(state) => Membership::Manager(state),
                Err(_) if info.local_node_state == LocalNodeState::Inactive && !info.alone => {
                    Membership::Outside
                }
                Err(_) => Membership::Other,
            },
        })
    }
}

/// A migration plan together with the data needed to execute it.
#[derive(Default)]
pub struct ExecutionPlan {
    /// User-facing summary.
    pub plan: Plan,
    pub images: Vec<Image>,
    /// Local networks, with config-only networks first.
    pub networks: Vec<Network>,
    /// The new subnets of the default network.
    pub bridge: Option<Vec<IpamConfig>>,
    pub volumes: Vec<Volume>,
    /// Containers in creation and start order.
    pub containers: Vec<ContainerImport>,
    pub swarm: Option<SwarmPlan>,
    /// Whether any object is excluded from the migration.
    pub leaves_some: bool,
}

/// Builder for an [`ExecutionPlan`].
struct Planner<'p> {
    docker: &'p Inventory,
    here: &'p NodeState,
    request: &'p Request,
    work: ExecutionPlan,
    /// `--skip` names that matched an object.
    skipped: BTreeSet<&'p str>,
}

/// Computes the migration plan.
pub fn make(docker: &Inventory, here: &NodeState, request: &Request) -> ExecutionPlan {
    let mut planner =
        Planner { docker, here, request, work: ExecutionPlan::default(), skipped: BTreeSet::new() };
    planner.work.plan.source = match &docker.version {
        Some(version) => format!("Docker {version} in {} ({})", docker.dir.root.display(), docker.driver),
        None => {
            format!("the stopped Docker installation in {} ({})", docker.dir.root.display(), docker.driver)
        }
    };
    planner.host();
    planner.networks();
    planner.volumes();
    planner.swarm();
    planner.containers();
    planner.images();
    planner.check_disk_space();
    for name in request.skip.iter().filter(|name| !planner.skipped.contains(name.as_str())) {
        planner.work.plan.obstacles.push(format!("--skip {name}: Docker has no object with this name"));
    }
    planner.work.plan.items.sort_by_key(|item| item.kind);
    planner.work
}

impl Planner<'_> {
    /// Adds an object to the plan and returns whether it will be migrated. `verdict` holds the planned
    /// action, or the reason that the object cannot be migrated.
    fn list(&mut self, kind: Kind, name: &str, size: Option<u64>, verdict: Result<String, Obstacle>) -> bool {
        let is_skipped = self.skips(name);
        let is_taken = verdict.is_ok() && !is_skipped;
        let action = match verdict {
            _ if is_skipped => "stays with Docker".to_owned(),
            Ok(action) => action,
            Err(obstacle) => {
                let reason = chain(&obstacle);
                self.work
                    .plan
                    .obstacles
                    .push(format!("{kind} {name}: {reason} (use --skip {name} to leave it with Docker)"));
                "cannot be migrated".to_owned()
            }
        };
        self.work.plan.items.push(Item { kind, name: name.to_owned(), size, action, away: None });
        is_taken
    }

    fn skips(&mut self, name: &str) -> bool {
        let skipped = self.request.skip.iter().find(|skipped| *skipped == name);
        self.skipped.extend(skipped.map(String::as_str));
        self.work.leaves_some |= skipped.is_some();
        skipped.is_some()
    }

    /// Sets the estimated downtime of the most recently added item.
    fn set_downtime(&mut self, seconds: f64) {
        if let Some(item) = self.work.plan.items.last_mut() {
            item.away = Some(seconds.ceil() as u64);
        }
    }

    fn note(&mut self, text: impl Into<String>) {
        self.work.plan.notes.push(text.into());
    }

    fn obstacle(&mut self, text: impl Into<String>) {
        self.work.plan.obstacles.push(text.into());
    }

    /// Checks daemon-wide settings.
    fn host(&mut self) {
        let docker = self.docker;
        if docker.shifts_users {
            self.obstacle("Docker remaps user IDs because it uses userns-remap or runs rootless. As a result, migrated files would have the wrong owners");
        }
        if docker.has_authorization && !self.here.has_authorization {
            self.obstacle("Docker uses an authorization plugin, but Gantry has none. After the migration, Docker's socket leads to Gantry, so requests would bypass the plugin. Configure `authorization-plugins` for Gantry first");
        }
        for unit in &docker.daemon.dependents {
            self.obstacle(format!(
                "systemd would stop {unit} together with Docker because the unit depends on Docker. \
                 Stopping the unit may remove containers. Make the unit depend on gantry.service instead"
            ));
        }
        for (name, reason) in &docker.unreadable {
            if !self.skips(name) {
                self.obstacle(format!(
                    "cannot read {name}: {reason} (use --skip {name} to leave it with Docker)"
                ));
            }
        }
        let settings =
            docker.settings.iter().map(String::as_str).filter(|key| !DOCKER_ONLY_SETTINGS.contains(key));
        let settings = settings.collect::<Vec<_>>().join(", ");
        if !settings.is_empty() {
            self.note(format!("/etc/docker/daemon.json sets {settings}. Gantry does not read that file; copy the settings you need to Gantry's configuration."));
        }
        if docker.has_tcp {
            self.note("Docker's API also listens on a TCP port. To make Gantry listen on a TCP port, configure `hosts` and TLS.");
        }
        self.work.plan.notes.extend(docker.firewall.iter().cloned());
    }

    fn volumes(&mut self) {
        for volume in &self.docker.volumes {
            let users = self
                .docker
                .containers
                .iter()
                .filter(|container| container.volumes().any(|mount| mount.name == volume.name));
            let (staying, going): (Vec<_>, Vec<_>) =
                users.partition(|container| self.request.skip.iter().any(|name| name == container.name()));
            match staying.first().map(|container| container.name()) {
                Some(user) if going.is_empty() => {
                    self.skips(&volume.name);
                    let action = format!("stays with Docker (used by {user})");
                    self.work.plan.items.push(Item {
                        kind: Kind::Volume,
                        name: volume.name.clone(),
                        size: volume.size,
                        action,
                        away: None,
                    });
                    continue;
                }
                Some(user) => self.note(format!(
                    "Container {user} stays with Docker, but its volume {} is being migrated. The \
                     container will lose the volume when you run `gantry migrate --finish`.",
                    volume.name
                )),
                None => {}
            }

            let verdict = match volume {
                _ if self.here.volumes.contains(&volume.name) => Err(Obstacle::NameInUse(Kind::Volume)),
                Volume { driver, .. } if driver != "local" => Err(Obstacle::VolumePlugin(driver.clone())),
                Volume { options, .. } if options.is_empty() => Ok("shared, not copied".to_owned()),
                _ => Ok("mounted with the same options".to_owned()),
            };
            if self.list(Kind::Volume, &volume.name, volume.size, verdict) {
                self.work.volumes.push(volume.clone());
            }
        }
        if self.docker.device != self.here.device
            && self.work.volumes.iter().any(|volume| volume.options.is_empty())
        {
            let root = self.docker.dir.root.display();
            self.note(format!(
                "Gantry's data directory and {root} are on different file systems, so volumes will remain \
                 in {root}/volumes even after --finish."
            ));
        }
    }

    /// Selects the images that are tagged or used by a container. Sizes include only the layers that Gantry
    /// lacks.
    fn images(&mut self) {
        let used: BTreeSet<ImageId> = self.work.containers.iter().map(|moved| moved.image).collect();
        let mut known = self.here.layers.clone();
        for image in
            self.docker.images.iter().filter(|image| !image.names.is_empty() || used.contains(&image.id))
        {
            let missing = image.layers.iter().filter(|layer| !known.contains(&layer.chain));
            let size = missing.map(|layer| layer.size).sum();
            let verdict = match self.here.images.contains(&image.id) {
                true => Ok("already present".to_owned()),
                false if image.is_hidden() && self.docker.version.is_none() => {
                    Err(Obstacle::StorageDriver(self.docker.driver.clone()))
                }
                false => Ok("copied while Docker is running".to_owned()),
            };
            if self.list(Kind::Image, &image.title(), Some(size), verdict) {
                known.extend(image.layers.iter().map(|layer| layer.chain));
                self.work.images.push(image.clone());
            } else if used.contains(&image.id) && self.skips(&image.title()) {
                self.obstacle(format!("cannot skip image {}: a container needs it", image.title()));
            }
        }
    }

    fn check_disk_space(&mut self) {
        let mut known = self.here.layers.clone();
        let layers =
            self.work.images.iter().flat_map(|image| &image.layers).filter(|layer| known.insert(layer.chain));
        let sizes: Vec<u64> = layers
            .map(|layer| {
                layer.size * if matches!(layer.content, Content::Blob(_)) { UNPACKED_SIZE_FACTOR } else { 1 }
            })
            .collect();
        let containers: u64 = self.work.containers.iter().map(|moved| moved.size).sum();
        // A layer temporarily takes twice its size while it is unpacked.
        let needed = sizes.iter().sum::<u64>() + sizes.iter().max().unwrap_or(&0) + containers;
        self.work.plan.needed = needed;
        self.work.plan.room = self.here.free_bytes;
        if needed + MIN_FREE_BYTES > self.here.free_bytes {
            self.obstacle(format!(
                "not enough disk space: {} MB required, {} MB available. Remove unused images, or exclude \
                 them with --skip",
                (needed + MIN_FREE_BYTES) / 1_000_000,
                self.here.free_bytes / 1_000_000
            ));
        }
    }
}
