//! One check of a repository: lists its references, and deploys or removes environments until none is due.
//!
//! Each step is recorded in the status before and after it runs, so that the next leader can repeat it.

use super::environments::{self, Action, BRANCH, Heads};
use super::process::Tail;
use super::provider::{Api, ProviderError};
use super::remote::{GitError, Remote};
use futures_util::stream::{BoxStream, StreamExt};
use gantry_auth::{AuditEvent, Authorizer, Principal, Source};
use gantry_cluster::Cluster;
use gantry_endpoints::worker::{self, Checkout, Event, Preview};
use gantry_http_server::ApiError;
use gantry_linux::host;
use gantry_model::error::chain;
use gantry_model::id::ResourceId;
use gantry_model::time::Time;
use gantry_planner::State;
use gantry_rbac::confinement::{Confinement, Level};
use gantry_rbac::record::{ROOT, User};
use gantry_rbac::{Identity, Kind, Operation, Verb};
use gantry_resources::git_repository::{Environment, EnvironmentState, GitRepository, GitStatus};
use gantry_worker::secrets::{self, SecretError};
use gantry_worker::{Jail, LocalApi};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The time limit for testing, building and deploying one commit.
const DEPLOY_TIMEOUT: Duration = Duration::from_mins(60);
/// The number of bytes of output that the status keeps.
const MAX_LOG: usize = 16 << 10;
/// How often the output of a running deployment is written to the status.
const LOG_INTERVAL: Duration = Duration::from_secs(3);
/// The checkout's directory in the jail.
const CHECKOUT: &str = "checkout";

/// What all checks share.
pub struct Site {
    pub api: LocalApi,
    /// The directory for checkouts.
    pub dir: PathBuf,
    pub builds: Semaphore,
}

impl Site {
    fn cluster(&self) -> &Cluster {
        &self.api.authorizer.node.cluster
    }

    /// Returns the memory limit of a build step, which keeps a build from exhausting the leader's memory.
    fn build_memory(&self, spec: &GitRepository) -> Option<u64> {
        if spec.build_memory != 0 {
            return u64::try_from(spec.build_memory).ok();
        }
        let can_limit =
            self.api.authorizer.node.engine.config().has_cgroups && host::has_controller("memory");
        can_limit.then(|| host::Host::observe().memory / 2)
    }
}

/// Whether a check must be repeated. A failed deployment is not: it waits for the next commit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Done,
    Failed,
}

