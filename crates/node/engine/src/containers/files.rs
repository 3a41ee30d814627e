//! Injects secrets and configs into containers. The files are kept on a tmpfs, so their content is never
//! written to a layer, a log or a disk.

use super::Containers;
use crate::dirs::{is_mount_point, remove_small};
use crate::error::{Result, io, parameter};
use crate::request::InjectedFile;
use gantry_linux::file_system::FileSystem;
use gantry_model::id::ContainerId;
use gantry_model::secret::ENVIRONMENT_DIR;
use parking_lot::Mutex;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Prevents the tmpfs from being mounted or unmounted while files are written or removed.
static FILES_LOCK: Mutex<()> = Mutex::new(());
/// The unit in which tmpfs allocates memory on most machines.
const PAGE_SIZE: u64 = 4096;

impl Containers {
    fn files_dir(&self, id: &ContainerId) -> PathBuf {
        self.context.config.run_dir.join("f").join(&id.as_str()[..32])
    }

    /// Mounts a tmpfs for injected files if the run directory is unsuitable for them. A disk-backed run
    /// directory is unsuitable because secrets must never reach a disk. A run directory mounted `noexec`,
    /// such as Debian's /run, is unsuitable because configs and build steps may contain executable scripts.
    fn keep_files_in_memory(&self) -> Result<()> {
        use rustix::mount::{MountFlags, mount};
        let dir = self.context.config.run_dir.join("f");
        let kind = FileSystem::from_path(&dir).map_err(io("stat", &dir))?;
        let flags = rustix::fs::statvfs(&dir).map_err(|error| io("stat", &dir)(error.into()))?.f_flag;
        let in_use = || std::fs::read_dir(&dir).is_ok_and(|mut entries| entries.next().is_some());
        if kind == FileSystem::Tmpfs && (!flags.contains(rustix::fs::StatVfsMountFlags::NOEXEC) || in_use()) {
            return Ok(());
        }
        let flags = MountFlags::NOSUID | MountFlags::NODEV;
        mount("gantry-files", &dir, "tmpfs", flags, Some(c"mode=0700"))
            .map_err(|error| io("mount tmpfs on", &dir)(error.into()))
    }

    /// Removes a container's injected files and unmounts the tmpfs once it is empty.
    pub(crate) fn remove_files(&self, id: &ContainerId) -> Result<()> {
        self.remove_files_dir(&self.files_dir(id))
    }

    pub(super) fn remove_files_dir(&self, dir: &Path) -> Result<()> {
        let parent = self.context.config.run_dir.join("f");
        if !dir.exists() {
            return Ok(());
        }
        let _alone = FILES_LOCK.lock();
        remove_small(dir)?;
        let empty = std::fs::read_dir(&parent).is_ok_and(|mut entries| entries.next().is_none());
        if empty && is_mount_point(&parent) {
            // If the tmpfs is busy again, the next removal retries.
            let _ = rustix::mount::unmount(&parent, rustix::mount::UnmountFlags::empty());
        }
        Ok(())
    }

    /// Checks that `files` fit into the limit of their team, and records their size in `dir`. The record is
    /// the length of a sparse file named after the team, so it lasts exactly as long as the files do.
    fn charge_files(&self, dir: &Path, team: &str, files: &[InjectedFile]) -> Result<()> {
        let (parent, name) = (self.context.config.run_dir.join("f"), format!("team={team}"));
        let pages = files.iter().map(|file| (file.data.len() as u64).div_ceil(PAGE_SIZE).max(1));
        let size = pages.sum::<u64>() * PAGE_SIZE;
        if let Some(most) = self.context.teams.0.get().and_then(|teams| teams.file_limit(team)) {
            let others = std::fs::read_dir(&parent).map_err(io("read directory", &parent))?.flatten();
            let used: u64 = others.filter_map(|it| Some(it.path().join(&name).metadata().ok()?.len())).sum();
            if used + size > most {
                return Err(parameter(format!(
                    "team {team} would have {} bytes of secrets and configs in its containers on this node, but its limit \
                     is {most}. An administrator can raise it: gantry team update {team} --limit secret-bytes=NUMBER",
                    used + size
                )));
            }
        }
        let path = dir.join(name);
        std::fs::File::create_new(&path).and_then(|file| file.set_len(size)).map_err(io("create", &path))
    }

