//! Extracts an image's config, history and files from a `docker save` archive, omitting timestamps.

use acceptance::docker::Docker;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use tar::{Archive, Entry, EntryType};

/// The contents of larger files are omitted.
const MAX_CONTENT_BYTES: u64 = 400;

/// A comparable summary of an image.
pub struct ImageSnapshot {
    config: Value,
    /// A description of each path after all layers are applied.
    files: BTreeMap<PathBuf, String>,
}

impl ImageSnapshot {
    /// Captures a snapshot of the image `name`.
    pub fn capture(docker: &Docker, name: &str) -> ImageSnapshot {
        let dir = tempfile::tempdir().unwrap_or_else(|e| panic!("make a folder: {e}"));
        let archive = dir.path().join("saved.tar");
        docker.ok(&format!("save -o {} {name}", archive.display()));
        ImageSnapshot::read(&archive, dir.path())
            .unwrap_or_else(|e| panic!("read the archive of {name}: {e}"))
    }

    fn read(archive: &Path, dir: &Path) -> io::Result<ImageSnapshot> {
        Archive::new(std::fs::File::open(archive)?).unpack(dir)?;
        let part = |name: &Value| std::fs::read(dir.join(name.as_str().unwrap_or_default()));
        let manifest: Value = serde_json::from_slice(&part(&"manifest.json".into())?)?;
        let config = serde_json::from_slice(&part(&manifest[0]["Config"])?)?;
        let mut seen = ImageSnapshot { config, files: BTreeMap::new() };
        for name in manifest[0]["Layers"].as_array().into_iter().flatten() {
            match part(name)?.as_slice() {
                packed @ [0x1f, 0x8b, ..] => seen.apply(flate2::read::MultiGzDecoder::new(packed))?,
                plain => seen.apply(plain)?,
            }
        }
        // BuildKit leaves these mount points in the first layer of a `RUN`.
        seen.files.retain(|path, _| !["/dev", "/proc", "/sys"].map(Path::new).contains(&path.as_path()));
        Ok(seen)
    }

    /// Applies a layer (OCI image specification, layer.md).
    fn apply(&mut self, layer: impl Read) -> io::Result<()> {
        let mut own = BTreeMap::new();
        for entry in Archive::new(layer).entries()? {
            let mut entry = entry?;
            let path: PathBuf = Path::new("/").join(entry.path()?).components().collect();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let dir = path.parent().unwrap_or(&path);
            match name.strip_prefix(".wh.") {
                Some(".wh..opq") => self.files.retain(|old, _| old == dir || !old.starts_with(dir)),
                Some(gone) => self.files.retain(|old, _| !old.starts_with(dir.join(gone))),
                None => {
                    if !entry.header().entry_type().is_dir() {
                        self.files.retain(|old, _| !old.starts_with(&path));
                    }
                    own.insert(path.clone(), describe(&mut entry)?);
                }
            }
        }
        self.files.append(&mut own);
        Ok(())
    }

    /// Returns one line per difference from `base`.
    pub fn beyond(&self, base: &ImageSnapshot) -> String {
        let is_set = |value: &Value| !["null", "false", "\"\"", "[]", "{}"].contains(&&*value.to_string());
        let settings = |seen: &ImageSnapshot| -> BTreeMap<String, String> {
            let all = seen.config["config"].as_object().into_iter().flatten();
            all.filter(|(_, value)| is_set(value)).map(|(key, value)| (key.clone(), sorted(value))).collect()
        };
        let files = |seen: &ImageSnapshot| -> BTreeMap<String, String> {
            seen.files.iter().map(|(path, what)| (path.display().to_string(), what.clone())).collect()
        };
        let steps = self.config["history"].as_array().into_iter().flatten();
        let steps = steps.filter_map(|step| Some(format!("step {:?}\n", step["created_by"].as_str()?)));
        let mut text: String = steps.collect();
        text.extend(self.config["author"].as_str().map(|author| format!("author {author}\n")));
        for (now, before) in [(settings(self), settings(base)), (files(self), files(base))] {
            let changed = now.iter().filter(|(key, value)| before.get(*key) != Some(value));
            text.extend(changed.map(|(key, value)| format!("{key} {value}\n")));
            let gone: Vec<_> = before.keys().filter(|key| !now.contains_key(*key)).cloned().collect();
            match gone.len() {
                0 => {}
                count if count == before.len() => text += "without all of the base\n",
                _ => text += &format!("without {}\n", gone.join(" ")),
            }
        }
        text
    }
}

/// Serializes JSON with sorted keys.
fn sorted(value: &Value) -> String {
    let mut value = value.clone();
    value.sort_all_objects();
    value.to_string()
}

fn describe(entry: &mut Entry<'_, impl Read>) -> io::Result<String> {
    let header = entry.header().clone();
    let target = entry.link_name()?.unwrap_or_default().display().to_string();
    let what = match header.entry_type() {
        EntryType::Directory => "folder".to_owned(),
        EntryType::Symlink => format!("-> {target}"),
        EntryType::Link => format!("as {target}"),
        EntryType::Regular if entry.size() <= MAX_CONTENT_BYTES => {
            let mut content = Vec::new();
            entry.read_to_end(&mut content)?;
            format!("{:?}", String::from_utf8_lossy(&content))
        }
        EntryType::Regular => "large".to_owned(),
        other => format!("{other:?}"),
    };
    Ok(format!("{:o} {}:{} {what}", header.mode()? & 0o7777, header.uid()?, header.gid()?))
}
