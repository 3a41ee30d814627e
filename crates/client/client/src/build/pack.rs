//! Archives the build context, honoring `.dockerignore`, for daemons that cannot read the directory directly.

use crate::error::{Error, Result};
use gantry_dockerfile::ignore::{DirMatch, Patterns};
use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use tar::{Builder, EntryType, Header};

/// Writes a directory as a tar archive with every entry owned by root.
pub fn pack(dir: Option<&Path>, ignored: &Patterns, to: &mut dyn Write) -> Result<()> {
    let root = dir.unwrap_or(Path::new(""));
    let mut packer = Packer { root, ignored, archive: Builder::new(to), links: HashMap::new() };
    if dir.is_some() {
        packer.dir("", &DirMatch::default())?;
    }
    packer.archive.finish().map_err(Error::io("send the build context"))
}

struct Packer<'a> {
    root: &'a Path,
    ignored: &'a Patterns,
    archive: Builder<&'a mut dyn Write>,
    /// First archived path of each hard-linked file, keyed by device and inode.
    links: HashMap<(u64, u64), String>,
}

impl Packer<'_> {
    /// Adds a directory's contents to the archive. `inside` is the directory's path relative to the build
    /// context, with a trailing slash.
    fn dir(&mut self, inside: &str, patterns: &DirMatch) -> Result<()> {
        let path = self.root.join(inside);
        let failed = || Error::io(format!("list {}", path.display()));
        let entries = std::fs::read_dir(&path).map_err(failed())?;
        let mut names = entries
            .map(|entry| entry.map(|e| e.file_name()))
            .collect::<io::Result<Vec<_>>>()
            .map_err(failed())?;
        names.sort();
        for name in names {
            let Some(name) = name.to_str() else {
                let shown = path.join(&name);
                return Err(Error::invalid(format!(
                    "cannot send {}: the file name is not valid UTF-8",
                    shown.display()
                )));
            };
            self.entry(&format!("{inside}{name}"), patterns)?;
        }
        Ok(())
    }

    fn entry(&mut self, name: &str, above: &DirMatch) -> Result<()> {
        let path = self.root.join(name);
        let operation = || format!("send {}", path.display());
        let metadata = path.symlink_metadata().map_err(Error::io(operation()))?;
        let ignored = self.ignored;
        if !metadata.is_dir() {
            if !ignored.matches_in(above, name) {
                self.file(name, &path, &metadata).map_err(Error::io(operation()))?;
            }
            return Ok(());
        }
        let patterns = ignored.dir(above, name);
        let inside = format!("{name}/");
        if ignored.covers(&patterns, name) {
            return Ok(());
        }
        if !patterns.is_matched {
            let mut header = header_of(&metadata, EntryType::Directory);
            self.archive.append_data(&mut header, &inside, io::empty()).map_err(Error::io(operation()))?;
        }
        self.dir(&inside, &patterns)
    }

    fn file(&mut self, name: &str, path: &Path, metadata: &Metadata) -> io::Result<()> {
        let kind = metadata.file_type();
        if kind.is_symlink() {
            let target = std::fs::read_link(path)?;
            return self.archive.append_link(&mut header_of(metadata, EntryType::Symlink), name, target);
        }
        if kind.is_fifo() {
            return self.archive.append_data(&mut header_of(metadata, EntryType::Fifo), name, io::empty());
        }
        if !kind.is_file() {
            // Skip sockets and device nodes, which do not belong in an image.
            return Ok(());
        }
        if metadata.nlink() > 1 {
            let key = (metadata.dev(), metadata.ino());
            if let Some(first) = self.links.get(&key) {
                return self.archive.append_link(
                    &mut header_of(metadata, EntryType::Link),
                    name,
                    PathBuf::from(first),
                );
            }
            self.links.insert(key, name.to_owned());
        }
        let file = File::open(path)?;
        // The content must match the size in the header even if the file changes concurrently.
        let size = file.metadata()?.len();
        let mut header = header_of(metadata, EntryType::Regular);
        header.set_size(size);
        let mut content = file.take(size);
        self.archive.append_data(&mut header, name, &mut content)?;
        if content.limit() > 0 {
            return Err(io::Error::other("the file was truncated while being read"));
        }
        Ok(())
    }
}

fn header_of(metadata: &Metadata, kind: EntryType) -> Header {
    let mut header = header(metadata.mode() & 0o7777, kind);
    header.set_mtime(u64::try_from(metadata.mtime()).unwrap_or(0));
    header
}

fn header(mode: u32, kind: EntryType) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(0);
    header
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Archives `dir` and returns the entry names, with small files' contents and link targets.
    fn packed(dir: &Path, ignored: &Patterns) -> Vec<String> {
        let mut bytes = Vec::new();
        pack(Some(dir), ignored, &mut bytes).unwrap();
        let mut archive = tar::Archive::new(bytes.as_slice());
        let name = |entry: io::Result<tar::Entry<'_, &[u8]>>| {
            let mut entry = entry.unwrap();
            assert_eq!(entry.header().uid().unwrap(), 0);
            let path = entry.path().unwrap().display().to_string();
            let mut text = String::new();
            entry.read_to_string(&mut text).unwrap();
            let target = entry.link_name().unwrap().map(|target| format!(" -> {}", target.display()));
            format!(
                "{path}{}{}",
                target.unwrap_or_default(),
                if text.is_empty() { text } else { format!(" {text}") }
            )
        };
        archive.entries().unwrap().map(name).collect()
    }

    #[test]
    fn ignored_files_are_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        for (name, text) in
            [("a/keep", "1"), ("a/lost", "2"), ("b/c/Dockerfile", "3"), ("b/d", "4"), ("e", "5")]
        {
            std::fs::create_dir_all(at(name).parent().unwrap()).unwrap();
            std::fs::write(at(name), text).unwrap();
        }
        std::fs::hard_link(at("e"), at("f")).unwrap();
        std::os::unix::fs::symlink("/e", at("g")).unwrap();
        let ignored = Patterns::read(b"a\n!a/keep\nb\n*.log").unwrap();
        std::fs::write(at(".dockerignore"), "other").unwrap();
        std::fs::write(at("x.log"), "log").unwrap();
        assert_eq!(
            packed(dir.path(), &ignored),
            [".dockerignore other", "a/keep 1", "e 5", "f -> e", "g -> /e"]
        );
        let all = packed(dir.path(), &Patterns::default());
        assert_eq!(all[..3], [".dockerignore other", "a/", "a/keep 1"]);
    }

    #[test]
    fn long_names_survive() {
        let dir = tempfile::tempdir().unwrap();
        let name = "n".repeat(200);
        std::fs::create_dir(dir.path().join(&name)).unwrap();
        std::fs::write(dir.path().join(&name).join(&name), "x").unwrap();
        let names = packed(dir.path(), &Patterns::default());
        assert_eq!(names, [format!("{name}/"), format!("{name}/{name} x")]);
    }
}
