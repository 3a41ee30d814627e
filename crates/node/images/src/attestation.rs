//! Image attestations: build provenance and SBOMs.
//!
//! Predicates are stored without a subject, because the image name and manifest digest depend on the
//! destination. On export, each predicate becomes an in-toto statement. In a registry, the statement is a
//! referrer of the image manifest. In an archive, it is a layer of a BuildKit-style attestation manifest.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::digest::{Digest, ImageId};
use gantry_model::platform::Platform;
use gantry_model::reference::{DEFAULT_DOMAIN, Reference};
use serde_json::{Value, json};

use crate::catalog::ImageRecord;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::oci::{Descriptor, IndexPlatform, OCI_CONFIG, OCI_MANIFEST};
use crate::referrer::{Attachment, attach};
use crate::store::Store;

const STATEMENT: &str = "https://in-toto.io/Statement/v1";
const MEDIA_TYPE: &str = "application/vnd.in-toto+json";
/// Annotation that carries the predicate type in a referrers listing.
const PREDICATE: &str = "in-toto.io/predicate-type";
/// Maximum predicate size in bytes. An SBOM with 10,000 packages is about 4 MB.
const MAX_PREDICATE: u64 = 64 * 1024 * 1024;

/// An in-toto attestation without its subject.
#[derive(Clone, Debug, PartialEq)]
pub struct Statement {
    /// The in-toto predicate type.
    pub kind: String,
    /// The in-toto predicate.
    pub predicate: Value,
}

/// The attestations that a build produced for its image.
#[derive(Clone, Debug, Default)]
pub struct Statements {
    /// The attestations, at most one per predicate type.
    pub all: Vec<Statement>,
    /// Whether the user explicitly requested the attestations. If `false`, the attestations are stored only
    /// if the image has no attestations yet.
    pub are_asked: bool,
}

/// A serialized in-toto statement about an image.
#[derive(Clone, Debug)]
pub struct Attestation {
    /// The in-toto predicate type.
    pub predicate_type: String,
    /// The descriptor of `content`.
    pub descriptor: Descriptor,
    /// The statement as JSON.
    pub content: Vec<u8>,
}

/// An archive's attestation manifest with all its blobs.
pub(crate) struct AttestationManifest {
    pub entry: Descriptor,
    pub documents: Vec<Vec<u8>>,
}

impl Statement {
    /// Returns whether the predicate equals `earlier`, ignoring build timestamps.
    fn repeats(&self, earlier: &Value) -> bool {
        let timeless = |predicate: &Value| {
            let mut predicate = predicate.clone();
            predicate.pointer_mut("/runDetails/metadata").map(Value::take);
            predicate
        };
        timeless(&self.predicate) == timeless(earlier)
    }

    /// Builds the in-toto statement for the given subject names and manifest digest.
    fn about(&self, names: &[String], manifest: &Digest) -> Attachment {
        let subject = |name: &String| json!({"name": name, "digest": {"sha256": manifest.hex()}});
        let text = json!({
            "_type": STATEMENT,
            "subject": names.iter().map(subject).collect::<Vec<_>>(),
            "predicateType": self.kind,
            "predicate": self.predicate,
        });
        let annotations = BTreeMap::from([(PREDICATE.to_owned(), self.kind.clone())]);
        Attachment { media_type: MEDIA_TYPE.to_owned(), annotations, content: text.to_string().into_bytes() }
    }
}

impl Store {
    /// Stores a build's attestations as blobs. Returns `None` if the existing attestations should be kept.
    pub(crate) fn keep_statements(
        &self,
        image: &Digest,
        new: &Statements,
    ) -> Result<Option<BTreeMap<String, Digest>>> {
        let known = self.catalog.read().images.get(image).and_then(|record| record.statements.clone());
        let known = known.unwrap_or_default();
        if !new.are_asked && (new.all.is_empty() || known.values().any(|blob| self.content.has(blob))) {
            return Ok(None);
        }
        let keep = |statement: &Statement| {
            let earlier = known.get(&statement.kind);
            let repeated =
                earlier.filter(|blob| self.predicate(blob).is_ok_and(|known| statement.repeats(&known)));
            let text = statement.predicate.to_string();
            let blob = match repeated {
                // Keep the original: it records the real build time, and reusing it avoids duplicates in
                // registries.
                Some(blob) => *blob,
                None if new.are_asked => self.content.put(text.as_bytes())?,
                None => self.content.put_unsynced(text.as_bytes())?,
            };
            Ok((statement.kind.clone(), blob))
        };
        new.all.iter().map(keep).collect::<Result<_>>().map(Some)
    }

    fn predicate(&self, blob: &Digest) -> Result<Value> {
        let text = self.content.read(blob, MAX_PREDICATE)?;
        let invalid = |error| Error::archive_because("read an image attestation", "invalid JSON", error);
        serde_json::from_slice(&text).map_err(invalid)
    }

