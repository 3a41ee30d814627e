//! `gantry compose pull`, `push` and `build`: the images of an application, without running it.

use super::unsupported::refuse;
use super::{Files, images, project};
use crate::command::image::push;
use crate::command::parse;
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_compose::Project;
use std::collections::BTreeSet;

/// Arguments of `pull`.
#[derive(Debug, Args)]
pub struct Pull {
    /// Go on with the other images when one can't be pulled
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Pull the images of services that the named ones depend on, too
    #[arg(long)]
    include_deps: bool,
    /// When to pull: always, or missing for those that are not here [default: always]
    #[arg(long, value_name = "WHEN", value_parser = ["always", "missing"])]
    policy: Option<String>,
    /// Images that are built are never pulled. Scripts that were written for docker compose say so
    #[arg(long, hide = true)]
    ignore_buildable: bool,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Arguments of `push`.
#[derive(Debug, Args)]
pub struct Push {
    /// Go on with the other images when one can't be pushed
    #[arg(long)]
    ignore_push_failures: bool,
    /// Push the images of services that the named ones depend on, too
    #[arg(long)]
    include_deps: bool,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Arguments of `build`.
#[derive(Debug, Args)]
pub struct Build {
    /// Set a variable of the Dockerfiles
    #[arg(long, value_name = "NAME=VALUE")]
    build_arg: Vec<String>,
    /// Run all steps again
    #[arg(long)]
    no_cache: bool,
    /// Ask registries for newer base images
    #[arg(long)]
    pull: bool,
    /// Push the images that have a name in the files
    #[arg(long)]
    push: bool,
    /// Use keys of an SSH agent: default, or NAME=SOCKET
    #[arg(long, value_name = "KEYS")]
    ssh: Vec<String>,
    /// Look for weak points in the Dockerfiles, and build nothing
    #[arg(long, conflicts_with = "push")]
    check: bool,
    /// State how the images were made: true, false, or mode=max with the arguments and the Dockerfile
    #[arg(long, value_name = "DETAIL")]
    provenance: Option<String>,
    /// State which packages are in the images
    #[arg(long, value_name = "BOOL")]
    sbom: Option<String>,
    #[arg(long, hide = true)]
    builder: Option<String>,
    #[arg(short, long, hide = true)]
    memory: Option<String>,
    #[arg(long, hide = true)]
    print: bool,
    /// What an image needs is always built. Scripts that were written for docker compose say so
    #[arg(long, hide = true)]
    with_dependencies: bool,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Pulls the images that are not built.
pub async fn pull(arguments: Pull, files: Files, context: &Context) -> Result<()> {
    let is_quiet = arguments.quiet || files.is_quiet();
    let project = chosen(files, arguments.services, arguments.include_deps, context).await?;
    let pulled = project.services.iter().filter(|(_, service)| service.build.is_none());
    let (own, any): (BTreeSet<String>, _) = (project.images().collect(), String::new());
    let mounted = images::mounted(&project).into_keys().filter(|image| !own.contains(*image));
    let pulled = pulled.map(|(_, service)| (&service.image, &service.platform));
    let images: BTreeSet<(&String, &String)> = pulled.chain(mounted.map(|image| (image, &any))).collect();
    let images = images.into_iter().filter(|(image, _)| !image.is_empty());
    let is_enough = arguments.policy.as_deref() == Some("missing");
    let pull = async |(image, platform): (&String, &String)| {
        if is_enough && images::is_here(image, context).await {
            return Ok(());
        }
        let pulled = images::pull(image, platform, is_quiet, context).await;
        pulled.map_err(|error| ImageError { image: image.clone(), error })
    };
    all(images, pull, arguments.ignore_pull_failures).await
}

/// The project with the named services, or all.
async fn chosen(
    files: Files,
    services: Vec<String>,
    with_needed: bool,
    context: &Context,
) -> Result<Project> {
    let mut project = project::read(files, services.clone(), context).await?;
    project.services.retain(|key, _| with_needed || services.is_empty() || services.contains(key));
    Ok(project)
}

/// The pull or push of one image has failed.
#[derive(Debug, thiserror::Error)]
#[error("{image}: {}", .error.sentence())]
struct ImageError {
    image: String,
    error: Error,
}

/// Does something with all images. What fails is told.
async fn all<I>(
    images: impl Iterator<Item = I>,
    operation: impl AsyncFn(I) -> Result<(), ImageError>,
    may_fail: bool,
) -> Result<()> {
    let mut failed = 0;
    for image in images {
        if let Err(reason) = operation(image).await {
            failed += 1;
            eprintln!("{reason}");
        }
    }
    if failed == 0 || may_fail { Ok(()) } else { Err(Error::Several(failed)) }
}

/// Pushes the images that are built here, and have a name in the files, with all their tags.
pub async fn push(arguments: Push, files: Files, context: &Context) -> Result<()> {
    let is_quiet = arguments.quiet || files.is_quiet();
    let project = chosen(files, arguments.services, arguments.include_deps, context).await?;
    let built = project.services.values().filter(|service| !service.image.is_empty());
    let images: BTreeSet<&String> = built
        .filter_map(|service| Some([&service.image].into_iter().chain(&service.build.as_ref()?.tags)))
        .flatten()
        .collect();
    let push = async |image: &String| {
        let words = is_quiet.then(|| "--quiet".to_owned()).into_iter().chain([image.clone()]).collect();
        let pushed = async { push::run(parse(words)?, context).await };
        pushed.await.map_err(|error| ImageError { image: image.clone(), error })
    };
    all(images.into_iter(), push, arguments.ignore_push_failures).await
}

/// Builds the images of all services that have a `build`.
pub async fn build(arguments: Build, files: Files, context: &Context) -> Result<()> {
    let builder = "the daemon builds by itself. `gantry --host` or `--node` chooses another one";
    let print = "Gantry has no bake files: `gantry compose config` shows what is built";
    refuse(&[
        (arguments.builder.is_some(), "--builder", builder),
        (arguments.memory.is_some(), "--memory", "builds have no limit of memory, as with BuildKit"),
        (arguments.print, "--print", print),
    ])?;
    let is_quiet = arguments.quiet || files.is_quiet();
    let project = project::read(files.clone(), arguments.services.clone(), context).await?;
    let switches =
        [("--no-cache", arguments.no_cache), ("--pull", arguments.pull), ("--check", arguments.check)];
    let switches = switches.into_iter().filter(|(_, is_on)| *is_on).map(|(flag, _)| flag.to_owned());
    let values = arguments.build_arg.iter().map(|value| format!("--build-arg={value}"));
    let keys = arguments.ssh.iter().map(|keys| format!("--ssh={keys}"));
    let statements = [("provenance", &arguments.provenance), ("sbom", &arguments.sbom)];
    let statements =
        statements.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", value.as_ref()?)));
    let flags: Vec<String> = switches.chain(values).chain(keys).chain(statements).collect();
    for key in images::order(&project) {
        if project.services.get(&key).is_some_and(|service| service.build.is_some()) {
            images::build(&project, &key, is_quiet, &flags, context).await?;
        }
    }
    if !arguments.push {
        return Ok(());
    }
    let quiet = is_quiet.then(|| "--quiet".to_owned());
    push(parse(quiet.into_iter().chain(arguments.services).collect())?, files, context).await
}
