//! One check of a repository: lists its references, and deploys or removes environments until none is due.
//!
//! Each step is recorded in the status before and after it runs, so that the next leader can repeat it.

mod deployment;

use super::checkout::{CheckoutError, Workspace};
use super::environments::{self, Action, Heads};
use super::provider::{Api, ProviderError};
use super::remote::{GitError, Remote};
use super::ssh::Ssh;
use gantry_auth::{AuditEvent, Authorizer, Principal, Source};
use gantry_cluster::Cluster;
use gantry_cluster::controller::Term;
use gantry_http_server::ApiError;
use gantry_model::error::chain;
use gantry_model::id::ResourceId;
use gantry_model::time::Time;
use gantry_planner::{State, application};
use gantry_rbac::record::{ROOT, User};
use gantry_rbac::{Identity, Kind, Operation, Verb};
use gantry_resources::git_repository::{Environment, EnvironmentState, GitRepository, GitStatus, GitUrl};
use gantry_worker::LocalApi;
use gantry_worker::secrets::{self, SecretError};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// What all checks share.
pub struct Site {
    pub api: LocalApi,
    /// The directory for checkouts.
    pub dir: PathBuf,
    pub builds: Semaphore,
    /// The workspace of each repository, while no deployment uses it.
    pub workspaces: Mutex<HashMap<ResourceId, Workspace>>,
}

impl Site {
    fn cluster(&self) -> &Cluster {
        &self.api.authorizer.node.cluster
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
    #[error("the repository has no branch {0}. To deploy a tag or a commit, use --tag or --commit")]
    NoBranch(String),
    #[error("the repository has no tag that matches {0}")]
    NoTag(String),
    #[error("the repository has no branches")]
    Empty,
    #[error(transparent)]
    Checkout(#[from] CheckoutError),
    #[error(transparent)]
    Git(#[from] GitError),
    #[error("failed to report the commit status")]
    Report(#[source] ProviderError),
    #[error("failed to list the pull requests")]
    Forks(#[source] ProviderError),
    #[error("failed to prepare the deployment")]
    Io(#[from] std::io::Error),
    #[error("failed to remove {name}: {output}")]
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
    let event = AuditEvent::new(&authorizer.audit, Source::this_process(), &format!("git {name}"));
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

/// Compares the environments with the releases of their applications.
pub fn observe_releases(state: &State, status: &mut GitStatus) {
    for environment in status.environments.iter_mut().filter(|it| it.updated_at.is_some()) {
        let releases = application::releases(state, &environment.application).into_iter();
        environments::observe_releases(
            environment,
            &Vec::from_iter(releases.map(|it| (it.spec, it.status.state))),
        );
    }
}

/// Checks a repository, and records the errors in its status.
pub async fn run(site: Arc<Site>, term: Term, id: ResourceId, name: String) -> Outcome {
    let mut sync =
        Sync { site: &site, term, id, name: &name, errors: BTreeSet::new(), skipped: BTreeSet::new() };
    loop {
        match sync.step().await {
            Ok(true) => {}
            Ok(false) => break,
            Err(error) => break sync.note(&error),
        }
    }
    let errors = Vec::from_iter(sync.errors.iter().map(String::as_str)).join("\n");
    let record = |status: &mut GitStatus| {
        status.error.clone_from(&errors);
        status.failing_since =
            status.failing_since.or(Some(site.cluster().now().into())).filter(|_| !errors.is_empty());
    };
    match sync.update(record).await {
        Ok(_) if errors.is_empty() => Outcome::Done,
        _ => Outcome::Failed,
    }
}

struct Sync<'a> {
    site: &'a Site,
    term: Term,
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
        let result = Mutex::new(GitStatus::default());
        let cluster = self.site.cluster();
        let updated = cluster.update_status::<GitRepository>(self.name, |id, status| {
            let before = status.clone();
            if *id == self.id {
                // A rollback that came first applies to the commit that was the latest then.
                let state = self.term.state();
                observe_releases(&state, status);
                change(status);
                observe_releases(&state, status);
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
        let is_ssh = GitUrl::parse(&spec.url).is_some_and(|it| it.scheme == "ssh");
        let ssh = is_ssh.then(|| Ssh::new(spec, &status)).transpose()?;
        let mut remote = Remote::new(spec, None, ssh.as_ref());
        let listed = match is_removed {
            true => Ok(Heads::new()),
            false => self.list(&state, &principal, &mut remote, &status).await,
        };
        if let Some(known_hosts) = ssh.as_ref().map(Ssh::known_hosts).transpose()? {
            self.update(|it| it.known_hosts.clone_from(&known_hosts)).await?;
        }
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
        for environment in status.environments.iter().filter(|it| it.state.is_result() && !it.is_reported) {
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
            Action::Deploy(environment) => self.deploy(&principal, &remote, *environment).await,
            Action::Remove(name) => self.remove(&principal, &status, name).await,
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
            known.map(|it| it.reference.clone()).filter(|it| environments::is_fork(it)).collect()
        });
        let heads = remote.heads(&forks).await?;
        // A repository that is being restored lists no branches. That must not remove the previews.
        match spec.production_branch() {
            _ if environments::production(spec, &heads).is_some() => Ok(heads),
            Some(branch) => Err(SyncError::NoBranch(branch.to_owned())),
            None if spec.tag.is_empty() => Err(SyncError::Empty),
            None => Err(SyncError::NoTag(spec.tag.clone())),
        }
    }

    /// Returns what a commit status links to: the site of a preview that runs, or else the log in the
    /// dashboard.
    fn link(&self, environment: &Environment) -> Option<String> {
        let (state, name) = (self.term.state(), &environment.application);
        let runs = matches!(environment.state, EnvironmentState::Deployed | EnvironmentState::Unchanged);
        let services = application::services(&state, name).filter(|_| runs && name != self.name);
        let routes =
            services.filter_map(|it| gantry_model::http_ingress::labels(&it.spec).remove("gantry.http.host"));
        let first = routes.filter_map(|it| Some(it.split(',').next()?.to_owned())).min_by_key(String::len);
        // The proxy redirects to HTTPS once the hostname has a certificate.
        first.map(|route| format!("http://{route}")).or_else(|| {
            let node = state.node(&self.site.cluster().info().node_id)?;
            let of_cluster = state.ingress_config().and_then(|it| it.dashboard.url());
            let dashboard = of_cluster.or_else(|| node.addresses().find(|it| it.starts_with("https://")))?;
            Some(format!("{dashboard}/#/git/{}/{}", self.name, environment.history.last()?.number))
        })
    }

    /// Tells the provider the result of a deployment. Nothing is reported without a token.
    async fn report(&mut self, remote: &Remote<'_>, environment: &Environment) {
        let Some(api) = self.api(remote).filter(|api| api.token.is_some()) else { return };
        let reported = match api.report(environment, self.link(environment)).await {
            Ok(()) => self.update_environment(&environment.application, |it| it.is_reported = true).await,
            Err(error) => Err(SyncError::Report(error)),
        };
        reported.unwrap_or_else(|error| self.note(&error));
    }
}

/// Returns the permission to make the daemon fetch from any address, as for a build from a Git URL.
pub fn download() -> Operation<'static> {
    Operation::named(Verb::Use, Kind::HostNetwork, "download")
}
