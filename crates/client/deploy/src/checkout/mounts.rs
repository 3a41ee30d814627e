//! Read-only bind mounts of a repository's files.
//!
//! The checkout is temporary and only on the leader, so each source becomes an image. Like any other, that
//! reaches all nodes and is kept for a rollback.

use super::inputs::content_id;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::project;
use gantry_client::build::{self, LocalDockerfile, Options, Source};
use gantry_compose::Project;
use gantry_compose::model::{ImageOptions, Mount, MountKind};
use gantry_endpoints::docker::{InspectImage, TagImage};
use gantry_endpoints::images::PullServiceImage;
use gantry_endpoints::worker::Checkout;
use gantry_model::digest::Digest;
use gantry_model::service::LABEL_STACK;
use gantry_model::team::TEAM_LABEL;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The label with [`Files::content_id`].
const LABEL_CONTENT: &str = "org.gantry.content";
/// The directory in the image, and the name in it of a single file.
const DIR: &str = "files";
const FILE: &str = "file";

/// A file or directory that services mount.
#[derive(Debug)]
pub(super) struct Files {
    path: PathBuf,
    content_id: String,
}

/// Turns the bind mounts of the checkout into image mounts. Returns the images to build, by name.
/// `as_written` is the project with unresolved paths.
pub(super) fn replace(
    project: &mut Project,
    as_written: &Project,
    checkout: &Checkout,
) -> Result<BTreeMap<String, Files>> {
    let mut images = BTreeMap::new();
    for (key, service) in &mut project.services {
        let section = if service.triggers.is_some() { "jobs" } else { "services" };
        for mount in service.volumes.iter_mut().filter(|it| it.kind == MountKind::Bind) {
            let mut written = as_written.services.get(key).into_iter().flat_map(|it| &it.volumes);
            let written = written.find(|it| it.target == mount.target).map_or(&mount.source, |it| &it.source);
            let source = Path::new(&mount.source);
            if written.starts_with('/') && !source.starts_with(&checkout.root) {
                continue;
            }
            let refuse = |reason: &str| {
                let place = project.locations.prefix(&format!("services.{key}.volumes"));
                Error::invalid(format!("{place}{section}.{key}.volumes: cannot mount {written}: {reason}"))
            };
            if !mount.read_only {
                return Err(refuse(
                    "the checkout is temporary, so what the container writes would be lost. Add :ro, or use a named volume",
                ));
            }
            let found = std::fs::canonicalize(source).ok().zip(content_id(source, checkout));
            let (path, content_id) =
                found.ok_or_else(|| refuse("the repository has no such file or directory"))?;
            let subpath = if path.is_dir() { DIR.to_owned() } else { format!("{DIR}/{FILE}") };
            let hash = Digest::from_content(path.as_os_str().as_encoded_bytes()).hex();
            let name = format!("{}-files-{}", project.name, &hash[..8]);
            *mount = Mount {
                kind: MountKind::Image,
                source: name.clone(),
                target: mount.target.clone(),
                read_only: true,
                image: Some(ImageOptions { subpath, ..ImageOptions::default() }),
                ..Mount::default()
            };
            images.insert(name, Files { path, content_id });
        }
    }
    Ok(images)
}

async fn has_content(image: &str, content_id: &str, context: &Context) -> bool {
    let found = context.client.call(InspectImage { name: image.into(), indexes: false }).await;
    found.is_ok_and(|it| it.config.labels.get(LABEL_CONTENT).is_some_and(|id| id == content_id))
}

/// Gives `name` to the image that a service mounts now, if that has the content. An earlier leader has built
/// it.
async fn reuse(project: &Project, name: &str, content_id: &str, context: &Context) -> Result<bool> {
    for service in project::services(&project.name, context).await? {
        let wanted = project.services.get(project::key(&service)).into_iter().flat_map(|it| &it.volumes);
        let targets = Vec::from_iter(wanted.filter(|it| it.source == name).map(|it| &it.target));
        let spec = &service.spec;
        let mut mounts = spec.task_template.mounts().iter();
        let Some(mount) = mounts.find(|it| it.r#type == "image" && targets.contains(&&it.target)) else {
            continue;
        };
        // If no node has it any more, it is built again.
        drop(context.client.call(PullServiceImage { id: spec.name.clone() }).await);
        if has_content(&mount.source, content_id, context).await {
            let request = TagImage { name: mount.source.clone(), repo: name.into(), tag: None };
            return context.client.call(request).await.map(|()| true);
        }
    }
    Ok(false)
}

/// Builds the images whose files have changed. Any build could have another ID, and so restart a database.
pub(super) async fn build(
    project: &Project,
    images: &BTreeMap<String, Files>,
    context: &Context,
) -> Result<()> {
    for (name, Files { path, content_id }) in images {
        if has_content(name, content_id, context).await || reuse(project, name, content_id, context).await? {
            continue;
        }
        let failed = || Error::io(format!("copy {}", path.display()));
        let single = path.is_file().then(tempfile::tempdir).transpose().map_err(failed())?;
        if let Some(dir) = &single {
            std::fs::copy(path, dir.path().join(FILE)).map_err(failed())?;
        }
        let recipe =
            LocalDockerfile { text: format!("FROM scratch\nCOPY . /{DIR}/\n"), ..Default::default() };
        let source =
            Source::Dir { context: Some(single.as_ref().map_or(&**path, |it| it.path()).into()), recipe };
        let team = gantry_compose::application::team(project).map(|it| (TEAM_LABEL, it));
        let labels = [(LABEL_CONTENT, content_id.clone()), (LABEL_STACK, project.name.clone())]
            .into_iter()
            .chain(team);
        let labels = labels.map(|(key, value)| (key.to_owned(), value)).collect();
        let options = Options { names: vec![name.clone()], labels, ..Options::default() };
        build::run(&source, &options, &mut String::new(), &context.quiet(true)).await?;
    }
    Ok(())
}
