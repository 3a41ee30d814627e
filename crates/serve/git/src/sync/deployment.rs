//! Deploys one commit, or removes one preview, with a worker.

use super::{Result, Sync, SyncError};
use crate::checkout::{CheckoutError, Workspace};
use crate::environments::is_fork;
use crate::process::Tail;
use crate::remote::Remote;
use futures_util::StreamExt;
use gantry_auth::Principal;
use gantry_endpoints::worker::{Action, Checkout, Deployed, Event, Preview};
use gantry_linux::host;
use gantry_model::error::chain;
use gantry_planner::{Change, ObjectRef};
use gantry_rbac::confinement::{Confinement, Level};
use gantry_resources::git_repository::{
    Environment, EnvironmentState, GitDeployment, GitLog, GitRepository, GitStatus, OwnAddon, PreviewData,
    redact_values,
};
use gantry_resources::{RawResource, Resource, ResourceKey};
use gantry_worker::{Jail, secrets};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

/// The time limit for testing, building and deploying one commit.
const DEPLOY_TIMEOUT: Duration = Duration::from_mins(60);
/// The number of bytes of output that are kept of each deployment.
const MAX_LOG: usize = 32 << 10;
/// The number of deployments whose output is kept, of production and of each preview.
const MAX_HISTORY: (usize, usize) = (10, 3);
/// How often the output of a running deployment is stored.
const LOG_INTERVAL: Duration = Duration::from_secs(3);
/// How often a running deployment looks for a rollback.
const ROLLBACK_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The checkout's directory in the jail.
const CHECKOUT: &str = "checkout";

/// The output of a deployment.
struct Log<'a> {
    number: u64,
    output: Tail,
    spec: &'a GitRepository,
}

impl Log<'_> {
    /// Returns the output without the secret variables, which a failed container may have printed.
    fn text(&self) -> String {
        let values = self.spec.secret_variables.values().chain(self.spec.previews.secret_variables.values());
        redact_values(self.output.text(), values)
    }
}

/// Returns the name of a preview's own add-on. It is removed with its data, so the hash keeps it from naming
/// another one.
fn addon_name(source: &str, preview: &str) -> String {
    let hash = gantry_model::digest::Digest::from_content(format!("{source} {preview}").as_bytes()).hex();
    format!("{source:.21}-preview-{hash:.10}")
}

