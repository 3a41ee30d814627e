//! The endpoints of builds: BuildKit's protocol, the classic `POST /build`, and the build cache.

use crate::builds::backend::Backend;
use crate::builds::cache::{self, Filter, word};
use crate::builds::classic::{self, Order, Origin};
use crate::builds::here::{self, Source};
use crate::daemon::{Daemon, Shared};
use crate::http::hijack::Hijack;
use crate::http::{ApiError, Call, Json, Reply, body, progress, stream};
use crate::rights::Actor;
use crate::server::peer::Caller;
use crate::telemetry::span::carried;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::post;
use axum::{Extension, Router};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::StreamExt;
use gantry_api::build::BuildOrder;
use gantry_api::progress::JsonMessage;
use gantry_api::time::{format, parse_bound};
use gantry_builder::{Kept, Removal};
use gantry_buildkit::{Direct, Offer, Server, Told};
use http::HeaderMap;
use jiff::Timestamp;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::sync::mpsc::unbounded_channel;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::task::AbortOnDropHandle;

/// The endpoints.
pub(super) fn routes() -> Router<Arc<Daemon>> {
    Router::new()
        .route("/grpc", post(grpc))
        .route("/session", post(session))
        .route("/build", post(build))
        .route("/build/prune", post(prune))
        .route("/gantry/build", post(build_here))
        .route("/gantry/build/archive", post(build_sent))
}

/// `POST /grpc`: the client calls the builder.
async fn grpc(daemon: Shared, actor: Actor, hijack: Hijack) -> Reply {
    let server = daemon.builds.server(&daemon, actor)?;
    hijack.upgrade("h2c", move |connection| async move { server.serve(connection).await })
}

/// `POST /session`: the builder calls the client.
async fn session(daemon: Shared, actor: Actor, headers: HeaderMap, hijack: Hijack) -> Reply {
    let (server, offer) = (daemon.builds.server(&daemon, actor)?, Offer::read(&headers));
    hijack.upgrade("h2c", move |connection| async move {
        if let Err(error) = server.sessions().serve(connection, offer).await {
            tracing::debug!(error = gantry_model::error::chain(&error), "a build's session ended");
        }
    })
}

/// `POST /build`. Clients with a session ask for version 2 and read BuildKit's status messages; others read lines of text.
async fn build(daemon: Shared, actor: Actor, call: Call, request: Request) -> Reply {
    let order = Order::read(&call, request.headers())?;
    let remote = call.query.text("remote").filter(|remote| !remote.is_empty());
    if call.query.text("version") == Some("2") && remote == Some("client-session") {
        return Ok(build_in_session(&daemon.builds.server(&daemon, actor)?, &call, order));
    }
    let origin = match remote {
        Some(url) => Origin::Remote(url.to_owned()),
        None => Origin::Archive(body::reader(request.into_body())),
    };
    let daemon = Arc::clone(&daemon);
    progress::run(move |reports| async move { classic::build(&daemon, &actor, order, origin, reports).await })
        .await
}

fn build_in_session(server: &Server<Backend>, call: &Call, order: Order) -> Response {
    let text = |name: &str| call.query.text(name).unwrap_or_default().to_owned();
    let id = Some(text("buildid")).filter(|id| !id.is_empty()).unwrap_or_else(|| text("session"));
    let direct = Direct { id, session: text("session"), options: order.options, names: order.names };
    let lines = server.order(direct).map(|told| {
        let message = match told {
            Told::Status(message) => JsonMessage {
                id: Some("moby.buildkit.trace".to_owned()),
                ..JsonMessage::aux(STANDARD.encode(message).into())
            },
            Told::End(Ok(answer)) => {
                let id = answer.get("containerimage.digest").cloned().unwrap_or_default();
                JsonMessage { id: Some("moby.image.id".to_owned()), ..JsonMessage::aux(json!({ "ID": id })) }
            }
            Told::End(Err(failure)) => JsonMessage::failure(failure.message()),
        };
        Ok(Bytes::from(message.to_line()))
    });
    stream::chunks("application/json", lines)
}

/// `POST /gantry/build`.
async fn build_here(
    daemon: Shared,
    actor: Actor,
    caller: Option<Extension<Caller>>,
    Json(order): Json<BuildOrder>,
) -> Reply {
    let source = Source::Folders(caller.map(|Extension(caller)| caller));
    follow(Arc::clone(&daemon), actor, (order, source)).await
}

/// `POST /gantry/build/archive`.
async fn build_sent(daemon: Shared, actor: Actor, request: Request) -> Reply {
    follow(Arc::clone(&daemon), actor, here::read_order(request.into_body()).await?).await
}

/// Answers with the news of a build. It ends when its client goes.
async fn follow(daemon: Arc<Daemon>, actor: Actor, order: (BuildOrder, Source)) -> Reply {
    let (sender, receiver) = unbounded_channel();
    let work = carried(async move { here::build(&daemon, &actor, order, sender).await });
    let work = AbortOnDropHandle::new(tokio::spawn(work));
    let mut news = UnboundedReceiverStream::new(receiver);
    // Without any news, the order itself was wrong.
    let Some(first) = news.next().await else {
        return match work.await {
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
async fn prune(daemon: Shared, call: Call) -> Reply {
    let filters = call.query.filters()?;
    let known = ["until", "id", "type", "description", "inuse", "shared", "private", "unused-for"];
    let filters = filters.only(&known)?;
    let until = ["until", "unused-for"].into_iter().find_map(|name| filters.one(name)).unwrap_or("");
    let unused_since = parse_bound(until, Timestamp::now())?;
    let wanted = known[1..7].iter().filter_map(|name| Some(format!("{name}={}", filters.one(name)?)));
    let filter = Filter::parse(&[wanted.collect::<Vec<_>>().join(",")]).map_err(ApiError::bad_request)?;
    let number = |name: &str| call.query.number::<u64>(name).map(Option::unwrap_or_default);
    let keep = number("keep-storage")?.max(number("reserved-space")?).max(number("max-used-space")?);
    let removal = Removal { unused_since, with_shared: call.query.flag("all"), keep, ..Removal::default() };
    let removed = cache::remove(&daemon.node.builder, removal, &filter).await;
    let removed = removed.map_err(|error| ApiError::internal(error.whole()))?;
    let bytes: u64 = removed.iter().filter(|part| !part.is_shared).map(|part| part.size).sum();
    let ids: Vec<&String> = removed.iter().map(|part| &part.id).collect();
    stream::json(&json!({ "CachesDeleted": (!ids.is_empty()).then_some(ids), "SpaceReclaimed": bytes }))
}

/// The build cache in `/system/df`.
pub(super) async fn usage(daemon: &Daemon) -> Result<Vec<Value>, ApiError> {
    let parts = daemon.node.builder.kept().await.map_err(|error| ApiError::internal(error.whole()))?;
    Ok(parts.iter().map(shown).collect())
}

fn shown(part: &Kept) -> Value {
    json!({
        "ID": part.id,
        "Type": word(part.kind),
        "Description": part.description,
        "InUse": part.is_busy,
        "Shared": part.is_shared,
        "Size": part.size,
        "CreatedAt": format(part.created),
        "LastUsedAt": format(part.used),
        "UsageCount": part.uses,
        "Parents": (!part.parents.is_empty()).then_some(&part.parents),
    })
}
