//! `gantry up`: makes the cluster run what the Compose files say.
//!
//! ```text
//! files ─► project ─► what is impossible? ─► images ─► networks, secrets, configs ─► services, in their order ─► all run?
//! ```

use super::change::{digest, mark, send};
use super::create::create;
use super::deployment::{Deployment, Failure};
use super::images::{self, Wishes};
use super::output::Output;
use super::project::{self, key};
use super::releases::{self, Origin};
use super::report::Report;
use super::seen::Seen;
use super::until::Until;
use super::{Files, models, preview, provider, refusal::refuse, rm, tidy, watch};
use crate::client::Call;
use crate::command::service::converge;
use crate::command::{fault, parse};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::At;
use crate::terminal::interrupted;
use clap::Args;
use gantry_compose::application::{Application, LABEL_HASH, application};
use gantry_compose::{Places, Project};
use gantry_model::service::ServiceSpec;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A service with a container on each node has its first one after this time, or no node suits it.
const NOWHERE: Duration = Duration::from_secs(3);
/// A container that no node can run for so long will not run soon.
const HOMELESS: Duration = Duration::from_secs(10);
/// So long everything must run before it counts as running.
const PROOF: Duration = Duration::from_millis(150);
/// After this time without a result, more is said about what takes so long.
const LONG: Duration = Duration::from_secs(2);
/// The managers are asked ever less often, the longer it takes: first after the shorter of these times.
const INTERVALS: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(200)];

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
    until: Until,
    /// Say what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Only these services, and those that they depend on
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// How a deployment goes.
#[derive(Debug, Default)]
pub struct Course {
    /// Services that are replaced even if they have not changed.
    pub forced: BTreeSet<String>,
    /// Whether nothing is shown but errors.
    pub is_quiet: bool,
    /// After so many seconds it is given up.
    pub limit: Option<u64>,
    /// So many seconds containers have to end, in place of what the services say.
    pub grace: Option<i64>,
    /// Services that were changed before.
    pub changed: BTreeSet<String>,
    /// Where the services stand in files, if there are any.
    pub places: Places,
}

impl Course {
    /// Says what a refusal of the daemon is about: the line of the file, if there is one.
    fn locate(&self, service: &str, error: Error) -> Error {
        let key = self.places.subject(service, &error.sentence());
        match self.places.find(&key) {
            Some(place) => error.about(&format!("{place}: {key}")),
            None => error.about(&format!("service {service}")),
        }
    }
}

/// Runs an application, or brings it up to date.
pub async fn run(mut arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let menu = "there is none: --watch carries changes into the containers, and `gantry panel` shows all in a browser";
    refuse(&[(arguments.menu, "--menu", menu)])?;
    arguments.quiet |= files.is_quiet();
    let mut project = project::read(files.clone(), arguments.services.clone(), context).await?;
    let origin = Origin { text: project.folder.clone(), has_made_file: false };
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
        project.folder.clone_from(&origin.text);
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
        let is_asked = |name: &String| arguments.services.contains(name);
        let (asked, others) = project.services.into_iter().partition(|(name, _)| is_asked(name));
        project.services = asked;
        // They are still in the files.
        project.disabled.extend::<BTreeMap<_, _>>(others);
    }
    scale(&mut project, &arguments.scale)?;
    if arguments.dry_run {
        return preview::run(&mut project, context).await;
    }
    let _turn = project::turn(&project.name, !arguments.no_wait_for_others, context).await?;
    let mut application = prepare(&mut project, &arguments.wishes()?, context).await?;
    application.services.iter_mut().for_each(|(key, spec)| mark(key, spec, &project));
    let is_forced = |key: &&String| match arguments.services.contains(key) || arguments.services.is_empty() {
        true => arguments.force_recreate,
        false => arguments.always_recreate_deps,
    };
    let course = Course {
        forced: application.services.keys().filter(is_forced).cloned().collect(),
        is_quiet: arguments.quiet,
        limit: arguments.wait_timeout,
        grace: arguments.timeout,
        places: project.places.clone(),
        ..Course::default()
    };
    if arguments.renew_anon_volumes {
        rm::remove_nameless(&project, arguments.timeout, context).await?;
    }
    // They may have the ports of new services.
    tidy::orphans(&project, arguments.remove_orphans, context).await?;
    if arguments.no_recreate || arguments.no_start {
        for known in project::services(&project.name, context).await? {
            if !course.forced.contains(key(&known)) {
                application.services.remove(key(&known));
            }
        }
    }
    if arguments.no_start {
        return create(&project.name, application.services, &course, context).await;
    }
    let deployment = Deployment::new(&project.services);
    let work = deploy(&project.name, deployment, &application.services, &course, context);
    let changed = tokio::select! {
        done = work => done?,
        error = interrupted() => {
            eprintln!("What has begun goes on. `gantry up` again does the rest.");
            return Err(error);
        }
    };
    // Only the whole application is something to which one can return. An `up` that was killed has not recorded it.
    if arguments.services.is_empty() && !arguments.no_recreate {
        releases::record(&project.name, &application.services, &origin, context).await?;
        fault::follow_file(&project.name, &application.faults, arguments.quiet, context).await?;
    }
    if changed { tidy::forget_old_data(&project.name, context).await } else { Ok(()) }
}

