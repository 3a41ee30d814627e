//! `gantry up`: deploys a Compose application to the cluster.
//!
//! The client loads the files, builds or pulls the images, and asks the managers to validate the deployment.
//! It then creates networks, secrets and configs, submits the deployment, and follows its progress.

mod arguments;

pub use arguments::Arguments;

use super::create::without_containers;
use super::deployment::{Deployments, IfRunning, summary};
use super::images::{self, ImageOptions};
use super::json_progress::{Operation, Status};
use super::labels::{dependencies, mark, mark_network};
use super::project::{self, key};
use super::releases::Origin;
use super::stop::give_containers;
use super::{
    Files, compose_file, grace_period, models, ports, preview, provider, resources, rm, unsupported::refuse,
    watch,
};
use crate::command::service::update::read_spec;
use crate::command::{build, fault, parse};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use gantry_compose::Project;
use gantry_compose::application::{Application, Facts, application};
use gantry_model::secret::DataSpec;
use gantry_model::service::ServiceSpec;
use gantry_resources::application::api::{DeployRequest, DeployResponse, ServiceChange};
use gantry_resources::application::{Component, Recreate, SecretKey};
use gantry_resources::release::ReleaseFiles;
use serde_json::Value;
use std::collections::BTreeMap;

/// Maximum number of bytes of secret and config data sent for validation. This is half of the daemon's
/// request size limit.
const MAX_DATA_SIZE: usize = 4 << 20;

/// Deploys or updates an application.
pub async fn run(mut arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let menu = "not supported. To sync file changes, use --watch. To open a web UI, run `gantry dashboard`";
    refuse(&[(arguments.menu, "--menu", menu)])?;
    arguments.quiet |= files.is_quiet();
    let (project, source) = if arguments.json_input {
        let (project, input) = compose_file::read(files.clone(), context).await?;
        arguments.input = Some(input);
        (project, Some("dashboard".to_owned()))
    } else {
        (project::read(files.clone(), arguments.services.clone(), context).await?, None)
    };
    let origin = Origin { text: source.unwrap_or_else(|| project.dir.clone()), has_made_file: false };
    let (until, output) = (std::mem::take(&mut arguments.until), std::mem::take(&mut arguments.output));
    let shown = output.services(&project)?;
    if !until.is_never() && !arguments.dry_run {
        until.prepare(&project, context).await?;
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
        // Boxed because `watch` calls `up` recursively to rebuild.
        let watch = || Box::pin(watch::run(watch::Arguments::after_up(services), files, context));
        if watches { watch().await } else { Ok(()) }
    };
    let followed =
        async { if output.is_asked() { output.follow(&project.name, shown, context).await } else { Ok(()) } };
    tokio::try_join!(watched, followed).map(drop)
}

/// Deploys exactly the services of a loaded project, always rebuilding their images.
pub async fn deploy_project(project: Project, quiet: bool, origin: Origin, context: &Context) -> Result<()> {
    let mut words = vec!["--build".to_owned(), "--remove-orphans".to_owned()];
    words.extend(quiet.then(|| "--quiet".to_owned()));
    run_project(parse(words)?, project, origin, context).await
}

