//! Records that track which manifests, tags and blobs belong to each repository. The content itself is shared
//! by all repositories.
//!
//! ```text
//! repositories/<path>/_manifests/<digest>           media type of the manifest
//! repositories/<path>/_tags/<tag>                   digest of the manifest
//! repositories/<path>/_blobs/<digest>               empty
//! repositories/<path>/_referrers/<subject>/<digest> empty
//! ```
//!
//! Metadata directories start with `_`, so they cannot collide with a repository path component.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

use gantry_model::digest::Digest;
use gantry_model::reference::valid_path;

use crate::problem::Problem;
use crate::storage::Storage;

type Result<T> = std::result::Result<T, Problem>;

/// A valid repository path, such as `team/app`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Name(String);

impl Name {
    /// Parses a repository path.
    ///
    /// # Errors
    ///
    /// Returns [`Problem::NameInvalid`] if `text` violates the repository name grammar.
    pub fn parse(text: &str) -> Result<Name> {
        if valid_path(text) { Ok(Name(text.to_owned())) } else { Err(Problem::NameInvalid) }
    }

    /// Returns the repository path.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

const ROOT: &str = "repositories";

/// The records of all repositories. All methods perform blocking I/O.
#[derive(Debug)]
pub(crate) struct Repositories(pub Arc<dyn Storage>);

fn path(name: &Name, rest: &str) -> String {
    format!("{ROOT}/{}/{rest}", name.0)
}

fn digest_path(name: &Name, kind: &str, digest: &Digest) -> String {
    path(name, &format!("{kind}/{}", digest.hex()))
}

fn tag_path(name: &Name, tag: &str) -> String {
    path(name, &format!("_tags/{tag}"))
}

fn referrer_path(name: &Name, subject: &Digest, digest: &Digest) -> String {
    format!("{}/{}", digest_path(name, "_referrers", subject), digest.hex())
}

impl Repositories {
    fn digests(&self, dir: &str) -> Result<Vec<Digest>> {
        Ok(self.0.list(dir)?.iter().filter_map(|name| Digest::parse_hex(name)).collect())
    }

    /// Returns whether a manifest has been pushed to the repository.
    pub fn exists(&self, name: &Name) -> Result<bool> {
        Ok(self.0.list(&format!("{ROOT}/{}", name.0))?.iter().any(|entry| entry == "_manifests"))
    }

    /// Links a stored blob into the repository.
    pub fn link_blob(&self, name: &Name, digest: &Digest) -> Result<()> {
        self.0.put_record(&digest_path(name, "_blobs", digest), "")
    }

    /// Returns whether the blob is linked into the repository.
    pub fn has_blob(&self, name: &Name, digest: &Digest) -> Result<bool> {
        Ok(self.0.record(&digest_path(name, "_blobs", digest))?.is_some())
    }

    /// Removes a blob from the repository.
    pub fn unlink_blob(&self, name: &Name, digest: &Digest) -> Result<()> {
        self.0.remove_record(&digest_path(name, "_blobs", digest))
    }

    /// Lists the blobs linked into the repository.
    pub fn blobs(&self, name: &Name) -> Result<Vec<Digest>> {
        self.digests(&path(name, "_blobs"))
    }

    /// Records a manifest and its media type in the repository.
    pub fn put_manifest(&self, name: &Name, digest: &Digest, media_type: &str) -> Result<()> {
        self.0.put_record(&digest_path(name, "_manifests", digest), media_type)
    }

    /// Returns a manifest's media type and the time it was stored.
    pub fn manifest(&self, name: &Name, digest: &Digest) -> Result<Option<(String, SystemTime)>> {
        self.0.record(&digest_path(name, "_manifests", digest))
    }

    /// Removes a manifest from the repository.
    pub fn remove_manifest(&self, name: &Name, digest: &Digest) -> Result<()> {
        self.0.remove_record(&digest_path(name, "_manifests", digest))
    }

    /// Lists the manifests in the repository.
    pub fn manifests(&self, name: &Name) -> Result<Vec<Digest>> {
        self.digests(&path(name, "_manifests"))
    }

    /// Sets a tag.
    pub fn put_tag(&self, name: &Name, tag: &str, digest: &Digest) -> Result<()> {
        self.0.put_record(&tag_path(name, tag), &digest.to_string())
    }

    /// Resolves a tag to its digest. The caller must have validated `tag`.
    pub fn tag(&self, name: &Name, tag: &str) -> Result<Option<Digest>> {
        Ok(self.0.record(&tag_path(name, tag))?.and_then(|(text, _)| Digest::parse(&text).ok()))
    }

    /// Removes a tag.
    pub fn remove_tag(&self, name: &Name, tag: &str) -> Result<()> {
        self.0.remove_record(&tag_path(name, tag))
    }

