//! `gantry up`: makes the cluster run what the Compose files say.
//!
//! ```text
//! files ─► project ─► what is impossible? ─► images ─► rehearsal ─► networks, secrets, configs ─► services, in order ─► all run?
//! ```

use super::change::{mark, mark_network};
use super::create::{create, without_containers};
use super::deployment::Deployment;
use super::dry_run::dry_run_deploy;
use super::exit_condition::ExitCondition;
use super::images::{self, ImageOptions};
use super::output::Output;
use super::project::{self, key};
use super::releases::{self, Origin};
use super::rollout::{RolloutOptions, deploy, summary};
use super::stop::give_containers;
use super::{Files, models, ports, preview, provider, resources, rm, unsupported::refuse, watch};
use crate::command::service::update::read_spec;
use crate::command::{fault, parse};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::terminal::interrupted;
use clap::Args;
use gantry_compose::Project;
use gantry_compose::application::{Application, Facts, application};
use gantry_model::secret::DataSpec;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Build images that are there already, too
    #[arg(long)]
    build: bool,
    /// Build nothing
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// When to pull images: always, missing or never [default: what the files say]
    #[arg(long, value_name = "WHEN")]
    pull: Option<String>,
    /// Replace the containers of services that have not changed, too
    #[arg(long)]
    force_recreate: bool,
    /// The same for the services that the named ones depend on
    #[arg(long)]
    always_recreate_deps: bool,
    /// Leave out the services that the named ones depend on
    #[arg(long)]
    no_deps: bool,
    /// Remove services of this application that are no longer in its files
    #[arg(long)]
    remove_orphans: bool,
    /// Run another number of containers than the files say
    #[arg(long, value_name = "SERVICE=NUMBER")]
    scale: Vec<String>,
    /// Give the volumes without names new, empty ones in their place
    #[arg(short = 'V', long)]
    renew_anon_volumes: bool,
    /// Kill containers that are replaced after so many seconds [default: the services' grace period]
    #[arg(short, long, value_name = "SECONDS", allow_hyphen_values = true)]
    timeout: Option<i64>,
    /// Give up if not everything runs after so many seconds [default: never]
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    /// Fail if somebody else is changing the application, instead of waiting
    #[arg(long)]
    no_wait_for_others: bool,
    /// Show nothing but errors
    #[arg(short, long)]
    quiet: bool,
    /// Show no progress of pulls
    #[arg(long)]
    quiet_pull: bool,
    /// Show no progress of builds
    #[arg(long)]
    quiet_build: bool,
    /// The application always runs on by itself. Scripts that were written for docker compose say so
    #[arg(short, long, hide = true)]
    detach: bool,
    /// It always waits until everything runs. Scripts that were written for docker compose say so
    #[arg(long, hide = true)]
    wait: bool,
    /// Run nothing: `gantry compose start` does
    #[arg(long)]
    pub no_start: bool,
    /// Leave the services that are there as they are, and only make missing ones
    #[arg(long, conflicts_with = "force_recreate")]
    no_recreate: bool,
    /// Nothing is asked. Scripts that were written for docker compose say so
    #[arg(short, long, hide = true)]
    yes: bool,
    /// There are no colours. The same
    #[arg(long, hide = true)]
    no_color: bool,
    #[arg(long, hide = true)]
    menu: bool,
    /// Carry changes of source files into the containers then, as `gantry compose watch` does
    #[arg(short, long, conflicts_with_all = ["detach", "wait", "no_start"])]
    watch: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    until: ExitCondition,
    /// Say what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Only these services, and those that they depend on
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Runs an application, or brings it up to date.
pub async fn run(mut arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let menu = "there is none: --watch carries changes into the containers, and `gantry dashboard` shows all in a browser";
    refuse(&[(arguments.menu, "--menu", menu)])?;
    arguments.quiet |= files.is_quiet();
    let mut project = project::read(files.clone(), arguments.services.clone(), context).await?;
    let origin = Origin { text: project.dir.clone(), has_made_file: false };
    let (until, output) = (std::mem::take(&mut arguments.until), std::mem::take(&mut arguments.output));
    let shown = output.services(&project)?;
    if !until.is_never() && !arguments.dry_run {
        until.prepare(&mut project, context).await?;
        let outcome = run_project(arguments, project.clone(), origin, context).await;
        return until.run(&project, outcome, &output.lines(shown)?, context).await;
    }
    let goes_on = !arguments.dry_run && !arguments.no_start && !arguments.detach && !arguments.wait;
    let (watches, services) = (arguments.watch, arguments.services.clone());
    run_project(arguments, project.clone(), origin, context).await?;
    if !goes_on {
        return Ok(());
    }
    let watched = async {
        // A watch runs `up` for what it builds again.
        let watch = || Box::pin(watch::run(watch::Arguments::after_up(services), files, context));
        if watches { watch().await } else { Ok(()) }
    };
    let followed =
        async { if output.is_asked() { output.follow(&project.name, shown, context).await } else { Ok(()) } };
    tokio::try_join!(watched, followed).map(drop)
}

