//! The node's side of cluster volumes: finds CSI drivers, calls them, and gives containers their mounts.

use base64::Engine as _;
use futures_util::future::join_all;
use gantry_engine::{CreateRequest, Engine};
use gantry_model::cluster_volume::{CsiAction, CsiArguments, CsiDriverInfo, CsiOperation, CsiOutcome};
use gantry_model::container::{Mount, ReadOnlyDepth};
use gantry_model::error::chain;
use gantry_model::id::ResourceId;
use gantry_model::task::Task;
use gantry_plugin::csi::{Driver, MountPaths};
use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Where Docker stages volumes inside a managed plugin.
const MANAGED_STAGING: &str = "/data/staged";
/// The directory in a managed plugin's propagated mount where volumes are published. The rest of that mount
/// belongs to the plugin, which may also be a volume driver. No volume name starts with a dot.
const MANAGED_PUBLISHED: &str = ".csi";

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Driver(#[from] gantry_plugin::Error),
    #[error(transparent)]
    Mount(#[from] gantry_api::config::Invalid),
    #[error("plugin {0} has no propagated mount, so containers cannot see its volumes")]
    NotPropagated(String),
    #[error("the secret with the key {0} is not UTF-8 text, which CSI requires")]
    Secret(String),
    #[error("failed to access the mount point {}", .0.display())]
    MountPoint(PathBuf, #[source] io::Error),
    #[error(
        "the driver reported success, but nothing is mounted at {}. If the driver runs in a container, mount \
         that directory's grandparent into it at the same path, with rshared propagation",
        .0.display()
    )]
    NotMounted(PathBuf),
    #[error("container {0} is still using it")]
    InUse(String),
    #[error("no cluster volume was assigned to the mount at {0}")]
    Unassigned(String),
}

/// What the node's drivers last said about themselves, by name.
#[derive(Clone, Default)]
pub(crate) struct Drivers(Arc<Mutex<BTreeMap<String, CsiDriverInfo>>>);

impl Drivers {
    /// Returns the known drivers, and probes all drivers in the background for the next call. A driver that
    /// stops answering stays listed, so that its errors show up on its volumes.
    pub fn describe(&self, engine: &Engine) -> Vec<CsiDriverInfo> {
        let (known, plugins) = (self.clone(), engine.config().plugins.clone());
        gantry_task::spawn(async move {
            let names = plugins.csi_drivers();
            known.0.lock().retain(|name, _| names.contains(name));
            let (known, plugins) = (&known, &plugins);
            let probes = names.into_iter().map(|name| async move {
                let probe = async { plugins.csi_driver(&name)?.describe(PROBE_TIMEOUT).await };
                match probe.await {
                    Ok(info) => drop(known.0.lock().insert(name, info)),
                    Err(error) => tracing::warn!(error = chain(&error), "failed to probe a CSI driver"),
                }
            });
            join_all(probes).await;
        });
        self.0.lock().values().cloned().collect()
    }
}

/// The mount points of one volume.
struct Paths {
    /// The staging path as the driver sees it.
    staging: PathBuf,
    /// The target path as the driver sees it.
    target: PathBuf,
    /// The target path on the host.
    host: PathBuf,
}

impl Paths {
    fn new(engine: &Engine, driver: &Driver, volume: &ResourceId) -> Result<Self, Error> {
        let id = volume.as_str();
        let Some(managed) = driver.plugin().as_managed() else {
            let root = engine.config().run_dir.join("csi");
            let target = root.join("published").join(id);
            return Ok(Self { staging: root.join("staged").join(id), host: target.clone(), target });
        };
        let (inside, host) =
            managed.propagated.as_ref().ok_or_else(|| Error::NotPropagated(managed.name.clone()))?;
        Ok(Self {
            staging: Path::new(MANAGED_STAGING).join(id),
            target: inside.join(MANAGED_PUBLISHED).join(id),
            host: host.join(MANAGED_PUBLISHED).join(id),
        })
    }

    fn for_driver(&self) -> MountPaths<'_> {
        MountPaths { staging: &self.staging, target: &self.target }
    }

    /// Returns the directories that Gantry creates. As in Docker, a managed plugin creates its staging path.
    fn directories(&self) -> Vec<PathBuf> {
        let staging = (self.host == self.target).then(|| self.staging.clone());
        staging.into_iter().chain([self.host.clone()]).collect()
    }
}

/// Runs `access` on a blocking thread, because it can hang on a mount whose storage is unreachable.
async fn on_path<T: Send + 'static>(path: PathBuf, access: fn(&Path) -> io::Result<T>) -> Result<T, Error> {
    let own = path.clone();
    let result = gantry_task::spawn_blocking(move || access(&own)).await;
    result
        .unwrap_or_else(|error| Err(io::Error::other(error)))
        .map_err(|error| Error::MountPoint(path, error))
}