async fn run_project(
    arguments: Arguments,
    mut project: Project,
    origin: Origin,
    context: &Context,
) -> Result<()> {
    if project.services.is_empty() {
        return Err(Error::invalid(format!("application {} has no active services", project.name)));
    }
    if arguments.no_deps && !arguments.services.is_empty() {
        // Keep provider dependencies: they start no containers, and their variables must be preserved.
        let named = arguments.services.iter().filter_map(|name| project.services.get(name));
        let is_provided =
            |name: &&String| project.services.get(*name).is_some_and(|other| other.provider.is_some());
        let provided: Vec<String> =
            named.flat_map(|service| service.depends_on.keys()).filter(is_provided).cloned().collect();
        let is_asked = |name: &String| arguments.services.contains(name) || provided.contains(name);
        let (asked, others) = project.services.into_iter().partition(|(name, _)| is_asked(name));
        project.services = asked;
        // Mark the other services as disabled so that they are not treated as orphans.
        project.disabled.extend::<BTreeMap<_, _>>(others);
    }
    scale(&mut project, &arguments.scale)?;
    project::check_data_is_durable(&project)?;
    let name = project.name.clone();
    let deployments = Deployments::new(&name, arguments.quiet, context).with_files(&project);
    if arguments.dry_run {
        return dry_run(&arguments, &mut project, &deployments, context).await;
    }
    let loaded = project.clone();
    let facts = gather_facts(&mut project, &arguments.image_options()?, context).await?;
    let (arguments, origin, build_log) = (&arguments, &origin, build::take_log());
    let mut up =
        Up { arguments, loaded, project, facts, build_log, origin, deployments: &deployments, context };
    let Submitted { response, application, existing, removed } = loop {
        if let Some(submitted) = up.submit().await? {
            break submitted;
        }
    };
    report_changes(Status::Working, &response, &existing, &removed);
    let changed = deployments.follow(&response).await?;
    report_changes(Status::Done, &response, &existing, &removed);
    if response.release.is_some() {
        fault::follow_file(&name, &application.faults, arguments.quiet, context).await?;
    }
    if arguments.quiet || arguments.no_start {
        return Ok(());
    }
    let release = response.release.map(|number| format!(" as release {number}")).unwrap_or_default();
    deployments.report(&format!("{release}: {}", summary(&changed, &existing, &removed))).await?;
    // `gantry deploy` prints its own URL.
    if origin.has_made_file { Ok(()) } else { ports::report_addresses(&name, context).await }
}

/// Prints a JSON progress event for each service that a deployment changes or removes.
fn report_changes(status: Status, plan: &DeployResponse, existing: &[Value], removed: &[String]) {
    for service in existing.iter().filter(|it| removed.iter().any(|name| name == it.text("Spec.Name"))) {
        Operation::Remove.report(status, "Service", key(service));
    }
    Operation::Recreate.report_services(status, plan);
}

/// State of a `gantry up` run after its images are resolved.
struct Up<'a> {
    arguments: &'a Arguments,
    /// The project before credentials, models and providers were added to it.
    loaded: Project,
    project: Project,
    facts: Facts,
    build_log: String,
    origin: &'a Origin,
    deployments: &'a Deployments<'a>,
    context: &'a Context,
}

/// A deployment that the managers have accepted.
struct Submitted {
    response: DeployResponse,
    application: Application,
    /// The application's services before this deployment.
    existing: Vec<Value>,
    /// Names of the services being removed.
    removed: Vec<String>,
}

impl Up<'_> {
    /// Validates and submits the deployment. Returns `None` if a concurrent deployment was submitted first.
    async fn submit(&mut self) -> Result<Option<Submitted>> {
        let Self { arguments, deployments, context, .. } = *self;
        let generation = match arguments.if_running() {
            // Defer canceling until the new deployment has passed validation.
            IfRunning::Cancel => deployments.generation().await?,
            if_running => deployments.idle(if_running).await?,
        };
        let secret_key = load_secret_key(&self.project, &mut self.facts, deployments).await?;
        let existing = project::services(&self.project.name, context).await?;
        let removed = resources::lost(&self.project, &existing, arguments.remove_orphans);
        let without_providers = provider::as_before(&self.project, &existing)?;
        let (mut application, mut request) =
            arguments.request(&without_providers, &self.facts, &existing, &removed)?;
        warn(&application, arguments.quiet);
        resources::check_networks(&application, deployments, context).await?;
        let plan = deployments.check(&request).await?;

        // Validation passed. Everything below has side effects.
        if arguments.if_running() == IfRunning::Cancel {
            deployments.idle(IfRunning::Cancel).await?;
        }
        if self.project.services.values().any(|service| service.provider.is_some()) {
            provider::provide(&mut self.project, arguments.quiet).await?;
            (application, request) = arguments.request(&self.project, &self.facts, &existing, &removed)?;
        }
        resources::make(&application, context).await?;
        let is_replaced = |service: &&Value| {
            plan.services.get(key(service)).is_some_and(|change| *change != ServiceChange::Keep)
        };
        for service in existing.iter().filter(is_replaced) {
            grace_period::give(service.text("ID"), arguments.timeout, context).await?;
        }
        if arguments.renew_anon_volumes {
            rm::remove_nameless(&self.project.name, &request, arguments.timeout, context).await?;
        }
        if let Some(source) = &mut request.release_source {
            source.clone_from(&self.origin.text);
            let (given, files) = (arguments.input.as_ref(), &self.facts.files);
            let compose = compose_file::to_store(&self.loaded, given, files, &application.secrets);
            request.release_files = ReleaseFiles { compose, build_log: self.build_log.clone() };
        }
        let Some(response) = deployments.submit(DeployRequest { generation, secret_key, ..request }).await?
        else {
            return Ok(None);
        };
        Ok(Some(Submitted { response, application, existing, removed }))
    }
}

