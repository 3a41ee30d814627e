//! Build endpoints: the BuildKit protocol, the classic `POST /build`, and the build cache.

use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use axum::Extension;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::StreamExt;
use gantry_api::build::BuildBody;
use gantry_api::error::ErrorKind;
use gantry_api::progress::JsonMessage;
use gantry_api::system::{BuildCacheRecord, CachesPruned};
use gantry_api::time::{format, parse_bound};
use gantry_auth::Principal;
use gantry_auth::credentials::random;
use gantry_build_service::backend::Backend;
use gantry_build_service::cache::{self, Filter, word};
use gantry_build_service::classic::{self, BuildParams, ContextSource};
use gantry_build_service::local::{self, Source};
use gantry_builder::{CacheRecord, PruneRequest, StorageLimits};
use gantry_buildkit::{HttpBuildEvent, HttpBuildRequest, Server, SessionHandshake};
use gantry_endpoints::docker;
use gantry_endpoints::images::{BuildFromArchives, BuildLocal, BuilderInfo, InspectBuilder};
use gantry_http_server::hijack::Hijack;
use gantry_http_server::peer::PeerPid;
use gantry_http_server::{ApiError, Json, Reply, RequestContext, body, progress, stream};
use gantry_rbac::{Kind, Operation, Verb};
use gantry_telemetry::span::carried;
use http::{HeaderMap, StatusCode};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::mpsc::unbounded_channel;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::ConnectToBuildKit, _>(grpc)
        .raw_endpoint::<docker::OpenBuildSession, _>(session)
        .raw_endpoint::<docker::BuildImage, _>(build)
        .raw_endpoint::<docker::CancelBuild, _>(cancel)
        .raw_endpoint::<docker::PruneBuildCache, _>(prune)
        .raw_endpoint::<BuildLocal, _>(build_local)
        .raw_endpoint::<BuildFromArchives, _>(build_sent)
        .endpoint(inspect_builder)
}

async fn inspect_builder(_: InspectBuilder) -> Result<BuilderInfo, ApiError> {
    let platforms = gantry_builder::platforms().iter().map(ToString::to_string).collect();
    Ok(BuilderInfo { version: env!("CARGO_PKG_VERSION").to_owned(), platforms })
}

/// Handles `POST /grpc`, which carries gRPC calls from the client to the builder.
async fn grpc(daemon: Shared, principal: Principal, hijack: Hijack) -> Reply {
    let server = daemon.builds.tenants.server(&daemon.builds, principal)?;
    hijack.upgrade("h2c", move |connection| async move { server.serve(connection).await })
}

/// Handles `POST /session`, which carries gRPC calls from the builder to the client.
async fn session(daemon: Shared, principal: Principal, headers: HeaderMap, hijack: Hijack) -> Reply {
    let (server, offer) =
        (daemon.builds.tenants.server(&daemon.builds, principal)?, SessionHandshake::read(&headers));
    hijack.upgrade("h2c", move |connection| async move {
        if let Err(error) = server.sessions().serve(connection, offer).await {
            tracing::debug!(error = gantry_model::error::chain(&error), "build session closed");
        }
    })
}

/// Handles `POST /build`. Streams BuildKit status messages for `version=2`, and lines of text otherwise.
async fn build(daemon: Shared, principal: Principal, call: RequestContext, request: Request) -> Reply {
    let order = BuildParams::read(&call, request.headers())?;
    let remote = call.query.text("remote").filter(|remote| !remote.is_empty());
    if call.query.text("version") == Some("2") {
        let server = daemon.builds.tenants.server(&daemon.builds, principal)?;
        return match call.query.text("buildid").and_then(|id| id.strip_prefix("upload-request:")) {
            Some(id) => upload(&server, id, request.into_body()).await,
            None => build_as_buildkit(&server, &call, order, request.into_body()),
        };
    }
    let origin = match remote {
        Some(url) => ContextSource::Remote(url.to_owned()),
        None => ContextSource::Archive(body::reader(request.into_body())),
    };
    let daemon = Arc::clone(&daemon);
    progress::run(move |reports| async move {
        classic::build(&daemon.builds, &principal, order, origin, reports).await
    })
    .await
}