    /// Loads an image's attestations, skipping unreadable ones.
    fn statements(&self, record: &ImageRecord) -> Vec<Statement> {
        let read = |(kind, blob): (&String, &Digest)| match self.predicate(blob) {
            Ok(predicate) => Some(Statement { kind: kind.clone(), predicate }),
            Err(error) => {
                let error = gantry_model::error::chain(&error);
                tracing::warn!(error, kind, "skipping an unreadable image attestation");
                None
            }
        };
        record.statements.iter().flatten().filter_map(read).collect()
    }

    /// Pushes an image's attestations to the repository of `name`. The image's manifest must already have
    /// been pushed to that repository.
    pub(crate) async fn push_statements(
        &self,
        client: &Client,
        name: &Reference,
        image: &ImageId,
        record: &ImageRecord,
    ) -> Result<()> {
        let statements = self.statements(record);
        if statements.is_empty() {
            return Ok(());
        }
        // Omit the tag so that pushing under a second tag does not duplicate the attestations.
        let subject = package_url(&name.repository(), &self.config_of(image)?.0.platform());
        for statement in &statements {
            let attachment = statement.about(std::slice::from_ref(&subject), &record.manifest.digest);
            attach(client, &record.manifest, &attachment).await?;
        }
        Ok(())
    }

    /// Builds an image's attestation manifest for an archive, or returns `None` if it has no attestations.
    pub(crate) fn attested(
        &self,
        image: &ImageId,
        record: &ImageRecord,
        names: &BTreeSet<Reference>,
    ) -> Result<Option<AttestationManifest>> {
        let attestations = self.attestations(image, record, names)?;
        Ok((!attestations.is_empty()).then(|| attested(&record.manifest.digest, attestations)))
    }

    /// Returns an image's attestations, with the manifest of `record` and the repositories of `names` as
    /// their subject. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the image's config is unreadable.
    pub fn attestations(
        &self,
        image: &ImageId,
        record: &ImageRecord,
        names: &BTreeSet<Reference>,
    ) -> Result<Vec<Attestation>> {
        let platform = self.config_of(image)?.0.platform();
        let subjects: BTreeSet<String> =
            names.iter().map(|name| package_url(&name.repository(), &platform)).collect();
        let mut subjects: Vec<String> = subjects.into_iter().collect();
        if subjects.is_empty() {
            // in-toto's placeholder for a subject identified only by its digest.
            subjects.push("_".to_owned());
        }
        let serialize = |statement: Statement| {
            let Attachment { media_type, annotations, content } =
                statement.about(&subjects, &record.manifest.digest);
            let blob = Descriptor::new(&media_type, Digest::from_content(&content), content.len() as u64);
            let descriptor = Descriptor { annotations: Some(annotations), ..blob };
            Attestation { predicate_type: statement.kind, descriptor, content }
        };
        Ok(self.statements(record).into_iter().map(serialize).collect())
    }
}

/// Builds a BuildKit-style attestation manifest, with platform `unknown/unknown` and one layer per statement.
fn attested(subject: &Digest, attestations: Vec<Attestation>) -> AttestationManifest {
    let (mut documents, layers): (Vec<_>, Vec<_>) =
        attestations.into_iter().map(|one| (one.content, one.descriptor)).unzip();
    let mut add = |media_type: &str, document: Value| {
        let text = document.to_string().into_bytes();
        let added = Descriptor::new(media_type, Digest::from_content(&text), text.len() as u64);
        documents.push(text);
        added
    };
    let diff_ids: Vec<Digest> = layers.iter().map(|layer| layer.digest).collect();
    let unknown = IndexPlatform { architecture: "unknown".into(), os: "unknown".into(), variant: None };
    let config = json!({
        "architecture": unknown.architecture,
        "os": unknown.os,
        "config": {},
        "rootfs": {"type": "layers", "diff_ids": diff_ids},
    });
    let config = add(OCI_CONFIG, config);
    let manifest = json!({"schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": config, "layers": layers});
    let annotations = BTreeMap::from([
        ("vnd.docker.reference.type".to_owned(), "attestation-manifest".to_owned()),
        ("vnd.docker.reference.digest".to_owned(), subject.to_string()),
    ]);
    let entry = add(OCI_MANIFEST, manifest);
    AttestationManifest {
        entry: Descriptor { platform: Some(unknown), annotations: Some(annotations), ..entry },
        documents,
    }
}

/// Returns an image's package URL, such as `pkg:docker/debian@12?platform=linux%2Famd64`.
pub fn package_url(name: &Reference, platform: &Platform) -> String {
    let path = match name.domain() {
        DEFAULT_DOMAIN => name.familiar_name(),
        domain => format!("{}/{}", domain.replace(':', "%3A"), name.path()),
    };
    let version = name.tag().map(|tag| format!("@{tag}")).unwrap_or_default();
    format!("pkg:docker/{path}{version}?platform={}", platform.to_string().replace('/', "%2F"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_have_package_urls() {
        let url = |name: &str| {
            package_url(&Reference::parse(name).unwrap(), &Platform::parse("linux/arm64").unwrap())
        };
        assert_eq!(url("debian:12"), "pkg:docker/debian@12?platform=linux%2Farm64");
        assert_eq!(url("x.io:5000/a/b:1"), "pkg:docker/x.io%3A5000/a/b@1?platform=linux%2Farm64");
    }
}
