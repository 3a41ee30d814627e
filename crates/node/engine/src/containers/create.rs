//! Creating a container: merges and checks the configuration, creates the parts in order, and undoes this in
//! reverse after a failure.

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

/// How many random names are tried before the container is named after its id.
const NAME_ATTEMPTS: u32 = 200;
/// The user's word for the limit of a container's own layer.
pub(super) const DISK_LIMIT: &str = "--storage-opt size";

impl Containers {
    /// Creates a container. It is durable when this returns.
    pub fn create(&self, request: CreateRequest) -> BoxFuture<'_, Result<CreateResult>> {
        Box::pin(async move {
            let this = self.clone();
            // A client that disconnects must not leave a half-made container.
            gantry_task::spawn(async move { this.create_whole(request).await })
                .await
                .map_err(|_| Error::Cancelled("creating a container"))?
        })
    }

    async fn create_whole(&self, request: CreateRequest) -> Result<CreateResult> {
        let mut spec = request.spec;
        // This is checked before the image's configuration is merged, because the ports that an image exposes
        // are not the user's request.
        endpoints::check_shared(&spec)?;
        let image = request.image_id.as_ref().unwrap_or(&spec.image);
        let image = self.image_for(image, request.platform.as_deref())?;
        crate::label_guard::check_image(&spec.image, &image.program.labels, &spec.program.labels)?;
        self.check_label_guard(&mut spec)?;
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
        let id = new_id()?;
        let name = self.choose_name(request.name.as_deref(), &id)?;
        let record = Record {
            is_unnamed: request.name.as_deref().is_none_or(str::is_empty),
            image_id: Some(image.id),
            platform: image.os,
            networks,
            mounts,
            log,
            ..Record::new(id.clone(), name, spec)
        };
        self.make_or_roll_back(record, request.files, |_| Ok(())).await?;
        Ok(CreateResult { id, warnings })
    }

    /// Makes a container whose name is taken for it, or leaves nothing of it. `fill` writes into its new folders, and may block.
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

    /// Creates the parts on disk, then the record. Until the record is durable, the container does not exist.
    async fn make(
        &self,
        mut record: Record,
        files: Vec<InjectedFile>,
        fill: impl FnOnce(&mut Record) -> Result<()> + Send + 'static,
    ) -> Result<Arc<Container>> {
        let this = self.clone();
        let mut record = blocking("making a container's files", move || {
            record.confinement = this.confinement(&record.spec)?;
            record.rootfs = this.prepare_rootfs(&record)?;
            if let Some(bytes) = record.spec.disk_limit {
                // overlayfs moves files from one to the other, which is possible only within a project.
                crate::quota::limit(DISK_LIMIT, &record.rootfs.upper, &[&record.rootfs.work], bytes)?;
            }
            this.make_dirs(&mut record, files)?;
            fill(&mut record)?;
            Ok(record)
        })
        .await?;
        let (id, lower) = (record.id.clone(), record.rootfs.lower.clone());
        self.hold_images(&id, &mut record.mounts).await?;
        self.volumes.prepare(&id, &mut record.mounts, &lower).await?;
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

    /// Adds the layer with mount points above the image's layers. Blocks.
    pub(super) fn with_init_layer(&self, mut rootfs: Rootfs, user: init_layer::LayerKind) -> Result<Rootfs> {
        let places = init_layer::layer(&self.context.config.data_dir.join("places"), &rootfs.lower, user)?;
        rootfs.lower.insert(0, places);
        Ok(rootfs)
    }

    /// Creates a container's folder and the files that it gets. Blocks.
    pub(super) fn make_dirs(&self, record: &mut Record, files: Vec<InjectedFile>) -> Result<()> {
        let dir = self.context.container_dir(&record.id);
        std::fs::DirBuilder::new().mode(0o700).create(&dir).map_err(io("create folder", &dir))?;
        record.files = self.write_files(&record.id, files)?;
        Ok(())
    }

    /// Undoes [`Self::make`]. Named volumes are kept, because the user knows them.
    async fn roll_back(&self, id: &ContainerId) {
        let (this, gone) = (self.clone(), id.clone());
        let removed = blocking("taking back a half-made container", move || {
            let rootfs = this.context.images.remove_rootfs(gone.as_str()).map_err(image_error);
            let dir = this.context.discard(&this.context.container_dir(&gone));
            rootfs.and(dir).and(this.remove_files(&gone))
        });
        if let Err(error) = removed.await {
            // The next opening of the engine removes the rest.
            tracing::warn!(
                container = id.short(),
                error = error.full_message(),
                "take back a half-made container"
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
            // A pull cannot help here.
            gantry_images::ErrorKind::NotFound if Reference::parse(name).is_err() && !is_id(name) => {
                parameter(format!("invalid reference format: {name:?} names no image"))
            }
            gantry_images::ErrorKind::NotFound => Error::NoSuchImage(with_tag(name)),
            _ => image_error(error),
        })?;
        if let Some(wanted) = platform.filter(|p| !p.is_empty()) {
            let wanted = Platform::parse(wanted).map_err(rejected)?;
            let id = images.for_platform(name, &wanted).map_err(|error| match error {
                gantry_images::Error::OtherPlatform { found, .. } => Error::NoSuchImage(format!(
                    "{name}: it was found but does not provide the specified platform ({wanted}); it is for {found}"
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

    /// Names other containers by their ids, and fills in the engine's defaults.
    pub(super) fn complete(&self, spec: &mut Spec, warnings: &mut Vec<String>) -> Result<()> {
        // In the default bridge network, links work differently, even if the request names it by its id.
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

    /// Fills in the engine's defaults, so that inspect shows them. Refuses what this engine does not offer.
    pub(super) fn fill_defaults(&self, spec: &mut Spec, warnings: &mut Vec<String>) -> Result<()> {
        let config = &self.context.config;
        spec.ipc.get_or_insert_with(|| config.default_ipc.clone());
        // As with Docker, the default is not for privileged containers on cgroup v1.
        if !spec.security.privileged || crate::devices::unified_cgroups() {
            spec.cgroup_namespace = spec.cgroup_namespace.or(config.default_cgroup_namespace);
        }
        // "No limit" is shown as null, but an update may have set it to 0.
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

    /// Refuses limits that nothing would enforce.
    pub(super) fn check_cgroups(&self, resources: &Resources) -> Result<()> {
        if self.context.config.has_cgroups || limits::to_oci(resources)? == Default::default() {
            return Ok(());
        }
        self.context.need_cgroups("limit the resources of a container")
    }

    /// Finds a container that a create request refers to. If it does not exist, the error is a bad parameter:
    /// after "not found" on create, clients would pull the image.
    pub(super) fn named_in_request(&self, reference: &str) -> Result<Arc<Container>> {
        self.index.find(reference).map_err(|error| match error {
            Error::NoSuchContainer(_) => rejected(error),
            other => other,
        })
    }

    /// The mounts of the containers whose volumes this one uses, and whether they are writable.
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
            // Without randomness, the names only repeat sooner.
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

/// The data that a container takes from its image.
pub(super) struct ResolvedImage {
    pub id: ImageId,
    os: String,
    pub program: ProcessConfig,
    warning: Option<String>,
}

/// Generates a new id.
pub(super) fn new_id() -> Result<ContainerId> {
    random_bytes().map(ContainerId::from_random)
}

/// Whether a name can only be an image id, which is not a valid reference.
fn is_id(name: &str) -> bool {
    name.strip_prefix("sha256:").unwrap_or(name).bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The name with its tag, because Docker's message about a missing image includes the tag.
fn with_tag(name: &str) -> String {
    let last = name.rsplit('/').next().unwrap_or(name);
    if last.contains([':', '@']) { name.to_owned() } else { format!("{name}:latest") }
}

/// Refuses a runtime that the engine does not know.
pub(super) fn check_runtime(name: &str, config: &EngineConfig) -> Result<()> {
    if config.runtimes.contains_key(name) {
        return Ok(());
    }
    let known = config.runtimes.keys().cloned().collect::<Vec<_>>().join(", ");
    Err(parameter(format!("unknown or invalid runtime name: {name} (known: {known})")))
}

/// Refuses impossible settings before anything is created.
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
    // Most containers have no limits, and the kernel takes a while to say what this host has.
    if spec.resources == Resources::default() {
        return Ok(());
    }
    limits::check(&spec.resources, &limits::HostResources::detect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_images_are_named_with_their_tag() {
        assert_eq!(with_tag("web"), "web:latest");
        assert_eq!(with_tag("host:5000/web"), "host:5000/web:latest");
        assert_eq!(with_tag("web:1"), "web:1");
    }
}
