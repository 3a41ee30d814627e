//! Container creation: merges and validates the configuration, creates the resources in order, and rolls back
//! in reverse order on failure.

use super::endpoints::{self, memberships, place_links};
use super::{Containers, image_config, image_error, init_layer, merge, mounts, restart};
use crate::cdi::Devices;
use crate::config::EngineConfig;
use crate::container::Container;
use crate::context::{blocking, random_bytes};
use crate::error::{Error, Result, io, parameter, rejected};
use crate::log_driver;
use crate::record::{Record, Rootfs};
use crate::request::{CreateRequest, CreateResult, InjectedFile};
use crate::spec::{self, limits};
use futures_util::future::BoxFuture;
use gantry_model::container::{
    ContainerMount, IpcMode, MountSource, NetworkMode, PidMode, ProcessConfig, Resources, Spec, VolumesFrom,
    check_name,
};
use gantry_model::digest::ImageId;
use gantry_model::id::ContainerId;
use gantry_model::names;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;

/// Number of random container names to try. If all of them are taken, the container's short ID becomes its
/// name.
const NAME_ATTEMPTS: u32 = 200;
/// Option that limits the size of the writable layer, as shown in error messages.
pub(super) const DISK_LIMIT: &str = "--storage-opt size";

impl Containers {
    /// Creates a container and persists it before returning.
    ///
    /// # Errors
    ///
    /// Fails if the spec is invalid, the image does not exist, the name is in use, or the container's files,
    /// volumes or record cannot be created.
    pub fn create(&self, request: CreateRequest) -> BoxFuture<'_, Result<CreateResult>> {
        Box::pin(async move {
            let this = self.clone();
            // A client disconnect must not leave a partially created container.
            gantry_task::spawn(async move { this.create_whole(request).await })
                .await
                .map_err(|_| Error::Cancelled("creating a container"))?
        })
    }

    async fn create_whole(&self, mut request: CreateRequest) -> Result<CreateResult> {
        let (id, files) = (new_id()?, std::mem::take(&mut request.files));
        let (record, warnings) = self.new_record(id.clone(), request)?;
        self.make_or_roll_back(record, files, |_| Ok(())).await?;
        Ok(CreateResult { id, warnings })
    }

    /// Validates a request, merges it with its image and reserves its name. Also returns warnings.
    pub(super) fn new_record(
        &self,
        id: ContainerId,
        request: CreateRequest,
    ) -> Result<(Record, Vec<String>)> {
        let mut spec = request.spec;
        // Check before merging the image configuration, so that ports exposed by the image do not count as
        // conflicts.
        endpoints::check_shared(&spec)?;
        let image = request.image_id.as_ref().unwrap_or(&spec.image);
        let image = self.image_for(image, request.platform.as_deref())?;
        self.context.teams.check_image(
            &spec.program.labels,
            &spec.image,
            &image.id,
            &image.program.labels,
        )?;
        self.check_references(&mut spec)?;
        spec.program = merge::merge(spec.program, &image.program)?;
        let mut warnings: Vec<String> = image.warning.into_iter().collect();
        self.complete(&mut spec, &mut warnings)?;
        check(&spec)?;
        if spec.network == NetworkMode::Host && !spec.published.is_empty() {
            warnings.push("Published ports are discarded when using host network mode".to_owned());
        }
        let (log, told) = log_driver::choose(&spec.log, &self.context.config)?;
        warnings.extend(told);
        let mut networks = memberships(&spec.network, &request.networks, &spec.mac_address, |reference| {
            self.sandboxes.network(reference)
        })?;
        place_links(&spec, &mut networks)?;
        self.resolve_links(&mut spec, &mut warnings)?;
        warnings.extend(endpoints::warnings(&networks, self.sandboxes.networks()));
        let mut mounts = mounts::plan(&spec, self.inherited_mounts(&spec)?)?;
        if let Some(names) = &request.anonymous_volumes {
            mounts::name_anonymous(&mut mounts, names);
        }
        mounts::let_go_of(&mut mounts, &self.context.config.data_dir)?;
        let name = self.choose_name(request.name.as_deref(), &id)?;
        let record = Record {
            is_unnamed: request.name.as_deref().is_none_or(str::is_empty),
            image_id: Some(image.id),
            platform: image.os,
            networks,
            mounts,
            log,
            ..Record::new(id, name, spec)
        };
        Ok((record, warnings))
    }

    /// Creates a container whose name is already reserved. If creation fails, frees the name and removes
    /// everything created so far. The callback `fill` populates the container's new directories and may
    /// block.
    pub(super) async fn make_or_roll_back(
        &self,
        record: Record,
        files: Vec<InjectedFile>,
        fill: impl FnOnce(&mut Record) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let (id, name) = (record.id.clone(), record.name.clone());
        match self.make(record, files, fill).await {
            Ok(container) => {
                self.index.event(&container, "create", &[]);
                Ok(())
            }
            Err(error) => {
                self.index.free_name(&name);
                self.roll_back(&id).await;
                Err(error)
            }
        }
    }

    /// Creates the on-disk resources, then the record. The container exists only once the record is durable.
    async fn make(
        &self,
        mut record: Record,
        files: Vec<InjectedFile>,
        fill: impl FnOnce(&mut Record) -> Result<()> + Send + 'static,
    ) -> Result<Arc<Container>> {
        let this = self.clone();
        let mut record = blocking("creating container files", move || {
            record.confinement = this.confinement(&record.spec)?;
            if record.image_id.is_some() {
                record.rootfs = this.prepare_rootfs(&record)?;
            }
            if let Some(bytes) = record.spec.disk_limit {
                // overlayfs renames files from workdir to upperdir, so both must be in the same quota
                // project.
                crate::quota::limit(DISK_LIMIT, &record.rootfs.upper, &[&record.rootfs.work], bytes)?;
            }
            this.make_dirs(&mut record, files)?;
            fill(&mut record)?;
            Ok(record)
        })
        .await?;
        let (id, lower) = (record.id.clone(), record.rootfs.lower.clone());
        self.hold_images(&id, &mut record.mounts).await?;
        self.volumes.prepare(&id, &mut record.mounts, Some(&lower)).await?;
        let container = Arc::new(Container::new(record));
        self.index.save(&container).await?;
        self.index.insert(Arc::clone(&container));
        Ok(container)
    }

    fn prepare_rootfs(&self, record: &Record) -> Result<Rootfs> {
        let images = &self.context.images;
        // The image was removed after the request was read.
        let gone = |error: gantry_images::Error| match error {
            gantry_images::Error::NoSuchImage(_) => Error::NoSuchImage(with_tag(&record.spec.image)),
            other => image_error(other),
        };
        let image = images.resolve(&record.image_reference()).map_err(gone)?;
        let rootfs = images.prepare_rootfs(record.id.as_str(), &image).map_err(gone)?;
        let rootfs = Rootfs { lower: rootfs.lower, upper: rootfs.upper, work: rootfs.work };
        self.with_init_layer(rootfs, init_layer::LayerKind::Container)
    }

    /// Adds the init layer, which holds mount points, on top of the image layers. Blocking.
    pub(super) fn with_init_layer(&self, mut rootfs: Rootfs, user: init_layer::LayerKind) -> Result<Rootfs> {
        let places =
            init_layer::layer(&self.context.config.data_dir.join("init-layers"), &rootfs.lower, user)?;
        rootfs.lower.insert(0, places);
        Ok(rootfs)
    }

    /// Creates the container directory and writes the injected files. Blocking.
    pub(super) fn make_dirs(&self, record: &mut Record, files: Vec<InjectedFile>) -> Result<()> {
        let dir = self.context.container_dir(&record.id);
        std::fs::DirBuilder::new().mode(0o700).create(&dir).map_err(io("create directory", &dir))?;
        record.files =
            self.write_files(&record.id, gantry_model::team::team_of(&record.spec.program.labels), files)?;
        Ok(())
    }

    /// Undoes [`Self::make`]. Keeps named volumes, which users manage themselves.
    async fn roll_back(&self, id: &ContainerId) {
        let (this, gone) = (self.clone(), id.clone());
        let removed = blocking("rolling back container creation", move || {
            let rootfs = this.context.images.remove_rootfs(gone.as_str()).map_err(image_error);
            let dir = this.context.discard(&this.context.container_dir(&gone));
            rootfs.and(dir).and(this.remove_files(&gone))
        });
        if let Err(error) = removed.await {
            // Leftovers are removed on the next engine start.
            tracing::warn!(
                container = id.short(),
                error = error.full_message(),
                "failed to roll back container creation"
            );
        }
        self.volumes.release(id);
        self.volumes.drop_of(id).await;
    }

    pub(super) fn image_for(&self, name: &str, platform: Option<&str>) -> Result<ResolvedImage> {
        if name.is_empty() {
            return Err(parameter("no image specified"));
        }
        let images = &self.context.images;
        let mut image = images.get(name).map_err(|error| match error.kind() {
            // Avoid "not found", which would make the client attempt a pull.
            gantry_images::ErrorKind::NotFound if Reference::parse(name).is_err() && !is_id(name) => {
                parameter(format!("invalid reference format: {name:?} is not a valid image name"))
            }
            gantry_images::ErrorKind::NotFound => Error::NoSuchImage(with_tag(name)),
            _ => image_error(error),
        })?;
        if let Some(wanted) = platform.filter(|p| !p.is_empty()) {
            let wanted = Platform::parse(wanted).map_err(rejected)?;
            let id = images.for_platform(name, &wanted).map_err(|error| match error {
                gantry_images::Error::OtherPlatform { found, .. } => Error::NoSuchImage(format!(
                    "{name}: it was found but does not provide the specified platform ({wanted}); the \
                     image's platform is {found}"
                )),
                other => image_error(other),
            })?;
            image = images.image(&id).map_err(image_error)?;
        }
        let program = image_config::program(image.config.config.as_ref());
        let (host, own) = (Platform::host(), image.config.platform());
        let is_surprise = platform.is_none_or(str::is_empty) && host.rank(&own).is_none();
        let warning = is_surprise.then(|| {
            format!(
                "The requested image's platform ({own}) does not match the detected host platform ({host}) \
                 and no specific platform was requested"
            )
        });
        Ok(ResolvedImage { id: image.id, os: own.os, program, warning })
    }

    /// Resolves references to other containers to IDs and applies the engine defaults.
    pub(super) fn complete(&self, spec: &mut Spec, warnings: &mut Vec<String>) -> Result<()> {
        // Links behave differently on the default bridge network, so recognize it by ID as well.
        if !spec.links.is_empty()
            && let NetworkMode::Named(name) = &mut spec.network
            && let Ok(network) = self.sandboxes.networks().inspect(name)
            && network.spec.name == NetworkMode::BRIDGE
        {
            *name = network.spec.name;
        }
        let joined = [
            if let NetworkMode::Container(other) = &mut spec.network { Some(other) } else { None },
            if let PidMode::Container(other) = &mut spec.pid { Some(other) } else { None },
            if let Some(IpcMode::Container(other)) = &mut spec.ipc { Some(other) } else { None },
        ];
        for other in joined.into_iter().flatten() {
            *other = self.named_in_request(other)?.id.to_string();
        }
        self.fill_defaults(spec, warnings)
    }

    /// Writes the engine defaults into the spec so that inspect shows them, and rejects unsupported settings.
    pub(super) fn fill_defaults(&self, spec: &mut Spec, warnings: &mut Vec<String>) -> Result<()> {
        let config = &self.context.config;
        spec.ipc.get_or_insert_with(|| config.default_ipc.clone());
        // As in Docker, the default does not apply to privileged containers on cgroup v1.
        if !spec.security.privileged || crate::devices::unified_cgroups() {
            spec.cgroup_namespace = spec.cgroup_namespace.or(config.default_cgroup_namespace);
        }
        // Normalize "unlimited" to null. Only a later update can set the limit to 0.
        spec.resources.pids_limit = spec.resources.pids_limit.filter(|limit| *limit > 0);
        spec.shm_size.get_or_insert(config.default_shm_size);
        if spec.runtime.is_empty() {
            spec.runtime.clone_from(&config.default_runtime);
        }
        check_runtime(&spec.runtime, config)?;
        self.check_users(spec)?;
        if !spec.resources.device_requests.is_empty() {
            Devices::read(&config.device_dirs).choose(&spec.resources.device_requests, &[])?;
        }
        log_driver::complete(&mut spec.log, config);
        warnings.extend(limits::drop_unsupported(&mut spec.resources, crate::devices::unified_cgroups()));
        self.check_cgroups(&spec.resources)
    }

    /// Rejects resource limits if cgroups are unavailable.
    pub(super) fn check_cgroups(&self, resources: &Resources) -> Result<()> {
        if self.context.config.has_cgroups || limits::to_oci(resources)? == Default::default() {
            return Ok(());
        }
        self.context.need_cgroups("limit the resources of a container")
    }

    /// Looks up an existing container that a create request refers to. If that container is missing, returns
    /// an invalid-parameter error instead of "not found". Clients would take "not found" to mean that the
    /// image is missing, and would pull the image.
    pub(super) fn named_in_request(&self, reference: &str) -> Result<Arc<Container>> {
        self.index.find(reference).map_err(|error| match error {
            Error::NoSuchContainer(_) => rejected(error),
            other => other,
        })
    }

    /// Returns one pair for each `--volumes-from` container. The first element is `true` if the user
    /// requested read-write access. The second element lists the mounts inherited from that container. tmpfs
    /// mounts are not inherited.
    pub(super) fn inherited_mounts(&self, spec: &Spec) -> Result<Vec<(bool, Vec<ContainerMount>)>> {
        let of = |from: &VolumesFrom| {
            let mounts = self.named_in_request(&from.container)?.record().mounts.clone();
            // tmpfs mounts are not shared.
            let is_memory = |mount: &ContainerMount| matches!(mount.source, MountSource::Tmpfs { .. });
            Ok((from.rw, mounts.into_iter().filter(|mount| !is_memory(mount)).collect()))
        };
        spec.volumes_from.iter().map(of).collect()
    }

    fn choose_name(&self, asked: Option<&str>, id: &ContainerId) -> Result<String> {
        if let Some(asked) = asked.filter(|name| !name.is_empty()) {
            let name = check_name(asked).map_err(rejected)?;
            self.index.take_name(name, id)?;
            return Ok(name.to_owned());
        }
        for attempt in 0..NAME_ATTEMPTS {
            let mut random = [0; 2];
            // A failure only makes name collisions more likely.
            let _ = getrandom::fill(&mut random);
            let name = names::pick(random, attempt);
            if self.index.take_name(&name, id).is_ok() {
                return Ok(name);
            }
        }
        let name = id.short().to_owned();
        self.index.take_name(&name, id)?;
        Ok(name)
    }
}

