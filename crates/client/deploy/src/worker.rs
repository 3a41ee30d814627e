//! The deployment worker, which the daemon runs in a jail for the dashboard and for Git.

use crate::client::Client;
use crate::context::Context;
use crate::deployment::IfRunning;
use crate::error::{Error, Result};
use crate::event::{Event, Frontend};
use crate::{addon, catalog, from_source, lifecycle, releases, removal, up};
use gantry_client::build_progress::{self, BuildProgress, FAILURE_TAIL_LINES, Update};
use gantry_client::host::Host;
use gantry_endpoints::worker::{self, Action, Request, SOCKET};
use gantry_resources::application::api::RollbackRequest;
use gantry_resources::removal::VolumePolicy;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;

/// Carries out a request, and writes its events to standard output.
pub fn run(Request { name, action, .. }: Request) -> ExitCode {
    let context = Context {
        client: Arc::new(Client::new(Host::Unix(SOCKET.into()))),
        // Only a worker with access to the host has this directory.
        config_dir: "/root/.docker".into(),
        name: "default".to_owned(),
        frontend: Arc::new(JsonLines::default()),
        is_quiet: false,
        build_memory: None,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(Error::io("start the event loop"));
    let result = runtime.and_then(|runtime| runtime.block_on(perform(name, action, &context)));
    emit(result.map_or_else(|error| worker::Event::Failed(error.sentence()), |()| worker::Event::Succeeded));
    ExitCode::SUCCESS
}

async fn perform(name: String, action: Action, context: &Context) -> Result<()> {
    let lifecycle = async |action| lifecycle::run(&name, action, Default::default(), context).await;
    match action {
        Action::Up { file, dry_run } => up::deploy_file(name, file, dry_run, context).await,
        Action::Checkout(checkout) => from_source::run_checkout(&name, &checkout, context)
            .await
            .map(|it| emit(worker::Event::Deployed(it))),
        Action::Redeploy { release } => releases::redeploy(&name, release, context).await,
        Action::Rollback { release, confirmed, with_data } => {
            let request =
                RollbackRequest { release: Some(release), confirmed, with_data, ..Default::default() };
            releases::roll_back(&name, request, context).await
        }
        Action::Stop => lifecycle(lifecycle::Action::Stop).await,
        Action::Start => lifecycle(lifecycle::Action::Start).await,
        Action::Restart => lifecycle(lifecycle::Action::Restart).await,
        Action::Down { volumes, purge } => {
            let volumes = if volumes { VolumePolicy::All } else { VolumePolicy::Keep };
            let options =
                removal::Options { volumes, purge, if_running: IfRunning::Cancel, ..Default::default() };
            removal::run(&name, options, context).await
        }
        Action::Templates { source } => {
            let entries = match source {
                Some(name) => vec![catalog::find(&name, context).await?],
                None => catalog::entries(context).await?,
            };
            entries.iter().for_each(|entry| emit(worker::Event::Template(entry.describe().into())));
            Ok(())
        }
        Action::Install { source, variables: values, allowed_host_access } => {
            let options = catalog::Install { values, allowed_host_access, replace: false, dry_run: false };
            catalog::install(&source, &name, &options, context).await
        }
        Action::UpdateAddon { variables: values, rebuild } => {
            addon::update(&name, &addon::Update { values, rebuild, confirmed: false }, context).await
        }
        Action::RotatePassword => addon::password::rotate(&name, context).await,
        Action::CopyAddon { source, time } => {
            let time = time.map(|it| it.parse()).transpose();
            let time = time.map_err(|error| Error::invalid(format!("invalid time: {error}")))?;
            addon::restore::copy(&source, &name, time, &BTreeMap::new(), context).await
        }
        Action::PreviewAddon { source, data } => {
            addon::restore::for_preview(&source, &name, data, context).await
        }
        Action::Catalog { source } => catalog::add(name, &source, context).await,
    }
}

fn emit(event: worker::Event) {
    // Only a daemon that has stopped closes the pipe.
    drop(writeln!(std::io::stdout(), "{}", serde_json::json!(event)));
}

/// Turns the library's events into those of the worker.
#[derive(Default)]
struct JsonLines {
    /// The last status of each layer that is being pulled.
    layers: Mutex<BTreeMap<String, String>>,
}

impl Frontend for JsonLines {
    fn show(&self, event: Event<'_>) {
        let text = match event {
            Event::Warning(text) => return emit(worker::Event::Warning(text.to_owned())),
            Event::Output(text) | Event::Notice(text) => format!("{text}\n"),
            Event::Status { name, message, .. } => format!("{name}: {message}\n"),
            Event::Pull { update, is_quiet: false, .. } => {
                let (id, status) =
                    (update.id.as_deref().unwrap_or_default(), update.status.as_deref().unwrap_or_default());
                match self.layers.lock().insert(id.to_owned(), status.to_owned()) {
                    Some(previous) if previous == status => return,
                    _ if id.is_empty() => format!("{status}\n"),
                    _ => format!("{id}: {status}\n"),
                }
            }
            Event::Build(BuildProgress { record, update, text, .. }) => match update {
                Update::Event(_) | Update::Tick => text.to_owned(),
                Update::End => build_progress::warnings(record),
                Update::Failure(excerpt) => build_progress::failures(record, FAILURE_TAIL_LINES) + excerpt,
            },
            Event::Pull { .. } | Event::Operation { .. } | Event::Progress { .. } | Event::End => return,
        };
        if !text.is_empty() {
            emit(worker::Event::Log(text));
        }
    }
}
