//! Applies `linux.maskedPaths` and `linux.readonlyPaths`.

use std::{
    os::fd::{AsFd, OwnedFd},
    path::Path,
};

use gantry_linux::{
    mount::{Attributes, Depth, DetachedMount, Parameter, attr},
    root::{Links, RootError},
};
use rustix::fs::FileType;

use super::rootfs::Rootfs;
use crate::{
    error::{Context, Result},
    null,
};

impl Rootfs {
    /// Masks files with /dev/null and directories with an empty read-only tmpfs.
    pub fn mask(&self, paths: &[String]) -> Result<()> {
        let mut empty: Option<OwnedFd> = None;
        for path in paths {
            let words = || format!("mask {path}");
            let Some(place) = self.existing(path).context(words)? else { continue };
            let mode = rustix::fs::fstat(&place).context(words)?.st_mode;
            let tree = if !FileType::from_raw_mode(mode).is_dir() {
                null::cloned(&self.null)?
            } else if let Some(empty) = &empty {
                // All masked directories share one empty tmpfs.
                DetachedMount::bind_fd(empty.as_fd(), Depth::This, Path::new("an empty directory"))
                    .context(words)?
            } else {
                let parameters = [Parameter::Value("size", "0"), Parameter::Value("nr_inodes", "1")];
                DetachedMount::new("tmpfs", Some("tmpfs"), &parameters, attr::RDONLY).context(words)?
            };
            let dir = FileType::from_raw_mode(mode).is_dir();
            let attached = tree.attach(place.as_fd()).context(words)?;
            if dir && empty.is_none() {
                empty = Some(attached);
            }
        }
        Ok(())
    }

    /// Makes paths recursively read-only.
    pub fn make_read_only(&self, paths: &[String]) -> Result<()> {
        for path in paths {
            let words = || format!("make {path} read-only");
            let Some(place) = self.existing(path).context(words)? else { continue };
            let tree =
                DetachedMount::bind_fd(place.as_fd(), Depth::Recursive, Path::new(path)).context(words)?;
            tree.set(Depth::Recursive, Attributes::read_only()).context(words)?;
            tree.attach(place.as_fd()).context(words)?;
        }
        Ok(())
    }

    fn existing(&self, path: &str) -> std::result::Result<Option<OwnedFd>, RootError> {
        match self.root.open_path(path, Links::Follow) {
            Ok(place) => Ok(Some(place)),
            // Not every kernel provides every path.
            Err(error)
                if matches!(
                    error.kind(),
                    std::io::ErrorKind::NotFound
                        | std::io::ErrorKind::NotADirectory
                        | std::io::ErrorKind::PermissionDenied
                ) =>
            {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}
