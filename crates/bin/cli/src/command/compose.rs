//! `gantry up`, `gantry down` and `gantry compose`: manage applications defined in Compose files.
//!
//! Compose services run as cluster services. A standalone node acts as a single-node cluster.

/// Like `eprintln!`, but prints a JSON log entry if `--progress json` is set.
macro_rules! message {
    ($($format:tt)*) => {
        $crate::console::json::message(&format!($($format)*))
    };
}

pub mod config;
mod digests;
pub mod down;
mod events;
mod exec;
mod exit_condition;
mod list;
mod list_images;
mod logs;
mod output;
mod package;
mod per_container;
mod ps;
mod publish;
mod pull;
pub mod releases;
mod rm;
mod run;
mod scale;
mod single_container;
pub mod stop;
mod unsupported;
pub mod up;
mod updates;
mod volumes;
mod wait;
mod watch;

use crate::console::{Console, build::Mode};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::{Args, Subcommand};
use gantry_compose::{Cause, Project, Request, Skip, UnusedResources};
use gantry_deploy::local_host::LocalHost;
use gantry_deploy::{containers, images, load, local_host, preview, project, provider, remote, resources};
use gantry_resources::release::Release;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use unsupported::refuse;

/// The Docker Compose release whose commands and file format are implemented.
const COMPOSE_VERSION: &str = "5.5.1";

/// Arguments of `gantry compose`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    project: Files,
    /// Show what would change without applying it
    #[arg(long, global = true)]
    dry_run: bool,
    #[command(subcommand)]
    action: Action,
}

/// Subcommands of `gantry compose`.
#[derive(Debug, Subcommand)]
pub enum Action {
    /// Deploy or update an application
    Up(Box<up::Arguments>),
    /// Create an application without starting containers
    Create(Box<up::Arguments>),
    /// Stop and remove an application
    Down(down::Arguments),
    /// List containers
    Ps(ps::Arguments),
    /// View output from containers
    Logs(logs::Arguments),
    /// Execute a command in a running service container
    Exec(exec::Arguments),
    /// Attach local standard input, output, and error streams to a service's running container
    Attach(single_container::Attach),
    /// Create a new image from a service container's changes
    Commit(single_container::Commit),
    /// Receive real time events from containers
    Events(events::Arguments),
    /// Display a live stream of container resource usage statistics
    Stats(per_container::Stats),
    /// Copy files between service containers and the local filesystem
    Cp(per_container::Copy),
    /// Display the running processes
    Top(per_container::Services),
    /// Print the public port for a port binding
    Port(per_container::Port),
    /// List images used by the created containers
    Images(list_images::Arguments),
    /// List volumes
    Volumes(volumes::Arguments),
    /// Force stop service containers, or send them a signal
    Kill(per_container::Kill),
    /// Pause services
    Pause(per_container::Services),
    /// Unpause services
    Unpause(per_container::Services),
    /// Show version information
    Version(Version),
    /// Run a one-off command on a service
    Run(Box<run::Arguments>),
    /// Restart services, one container at a time
    Restart(stop::Restart),
    /// Stop services
    Stop(stop::Stop),
    /// Start stopped services
    Start(stop::Start),
    /// Block until service containers stop
    Wait(wait::Arguments),
    /// Remove stopped services
    Rm(rm::Arguments),
    /// List applications
    Ls(list::Arguments),
    /// Scale services
    Scale(scale::Arguments),
    /// Watch source files and update running containers when they change
    Watch(watch::Arguments),
    /// List the releases of an application
    Releases(releases::ListArgs),
    /// Show whether the tags of the images point to new ones
    Updates(updates::Arguments),
    /// Roll back to an earlier release
    Rollback(releases::RollbackArgs),
    /// Export an application with its images, or a container's filesystem, as an archive
    Export(package::Export),
    /// Install an application from an exported archive (works offline)
    Install(package::Install),
    /// Pull service images
    Pull(pull::Pull),
    /// Push built service images
    Push(pull::Push),
    /// Publish the Compose file to a registry for use with `-f oci://NAME`
    Publish(publish::Arguments),
    /// Build or rebuild services
    Build(pull::Build),
    /// Parse, resolve and render Compose files in canonical format
    #[command(visible_alias = "convert")]
    Config(Box<config::Arguments>),
    /// Convert Compose files into another model (not supported)
    #[command(hide = true)]
    Bridge(UnsupportedArgs),
    /// Experimental Docker Compose commands (not supported)
    #[command(hide = true)]
    Alpha(UnsupportedArgs),
}

