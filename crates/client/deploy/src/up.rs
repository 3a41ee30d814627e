//! Deploys a project to the cluster.
//!
//! The client builds or pulls the images, submits the deployment, and follows its progress. The managers
//! check it and create its networks, secrets and configs.

use super::create::without_containers;
use super::deployment::{Deployments, IfRunning, omit_large_contents};
use super::images::{self, ImageOptions};
use super::labels::{dependencies, mark, mark_network};
use super::project::{self, key};
use super::{compose_file, grace_period, load, models, preview, provider, removal, resources, source};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::event::{Operation, Status};
use crate::releases;
use gantry_compose::Project;
use gantry_compose::application::{Application, Facts, application};
use gantry_model::secret::DataSpec;
use gantry_model::service::{Service, ServiceSpec};
use gantry_resources::application::api::{DeployRequest, DeployResponse, ServiceChange};
use gantry_resources::application::{Component, Recreate, SecretKey, give_containers, is_derived_name};
use gantry_resources::release::{ComposeFile, ReleaseFiles};
use std::collections::BTreeMap;
use std::path::Path;

/// The project directory of a file from the dashboard. It does not exist, so relative paths lead nowhere.
const EDITOR_DIR: &str = "/run/gantry/dashboard";

/// How to deploy a project. The defaults are those of `gantry up`.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The services that the project was loaded for. Empty means all, which makes the deployment a release.
    pub services: Vec<String>,
    /// Whether to leave out the dependencies of `services`.
    pub no_deps: bool,
    /// When to build and pull images.
    pub images: ImageOptions,
    /// Whether to replace the containers of `services` even if they are unchanged.
    pub force_recreate: bool,
    /// Whether to do that for their dependencies.
    pub always_recreate_deps: bool,
    /// Whether to leave existing services unchanged.
    pub no_recreate: bool,
    /// Whether to create services without containers.
    pub no_start: bool,
    /// Whether to remove services that the project does not define.
    pub remove_orphans: bool,
    /// Whether the release records a snapshot of the data, even if the project does not ask for one.
    pub snapshot: bool,
    /// Whether to allow what looks like a second writer on a volume.
    pub allow_shared_volumes: bool,
    /// Whether a mount point may lose its data without the project naming another volume.
    pub confirmed: bool,
    /// Whether to replace anonymous volumes with empty ones.
    pub renew_anon_volumes: bool,
    /// Overrides the stop grace period of replaced containers, in seconds.
    pub timeout: Option<i64>,
    /// The time after which the deployment fails, in seconds.
    pub wait_timeout: Option<u64>,
    /// What to do about a running deployment.
    pub if_running: IfRunning,
    /// If set, the deployment fails if another one has been submitted after the one with this number.
    pub generation: Option<u64>,
    /// Whether to only report what would change.
    pub dry_run: bool,
    /// The names of the generated secrets that get new content.
    pub regenerate: Vec<String>,
    /// What the release records about its source.
    pub origin: Origin,
}

impl Options {
    /// Returns the options that deploy exactly the services of a project, always rebuilding their images.
    pub fn exact(origin: Origin) -> Self {
        let images = ImageOptions { build: true, ..ImageOptions::default() };
        Self { images, remove_orphans: true, origin, ..Self::default() }
    }
}

/// The source that a release was deployed from.
#[derive(Debug, Clone, Default)]
pub struct Origin {
    /// Directory path, or repository and commit.
    pub text: String,
    /// The commit, if the Git controller deploys it.
    pub commit: String,
    /// Whether it is an untrusted template, which the server confines.
    pub is_template: bool,
    /// The access to the host that an administrator allows the template.
    pub allowed_host_access: Vec<String>,
    /// Whether the Compose file was generated because the source had none.
    pub has_made_file: bool,
    /// The generated passwords to show when they are new: each secret's name, and what to call it.
    pub shown_passwords: BTreeMap<String, String>,
    /// The file from the dashboard's editor.
    pub file: Option<ComposeFile>,
    /// The output of builds that ran before the deployment.
    pub build_log: String,
}