/// Prints the changes that `up` would make. Fails if the deployment would be rejected.
async fn dry_run(
    arguments: &Arguments,
    project: &mut Project,
    deployments: &Deployments<'_>,
    context: &Context,
) -> Result<()> {
    project::add_credentials(project, context)?;
    let mut facts = project::facts(project, context).await?;
    let missing = images::present(project, &mut facts, context).await?;
    load_secret_key(project, &mut facts, deployments).await?;
    // Listing fails on a node that is not yet in a cluster, which has no services.
    let existing = project::services(&project.name, context).await.unwrap_or_default();
    let providers = project.services.iter().filter(|(_, service)| service.provider.is_some());
    let project = &*provider::as_before(project, &existing)?;
    let removed = resources::lost(project, &existing, arguments.remove_orphans);
    let (application, request) = arguments.request(project, &facts, &existing, &removed)?;
    warn(&application, false);
    project::check_free(&project.name, context).await?;
    resources::check_external(project, context).await?;
    resources::check_networks(&application, deployments, context).await?;
    let plan = deployments.check(&request).await?;
    plan.warnings.iter().for_each(|warning| message!("WARNING: {warning}"));
    missing.iter().for_each(|(name, operation)| preview::print(*operation, "Image", name));
    report_changes(Status::Planned, &plan, &existing, &removed);
    providers.for_each(|(key, _)| println!("call   the provider of {key}"));
    preview::report_new_resources(&application, context).await;
    preview::print_services(&plan, &existing, &removed, |key| {
        missing.contains_key(&images::name(project, key))
    });
    Ok(())
}

/// Collects host and cluster information, and builds or pulls the images.
async fn gather_facts(project: &mut Project, options: &ImageOptions, context: &Context) -> Result<Facts> {
    project::add_credentials(project, context)?;
    let mut facts = project::facts(project, context).await?;
    // Fail on unsupported configuration before pulling any image.
    application(project, &facts)?;
    models::provide(project, options.quiet).await?;
    facts.images = images::find(project, options, context).await?;
    facts.mounted = images::find_mounted(project, options, context).await?;
    project::check_free(&project.name, context).await?;
    project::ensure_cluster(context).await?;
    resources::check_external(project, context).await?;
    Ok(facts)
}

/// Sets `facts.key` to the application's secret key. If no key is stored yet, generates a new key. If the
/// project has only external secrets, does nothing.
///
/// Returns the key only if it was newly generated. In all other cases, returns an empty key.
async fn load_secret_key(
    project: &Project,
    facts: &mut Facts,
    deployments: &Deployments<'_>,
) -> Result<SecretKey> {
    // A secret that is kept from the last release has a variable. The names of configs depend on the key too.
    if project.secrets.values().all(|secret| secret.external && secret.environment.is_empty()) {
        return Ok(SecretKey::default());
    }
    let stored = deployments.secret_key().await?;
    let new = if stored.0.is_empty() { resources::new_secret_key()? } else { SecretKey::default() };
    facts.key = if stored.0.is_empty() { new.0.clone() } else { stored.0 };
    Ok(new)
}

fn objects(project: &Project, facts: &Facts) -> Result<Application> {
    let mut application = application(project, facts)?;
    application.networks.iter_mut().for_each(mark_network);
    Ok(application)
}

fn warn(application: &Application, is_quiet: bool) {
    if !is_quiet {
        application.ignored.iter().for_each(|remark| message!("WARNING: {remark}"));
    }
}

/// Prepares a project's images, networks, secrets and configs without creating its services.
pub async fn prepare(
    project: &mut Project,
    options: &ImageOptions,
    context: &Context,
) -> Result<Application> {
    let mut facts = gather_facts(project, options, context).await?;
    provider::provide(project, options.quiet).await?;
    let deployments = Deployments::new(&project.name, true, context).with_files(project);
    loop {
        let secret_key = load_secret_key(project, &mut facts, &deployments).await?;
        if secret_key.0.is_empty() {
            break;
        }
        // Submit an empty deployment to persist the new key.
        let generation = deployments.idle(IfRunning::Wait).await?;
        deployments.submit(DeployRequest { generation, secret_key, ..DeployRequest::default() }).await?;
    }
    let application = objects(project, &facts)?;
    warn(&application, options.quiet);
    resources::check_networks(&application, &deployments, context).await?;
    resources::make(&application, context).await?;
    Ok(application)
}

