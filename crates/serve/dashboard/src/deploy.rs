//! `POST /deploy`: deploys, previews, rolls back, stops, starts, restarts or removes an application.
//!
//! The node runs a worker on behalf of the user and streams its events.

use crate::{Session, Site};
use axum::Extension;
use axum::extract::State;
use bytes::Bytes;
use futures_util::stream::{BoxStream, StreamExt};
use gantry_auth::Principal;
use gantry_endpoints::worker::{Action, Event};
use gantry_http_server::{ApiError, Json, Reply, stream};
use gantry_rbac::{Kind, Verb};
use gantry_resources::application::check_name;
use gantry_worker::{Jail, secrets};
use http::StatusCode;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// The number of events to buffer for the browser.
const OUTPUT_QUEUE_SIZE: usize = 64;
/// How long to wait for a stalled browser before discarding the output.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of commands that one restricted user can run at the same time. The limit exists because
/// each command runs as a separate process on the manager.
const MAX_COMMANDS_PER_USER: usize = 4;

/// The commands currently running for restricted users. Each entry is the name of the user who started the
/// command.
static RUNNING: Mutex<Vec<Weak<str>>> = Mutex::new(Vec::new());

/// The body of `POST /deploy`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeployRequest {
    /// The name of the application or catalog.
    name: String,
    /// Name of a secret with registry credentials, in the format of Docker's `config.json`.
    #[serde(default)]
    registry_secret: String,
    #[serde(flatten)]
    action: Action,
}

/// Returns the JSON Schema of Compose files, including `x-gantry`.
pub async fn schema() -> axum::Json<Value> {
    const EXTENSION: &str = include_str!("../../../../docs/reference/x-gantry.schema.json");
    let mut schema = gantry_compose::json_schema();
    schema["$defs"] = serde_json::from_str::<Value>(EXTENSION).unwrap_or_default()["$defs"].take();
    for section in ["services", "jobs"] {
        let entry = &mut schema["properties"][section]["additionalProperties"];
        entry["properties"]["x-gantry"] = json!({"$ref": "#/$defs/x-gantry"});
    }
    axum::Json(schema)
}

/// Runs the worker and streams its events.
pub async fn deploy(
    State(Site { dashboard, .. }): State<Site>,
    Extension(session): Extension<Session>,
    Json(request): Json<Option<DeployRequest>>,
) -> Reply {
    let request = request.ok_or_else(|| ApiError::bad_request("the request has no body"))?;
    check_name(&request.name).map_err(|error| ApiError::bad_request(error.to_string()))?;
    let principal = &session.principal;
    let permit = admit(principal, &request)?;
    let mut credentials = None;
    if !request.registry_secret.is_empty() {
        let found =
            secrets::auth_config(&*dashboard.cluster.state().await?, principal, &request.registry_secret);
        credentials = found.map_err(|error| ApiError::bad_request(error.to_string()))?;
    }
    let jail = Jail::open(&dashboard.run_root, &dashboard.api, principal);
    let jail = jail.map_err(failed("failed to create the worker's directory"))?;
    let is_preview = matches!(request.action, Action::Up { dry_run: true, .. });
    let events =
        jail.spawn(&request.name, request.action, credentials).map_err(failed("failed to run the worker"))?;
    let (listener, output) = mpsc::channel(OUTPUT_QUEUE_SIZE);
    gantry_task::spawn(async move {
        let browser = listener.clone();
        // Everything but a preview keeps running if the browser disconnects.
        tokio::select! {
            () = browser.closed(), if is_preview => {}
            () = forward(events, listener) => {}
        }
        drop((jail, permit));
    });
    let over = Box::pin(async move { dashboard.access.over(&dashboard, &session).await });
    Ok(stream::chunks("application/x-ndjson", ReceiverStream::new(output).take_until(over)))
}

fn failed(operation: &str) -> impl FnOnce(io::Error) -> ApiError {
    move |error| ApiError::internal(format!("{operation}: {error}"))
}

/// Records the request in the audit log. If the user is restricted, also enforces the limit on concurrent
/// commands. The command's actions are not authorized here, because the API authorizes each request that the
/// command makes.
fn admit(principal: &Principal, request: &DeployRequest) -> Result<Option<Arc<str>>, ApiError> {
    let verb = match request.action {
        Action::Checkout(_) | Action::PreviewAddon { .. } => {
            return Err(ApiError::bad_request("only the Git controller deploys checkouts"));
        }
        Action::Up { dry_run: true, .. } => "preview",
        Action::Up { .. } => "up",
        Action::Redeploy { .. } => "redeploy",
        Action::Rollback { .. } => "rollback",
        Action::Stop => "stop",
        Action::Start => "start",
        Action::Restart => "restart",
        Action::Down { .. } => "down",
        Action::Templates { .. } => "templates",
        Action::Install { .. } => "install",
        Action::UpdateAddon { .. } => "update",
        Action::RotatePassword => "rotate-password",
        Action::CopyAddon { .. } => "restore",
        Action::Catalog { .. } => "catalog",
    };
    principal.audit_event.is_about(verb, "application", &request.name);
    if principal.is_unlimited() {
        if principal.policy.has_users() {
            // Administrators must still be able to fix a full disk.
            drop(principal.audit_event.begin());
        }
        return Ok(None);
    }
    principal.require_some(Verb::Read, Kind::Service)?;
    principal.audit_event.begin()?;
    let name: Arc<str> = principal.name().into();
    let mut running = RUNNING.lock();
    running.retain(|one| one.strong_count() > 0);
    if running.iter().filter_map(Weak::upgrade).filter(|other| *other == name).count()
        >= MAX_COMMANDS_PER_USER
    {
        let message = format!(
            "{name} already has {MAX_COMMANDS_PER_USER} deployments in progress on this dashboard. Wait \
             for one of those deployments to finish"
        );
        return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, message));
    }
    running.push(Arc::downgrade(&name));
    Ok(Some(name))
}

/// Sends each event as a line of JSON. The worker goes on if the browser disconnects or stalls.
async fn forward(mut events: BoxStream<'_, Event>, sender: mpsc::Sender<io::Result<Bytes>>) {
    let mut sender = Some(sender);
    while let Some(event) = events.next().await {
        let Some(open) = &sender else { continue };
        if open.send_timeout(Ok(format!("{}\n", json!(event)).into()), SEND_TIMEOUT).await.is_err() {
            sender = None;
        }
    }
}