/// Deploys a Compose file from the dashboard's editor. A service whose image name is unchanged keeps its
/// image, so that an edit does not undo a rollback.
pub async fn deploy_file(name: String, file: ComposeFile, dry_run: bool, context: &Context) -> Result<()> {
    let dir = Path::new(EDITOR_DIR);
    let project = compose_file::read(load::request(dir, Some(name))?, &file, context).await?;
    project::check_data_is_durable(&project, dir)?;
    let origin = Origin { text: "dashboard".to_owned(), file: Some(file), ..Origin::default() };
    let images =
        ImageOptions { keeps_deployed: true, empty_dir: Some(EDITOR_DIR), ..ImageOptions::default() };
    run(project, &Options { images, dry_run, ..Options::exact(origin) }, context).await
}

/// Deploys or updates an application, and waits until its services are running.
pub async fn run(mut project: Project, options: &Options, context: &Context) -> Result<()> {
    if project.services.is_empty() {
        return Err(Error::invalid(format!("application {} has no active services", project.name)));
    }
    if options.no_deps && !options.services.is_empty() {
        // Keep provider dependencies: they start no containers, and their variables must be preserved.
        let named = options.services.iter().filter_map(|name| project.services.get(name));
        let is_provided =
            |name: &&String| project.services.get(*name).is_some_and(|other| other.provider.is_some());
        let provided: Vec<String> =
            named.flat_map(|service| service.depends_on.keys()).filter(is_provided).cloned().collect();
        let is_asked = |name: &String| options.services.contains(name) || provided.contains(name);
        let (asked, others) = project.services.into_iter().partition(|(name, _)| is_asked(name));
        project.services = asked;
        // Mark the other services as disabled so that they are not treated as orphans.
        project.disabled.extend::<BTreeMap<_, _>>(others);
    }
    // Each download of a remote project replaces the previous copy.
    let sources = source::sources();
    project::check_data_is_durable(&project, &std::fs::canonicalize(&sources).unwrap_or(sources))?;
    let name = project.name.clone();
    let deployments = Deployments::new(&name, context).with_files(&project);
    if options.dry_run {
        return dry_run(options, &mut project, &deployments, context).await;
    }
    let loaded = project.clone();
    let (origin, mut build_log) = (&options.origin, options.origin.build_log.clone());
    let facts = gather_facts(&mut project, &options.images, &mut build_log, context).await?;
    let mut up = Up {
        options,
        loaded,
        project,
        facts,
        build_log,
        has_warned: false,
        deployments: &deployments,
        context,
    };
    let response = deployments.when_due(options.if_running, async || up.submit().await).await?;
    for (secret, password) in &response.passwords {
        let label = origin.shown_passwords.get(secret).unwrap_or(secret);
        context.output(format!("{label} (shown only once): {password}"));
    }
    if options.no_start {
        response.warnings.iter().for_each(|warning| context.warn(warning));
        Operation::Recreate.report_services(Status::Working, &response, context);
        deployments.follow(&response, async { Ok(()) }).await?;
        Operation::Recreate.report_services(Status::Done, &response, context);
        return Ok(());
    }
    let addresses = deployments.finish(&response).await?;
    // `gantry deploy` prints its own URL.
    if !origin.has_made_file {
        addresses.report(context);
    }
    Ok(())
}

/// State of a deployment after its images are resolved.
struct Up<'a> {
    options: &'a Options,
    /// The project before credentials, models and providers were added to it.
    loaded: Project,
    project: Project,
    facts: Facts,
    build_log: String,
    has_warned: bool,
    deployments: &'a Deployments<'a>,
    context: &'a Context,
}

