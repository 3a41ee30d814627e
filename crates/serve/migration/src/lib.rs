//! Migrates the workloads of the local Docker daemon to Gantry, with support for rollback
//! (docs/guides/docker-migration.md).
//!
//! [`Migrations`] is the entry point and operates on the subsystems in a [`Node`]. A migration goes through
//! these phases:
//!
//! ```text
//!           copy images while            stop Docker, start
//!           Docker keeps running         workloads on Gantry            finish
//! (none) ───────────────────► switching ───────────────────► switched ────────► finishing ──► finished
//!    ▲                            │ failure or daemon crash     │ back
//!    └──────── returning ◄────────┴─────────────────────────────┘
//! ```
//!
//! # Modules
//!
//! - `docker`: inspects Docker through its API or data root, and stops, blocks and restarts dockerd.
//! - `plan`: decides how to migrate each object and finds blockers. Performs no I/O.
//! - `journal`: persists the phase and the state that `rollback` and `finish` need.
//! - `images`, `switch`, `swarm`, `firewall`: execute a plan.
//! - `rollback`, `finish`: revert or commit a migration.
//!
//! # Invariants
//!
//! - Docker and Gantry never run the same container at the same time.
//! - The journal is written before the changes that it describes.
//! - Rollback and finish steps are idempotent, so a restarted daemon can resume them.

mod docker;
mod error;
mod files;
mod finish;
mod firewall;
mod images;
mod journal;
mod plan;
mod rollback;
mod swarm;
mod switch;

pub use error::{Error, Result};
pub use journal::link_socket;

use error::blocking;
use gantry_api::migration::{Phase, Plan, Request, Status};
use gantry_api::progress::JsonMessage;
use gantry_cluster::Cluster;
use gantry_engine::Engine;
use gantry_images::Store;
use gantry_network::Networks;
use journal::Journal;
use plan::{ExecutionPlan, NodeState};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// Maximum number of passes over Docker's images. Each pass picks up images that were added during the
/// previous one.
const MAX_COPY_ROUNDS: usize = 3;

/// Subsystems of the Gantry node that is the target of the migration.
pub struct Node {
    /// Daemon ID, used to detect that a socket is served by Gantry rather than Docker.
    pub id: String,
    /// The daemon's data directory.
    pub dir: PathBuf,
    /// Engine that receives the containers and volumes.
    pub engine: Engine,
    /// Store that receives the images.
    pub images: Arc<Store>,
    /// Manager of the node-local networks.
    pub networks: Arc<Networks>,
    /// Cluster that receives the services and their networks, secrets and configs.
    pub cluster: Cluster,
    /// Whether an authorization plugin protects Gantry's API.
    pub has_authorization: bool,
}

/// Sends progress messages to the log, and also to the client as long as the client stays connected.
#[derive(Clone)]
struct Reporter(Option<UnboundedSender<JsonMessage>>);

impl Reporter {
    fn report(&self, line: impl Into<String>) {
        let line = line.into();
        tracing::info!("migration: {line}");
        self.send(JsonMessage::status(line));
    }

    fn send(&self, message: JsonMessage) {
        if let Some(client) = &self.0 {
            let _gone = client.send(message);
        }
    }
}

/// Migration controller of a node. Runs one operation at a time.
pub struct Migrations {
    node: Arc<Node>,
    turn: Arc<Mutex<()>>,
}

impl Migrations {
    /// Creates the controller without performing any I/O.
    pub fn new(node: Node) -> Self {
        Self { node: Arc::new(node), turn: Arc::default() }
    }

    /// Returns the migration status, or `None` if there is no migration.
    ///
    /// # Errors
    ///
    /// Fails if the journal cannot be read or parsed.
    pub fn status(&self) -> Result<Option<Status>> {
        Ok(Journal::read(&self.node.dir)?.map(|journal| journal.status()))
    }

    /// Returns the plan that [`Migrations::switch`] would execute, without changing anything.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Refused`] if a migration is pending or Docker cannot be found. Also fails if the
    /// state of Docker or of this node cannot be read.
    pub async fn plan(&self, request: &Request) -> Result<Plan> {
        let mut docker = self.take_inventory(request).await?;
        docker = blocking(move || Ok(docker.with_sizes_of_volumes())).await?;
        let mut work = plan::make(&docker, &NodeState::from_node(&self.node).await?, request);
        let blocked = plan::blocked_ports(&work, &self.node.networks);
        work.plan.notes.extend(blocked);
        Ok(work.plan)
    }

    /// Migrates Docker's workloads to Gantry, streaming progress to `client`.
    ///
    /// Dropping the future cancels the migration only while images are being copied. Later steps run to
    /// completion in the background.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Refused`] if another migration is pending, Docker cannot be found, the plan has
    /// blockers or a secret is missing. Also fails if an image cannot be copied or the switchover fails, in
    /// which case the switchover is rolled back.
    pub async fn switch(&self, request: Request, client: UnboundedSender<JsonMessage>) -> Result<()> {
        let (turn, reports) = (self.try_lock()?, Reporter(Some(client)));
        for _ in 0..MAX_COPY_ROUNDS {
            let docker = self.take_inventory(&request).await?;
            let work = plan::make(&docker, &NodeState::from_node(&self.node).await?, &request);
            refuse_obstacles(&work, &request)?;
            if !images::copy(&self.node, &docker, &work.images, &reports).await? {
                let node = Arc::clone(&self.node);
                return run_to_completion(
                    turn,
                    async move { switch::run(&node, docker, work, &reports).await },
                )
                .await;
            }
        }
        Err(Error::Refused(
            "new images keep being added to Docker; try again when no pulls or builds are running".to_owned(),
        ))
    }