/// The settings that a container inherits from its image.
pub(super) struct ResolvedImage {
    pub id: ImageId,
    os: String,
    pub program: ProcessConfig,
    warning: Option<String>,
}

/// Generates a random container ID.
pub(super) fn new_id() -> Result<ContainerId> {
    first_usable_id(random_bytes)
}

/// Skips IDs whose short form has only digits, as Docker does. The short form is the default hostname, and
/// `gethostbyname` takes such a name for a malformed address.
fn first_usable_id(mut random: impl FnMut() -> Result<[u8; 32]>) -> Result<ContainerId> {
    loop {
        let id = ContainerId::from_random(random()?);
        if !id.short().bytes().all(|byte| byte.is_ascii_digit()) {
            return Ok(id);
        }
    }
}

/// Returns whether `name` looks like an image ID rather than a reference.
fn is_id(name: &str) -> bool {
    name.strip_prefix("sha256:").unwrap_or(name).bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// If the image name has no tag or digest, appends `:latest`. Docker shows the name in this form in its "No
/// such image" message.
fn with_tag(name: &str) -> String {
    let last = name.rsplit('/').next().unwrap_or(name);
    if last.contains([':', '@']) { name.to_owned() } else { format!("{name}:latest") }
}

/// Rejects an unknown runtime name.
pub(super) fn check_runtime(name: &str, config: &EngineConfig) -> Result<()> {
    if config.runtimes.contains_key(name) {
        return Ok(());
    }
    let known = config.runtimes.keys().cloned().collect::<Vec<_>>().join(", ");
    Err(parameter(format!("unknown or invalid runtime name: {name} (known: {known})")))
}

/// Validates the spec before any resources are created.
pub(super) fn check(spec: &Spec) -> Result<()> {
    spec::check(spec)?;
    restart::check(spec.restart, spec.auto_remove)?;
    endpoints::ports(spec)?;
    for mount in &spec.mounts {
        if let MountSource::Bind { path, create: false, .. } = &mount.source
            && !Path::new(path).exists()
        {
            return Err(parameter(format!(
                "invalid mount config for type \"bind\": bind source path does not exist: {path}"
            )));
        }
    }
    // Detecting host resources is slow, and most containers have no limits.
    if spec.resources == Resources::default() {
        return Ok(());
    }
    limits::check(&spec.resources, &limits::HostResources::detect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_hostname_is_never_a_number() {
        let mut numeric = [0xaa; 32];
        numeric[..6].fill(0x09);
        let mut random = [numeric, [0x1a; 32]].into_iter();
        assert_eq!(first_usable_id(|| Ok(random.next().unwrap())).unwrap().short(), "1a1a1a1a1a1a");
    }

    #[test]
    fn missing_images_are_named_with_their_tag() {
        assert_eq!(with_tag("web"), "web:latest");
        assert_eq!(with_tag("host:5000/web"), "host:5000/web:latest");
        assert_eq!(with_tag("web:1"), "web:1");
    }
}
