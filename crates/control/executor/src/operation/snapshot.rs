//! Takes a snapshot of an application's data on this node, and stages one for a rollback.
//!
//! Each volume and host path is copied to a volume of its own. All copies show the moment at which the
//! application's containers were paused.

use super::host_path::HostPath;
use super::space::{RESERVED_BYTES, free_space, while_space_remains};
use super::{
    OperationController, Result, StepError, copy_pass, is_bind, is_part_of, path_error, preload, stage_path,
};
use gantry_engine::{ContainerView, Filters, MountPoint, Replacement};
use gantry_model::task_volume::{
    FILESYSTEM_OPTION, SNAPSHOT_LABEL, SNAPSHOT_SOURCE_LABEL, aside_name, copied_labels, snapshot_id,
    snapshot_name,
};
use rustix::fs::{Mode, OFlags};
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

/// How long the containers may be paused.
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// The label of a copy whose source is a file, and the name of that file in the copy.
const FILE_LABEL: &str = "gantry.snapshot.file";

/// How data gets into its copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Method {
    /// A btrfs snapshot is taken during the pause, and copied afterward.
    Subvolume,
    /// It is copied during the pause, which shares its blocks.
    Reflink,
    /// It is a single file, which is copied during the pause.
    File,
    /// It is copied while it is in use, and its last changes during the pause.
    Passes,
}

struct Part {
    /// The name of the volume, or the host path.
    source: String,
    path: PathBuf,
    method: Method,
}

fn source_of(mount: &MountPoint) -> &str {
    if is_bind(mount) { &mount.source } else { &mount.name }
}

/// Makes `to` a copy of the directory or file `from`, with all metadata, and with reflinks if possible.
async fn copy(from: &Path, to: &Path) -> Result<()> {
    let failed = |message: String| StepError::Copy { path: from.display().to_string(), message };
    let mut command = tokio::process::Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "cp", "--archive", "--reflink=auto", "--no-target-directory", "--"]);
    let output = command.args([from, to]).env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true).output();
    match output.await.map_err(|error| failed(error.to_string()))? {
        output if output.status.success() => Ok(()),
        output => {
            Err(failed(String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default().to_owned()))
        }
    }
}

/// Returns whether files in `dir` can share their blocks with files beside `target`.
fn has_reflinks(dir: &Path, target: &File) -> bool {
    let probe = || {
        let mut file =
            File::from(rustix::fs::open(dir, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR)?);
        file.write_all(b"probe")?;
        io::Result::Ok(rustix::fs::ioctl_ficlone(target, &file)?)
    };
    probe().is_ok()
}

impl OperationController {
    /// Chooses how to copy a volume or host path. Returns the bytes that the copy needs too.
    async fn examine(&self, mount: &MountPoint) -> Result<(Part, u64)> {
        let (source, probe) = (source_of(mount).to_owned(), self.engine.volumes.temp_file()?);
        let volume = (!is_bind(mount)).then(|| self.engine.volumes.get(&source)).transpose()?;
        let is_btrfs = volume.as_ref().is_some_and(|it| it.options.contains_key(FILESYSTEM_OPTION));
        let (path, failed) =
            (volume.map_or_else(|| source.clone().into(), |it| it.mountpoint), path_error("read", &source));
        let is_bind = is_bind(mount);
        let examine = move || {
            if is_bind && !path.exists() {
                // The next container would create it too.
                std::fs::create_dir_all(&path)?;
            }
            let path = std::fs::canonicalize(path)?;
            let (method, bytes) = match path.metadata()? {
                found if !found.is_dir() => (Method::File, found.len()),
                _ if is_btrfs => (Method::Subvolume, gantry_engine::tree_size(&path)),
                _ if has_reflinks(&path, &probe) => {
                    // Otherwise dirty pages would be written during the pause.
                    rustix::fs::syncfs(&probe)?;
                    (Method::Reflink, 0)
                }
                _ => (Method::Passes, gantry_engine::tree_size(&path)),
            };
            Ok((Part { source, path, method }, bytes))
        };
        gantry_task::spawn_blocking(examine).await?.map_err(failed)
    }