/// Runs the application of a source, whose images are built anew.
pub async fn deploy_source(files: Files, quiet: bool, origin: Origin, context: &Context) -> Result<()> {
    let mut words = vec!["--build".to_owned(), "--remove-orphans".to_owned()];
    words.extend(quiet.then(|| "--quiet".to_owned()));
    let mut project = project::read(files, Vec::new(), context).await?;
    if origin.has_made_file {
        // The file is gone soon.
        project.files.clear();
        project.dir.clone_from(&origin.text);
    }
    run_project(parse(words)?, project, origin, context).await
}

async fn run_project(
    arguments: Arguments,
    mut project: Project,
    origin: Origin,
    context: &Context,
) -> Result<()> {
    if project.services.is_empty() {
        return Err(Error::invalid(format!("the application {} has no active service", project.name)));
    }
    if arguments.no_deps && !arguments.services.is_empty() {
        // What providers make has no container, and the variables that they set must stay.
        let named = arguments.services.iter().filter_map(|name| project.services.get(name));
        let is_provided =
            |name: &&String| project.services.get(*name).is_some_and(|other| other.provider.is_some());
        let provided: Vec<String> =
            named.flat_map(|service| service.depends_on.keys()).filter(is_provided).cloned().collect();
        let is_asked = |name: &String| arguments.services.contains(name) || provided.contains(name);
        let (asked, others) = project.services.into_iter().partition(|(name, _)| is_asked(name));
        project.services = asked;
        // They are still in the files.
        project.disabled.extend::<BTreeMap<_, _>>(others);
    }
    scale(&mut project, &arguments.scale)?;
    if arguments.dry_run {
        let course = arguments.rollout_options(&project);
        let narrow =
            |application: &mut Application, known: &[Value]| arguments.narrow(application, &course, known);
        return preview::run(&mut project, &course, arguments.remove_orphans, narrow, context).await;
    }
    let _turn = project::lock(&project.name, !arguments.no_wait_for_others, context).await?;
    let draft = DeployInputs::gather(&mut project, &arguments.image_options()?, context).await?;
    let course = arguments.rollout_options(&project);
    let known = project::services(&project.name, context).await?;
    let removed = resources::lost(&project, &known, arguments.remove_orphans);
    let wanted = |project: &Project| {
        let mut application = draft.application(project)?;
        application.services.iter_mut().for_each(|(key, spec)| mark(key, spec, project));
        arguments.narrow(&mut application, &course, &known);
        Ok::<_, Error>(application)
    };
    let mut application = wanted(&*provider::as_before(&project, &known)?)?;
    warn(&application, arguments.quiet);
    let deployment = Deployment::new(&project.services);
    let moves = dry_run_deploy(&application, &deployment, &known, &removed, &course, context).await?;
    // From here on, things change.
    if project.services.values().any(|service| service.provider.is_some()) {
        provider::provide(&mut project, arguments.quiet).await?;
        application = wanted(&project)?;
    }
    resources::make(&application, context).await?;
    if arguments.renew_anon_volumes {
        rm::remove_nameless(&project, arguments.timeout, context).await?;
    }
    let work = async {
        moves.make(&project.name, context).await?;
        resources::remove_services(&removed, context).await?;
        let services = &application.services;
        match arguments.no_start {
            true => create(&project.name, services, &course, context).await.map(|()| BTreeSet::new()),
            false => deploy(&project.name, deployment, services, &course, context).await,
        }
    };
    let changed = tokio::select! {
        done = work => done.inspect_err(|_| if moves.writes().next().is_some() {
            eprintln!("Ports have moved between services. `gantry rollback` gives them back.");
        })?,
        error = interrupted() => {
            eprintln!("What has begun goes on. The same command again does the rest.");
            return Err(error);
        }
    };
    if arguments.no_start {
        return Ok(());
    }
    // Only the whole application is something to which one can return. An `up` that was killed has not recorded it.
    let mut release = None;
    if arguments.services.is_empty() && !arguments.no_recreate {
        release = Some(releases::record(&project.name, &application.services, &origin, context).await?);
        fault::follow_file(&project.name, &application.faults, arguments.quiet, context).await?;
    }
    if !changed.is_empty() {
        resources::forget_old_data(&project.name, context).await?;
    }
    if arguments.quiet {
        return Ok(());
    }
    let release = release.map(|number| format!(" as release {number}")).unwrap_or_default();
    eprintln!("{} runs{release}: {}", project.name, summary(&changed, &known, &removed));
    // `gantry deploy` prints a URL.
    if origin.has_made_file { Ok(()) } else { ports::report_addresses(&project.name, context).await }
}

