//! The small documents of a pull: manifests, the configuration and signatures.
//!
//! With these, a node resolves and verifies an image without its registry. They come from another node, so
//! everything that is looked up by digest is checked against that digest.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_model::digest::Digest;
use serde::{Deserialize, Serialize};

use super::FetchedManifest;

/// A registry's responses. Contents are base64.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Documents {
    /// Media types and contents by digest or tag.
    manifests: BTreeMap<String, (String, String)>,
    /// The pages of the referrers API by subject.
    referrers: BTreeMap<Digest, Vec<String>>,
    blobs: BTreeMap<Digest, String>,
}

impl Documents {
    pub fn add_manifest(&mut self, selector: &str, manifest: &FetchedManifest) {
        // Other nodes ask for the image by digest, but signatures are found under tags of this form.
        let selector =
            if selector.starts_with("sha256-") { selector.to_owned() } else { manifest.digest.to_string() };
        self.manifests.insert(selector, (manifest.media_type.clone(), STANDARD.encode(&manifest.content)));
    }

    pub fn manifest(&self, selector: &str) -> Option<FetchedManifest> {
        let (media_type, content) = self.manifests.get(selector)?;
        let content = STANDARD.decode(content).ok()?;
        let digest = Digest::from_content(&content);
        let is_right = Digest::parse(selector).ok().is_none_or(|wanted| wanted == digest);
        is_right.then(|| FetchedManifest { media_type: media_type.clone(), digest, content })
    }

    /// Returns the only manifest of an image that has no registry.
    pub fn only_manifest(&self) -> Option<FetchedManifest> {
        self.manifest(self.manifests.keys().next()?)
    }

    pub fn add_referrers(&mut self, subject: &Digest, pages: &[Vec<u8>]) {
        self.referrers.insert(*subject, pages.iter().map(|page| STANDARD.encode(page)).collect());
    }

    pub fn referrers(&self, subject: &Digest) -> Option<Vec<Vec<u8>>> {
        self.referrers.get(subject)?.iter().map(|page| STANDARD.decode(page).ok()).collect()
    }

    pub fn add_blob(&mut self, content: &[u8]) {
        self.blobs.insert(Digest::from_content(content), STANDARD.encode(content));
    }

    pub fn blob(&self, digest: &Digest) -> Option<Vec<u8>> {
        let content = STANDARD.decode(self.blobs.get(digest)?).ok()?;
        (Digest::from_content(&content) == *digest).then_some(content)
    }

    /// Returns whether there is a blob besides the image's configuration.
    pub fn has_signatures(&self) -> bool {
        self.blobs.len() > 1
    }
}
