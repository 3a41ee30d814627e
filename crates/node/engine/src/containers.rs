//! Container lifecycle operations and queries.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `create`, `launch`, `lifecycle`, `control`, `remove` | Lifecycle stages, in order |
//! | `import` | Importing containers from another engine |
//! | `live_migration` | Migrating running containers between engines |
//! | `checkpoint` | Saving a running container to an archive, for Kubernetes |
//! | `paused` | Pausing containers while their data is copied |
//! | `reopen` | Recovering containers after an engine restart |
//! | `pods` | Containers of Kubernetes pods |
//! | `transient` | Running a process on a rootfs without a persistent container |
//! | `network`, `addresses`, `links`, `shared_sandbox` | Container networking |
//! | `environment`, `image_mounts`, `files`, `init_layer` | Setup before a process starts |
//! | `health`, `archive`, `observe` | Health checks, file copy, statistics, commit |
//! | `bundle` | The OCI configuration for running a container without the engine |
//! | `merge`, `mounts`, `endpoints`, `restart`, `image_config`, `ps` | Pure decision logic |
//! | `exits` | Exit codes of recently auto-removed containers |

mod addresses;
mod archive;
mod bundle;
mod checkpoint;
mod confinement;
mod control;
mod create;
mod endpoints;
mod environment;
mod exits;
mod files;
mod health;
pub(crate) mod image_config;
mod image_mounts;
mod import;
mod init_layer;
mod launch;
mod lifecycle;
mod links;
mod live_migration;
pub(crate) mod merge;
mod mounts;
mod network;
mod observe;
mod paused;
mod pods;
mod preflight;
mod ps;
mod reconfigure;
mod references;
mod remove;
mod reopen;
mod restart;
mod shared_sandbox;
mod transient;
mod userns;

pub use archive::ArchiveReader;
pub use paused::Paused;
pub use transient::{Transient, TransientRequest};

use crate::container::{Container, LifecycleState};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::index::ContainerIndex;
use crate::processes::Processes;
use crate::record::LogChoice;
use crate::request::{Counts, Exit, Filters, WaitCondition};
use crate::sandboxes::Sandboxes;
use crate::view::{ContainerView, NetworkView};
use crate::volumes::Volumes;
use addresses::FormerAddresses;
use exits::Exits;
use gantry_images::Store;
use gantry_model::container::{ContainerMount, ContainerStatus, MountSource as Source, Port};
use gantry_model::digest::ImageId;
use gantry_model::id::{ContainerId, SandboxId};
use gantry_model::service::LABEL_PROJECT;
use gantry_model::team::{Claim, Claims, team_of};
use parking_lot::{Mutex, MutexGuard};
use shared_sandbox::SharedSandboxes;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::watch;

/// Handle for managing an engine's containers. Cheap to clone.
#[derive(Clone)]
pub struct Containers {
    context: Arc<Context>,
    index: Arc<ContainerIndex>,
    volumes: Volumes,
    sandboxes: Sandboxes,
    processes: Processes,
    exits: Arc<Mutex<Exits>>,
    former_addresses: Arc<Mutex<FormerAddresses>>,
    shared_sandboxes: Arc<SharedSandboxes>,
}

impl std::fmt::Debug for Containers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Containers").finish_non_exhaustive()
    }
}

/// A pending wait for a container to meet a condition. The wait observes every change in the container's
/// state from the moment that the wait is created.
#[derive(Debug)]
pub struct Wait {
    life: watch::Receiver<LifecycleState>,
    seen: LifecycleState,
    condition: WaitCondition,
}

impl Wait {
    /// Waits until the condition is met and returns the exit status.
    ///
    /// # Errors
    ///
    /// Currently never fails. If the engine closes, the last known exit status is returned.
    pub async fn done(self) -> Result<Exit> {
        Ok(Container::wait(self.life, &self.seen, self.condition).await)
    }
}

impl Containers {
    pub(crate) fn new(
        context: Arc<Context>,
        index: Arc<ContainerIndex>,
        volumes: Volumes,
        sandboxes: Sandboxes,
        processes: Processes,
    ) -> Self {
        let (exits, former_addresses, shared_sandboxes) = Default::default();
        Self { context, index, volumes, sandboxes, processes, exits, former_addresses, shared_sandboxes }
    }