/// Arguments of an unsupported Docker Compose command.
#[derive(Debug, Args)]
pub struct UnsupportedArgs {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    words: Vec<String>,
}

impl UnsupportedArgs {
    fn refuse(self, group: &str, reason: &str) -> Result<()> {
        let command = std::iter::once(group.to_owned()).chain(self.words).collect::<Vec<_>>().join(" ");
        Err(Error::invalid(format!("gantry compose {command}: {reason}")))
    }
}

impl Action {
    /// Returns whether this subcommand accepts `--dry-run`. A subcommand accepts the flag if it supports dry
    /// runs or if it never changes anything.
    fn can_be_dry(&self) -> bool {
        use Action::{
            Config, Create, Down, Events, Images, Logs, Ls, Port, Ps, Releases, Rollback, Stats, Top, Up,
            Version,
        };
        let tells =
            matches!(self, Up(_) | Create(_) | Down(_) | Config(_) | Version(_) | Releases(_) | Rollback(_));
        let lists = matches!(self, Ps(_) | Logs(_) | Ls(_) | Images(_) | Action::Volumes(_) | Port(_));
        let previews =
            matches!(self, Action::Stop(_) | Action::Start(_) | Action::Restart(_) | Action::Pull(_));
        tells || previews || lists || matches!(self, Events(_) | Stats(_) | Top(_))
    }
}

/// Arguments of `version`.
#[derive(Debug, Args)]
pub struct Version {
    /// Show only the number of the compatible Docker Compose version
    #[arg(long)]
    short: bool,
    /// Format the output (json)
    #[arg(short, long, hide = true)]
    format: Option<String>,
}

impl Version {
    /// Prints the version. Tools compare it with Docker Compose's releases to detect features.
    fn print(&self) -> Result<()> {
        let version = env!("CARGO_PKG_VERSION");
        match self.format.as_deref() {
            Some("json") => table::line(
                &serde_json::json!({"version": format!("v{COMPOSE_VERSION}"), "gantry": version}).to_string(),
            ),
            _ if self.short => table::line(COMPOSE_VERSION),
            _ => table::line(&format!("Docker Compose version v{COMPOSE_VERSION} (Gantry {version})")),
        }
        Ok(())
    }
}

/// Arguments of `gantry up`.
#[derive(Debug, Args)]
pub struct Up {
    #[command(flatten)]
    project: Files,
    #[command(flatten)]
    arguments: up::Arguments,
}

/// Arguments of `gantry releases`.
#[derive(Debug, Args)]
pub struct Releases {
    #[command(flatten)]
    project: Files,
    #[command(flatten)]
    arguments: releases::ListArgs,
}

/// Arguments of `gantry rollback`.
#[derive(Debug, Args)]
pub struct Rollback {
    #[command(flatten)]
    project: Files,
    #[command(flatten)]
    arguments: releases::RollbackArgs,
}

/// Arguments of `gantry down`.
#[derive(Debug, Args)]
pub struct Down {
    #[command(flatten)]
    project: Files,
    #[command(flatten)]
    arguments: down::Arguments,
}

impl Up {
    /// Deploys the application.
    pub async fn run(self, context: &Context) -> Result<()> {
        let context = self.project.apply(context)?;
        up::run(self.arguments, self.project, &context).await
    }
}

impl Releases {
    /// Lists the releases.
    pub async fn run(self, context: &Context) -> Result<()> {
        let context = self.project.apply(context)?;
        releases::show(self.arguments, self.project, &context).await
    }
}

impl Rollback {
    /// Rolls back to an earlier release.
    pub async fn run(self, context: &Context) -> Result<()> {
        let context = self.project.apply(context)?;
        releases::back(self.arguments, self.project, &context).await
    }
}

impl Down {
    /// Removes the application.
    pub async fn run(self, context: &Context) -> Result<()> {
        let context = self.project.apply(context)?;
        down::run(self.arguments, self.project, &context).await
    }
}

