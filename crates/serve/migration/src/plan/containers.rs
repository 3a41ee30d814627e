//! Migration planning for containers. IDs are preserved so that existing references remain valid.

use super::{Obstacle, Planner};
use crate::docker::Container;
use gantry_api::config::{self, EndpointSettings};
use gantry_api::migration::{Item, Kind};
use gantry_compose::application::{LABEL_NEEDS, LABEL_PROJECT, LABEL_SERVICE};
use gantry_engine::{Containers, ImportRequest, StateView};
use gantry_model::container::{ContainerStatus, IpcMode, Log, NetworkMode, PidMode, ReadOnlyDepth, Spec};
use gantry_model::digest::ImageId;
use gantry_model::id::ContainerId;
use gantry_model::network::is_predefined;
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

/// The label in which Docker Compose records a container's image ID. If the label differs from the current
/// image ID, Compose recreates the container.
const COMPOSE_IMAGE_LABEL: &str = "com.docker.compose.image";

/// Estimated time for the containers and then dockerd to exit.
const STOP_ESTIMATE_SECS: f64 = 2.0;
/// Default stop grace period of a task.
const DEFAULT_STOP_GRACE_SECS: i64 = 10;
/// Estimated time to create and start one container.
const START_ESTIMATE_SECS: f64 = 0.1;
/// Estimated copy throughput.
const COPY_BYTES_PER_SEC: f64 = 100e6;
/// Docker's defaults for health checks.
const DEFAULT_HEALTH_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_HEALTH_RETRIES: u32 = 3;

/// A container to be imported into Gantry.
pub struct ContainerImport {
    pub request: ImportRequest,
    pub image: ImageId,
    /// Status under Docker, which is restored after the import.
    pub status: ContainerStatus,
    /// How long the container may take to become healthy after the import, or `None` if it is not expected to
    /// be healthy.
    pub recovery: Option<Duration>,
    /// Containers that must be healthy before this one starts.
    pub awaits: Vec<ContainerId>,
    /// Bytes to copy.
    pub size: u64,
}

impl ContainerImport {
    pub fn starts(&self) -> bool {
        matches!(
            self.status,
            ContainerStatus::Running | ContainerStatus::Paused | ContainerStatus::Restarting
        )
    }
}

impl<'p> Planner<'p> {
    pub(super) fn containers(&mut self) {
        let (mut clock, mut healthy_at) = (self.stopping(), BTreeMap::new());
        for container in in_order(&self.docker.containers) {
            if container.is_auto_removed() {
                self.passing(container);
                continue;
            }
            let mut notes = Vec::new();
            let (verdict, moved) = match self.translate(container, &mut notes) {
                Ok(moved) => (Ok(action(container, &moved)), Some(moved)),
                Err(obstacle) => (Err(obstacle), None),
            };
            let is_taken = self.list(Kind::Container, container.name(), Some(container.files.size), verdict);
            let Some(moved) = moved.filter(|_| is_taken) else { continue };
            self.work
                .plan
                .notes
                .extend(notes.iter().map(|note| format!("Container {}: {note}.", container.name())));
            clock += START_ESTIMATE_SECS + moved.size as f64 / COPY_BYTES_PER_SEC;
            clock = moved.awaits.iter().filter_map(|id| healthy_at.get(id)).copied().fold(clock, f64::max);
            healthy_at
                .insert(moved.request.id.clone(), clock + first_check(&moved.request.spec).as_secs_f64());
            if container.state.pid > 0 {
                self.set_downtime(clock);
            }
            self.work.containers.push(moved);
        }
    }

