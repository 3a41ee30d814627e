//! `gantry swarm repair`

use super::store::{Access, in_doubt};
use crate::client::Call;
use crate::command::prompt;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_endpoints::cluster::RepairStore;
use gantry_model::store::{Recovery, RepairRequest};

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Go on in another store: "embedded", or etcd://HOST:PORT,…[/PREFIX]
    #[arg(long)]
    store: Option<String>,
    #[command(flatten)]
    access: Access,
    #[command(flatten)]
    consent: Confirmation,
}

/// Whether to go on after the plan.
#[derive(Debug, Args)]
pub struct Confirmation {
    /// Only say what would happen, and what may be lost
    #[arg(long)]
    dry_run: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
}

impl Confirmation {
    /// Shows the plan of a repair or a restore, asks, and carries it out. `call` gets whether it is only for the plan.
    pub async fn carry_out(&self, context: &Context, done: &str, call: impl Fn(bool) -> Call) -> Result<()> {
        let plan: Recovery = context.client.json(call(true)).await?;
        plan.notes.iter().for_each(|note| table::line(note));
        table::line(&format!("The store will be {}.", plan.url));
        if self.dry_run {
            return Ok(());
        }
        if !self.force && !prompt::confirmed("Are you sure you want to continue?")? {
            return Err(Error::invalid("nothing was changed; --force goes on without a question"));
        }
        context.client.execute(call(false)).await.map_err(in_doubt)?;
        table::line(&format!("\nThe swarm is {done}. This manager leads it."));
        Ok(())
    }
}

/// Lets a cluster that can't write any more go on from what this manager knows.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let store = arguments.access.to_option(arguments.store.as_deref())?;
    let call = |dry_run| RepairStore { body: RepairRequest { store: store.clone(), dry_run } }.into();
    arguments.consent.carry_out(context, "repaired", call).await
}
