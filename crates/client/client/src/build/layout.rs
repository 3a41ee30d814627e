//! Local OCI layout directories, which hold images or build caches as blobs plus an index.

use crate::error::{Error, Result};
use gantry_model::digest::Digest;
use serde_json::{Value, json};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Default tag of an index entry.
pub const TAG: &str = "latest";
const NAME: &str = "org.opencontainers.image.ref.name";

fn entries(dir: &Path) -> Vec<Value> {
    let text = std::fs::read(dir.join("index.json")).unwrap_or_default();
    manifests(&serde_json::from_slice(&text).unwrap_or_default())
}

fn manifests(index: &Value) -> Vec<Value> {
    index["manifests"].as_array().cloned().unwrap_or_default()
}

/// Returns the digest of the index entry tagged `tag`.
pub fn digest_in(dir: &Path, tag: &str) -> Option<String> {
    let entry = entries(dir).into_iter().find(|entry| entry["annotations"][NAME] == tag)?;
    entry["digest"].as_str().map(str::to_owned)
}

/// Adds a descriptor to the index, replacing any entry with the same tag.
pub fn add(dir: &Path, descriptor: &Value, tag: &str) -> io::Result<()> {
    let (mut entries, mut entry) = (entries(dir), descriptor.clone());
    entries.retain(|entry| entry["annotations"][NAME] != tag);
    entry["annotations"][NAME] = tag.into();
    entries.push(entry);
    let index = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": entries});
    std::fs::write(dir.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)?;
    replace(&dir.join("index.json"), &mut index.to_string().as_bytes())
}

/// Replaces a file atomically.
fn replace(path: &Path, content: &mut dyn Read) -> io::Result<()> {
    let part = path.with_extension(format!("{}.part", std::process::id()));
    let written = std::fs::File::create(&part).and_then(|mut file| io::copy(content, &mut file));
    written.and_then(|_| std::fs::rename(&part, path)).inspect_err(|_| drop(std::fs::remove_file(&part)))
}

/// Adds the image in `archive` to the OCI layout at `dir`. The layout's index gets an entry for each of its
/// tags.
pub fn write(archive: impl Read, dir: &Path) -> io::Result<()> {
    let blobs = dir.join("blobs/sha256");
    std::fs::create_dir_all(&blobs)?;
    let mut index = Value::Null;
    for entry in tar::Archive::new(archive).entries()? {
        let mut entry = entry?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        if let Some(digest) = path.strip_prefix("blobs/sha256/").and_then(Digest::parse_hex) {
            replace(&blobs.join(digest.hex()), &mut entry)?;
        } else if path == "index.json" {
            index = serde_json::from_reader(entry)?;
        }
    }
    if manifests(&index).is_empty() {
        return Err(io::Error::other("the archive received from the daemon is not an OCI layout"));
    }
    let add = |entry: &Value| add(dir, entry, entry["annotations"][NAME].as_str().unwrap_or(TAG));
    manifests(&index).iter().try_for_each(add)
}

/// Resolves `DIR[:TAG][@DIGEST]` to a directory and a digest. The tag is optional if the layout holds a
/// single image.
pub fn find(text: &str) -> Result<(PathBuf, String)> {
    let (place, digest) = text.rsplit_once('@').filter(|(_, digest)| Digest::parse(digest).is_ok()).unzip();
    let place = place.unwrap_or(text);
    let (dir, tag) = place.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unzip();
    let dir = PathBuf::from(dir.unwrap_or(place));
    let only = || match entries(&dir).as_slice() {
        [entry] if tag.is_none() => entry["digest"].as_str().map(str::to_owned),
        _ => None,
    };
    let digest = digest.map(str::to_owned).or_else(|| digest_in(&dir, tag.unwrap_or(TAG))).or_else(only);
    let missing = || {
        let (index, tag) = (dir.join("index.json"), tag.unwrap_or(TAG));
        Error::invalid(format!("oci-layout://{text}: {} has no image tagged {tag}", index.display()))
    };
    let digest = digest.ok_or_else(missing)?;
    Ok((dir, digest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_found_by_tag_or_digest_or_as_the_only_one() {
        let dir = tempfile::tempdir().unwrap();
        let [one, two] = [b"1", b"2"].map(|text| Digest::from_content(text).to_string());
        let found =
            |ending: &str| find(&format!("{}{ending}", dir.path().display())).ok().map(|found| found.1);
        assert_eq!(found(""), None);
        add(dir.path(), &json!({"digest": one}), "1.0").unwrap();
        assert_eq!((found(""), found(":2.0")), (Some(one.clone()), None));
        add(dir.path(), &json!({"digest": two}), "2.0").unwrap();
        assert_eq!((found(""), found(":2.0")), (None, Some(two.clone())));
        assert_eq!(found(&format!(":1.0@{two}")), Some(two.clone()));
        add(dir.path(), &json!({"digest": two}), "1.0").unwrap();
        assert_eq!((found(":1.0"), entries(dir.path()).len()), (Some(two), 2));
    }
}
