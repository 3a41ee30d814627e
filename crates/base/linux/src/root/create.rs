//! Creation of files and directories at paths that may contain dangling symlinks.

use std::{
    io,
    os::fd::OwnedFd,
    path::{Component, Path, PathBuf},
};

use rustix::{fs::FileType, io::Errno};

use super::{Links, Result, Root};

/// The type of file to create if a path does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CreateAs {
    /// A directory.
    Dir,
    /// An empty file.
    File,
}

/// Maximum number of symlinks to follow before failing with `ELOOP` (`MAXSYMLINKS`, path_resolution(7)).
const MAX_SYMLINKS: usize = 40;

impl Root {
    /// Opens `path` with `O_PATH`, creating it and its parent directories if necessary.
    ///
    /// If the path contains a dangling symlink, the symlink's target is created inside the root. For example,
    /// `/etc/resolv.conf` is a dangling symlink in many images. Plain open(2) and mkdir(2) would fail on such
    /// paths.
    ///
    /// # Errors
    ///
    /// Fails if a parent is not a directory, a component cannot be created, or there are too many symlinks.
    pub fn open_or_create(&self, path: impl AsRef<Path>, missing: CreateAs) -> Result<OwnedFd> {
        let mut path = path.as_ref().to_owned();
        for _ in 0..=MAX_SYMLINKS {
            match self.open_path(&path, Links::Follow) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                other => return other,
            }
            if let Some(led) = self.create_or_follow(&path, missing)? {
                path = led;
            }
        }
        Err(self.refused("open", &path, Errno::LOOP))
    }

    /// Creates the missing components of `path`. If a component is a dangling symlink, stops there and
    /// returns `path` with the symlink replaced by its target.
    fn create_or_follow(&self, path: &Path, missing: CreateAs) -> Result<Option<PathBuf>> {
        let parts: Vec<Component<'_>> =
            path.components().filter(|part| *part != Component::RootDir).collect();
        let mut walked = PathBuf::from("/");
        for (at, part) in parts.iter().enumerate() {
            let above = walked.clone();
            walked.push(part);
            let rest: PathBuf = parts[at + 1..].iter().collect();
            match self.stat(&walked, Links::Keep) {
                Ok(stat) if FileType::from_raw_mode(stat.st_mode) == FileType::Symlink => {
                    match self.open_path(&walked, Links::Follow) {
                        Err(error) if error.kind() == io::ErrorKind::NotFound => {
                            // `join` discards the parent if the target is absolute.
                            let led = above.join(self.readlink(&walked)?);
                            let last = at + 1 == parts.len();
                            // Joining an empty `rest` would append a slash, which would require a directory.
                            return Ok(Some(if last { led } else { led.join(rest) }));
                        }
                        other => drop(other?),
                    }
                }
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    self.create_missing(&walked, if at + 1 < parts.len() { CreateAs::Dir } else { missing })?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    fn create_missing(&self, path: &Path, missing: CreateAs) -> Result<()> {
        let made = match missing {
            CreateAs::Dir => self.mkdir(path, 0o755),
            CreateAs::File => self.create_new(path, 0o644).map(drop),
        };
        match made {
            // Another process created the entry concurrently.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_to_nothing_are_made_true_inside_the_root_only() {
        let scratch = tempfile::tempdir().unwrap();
        let inside = scratch.path().join("inside");
        std::fs::create_dir_all(inside.join("etc")).unwrap();
        let link = |target: &str, name: &str| std::os::unix::fs::symlink(target, inside.join(name)).unwrap();
        link("../run/systemd/resolve/stub", "etc/resolv.conf");
        link("/../../../outside/deep", "dev");
        link("one", "etc/two");
        link("two", "etc/three");
        link("loop", "etc/loop");
        let root = Root::open(&inside).unwrap();
        for (path, missing, made) in [
            ("/etc/resolv.conf", CreateAs::File, "run/systemd/resolve/stub"),
            ("/dev", CreateAs::Dir, "outside/deep"),
            ("/dev/pts/ptmx", CreateAs::File, "outside/deep/pts/ptmx"),
            ("etc/three/x", CreateAs::Dir, "etc/one/x"),
            ("/new/../new/a", CreateAs::File, "new/a"),
        ] {
            root.open_or_create(path, missing).unwrap();
            let made = inside.join(made);
            assert_eq!(made.metadata().unwrap().is_file(), missing == CreateAs::File, "{path}");
        }
        assert!(!scratch.path().join("outside").exists());
        let looped = root.open_or_create("/etc/loop", CreateAs::File).unwrap_err();
        assert_eq!(looped.raw_os_error(), Some(libc::ELOOP));
    }
}