    /// Adds a running container that was started with `--rm` to the plan. Docker deletes such a container as
    /// soon as the container stops. The migration may therefore proceed only if the user lists the container
    /// in `--skip` and the container has no anonymous volumes.
    fn passing(&mut self, container: &Container) {
        let name = container.name();
        let is_anonymous = |volume: &str| ContainerId::parse(volume).is_ok();
        let action = match (
            container.volumes().any(|mount| is_anonymous(&mount.name)),
            self.request.skip.iter().find(|skipped| *skipped == name),
        ) {
            (false, Some(skipped)) => {
                self.skipped.insert(skipped);
                "stopped and removed"
            }
            (has_data, skipped) => {
                self.skipped.extend(skipped.map(String::as_str));
                let advice = if has_data {
                    "the removal would also delete the container's anonymous volumes, so you must stop the container yourself".to_owned()
                } else {
                    format!("use --skip {name} to allow the removal")
                };
                self.obstacle(format!(
                    "container {name} runs with --rm, so Docker would remove the container when the \
                     migration stops it; {advice}"
                ));
                "cannot be migrated"
            }
        };
        self.work.plan.items.push(Item {
            kind: Kind::Container,
            name: name.to_owned(),
            size: None,
            action: action.to_owned(),
            away: None,
        });
    }

    /// Estimates how many seconds Docker needs to shut down. If any swarm tasks ignore their stop signal, the
    /// estimate includes the longest of their grace periods. Standalone containers that ignore the signal add
    /// no time, because the migration stops them before the downtime begins.
    pub(super) fn stopping(&self) -> f64 {
        let deaf =
            self.docker.containers.iter().filter(|container| container.is_task && container.state.is_deaf);
        STOP_ESTIMATE_SECS
            + deaf
                .map(|task| task.config.stop_timeout.unwrap_or(DEFAULT_STOP_GRACE_SECS))
                .max()
                .unwrap_or(0)
                .max(0) as f64
    }

    /// Converts a Docker container to an import request, or returns the reason that it cannot be migrated.
    fn translate(&self, container: &Container, notes: &mut Vec<String>) -> Result<ContainerImport, Obstacle> {
        self.check_container(container)?;
        let image = self.image_of(container)?;
        let (config, host) = (container.config.clone(), container.host_config.clone());
        let mut spec = config::spec(config, host, ReadOnlyDepth::All)?;
        check_limits(&spec)?;
        if let Some(label) =
            spec.program.labels.get_mut(COMPOSE_IMAGE_LABEL).filter(|label| **label == container.image)
        {
            *label = image.to_string();
        }
        self.refer_to_others(container, &mut spec)?;
        self.adjust(container, &mut spec, notes);

        let volumes = container.volumes().map(|mount| (mount.destination.clone(), mount.name.clone()));
        let mut request = ImportRequest {
            id: ContainerId::parse(&container.id)?,
            name: container.name().to_owned(),
            created: container.created,
            image_id: image,
            spec,
            networks: BTreeMap::new(),
            addresses: BTreeMap::new(),
            volumes: volumes.collect(),
            state: state(container),
            upper: container.files.upper.clone(),
        };
        if let Some(name) =
            request.volumes.values().find(|name| !self.work.volumes.iter().any(|taken| taken.name == **name))
        {
            return Err(Obstacle::Needs(Kind::Volume, name.clone()));
        }
        self.assign_networks(container, &mut request)?;
        Containers::check_import(&request, &self.here.config)
            .map_err(|error| Obstacle::Engine(Box::new(error)))?;
        let was_healthy = container.state.health.as_ref().is_some_and(|health| health.status == "healthy");
        let awaited =
            dependencies(container, &self.docker.containers).filter(|(_, must_be_healthy)| *must_be_healthy);
        Ok(ContainerImport {
            image,
            status: container.state.status,
            recovery: recovery(&request.spec).filter(|_| was_healthy || self.docker.version.is_none()),
            awaits: awaited.filter_map(|(other, _)| ContainerId::parse(&other.id).ok()).collect(),
            size: container.files.size,
            request,
        })
    }

    fn check_container(&self, container: &Container) -> Result<(), Obstacle> {
        let hindrances = [
            (self.here.containers.contains(container.name()), Obstacle::NameInUse(Kind::Container)),
            (self.here.containers.contains(&container.id), Obstacle::IdInUse),
            (
                matches!(container.state.status, ContainerStatus::Dead | ContainerStatus::Removing),
                Obstacle::Removing,
            ),
            (container.files.has_redirects, Obstacle::OverlayRedirects),
        ];
        hindrances.into_iter().find(|(is, _)| *is).map_or(Ok(()), |(_, obstacle)| Err(obstacle))
    }

