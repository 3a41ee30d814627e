//! `gantry up`, `gantry down` and `gantry compose …`: applications that Compose files describe.
//!
//! The services of an application are services of the cluster. A node that is in none is a cluster of its own.

mod build_args;
pub mod config;
pub mod containers;
mod create;
mod deployment;
mod digests;
mod down;
mod events;
mod exec;
mod exit_condition;
mod grace_period;
mod images;
mod labels;
mod list;
mod local_host;
mod logs;
mod models;
mod mounted_files;
mod output;
mod package;
mod per_container;
pub mod ports;
mod preview;
pub(crate) mod project;
mod provider;
mod ps;
mod publish;
mod pull;
pub mod releases;
mod remote;
mod report;
mod resources;
mod restart;
mod rm;
mod run;
mod scale;
mod single_container;
mod stop;
mod unsupported;
pub mod up;
mod volumes;
mod wait;
mod watch;

use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::{Args, Subcommand};
use gantry_compose::{Request, UnusedResources};
use std::path::{Path, PathBuf};
use unsupported::refuse;

/// Arguments of `gantry compose`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    project: Files,
    /// Say what would change, and change nothing
    #[arg(long, global = true)]
    dry_run: bool,
    #[command(subcommand)]
    action: Action,
}

/// What to do with an application.
#[derive(Debug, Subcommand)]
pub enum Action {
    /// Run an application, or bring it up to date
    Up(Box<up::Arguments>),
    /// Make what an application needs, but run no container
    Create(Box<up::Arguments>),
    /// Remove an application
    Down(down::Arguments),
    /// List the containers of an application
    Ps(ps::Arguments),
    /// Show what the containers of an application write
    Logs(logs::Arguments),
    /// Run a command in a container of a service
    Exec(exec::Arguments),
    /// Join the terminal to a container of a service
    Attach(single_container::Attach),
    /// Make an image of a container of a service
    Commit(single_container::Commit),
    /// Show what happens to containers
    Events(events::Arguments),
    /// Show what containers use of the machine
    Stats(per_container::Stats),
    /// Copy files between this machine and containers of a service
    Cp(per_container::Copy),
    /// Show the processes of containers
    Top(per_container::Services),
    /// Show where a port of a service is published
    Port(per_container::Port),
    /// List the images of services
    Images(per_container::Images),
    /// List the volumes of an application
    Volumes(volumes::Arguments),
    /// Send a signal to containers
    Kill(per_container::Kill),
    /// Freeze containers
    Pause(per_container::Services),
    /// Let frozen containers go on
    Unpause(per_container::Services),
    /// Show the version
    Version(Version),
    /// Run a command in a new container that is like those of a service
    Run(Box<run::Arguments>),
    /// Replace the containers of services, one after the other
    Restart(restart::Arguments),
    /// End the containers of services
    Stop(stop::Stop),
    /// Run the containers of stopped services again
    Start(stop::ServiceSelection),
    /// Wait until containers of services end
    Wait(wait::Arguments),
    /// Remove services that are stopped
    Rm(rm::Arguments),
    /// List the applications
    Ls(list::Arguments),
    /// Change how many containers services have
    Scale(scale::Arguments),
    /// Carry changes of source files into the running containers
    Watch(watch::Arguments),
    /// List the releases of an application
    Releases(releases::ListArgs),
    /// Return to an earlier release
    Rollback(releases::RollbackArgs),
    /// Write an application with its images, or the files of a container, into one file
    Export(package::Export),
    /// Run an application from such a file, also without a network
    Install(package::Install),
    /// Pull the images of an application
    Pull(pull::Pull),
    /// Push the images that are built
    Push(pull::Push),
    /// Store the Compose file in a registry, from which `-f oci://NAME` uses it
    Publish(publish::Arguments),
    /// Build the images of an application
    Build(pull::Build),
    /// Check the Compose files, and print what they mean together
    #[command(visible_alias = "convert")]
    Config(Box<config::Arguments>),
    /// Docker's translation into the files of other systems
    #[command(hide = true)]
    Bridge(UnsupportedArgs),
    /// Docker's experiments
    #[command(hide = true)]
    Alpha(UnsupportedArgs),
}

/// Arguments of a command that only docker compose has.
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
    /// Whether the action can say what it would do, or does nothing anyway.
    fn can_be_dry(&self) -> bool {
        use Action::{
            Config, Create, Down, Events, Images, Logs, Ls, Port, Ps, Releases, Rollback, Stats, Top, Up,
            Version,
        };
        let tells =
            matches!(self, Up(_) | Create(_) | Down(_) | Config(_) | Version(_) | Releases(_) | Rollback(_));
        let lists = matches!(self, Ps(_) | Logs(_) | Ls(_) | Images(_) | Action::Volumes(_) | Port(_));
        tells || lists || matches!(self, Events(_) | Stats(_) | Top(_))
    }
}

/// Arguments of `version`.
#[derive(Debug, Args)]
pub struct Version {
    /// Only the number
    #[arg(long)]
    short: bool,
    /// The same with --format json
    #[arg(short, long, hide = true)]
    format: Option<String>,
}

