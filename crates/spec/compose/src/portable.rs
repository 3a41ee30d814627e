//! Exports a project for use on other hosts. The export consists of a single Compose file, in which variables
//! are not yet substituted, and the environment and label files that the project references.

use crate::error::{Cause, Error, Fault, Within};
use crate::load::Interpolation;
use crate::output::{Output, yaml};
use crate::path;
use crate::project::{loader, locate, merge};
use crate::project_env::read_text;
use crate::request::{Host, Request, Skip};
use crate::tree::{Map, Node, Value};
use gantry_model::digest::Digest;
use std::collections::BTreeMap;

/// A self-contained copy of a project.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Portable {
    /// Contents of the merged Compose file.
    pub text: String,
    /// Contents of the environment and label files, keyed by path relative to the Compose file.
    pub files: BTreeMap<String, String>,
}

/// Bundles a project for publishing. `images` overrides image references by service name.
///
/// # Errors
///
/// Returns [`Cause::Stays`] if a secret comes from a file, a service has `build` but no `image`, or the path
/// of a bundled file contains variables. Also fails if a file is unreadable or invalid.
pub fn portable(
    request: &Request,
    images: &BTreeMap<String, String>,
    host: &dyn Host,
) -> Result<Portable, Error> {
    let loader = loader(host, Interpolation::Keep);
    let skip = Skip { normalization: true, paths: true, ..request.skip };
    let request = Request { skip, ..request.clone() };
    let make = || {
        let merged = merge(&request, &loader)?;
        let mut tree = merged.tree;
        let mut bundled = BundledFiles { dir: merged.env.dir, host, files: BTreeMap::new() };
        for (name, service) in entries(&mut tree, "services") {
            bundled.service(service, images.get(name)).within(name).within("services")?;
        }
        for (name, config) in entries(&mut tree, "configs") {
            bundled.config(config).within(name).within("configs")?;
        }
        for (name, secret) in entries(&mut tree, "secrets") {
            if let Some(file) = secret.get("file") {
                let reason = "file-based secrets cannot be published. Define the secret with `environment` or `external` instead";
                return Err(file.fault(Cause::Stays(reason))).within("file").within(name).within("secrets");
            }
        }
        Ok(Portable { text: yaml::print(&Output::from(&tree)), files: bundled.files })
    };
    make().map_err(|fault| locate(fault, &loader))
}

fn entries<'a>(tree: &'a mut Node, section: &str) -> impl Iterator<Item = (&'a str, &'a mut Node)> {
    let map = tree.get_mut(section).and_then(Node::map_mut);
    map.into_iter().flat_map(Map::iter_mut).map(|(name, node)| (name.as_ref(), node))
}

/// Collects the files to bundle with the Compose file.
struct BundledFiles<'a> {
    dir: String,
    host: &'a dyn Host,
    files: BTreeMap<String, String>,
}

impl BundledFiles<'_> {
    fn service(&mut self, service: &mut Node, image: Option<&String>) -> Result<(), Fault> {
        if let Some(build) = service.get("build")
            && service.get("image").is_none()
        {
            let reason = "cannot publish a service that has `build` but no `image`. Add an `image` key that specifies where to push the built image";
            return Err(build.fault(Cause::Stays(reason))).within("build");
        }
        for (_, file) in service.get_mut("env_file").into_iter().flat_map(Node::children_mut) {
            let is_optional =
                file.get("required").is_some_and(|required| required.value == Value::Bool(false));
            if let Some(path) = file.get_mut("path") {
                self.pack(path, is_optional).within("env_file")?;
            }
        }
        for (_, file) in service.get_mut("label_file").into_iter().flat_map(Node::children_mut) {
            self.pack(file, false).within("label_file")?;
        }
        let Some(map) = service.map_mut() else { return Ok(()) };
        // These sections refer to local source code.
        map.remove("build");
        map.remove("develop");
        if let (Some(node), Some(image)) = (map.get_mut("image"), image) {
            node.value = Value::text(image.as_str());
        }
        Ok(())
    }

    /// Inlines a config's `file` as `content`.
    fn config(&self, config: &mut Node) -> Result<(), Fault> {
        let Some(file) = config.get("file") else { return Ok(()) };
        let text = self.read(file).within("file")?;
        let at = file.at;
        if let Some(map) = config.map_mut() {
            map.remove("file");
            map.insert("content".into(), Node::new(Value::text(text.replace('$', "$$")), at));
        }
        Ok(())
    }

    /// Adds the file at `path` to the export, and names the copy after a hash of its contents. Then changes
    /// `path` to that new name.
    fn pack(&mut self, path: &mut Node, is_optional: bool) -> Result<(), Fault> {
        let text = match self.read(path) {
            Err(fault) if is_optional && matches!(*fault.cause, Cause::Read { .. }) => return Ok(()),
            text => text?,
        };
        let name = format!("{}.env", Digest::from_content(text.as_bytes()).hex());
        path.value = Value::text(name.as_str());
        self.files.insert(name, text);
        Ok(())
    }

    fn read(&self, path: &Node) -> Result<String, Fault> {
        let name = path.text().unwrap_or_default();
        if name.contains('$') {
            return Err(
                path.fault(Cause::Stays("cannot publish this file because its path contains variables"))
            );
        }
        let read = read_text(&path::join(&self.dir, name), self.host);
        read.map_err(|fault| Fault { at: Some(path.at), ..fault })
    }
}
