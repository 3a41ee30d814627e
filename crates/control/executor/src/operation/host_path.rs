//! Replaces the source of a bind mount, which is a directory or a file.
//!
//! The new data is prepared beside the path, so that two renames swap it in. Which of the names exist says
//! how far a restore has come, so each step can be repeated after a crash.

use gantry_model::task_volume::SET_ASIDE_INFIX;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Separates the path from the rest in the names of data that has yet to be swapped in.
const TEMP_INFIX: &str = ".gantry-tmp-";
/// As in Linux.
const MAX_LINKS: usize = 40;

/// A path on the node, with its symbolic links resolved as they are for a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HostPath {
    parent: PathBuf,
    name: PathBuf,
}

/// A directory for new data beside a path. It is deleted when it is dropped.
pub(super) struct Scratch(PathBuf);

impl Scratch {
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let dir = std::mem::take(&mut self.0);
        drop(gantry_task::spawn_blocking(move || remove(&dir)));
    }
}

fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

impl HostPath {
    /// Resolves a path that need not exist.
    pub fn resolve(source: &str) -> io::Result<Self> {
        let mut path = fs::canonicalize(source).unwrap_or_else(|_| source.into());
        // A link dangles between the two renames of a swap.
        for _ in 0..MAX_LINKS {
            let Ok(target) = fs::read_link(&path) else { break };
            path.pop();
            path.push(target);
        }
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(ErrorKind::InvalidInput)?;
        Ok(Self { parent: fs::canonicalize(parent).unwrap_or_else(|_| parent.into()), name: name.into() })
    }

    pub fn parent(&self) -> &Path {
        &self.parent
    }

    pub fn name(&self) -> &Path {
        &self.name
    }

    pub fn path(&self) -> PathBuf {
        self.parent.join(&self.name)
    }

    fn sibling(&self, infix: &str, restore: &str) -> PathBuf {
        let mut path = self.path().into_os_string();
        path.push(format!("{infix}{restore}"));
        path.into()
    }

    fn staged(&self, restore: &str) -> PathBuf {
        self.sibling(TEMP_INFIX, restore)
    }

    /// Returns where [`Self::swap`] keeps the previous data.
    pub fn aside(&self, restore: &str) -> PathBuf {
        self.sibling(SET_ASIDE_INFIX, restore)
    }

    /// Returns whether the path is missing or an empty directory, which a container creates in its place.
    pub fn is_vacant(&self) -> bool {
        !exists(&self.path()) || fs::read_dir(self.path()).is_ok_and(|mut entries| entries.next().is_none())
    }