#[derive(Debug, thiserror::Error)]
pub enum SyncError {
    #[error("cannot act as user {user}: {reason}")]
    User { user: String, reason: String },
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error("the repository has no branch {0}")]
    NoBranch(String),
    #[error(transparent)]
    Git(#[from] GitError),
    #[error("failed to report the commit status")]
    Report(#[source] ProviderError),
    #[error("failed to list the pull requests")]
    Forks(#[source] ProviderError),
    #[error("failed to run the worker in a jail")]
    Jail(#[from] std::io::Error),
    #[error("failed to remove preview {name}: {output}")]
    Remove { name: String, output: String },
    #[error("failed to update the status")]
    Cluster(#[from] gantry_cluster::Error),
}

type Result<T, E = SyncError> = std::result::Result<T, E>;

fn refusal(user: &str) -> impl FnOnce(ApiError) -> SyncError {
    move |error| SyncError::User { user: user.to_owned(), reason: error.message }
}

/// Returns the repository's user, with the permissions that the user has now.
pub fn principal(authorizer: &Authorizer, name: &str, spec: &GitRepository) -> Result<Principal> {
    let identity = if spec.user == ROOT { Identity::Root } else { Identity::User(spec.user.clone()) };
    // Requests from `Source::Cluster` would not be audited.
    let source =
        Source::Process { uid: rustix::process::geteuid().as_raw(), pid: std::process::id().cast_signed() };
    let event = AuditEvent::new(&authorizer.audit, source, &format!("git {name}"));
    let principal = Principal::new(authorizer, identity, "git", event).map_err(refusal(&spec.user))?;
    if created_at(&principal) != spec.user_created_at {
        let reason =
            "the user who configured the repository was removed. Run `gantry git update --take-over`";
        return Err(SyncError::User { user: spec.user.clone(), reason: reason.to_owned() });
    }
    Ok(principal)
}

/// Returns when the principal's user was created, or `None` for root.
pub fn created_at(principal: &Principal) -> Option<Time> {
    principal.policy.entry::<User>(&principal.name()).map(|(entry, _)| entry.created_at.into())
}

/// Checks a repository, and records the errors in its status.
pub async fn run(site: Arc<Site>, id: ResourceId, name: String) -> Outcome {
    let mut sync = Sync { site: &site, id, name: &name, errors: BTreeSet::new(), skipped: BTreeSet::new() };
    loop {
        match sync.step().await {
            Ok(true) => {}
            Ok(false) => break,
            Err(error) => break sync.note(&error),
        }
    }
    let errors = Vec::from_iter(sync.errors.iter().map(String::as_str)).join("\n");
    match sync.update(|status| status.error.clone_from(&errors)).await {
        Ok(_) if errors.is_empty() => Outcome::Done,
        _ => Outcome::Failed,
    }
}

struct Sync<'a> {
    site: &'a Site,
    id: ResourceId,
    name: &'a str,
    errors: BTreeSet<String>,
    /// The applications whose action failed in this check, so that they do not hold up the others.
    skipped: BTreeSet<String>,
}

impl Sync<'_> {
    fn note(&mut self, error: &SyncError) {
        self.errors.insert(chain(error));
    }

    /// Changes the status, and returns the result.
    async fn update(&self, change: impl Fn(&mut GitStatus)) -> Result<GitStatus> {
        let result = parking_lot::Mutex::new(GitStatus::default());
        let cluster = self.site.cluster();
        let updated = cluster.update_status::<GitRepository>(self.name, |id, status| {
            let before = status.clone();
            if *id == self.id {
                change(status);
                result.lock().clone_from(status);
            }
            *status != before
        });
        updated.await?;
        Ok(result.into_inner())
    }

    async fn update_environment(&self, name: &str, change: impl Fn(&mut Environment)) -> Result<()> {
        let each = |status: &mut GitStatus| {
            status.environments.iter_mut().filter(|it| it.application == name).for_each(&change);
        };
        self.update(each).await.map(drop)
    }

    /// Carries out the most urgent action. Returns `false` if there was none.
    async fn step(&mut self) -> Result<bool> {
        let (cluster, name) = (self.site.cluster(), self.name);
        let state = cluster.state().await?;
        let repository = state.resources().get::<GitRepository>(name).filter(|it| it.metadata.id == self.id);
        let Some(repository) = repository else { return Ok(false) };
        let (spec, is_removed) = (repository.spec, repository.metadata.deleted_at.is_some());
        let status = self.update(|status| environments::observe_spec(name, spec, status)).await?;
        let principal = principal(&self.site.api.authorizer, name, spec)?;
        let mut remote = Remote { spec, token: None };
        let listed = match is_removed {
            true => Ok(Heads::new()),
            false => self.list(&state, &principal, &mut remote, &status).await,
        };
        // Previews must expire even if the repository is unreachable.
        let (status, heads) = match listed {
            Ok(heads) => {
                (self.update(|it| environments::observe_heads(name, spec, it, &heads)).await?, heads)
            }
            Err(error) => {
                self.note(&error);
                (status, Heads::new())
            }
        };
        let is_finished =
            |it: &Environment| matches!(it.state, EnvironmentState::Deployed | EnvironmentState::Failed);
        for environment in status.environments.iter().filter(|it| is_finished(it) && !it.is_reported) {
            self.report(&remote, environment).await;
        }
        let application = |action: &Action| match action {
            Action::Deploy(environment) => environment.application.clone(),
            Action::Remove(name) => name.clone(),
        };
        let actions = environments::actions(name, spec, &status, &heads, cluster.now());
        let Some(action) = actions.into_iter().find(|it| !self.skipped.contains(&application(it))) else {
            return Ok(false);
        };
        let application = application(&action);
        let done = match action {
            Action::Deploy(environment) => self.deploy(&state, &principal, &remote, environment).await,
            Action::Remove(name) => self.remove(&principal, name).await,
        };
        if let Err(error) = done {
            self.note(&error);
            self.skipped.insert(application);
        }
        Ok(true)
    }

    fn api<'r>(&'r self, remote: &'r Remote<'_>) -> Option<Api<'r>> {
        let http = &self.site.api.authorizer.node.registries.http;
        Some(Api { provider: remote.spec.provider?, spec: remote.spec, token: remote.token.as_deref(), http })
    }

    /// Gives `remote` its token, and lists its references.
    async fn list(
        &mut self,
        state: &State,
        principal: &Principal,
        remote: &mut Remote<'_>,
        status: &GitStatus,
    ) -> Result<Heads> {
        let spec = remote.spec;
        principal.require(&download()).map_err(refusal(&spec.user))?;
        remote.token = secrets::text(state, principal, &spec.token_secret)?;
        let forks = match self.api(remote).filter(|_| spec.previews.forks) {
            Some(api) => api.forks().await,
            None => Ok(Vec::new()),
        };
        // An outage of the API must neither remove previews nor hold up the branches.
        let forks = forks.unwrap_or_else(|error| {
            self.note(&SyncError::Forks(error));
            let known = status.environments.iter().filter(|it| !it.commit.is_empty());
            known.map(|it| it.reference.clone()).filter(|it| !it.starts_with(BRANCH)).collect()
        });
        let heads = remote.heads(&forks).await?;
        // A repository that is being restored lists no branches. That must not remove the previews.
        if !heads.contains_key(&format!("{BRANCH}{}", spec.branch)) {
            return Err(SyncError::NoBranch(spec.branch.clone()));
        }
        Ok(heads)
    }

    /// Tells the provider the result of a deployment. Nothing is reported without a token.
    async fn report(&mut self, remote: &Remote<'_>, environment: &Environment) {
        let Some(api) = self.api(remote).filter(|api| api.token.is_some()) else { return };
        let reported = match api.report(environment).await {
            Ok(()) => self.update_environment(&environment.application, |it| it.is_reported = true).await,
            Err(error) => Err(SyncError::Report(error)),
        };
        reported.unwrap_or_else(|error| self.note(&error));
    }

    fn jail(&self, principal: &Principal) -> Result<Jail> {
        std::fs::create_dir_all(&self.site.dir)?;
        Ok(Jail::open(&self.site.dir, &self.site.api, principal)?)
    }

    async fn deploy(
        &self,
        state: &State,
        principal: &Principal,
        remote: &Remote<'_>,
        mut environment: Environment,
    ) -> Result<()> {
        let _permit = self.site.builds.acquire().await;
        let (spec, cluster) = (remote.spec, self.site.cluster());
        let is_fork = !environment.reference.starts_with(BRANCH);
        let registry_secret = if is_fork { "" } else { &spec.registry_secret };
        let credentials = secrets::auth_config(state, principal, registry_secret)?;
        let confinement = (environment.application != self.name).then(|| Confinement {
            level: if is_fork { Level::Fork } else { Level::Branch },
            application: environment.application.clone(),
            domain: spec.previews.domain.clone(),
            allowed: spec.previews.allow.clone(),
        });
        let jail = self.jail(&principal.clone().confined(confinement.map(Into::into)))?;
        let (git_dir, tree) = (tempfile::tempdir_in(&self.site.dir)?, jail.create_dir(CHECKOUT)?);
        // The reference may have moved on since it was listed.
        environment.commit = remote.check_out(&environment.reference, git_dir.path(), &tree).await?;
        environment.state = EnvironmentState::Deploying;
        (environment.updated_at, environment.is_reported) = (Some(cluster.now().into()), false);
        environment.log.clear();
        let name = environment.application.clone();
        self.update_environment(&name, |it| it.clone_from(&environment)).await?;
        if let Some(api) = self.api(remote).filter(|api| api.token.is_some()) {
            // GitLab rejects a repeated state. Other problems show when the result is reported.
            drop(api.report(&environment).await);
        }

        let action = worker::Action::Checkout(self.checkout(spec, &environment));
        let (events, output) = (jail.spawn(&name, action, credentials)?, Tail::new(MAX_LOG));
        let is_success = tokio::select! {
            is_success = follow(events, &output) => is_success,
            never = self.publish_log(&name, &output) => match never {},
        };

        environment.state = EnvironmentState::Failed;
        if is_success {
            (environment.state, environment.deployed_commit) =
                (EnvironmentState::Deployed, environment.commit.clone());
        }
        (environment.updated_at, environment.log) = (Some(cluster.now().into()), output.text());
        self.update_environment(&name, |it| it.clone_from(&environment)).await
    }

    /// Describes the checkout of an environment to the worker.
    fn checkout(&self, spec: &GitRepository, environment: &Environment) -> Checkout {
        let is_preview = environment.application != self.name;
        let is_fork = !environment.reference.starts_with(BRANCH);
        let mut variables = match (is_fork, is_preview) {
            (true, _) => BTreeMap::new(),
            (false, true) => spec.previews.variables.clone(),
            (false, false) => spec.variables.clone(),
        };
        variables
            .insert("GANTRY_ENVIRONMENT".into(), if is_preview { "preview" } else { "production" }.into());
        Checkout {
            origin: format!("{}@{}", spec.url, environment.short_commit()),
            root: PathBuf::from("/").join(CHECKOUT),
            directory: spec.directory.clone(),
            variables,
            build_memory: self.site.build_memory(spec),
            preview: is_preview.then(|| Preview { domain: spec.previews.domain.clone(), is_fork }),
        }
    }

    /// Keeps copying the output of a running deployment to the status.
    async fn publish_log(&self, name: &str, output: &Tail) -> Infallible {
        loop {
            tokio::time::sleep(LOG_INTERVAL).await;
            let text = output.text();
            // The complete output is written with the result, and an error is reported then.
            drop(self.update_environment(name, |it| it.log.clone_from(&text)).await);
        }
    }

    async fn remove(&self, principal: &Principal, name: String) -> Result<()> {
        let jail = self.jail(principal)?;
        let events = jail.spawn(&name, worker::Action::Down { volumes: true }, None)?;
        let output = Tail::new(MAX_LOG);
        if !follow(events, &output).await {
            return Err(SyncError::Remove { name, output: output.text().trim().to_owned() });
        }
        let forget = |it: &mut Environment| {
            (it.state, it.updated_at) = (EnvironmentState::Inactive, None);
            (it.deployed_commit, it.log) = Default::default();
        };
        self.update_environment(&name, forget).await
    }
}

/// Writes a worker's events to `log`, and returns whether it succeeded within [`DEPLOY_TIMEOUT`].
async fn follow(mut events: BoxStream<'_, Event>, log: &Tail) -> bool {
    let deadline = tokio::time::Instant::now() + DEPLOY_TIMEOUT;
    let error = loop {
        match tokio::time::timeout_at(deadline, events.next()).await {
            Ok(Some(Event::Log(text))) => log.push(text.as_bytes()),
            Ok(Some(Event::Warning(text))) => log.push(format!("WARNING: {text}\n").as_bytes()),
            Ok(Some(Event::Template(_))) => {}
            Ok(Some(Event::Succeeded)) => return true,
            Ok(Some(Event::Failed(error))) => break error,
            Ok(None) | Err(_) => break format!("timed out after {} seconds", DEPLOY_TIMEOUT.as_secs()),
        }
    };
    log.push(format!("{error}\n").as_bytes());
    false
}

/// Returns the permission to make the daemon fetch from any address, as for a build from a Git URL.
pub fn download() -> Operation<'static> {
    Operation::named(Verb::Use, Kind::HostNetwork, "download")
}
