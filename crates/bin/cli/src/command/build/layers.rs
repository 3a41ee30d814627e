//! Flattens an image's layers into a single file tree.
//!
//! Exporting a container would add mount points and `/etc/hosts`, so the files are read from the image
//! archive (`GET /images/ID/get`) instead. Layers are merged from the top down, and upper entries hide lower
//! ones.

use crate::error::{Error, Result};
use serde::Deserialize;
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt;
use std::path::{Component, Path, PathBuf};
use tar::{Entry, EntryType};

/// File name prefix of a whiteout, which marks a path in a lower layer as deleted (OCI image specification,
/// layer.md).
const WHITEOUT: &str = ".wh.";
const OPAQUE: &str = ".wh..wh..opq";

/// A destination for the merged files. Paths are always relative and never contain `..`.
pub trait Target {
    /// Writes one entry. For a hard link, `link` is the path of a previously written file.
    fn put(&mut self, path: &Path, link: Option<&Path>, entry: &mut Entry<'_, impl Read>) -> io::Result<()>;
}

/// A reader over a byte range of a file.
#[derive(Clone, Copy)]
struct FileRange<'a> {
    file: &'a File,
    from: u64,
    to: u64,
}

impl Read for FileRange<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.to - self.from).unwrap_or(usize::MAX).min(buffer.len());
        let count = self.file.read_at(&mut buffer[..left], self.from)?;
        self.from += count as u64;
        Ok(count)
    }
}

/// An image in `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ManifestEntry {
    layers: Vec<String>,
}

/// Merges the layers of a single-image archive into `target`.
pub fn merge(archive: &File, target: &mut impl Target) -> Result<()> {
    let parts = parts(archive).map_err(Error::io("read the image archive"))?;
    let find = |name: &str| {
        parts
            .get(Path::new(name))
            .copied()
            .ok_or_else(|| Error::Stream(format!("{name} is missing from the image archive")))
    };
    let images: Vec<ManifestEntry> = serde_json::from_reader(find("manifest.json")?).map_err(|source| {
        Error::Answer { operation: "read manifest.json from the image archive".to_owned(), source }
    })?;
    let [image] = images.as_slice() else {
        return Err(Error::invalid(
            "cannot export the files of a multi-platform image: select one platform with --platform",
        ));
    };
    let mut above = UpperLayers::default();
    for name in image.layers.iter().rev() {
        let layer = find(name)?;
        let merged = Layer { content: layer, above: &above, own: Vec::new(), target }.merge();
        let own = merged.map_err(Error::io(format!("unpack the layer {name}")))?;
        own.into_iter().for_each(|(path, what)| above.add(path, what));
    }
    Ok(())
}

/// Returns the byte range of each archive entry, keyed by path.
fn parts(mut file: &File) -> io::Result<HashMap<PathBuf, FileRange<'_>>> {
    file.rewind()?;
    let mut parts = HashMap::new();
    for entry in tar::Archive::new(file).entries_with_seek()? {
        let entry = entry?;
        let from = entry.raw_file_position();
        parts.insert(entry.path()?.into_owned(), FileRange { file, from, to: from + entry.size() });
    }
    Ok(parts)
}

/// How a path in an upper layer affects lower layers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PathKind {
    /// A directory that is merged with the same directory in lower layers.
    Dir,
    /// A whiteout or a file that is not a directory. If a lower layer has the same path, that path and
    /// everything under it are hidden.
    Other,
}

#[derive(Default)]
struct UpperLayers(HashMap<PathBuf, PathKind>);

impl UpperLayers {
    fn add(&mut self, path: PathBuf, what: PathKind) {
        let known = self.0.entry(path).or_insert(what);
        *known = what.max(*known);
    }

    fn hides(&self, path: &Path) -> bool {
        self.0.contains_key(path)
            || path.ancestors().skip(1).any(|dir| self.0.get(dir) == Some(&PathKind::Other))
    }
}