/// All that is known of a project before anything of it is made.
struct DeployInputs {
    facts: Facts,
    /// The config for the key of its secrets, if there is none yet.
    key: Option<DataSpec>,
}

impl DeployInputs {
    /// Asks the daemon, and gets the images.
    async fn gather(
        project: &mut Project,
        options: &ImageOptions,
        context: &Context,
    ) -> Result<DeployInputs> {
        project::add_credentials(project, context)?;
        let (mut facts, mut key) = (project::facts(project, context).await?, None);
        // What can't work is said before an image is pulled.
        application(project, &facts)?;
        models::provide(project, options.quiet).await?;
        facts.images = images::find(project, options, context).await?;
        facts.mounted = images::find_mounted(project, options, context).await?;
        project::check_free(&project.name, context).await?;
        project::ensure_cluster(context).await?;
        if project.secrets.values().any(|secret| !secret.external) {
            (facts.key, key) = resources::key(&project.name, context).await?;
        }
        resources::check_external(project, context).await?;
        Ok(DeployInputs { facts, key })
    }

    fn application(&self, project: &Project) -> Result<Application> {
        let mut application = application(project, &self.facts)?;
        application.networks.iter_mut().for_each(mark_network);
        application.configs.extend(self.key.clone());
        Ok(application)
    }
}

fn warn(application: &Application, is_quiet: bool) {
    if !is_quiet {
        application.ignored.iter().for_each(|remark| eprintln!("WARNING: {remark}"));
    }
}

/// Makes everything that the services of a project need.
pub async fn prepare(
    project: &mut Project,
    options: &ImageOptions,
    context: &Context,
) -> Result<Application> {
    let draft = DeployInputs::gather(project, options, context).await?;
    provider::provide(project, options.quiet).await?;
    let application = draft.application(project)?;
    warn(&application, options.quiet);
    resources::check_networks(&application, &RolloutOptions::for_project(project), context).await?;
    resources::make(&application, context).await?;
    Ok(application)
}

impl Arguments {
    /// Leaves out the services that are to stay as they are, and the containers that are not to run.
    fn narrow(&self, application: &mut Application, course: &RolloutOptions, known: &[Value]) {
        if self.no_recreate || self.no_start {
            application.services.retain(|name, spec| {
                let old = known.iter().find(|one| key(one) == name).filter(|_| !course.forced.contains(name));
                let Some(old) = old else { return true };
                // One that is stopped starts as it is.
                let Some(stopped) = read_spec(old).ok().filter(|old| old.is_stopped() && !spec.is_stopped())
                else {
                    return false;
                };
                *spec = stopped;
                give_containers(old, spec);
                !self.no_start
            });
        }
        if self.no_start {
            without_containers(&mut application.services);
        }
    }

    fn rollout_options(&self, project: &Project) -> RolloutOptions {
        let is_forced = |key: &&String| match self.services.contains(key) || self.services.is_empty() {
            true => self.force_recreate,
            false => self.always_recreate_deps,
        };
        RolloutOptions {
            forced: project.services.keys().filter(is_forced).cloned().collect(),
            is_quiet: self.quiet,
            limit: self.wait_timeout,
            grace: self.timeout,
            ..RolloutOptions::for_project(project)
        }
    }

    fn image_options(&self) -> Result<ImageOptions> {
        Ok(ImageOptions {
            build: self.build,
            no_build: self.no_build,
            pull: images::policy(self.pull.as_deref())?,
            quiet: self.quiet,
            quiet_pull: self.quiet_pull,
            quiet_build: self.quiet_build,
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