impl Arguments {
    /// Converts a project into two values. The [`Application`] holds the project's networks, secrets and
    /// configs. The [`DeployRequest`] deploys the project's services.
    fn request(
        &self,
        project: &Project,
        facts: &Facts,
        existing: &[Value],
        removed: &[String],
    ) -> Result<(Application, DeployRequest)> {
        let mut application = objects(project, facts)?;
        let mut specs = std::mem::take(&mut application.services);
        for (key, spec) in &mut specs {
            // In a dry run, an image that is yet to be built may have no name.
            let unnamed =
                spec.task_template.container_spec.iter_mut().filter(|container| container.image.is_empty());
            unnamed.for_each(|container| container.image = images::name(project, key));
            mark(key, spec, project);
        }
        self.keep_existing(&mut specs, existing);
        let component = |(key, spec): (String, _)| {
            let depends_on =
                project.services.get(&key).filter(|_| !self.no_start).map(dependencies).unwrap_or_default();
            let recreate = match self.is_forced(&key) {
                true => Recreate::Always,
                false if self.no_recreate => Recreate::Never,
                false => Recreate::IfNeeded,
            };
            (key, Component { spec, depends_on, recreate, ..Component::default() })
        };
        // Sizes were already checked when the files were loaded, so validation can use placeholders for large
        // contents.
        let size: usize =
            application.secrets.iter().chain(&application.configs).map(|it| it.data.len()).sum();
        let light = |it: &DataSpec| DataSpec {
            data: if size > MAX_DATA_SIZE { DataSpec::encoded(b"-") } else { it.data.clone() },
            ..it.clone()
        };
        // Only a full deployment is a valid rollback target.
        let is_whole = self.services.is_empty() && !self.no_recreate && !self.no_start;
        // A project with only providers has no services, and the managers reject an empty release.
        let is_release = is_whole && (!specs.is_empty() || !removed.is_empty());
        let request = DeployRequest {
            services: specs.into_iter().map(component).collect(),
            remove_first: removed.to_vec(),
            release_source: is_release.then(String::new),
            prune: !self.no_start,
            has_local_paths: facts.is_local,
            timeout: self.wait_timeout.filter(|seconds| *seconds > 0),
            networks: application.networks.clone(),
            secrets: application.secrets.iter().map(light).collect(),
            configs: application.configs.iter().map(light).collect(),
            ..DeployRequest::default()
        };
        Ok((application, request))
    }

    /// Applies `--no-recreate` and `--no-start`.
    fn keep_existing(&self, specs: &mut BTreeMap<String, ServiceSpec>, existing: &[Value]) {
        for stored in existing
            .iter()
            .filter(|_| self.no_recreate || self.no_start)
            .filter(|it| !self.is_forced(key(it)))
        {
            if self.no_start {
                specs.remove(key(stored));
            } else if let (Some(spec), Ok(mut old)) = (specs.get_mut(key(stored)), read_spec(stored)) {
                // Start a stopped service with its existing spec.
                if old.is_stopped() && !spec.is_stopped() {
                    give_containers(stored, &mut old);
                }
                *spec = old;
            }
        }
        if self.no_start {
            without_containers(specs);
        }
    }

    fn is_forced(&self, key: &str) -> bool {
        let is_named = self.services.is_empty() || self.services.iter().any(|named| named == key);
        if is_named { self.force_recreate } else { self.always_recreate_deps }
    }

    fn if_running(&self) -> IfRunning {
        match (self.no_wait_for_others, self.replace) {
            (true, _) => IfRunning::Fail,
            (_, true) => IfRunning::Cancel,
            _ => IfRunning::Wait,
        }
    }

    fn image_options(&self) -> Result<ImageOptions> {
        Ok(ImageOptions {
            build: self.build,
            no_build: self.no_build,
            pull: images::policy(self.pull.as_deref())?,
            needs_tags: false,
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