/// Handles `POST /build/cancel`, which `version=2` clients send on Ctrl-C. Does nothing if the build has
/// finished or belongs to another tenant.
async fn cancel(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let id = call.query.text("id").filter(|id| !id.is_empty());
    let id =
        id.ok_or_else(|| ApiError::bad_request("cannot cancel the build: the `id` parameter is missing"))?;
    daemon.builds.tenants.server(&daemon.builds, principal)?.cancel(id);
    Ok(Response::default())
}

/// Passes an uploaded build context to the build that is waiting for it. Sends the response after the build
/// has read the context.
async fn upload(server: &Server<Backend>, id: &str, body: Body) -> Reply {
    let read = CancellationToken::new();
    let reading = read.clone().drop_guard();
    let body = body.into_data_stream().inspect(move |_| {
        let _ = &reading;
    });
    if !server.upload(id, Box::new(body::reader(Body::from_stream(body)))).await {
        return Err(ApiError::not_found(format!("no build with ID {id:?} is waiting for a context upload")));
    }
    read.cancelled().await;
    Ok(Response::default())
}

/// An entry in the `outputs` query parameter.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Output {
    r#type: String,
    attrs: Option<BTreeMap<String, String>>,
}

fn build_as_buildkit(
    server: &Server<Backend>,
    call: &RequestContext,
    order: BuildParams,
    body: Body,
) -> Reply {
    let text = |name: &str| call.query.text(name).filter(|text| !text.is_empty());
    if order.network.is_some() {
        let mode = text("networkmode").unwrap_or_default();
        return Err(ApiError::bad_request(format!(
            "unsupported network mode {mode:?}: builder version 2 supports only default, host and none. To \
             use another network, use builder version 1"
        )));
    }
    server.backend().log_in(order.logins);
    let origin = match text("remote") {
        Some("client-session") => gantry_buildkit::Origin::Session,
        Some("upload-request") => gantry_buildkit::Origin::Upload,
        Some(address) => gantry_buildkit::Origin::Remote(address.to_owned()),
        None => gantry_buildkit::Origin::Body(Box::new(body::reader(body))),
    };
    let outputs: Option<Vec<Output>> = call.query.json("outputs")?;
    let id = match text("buildid").or(text("session")) {
        Some(id) => id.to_owned(),
        None => format!("{:032x}", u128::from_ne_bytes(random()?)),
    };
    let direct = HttpBuildRequest {
        id,
        session: text("session").unwrap_or_default().to_owned(),
        options: order.options,
        names: order.names,
        outputs: outputs
            .into_iter()
            .flatten()
            .map(|one| (one.r#type, one.attrs.unwrap_or_default()))
            .collect(),
        origin,
    };
    let lines = server.start_http_build(direct).map(|told| {
        let message = match told {
            HttpBuildEvent::Status(message) => JsonMessage {
                id: Some("moby.buildkit.trace".to_owned()),
                ..JsonMessage::aux(STANDARD.encode(message).into())
            },
            HttpBuildEvent::End(Ok(answer)) => {
                let id = answer.get("containerimage.digest").cloned().unwrap_or_default();
                JsonMessage { id: Some("moby.image.id".to_owned()), ..JsonMessage::aux(json!({ "ID": id })) }
            }
            HttpBuildEvent::End(Err(failure)) => JsonMessage::failure(failure.message()),
        };
        Ok(Bytes::from(message.to_line()))
    });
    Ok(stream::chunks("application/json", lines))
}

/// `POST /gantry/build`.
async fn build_local(
    daemon: Shared,
    principal: Principal,
    caller: Option<Extension<PeerPid>>,
    Json(order): Json<BuildBody>,
) -> Reply {
    let source = Source::Dirs(caller.map(|Extension(caller)| caller));
    follow(Arc::clone(&daemon), principal, (order, source)).await
}

/// `POST /gantry/build/archive`.
async fn build_sent(daemon: Shared, principal: Principal, request: Request) -> Reply {
    follow(Arc::clone(&daemon), principal, local::read_request(request.into_body()).await?).await
}

/// Runs a build and streams its progress. The build is canceled if the client disconnects.
async fn follow(daemon: Arc<Daemon>, principal: Principal, order: (BuildBody, Source)) -> Reply {
    let (sender, receiver) = unbounded_channel();
    let work = carried(async move { local::build(&daemon.builds, &principal, order, sender).await });
    let work = AbortOnDropHandle::new(gantry_task::spawn(work));
    let mut news = UnboundedReceiverStream::new(receiver);
    // No progress event at all means that the request itself was invalid.
    let Some(first) = news.next().await else {
        return match work.await {
            // Clients interpret a 404 without an error kind as an unknown endpoint.
            Ok(Err(error)) if error.status == StatusCode::NOT_FOUND && error.kind.is_none() => {
                Err(error.of_kind(Some(ErrorKind::NotFound)))
            }
            Ok(Err(error)) => Err(error),
            _ => Err(ApiError::internal("the build was interrupted")),
        };
    };
    let lines = futures_util::stream::iter([first]).chain(news).map(move |line| {
        let _ = &work;
        line
    });
    Ok(stream::json_lines(lines))
}

/// `POST /build/prune`.
async fn prune(daemon: Shared, principal: Principal, call: RequestContext) -> Reply {
    let operation = Operation::on_all(Verb::Delete, Kind::System);
    principal.audit_event.is_about(operation.verb.as_str(), operation.kind.as_str(), "");
    // The cache is shared by all teams, so a team's `docker system prune` succeeds without pruning it.
    if !principal.may(&operation) && principal.permissions.reach(Verb::Delete, Kind::Container) {
        return stream::json(&CachesPruned::default());
    }
    principal.require(&operation)?;
    let filters = call.query.filters()?;
    let known = ["until", "id", "type", "description", "inuse", "shared", "private", "unused-for"];
    let filters = filters.only(&known)?;
    let until = ["until", "unused-for"].into_iter().find_map(|name| filters.one(name)).unwrap_or("");
    let unused_since = parse_bound(until, Timestamp::now())?;
    let wanted = known[1..7].iter().filter_map(|name| Some(format!("{name}={}", filters.one(name)?)));
    let filter = Filter::parse(&[wanted.collect::<Vec<_>>().join(",")])
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    let number = |name: &str| call.query.number::<u64>(name).map(Option::unwrap_or_default);
    let reserved = number("keep-storage")?.max(number("reserved-space")?);
    let limits =
        StorageLimits { reserved, max_used: number("max-used-space")?, min_free: number("min-free-space")? };
    let removal =
        PruneRequest { unused_since, with_shared: call.query.flag("all"), limits, ..PruneRequest::default() };
    let removed = cache::remove(&daemon.builds.node.builder, removal, &filter).await;
    let removed = removed.map_err(|error| ApiError::internal(error.whole()))?;
    let bytes: u64 = removed.iter().filter(|part| !part.is_shared).map(|part| part.size).sum();
    let ids = Vec::from_iter(removed.iter().map(|part| part.id.clone()));
    stream::json(&CachesPruned { caches_deleted: (!ids.is_empty()).then_some(ids), space_reclaimed: bytes })
}

/// Returns the build cache entries for `/system/df`.
pub(super) async fn usage(daemon: &Daemon) -> Result<Vec<BuildCacheRecord>, ApiError> {
    let parts = daemon
        .builds
        .node
        .builder
        .cache_records()
        .await
        .map_err(|error| ApiError::internal(error.whole()))?;
    Ok(parts.iter().map(shown).collect())
}

fn shown(part: &CacheRecord) -> BuildCacheRecord {
    BuildCacheRecord {
        id: part.id.clone(),
        r#type: word(part.kind).to_owned(),
        description: part.description.clone(),
        in_use: part.is_busy,
        shared: part.is_shared,
        size: part.size.cast_signed(),
        created_at: format(part.created),
        last_used_at: format(part.used),
        usage_count: part.uses,
        parents: (!part.parents.is_empty()).then(|| part.parents.clone()),
    }
}
