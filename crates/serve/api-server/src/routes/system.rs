//! System endpoints: `/_ping`, `/version`, `/info`, `/events`, `/system/df` and `/auth`.

mod events;
mod info;
mod usage;

use crate::daemon::Shared;
use crate::routing::Routes;
use axum::response::Response;
use futures_util::StreamExt;
use gantry_api::auth::{AuthConfig, AuthResponse};
use gantry_api::event::{EventActor, EventMessage};
use gantry_api::system::{Component, PlatformName, VersionResponse};
use gantry_api::time::parse_bound;
use gantry_api::version::{DOCKER_VERSION, MAX, MIN};
use gantry_auth::Principal;
use gantry_endpoints::docker;
use gantry_http_server::{ApiError, Json, Reply, RequestContext, stream};
use gantry_model::error::chain;
use http::{HeaderMap, HeaderValue, header};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::Ping, _>(ping)
        .raw_endpoint::<docker::GetVersion, _>(version)
        .raw_endpoint::<docker::GetInfo, _>(info::info)
        .raw_endpoint::<docker::Events, _>(events)
        .raw_endpoint::<docker::CheckAuth, _>(login)
        .raw_endpoint::<docker::GetDiskUsage, _>(usage::disk_usage)
}

async fn ping(daemon: Shared) -> Response {
    let mut response = Response::new(axum::body::Body::from("OK"));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache, no-store, must-revalidate"));
    headers.insert(header::PRAGMA, HeaderValue::from_static("no-cache"));
    // Old clients use BuildKit only if this header advertises it.
    let builder = if daemon.settings.buildkit { "2" } else { "1" };
    headers.insert("builder-version", HeaderValue::from_static(builder));
    headers.insert("swarm", HeaderValue::from_static(daemon.cluster.info().swarm_header()));
    response
}

/// `docker login`: checks the credentials with the registry.
async fn login(daemon: Shared, Json(auth): Json<AuthConfig>) -> Reply {
    let server =
        if auth.serveraddress.is_empty() { "https://index.docker.io/v1/" } else { &auth.serveraddress };
    let server = server.to_owned();
    let auth = gantry_executor::pull::registry_auth(auth);
    match gantry_images::login(&server, &auth, daemon.puller.registries()).await {
        Ok(token) => stream::json(&AuthResponse {
            status: "Login Succeeded".to_owned(),
            identity_token: token.unwrap_or_default(),
        }),
        Err(error) => {
            let status = match error.kind() {
                gantry_images::ErrorKind::Unauthorized => http::StatusCode::UNAUTHORIZED,
                gantry_images::ErrorKind::Invalid => http::StatusCode::BAD_REQUEST,
                _ => http::StatusCode::INTERNAL_SERVER_ERROR,
            };
            Err(ApiError::new(status, chain(&error)))
        }
    }
}

async fn version(daemon: Shared) -> Reply {
    let host = &daemon.host;
    let engine = BTreeMap::from([
        ("ApiVersion", MAX.to_string()),
        ("MinAPIVersion", MIN.to_string()),
        ("Os", "linux".to_owned()),
        ("Arch", host.go_arch().to_owned()),
        ("KernelVersion", host.kernel.clone()),
        ("Experimental", "false".to_owned()),
        ("GitCommit", COMMIT.to_owned()),
        ("GoVersion", COMPILER.to_owned()),
        ("BuildTime", String::new()),
    ]);
    let details = engine.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    let engine = Component { name: "Engine".to_owned(), version: DOCKER_VERSION.to_owned(), details };
    let own =
        |name: &str| Component { name: name.to_owned(), version: VERSION.to_owned(), ..Component::default() };
    stream::json(&VersionResponse {
        platform: PlatformName { name: "Gantry".to_owned() },
        components: vec![engine, own("Gantry"), own("gantry-runtime")],
        version: DOCKER_VERSION.to_owned(),
        gantry_version: VERSION.to_owned(),
        api_version: MAX.to_string(),
        min_api_version: MIN.to_string(),
        git_commit: COMMIT.to_owned(),
        go_version: COMPILER.to_owned(),
        os: "linux".to_owned(),
        arch: host.go_arch().to_owned(),
        kernel_version: host.kernel.clone(),
        experimental: false,
        build_time: String::new(),
    })
}

/// Version of Gantry.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The Git commit, if it was set at build time.
const COMMIT: &str = match option_env!("GANTRY_COMMIT") {
    Some(commit) => commit,
    None => "unknown",
};
/// The value of the `GoVersion` field, which clients display as the compiler.
const COMPILER: &str = "rust (no Go)";

async fn events(daemon: Shared, principal: Principal, call: RequestContext, headers: HeaderMap) -> Reply {
    let now = Timestamp::now();
    let since = parse_bound(call.query.get("since").unwrap_or(""), now)?;
    let until = parse_bound(call.query.get("until").unwrap_or(""), now)?;
    if let (Some(since), Some(until)) = (since, until)
        && since > until
    {
        return Err(ApiError::bad_request(format!(
            "`since` time ({since}) cannot be after `until` time ({until})"
        )));
    }
    let filters = call.query.filters()?.only(&gantry_engine::events::FILTER_KEYS)?;
    let flow = daemon.engine.events(since, until, filters.to_lists())?;
    let listening = ListenerGuard::begin(&daemon.state.listeners);
    let mut sight = events::EventVisibility::new(Arc::clone(&daemon), principal);
    let lines = flow.filter_map(move |event| {
        let _alive = &listening;
        std::future::ready(event.ok().filter(|event| sight.has(event)).map(|event| message(&event)))
    });
    let is_legacy = !call.since(52);
    let lines = lines.map(move |message| if is_legacy { message.with_legacy_keys() } else { message });
    let default_type = if is_legacy { "application/json" } else { stream::JSON_LINES };
    Ok(stream::json_records(stream::accepted_json_type(&headers).unwrap_or(default_type), lines))
}

/// A guard that counts one event stream subscriber.
struct ListenerGuard(Arc<AtomicI64>);

impl ListenerGuard {
    fn begin(count: &Arc<AtomicI64>) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(count))
    }
}

impl Drop for ListenerGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

fn message(event: &gantry_engine::Event) -> EventMessage {
    EventMessage {
        r#type: event.r#type.clone(),
        action: event.action.clone(),
        actor: EventActor { id: event.actor.id.clone(), attributes: event.actor.attributes.clone() },
        scope: event.scope.clone(),
        time: event.time.as_second(),
        time_nano: i64::try_from(event.time.as_nanosecond()).unwrap_or(i64::MAX),
        ..EventMessage::default()
    }
}