/// Options that select the Compose files and the project.
#[derive(Debug, Clone, Default, Args)]
pub struct Files {
    /// Directory to search for Compose files, or `None` for the current directory.
    #[arg(skip)]
    dir: Option<PathBuf>,
    /// Compose file; later files override earlier ones [default: compose.yaml in this or a parent directory]
    #[arg(short, long)]
    file: Vec<String>,
    /// Specify a profile to enable ('*' enables all)
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// Specify an alternate environment file [default: .env]
    #[arg(long, value_name = "FILE")]
    env_file: Vec<String>,
    /// Base directory for relative paths [default: the directory of the first Compose file]
    #[arg(long, value_name = "DIR", alias = "workdir")]
    project_directory: Option<String>,
    /// Application (project) name
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// Include all resources, even those not used by services
    #[arg(long)]
    all_resources: bool,
    /// Set type of progress output (`quiet` shows only errors, `json` prints one event per line)
    #[arg(long, value_name = "TYPE", value_parser = ["auto", "tty", "plain", "json", "quiet"])]
    progress: Option<String>,
    /// Accepted for Docker Compose compatibility; output is never colored
    #[arg(long, value_name = "WHEN", hide = true)]
    ansi: Option<String>,
    #[arg(long, value_name = "NUMBER", hide = true, allow_hyphen_values = true)]
    parallel: Option<i64>,
    #[arg(long, hide = true)]
    compatibility: bool,
    #[arg(long, hide = true)]
    no_ansi: bool,
    #[arg(long, hide = true)]
    verbose: bool,
}

impl Files {
    /// Selects the Compose files in `dir` for the application `name`.
    pub fn of_dir(dir: &Path, name: String) -> Files {
        Files { dir: Some(dir.to_owned()), ..Files::named(name) }
    }

    /// Selects a single Compose file, which also determines the application's name.
    pub fn from_path(file: &Path) -> Files {
        Files { file: vec![file.display().to_string()], ..Files::default() }
    }

    /// Applies `--progress`, and rejects unsupported Docker Compose flags.
    fn apply(&self, context: &Context) -> Result<Context> {
        if self.progress.as_deref() == Some("json") {
            crate::console::json::enable();
        }
        let ansi = "colored output is not supported; omit this flag";
        let names = "generated container names always use hyphens (shop-web-1, not shop_web_1). To choose a different name, set `container_name`";
        if self.parallel.is_some_and(|number| number > 0) {
            message!(
                "WARNING: --parallel has no effect because each node starts as many containers in parallel \
                 as possible"
            );
        }
        refuse(&[
            (self.ansi.as_deref() == Some("always"), "--ansi always", ansi),
            (self.compatibility, "--compatibility", names),
        ])?;
        let mut context = context.quiet(self.progress.as_deref() == Some("quiet"));
        if self.progress.as_deref() == Some("plain") || self.ansi.as_deref() == Some("never") || self.no_ansi
        {
            context.frontend = Arc::new(Console::new(Mode::Plain));
        }
        Ok(context)
    }

    /// Selects the application `name`, with the Compose files of the current directory if there are any.
    pub fn named(name: String) -> Files {
        Files { project_name: Some(name), ..Files::default() }
    }

    /// Builds a request to load the Compose project with the given `services`. An empty list selects all
    /// services.
    fn request(self, services: Vec<String>) -> Result<Request> {
        let here = || std::env::current_dir().map_err(Error::io("get the current directory"));
        let request = load::request(&self.dir.map_or_else(here, Ok)?, self.project_name)?;
        Ok(Request {
            files: self.file,
            project_dir: self.project_directory,
            env_files: self.env_file,
            profiles: self.profile,
            services,
            unused: if self.all_resources { UnusedResources::Keep } else { UnusedResources::Remove },
            ..request
        })
    }

    /// Loads the project with the given `services`, or with all if the list is empty.
    pub async fn load(self, services: Vec<String>, context: &Context) -> Result<Project> {
        load::read(&self.request(services)?, context).await
    }

    /// Returns the project name. No Compose file is required if the name is given explicitly.
    pub async fn name(self, context: &Context) -> Result<String> {
        self.find(context).await.map(|(name, _)| name)
    }

    /// Returns the application's name and the release that runs, if that takes the place of the Compose
    /// files: because it is from Git, or because there are no files.
    async fn deployed_release(&self, context: &Context) -> Option<(String, Release)> {
        let (skip, here) =
            (Skip { environment: true, consistency: true, ..Skip::default() }, LocalHost::default());
        let request =
            Request { skip, ..self.clone().request(Vec::new()).ok().filter(|it| it.files.is_empty())? };
        let loaded = gantry_compose::load(&request, &here);
        let has_no_files = loaded.as_ref().is_err_and(|error| matches!(error.cause, Cause::NoFile(..)));
        let of_dir = || {
            request.name.clone().unwrap_or_else(|| gantry_deploy::source::name_of(Path::new(&request.dir)))
        };
        let name = loaded.map_or_else(|_| of_dir(), |it| it.project.name);
        let all = gantry_deploy::releases::all(&name, context).await.ok()?;
        let running = all.into_iter().rfind(gantry_deploy::releases::has_succeeded)?.spec;
        (!running.commit.is_empty() || has_no_files).then_some((name, running))
    }