impl Up<'_> {
    /// Submits the deployment. Fails with a conflict if another deployment was submitted first.
    async fn submit(&mut self) -> Result<DeployResponse> {
        let Self { options, deployments, context, .. } = *self;
        let (name, if_running) = (self.project.name.clone(), options.if_running);
        let (generation, secret_key, existing, ()) = tokio::try_join!(
            deployments.generation(),
            load_secret_key(&self.project, &mut self.facts, deployments),
            project::services(&name, context),
            resources::check_external(&self.project, context),
        )?;
        if options.generation.is_some_and(|expected| expected != generation) {
            return Err(Error::invalid(format!(
                "another command has changed {name} meanwhile. Run this one again"
            )));
        }
        releases::keep_refreshed(&self.project, &options.images, &mut self.facts, &existing, context).await?;
        let removed = resources::lost(&self.project, &existing, options.remove_orphans, context);
        let without_providers = provider::as_before(&self.project, &existing)?;
        let (application, mut request) =
            options.request(&without_providers, &self.facts, &existing, &removed, context)?;
        if !std::mem::replace(&mut self.has_warned, true) {
            warn(&application, context);
        }
        let large = omit_large_contents(&mut request.secrets, &mut request.configs);
        (request.generation, request.secret_key) = (generation, secret_key);
        let has_providers = self.project.services.values().any(|service| service.provider.is_some());
        // These have effects before the submission, which a refused deployment must not have.
        if has_providers || large.is_some() || options.timeout.is_some() || options.renew_anon_volumes {
            let plan = deployments.check(&request).await?;
            if deployments.idle(if_running).await? != generation {
                return Box::pin(self.submit()).await;
            }
            if has_providers {
                provider::provide(&mut self.project, context).await?;
                request.services =
                    options.request(&self.project, &self.facts, &existing, &removed, context)?.1.services;
            }
            if let Some(contents) = large {
                let secret_key = request.secret_key.clone();
                let base = DeployRequest { generation, secret_key, ..DeployRequest::default() };
                request.generation = deployments.upload(&contents, &plan, base).await?;
            }
            let is_replaced = |key: &str| plan.services.get(key).is_some_and(|it| *it != ServiceChange::Keep);
            grace_period::give(&name, is_replaced, options.timeout, context).await?;
            if options.renew_anon_volumes {
                removal::remove_anonymous_volumes(&name, &request, options.timeout, context).await?;
            }
        }
        for secret in &mut request.generated_secrets {
            secret.show = options.origin.shown_passwords.contains_key(&secret.spec.name);
            secret.regenerate = options.regenerate.contains(&secret.spec.name);
        }
        if let Some(source) = &mut request.release_source {
            source.clone_from(&options.origin.text);
            let (given, files) = (options.origin.file.as_ref(), &self.facts.files);
            let compose = compose_file::to_store(&self.loaded, given, files, &application.secrets);
            request.release_files = ReleaseFiles { compose, build_log: self.build_log.clone() };
            let has_backups =
                request.services.values().any(|it| it.spec.enables(gantry_model::backup::LABEL));
            // A checkout or a download is not the user's directory.
            if has_backups && self.facts.is_local && options.origin.text == self.loaded.dir {
                request.project_files = compose_file::project_files(&self.loaded, files, context);
            }
        }
        deployments.submit(DeployRequest { replace: if_running == IfRunning::Cancel, ..request }).await
    }
}

/// Reports the changes that `up` would make. Fails if the deployment would be rejected.
async fn dry_run(
    options: &Options,
    project: &mut Project,
    deployments: &Deployments<'_>,
    context: &Context,
) -> Result<()> {
    project::add_credentials(project, context)?;
    let mut facts = project::facts(project, &project::info(context).await?, context).await?;
    let missing = images::present(project, &mut facts, &options.images, context).await?;
    load_secret_key(project, &mut facts, deployments).await?;
    // Listing fails on a node that is not yet in a cluster, which has no services.
    let existing = project::services(&project.name, context).await.unwrap_or_default();
    releases::keep_refreshed(project, &options.images, &mut facts, &existing, context).await?;
    let providers = project.services.iter().filter(|(_, service)| service.provider.is_some());
    let project = &*provider::as_before(project, &existing)?;
    let removed = resources::lost(project, &existing, options.remove_orphans, context);
    let (application, mut request) = options.request(project, &facts, &existing, &removed, context)?;
    warn(&application, context);
    project::check_free(&project.name, context).await?;
    resources::check_external(project, context).await?;
    omit_large_contents(&mut request.secrets, &mut request.configs);
    let plan = deployments.check(&request).await?;
    missing.iter().for_each(|(name, operation)| preview::report(*operation, "Image", name, context));
    Operation::Recreate.report_services(Status::Planned, &plan, context);
    providers.for_each(|(key, _)| context.output(format!("call   the provider of {key}")));
    preview::report_plan(&plan, |key| missing.contains_key(&images::name(project, key)), context);
    let is_untouched =
        |key: &&str| !plan.services.contains_key(*key) && plan.removed.iter().all(|it| it != key);
    existing
        .iter()
        .map(key)
        .filter(is_untouched)
        .for_each(|key| context.output(format!("keep   service {key}")));
    Ok(())
}

