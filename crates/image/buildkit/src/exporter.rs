//! Exporters: the output destinations of a build.

use crate::proto::moby::buildkit::v1::{Exporter as Wire, SolveRequest};
use gantry_model::reference::{InvalidReference, Reference};
use std::collections::BTreeMap;

/// A parsed `--output` option.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exporter {
    /// Position of this exporter in the build's exporter list. The client's session uses it as the exporter's
    /// ID.
    pub number: u32,
    /// Output destination.
    pub target: Target,
    /// Whether the output for each platform is written to a separate subdirectory. If `None`, subdirectories
    /// are used only when the build has multiple platforms.
    pub splits_platforms: Option<bool>,
    /// Raw `--output` attributes.
    pub attributes: BTreeMap<String, String>,
}

/// The destination of an exporter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// The node's image store.
    Images {
        /// Tagged names to assign to the image.
        names: Vec<Reference>,
        /// Whether to also push each name to its registry.
        push: bool,
    },
    /// A directory on the client ([`crate::session::Session::send_directory`]). Multi-platform builds use
    /// subdirectories such as `linux_amd64`.
    Directory,
    /// A tar archive of the root file system ([`crate::session::Session::send_file`]).
    Archive,
    /// An image archive ([`crate::session::Session::send_file`]).
    Image {
        /// Archive format.
        layout: Layout,
        /// Image names to record in the archive.
        names: Vec<Reference>,
    },
    /// An OCI layout directory on the client ([`crate::session::Store::Export`]). The client writes the
    /// index.
    Blobs {
        /// Image names to record in the layout.
        names: Vec<Reference>,
    },
}

/// The format of an image archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// OCI image layout.
    Oci,
    /// The format of `docker save` and `docker load`.
    Docker,
}

/// An error in an `--output` option.
#[derive(Debug, thiserror::Error)]
pub enum InvalidExporter {
    /// The output type is unknown.
    #[error("unknown output type {0:?}: expected image, local, tar, oci or docker")]
    Kind(String),
    /// The `name` attribute is not a valid image reference.
    #[error("invalid image name for output type {kind}")]
    Name {
        /// The output type.
        kind: String,
        /// The underlying parse error.
        source: InvalidReference,
    },
}

impl Exporter {
    fn read(number: u32, wire: Wire) -> Result<Exporter, InvalidExporter> {
        let attributes = wire.attrs;
        let is_true = |name: &str| attributes.get(name).is_some_and(|value| value == "true" || value == "1");
        let names = || names(&wire.r#type, &attributes);
        let target = match wire.r#type.as_str() {
            "oci" | "docker"
                if attributes.get("tar").is_some_and(|value| value == "false" || value == "0") =>
            {
                Target::Blobs { names: names()? }
            }
            "moby" | "image" => Target::Images { names: names()?, push: is_true("push") },
            "local" => Target::Directory,
            "tar" => Target::Archive,
            "oci" => Target::Image { layout: Layout::Oci, names: names()? },
            "docker" => Target::Image { layout: Layout::Docker, names: names()? },
            kind => return Err(InvalidExporter::Kind(kind.chars().take(100).collect())),
        };
        let splits_platforms = attributes.contains_key("platform-split").then(|| is_true("platform-split"));
        Ok(Exporter { number, target, splits_platforms, attributes })
    }
}

/// Parses the exporters of a solve request.
pub(crate) fn read(request: &SolveRequest) -> Result<Vec<Exporter>, InvalidExporter> {
    (0..).zip(wire(request)).map(|(number, exporter)| Exporter::read(number, exporter)).collect()
}

/// Returns the raw exporters, falling back to the single-exporter fields used by older clients.
pub(crate) fn wire(request: &SolveRequest) -> Vec<Wire> {
    if request.exporters.is_empty() && !request.old_exporter.is_empty() {
        let (r#type, attrs) = (request.old_exporter.clone(), request.old_exporter_attrs.clone());
        return vec![Wire { r#type, attrs }];
    }
    request.exporters.clone()
}

fn names(kind: &str, attributes: &BTreeMap<String, String>) -> Result<Vec<Reference>, InvalidExporter> {
    let names = attributes.get("name").map(String::as_str).unwrap_or_default();
    let parse = |name: &str| match Reference::parse(name.trim()) {
        Ok(reference) => Ok(reference.with_default_tag()),
        Err(source) => Err(InvalidExporter::Name { kind: kind.to_owned(), source }),
    };
    names.split(',').filter(|name| !name.trim().is_empty()).map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exporter(kind: &str, attributes: &[(&str, &str)]) -> Result<Exporter, InvalidExporter> {
        let attrs =
            attributes.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Exporter::read(0, Wire { r#type: kind.to_owned(), attrs })
    }

    #[test]
    fn names_become_whole_references() {
        let Target::Images { names, push } =
            exporter("moby", &[("name", "a,b:2"), ("push", "true")]).unwrap().target
        else {
            panic!("moby is the exporter to this node's images")
        };
        assert!(push);
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        assert_eq!(names, ["docker.io/library/a:latest", "docker.io/library/b:2"]);
    }

    #[test]
    fn an_unknown_exporter_and_a_wrong_name_are_refused() {
        assert!(exporter("floppy", &[]).is_err());
        assert!(exporter("moby", &[("name", "A B")]).is_err());
    }
}
