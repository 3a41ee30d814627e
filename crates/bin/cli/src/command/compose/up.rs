//! `gantry up`: deploys a Compose application to the cluster.

use super::exit_condition::ExitCondition;
use super::images::{self, ImageOptions};
use super::output::Output;
use super::{Files, unsupported::refuse, watch};
use crate::command::prompt;
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_compose::Project;
use gantry_deploy::deployment::IfRunning;
use gantry_deploy::up::{self, Options};

/// Arguments of `gantry up`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Build images before starting containers, even if they exist
    #[arg(long)]
    build: bool,
    /// Don't build images, even if they are missing
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// Pull images before running: always, missing or never [default: each service's pull_policy]
    #[arg(long, value_name = "WHEN")]
    pull: Option<String>,
    /// Recreate containers even if their configuration and image haven't changed
    #[arg(long)]
    force_recreate: bool,
    /// Also recreate the containers of the selected services' dependencies
    #[arg(long)]
    always_recreate_deps: bool,
    /// Don't start the selected services' dependencies
    #[arg(long)]
    no_deps: bool,
    /// Remove services not defined in the Compose file
    #[arg(long)]
    remove_orphans: bool,
    /// Let a service write to the data of an orphan, or to a volume on which another application runs the
    /// same image
    #[arg(long)]
    allow_shared_volumes: bool,
    /// Take a snapshot of the application's data first, for `gantry rollback --with-data`
    #[arg(long)]
    snapshot: bool,
    /// Scale SERVICE to NUMBER replicas, overriding the Compose file
    #[arg(long, value_name = "SERVICE=NUMBER")]
    scale: Vec<String>,
    /// Recreate anonymous volumes instead of keeping their data
    #[arg(short = 'V', long)]
    renew_anon_volumes: bool,
    /// Shutdown timeout in seconds for replaced containers [default: each service's stop_grace_period]
    #[arg(short, long, value_name = "SECONDS", allow_hyphen_values = true)]
    timeout: Option<i64>,
    /// Maximum duration in seconds to wait for all services to be running. Without this flag, the command
    /// fails after a service has been unhealthy or restarting for 60 seconds
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    /// Fail if a deployment of the application is running, instead of waiting for it
    #[arg(long)]
    no_wait_for_others: bool,
    /// Cancel a running deployment of the application, instead of waiting for it
    #[arg(long, conflicts_with = "no_wait_for_others")]
    replace: bool,
    /// Only print errors
    #[arg(short, long)]
    quiet: bool,
    /// Pull without printing progress information
    #[arg(long)]
    quiet_pull: bool,
    /// Suppress the build output
    #[arg(long)]
    quiet_build: bool,
    /// Accepted for compatibility; applications always run in the background
    #[arg(short, long, hide = true)]
    detach: bool,
    /// Accepted for compatibility; the command always waits for services to be running
    #[arg(long, hide = true)]
    wait: bool,
    /// Don't start the services after creating them
    #[arg(long)]
    pub no_start: bool,
    /// Only create missing services and leave existing ones unchanged
    #[arg(long, conflicts_with = "force_recreate")]
    no_recreate: bool,
    /// Don't ask for confirmation if a mount point would get empty or older data
    #[arg(short, long)]
    yes: bool,
    /// Accepted for compatibility; output is never colored
    #[arg(long, hide = true)]
    no_color: bool,
    #[arg(long, hide = true)]
    menu: bool,
    /// Watch source code and rebuild or refresh containers when files are updated
    #[arg(short, long, conflicts_with_all = ["detach", "wait", "no_start"])]
    watch: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    until: ExitCondition,
    /// Show what would change without applying it
    #[arg(long)]
    dry_run: bool,
    /// Services to deploy, along with their dependencies [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Deploys or updates an application.
pub async fn run(mut arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let menu = "not supported. To sync file changes, use --watch. To open a web UI, run `gantry dashboard`";
    refuse(&[(arguments.menu, "--menu", menu)])?;
    let context = &context.quiet(arguments.quiet);
    let mut project = files.clone().load(arguments.services.clone(), context).await?;
    scale(&mut project, &arguments.scale)?;
    let options = arguments.options()?;
    let (until, output) = (std::mem::take(&mut arguments.until), std::mem::take(&mut arguments.output));
    let shown = output.services(&project)?;
    if !until.is_never() && !arguments.dry_run {
        until.prepare(&project, context).await?;
        let outcome = deploy(project.clone(), options, context).await;
        return until.run(&project, outcome, &output.lines(shown)?, context).await;
    }
    let goes_on = !arguments.dry_run && !arguments.no_start && !arguments.detach && !arguments.wait;
    let (watches, services) = (arguments.watch, arguments.services.clone());
    deploy(project.clone(), options, context).await?;
    if !goes_on {
        return Ok(());
    }
    let watched = async {
        if watches { watch::run(watch::Arguments::after_up(services), files, context).await } else { Ok(()) }
    };
    let followed =
        async { if output.is_asked() { output.follow(&project.name, shown, context).await } else { Ok(()) } };
    tokio::try_join!(watched, followed).map(drop)
}

/// Deploys a project from the user's files, whose directory the release records.
pub async fn deploy(project: Project, mut options: Options, context: &Context) -> Result<()> {
    options.origin.text.clone_from(&project.dir);
    let run =
        async |confirmed| up::run(project.clone(), &Options { confirmed, ..options.clone() }, context).await;
    prompt::with_confirmation(options.confirmed, run).await
}

impl Arguments {
    fn options(&self) -> Result<Options> {
        let Self { build, no_build, quiet_pull, quiet_build, .. } = *self;
        let pull = images::policy(self.pull.as_deref())?;
        Ok(Options {
            services: self.services.clone(),
            images: ImageOptions {
                build,
                no_build,
                pull,
                quiet_pull,
                quiet_build,
                ..ImageOptions::default()
            },
            if_running: match (self.no_wait_for_others, self.replace) {
                (true, _) => IfRunning::Fail,
                (_, true) => IfRunning::Cancel,
                _ => IfRunning::Wait,
            },
            no_deps: self.no_deps,
            force_recreate: self.force_recreate,
            always_recreate_deps: self.always_recreate_deps,
            no_recreate: self.no_recreate,
            no_start: self.no_start,
            remove_orphans: self.remove_orphans,
            allow_shared_volumes: self.allow_shared_volumes,
            confirmed: self.yes,
            snapshot: self.snapshot,
            renew_anon_volumes: self.renew_anon_volumes,
            timeout: self.timeout,
            wait_timeout: self.wait_timeout,
            dry_run: self.dry_run,
            ..Options::default()
        })
    }
}

/// Applies `--scale web=3`.
pub fn scale(project: &mut Project, wanted: &[String]) -> Result<()> {
    for text in wanted {
        let bad = || Error::invalid(format!("--scale {text:?}: expected SERVICE=NUMBER"));
        let (name, count) = text.split_once('=').ok_or_else(bad)?;
        let count: u32 = count.parse().map_err(|_| bad())?;
        let service = project.services.get_mut(name);
        let service = service.ok_or_else(|| Error::invalid(format!("--scale: no such service: {name}")))?;
        service.scale = Some(i64::from(count));
    }
    Ok(())
}
