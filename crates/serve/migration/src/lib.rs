//! A migration takes over what Docker runs on this machine, and can give it back (docs/switching.md).
//!
//! ```text
//!             images are copied,              Docker is stopped, and
//!             Docker runs                     Gantry starts everything          finish
//!   (none) ───────────────────► switching ───────────────────────► switched ──────────► finishing ──► finished
//!      ▲                            │ a failure, or the daemon's death  │ back
//!      └──────── returning ◄────────┴───────────────────────────────────┘
//! ```
//!
//! | module | what it does |
//! |---|---|
//! | `docker` | reads Docker, by its API or from its folder; stops it, keeps it stopped and starts it |
//! | `plan` | decides what becomes of each thing, and what stands in the way. Pure |
//! | `journal` | the phase, and all that `rollback` and `finish` must know. It is written before anything changes |
//! | `images`, `switch`, `swarm`, `firewall` | carry out a plan |
//! | `rollback`, `finish` | the two ends. Each step can be repeated, so the next daemon completes them |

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

/// So many times Docker is read again for images that came while the others were copied.
const MAX_COPY_ROUNDS: usize = 3;

/// The parts of the node that takes over.
pub struct Node {
    /// The daemon's id, by which it knows its own socket.
    pub id: String,
    /// The daemon's data folder.
    pub dir: PathBuf,
    /// Containers and volumes.
    pub engine: Engine,
    /// Images.
    pub images: Arc<Store>,
    /// Local networks.
    pub networks: Arc<Networks>,
    /// Services and what they need.
    pub cluster: Cluster,
    /// Whether a plug-in decides who may use the API.
    pub has_authorization: bool,
}

/// Tells the log, and the client as long as it listens.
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

/// The migrations of one node. There is one at a time.
pub struct Migrations {
    node: Arc<Node>,
    turn: Arc<Mutex<()>>,
}

impl Migrations {
    /// Reads and changes nothing yet.
    pub fn new(node: Node) -> Self {
        Self { node: Arc::new(node), turn: Arc::default() }
    }

    /// Where the migration of this node stands; `None` if there is none.
    pub fn status(&self) -> Result<Option<Status>> {
        Ok(Journal::read(&self.node.dir)?.map(|journal| journal.status()))
    }

    /// Says what [`Migrations::switch`] would do. Changes nothing.
    pub async fn plan(&self, request: &Request) -> Result<Plan> {
        let mut docker = self.take_inventory(request).await?;
        docker = blocking(move || Ok(docker.with_sizes_of_volumes())).await?;
        Ok(plan::make(&docker, &NodeState::from_node(&self.node).await?, request).plan)
    }

    /// Takes over. While the images are copied, dropping the future ends it. From then on it goes on by itself.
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
        Err(Error::Refused("Docker gets new images all the time: try again when it is quiet".to_owned()))
    }

    /// Gives everything back to Docker. With `force`, newer containers and services that use it are removed.
    pub async fn back(&self, force: bool, client: UnboundedSender<JsonMessage>) -> Result<()> {
        let (turn, reports, node) = (self.try_lock()?, Reporter(Some(client)), Arc::clone(&self.node));
        let journal = match self.journal()? {
            Journal { phase: Phase::Finishing | Phase::Finished, .. } => {
                return Err(Error::Refused("the migration was finished: Docker's data are gone".to_owned()));
            }
            journal => journal,
        };
        if journal.phase == Phase::Switched && !force {
            rollback::refuse_if_added(&node, &journal).await?;
        }
        run_to_completion(turn, async move { rollback::run(&node, journal, &reports).await }).await
    }

    /// Moves the volumes, and removes Docker's copies of what was taken over.
    pub async fn finish(&self, client: UnboundedSender<JsonMessage>) -> Result<()> {
        let (turn, reports, node) = (self.try_lock()?, Reporter(Some(client)), Arc::clone(&self.node));
        match self.journal()? {
            Journal { phase: Phase::Switching | Phase::Returning, .. } => Err(Error::Refused(
                "the migration is on its way back to Docker: `gantry migrate --back` completes that"
                    .to_owned(),
            )),
            Journal { phase: Phase::Finished, .. } => {
                reports.report("The migration was finished before.");
                Ok(())
            }
            journal => run_to_completion(turn, blocking(move || finish::run(&node, journal, &reports))).await,
        }
    }

    /// Completes what a daemon left half done, in the background. A switch that was not complete is taken back.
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
                tracing::error!(error = gantry_model::error::chain(&error), "complete the migration");
            }
        });
    }

    fn try_lock(&self) -> Result<OwnedMutexGuard<()>> {
        let busy =
            |_| Error::Refused("a migration is at work: `gantry migrate` shows where it is".to_owned());
        Arc::clone(&self.turn).try_lock_owned().map_err(busy)
    }

    fn journal(&self) -> Result<Journal> {
        let none = || Error::Refused("nothing was taken over: `gantry migrate docker` does that".to_owned());
        Journal::read(&self.node.dir)?.ok_or_else(none)
    }

    async fn take_inventory(&self, request: &Request) -> Result<docker::Inventory> {
        match Journal::read(&self.node.dir)?.map(|journal| journal.phase) {
            None | Some(Phase::Finished) => docker::take_inventory(request, &self.node.id).await,
            Some(_) => Err(Error::Refused(
                "a migration is open: `gantry migrate --finish` or `gantry migrate --back` ends it"
                    .to_owned(),
            )),
        }
    }
}

/// Runs work to its end, also if the client goes away.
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
        missing.map(|name| format!("secret {name} can't be read from Docker: give it with --secret"));
    let obstacles: Vec<String> = work.plan.obstacles.iter().cloned().chain(missing).collect();
    if obstacles.is_empty() {
        return Ok(());
    }
    Err(Error::Refused(format!("Docker goes on as before, because:\n  {}", obstacles.join("\n  "))))
}
