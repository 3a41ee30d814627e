//! Archives the build context, honoring `.dockerignore`, for daemons that cannot read the directory directly.

use crate::error::{Error, Result};
use gantry_dockerfile::ignore::{DirMatch, Patterns};
use std::collections::{BTreeMap, HashMap};
use std::fs::{File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use tar::{Builder, EntryType, Header};

/// Rules that select the files of a context archive.
#[derive(Debug, Default)]
pub struct Selection {
    /// Patterns of files to exclude.
    pub ignored: Patterns,
    /// Context-relative paths that the daemon needs, included even if they match `ignored`.
    pub needed: Vec<String>,
    /// Files to add or override, as a map from path to contents.
    pub added: BTreeMap<String, String>,
}

/// Writes a directory as a tar archive with every entry owned by root.
pub fn pack(dir: Option<&Path>, selection: &Selection, to: &mut dyn Write) -> Result<()> {
    let root = dir.unwrap_or(Path::new(""));
    let mut packer = Packer { root, selection, archive: Builder::new(to), links: HashMap::new() };
    if dir.is_some() {
        packer.dir("", &DirMatch::default())?;
    }
    for (name, text) in &selection.added {
        let mut header = header(0o644, EntryType::Regular);
        header.set_size(text.len() as u64);
        let added = packer.archive.append_data(&mut header, name, text.as_bytes());
        added.map_err(Error::io("send the Dockerfile"))?;
    }
    packer.archive.finish().map_err(Error::io("send the build context"))
}

struct Packer<'a> {
    root: &'a Path,
    selection: &'a Selection,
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
        if self.selection.added.contains_key(name) {
            return Ok(());
        }
        let path = self.root.join(name);
        let operation = || format!("send {}", path.display());
        let metadata = path.symlink_metadata().map_err(Error::io(operation()))?;
        let ignored = &self.selection.ignored;
        if !metadata.is_dir() {
            let is_needed = self.selection.needed.iter().any(|needed| needed == name);
            if is_needed || !ignored.matches_in(above, name) {
                self.file(name, &path, &metadata).map_err(Error::io(operation()))?;
            }
            return Ok(());
        }
        let patterns = ignored.dir(above, name);
        let inside = format!("{name}/");
        let is_needed = self.selection.needed.iter().any(|needed| needed.starts_with(&inside));
        if ignored.covers(&patterns, name) && !is_needed {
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
    fn packed(dir: &Path, selection: &Selection) -> Vec<String> {
        let mut bytes = Vec::new();
        pack(Some(dir), selection, &mut bytes).unwrap();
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
    fn ignored_files_stay_at_home_unless_the_daemon_needs_them() {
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
        let selection = Selection {
            ignored: Patterns::read(b"a\n!a/keep\nb\n*.log").unwrap(),
            needed: vec!["b/c/Dockerfile".to_owned()],
            added: BTreeMap::from([(".dockerignore".to_owned(), "x".to_owned())]),
        };
        std::fs::write(at(".dockerignore"), "other").unwrap();
        std::fs::write(at("x.log"), "log").unwrap();
        assert_eq!(
            packed(dir.path(), &selection),
            ["a/keep 1", "b/c/Dockerfile 3", "e 5", "f -> e", "g -> /e", ".dockerignore x"]
        );
        let all = packed(dir.path(), &Selection::default());
        assert_eq!(all[..3], [".dockerignore other", "a/", "a/keep 1"]);
    }

    #[test]
    fn long_names_survive() {
        let dir = tempfile::tempdir().unwrap();
        let name = "n".repeat(200);
        std::fs::create_dir(dir.path().join(&name)).unwrap();
        std::fs::write(dir.path().join(&name).join(&name), "x").unwrap();
        let names = packed(dir.path(), &Selection::default());
        assert_eq!(names, [format!("{name}/"), format!("{name}/{name} x")]);
    }
}