    pub(super) async fn take_snapshot(&self, application: &str, id: &str, expired: &[String]) -> Result<()> {
        let (data, store) = (self.data().await?, &self.engine.volumes);
        self.check_writers(&data, |container| is_part_of(container, Some(application)))?;
        let (mut parts, mut needed) = (Vec::new(), 0);
        for mount in &data {
            let (part, bytes) = self.examine(mount).await?;
            parts.push(part);
            needed += bytes;
        }
        let disk = store.temp_file()?;
        let free = free_space(&disk);
        if needed > free - RESERVED_BYTES.min(free / 10) {
            return Err(StepError::NoSpace(free >> 20));
        }
        let (live, others): (Vec<_>, Vec<_>) = parts.iter().partition(|part| part.method == Method::Passes);
        let copies = live.iter().map(|part| store.begin_volume()?.into_copy(&part.path));
        let copies = preload(copies.collect::<gantry_engine::Result<_>>()?).await?;
        let storage =
            others.iter().map(|_| store.begin_volume()).collect::<gantry_engine::Result<Vec<_>>>()?;
        let with = |method| others.iter().zip(&storage).filter(move |(part, _)| part.method == method);

        let during_pause = async {
            let subvolumes = Vec::from_iter(with(Method::Subvolume).map(|(part, _)| part.source.as_str()));
            let subvolumes = store.open_for_backup(&subvolumes, true).await?;
            for (part, new) in with(Method::Reflink) {
                copy(&part.path, new.data()).await?;
            }
            for (part, new) in with(Method::File) {
                copy(&part.path, &new.data().join(FILE_LABEL)).await?;
            }
            Ok((subvolumes, copy_pass(copies, true).await?))
        };
        let too_long = Err(StepError::PauseTooLong(MAX_PAUSE.as_secs()));
        let during_pause = async { tokio::time::timeout(MAX_PAUSE, during_pause).await.unwrap_or(too_long) };
        let (subvolumes, copies) = self.while_paused(&data, Some(application), during_pause).await?;

        for (part, new) in with(Method::Subvolume) {
            let frozen = subvolumes.path().join(&part.source).join("_data");
            while_space_remains(&disk, copy(&frozen, new.data())).await?;
        }
        let storage: Vec<Replacement> =
            copies.into_iter().map(|it| it.into_storage()).chain(storage).collect();
        for (part, new) in live.iter().chain(&others).zip(storage) {
            let labels = [(SNAPSHOT_LABEL, application), (SNAPSHOT_SOURCE_LABEL, &part.source)].into_iter();
            let labels = labels.chain((part.method == Method::File).then_some((FILE_LABEL, "true")));
            let mut all =
                store.get(&part.source).map(|volume| copied_labels(volume.labels)).unwrap_or_default();
            all.extend(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
            new.keep_as(&snapshot_name(&part.source, id), all).await?;
        }
        let own = Filters::from([("label".to_owned(), vec![format!("{SNAPSHOT_LABEL}={application}")])]);
        let is_old = |name: &str| snapshot_id(name).is_some_and(|id| expired.iter().any(|it| it == id));
        for old in store.list(&own)?.iter().filter(|it| is_old(&it.name)) {
            // A user may have mounted it to look inside. It then expires later.
            drop(store.remove(&old.name, false).await);
        }
        Ok(())
    }

    pub(super) async fn stage_snapshot(
        &self,
        application: &str,
        id: &str,
        is_set_aside: bool,
        restore: &str,
    ) -> Result<()> {
        let (data, store) = (self.data().await?, &self.engine.volumes);
        let is_own = |container: &ContainerView| is_part_of(container, Some(application));
        self.check_writers(&data, is_own)?;
        self.check_unmounted(&data, is_own)?;
        for mount in &data {
            let source = source_of(mount);
            let name = if is_set_aside { aside_name(source, id) } else { snapshot_name(source, id) };
            let volume = (!is_set_aside || !is_bind(mount)).then(|| store.get(&name)).transpose()?;
            let from = match &volume {
                Some(volume) if volume.labels.contains_key(FILE_LABEL) => volume.mountpoint.join(FILE_LABEL),
                Some(volume) => {
                    std::fs::canonicalize(&volume.mountpoint).map_err(path_error("read", &name))?
                }
                None => HostPath::resolve(source).map_err(path_error("read", source))?.aside(id),
            };
            if volume.is_none() && !from.exists() {
                return Err(StepError::AsideRemoved(from.display().to_string()));
            }
            let fill = async |to: &Path| {
                copy(&from, to).await?;
                // Otherwise the copy may lack files that were deleted meanwhile.
                Ok(volume.iter().try_for_each(|volume| store.get(&volume.name).map(drop))?)
            };
            self.stage_with(mount, restore, fill).await?;
        }
        Ok(())
    }

    /// Stages a copy of the data that `mount` has now, so that a swap changes nothing.
    pub(super) async fn stage_current(&self, mount: &MountPoint, restore: &str) -> Result<()> {
        let from = if is_bind(mount) {
            // Only the start of a container creates it.
            drop(std::fs::create_dir_all(&mount.source));
            PathBuf::from(&mount.source)
        } else {
            self.engine.volumes.get(&mount.name)?.mountpoint
        };
        let from = std::fs::canonicalize(from).map_err(path_error("read", source_of(mount)))?;
        self.stage_with(mount, restore, async |to: &Path| copy(&from, to).await).await
    }

    /// Stages what `fill` copies to a path.
    async fn stage_with(
        &self,
        mount: &MountPoint,
        restore: &str,
        fill: impl AsyncFnOnce(&Path) -> Result<()>,
    ) -> Result<()> {
        let (source, store) = (source_of(mount), &self.engine.volumes);
        if is_bind(mount) {
            let fill = async |dir: &Path| {
                std::fs::create_dir(dir.join("copy")).map_err(path_error("restore", source))?;
                fill(&dir.join("copy/data")).await
            };
            return stage_path(source, restore, "copy", fill).await;
        }
        let new = store.begin_replacement(source, Path::new("_data")).await?;
        while_space_remains(&store.temp_file()?, fill(new.data())).await?;
        Ok(new.stage(restore).await?)
    }
}