/// Makes everything that the services of a project need.
pub async fn prepare(project: &mut Project, wishes: &Wishes, context: &Context) -> Result<Application> {
    project::add_credentials(project, context)?;
    let mut facts = project::facts(project, context).await?;
    // What can't work is said before anything changes.
    application(project, &facts)?;
    models::provide(project, wishes.quiet).await?;
    facts.images = images::find(project, wishes, context).await?;
    project::check_free(&project.name, context).await?;
    project::ensure_cluster(context).await?;
    if project.secrets.values().any(|secret| !secret.external) {
        facts.key = tidy::key(&project.name, context).await?;
    }
    tidy::check_external(project, context).await?;
    provider::provide(project, wishes.quiet).await?;
    let mut application = application(project, &facts)?;
    if !wishes.quiet {
        application.ignored.iter().for_each(|remark| eprintln!("WARNING: {remark}"));
    }
    for network in &mut application.networks {
        network.labels.insert(LABEL_HASH.to_owned(), digest(network));
    }
    tidy::make(&application, context).await?;
    Ok(application)
}

impl Arguments {
    fn wishes(&self) -> Result<Wishes> {
        Ok(Wishes {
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

/// Waits until services run that were changed already.
pub async fn wait(name: &str, changed: BTreeSet<String>, is_quiet: bool, context: &Context) -> Result<()> {
    let deployment = Deployment::at_once(changed.iter().cloned());
    let course = Course { is_quiet, changed, ..Course::default() };
    deploy(name, deployment, &BTreeMap::new(), &course, context).await.map(drop)
}

/// Makes and changes services, each in its turn, and waits until all of them run. Returns whether anything was changed.
pub async fn deploy(
    name: &str,
    mut deployment: Deployment,
    wanted: &BTreeMap<String, ServiceSpec>,
    course: &Course,
    context: &Context,
) -> Result<bool> {
    let mut report = Report::new(course.is_quiet);
    let (mut changed, begun) = (course.changed.clone(), Instant::now());
    let mut is_proved = false;
    let mut homeless: BTreeMap<String, Instant> = BTreeMap::new();
    loop {
        let services = project::services(name, context).await?;
        let down = down(&services, context).await?;
        for host in down.values() {
            report.say(host, "is down: its containers start when it is back", true);
        }
        let mut seen = look(&services, &down, name, context).await?;
        // How an earlier update ended does not matter any more.
        seen.iter_mut()
            .filter(|(name, _)| !changed.contains(*name))
            .for_each(|(_, state)| state.verdict = None);
        if begun.elapsed() > NOWHERE {
            seen.values_mut().for_each(Seen::give_up_without_nodes);
        }
        homeless.retain(|name, _| seen.get(name).is_some_and(Seen::is_homeless));
        for (name, state) in seen.iter_mut().filter(|(_, state)| state.is_homeless()) {
            if homeless.entry(name.clone()).or_insert_with(Instant::now).elapsed() > HOMELESS {
                state.verdict = Some("no node can run it now. It starts when one can".to_owned());
            }
        }
        tell(&deployment, &seen, begun.elapsed() > LONG, &mut report);
        if deployment.is_over(&seen) {
            let failures = deployment.failures(&seen);
            if !failures.is_empty() {
                drop(report);
                return Err(explain(failures, &deployment, &seen, &changed, context).await);
            }
            // If nothing was changed, there is nothing to prove, and every node knows the containers.
            if changed.is_empty() || is_proved {
                return Ok(!changed.is_empty());
            }
            // A program that can't work usually ends at once. Updates watch their containers themselves.
            let (_, known) = tokio::join!(tokio::time::sleep(PROOF), converge::settled(context));
            known?;
            is_proved = true;
            continue;
        }
        let due = deployment.next(&seen);
        for name in &due {
            let Some(spec) = wanted.get(name) else { continue };
            let known = services.iter().find(|service| service.text("Spec.Name") == spec.name);
            // What has failed is tried again now, because somebody may have removed the cause.
            let has_failed = seen.get(name).is_some_and(|state| state.has_failed() || state.has_gone(spec));
            let is_forced = course.forced.contains(name) || has_failed || deployment.follows(name, &changed);
            let sent = send(spec.clone(), known, is_forced, course.grace, context).await;
            if sent.map_err(|error| course.locate(name, error))? {
                changed.insert(name.clone());
            }
        }
        if course.limit.is_some_and(|limit| begun.elapsed().as_secs() >= limit) {
            let late = wanted.keys().filter(|name| !seen.get(*name).is_some_and(Seen::is_settled));
            let late: Vec<&str> = late.map(String::as_str).collect();
            return Err(Error::Stream(format!("not everything runs in time: {}", late.join(", "))));
        }
        is_proved = false;
        if due.is_empty() {
            let [shortest, longest] = INTERVALS;
            tokio::time::sleep((begun.elapsed() / 10).clamp(shortest, longest)).await;
        }
    }
}

/// The host names of nodes that are down, by their ids, if that matters to a service with a container on each node.
async fn down(services: &[Value], context: &Context) -> Result<BTreeMap<String, String>> {
    if !services.iter().any(is_everywhere) {
        return Ok(BTreeMap::new());
    }
    let nodes: Value = context.client.get("/nodes").await?;
    let down = nodes.list("").iter().filter(|node| node.text("Status.State") == "down");
    Ok(down.map(|node| (node.text("ID").to_owned(), node.text("Description.Hostname").to_owned())).collect())
}

fn is_everywhere(service: &Value) -> bool {
    !service.at("Spec.Mode.Global").is_null()
}

/// The state of all services of an application, by their keys. Nobody waits for containers on nodes that are down.
async fn look(
    services: &[Value],
    down: &BTreeMap<String, String>,
    name: &str,
    context: &Context,
) -> Result<BTreeMap<String, Seen>> {
    if services.is_empty() {
        return Ok(BTreeMap::new());
    }
    let tasks: Value = context.client.json(Call::get("/tasks").query(project::of_application(name)?)).await?;
    let of = |service: &Value| {
        let is_lost = |task: &Value| is_everywhere(service) && down.contains_key(task.text("NodeID"));
        let own = tasks.list("").iter().filter(|task| task.text("ServiceID") == service.text("ID"));
        let own = own.filter(|task| !is_lost(task));
        Seen::of(service, &own.collect::<Vec<_>>())
    };
    Ok(services.iter().map(|service| (key(service).to_owned(), of(service))).collect())
}

fn tell(deployment: &Deployment, seen: &BTreeMap<String, Seen>, is_long: bool, report: &mut Report) {
    for name in deployment.services() {
        let waits = deployment.waits_for(name, seen);
        match seen.get(name) {
            _ if !waits.is_empty() => report.say(name, &format!("waits for {}", waits.join(", ")), false),
            Some(state) if is_long && state.preparing > 0 => {
                let text = format!("{}, {} get their image", state.words(), state.preparing);
                report.say(name, &text, false);
            }
            Some(state) if is_long && state.is_held_up() && !state.is_settled() => {
                report.say(name, &format!("{}: {}", state.words(), state.lacks), false);
            }
            Some(state) => report.say(name, &state.words(), state.is_settled()),
            None => {}
        }
    }
}

/// Why services do not run, after what their containers wrote last.
async fn explain(
    failures: Vec<Failure>,
    deployment: &Deployment,
    seen: &BTreeMap<String, Seen>,
    changed: &BTreeSet<String>,
    context: &Context,
) -> Error {
    let failed: BTreeSet<String> = failures.iter().map(|failure| failure.service.clone()).collect();
    let mut reasons = Vec::new();
    for Failure { service, why, task } in failures {
        if let Ok(words) = project::last_words(&task, context).await
            && !words.trim().is_empty()
        {
            words.lines().for_each(|line| eprintln!("{service} | {line}"));
        }
        let why = if why.is_empty() { "it does not run" } else { &why };
        reasons.push(format!("service {service}: {why}"));
    }
    let runs = |name: &&str| seen.get(*name).is_some_and(|state| state.running > 0);
    let (old, missing): (Vec<&str>, Vec<&str>) = deployment.left_out().into_iter().partition(runs);
    for (what, names) in [("not started", missing), ("not changed", old)] {
        if !names.is_empty() {
            reasons.push(format!("{what}, because they need it: {}", names.join(", ")));
        }
    }
    let returned =
        |name: &String| seen.get(name).is_some_and(|state| state.verdict.is_some() && state.running > 0);
    let new: Vec<&str> = changed.difference(&failed).map(String::as_str).collect();
    if !new.is_empty() && failed.iter().any(returned) {
        let new = new.join(", ");
        reasons.push(format!(
            "these run in their new version: {new}. `gantry rollback` takes all to the last release"
        ));
    }
    Error::Stream(reasons.join("\n"))
}
