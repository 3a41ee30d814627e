//! The deployment worker, which the daemon runs in a jail for the dashboard and for Git.

use crate::client::Client;
use crate::command::compose::releases::{self, RollbackArgs};
use crate::command::compose::{Files, down, stop, up};
use crate::command::{catalog, deploy};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::host::Host;
use gantry_endpoints::worker::{Action, Request, SOCKET};
use std::process::ExitCode;
use std::sync::Arc;

/// Carries out a request. Progress and errors go to standard output and standard error.
pub fn run(Request { name, action, .. }: Request) -> ExitCode {
    let client = Arc::new(Client::new(Host::Unix(SOCKET.into())));
    // Only a worker with access to the host has this directory.
    let context = Context { client, config_dir: "/root/.docker".into(), name: "default".to_owned() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(Error::io("start the event loop"));
    let Err(error) = runtime.and_then(|runtime| runtime.block_on(perform(name, action, &context))) else {
        return ExitCode::SUCCESS;
    };
    eprintln!("{}", error.sentence());
    ExitCode::from(error.exit_status())
}

async fn perform(name: String, action: Action, context: &Context) -> Result<()> {
    let files = Files::named(name.clone());
    match action {
        Action::Up { file, dry_run } => up::deploy_file(name, file, dry_run, context).await,
        Action::Checkout(checkout) => deploy::run_checkout(name, checkout, context).await,
        Action::Redeploy { release } => releases::redeploy(&name, release, context).await,
        Action::Rollback { release } => releases::back(RollbackArgs::to(release), files, context).await,
        Action::Stop => stop::stop(Default::default(), files, context).await,
        Action::Start => stop::start(Default::default(), files, context).await,
        Action::Restart => stop::restart(Default::default(), files, context).await,
        Action::Down { volumes } => down::run(down::Arguments::all(volumes), files, context).await,
        Action::Templates => catalog::list(Some("json"), false, context).await,
        Action::Install { source, variables } => catalog::install(&source, &name, &variables, context).await,
        Action::Catalog { source } => catalog::add(name, &source, context).await,
    }
}