/// Collects host and cluster information, and builds or pulls the images.
async fn gather_facts(
    project: &mut Project,
    options: &ImageOptions,
    log: &mut String,
    context: &Context,
) -> Result<Facts> {
    project::add_credentials(project, context)?;
    let info = project::info(context).await?;
    let mut facts = project::facts(project, &info, context).await?;
    // Fail on unsupported configuration before pulling any image.
    application(project, &facts)?;
    models::provide(project, context).await?;
    (facts.images, ()) = tokio::try_join!(
        images::find(project, options, log, context),
        project::check_free(&project.name, context)
    )?;
    facts.mounted = images::find_mounted(project, options, context).await?;
    if info.swarm.is_inactive() {
        project::ensure_cluster(context).await?;
    }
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
    let new = if stored.0.is_empty() { new_secret_key()? } else { SecretKey::default() };
    facts.key = if stored.0.is_empty() { new.0.clone() } else { stored.0 };
    Ok(new)
}

/// Generates a random key for deriving the names of an application's secrets.
fn new_secret_key() -> Result<SecretKey> {
    let mut random = [0; 32];
    getrandom::fill(&mut random)
        .map_err(|error| Error::Stream(format!("failed to generate a key: {error}")))?;
    Ok(SecretKey(DataSpec::encoded(&random)))
}

/// Converts a project, and returns a request for its networks, secrets and configs.
fn objects(project: &Project, facts: &Facts) -> Result<(Application, DeployRequest)> {
    let mut application = application(project, facts)?;
    application.networks.iter_mut().for_each(mark_network);
    let explicit = project.networks.iter().filter(|(key, it)| !is_derived_name(&it.name, &project.name, key));
    let request = DeployRequest {
        networks: application.networks.clone(),
        explicit_networks: explicit.map(|(_, network)| network.name.clone()).collect(),
        volumes: project.volumes.values().map(|volume| volume.name.clone()).collect(),
        secrets: application.secrets.clone(),
        configs: application.configs.clone(),
        generated_secrets: application.generated_secrets.clone(),
        ..DeployRequest::default()
    };
    Ok((application, request))
}

fn warn(application: &Application, context: &Context) {
    if !context.is_quiet {
        application.ignored.iter().for_each(|remark| context.warn(remark.to_string()));
    }
}

/// Prepares a project's images, networks, secrets and configs without creating its services.
pub async fn prepare(
    project: &mut Project,
    options: &ImageOptions,
    context: &Context,
) -> Result<Application> {
    let facts = gather_facts(project, options, &mut String::new(), context).await?;
    provider::provide(project, context).await?;
    resources::check_external(project, context).await?;
    let application = create_objects(project, facts, context).await?;
    warn(&application, context);
    Ok(application)
}