fn create_directory(path: &Path) -> io::Result<()> {
    match std::fs::create_dir_all(path) {
        // A broken mount is in the way. The driver deals with it.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

fn is_mount_point(path: &Path) -> io::Result<bool> {
    let status = rustix::fs::statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::TYPE)?;
    Ok(status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// Carries out one operation.
pub(crate) async fn call(
    engine: &Engine,
    operation: &CsiOperation,
    arguments: CsiArguments,
) -> Result<CsiOutcome, Error> {
    let decode = |(key, data): (&String, &String)| {
        let bytes = base64::engine::general_purpose::STANDARD.decode(data).ok();
        let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        Ok((key.clone(), text.ok_or_else(|| Error::Secret(key.clone()))?))
    };
    let secrets = arguments.secrets.iter().map(decode).collect::<Result<_, Error>>()?;
    let driver = engine.config().plugins.csi_driver(&arguments.volume.driver)?.with_secrets(secrets);
    match operation.action {
        // Drivers restrict names more than Docker does, and a new volume must not find the data of an old
        // one.
        CsiAction::Create => {
            let name = format!("gantry-{}", operation.id);
            return Ok(CsiOutcome::Created(driver.create(&name, &arguments.volume).await?));
        }
        CsiAction::Attach => return Ok(CsiOutcome::Attached(driver.attach(&arguments).await?)),
        CsiAction::Mount => mount(&driver, &arguments, Paths::new(engine, &driver, &operation.id)?).await?,
        CsiAction::Unmount => {
            unmount(engine, &driver, &arguments, Paths::new(engine, &driver, &operation.id)?).await?;
        }
        CsiAction::Detach => driver.detach(&arguments).await?,
        CsiAction::Delete => driver.delete(&arguments.info).await?,
    }
    Ok(CsiOutcome::Done)
}

async fn mount(driver: &Driver, arguments: &CsiArguments, paths: Paths) -> Result<(), Error> {
    for directory in paths.directories() {
        on_path(directory, create_directory).await?;
    }
    driver.mount(arguments, paths.for_driver()).await?;
    // Without a mount, the container would write to the node's own disk.
    match on_path(paths.host.clone(), is_mount_point).await? {
        true => Ok(()),
        false => Err(Error::NotMounted(paths.host)),
    }
}

async fn unmount(
    engine: &Engine,
    driver: &Driver,
    arguments: &CsiArguments,
    paths: Paths,
) -> Result<(), Error> {
    // The managers do not know about containers that inherited the mount, or whose task a restore removed.
    let user = engine.containers.list().into_iter().find(|view| {
        view.state.alive() && view.mounts.iter().any(|mount| Path::new(&mount.source) == paths.host)
    });
    if let Some(view) = user {
        return Err(Error::InUse(view.name));
    }
    driver.unmount(&arguments.info, paths.for_driver()).await?;
    for directory in paths.directories() {
        // The driver may have removed it already.
        drop(on_path(directory, |path| std::fs::remove_dir(path)).await);
    }
    Ok(())
}

/// Unmounts all volumes of a node that has left its cluster, so that other nodes can use them safely. The
/// drivers are not called, because only the managers know the arguments.
pub(crate) async fn abandon(engine: &Engine) {
    let (root, plugins) = (engine.config().run_dir.join("csi"), &engine.config().plugins);
    let managed = plugins
        .csi_drivers()
        .into_iter()
        .filter_map(|name| plugins.csi_driver(&name).ok()?.plugin().as_managed()?.propagated.clone());
    let managed = managed.flat_map(|(inside, host)| {
        // The host sees staged volumes only if the propagated mount contains them.
        let staged = Path::new(MANAGED_STAGING).strip_prefix(inside).ok().map(|path| host.join(path));
        [host.join(MANAGED_PUBLISHED)].into_iter().chain(staged)
    });
    for directory in Vec::from_iter(managed.chain([root.join("published"), root.join("staged")])) {
        let unmounted = on_path(directory, |directory| {
            for entry in std::fs::read_dir(directory).into_iter().flatten() {
                // This fails once nothing is mounted there.
                let path = entry?.path();
                while gantry_linux::mount::unmount(&path).is_ok() {}
            }
            Ok(())
        });
        if let Err(error) = unmounted.await {
            tracing::warn!(error = chain(&error), "failed to unmount cluster volumes");
        }
    }
}

/// Creates the mount points of a task's volumes, which must exist when its container is created.
pub(crate) async fn create_mount_points(engine: &Engine, task: &Task) -> Result<(), Error> {
    for claim in &task.cluster_volumes {
        let driver = engine.config().plugins.csi_driver(&claim.driver)?;
        on_path(Paths::new(engine, &driver, &claim.id)?.host, create_directory).await?;
    }
    Ok(())
}

/// Adds a bind mount of the published volume for each cluster mount of a task's container.
pub(crate) fn bind(engine: &Engine, task: &Task, request: &mut CreateRequest) -> Result<(), Error> {
    let mut claims = task.cluster_volumes.iter();
    for mount in request.spec.written.mounts.iter().filter(|mount| mount.is_cluster()) {
        let claim = claims.next().ok_or_else(|| Error::Unassigned(mount.target.clone()))?;
        let driver = engine.config().plugins.csi_driver(&claim.driver)?;
        let bind = Mount {
            r#type: "bind".to_owned(),
            source: Paths::new(engine, &driver, &claim.id)?.host.display().to_string(),
            target: mount.target.clone(),
            read_only: mount.read_only,
            ..Mount::default()
        };
        request.spec.mounts.push(gantry_api::config::mount(&bind, ReadOnlyDepth::All)?);
    }
    Ok(())
}
