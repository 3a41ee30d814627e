//! Deployments from Git repositories (docs/guides/deploy-from-git.md).
//!
//! ```text
//! webhook, poll ─► git ls-remote ─► environments (status) ─► checkout ─► worker in a jail
//! ```
//!
//! A webhook only causes a check, and its payload is never parsed. Commits come from the repository itself,
//! so a replayed or delayed webhook cannot deploy an older one.

mod admission;
mod checkout;
mod environments;
mod lfs;
mod process;
mod provider;
mod remote;
mod ssh;
mod sync;
mod webhook;

pub use admission::admit;
pub use webhook::receive as receive_webhook;

use gantry_cluster::Result;
use gantry_cluster::controller::{Controller, Step, Tasks, Term, Watched};
use gantry_model::backoff::Backoff;
use gantry_model::id::ResourceId;
use gantry_planner::resource::Typed;
use gantry_planner::{Change, State};
use gantry_resources::Resource as _;
use gantry_resources::git_repository::GitRepository;
use gantry_resources::recovery::DisasterRecovery;
use gantry_resources::release::Release;
use gantry_worker::LocalApi;
use jiff::Timestamp;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use sync::{Outcome, Site};
use tokio::sync::Semaphore;

/// Keeps a removed repository until its previews are removed.
const FINALIZER: &str = "previews";
/// The delay before a failed check is repeated.
const BACKOFF: Backoff = Backoff::from_millis(30_000, 15 * 60_000);
/// The number of commits that the leader builds at the same time.
const MAX_BUILDS: usize = 4;

/// The controller for Git repositories. It runs at most one task for each repository.
pub struct GitController {
    site: Arc<Site>,
    tasks: Tasks<ResourceId, Outcome>,
    /// The latest check of each repository in this term.
    checks: HashMap<ResourceId, Check>,
    is_clean: bool,
}

/// A check of a repository for new commits.
pub struct Check {
    id: ResourceId,
    name: String,
    trigger: Trigger,
    started_at: Timestamp,
    outcome: Outcome,
    /// The number of checks in a row that failed before this one, for the same trigger.
    failures: u32,
}

/// The parts of a resource whose change causes a check.
#[derive(PartialEq)]
struct Trigger {
    spec: GitRepository,
    webhooks: u64,
    is_removed: bool,
}

impl Trigger {
    fn new(repository: Typed<'_, GitRepository>) -> Self {
        let is_removed = repository.metadata.deleted_at.is_some();
        Self { spec: repository.spec.clone(), webhooks: repository.status.webhooks, is_removed }
    }
}

impl Check {
    /// Returns when the next check is due if the resource does not change.
    fn next(&self, repository: Typed<'_, GitRepository>) -> Option<Timestamp> {
        let spec = repository.spec;
        let poll = (spec.poll_seconds > 0).then(|| Duration::from_secs(spec.poll_seconds.into()));

        let retry = (self.outcome == Outcome::Failed).then_some(BACKOFF.delay(self.failures));
        let delayed = poll.into_iter().chain(retry).filter_map(|it| self.started_at.checked_add(it).ok());
        let previews = environments::previews(&self.name, repository.status);
        // An earlier expiry has been tried, and is left to the retry.
        let expiries =
            previews.filter_map(|it| environments::expiry(spec, it)).filter(|at| *at > self.started_at);
        delayed.chain(expiries).min()
    }
}

impl GitController {
    /// Creates the controller for one leadership term. It owns `dir`, which holds the checkouts.
    pub fn new(api: LocalApi, dir: PathBuf) -> Self {
        let site =
            Arc::new(Site { api, dir, builds: Semaphore::new(MAX_BUILDS), workspaces: Default::default() });
        Self { site, tasks: Tasks::default(), checks: HashMap::new(), is_clean: false }
    }
}

impl Controller for GitController {
    const NAME: &'static str = "git";
    type Observation = ();
    type Effect = Check;

    async fn observe(&mut self, _: &Term) -> Result<()> {
        if !std::mem::replace(&mut self.is_clean, true) {
            // Checkouts remain only if the daemon was killed, and they only waste space.
            drop(tokio::fs::remove_dir_all(&self.site.dir).await);
        }
        for (id, outcome) in self.tasks.take_finished() {
            self.checks.entry(id).and_modify(|check| check.outcome = outcome);
        }
        Ok(())
    }

    fn plan(&mut self, state: &State, (): (), now: Timestamp) -> Step<Check> {
        let repositories = state.resources();
        self.checks.retain(|id, check| {
            repositories.get::<GitRepository>(&check.name).is_some_and(|it| it.metadata.id == *id)
        });
        self.site.workspaces.lock().retain(|id, _| self.checks.contains_key(id));
        let mut step = Step { changes: Vec::new(), effects: Vec::new(), wake_at: None };
        for repository in repositories.all::<GitRepository>().filter(|_| !state.is_recovering()) {
            let (id, name) = (&repository.metadata.id, &repository.metadata.name);
            let mut status = repository.status.clone();
            sync::observe_releases(state, &mut status);
            if status != *repository.status {
                step.changes.push(Change::replace(repository.raw.with_status(&status).into()));
                continue;
            } else if self.tasks.running().any(|running| running == id) {
                continue;
            }
            let trigger = Trigger::new(repository);
            let has_previews =
                environments::previews(name, repository.status).any(|it| it.updated_at.is_some());
            let needs_finalizer = !trigger.is_removed || has_previews;
            let mut metadata = repository.metadata.clone();
            if metadata.set_finalizer(FINALIZER, needs_finalizer) {
                let changed = gantry_resources::RawResource { metadata, ..repository.raw.clone() };
                step.changes.push(Change::replace(changed.into()));
            } else if needs_finalizer {
                let last = self.checks.get(id).filter(|check| check.trigger == trigger);
                match last.map_or(Some(now), |check| check.next(repository)) {
                    Some(due) if due <= now => step.effects.push(Check {
                        id: id.clone(),
                        name: name.clone(),
                        trigger,
                        started_at: now,
                        // A task that panics reports no outcome.
                        outcome: Outcome::Failed,
                        failures: last
                            .filter(|it| it.outcome == Outcome::Failed)
                            .map_or(0, |it| it.failures + 1),
                    }),
                    due => step.wake_at = step.wake_at.into_iter().chain(due).min(),
                }
            }
        }
        step
    }

    async fn apply(&mut self, term: &Term, checks: Vec<Check>) -> Result<()> {
        for check in checks {
            let task = sync::run(Arc::clone(&self.site), term.clone(), check.id.clone(), check.name.clone());
            self.tasks.spawn(check.id.clone(), task);
            self.checks.insert(check.id.clone(), check);
        }
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        &[
            Watched::Resource(GitRepository::KIND),
            Watched::Resource(Release::KIND),
            Watched::Resource(DisasterRecovery::KIND),
        ]
    }

    async fn notified(&mut self) {
        self.tasks.wait().await;
    }
}