    /// Lists the repository's tags in sorted order.
    pub fn tags(&self, name: &Name) -> Result<Vec<String>> {
        self.0.list(&path(name, "_tags"))
    }

    /// Returns the repository's tags, grouped by manifest digest.
    pub fn tagged(&self, name: &Name) -> Result<HashMap<Digest, Vec<String>>> {
        let mut tagged: HashMap<Digest, Vec<String>> = HashMap::new();
        for tag in self.tags(name)? {
            if let Some(digest) = self.tag(name, &tag)? {
                tagged.entry(digest).or_default().push(tag);
            }
        }
        Ok(tagged)
    }

    /// Records the manifest `digest` as a referrer of `subject`.
    pub fn put_referrer(&self, name: &Name, subject: &Digest, digest: &Digest) -> Result<()> {
        self.0.put_record(&referrer_path(name, subject, digest), "")
    }

    /// Removes the record that `digest` is a referrer of `subject`.
    pub fn remove_referrer(&self, name: &Name, subject: &Digest, digest: &Digest) -> Result<()> {
        self.0.remove_record(&referrer_path(name, subject, digest))
    }

    /// Lists the referrers of `subject`.
    pub fn referrers(&self, name: &Name, subject: &Digest) -> Result<Vec<Digest>> {
        self.digests(&digest_path(name, "_referrers", subject))
    }

    /// Removes the repository if it is empty. Returns `true` if it was removed.
    pub fn remove_if_empty(&self, name: &Name) -> Result<bool> {
        for kind in ["_manifests", "_tags", "_blobs"] {
            if !self.0.list(&path(name, kind))?.is_empty() {
                return Ok(false);
            }
        }
        // Clean up referrer directories of subjects that were never pushed or have been deleted.
        for subject in self.digests(&path(name, "_referrers"))? {
            self.0.remove_dir(&digest_path(name, "_referrers", &subject))?;
        }
        for kind in ["_referrers", "_tags", "_blobs", "_manifests"] {
            self.0.remove_dir(&path(name, kind))?;
        }
        // Parent directories may be shared with other repositories, so only empty ones are removed.
        for above in std::iter::successors(Some(name.as_str()), |path| Some(path.rsplit_once('/')?.0)) {
            self.0.remove_dir(&format!("{ROOT}/{above}"))?;
        }
        Ok(true)
    }

    /// Lists all repositories in sorted order.
    pub fn names(&self) -> Result<Vec<Name>> {
        let is_part = |entry: &String| !entry.starts_with('_');
        let mut names = Vec::new();
        let mut open: Vec<String> = self.0.list(ROOT)?.into_iter().filter(is_part).collect();
        while let Some(name) = open.pop() {
            let entries = self.0.list(&format!("{ROOT}/{name}"))?;
            open.extend(entries.iter().filter(|entry| is_part(entry)).map(|entry| format!("{name}/{entry}")));
            if entries.iter().any(|entry| entry == "_manifests" || entry == "_blobs") {
                names.push(Name(name));
            }
        }
        names.sort();
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Registry;
    use std::fs;

    #[test]
    fn the_records_of_this_release_are_read_and_those_of_a_newer_program_refused() {
        let dir = tempfile::tempdir().expect("a folder");
        let (records, digest) = (dir.path().join("repositories"), Digest::from_content(b"manifest"));
        for (file, text) in [
            (
                format!("team/app/_manifests/{}", digest.hex()),
                "application/vnd.oci.image.manifest.v1+json".to_owned(),
            ),
            (format!("team/app/_blobs/{}", digest.hex()), String::new()),
            ("team/app/_tags/latest".to_owned(), digest.to_string()),
        ] {
            let path = records.join(file);
            fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
            fs::write(path, text).expect("written");
        }
        for _ in 0..2 {
            let read = &Registry::open(dir.path()).expect("opened").repositories;
            let name = Name::parse("team/app").expect("a name");
            assert_eq!(read.names().expect("names"), std::slice::from_ref(&name));
            assert_eq!(
                (read.tag(&name, "latest").expect("tag"), read.blobs(&name).expect("blobs")),
                (Some(digest), vec![digest])
            );
            assert!(
                read.manifest(&name, &digest)
                    .expect("read")
                    .is_some_and(|(kind, _)| kind.ends_with("manifest.v1+json"))
            );
        }
        fs::write(records.join("_format"), "2").expect("written");
        let refusal = Registry::open(dir.path()).expect_err("refused");
        let cause = std::error::Error::source(&refusal).expect("a cause").to_string();
        assert_eq!(cause, "storage format 2 is newer than this release supports (up to 1)");
    }
}