struct Layer<'a, T> {
    content: FileRange<'a>,
    above: &'a UpperLayers,
    /// Paths in this layer, used to mask lower layers.
    own: Vec<(PathBuf, PathKind)>,
    target: &'a mut T,
}

impl<T: Target> Layer<'_, T> {
    fn merge(mut self) -> io::Result<Vec<(PathBuf, PathKind)>> {
        let mut shown = HashSet::new();
        // Hard links whose target is hidden by an upper layer, keyed by target.
        let mut orphans: HashMap<PathBuf, Vec<PathBuf>> = HashMap::new();
        for entry in tar::Archive::new(plain(self.content)?).entries()? {
            let mut entry = entry?;
            let Some(path) = clean(&entry.path()?)? else { continue };
            if self.is_mark(&path) {
                continue;
            }
            let kind = entry.header().entry_type();
            let has = if kind.is_dir() { PathKind::Dir } else { PathKind::Other };
            self.own.push((path.clone(), has));
            if self.above.hides(&path) {
                continue;
            }
            let link =
                if kind == EntryType::Link { entry.link_name()?.map(|link| clean(&link)) } else { None };
            match link.transpose()?.flatten() {
                Some(first) if !shown.contains(&first) => orphans.entry(first).or_default().push(path),
                link => {
                    self.target.put(&path, link.as_deref(), &mut entry)?;
                    shown.insert(path);
                }
            }
        }
        if !orphans.is_empty() {
            self.adopt(&orphans)?;
        }
        Ok(self.own)
    }

    /// Returns whether `path` is a whiteout, and if so records the path that it hides.
    fn is_mark(&mut self, path: &Path) -> bool {
        let Some(name) = path.file_name().and_then(|name| name.to_str()) else { return false };
        let dir = path.parent().unwrap_or(Path::new(""));
        let hidden = match name.strip_prefix(WHITEOUT) {
            _ if name == OPAQUE => dir.to_owned(),
            Some(removed) => dir.join(removed),
            None => return false,
        };
        self.own.push((hidden, PathKind::Other));
        true
    }

    /// Writes hard links whose target file was not written because an upper layer hides it. For each hidden
    /// target, the first link becomes a regular file with the target's contents. The remaining links point to
    /// that new file.
    fn adopt(&mut self, orphans: &HashMap<PathBuf, Vec<PathBuf>>) -> io::Result<()> {
        for entry in tar::Archive::new(plain(self.content)?).entries()? {
            let mut entry = entry?;
            let Some(path) = clean(&entry.path()?)? else { continue };
            let Some([first, others @ ..]) = orphans.get(&path).map(Vec::as_slice) else { continue };
            self.target.put(first, None, &mut entry)?;
            for other in others {
                self.target.put(other, Some(first), &mut entry)?;
            }
        }
        Ok(())
    }
}

/// Converts `path` to a normalized path relative to the root. Returns `None` if `path` is the root itself.
/// Fails if `path` contains `..`.
pub(super) fn clean(path: &Path) -> io::Result<Option<PathBuf>> {
    let mut clean = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => {
                return Err(io::Error::other(format!(
                    "path {} escapes the destination directory",
                    path.display()
                )));
            }
            _ => {}
        }
    }
    Ok((!clean.as_os_str().is_empty()).then_some(clean))
}