    /// Returns a handle that sees only the containers that `processes` sees.
    pub(crate) fn scoped_like(&self, processes: &Processes) -> Self {
        Self { index: processes.index(), processes: processes.clone(), ..self.clone() }
    }

    /// Locks the exit statuses of removed containers.
    fn exits(&self) -> MutexGuard<'_, Exits> {
        self.exits.lock()
    }

    fn former_addresses(&self) -> MutexGuard<'_, FormerAddresses> {
        self.former_addresses.lock()
    }

    /// Looks up a container by ID, unique ID prefix or name.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NoSuchContainer`] if nothing matches, or [`Error::Ambiguous`] if the prefix is not
    /// unique.
    pub fn get(&self, reference: &str) -> Result<ContainerView> {
        Ok(self.view(&*self.index.find(reference)?))
    }

    /// Returns all containers, newest first.
    pub fn list(&self) -> Vec<ContainerView> {
        let mut list: Vec<ContainerView> = self.each().collect();
        list.sort_by(|a, b| b.created.cmp(&a.created).then_with(|| a.id.cmp(&b.id)));
        list
    }

    /// Iterates over all containers in unspecified order. Views are built lazily to keep memory use low.
    pub fn each(&self) -> impl Iterator<Item = ContainerView> + Send + use<> {
        let this = self.clone();
        self.index.all().into_iter().map(move |container| this.view(&container))
    }

    /// Returns the Compose projects and the fixed host ports of the standalone containers. The result is
    /// empty unless there are teams.
    pub fn claims(&self) -> Claims {
        // The managers store the result, so one team must not be able to make it large.
        const MAX_PER_TEAM: usize = 256;
        const MAX_NAME_LEN: usize = 255;
        let mut claims = Claims::new();
        if !self.context.teams.0.get().is_some_and(|teams| teams.has_teams()) {
            return claims;
        }
        let has_claims = |container: &&Arc<Container>| {
            let spec = &container.record().spec;
            (spec.program.labels.contains_key(LABEL_PROJECT) || !spec.published.is_empty())
                && !spec.program.labels.keys().any(|key| crate::is_own_label(key))
        };
        for view in self.index.all().iter().filter(has_claims).map(|container| self.view(container)) {
            let (labels, published) = (&view.spec.program.labels, &view.spec.published);
            let project = labels.get(LABEL_PROJECT).filter(|name| name.len() <= MAX_NAME_LEN);
            let is_fixed = |port: &Port| published.get(port).into_iter().flatten().any(|it| it.ports.0 != 0);
            let bound = view.network.ports.into_iter().filter(|(port, _)| is_fixed(port));
            let ports = bound.flat_map(|(port, addresses)| {
                addresses.into_iter().map(move |address| Claim::Port(Port { number: address.port, ..port }))
            });
            let own = claims.entry(team_of(labels).to_owned()).or_default();
            own.extend(project.cloned().map(Claim::Project).into_iter().chain(ports));
        }
        claims
            .values_mut()
            .for_each(|own| *own = std::mem::take(own).into_iter().take(MAX_PER_TEAM).collect());
        claims
    }

    /// Finds a container by label value, without cloning the other containers.
    pub fn labelled(&self, label: &str, value: &str) -> Option<ContainerView> {
        let has = |container: &&Arc<Container>| {
            container.record().spec.program.labels.get(label).is_some_and(|other| other == value)
        };
        self.index.all().iter().find(has).map(|container| self.view(container))
    }

    /// Returns the containers that match `filters`, newest first. If `all` is `true`, stopped containers are
    /// included. If `limit` is set, at most that many containers are returned, and stopped containers are
    /// included regardless of `all`.
    ///
    /// # Errors
    ///
    /// Fails if a filter has an unknown name or an invalid value.
    pub fn list_filtered(
        &self,
        filters: &Filters,
        all: bool,
        limit: Option<usize>,
    ) -> Result<Vec<ContainerView>> {
        let images = Arc::clone(&self.context.images);
        let ancestors = move |c: &ContainerView, value: &str| is_ancestor(&images, c, value);
        let mut list = crate::filter::containers(self.list(), filters, all || limit.is_some(), &ancestors)?;
        list.truncate(limit.unwrap_or(usize::MAX));
        Ok(list)
    }

    /// Builds a snapshot of a container.
    fn view(&self, container: &Container) -> ContainerView {
        let mut record = container.record().clone();
        record.spec.hostname = self.index.hostname_of(&record);
        record.spec.links = self.index.shown_links(&record);
        let dir = self.context.container_dir(&container.id);
        let words = record.spec.program.command_line();
        let mut state = record.state.shown();
        state.pid = container.run().map_or(0, |run| run.pid);
        let has_sandbox = !record.sandbox_key.as_os_str().is_empty();
        let is_forwarded = crate::log_driver::is_forwarded(&record.spec.log);
        ContainerView {
            id: record.id.clone(),
            name: record.name,
            is_unnamed: record.is_unnamed,
            confinement: record.confinement,
            created: record.created,
            path: words.first().cloned().unwrap_or_default(),
            args: words.into_iter().skip(1).collect(),
            network: NetworkView {
                sandbox_id: if has_sandbox { SandboxId::from(&record.id) } else { SandboxId::default() },
                sandbox_key: record.sandbox_key,
                ports: record.ports,
                networks: record.networks,
            },
            spec: crate::spec::shown(record.spec, crate::devices::unified_cgroups()),
            state,
            image_id: record.image_id,
            platform: record.platform,
            mounts: record
                .mounts
                .iter()
                .filter(|m| !m.hidden)
                .map(|m| mounts::view(m, |name| self.volumes.path(name)))
                .collect(),
            log_path: match record.log {
                LogChoice::JsonFile { .. } if !is_forwarded => self.context.log_path(&container.id),
                _ => PathBuf::new(),
            },
            resolv_conf_path: dir.join("resolv.conf"),
            hostname_path: dir.join("hostname"),
            hosts_path: dir.join("hosts"),
            restart_count: record.restart_count,
            exec_ids: self.processes.open(container),
            lower: record.rootfs.lower,
            upper: record.rootfs.upper,
        }
    }

    /// Starts watching a container for `condition`. To get the result, await [`Wait::done`]. A state change
    /// that happens between the two calls is not missed. This method also accepts a container that was
    /// recently auto-removed.
    ///
    /// # Errors
    ///
    /// Fails if `reference` identifies neither an existing container nor a recently auto-removed container.
    pub fn wait(&self, reference: &str, condition: WaitCondition) -> Result<Wait> {
        let container = match self.index.find(reference) {
            Ok(container) => container,
            Err(error) => {
                let exit = self.exits().get(reference, Instant::now()).ok_or(error)?;
                let seen = LifecycleState { removed: true, exit, ..LifecycleState::default() };
                return Ok(Wait { life: watch::Sender::new(seen.clone()).subscribe(), seen, condition });
            }
        };
        let life = container.life.subscribe();
        let seen = life.borrow().clone();
        Ok(Wait { life, seen, condition })
    }

    /// Counts containers by state.
    pub fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for container in self.index.all() {
            counts.containers += 1;
            match container.status() {
                ContainerStatus::Running | ContainerStatus::Restarting => counts.running += 1,
                ContainerStatus::Paused => counts.paused += 1,
                _ => counts.stopped += 1,
            }
        }
        counts
    }

    /// Returns the containers that were created from the image or mount it, including those of pods.
    pub fn users_of_image(&self, image_id: &ImageId) -> Vec<ContainerId> {
        let wanted = Some(*image_id);
        let mounts =
            |mount: &ContainerMount| matches!(&mount.source, Source::Image { id, .. } if *id == wanted);
        let uses = |c: &Arc<Container>| {
            let record = c.record();
            record.image_id == wanted || record.mounts.iter().any(mounts)
        };
        self.index.of_all_scopes().iter().filter(|c| uses(c)).map(|c| c.id.clone()).collect()
    }
}

/// Returns whether the container's image is the image `value` or one of its descendants.
fn is_ancestor(images: &Store, container: &ContainerView, value: &str) -> bool {
    if container.spec.image == value || container.image_id.is_some_and(|id| id.to_string() == value) {
        return true;
    }
    let Ok(wanted) = images.get(value) else { return false };
    if container.image_id == Some(wanted.id) {
        return true;
    }
    let Some(own) = container.image_id.and_then(|id| images.image(&id).ok()) else { return false };
    own.config.rootfs.diff_ids.starts_with(&wanted.config.rootfs.diff_ids)
}

fn image_error(error: gantry_images::Error) -> Error {
    Error::Images(Box::new(error))
}

fn refused(operation: &'static str, container: &Container, reason: &str) -> Error {
    Error::Refused { operation, container: container.id.short().to_owned(), reason: reason.to_owned() }
}