/// Has the managers create a project's missing networks, secrets and configs, in a deployment without
/// services.
async fn create_objects(project: &Project, mut facts: Facts, context: &Context) -> Result<Application> {
    let deployments = Deployments::new(&project.name, context).with_files(project);
    let submit = async || {
        let mut generation = deployments.generation().await?;
        let secret_key = load_secret_key(project, &mut facts, &deployments).await?;
        let (application, mut request) = objects(project, &facts)?;
        let large = omit_large_contents(&mut request.secrets, &mut request.configs);
        let plan = deployments.check(&request).await?;
        if let Some(contents) = large {
            let base =
                DeployRequest { generation, secret_key: secret_key.clone(), ..DeployRequest::default() };
            generation = deployments.upload(&contents, &plan, base).await?;
        }
        if !plan.created.is_empty() {
            deployments.submit(DeployRequest { generation, secret_key, ..request }).await?;
        }
        Ok(application)
    };
    deployments.when_due(IfRunning::Wait, submit).await
}

impl Options {
    /// Converts a project, and returns the request that deploys it. The services move to the request.
    fn request(
        &self,
        project: &Project,
        facts: &Facts,
        existing: &[Service],
        removed: &[String],
        context: &Context,
    ) -> Result<(Application, DeployRequest)> {
        let (mut application, objects) = objects(project, facts)?;
        let mut specs = std::mem::take(&mut application.services);
        for (key, spec) in &mut specs {
            // In a dry run, an image that is yet to be built may have no name.
            let unnamed =
                spec.task_template.container_spec.iter_mut().filter(|container| container.image.is_empty());
            unnamed.for_each(|container| container.image = images::name(project, key));
            mark(key, spec, project);
        }
        self.keep_existing(&mut specs, existing, context);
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
        let tracked = facts.images.iter().filter(|(key, image)| {
            project.services.get(*key).is_some_and(|service| images::is_tracked(service, image))
        });
        // Only a full deployment is a valid rollback target.
        let is_whole = self.services.is_empty() && !self.no_recreate && !self.no_start;
        // A project with only providers has no services, and the managers reject an empty release.
        let is_release = is_whole && (!specs.is_empty() || !removed.is_empty());
        if self.snapshot && (!is_whole || self.renew_anon_volumes) {
            return Err(Error::invalid(
                "--snapshot needs a deployment of the whole application that keeps its volumes, because only that can \
                 be rolled back",
            ));
        }
        let request = DeployRequest {
            services: specs.into_iter().map(component).collect(),
            remove_first: removed.to_vec(),
            other_services: resources::others(project, existing),
            allow_shared_volumes: self.allow_shared_volumes,
            confirmed: self.confirmed || self.renew_anon_volumes || self.dry_run,
            release_source: is_release.then(String::new),
            release_commit: self.origin.commit.clone(),
            is_template: self.origin.is_template,
            allowed_host_access: self.origin.allowed_host_access.clone(),
            snapshot: self.snapshot || application.snapshot,
            prune: !self.no_start,
            has_local_paths: facts.is_local,
            timeout: self.wait_timeout.filter(|seconds| *seconds > 0),
            tracked_images: tracked.map(|(key, _)| key.clone()).collect(),
            image_updates: application.image_updates.clone(),
            faults: application.faults.clone(),
            ..objects
        };
        Ok((application, request))
    }

    /// Applies `--no-recreate` and `--no-start`.
    fn keep_existing(
        &self,
        specs: &mut BTreeMap<String, ServiceSpec>,
        existing: &[Service],
        context: &Context,
    ) {
        for stored in existing
            .iter()
            .filter(|_| self.no_recreate || self.no_start)
            .filter(|it| !self.is_forced(key(it)))
        {
            if self.no_start {
                specs.remove(key(stored));
            } else if let Some(spec) = specs.get_mut(key(stored)) {
                let mut old = stored.spec.clone();
                // Start a stopped service with its existing spec.
                if old.is_stopped() && !spec.is_stopped() {
                    give_containers(&mut old, stored.previous_spec.as_deref());
                }
                *spec = old;
            }
        }
        if self.no_start {
            without_containers(specs, context);
        }
    }

    fn is_forced(&self, key: &str) -> bool {
        let is_named = self.services.is_empty() || self.services.iter().any(|named| named == key);
        if is_named { self.force_recreate } else { self.always_recreate_deps }
    }
}
