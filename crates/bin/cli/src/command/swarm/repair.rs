//! `gantry swarm repair`

use super::store::{Access, in_doubt};
use crate::client::Call;
use crate::command::prompt;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_endpoints::cluster::RepairStore;
use gantry_model::store::{Recovery, RepairRequest};

/// Arguments of `gantry swarm repair`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Recover into a different store: "embedded" or etcd://HOST:PORT,…[/PREFIX]
    #[arg(long)]
    store: Option<String>,
    #[command(flatten)]
    access: Access,
    #[command(flatten)]
    consent: Confirmation,
}

/// Confirmation flags shared by `repair` and `restore`.
#[derive(Debug, Args)]
pub struct Confirmation {
    /// Show the plan and possible data loss without making changes
    #[arg(long)]
    dry_run: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
}

impl Confirmation {
    /// Prints a repair or restore plan, prompts for confirmation and executes the plan.
    ///
    /// `call` builds the API requests. `call(true)` must return a dry-run request, which only produces the
    /// plan. `call(false)` must return the request that executes the plan.
    pub async fn carry_out(&self, context: &Context, done: &str, call: impl Fn(bool) -> Call) -> Result<()> {
        let plan: Recovery = context.client.parse(call(true)).await?;
        plan.notes.iter().for_each(|note| table::line(note));
        table::line(&format!("The store will be {}.", plan.url));
        if self.dry_run {
            return Ok(());
        }
        prompt::require(self.force, "Are you sure you want to continue?")?;
        context.client.execute(call(false)).await.map_err(in_doubt)?;
        table::line(&format!("\nThe swarm is {done}. This manager is now the leader."));
        Ok(())
    }
}

/// Recovers a cluster that can no longer commit writes, using this manager's copy of the state.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let store = arguments.access.to_option(arguments.store.as_deref())?;
    let call = |dry_run| RepairStore { body: RepairRequest { store: store.clone(), dry_run } }.into();
    arguments.consent.carry_out(context, "repaired", call).await
}
