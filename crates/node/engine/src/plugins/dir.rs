//! On-disk layout of managed plugins.

use crate::context::{Context, random_id};
use crate::dirs::{make_private, names};
use crate::error::{Error, Result, io};
use gantry_images::PluginPackage;
use gantry_plugin::Managed;
use gantry_plugin::config::Installed;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const RECORD_FILE: &str = "plugin.json";
/// Name prefix of package directories.
const PACKAGE_PREFIX: &str = "package-";

/// A plugin's persistent record. The settings may contain secrets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub plugin: Installed,
    /// Name of the current package directory.
    pub package: String,
}

/// The directories of one plugin.
#[derive(Clone)]
pub(super) struct PluginDirs {
    pub context: Arc<Context>,
    id: String,
}

/// A package that is not yet installed. Deleted on drop.
pub(super) struct StagedPackage {
    context: Arc<Context>,
    pub name: String,
    pub package: PluginPackage,
}

fn root(context: &Context) -> PathBuf {
    context.config.data_dir.join("plugins")
}

fn discard(context: &Context, path: &Path) {
    if let Err(error) = context.discard(path) {
        tracing::warn!(
            error = error.full_message(),
            "failed to remove plugin files; will retry the next time the daemon starts"
        );
    }
}

impl StagedPackage {
    pub fn new(context: &Arc<Context>) -> Result<Self> {
        let name = format!("{PACKAGE_PREFIX}{}", &random_id()?[..16]);
        let package = PluginPackage(root(context).join(&name));
        make_private(&package.0)?;
        Ok(Self { context: Arc::clone(context), name, package })
    }
}

impl Drop for StagedPackage {
    fn drop(&mut self) {
        discard(&self.context, &self.package.0);
    }
}

impl PluginDirs {
    pub fn new(context: &Arc<Context>, id: &str) -> Self {
        Self { context: Arc::clone(context), id: id.to_owned() }
    }

    /// Returns all plugin directories with their records. The record is `None` after an interrupted install
    /// or removal.
    pub fn all(context: &Arc<Context>) -> Result<Vec<(Self, Option<Record>)>> {
        let mut all = Vec::new();
        for name in if root(context).exists() { names(&root(context))? } else { Vec::new() } {
            let dir = Self::new(context, &name);
            match dir.read() {
                Ok(record) => all.push((dir, record)),
                Err(error) => {
                    tracing::error!(
                        error = error.full_message(),
                        "skipping unreadable plugin; its files are kept"
                    )
                }
            }
        }
        Ok(all)
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    fn path(&self) -> PathBuf {
        root(&self.context).join(&self.id)
    }

    /// Returns the plugin's run directory, which does not survive a reboot. The name is truncated to keep
    /// socket paths short.
    pub fn run(&self) -> PathBuf {
        self.context.config.run_dir.join("p").join(&self.id[..self.id.floor_char_boundary(24)])
    }

    /// Returns the host directory mounted at `/run/docker` in the plugin.
    pub fn shared(&self) -> PathBuf {
        self.run().join("docker")
    }

    /// Returns the host side of the plugin's propagated mount.
    pub fn propagated(&self) -> PathBuf {
        self.path().join("propagated-mount")
    }

    /// Returns the path of the plugin's json-file log.
    pub fn log(&self) -> PathBuf {
        self.path().join("log")
    }

    pub fn package(&self, record: &Record) -> PluginPackage {
        PluginPackage(self.path().join(&record.package))
    }

    /// Returns the information needed to call the plugin. `pid` is the PID of the plugin's init process, if
    /// the plugin is enabled.
    pub fn managed(&self, record: &Record, pid: Option<i32>) -> Managed {
        let Installed { name, config, .. } = &record.plugin;
        let inside = Some(&config.propagated_mount).filter(|path| !path.is_empty());
        Managed {
            name: name.clone(),
            kinds: config.kinds(),
            shared: self.shared(),
            socket: config.interface.socket.clone(),
            user: config.user.uid,
            rootfs: self.package(record).rootfs(),
            propagated: inside.map(|inside| (inside.into(), self.propagated())),
            pid,
        }
    }

    fn read(&self) -> Result<Option<Record>> {
        let path = self.path().join(RECORD_FILE);
        let text = match fs::read(&path) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            other => other.map_err(io("read", &path))?,
        };
        let operation = format!("read {}", path.display());
        serde_json::from_slice(&text).map(Some).map_err(|source| Error::Document { operation, source })
    }

    /// Atomically and durably replaces the record. Blocking.
    pub fn write(&self, record: &Record) -> Result<()> {
        let path = self.path().join(RECORD_FILE);
        let write = || {
            gantry_linux::file::replace_durably(&path, &serde_json::to_vec(record)?)?;
            path.ancestors().skip(2).take(2).try_for_each(|dir| File::open(dir)?.sync_all())
        };
        write().map_err(io("write", &path))
    }

    /// Deletes the plugin's record. From then on, the plugin counts as removed even if its files remain.
    pub fn forget(&self) -> Result<()> {
        let path = self.path().join(RECORD_FILE);
        fs::remove_file(&path).map_err(io("remove", &path))
    }

    /// Moves a staged package into the plugin directory.
    pub fn take(&self, draft: StagedPackage) -> Result<()> {
        make_private(&self.path())?;
        fs::rename(&draft.package.0, self.path().join(&draft.name))
            .map_err(io("install package", &draft.package.0))
    }

    /// Removes packages that the record does not reference.
    pub fn tidy(&self, record: &Record) {
        let all = names(&self.path()).unwrap_or_default();
        for name in all.iter().filter(|name| name.starts_with(PACKAGE_PREFIX) && **name != record.package) {
            discard(&self.context, &self.path().join(name));
        }
    }

    /// Removes all of the plugin's files without descending into mount points.
    pub fn discard(&self) {
        discard(&self.context, &self.path());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_this_release_is_read() {
        let record: Record = serde_json::from_str(include_str!("../../tests/records/plugin.json")).unwrap();
        assert_eq!(record.plugin.name, "example/vols:latest");
        assert_eq!(record.plugin.config.kinds(), [gantry_plugin::Kind::Volume]);
    }
}