    fn image_of(&self, container: &Container) -> Result<ImageId, Obstacle> {
        let all = || self.docker.images.iter().filter(|image| image.docker_id == container.image);
        let manifest = container.image_manifest.as_ref().map(|manifest| manifest.digest);
        let exact = all().find(|image| image.manifest.as_ref().map(|(own, _)| own.digest) == manifest);
        let found =
            exact.or_else(|| all().min_by_key(|image| image.names.is_empty()).filter(|_| manifest.is_none()));
        found.map(|image| image.id).ok_or_else(|| Obstacle::MissingImage(container.config.image.clone()))
    }

    /// Returns whether the container with this name or ID is already in the plan.
    fn has_moved(&self, reference: &str) -> bool {
        find(&self.docker.containers, reference).is_some_and(|other| {
            self.work.containers.iter().any(|moved| moved.request.id.as_str() == other.id)
        })
    }

    /// Checks that all containers referenced by `spec` are migrated too.
    fn refer_to_others(&self, container: &Container, spec: &mut Spec) -> Result<(), Obstacle> {
        if spec.volumes_from.iter().any(|from| !self.has_moved(&from.container)) {
            // `--volumes-from` mounts outlive their source container, so convert them to explicit mounts.
            let mut host = container.host_config.clone();
            let own = |place: &str| spec.mounts.iter().any(|mount| mount.destination == place);
            host.binds.extend(container.mounts.iter().filter(|mount| !own(&mount.destination)).map(
                |mount| {
                    let source = if mount.name.is_empty() { &mount.source } else { &mount.name };
                    format!("{source}:{}:{}", mount.destination, if mount.rw { "rw" } else { "ro" })
                },
            ));
            host.volumes_from.clear();
            let alone = config::spec(container.config.clone(), host, ReadOnlyDepth::All)?;
            (spec.mounts, spec.volumes_from, spec.written) =
                (alone.mounts, alone.volumes_from, alone.written);
        }
        match needs(spec).find(|other| !self.has_moved(other)) {
            Some(other) => Err(Obstacle::NeedsContainer(other.clone())),
            None => Ok(()),
        }
    }

