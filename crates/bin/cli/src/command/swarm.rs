//! `gantry swarm …`

pub mod backup;
pub mod ca;
pub mod init;
pub mod join;
pub mod join_token;
pub mod repair;
pub mod restore;
pub mod settings;
pub mod store;
pub mod unlock_key;
pub mod update;

use crate::context::Context;
use crate::error::Result;
use clap::Subcommand;
use gantry_api::swarm::UnlockBody;
use gantry_endpoints::cluster::FinalizeUpgrade;
use gantry_endpoints::docker::{LeaveSwarm, UnlockSwarm};

/// Subcommands of `gantry swarm`.
#[derive(Debug, Subcommand)]
pub enum Swarm {
    /// Enable the new version's cluster features after upgrading all nodes (prevents downgrading)
    FinalizeUpgrade,
    /// Back up the swarm state, encrypted with the store key
    Backup(backup::Arguments),
    /// Display and rotate the root CA
    Ca(ca::Arguments),
    /// Initialize a swarm
    Init(init::Arguments),
    /// Join a swarm as a node and/or manager
    Join(join::Arguments),
    /// Manage join tokens
    JoinToken(join_token::Arguments),
    /// Leave the swarm
    Leave {
        /// Force this node to leave the swarm, ignoring warnings
        #[arg(short, long)]
        force: bool,
    },
    /// Recover a swarm that lost quorum or its etcd store (data may be lost)
    Repair(repair::Arguments),
    /// Restore the swarm state from a backup
    Restore(restore::Arguments),
    /// Manage the swarm's state store
    #[command(subcommand)]
    Store(store::Store),
    /// Unlock swarm
    Unlock,
    /// Manage the unlock key
    UnlockKey(unlock_key::Arguments),
    /// Update the swarm
    Update(settings::Settings),
}

impl Swarm {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Swarm::Backup(arguments) => backup::run(arguments, context).await,
            Swarm::Ca(arguments) => ca::run(arguments, context).await,
            Swarm::Init(arguments) => init::run(arguments, context).await,
            Swarm::Join(arguments) => join::run(arguments, context).await,
            Swarm::JoinToken(arguments) => join_token::run(arguments, context).await,
            Swarm::Leave { force } => context
                .client
                .call(LeaveSwarm { force })
                .await
                .map(|()| crate::table::line("Node left the swarm.")),
            Swarm::FinalizeUpgrade => {
                context.client.call(FinalizeUpgrade {}).await?;
                let version = gantry_model::swarm::FEATURE_VERSION;
                crate::table::line(&format!("The cluster is now at feature version {version}."));
                Ok(())
            }
            Swarm::Repair(arguments) => repair::run(arguments, context).await,
            Swarm::Restore(arguments) => restore::run(arguments, context).await,
            Swarm::Store(command) => command.run(context).await,
            Swarm::Unlock => {
                let unlock_key = super::prompt::secret("Please enter unlock key: ")?.trim().to_owned();
                context.client.call(UnlockSwarm { body: UnlockBody { unlock_key } }).await
            }
            Swarm::UnlockKey(arguments) => unlock_key::run(arguments, context).await,
            Swarm::Update(arguments) => update::run(arguments, context).await,
        }
    }
}
