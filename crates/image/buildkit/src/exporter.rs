//! An exporter is where the result of a build goes.

use crate::proto::moby::buildkit::v1::{Exporter as Wire, SolveRequest};
use gantry_model::reference::{InvalidReference, Reference};
use std::collections::BTreeMap;

/// One `--output`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exporter {
    /// Its place among the build's exporters, by which the client's session knows it.
    pub number: u32,
    /// Where the result goes.
    pub target: Target,
    /// Whether the files of each platform have a folder of their own; `None`: if there are several.
    pub splits_platforms: Option<bool>,
    /// Details, in the words of `--output`.
    pub attributes: BTreeMap<String, String>,
}

/// Where a result goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// The images of this node.
    Images {
        /// Names that the image gets, with tags.
        names: Vec<Reference>,
        /// Whether it then goes to the registries of its names.
        push: bool,
    },
    /// A directory of the client ([`crate::session::Session::send_directory`]); with several platforms each has a folder such as
    /// `linux_amd64`.
    Directory,
    /// An archive of the files ([`crate::session::Session::send_file`]).
    Archive,
    /// An archive with the image ([`crate::session::Session::send_file`]).
    Image {
        /// How it is laid out.
        layout: Layout,
        /// Names in it.
        names: Vec<Reference>,
    },
    /// An OCI layout of the client ([`crate::session::Store::Export`]). The client writes its index.
    Blobs {
        /// Names in it.
        names: Vec<Reference>,
    },
}

/// How an archive holds an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// As an OCI layout.
    Oci,
    /// As `docker save` writes it, which `docker load` reads.
    Docker,
}

/// Why an exporter can't be used.
#[derive(Debug, thiserror::Error)]
pub enum InvalidExporter {
    /// There is none of this kind.
    #[error("output type {0:?} does not exist: expected image, local, tar, oci or docker")]
    Kind(String),
    /// A name for the image is none.
    #[error("output type {kind}: name")]
    Name {
        /// The exporter.
        kind: String,
        /// What is wrong.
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

/// Reads the exporters of a build.
pub(crate) fn read(request: &SolveRequest) -> Result<Vec<Exporter>, InvalidExporter> {
    (0..).zip(wire(request)).map(|(number, exporter)| Exporter::read(number, exporter)).collect()
}

/// The exporters as the client wrote them. Old clients have only one.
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
