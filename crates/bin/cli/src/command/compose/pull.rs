//! `gantry compose pull`, `push` and `build`: manage an application's images without deploying it.

use super::unsupported::refuse;
use super::{Files, images, preview};
use crate::command::build::subrequest::Subrequest;
use crate::command::image::push;
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_client::build::{BuildOutcome, Options};
use gantry_client::event::Operation;
use gantry_compose::Project;
use std::collections::BTreeSet;

/// Arguments of `pull`.
#[derive(Debug, Args)]
pub struct Pull {
    /// Ignore images that fail to pull
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Also pull services declared as dependencies
    #[arg(long)]
    include_deps: bool,
    /// Apply pull policy [default: always]
    #[arg(long, value_name = "WHEN", value_parser = ["always", "missing"])]
    policy: Option<String>,
    /// Accepted for compatibility; buildable images are never pulled
    #[arg(long, hide = true)]
    ignore_buildable: bool,
    // These two flags have no effect in Docker Compose either.
    #[arg(long, hide = true)]
    parallel: bool,
    #[arg(long, hide = true)]
    no_parallel: bool,
    /// Show what would be pulled without pulling it
    #[arg(long)]
    dry_run: bool,
    /// Pull without printing progress information
    #[arg(short, long)]
    quiet: bool,
    /// Services to pull [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Arguments of `push`.
#[derive(Debug, Default, Args)]
pub struct Push {
    /// Ignore images that fail to push
    #[arg(long)]
    ignore_push_failures: bool,
    /// Also push images of services declared as dependencies
    #[arg(long)]
    include_deps: bool,
    /// Push without printing progress information
    #[arg(short, long)]
    quiet: bool,
    /// Services to push [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Arguments of `build`.
#[derive(Debug, Args)]
pub struct Build {
    /// Set build-time variables for services
    #[arg(long, value_name = "NAME=VALUE")]
    build_arg: Vec<String>,
    /// Do not use cache when building the image
    #[arg(long)]
    no_cache: bool,
    /// Always attempt to pull a newer version of the image
    #[arg(long)]
    pull: bool,
    /// Push the images of services that set `image`
    #[arg(long)]
    push: bool,
    /// SSH agent to expose to the build: default or NAME=SOCKET
    #[arg(long, value_name = "KEYS")]
    ssh: Vec<String>,
    /// Check the Dockerfiles without building
    #[arg(long, conflicts_with = "push")]
    check: bool,
    /// Add a provenance attestation: true, false, or mode=max to include build arguments and the Dockerfile
    #[arg(long, value_name = "DETAIL")]
    provenance: Option<String>,
    /// Add a software bill of materials (SBOM) attestation
    #[arg(long, value_name = "BOOL")]
    sbom: Option<String>,
    #[arg(long, hide = true)]
    builder: Option<String>,
    #[arg(short, long, hide = true)]
    memory: Option<String>,
    #[arg(long, hide = true)]
    print: bool,
    /// Same as `gantry compose --progress`
    #[arg(long, hide = true)]
    pub progress: Option<String>,
    // These four flags have no effect in Docker Compose either.
    #[arg(long, hide = true)]
    parallel: bool,
    #[arg(long, hide = true)]
    compress: bool,
    #[arg(long, hide = true)]
    force_rm: bool,
    #[arg(long, hide = true)]
    no_rm: bool,
    /// Accepted for compatibility; dependencies are always built
    #[arg(long, hide = true)]
    with_dependencies: bool,
    /// Suppress the build output
    #[arg(short, long)]
    quiet: bool,
    /// Services to build [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Pulls the images of services that have no `build` section.
pub async fn pull(arguments: Pull, files: Files, context: &Context) -> Result<()> {
    let context = &context.quiet(arguments.quiet);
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
        if arguments.dry_run {
            preview::report(Operation::Pull, "Image", image, context);
            return Ok(());
        }
        let pulled = images::pull(&project, image, platform, context).await;
        pulled.map_err(|error| ImageError { image: image.clone(), error })
    };
    all(images, pull, arguments.ignore_pull_failures).await
}

/// Loads the project and keeps only the services listed in `services`. If the list is empty, all services are
/// kept. If `with_needed` is set, the dependencies of the listed services are kept too.
async fn chosen(
    files: Files,
    services: Vec<String>,
    with_needed: bool,
    context: &Context,
) -> Result<Project> {
    let mut project = files.load(services.clone(), context).await?;
    project.services.retain(|key, _| with_needed || services.is_empty() || services.contains(key));
    Ok(project)
}

/// A failure to pull or push one image.
#[derive(Debug, thiserror::Error)]
#[error("{image}: {}", .error.sentence())]
struct ImageError {
    image: String,
    error: Error,
}

/// Runs `operation` on every image. If the operation fails for an image, prints the error and continues with
/// the next image. At the end, returns an error if there were failures and `may_fail` is `false`.
async fn all<I>(
    images: impl Iterator<Item = I>,
    operation: impl AsyncFn(I) -> Result<(), ImageError>,
    may_fail: bool,
) -> Result<()> {
    let mut failed = 0;
    for image in images {
        if let Err(reason) = operation(image).await {
            failed += 1;
            message!("{reason}");
        }
    }
    if failed == 0 || may_fail { Ok(()) } else { Err(Error::Several(failed)) }
}

/// Pushes all tags of the services that have both `build` and `image`.
pub async fn push(arguments: Push, files: Files, context: &Context) -> Result<()> {
    let context = &context.quiet(arguments.quiet);
    let project = chosen(files, arguments.services, arguments.include_deps, context).await?;
    let built = project.services.values().filter(|service| !service.image.is_empty());
    let images: BTreeSet<&String> = built
        .filter_map(|service| Some([&service.image].into_iter().chain(&service.build.as_ref()?.tags)))
        .flatten()
        .collect();
    let push = async |image: &String| {
        let options = push::Arguments { quiet: context.is_quiet, image: image.clone(), ..Default::default() };
        let pushed = push::run(options, context);
        pushed.await.map_err(|error| ImageError { image: image.clone(), error })
    };
    all(images.into_iter(), push, arguments.ignore_push_failures).await
}

/// Builds the image of every service with a `build` section.
pub async fn build(arguments: Build, files: Files, context: &Context) -> Result<()> {
    let builder = "not supported, because builds run on the daemon. To build on a different daemon, use `gantry --host` or `--node`";
    let print = "bake files are not supported; run `gantry compose config` to see the build configuration";
    refuse(&[
        (arguments.builder.is_some(), "--builder", builder),
        (
            arguments.memory.is_some(),
            "--memory",
            "memory limits are not supported for builds (BuildKit does not support them either)",
        ),
        (arguments.print, "--print", print),
    ])?;
    let context = &context.quiet(arguments.quiet);
    let project = files.clone().load(arguments.services.clone(), context).await?;
    let check = Subrequest::parse(if arguments.check { "check" } else { "build" })?;
    // Flags override the Compose file.
    let apply_flags = |options: &mut Options| {
        (options.no_cache, options.pull) =
            (options.no_cache || arguments.no_cache, options.pull || arguments.pull);
        options.build_arg.extend_from_slice(&arguments.build_arg);
        options.ssh.extend_from_slice(&arguments.ssh);
        options.provenance = arguments.provenance.clone().or(options.provenance.take());
        options.sbom = arguments.sbom.clone().or(options.sbom.take());
        options.subrequest = check.as_ref().map(|it| it.id);
    };
    for key in images::order(&project).iter().filter(|key| project.services[*key].build.is_some()) {
        let built = images::build::run(&project, key, apply_flags, &mut String::new(), context).await?;
        if let (BuildOutcome::Report(report), Some(check)) = (built, &check) {
            check.answer(&report)?;
        }
    }
    if !arguments.push {
        return Ok(());
    }
    push(Push { services: arguments.services, ..Push::default() }, files, context).await
}