    /// Adapts the spec of an existing Docker container so that Gantry can create a container from it. Removes
    /// values that Docker generated and that are invalid in a create request. Also removes nonessential
    /// settings that Gantry does not support.
    fn adjust(&self, container: &Container, spec: &mut Spec, notes: &mut Vec<String>) {
        // An image committed from a task carries swarm labels, which would make the container look like a
        // task.
        spec.program.labels.retain(|key, _| !key.starts_with("com.docker.swarm."));
        let shares_network = matches!(spec.network, NetworkMode::Container(_));
        if shares_network || spec.host_uts {
            spec.hostname.clear();
        }
        if shares_network {
            spec.program.exposed_ports.clear();
        }
        if !Containers::has_log_driver(&spec.log.driver) {
            notes.push(format!(
                "log driver {} is not supported, so logs will be written to a file",
                spec.log.driver
            ));
            spec.log = Log::default();
        }
        if container.files.is_log_cut {
            notes.push(format!(
                "only the last {} MiB of the container's log will be migrated",
                crate::docker::logs::MAX_IMPORT_BYTES >> 20
            ));
        }
        if container.files.upper.is_none() {
            notes.push(format!(
                "files written outside volumes will not be migrated, because the {} storage driver does \
                 not expose the writable layer",
                self.docker.driver
            ));
        }
        let mut binds = container.mounts.iter().filter(|mount| mount.r#type == "bind");
        if let Some(bind) = binds.find(|bind| {
            Path::new(&bind.source)
                .strip_prefix(&self.docker.dir.root)
                .is_ok_and(|rest| !rest.starts_with("volumes"))
        }) {
            notes.push(format!(
                "the container mounts {}, which is in Docker's data directory. After the migration, that \
                 path will no longer be updated. `gantry migrate --finish` removes the path",
                bind.source
            ));
        }
    }

    /// Adds the container's networks to `request`. For each network, records both the addresses that the user
    /// requested and the addresses that the container currently has.
    fn assign_networks(&self, container: &Container, request: &mut ImportRequest) -> Result<(), Obstacle> {
        let name_of = |reference: &str| {
            let is_it = |network: &&gantry_model::network::Network| network.spec.name == reference;
            let all = || self.docker.networks.iter();
            let found = all()
                .find(is_it)
                .or_else(|| all().find(|network| network.id.as_str().starts_with(reference)));
            found.map_or_else(|| reference.to_owned(), |network| network.spec.name.clone())
        };
        let NetworkMode::Named(first) = &request.spec.network else { return Ok(()) };
        let first = name_of(first);
        for (reference, endpoint) in &container.network_settings.networks {
            let name = name_of(reference);
            let of_swarm =
                self.work.swarm.iter().flat_map(|swarm| &swarm.networks).any(|spec| spec.name == name);
            let is_local = self.work.networks.iter().any(|network| network.spec.name == name);
            if !is_local && !of_swarm && !is_predefined(&name) {
                return Err(Obstacle::Needs(Kind::Network, name));
            }
            let given = &endpoint.settings;
            let had = [&given.ip_address, &given.global_ipv6_address]
                .into_iter()
                .filter_map(|text| text.parse().ok());
            request.addresses.insert(name.clone(), had.collect());
            let asked =
                EndpointSettings { mac_address: endpoint.desired_mac_address.clone(), ..given.clone() };
            request.networks.insert(name, config::endpoint(asked)?);
        }
        // Among networks of equal priority, Docker prefers a dual-stack one for the default route, whereas
        // Gantry picks the first.
        let spec_of = |name: &String| {
            self.docker.networks.iter().map(|network| &network.spec).find(|spec| spec.name == *name)
        };
        let ways: Vec<_> =
            request.networks.keys().filter_map(spec_of).filter(|spec| !spec.internal).collect();
        if request.networks.values().all(|endpoint| endpoint.priority == 0)
            && let Some(at @ 1..) = ways.iter().position(|spec| spec.families().len() == 2)
            && let Some(endpoint) = request.networks.get_mut(&ways[at].name)
        {
            endpoint.priority = 1;
        }
        // The container may have been disconnected from the network it was created with.
        let first = request.networks.get_key_value(&first).or(request.networks.first_key_value());
        request.spec.network = first.map_or(NetworkMode::None, |(name, _)| NetworkMode::Named(name.clone()));
        Ok(())
    }
}

/// Rejects a container that has a disk quota or an AppArmor profile that Gantry cannot use. Without this
/// check, the migration would either silently drop the setting or fail during the switchover.
fn check_limits(spec: &Spec) -> Result<(), Obstacle> {
    if spec.disk_limit.is_some() {
        return Err(Obstacle::DiskQuota);
    }
    gantry_engine::apparmor::profile(&spec.security)
        .map(drop)
        .map_err(|error| Obstacle::Engine(Box::new(error)))
}

fn action(container: &Container, moved: &ContainerImport) -> String {
    let action = match moved.status {
        ContainerStatus::Paused => "started and paused",
        _ if moved.starts() => "started",
        _ => "stays stopped",
    };
    container
        .label(LABEL_PROJECT)
        .map_or_else(|| action.to_owned(), |project| format!("{action} (Compose project {project})"))
}

/// Returns the state of an imported container before it is started.
fn state(container: &Container) -> StateView {
    let moment = |time: Timestamp| Some(time).filter(|time| *time > Timestamp::UNIX_EPOCH);
    let theirs = &container.state;
    StateView {
        status: if theirs.status == ContainerStatus::Created {
            ContainerStatus::Created
        } else {
            ContainerStatus::Exited
        },
        exit_code: theirs.exit_code,
        oom_killed: theirs.oom_killed,
        started_at: moment(theirs.started_at),
        finished_at: moment(theirs.finished_at),
        ..StateView::default()
    }
}

fn given(duration: Option<Duration>, default: Duration) -> Duration {
    duration.filter(|duration| !duration.is_zero()).unwrap_or(default)
}

/// Returns the delay before the first health check.
fn first_check(spec: &Spec) -> Duration {
    spec.program
        .health
        .as_ref()
        .map_or(Duration::ZERO, |check| given(check.interval, DEFAULT_HEALTH_INTERVAL))
}

/// Returns the maximum time until the container is reported as healthy or unhealthy, or `None` if it has no
/// health check.
fn recovery(spec: &Spec) -> Option<Duration> {
    let check = spec.program.health.as_ref()?;
    let round =
        given(check.interval, DEFAULT_HEALTH_INTERVAL) + given(check.timeout, DEFAULT_HEALTH_INTERVAL);
    Some(
        check.start_period.unwrap_or_default()
            + round.saturating_mul(check.retries.filter(|n| *n > 0).unwrap_or(DEFAULT_HEALTH_RETRIES)),
    )
}

fn find<'c>(all: &'c [Container], reference: &str) -> Option<&'c Container> {
    all.iter()
        .find(|other| other.name() == reference)
        .or_else(|| all.iter().find(|other| other.id.starts_with(reference)))
}