impl Sync<'_> {
    fn jail(&self, principal: &Principal) -> Result<Jail> {
        std::fs::create_dir_all(&self.site.dir)?;
        Ok(Jail::open(&self.site.dir, &self.site.api, principal)?)
    }

    /// Deploys an environment's commit. Fails only if it is worth trying again.
    pub(super) async fn deploy(
        &self,
        principal: &Principal,
        remote: &Remote<'_>,
        mut environment: Environment,
    ) -> Result<()> {
        let _permit = self.site.builds.acquire().await;
        let (spec, is_fork, is_held) =
            (remote.spec, is_fork(&environment.reference), environment.is_rolled_back());
        let registry_secret = if is_fork { "" } else { &spec.registry_secret };
        let credentials = secrets::auth_config(&self.term.state(), principal, registry_secret)?;
        // A fork must neither read nor change what the repository's own commits have left.
        let kept = if is_fork { None } else { self.site.workspaces.lock().remove(&self.id) };
        let mut workspace = kept.map_or_else(|| Workspace::new(&self.site.dir), Ok)?;
        // The reference may have moved on since it was listed.
        let revision = if is_held { environment.target() } else { &environment.reference };
        let fetched = match workspace.fetch(remote, revision).await {
            Err(error @ (CheckoutError::Git(_) | CheckoutError::Io(_))) => return Err(error.into()),
            fetched => fetched,
        };
        if let Some(commit) = fetched.as_ref().ok().filter(|_| !is_held) {
            environment.commit.clone_from(commit);
        }
        let commit = environment.target().to_owned();
        let started = self.start(&environment, &commit).await?;
        if let Some(api) = self.api(remote).filter(|api| api.token.is_some() && !is_held) {
            // GitLab rejects a repeated state. Other problems show when the result is reported.
            drop(api.report(&started, self.link(&started)).await);
        }

        let log = Log {
            number: started.history.last().map_or(0, |it| it.number),
            output: Tail::new(MAX_LOG),
            spec,
        };
        let work = async {
            fetched?;
            let trees = workspace
                .check_out(remote, &commit, !is_fork, &self.site.api.authorizer.node.registries.http)
                .await?;
            let Some(addons) = self.create_addons(principal, spec, &environment, &log.output).await? else {
                return Ok(None);
            };
            // The wait for a turn, or the replacement of an add-on, may have outdated the inputs.
            let inputs = self.current(&environment.application).map(|it| it.inputs).unwrap_or_default();
            let checkout = Checkout { trees, inputs, ..self.checkout(spec, &environment, addons) };
            let jail = self.jail(
                &principal.clone().confined(confinement(spec, &environment, &checkout).map(Into::into)),
            )?;
            tokio::fs::rename(workspace.tree(), jail.path(CHECKOUT)).await?;
            let deployed = run(
                &jail,
                &environment.application,
                Action::Checkout(checkout.into()),
                credentials,
                &log.output,
            )
            .await;
            tokio::fs::rename(jail.path(CHECKOUT), workspace.tree()).await?;
            if !is_fork && workspace.is_worth_keeping(spec.max_size) {
                self.site.workspaces.lock().insert(self.id.clone(), workspace);
            }
            deployed
        };
        let deployed: Result<_> = tokio::select! {
            deployed = work => deployed,
            () = self.rolled_back(&environment) => {
                log.output.push(b"canceled by a rollback\n");
                Ok(None)
            }
            never = self.publish(&log) => match never {},
        };
        let deployed = match deployed {
            // The next check or leader repeats the deployment.
            Err(error @ SyncError::Cluster(_)) => return Err(error),
            Err(error) => {
                log.output.push(format!("{}\n", chain(&error)).as_bytes());
                None
            }
            Ok(deployed) => deployed,
        };
        self.store(&log).await?;
        let now = self.site.cluster().now();
        let finish = |it: &mut Environment| {
            crate::environments::finish(it, &environment, deployed.as_ref());
            it.updated_at = Some(now.into());
        };
        self.update_environment(&environment.application, finish).await
    }

    /// Records that a deployment has started, and returns the environment.
    async fn start(&self, environment: &Environment, commit: &str) -> Result<Environment> {
        let (name, now) = (&environment.application, Some(self.site.cluster().now().into()));
        let kept = if name == self.name { MAX_HISTORY.0 } else { MAX_HISTORY.1 };
        self.remove_logs(environment.history.iter().rev().skip(kept - 1)).await?;
        let start = |status: &mut GitStatus| {
            let Some(it) = status.environments.iter_mut().find(|it| it.application == *name) else { return };
            status.deployments += 1;
            (it.state, it.updated_at) = (EnvironmentState::Deploying, now);
            (it.commit, it.is_reported) = (environment.commit.clone(), environment.is_rolled_back());
            it.history.drain(..it.history.len().saturating_sub(kept - 1));
            // An earlier leader has not finished this one.
            it.history
                .iter_mut()
                .filter(|it| !it.state.is_result())
                .for_each(|it| it.state = EnvironmentState::Failed);
            let (number, commit) = (status.deployments, commit.to_owned());
            it.history.push(GitDeployment { number, commit, state: it.state, started_at: now });
        };
        let status = self.update(start).await?;
        Ok(status.environments.into_iter().find(|it| it.application == *name).unwrap_or_default())
    }

    /// Gives a preview its own add-ons, and returns their names. `None` if the worker has failed.
    async fn create_addons(
        &self,
        principal: &Principal,
        spec: &GitRepository,
        environment: &Environment,
        output: &Tail,
    ) -> Result<Option<BTreeMap<String, String>>> {
        let (preview, mut names) = (&environment.application, BTreeMap::new());
        for (source, data) in spec.previews.addons.iter().filter(|_| preview != self.name) {
            let name = names.entry(source.clone()).or_insert(addon_name(source, preview)).clone();
            let data = if is_fork(&environment.reference) { PreviewData::Empty } else { *data };
            let is_copy = data == PreviewData::Copy;
            match environment.addons.get(source) {
                Some(addon) if addon.is_ready && addon.is_copy == is_copy => continue,
                // It may have none or a part of its data. It cannot be removed while the preview binds it.
                Some(_) => {
                    self.remove_application(principal, preview).await?;
                    self.remove_application(principal, &name).await?;
                }
                None => {}
            }
            let record = async |is_ready| {
                let addon = OwnAddon { name: name.clone(), is_ready, is_copy };
                self.update_environment(preview, |it| drop(it.addons.insert(source.clone(), addon.clone())))
                    .await
            };
            record(false).await?;
            let action = Action::PreviewAddon { source: source.clone(), data };
            if run(&self.jail(principal)?, &name, action, None, output).await?.is_none() {
                return Ok(None);
            }
            record(true).await?;
        }
        Ok(Some(names))
    }

    /// Describes the checkout of an environment to the worker.
    fn checkout(
        &self,
        spec: &GitRepository,
        environment: &Environment,
        addons: BTreeMap<String, String>,
    ) -> Checkout {
        let (is_preview, is_fork) = (environment.application != self.name, is_fork(&environment.reference));
        let (variables, secret_variables) = match (is_fork, is_preview) {
            (true, _) => Default::default(),
            (false, true) => (spec.previews.variables.clone(), spec.previews.secret_variables.clone()),
            (false, false) => (spec.variables.clone(), spec.secret_variables.clone()),
        };
        Checkout {
            origin: format!("{}@{}", spec.url, environment.short_commit()),
            commit: environment.target().to_owned(),
            trees: BTreeMap::new(),
            inputs: Vec::new(),
            rolled_back_sources: match environment.rolled_back_from.is_empty() || environment.is_rolled_back()
            {
                true => Vec::new(),
                false => environment.sources.clone(),
            },
            root: PathBuf::from("/").join(CHECKOUT),
            directory: spec.directory.clone(),
            variables,
            secret_variables,
            build_memory: self.build_memory(spec),
            preview: is_preview.then(|| Preview { domain: spec.previews.domain.clone(), is_fork, addons }),
        }
    }

    /// Returns the memory limit of a build step, which keeps a build from exhausting the leader's memory.
    fn build_memory(&self, spec: &GitRepository) -> Option<u64> {
        if spec.build_memory != 0 {
            return u64::try_from(spec.build_memory).ok();
        }
        let can_limit =
            self.site.api.authorizer.node.engine.config().has_cgroups && host::has_controller("memory");
        can_limit.then(|| host::Host::observe().memory / 2)
    }

    fn current(&self, application: &str) -> Option<Environment> {
        let state = self.term.state();
        let repository = state.resources().get::<GitRepository>(self.name)?;
        repository.status.environments.iter().find(|it| it.application == application).cloned()
    }

    /// Returns once the application is rolled back from the commit that is being deployed again. A rollback
    /// cancels a submitted deployment itself, but not the build before it.
    async fn rolled_back(&self, before: &Environment) {
        let is_undone = |now: Environment| {
            now.observed_rollback != before.observed_rollback
                && now.is_rolled_back()
                && before.target() == before.deployed_commit
        };
        while !self.current(&before.application).is_some_and(is_undone) {
            tokio::time::sleep(ROLLBACK_POLL_INTERVAL).await;
        }
    }

    /// Keeps storing the output of a running deployment.
    async fn publish(&self, log: &Log<'_>) -> Infallible {
        loop {
            tokio::time::sleep(LOG_INTERVAL).await;
            // The complete output is stored with the result, and an error is reported then.
            drop(self.store(log).await);
        }
    }

    async fn store(&self, log: &Log<'_>) -> Result<()> {
        let (state, name, spec) =
            (self.term.state(), GitLog::name(self.name, log.number), GitLog { text: log.text() });
        let Some(repository) = state.resources().get::<GitRepository>(self.name) else { return Ok(()) };
        let mut new = RawResource::new(GitLog::KIND, &name, &spec).with_id(self.term.ids()?.resource());
        (new.metadata.labels, new.metadata.owner) =
            (repository.metadata.labels.clone(), Some(repository.raw.key()));
        if state.resources().raw(&new.key()).is_some_and(|old| old.spec == new.spec) {
            return Ok(());
        }
        // A write that was canceled may still be applied before this one.
        Ok(self
            .term
            .write(vec![Change::Put { object: new.into(), expect: gantry_planner::Precondition::Any }])
            .await?)
    }

    async fn remove_logs(&self, deployments: impl Iterator<Item = &GitDeployment>) -> Result<()> {
        let state = self.term.state();
        let keys = deployments.map(|it| ResourceKey::new(GitLog::KIND, &GitLog::name(self.name, it.number)));
        let changes = Vec::from_iter(
            keys.filter(|it| state.resources().raw(it).is_some())
                .map(|it| Change::delete(ObjectRef::Resource(it))),
        );
        Ok(if changes.is_empty() { Ok(()) } else { self.term.write(changes).await }?)
    }

    async fn remove_application(&self, principal: &Principal, name: &str) -> Result<()> {
        let (action, output) = (Action::Down { volumes: true, purge: true }, Tail::new(MAX_LOG));
        let removed = run(&self.jail(principal)?, name, action, None, &output).await?;
        removed.map(drop).ok_or_else(|| SyncError::Remove {
            name: name.to_owned(),
            output: output.text().trim().to_owned(),
        })
    }

    /// Removes a preview with its volumes, images, add-ons and logs.
    pub(super) async fn remove(&self, principal: &Principal, status: &GitStatus, name: String) -> Result<()> {
        let Some(preview) = status.environments.iter().find(|it| it.application == name) else {
            return Ok(());
        };
        // If this is interrupted and the preview stays, the next commit must create everything again.
        let outdate = |it: &mut Environment| {
            it.inputs.clear();
            it.addons.values_mut().for_each(|addon| addon.is_ready = false);
        };
        self.update_environment(&name, outdate).await?;
        for application in [&name].into_iter().chain(preview.addons.values().map(|it| &it.name)) {
            self.remove_application(principal, application).await?;
        }
        self.remove_logs(preview.history.iter()).await?;
        let forget = |it: &mut Environment| {
            let Environment { application, reference, commit, .. } = std::mem::take(it);
            *it = Environment {
                application,
                reference,
                commit,
                state: EnvironmentState::Inactive,
                ..Environment::default()
            };
        };
        self.update_environment(&name, forget).await
    }
}