impl Version {
    /// Scripts look whether this command works before they use others.
    fn print(&self) -> Result<()> {
        let version = env!("CARGO_PKG_VERSION");
        match self.format.as_deref() {
            Some("json") => table::line(&serde_json::json!({"version": version}).to_string()),
            _ if self.short => table::line(version),
            _ => table::line(&format!("Gantry Compose version {version}")),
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
    /// Runs the application.
    pub async fn run(self, context: &Context) -> Result<()> {
        self.project.check()?;
        up::run(self.arguments, self.project, context).await
    }
}

impl Releases {
    /// Lists the releases.
    pub async fn run(self, context: &Context) -> Result<()> {
        self.project.check()?;
        releases::show(self.arguments, self.project, context).await
    }
}

impl Rollback {
    /// Returns to a release.
    pub async fn run(self, context: &Context) -> Result<()> {
        self.project.check()?;
        releases::back(self.arguments, self.project, context).await
    }
}

impl Down {
    /// Removes the application.
    pub async fn run(self, context: &Context) -> Result<()> {
        self.project.check()?;
        down::run(self.arguments, self.project, context).await
    }
}

/// Which files make the application.
#[derive(Debug, Clone, Default, Args)]
pub struct Files {
    /// Where the files are searched, if not in the current folder.
    #[arg(skip)]
    dir: Option<PathBuf>,
    /// Compose file; later ones change what earlier ones say [default: compose.yaml here or above]
    #[arg(short, long)]
    file: Vec<String>,
    /// Activate a profile; '*' activates all
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// File with variables [default: .env]
    #[arg(long, value_name = "FILE")]
    env_file: Vec<String>,
    /// Folder from which paths in the files count [default: that of the first file]
    #[arg(long, value_name = "DIR")]
    project_directory: Option<String>,
    /// Name of the application
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// Keep networks, volumes, secrets and configs that no service uses
    #[arg(long)]
    all_resources: bool,
    /// How to show progress. On a terminal the lines move; `quiet` shows errors only
    #[arg(long, value_name = "TYPE", value_parser = ["auto", "tty", "plain", "json", "quiet"])]
    progress: Option<String>,
    /// There are no colours. Scripts that were written for docker compose speak of them
    #[arg(long, value_name = "WHEN", hide = true)]
    ansi: Option<String>,
    #[arg(long, value_name = "NUMBER", hide = true, allow_hyphen_values = true)]
    parallel: Option<i64>,
    #[arg(long, hide = true)]
    compatibility: bool,
}

impl Files {
    /// The Compose files of a folder, for an application with this name.
    pub fn of_dir(dir: &Path, name: String) -> Files {
        Files { dir: Some(dir.to_owned()), ..Files::named(name) }
    }

    /// One Compose file, for an application with this name.
    pub fn of_file(file: &Path, name: String) -> Files {
        Files { file: vec![file.display().to_string()], ..Files::named(name) }
    }

    /// Whether only errors are shown.
    pub fn is_quiet(&self) -> bool {
        self.progress.as_deref() == Some("quiet")
    }

    /// Refuses flags that can't mean anything here.
    fn check(&self) -> Result<()> {
        let ansi = "there are no colours, so leave it out";
        let json = "`gantry compose ps --format json` tells programs how far everything is";
        let names =
            "containers are called shop-web-1 and not shop_web_1. `container_name` gives another name";
        if self.parallel.is_some_and(|number| number > 0) {
            eprintln!(
                "WARNING: --parallel has no effect: each node starts as many containers at once as it can"
            );
        }
        refuse(&[
            (self.ansi.as_deref() == Some("always"), "--ansi always", ansi),
            (self.progress.as_deref() == Some("json"), "--progress json", json),
            (self.compatibility, "--compatibility", names),
        ])
    }

    fn named(name: String) -> Files {
        Files { project_name: Some(name), ..Files::default() }
    }

    /// The request for these services, or for all.
    fn request(self, services: Vec<String>) -> Result<Request> {
        let here = || std::env::current_dir().map_err(Error::io("find the current folder"));
        let dir = self.dir.map_or_else(here, Ok)?;
        let dir = dir.into_os_string().into_string().map_err(|dir| {
            Error::invalid(format!("the path of the current folder is not UTF-8: {}", dir.display()))
        })?;
        Ok(Request {
            dir,
            files: self.file,
            project_dir: self.project_directory,
            name: self.project_name,
            env_files: self.env_file,
            profiles: self.profile,
            services,
            unused: if self.all_resources { UnusedResources::Keep } else { UnusedResources::Remove },
            ..Request::default()
        })
    }
}

/// Runs an action.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let files = arguments.project;
    files.check()?;
    if arguments.dry_run && !arguments.action.can_be_dry() {
        return Err(Error::invalid(
            "--dry-run: only `up`, `create`, `rollback` and `down` can say what they would do. `gantry compose ps` shows what there is",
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
        Action::Images(images) => per_container::images(images, files, context).await,
        Action::Kill(kill) => per_container::kill(kill, files, context).await,
        Action::Pause(services) => per_container::pause(services, files, context).await,
        Action::Unpause(services) => per_container::unpause(services, files, context).await,
        Action::Version(version) => version.print(),
        Action::Run(arguments) => run::run(*arguments, files, context).await,
        Action::Stop(arguments) => stop::stop(arguments, files, context).await,
        Action::Start(arguments) => stop::start(arguments, files, context).await,
        Action::Ls(arguments) => list::run(arguments, context).await,
        Action::Restart(restart) => restart::run(restart, files, context).await,
        Action::Scale(scale) => scale::run(scale, files, context).await,
        Action::Watch(watch) => watch::run(watch, files, context).await,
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
            "Gantry runs Compose files on a cluster as they are. For Kubernetes, `docker compose bridge` reads the same files",
        ),
        Action::Alpha(words) => words.refuse(
            "alpha",
            "Docker's experiments are not here. `gantry compose config` shows what the files mean together",
        ),
    }
}

/// A password with a dollar sign, for one, loses what follows that.
fn warn(unset: &[String]) {
    for name in unset {
        eprintln!("WARNING: the variable {name} is not set and counts as empty; write $$ for a dollar sign");
    }
}