/// Returns a reader that decompresses the layer if necessary.
fn plain(layer: FileRange<'_>) -> io::Result<Box<dyn Read + '_>> {
    let mut magic = [0; 4];
    let count = layer.clone().read(&mut magic)?;
    Ok(match magic[..count] {
        [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(layer)),
        [0x28, 0xb5, 0x2f, 0xfd] => Box::new(zstd::stream::read::Decoder::new(layer)?),
        _ => Box::new(io::BufReader::with_capacity(128 << 10, layer)),
    })
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::io::Write;

    /// Builds a tar archive from names and contents. `a/` is a directory and `a -> b` is a hard link.
    pub fn tarball(entries: &[(&str, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, text) in entries {
            let mut header = tar::Header::new_gnu();
            header.set_mode(if name.ends_with('/') { 0o555 } else { 0o644 });
            header.set_mtime(1_000_000_000);
            header.set_uid(0);
            header.set_gid(0);
            match name.split_once(" -> ") {
                Some((name, target)) => {
                    header.set_entry_type(EntryType::Link);
                    header.set_size(0);
                    builder.append_link(&mut header, name, target).unwrap();
                }
                None => {
                    header.set_entry_type(if name.ends_with('/') {
                        EntryType::Directory
                    } else {
                        EntryType::Regular
                    });
                    header.set_size(text.len() as u64);
                    builder.append_data(&mut header, name, text.as_bytes()).unwrap();
                }
            }
        }
        builder.into_inner().unwrap()
    }

    /// Builds an image archive from layers, lowest first.
    pub fn image(layers: &[Vec<u8>]) -> Vec<u8> {
        let names: Vec<String> = (0..layers.len()).map(|number| format!("blobs/sha256/{number}")).collect();
        let mut builder = tar::Builder::new(Vec::new());
        let manifest = serde_json::json!([{ "Config": "c", "RepoTags": null, "Layers": names }]).to_string();
        let files = names.iter().map(String::as_str).zip(layers.iter().map(Vec::as_slice));
        for (name, content) in files.chain([("manifest.json", manifest.as_bytes())]) {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            builder.append_data(&mut header, name, content).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[derive(Default)]
    struct RecordingTarget(BTreeMap<String, String>);

    impl Target for RecordingTarget {
        fn put(
            &mut self,
            path: &Path,
            link: Option<&Path>,
            entry: &mut Entry<'_, impl Read>,
        ) -> io::Result<()> {
            let mut text = link.map(|link| format!("-> {}", link.display())).unwrap_or_default();
            if link.is_none() {
                entry.read_to_string(&mut text)?;
            }
            let before = self.0.insert(path.display().to_string(), text);
            assert_eq!(before, None, "{path:?} came twice");
            Ok(())
        }
    }

    fn merged(layers: &[Vec<u8>]) -> Result<Vec<String>> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&image(layers)).unwrap();
        let mut seen = RecordingTarget::default();
        merge(&file, &mut seen)?;
        Ok(seen.0.into_iter().map(|(path, text)| format!("{path} {text}").trim_end().to_owned()).collect())
    }

    #[test]
    fn upper_layers_hide_lower_ones() {
        let lower = tarball(&[
            ("./", ""),
            ("a/", ""),
            ("a/x", "1"),
            ("a/y", "1"),
            ("b/", ""),
            ("b/z", "1"),
            ("c/", ""),
            ("c/w", "1"),
            ("d", "1"),
        ]);
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&lower).unwrap();
        let upper = tarball(&[
            ("a/", ""),
            ("a/.wh.x", ""),
            ("b/", ""),
            ("b/.wh..wh..opq", ""),
            ("b/new", "2"),
            ("c", "2"),
            ("e", "2"),
        ]);
        let top = tarball(&[(".wh.e", "")]);
        let found = merged(&[gzip.finish().unwrap(), upper, top]).unwrap();
        assert_eq!(found, ["a", "a/y 1", "b", "b/new 2", "c 2", "d 1"]);
    }

    #[test]
    fn a_hard_link_keeps_its_content_when_its_first_name_is_hidden() {
        let lower = tarball(&[("a", "1"), ("b -> a", ""), ("c -> a", ""), ("d", "1"), ("e -> d", "")]);
        let found = merged(&[lower, tarball(&[("a", "2")])]).unwrap();
        assert_eq!(found, ["a 2", "b 1", "c -> b", "d 1", "e -> d"]);
    }

    #[test]
    fn an_archive_without_its_layers_is_refused() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&tarball(&[("x", "")])).unwrap();
        assert!(
            merge(&file, &mut RecordingTarget::default()).unwrap_err().sentence().contains("manifest.json")
        );
    }
}
