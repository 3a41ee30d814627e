//! Digests of what an application is made from, which tell whether a commit changes it.
//!
//! There are two. One has the whole build contexts, and needs no build. The other has the images instead, for
//! a context such as the root of a monorepo, of which a build uses only a part.

use crate::error::Result;
use gantry_compose::Project;
use gantry_compose::application::Image;
use gantry_endpoints::worker::Checkout;
use gantry_model::digest::Digest;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;

/// The digest of everything but the builds.
pub(super) struct Inputs(String);

fn digest(value: &impl Debug) -> String {
    Digest::from_content(format!("{value:?}").as_bytes()).hex()
}

/// Returns a value that changes with the content of a file or directory. `None` if it is not in the checkout.
pub(super) fn content_id(path: &Path, checkout: &Checkout) -> Option<String> {
    let path = std::fs::canonicalize(path).ok()?;
    let relative = path.strip_prefix(&checkout.root).ok()?;
    if let Ok(metadata) = path.metadata()
        && metadata.is_file()
    {
        return Some(digest(&(Digest::from_content(&std::fs::read(&path).ok()?), metadata.permissions())));
    }
    // A directory in a submodule has no entry of its own.
    let tree = |dir: &Path| Some(digest(&(checkout.trees.get(dir.to_str()?)?, relative)));
    relative.ancestors().find_map(tree)
}

fn files_of(project: &Project, mounted: impl Iterator<Item: Debug>) -> Result<String> {
    Ok(digest(&(crate::project::contents(project)?, Vec::from_iter(mounted))))
}

impl Inputs {
    /// Covers only the repository's files, and not the variables. `mounted` are those that services mount.
    pub fn of_files(
        project: &Project,
        mounted: impl Iterator<Item: Debug>,
        checkout: &Checkout,
    ) -> Result<Self> {
        let loaded =
            Vec::from_iter(project.locations.inputs.iter().map(|it| content_id(Path::new(it), checkout)));
        Ok(Self(digest(&(loaded, files_of(project, mounted)?))))
    }

    /// Covers the loaded project, in which a comment or an unused variable changes nothing.
    pub fn new(project: &Project, mounted: impl Iterator<Item: Debug>, has_made_file: bool) -> Result<Self> {
        let mut own = project.clone();
        // A generated file repeats the port that the last deployment has chosen.
        let ports = own.services.values_mut().flat_map(|it| &mut it.ports);
        ports.filter(|_| has_made_file).for_each(|it| it.published = None);
        let secrets = Vec::from_iter(project.secrets.values().map(|it| &it.value.0));
        let configs = Vec::from_iter(project.configs.values().map(|it| &it.content));
        Ok(Self(digest(&(own.to_yaml(), secrets, configs, files_of(project, mounted)?))))
    }

    pub fn with_contexts(&self, project: &Project, checkout: &Checkout) -> String {
        let mut paths = Vec::new();
        for build in project.services.values().filter_map(|it| it.build.as_ref()) {
            // The Dockerfile may be outside the context, or a link to a file there.
            let names = [build.dockerfile.as_str(), "dockerfile", ".dockerignore"].map(str::to_owned);
            let names = names.into_iter().chain([format!("{}.dockerignore", build.dockerfile)]);
            paths.extend(names.map(|name| Path::new(&build.context).join(name)));
            paths.extend(build.additional_contexts.values().chain([&build.context]).map(Into::into));
        }
        digest(&(&self.0, Vec::from_iter(paths.iter().map(|path| content_id(path, checkout)))))
    }

    pub fn with_images(&self, images: &BTreeMap<String, Image>) -> String {
        digest(&(&self.0, images))
    }
}