fn confinement(spec: &GitRepository, environment: &Environment, checkout: &Checkout) -> Option<Confinement> {
    checkout.preview.as_ref().map(|preview| Confinement {
        level: if preview.is_fork { Level::Fork } else { Level::Branch },
        application: environment.application.clone(),
        domain: spec.previews.domain.clone(),
        allowed: spec.previews.allow.clone(),
        addons: preview.addons.values().cloned().collect(),
    })
}

/// Runs a worker, and writes its events to `log`. Returns `None` unless it succeeds within
/// [`DEPLOY_TIMEOUT`].
async fn run(
    jail: &Jail,
    name: &str,
    action: Action,
    credentials: Option<String>,
    log: &Tail,
) -> Result<Option<Deployed>> {
    let (mut events, mut deployed) = (jail.spawn(name, action, credentials)?, Deployed::default());
    let deadline = tokio::time::Instant::now() + DEPLOY_TIMEOUT;
    let error = loop {
        match tokio::time::timeout_at(deadline, events.next()).await {
            Ok(Some(Event::Log(text))) => log.push(text.as_bytes()),
            Ok(Some(Event::Warning(text))) => log.push(format!("WARNING: {text}\n").as_bytes()),
            Ok(Some(Event::Template(_))) => {}
            Ok(Some(Event::Deployed(result))) => {
                result.error.iter().for_each(|error| log.push(format!("{error}\n").as_bytes()));
                deployed = result;
            }
            Ok(Some(Event::Succeeded)) => return Ok(Some(deployed)),
            Ok(Some(Event::Failed(error))) => break error,
            Ok(None) | Err(_) => break format!("timed out after {} seconds", DEPLOY_TIMEOUT.as_secs()),
        }
    };
    log.push(format!("{error}\n").as_bytes());
    Ok(None)
}