    /// Rolls the migration back to Docker. With `force`, also removes containers and services that were
    /// created after the migration and depend on migrated objects.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Refused`] if there is no migration, the migration is busy or finished, or such
    /// dependents exist and `force` is not set. Also fails if the migrated objects cannot be removed or
    /// Docker cannot be restarted.
    pub async fn back(&self, force: bool, client: UnboundedSender<JsonMessage>) -> Result<()> {
        let (turn, reports, node) = (self.try_lock()?, Reporter(Some(client)), Arc::clone(&self.node));
        let journal = match self.journal()? {
            Journal { phase: Phase::Finishing | Phase::Finished, .. } => {
                return Err(Error::Refused(
                    "cannot roll back: the migration was finished and Docker's data has been removed"
                        .to_owned(),
                ));
            }
            journal => journal,
        };
        if journal.phase == Phase::Switched && !force {
            rollback::refuse_if_added(&node, &journal).await?;
        }
        run_to_completion(turn, async move { rollback::run(&node, journal, &reports).await }).await
    }

    /// Commits the migration by moving the volumes and removing Docker's copies of the migrated objects.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Refused`] if there is no migration, or it is busy or being rolled back. Also fails if
    /// Docker's files cannot be moved or removed.
    pub async fn finish(&self, client: UnboundedSender<JsonMessage>) -> Result<()> {
        let (turn, reports, node) = (self.try_lock()?, Reporter(Some(client)), Arc::clone(&self.node));
        match self.journal()? {
            Journal { phase: Phase::Switching | Phase::Returning, .. } => Err(Error::Refused(
                "the migration is being rolled back; run `gantry migrate --back` to complete the rollback"
                    .to_owned(),
            )),
            Journal { phase: Phase::Finished, .. } => {
                reports.report("The migration is already finished.");
                Ok(())
            }
            journal => run_to_completion(turn, blocking(move || finish::run(&node, journal, &reports))).await,
        }
    }

    /// Resumes a migration operation that was interrupted by a daemon restart. The work runs in the
    /// background. An incomplete switchover is rolled back.
    pub fn resume(&self) {
        let Ok(turn) = self.try_lock() else { return };
        let (node, reports) = (Arc::clone(&self.node), Reporter(None));
        gantry_task::spawn(async move {
            let _turn = turn;
            let resumed = async {
                let Some(journal) = Journal::read(&node.dir)? else { return Ok(()) };
                match journal.phase {
                    Phase::Switching | Phase::Returning => rollback::run(&node, journal, &reports).await,
                    Phase::Finishing => blocking(move || finish::run(&node, journal, &reports)).await,
                    Phase::Switched | Phase::Finished => Ok(()),
                }
            };
            if let Err(error) = resumed.await {
                tracing::error!(error = gantry_model::error::chain(&error), "failed to resume the migration");
            }
        });
    }

    fn try_lock(&self) -> Result<OwnedMutexGuard<()>> {
        let busy = |_| {
            Error::Refused("a migration is in progress; run `gantry migrate` to see its status".to_owned())
        };
        Arc::clone(&self.turn).try_lock_owned().map_err(busy)
    }

    fn journal(&self) -> Result<Journal> {
        let none = || {
            Error::Refused(
                "nothing has been migrated; run `gantry migrate docker` to start a migration".to_owned(),
            )
        };
        Journal::read(&self.node.dir)?.ok_or_else(none)
    }

    async fn take_inventory(&self, request: &Request) -> Result<docker::Inventory> {
        match Journal::read(&self.node.dir)?.map(|journal| journal.phase) {
            None | Some(Phase::Finished) => docker::take_inventory(request, &self.node.id).await,
            Some(_) => Err(Error::Refused(
                "an earlier migration has not been finalized; run `gantry migrate --finish` or `gantry \
                 migrate --back` first"
                    .to_owned(),
            )),
        }
    }
}

/// Runs `work` in its own task so that a client disconnect does not cancel it.
async fn run_to_completion(
    turn: OwnedMutexGuard<()>,
    work: impl Future<Output = Result<()>> + Send + 'static,
) -> Result<()> {
    let work = async move {
        let _turn = turn;
        work.await
    };
    gantry_task::spawn(work).await.map_err(Error::Interrupted)?
}

fn refuse_obstacles(work: &ExecutionPlan, request: &Request) -> Result<()> {
    let missing = work.plan.secrets.iter().filter(|name| !request.secrets.contains_key(*name));
    let missing =
        missing.map(|name| format!("secret {name} cannot be read from Docker; provide it with --secret"));
    let obstacles: Vec<String> = work.plan.obstacles.iter().cloned().chain(missing).collect();
    if obstacles.is_empty() {
        return Ok(());
    }
    Err(Error::Refused(format!("cannot migrate (Docker was left unchanged):\n  {}", obstacles.join("\n  "))))
}
