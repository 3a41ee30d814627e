//! A project that can go to another machine: one Compose file, whose variables are still in it, and the files with variables
//! and labels that belong to it.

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

/// The files of such a project.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Portable {
    /// The Compose file.
    pub text: String,
    /// The other files, by the names under which the Compose file looks for them beside it.
    pub files: BTreeMap<String, String>,
}

/// Makes a project portable. `images` are names that replace those of services. Whatever only this machine has is an error.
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
                let reason = "a secret is not published. Use `environment` or `external` in place of a file";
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

/// The files that come along.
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
            let reason = "whoever runs it can't build it. Add an `image`, under which it is pushed";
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
        // They are about sources.
        map.remove("build");
        map.remove("develop");
        if let (Some(node), Some(image)) = (map.get_mut("image"), image) {
            node.value = Value::text(image.as_str());
        }
        Ok(())
    }

    /// A file becomes the content of its config.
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

    /// Takes a file along, and gives it a name that no other one has.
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
            return Err(path.fault(Cause::Stays("the path of a file that is published can't have variables")));
        }
        let read = read_text(&path::join(&self.dir, name), self.host);
        read.map_err(|fault| Fault { at: Some(path.at), ..fault })
    }
}