    /// Writes injected files to the container's tmpfs directory. They are bind-mounted when the container
    /// starts.
    pub(super) fn write_files(
        &self,
        id: &ContainerId,
        team: &str,
        files: Vec<InjectedFile>,
    ) -> Result<Vec<(String, PathBuf)>> {
        if files.is_empty() {
            return Ok(Vec::new());
        }
        let dir = self.files_dir(id);
        let _alone = FILES_LOCK.lock();
        self.keep_files_in_memory()?;
        std::fs::DirBuilder::new().mode(0o700).create(&dir).map_err(io("create directory", &dir))?;
        self.charge_files(&dir, team, &files)?;
        let mut written = Vec::new();
        for (number, file) in files.into_iter().enumerate() {
            if !file.path.starts_with('/') {
                return Err(parameter(format!(
                    "invalid file target {:?}: the path must be absolute",
                    file.path
                )));
            }
            let path = dir.join(number.to_string());
            if let Some(place) = file.path.strip_suffix("/.") {
                write_dir(&path, &file)?;
                written.push((place.to_owned(), path));
                continue;
            }
            let mut options = std::fs::File::options();
            let mut out =
                options.write(true).create_new(true).mode(0o600).open(&path).map_err(io("create", &path))?;
            std::io::Write::write_all(&mut out, &file.data).map_err(io("write", &path))?;
            std::os::unix::fs::fchown(&out, Some(file.uid), Some(file.gid))
                .map_err(io("set owner of", &path))?;
            let mode = std::os::unix::fs::PermissionsExt::from_mode(file.mode & 0o7777);
            out.set_permissions(mode).map_err(io("set mode of", &path))?;
            written.push((file.path, path));
        }
        Ok(written)
    }

    /// Gives those of `files` that a container has their new content. Later execs also get it in their
    /// environment.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, or a file cannot be written.
    pub fn rewrite_files(&self, id: &ContainerId, files: &[InjectedFile]) -> Result<()> {
        let present = self.index.find(id.as_str())?.record().files.clone();
        for (target, path) in &present {
            let Some(file) = files.iter().find(|it| it.path == *target) else { continue };
            // A bind mount follows the inode, and a reader must not find the file empty.
            let rewrite = |out: std::fs::File| {
                std::os::unix::fs::FileExt::write_all_at(&out, &file.data, 0)?;
                out.set_len(file.data.len() as u64)
            };
            std::fs::File::options().write(true).open(path).and_then(rewrite).map_err(io("write", path))?;
        }
        Ok(())
    }
}

impl crate::record::Record {
    /// Reads the injected files that are also environment variables, and returns them as `KEY=VALUE`.
    pub(crate) fn secret_variables(&self) -> Result<Vec<String>> {
        let named = self
            .files
            .iter()
            .filter_map(|(target, path)| Some((target.strip_prefix(ENVIRONMENT_DIR)?, path)));
        let variable = |(name, path): (&str, &PathBuf)| {
            let value = std::fs::read(path).map_err(io("read", path))?;
            match str::from_utf8(&value)
                .ok()
                .filter(|value| !value.contains('\0') && !name.contains(['=', '/']))
            {
                Some(value) => Ok(format!("{name}={}", value.strip_suffix('\n').unwrap_or(value))),
                None => Err(parameter(format!(
                    "cannot use {ENVIRONMENT_DIR}{name} as an environment variable: the name must not contain = or \
                     /, and the content must be text"
                ))),
            }
        };
        named.map(variable).collect()
    }
}

fn write_dir(path: &Path, wanted: &InjectedFile) -> Result<()> {
    std::fs::create_dir(path).map_err(io("create directory", path))?;
    std::os::unix::fs::chown(path, Some(wanted.uid), Some(wanted.gid)).map_err(io("set owner of", path))?;
    let mode = std::os::unix::fs::PermissionsExt::from_mode(wanted.mode & 0o7777);
    std::fs::set_permissions(path, mode).map_err(io("set mode of", path))
}