    /// Creates a directory for the new data, and deletes what earlier restores have left behind.
    pub fn begin(&self, restore: &str) -> io::Result<Scratch> {
        use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
        let found = statx(CWD, self.path(), AtFlags::NO_AUTOMOUNT, StatxFlags::TYPE);
        if found.is_ok_and(|it| it.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)) {
            return Err(io::Error::other("it is a mount point. Bind-mount a directory below it instead"));
        }
        fs::create_dir_all(&self.parent)?;
        let prefix = self.sibling(TEMP_INFIX, "");
        let prefix = prefix.as_os_str().as_encoded_bytes();
        for entry in fs::read_dir(&self.parent)?.flatten() {
            if entry.path().as_os_str().as_encoded_bytes().starts_with(prefix) {
                // A dropped `Scratch` may be deleting it too.
                drop(remove(&entry.path()));
            }
        }
        let mut random = [0; 4];
        getrandom::fill(&mut random).map_err(io::Error::other)?;
        let dir = self.sibling(TEMP_INFIX, &format!("{restore}-{:x}", u32::from_ne_bytes(random)));
        fs::DirBuilder::new().mode(0o700).create(&dir).map(|()| Scratch(dir))
    }

    /// Syncs the only entry of `dir`, which is inside a [`Scratch`], and keeps it for [`Self::swap`].
    pub fn stage(&self, dir: &Path, restore: &str) -> io::Result<()> {
        // Whoever wrote the backup could have stored a symbolic link to other files of the host.
        let is_dir = dir.symlink_metadata()?.is_dir();
        let entry = fs::read_dir(dir)?.next().ok_or(ErrorKind::NotFound)??;
        if !is_dir || !entry.file_type().is_ok_and(|it| it.is_dir() || it.is_file()) {
            return Err(io::Error::other("the backup has neither a directory nor a file for it"));
        }
        rustix::fs::syncfs(fs::File::open(dir)?)?;
        remove(&self.staged(restore))?;
        self.rename(&entry.path(), &self.staged(restore))
    }

    /// Gives the path the staged data, and sets its previous data aside.
    pub fn swap(&self, restore: &str) -> io::Result<()> {
        let (own, staged, aside) = (self.path(), self.staged(restore), self.aside(restore));
        match (exists(&staged), exists(&aside)) {
            (false, true) => return Ok(()),
            (false, false) => return Err(io::Error::other("its download is gone")),
            (true, false) if exists(&own) => self.rename(&own, &aside)?,
            (true, false) => fs::create_dir(&aside)?,
            // After a crash between the renames, a new container may have created the path.
            (true, true) => drop(fs::remove_dir(&own)),
        }
        self.rename(&staged, &own)
    }

    /// Undoes [`Self::swap`], and keeps it from taking effect later. The restored data is set aside, because
    /// a container may have written to it.
    pub fn revert(&self, restore: &str) -> io::Result<()> {
        let (own, aside) = (self.path(), self.aside(restore));
        remove(&self.staged(restore))?;
        if !exists(&aside) {
            return Ok(());
        }
        if fs::remove_dir(&own).is_err() && exists(&own) {
            self.rename(&own, &self.aside(&format!("{restore}-undone")))?;
        }
        self.rename(&aside, &own)
    }

    /// Deletes the staged data, and the previous data if it is an empty directory.
    pub fn discard(&self, restore: &str) -> io::Result<()> {
        drop(fs::remove_dir(self.aside(restore)));
        remove(&self.staged(restore))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        use rustix::fs::{CWD, RenameFlags, renameat_with};
        match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
            // NFS lacks the flag.
            Err(rustix::io::Errno::INVAL) if !exists(to) => fs::rename(from, to)?,
            other => other?,
        }
        fs::File::open(&self.parent)?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a link to a directory with the file `row`, and stages another version of that directory.
    fn staged(dir: &Path) -> String {
        fs::create_dir_all(dir.join("disk/data")).unwrap();
        fs::write(dir.join("disk/data/row"), "old").unwrap();
        std::os::unix::fs::symlink("disk/data", dir.join("link")).unwrap();
        let source = dir.join("link").display().to_string();
        let path = HostPath::resolve(&source).unwrap();
        let scratch = path.begin("1").unwrap();
        fs::create_dir(scratch.path().join("other-name")).unwrap();
        fs::write(scratch.path().join("other-name/row"), "new").unwrap();
        path.stage(scratch.path(), "1").unwrap();
        source
    }

    #[tokio::test]
    async fn a_swap_that_was_interrupted_at_any_point_can_be_finished_or_reverted() {
        for (renames, has_container, reverts) in (0..12).map(|case| (case % 3, case / 3 % 2 == 1, case >= 6))
        {
            let dir = tempfile::tempdir().unwrap();
            let source = staged(dir.path());
            let path = HostPath::resolve(&source).unwrap();
            let steps = [(path.path(), path.aside("1")), (path.staged("1"), path.path())];
            steps.iter().take(renames).for_each(|(from, to)| fs::rename(from, to).unwrap());
            if has_container {
                fs::create_dir_all(path.path()).unwrap();
            }
            for _ in 0..2 {
                let path = HostPath::resolve(&source).unwrap();
                if reverts { path.revert("1") } else { path.swap("1") }.unwrap();
                let found = fs::read_to_string(format!("{source}/row")).unwrap();
                assert_eq!(found, if reverts { "old" } else { "new" }, "{renames} {has_container}");
            }
            assert_eq!(path.swap("1").is_ok(), !reverts);
        }
    }

    #[tokio::test]
    async fn a_link_in_a_backup_is_not_restored_as_the_path() {
        let dir = tempfile::tempdir().unwrap();
        let path = HostPath::resolve(&dir.path().join("data").display().to_string()).unwrap();
        let scratch = path.begin("1").unwrap();
        std::os::unix::fs::symlink(dir.path(), scratch.path().join("data")).unwrap();
        assert!(path.stage(scratch.path(), "1").is_err());
        assert!(path.stage(&scratch.path().join("data"), "1").is_err());
    }
}