    /// Returns the project name, along with the project if its Compose files exist.
    async fn find(self, context: &Context) -> Result<(String, Option<Project>)> {
        let given = self.project_name.clone().or_else(|| super::deploy::name_here(&self.file));
        match (self.clone().load(Vec::new(), context).await, given) {
            (Ok(project), _) => Ok((project.name.clone(), Some(project))),
            (Err(Error::Compose(error)), Some(name)) if matches!(error.cause, Cause::NoFile(..)) => {
                Ok((name, None))
            }
            // The files of a Git application may need variables that only the cluster has.
            (Err(error), _) => {
                self.deployed_release(context).await.map(|(name, _)| (name, None)).ok_or(error)
            }
        }
    }
}

/// Runs a `gantry compose` subcommand.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let mut files = arguments.project;
    if let Action::Build(build) = &arguments.action {
        files.progress = build.progress.clone().or(files.progress);
    }
    let context = &files.apply(context)?;
    if arguments.dry_run && !arguments.action.can_be_dry() {
        return Err(Error::invalid(
            "--dry-run is supported only by `up`, `create`, `start`, `stop`, `restart`, `pull`, `rollback` \
             and `down`. To see the current state, run `gantry compose ps`",
        ));
    }
    match arguments.action {
        Action::Up(up) => up::run(*up, files, context).await,
        Action::Create(mut up) => {
            up.no_start = true;
            up::run(*up, files, context).await
        }
        Action::Down(down) => down::run(down, files, context).await,
        Action::Ps(ps) => ps::run(ps, files, context).await,
        Action::Logs(logs) => logs::run(logs, files, context).await,
        Action::Exec(exec) => exec::run(exec, files, context).await,
        Action::Attach(attach) => single_container::attach(attach, files, context).await,
        Action::Commit(commit) => single_container::commit(commit, files, context).await,
        Action::Events(events) => events::run(events, files, context).await,
        Action::Stats(stats) => per_container::stats(stats, files, context).await,
        Action::Volumes(volumes) => volumes::run(volumes, files, context).await,
        Action::Wait(wait) => wait::run(wait, files, context).await,
        Action::Rm(rm) => rm::run(rm, files, context).await,
        Action::Cp(copy) => per_container::copy(copy, files, context).await,
        Action::Top(services) => per_container::top(services, files, context).await,
        Action::Port(port) => per_container::port(port, files, context).await,
        Action::Images(images) => list_images::run(images, files, context).await,
        Action::Kill(kill) => per_container::kill(kill, files, context).await,
        Action::Pause(services) => per_container::pause(services, files, context).await,
        Action::Unpause(services) => per_container::unpause(services, files, context).await,
        Action::Version(version) => version.print(),
        Action::Run(arguments) => run::run(*arguments, files, context).await,
        Action::Stop(arguments) => stop::stop(arguments, files, context).await,
        Action::Start(arguments) => stop::start(arguments, files, context).await,
        Action::Ls(arguments) => list::run(arguments, context).await,
        Action::Restart(restart) => stop::restart(restart, files, context).await,
        Action::Scale(scale) => scale::run(scale, files, context).await,
        Action::Watch(watch) => watch::run(watch, files, context).await,
        Action::Updates(arguments) => updates::run(arguments, files, context).await,
        Action::Releases(show) => releases::show(show, files, context).await,
        Action::Rollback(back) => releases::back(back, files, context).await,
        Action::Export(export) => package::export(export, files, context).await,
        Action::Install(install) => package::install(install, context).await,
        Action::Pull(pull) => pull::pull(pull, files, context).await,
        Action::Push(push) => pull::push(push, files, context).await,
        Action::Publish(publish) => publish::run(publish, files, context).await,
        Action::Build(build) => pull::build(build, files, context).await,
        Action::Config(config) => config::run(*config, files, context).await,
        Action::Bridge(words) => words.refuse(
            "bridge",
            "not supported, because Gantry runs Compose files on a cluster without converting them. To \
             convert Compose files for Kubernetes, use `docker compose bridge`",
        ),
        Action::Alpha(words) => words.refuse(
            "alpha",
            "experimental Docker commands are not supported. To see the resolved configuration, run \
             `gantry compose config`",
        ),
    }
}

/// For each job in `services`, prints a hint to use `gantry job` instead. A job has no long-running container
/// for the Compose command to inspect.
fn mention_jobs(services: &[gantry_model::service::Service], command: &str) {
    for job in services.iter().filter(|service| gantry_model::job::is_transient(&service.spec)) {
        message!("{} is a job: use `gantry job {command} {}` instead", project::key(job), job.spec.name);
    }
}