/// Returns the containers that must exist before `spec` can be created.
fn needs(spec: &Spec) -> impl Iterator<Item = &String> {
    let network = if let NetworkMode::Container(other) = &spec.network { Some(other) } else { None };
    let pid = if let PidMode::Container(other) = &spec.pid { Some(other) } else { None };
    let ipc = if let Some(IpcMode::Container(other)) = &spec.ipc { Some(other) } else { None };
    let links = spec.links.iter().filter(|_| spec.network.is_bridge()).map(|link| &link.container);
    [network, pid, ipc]
        .into_iter()
        .flatten()
        .chain(links)
        .chain(spec.volumes_from.iter().map(|from| &from.container))
}

/// Returns the container's running Compose dependencies and whether each must be healthy.
fn dependencies<'c>(
    container: &'c Container,
    all: &'c [Container],
) -> impl Iterator<Item = (&'c Container, bool)> {
    container.label(LABEL_NEEDS).unwrap_or_default().split(',').flat_map(move |entry| {
        let mut parts = entry.split(':');
        let (service, must_be_healthy) = (parts.next(), parts.next() == Some("service_healthy"));
        let is_it = move |other: &&Container| {
            other.is_up()
                && other.label(LABEL_PROJECT) == container.label(LABEL_PROJECT)
                && other.label(LABEL_SERVICE) == service
        };
        all.iter().filter(is_it).map(move |other| (other, must_be_healthy))
    })
}

/// Sorts standalone containers so that each comes after its dependencies. Where dependencies do not decide
/// the order, running containers come first, sorted by start time.
fn in_order(all: &[Container]) -> Vec<&Container> {
    fn visit<'c>(
        container: &'c Container,
        all: &'c [Container],
        seen: &mut BTreeSet<&'c str>,
        order: &mut Vec<&'c Container>,
    ) {
        if container.is_task || !seen.insert(&container.id) {
            return;
        }
        let spec = config::spec(container.config.clone(), container.host_config.clone(), ReadOnlyDepth::All)
            .unwrap_or_default();
        let needed = needs(&spec).filter_map(|other| find(all, other));
        for other in needed.chain(dependencies(container, all).map(|(other, _)| other)) {
            visit(other, all, seen, order);
        }
        order.push(container);
    }
    let mut sorted: Vec<&Container> = all.iter().collect();
    sorted.sort_by_key(|container| (!container.is_up(), container.state.started_at, container.name()));
    let (mut seen, mut order) = (BTreeSet::new(), Vec::new());
    for container in sorted {
        visit(container, all, &mut seen, &mut order);
    }
    order
}
