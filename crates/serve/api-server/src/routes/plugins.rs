//! The `/plugins` endpoints for managed plugins.

use super::images::transfer::{Lines, auth, parse};
use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use axum::extract::{FromRequest, Path, Request};
use gantry_api::progress::JsonMessage;
use gantry_auth::Principal;
use gantry_endpoints::docker;
use gantry_engine::PluginSource;
use gantry_http_server::progress::{self, ProgressSender};
use gantry_http_server::{ApiError, Json, Reply, RequestContext, body, stream};
use gantry_model::reference::Reference;
use gantry_plugin::config::{Config, Privilege};
use gantry_rbac::{Operation, Verb};
use http::{Method, StatusCode};
use std::sync::Arc;
use std::time::Duration;

/// The default timeout for a plugin to start listening.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn routes() -> Routes {
    Routes::default()
        .raw_endpoint::<docker::ListPlugins, _>(list)
        .raw_endpoint::<docker::PluginPrivileges, _>(privileges)
        .raw_endpoint::<docker::PullPlugin, _>(install)
        .raw_endpoint::<docker::CreatePlugin, _>(create)
        .raw_endpoint::<docker::InspectPlugin, _>(by_name)
        .raw_endpoint::<docker::EnablePlugin, _>(by_name)
        .raw_endpoint::<docker::RemovePlugin, _>(by_name)
}

/// Dispatches requests for a single plugin, whose name may contain slashes.
async fn by_name(
    daemon: Shared,
    principal: Principal,
    Path(rest): Path<String>,
    call: RequestContext,
    request: Request,
) -> Reply {
    let (name, verb) = rest.rsplit_once('/').unwrap_or((&rest, ""));
    let plugins = &daemon.engine.plugins;
    match (request.method(), verb) {
        (&Method::GET, "json") => {
            let plugin = plugins.get(name)?;
            principal.require(&Operation::on_all(Verb::Read, gantry_rbac::Kind::Plugin))?;
            stream::json(&plugin)
        }
        (&Method::POST, "enable") => {
            let seconds = call.query.number::<u32>("timeout")?.filter(|seconds| *seconds > 0);
            plugins.enable(name, seconds.map_or(TIMEOUT, |it| Duration::from_secs(it.into()))).await?;
            stream::empty(StatusCode::OK)
        }
        (&Method::POST, "disable") => {
            check_unused(&daemon, name, &call)?;
            plugins.disable(name).await?;
            stream::empty(StatusCode::OK)
        }
        (&Method::POST, "set") => {
            plugins.set(name, Json::from_request(request, &()).await?.0).await?;
            stream::empty(StatusCode::NO_CONTENT)
        }
        (&Method::POST, "upgrade") => {
            upgrade(&daemon, name, &call, Json::from_request(request, &()).await?.0).await
        }
        (&Method::POST, "push") => push(&daemon, name, &call).await,
        (&Method::DELETE, _) => {
            let plugin = plugins.get(&rest)?;
            check_unused(&daemon, &rest, &call)?;
            plugins.remove(&rest, call.query.flag("force")).await?;
            stream::json(&plugin)
        }
        _ => Err(ApiError::not_found("page not found")),
    }
}

async fn list(daemon: Shared, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&["capability", "enabled"])?;
    let enabled = filters.flag("enabled")?;
    let mut all = daemon.engine.plugins.list();
    all.retain(|plugin| enabled.is_none_or(|wanted| plugin.enabled == wanted));
    all.retain(|plugin| {
        !filters.has("capability") || filters.values("capability").any(|it| plugin.config.can(it))
    });
    stream::json(&all)
}

/// Fails if the plugin is in use and therefore must not be disabled or removed.
fn check_unused(daemon: &Daemon, reference: &str, call: &RequestContext) -> Result<(), ApiError> {
    const MAX_LISTED_DEPENDENTS: usize = 5;
    let name = daemon.engine.plugins.get(reference)?.name;
    if daemon.authorizer.node.plugins.iter().any(|it| gantry_plugin::full_name(it) == name) {
        return Err(ApiError::conflict(format!(
            "plugin {name} is in use for authorization. First remove the plugin from authorization-plugins \
             and restart the daemon"
        )));
    }
    let users = daemon.engine.plugin_users(&name);
    if users.is_empty() || call.query.flag("force") {
        return Ok(());
    }
    let more = users
        .len()
        .checked_sub(MAX_LISTED_DEPENDENTS + 1)
        .map(|rest| format!(" and {} more", rest + 1))
        .unwrap_or_default();
    Err(ApiError::conflict(format!(
        "plugin {name} is in use by {}{more}",
        users[..users.len().min(MAX_LISTED_DEPENDENTS)].join(", ")
    )))
}

/// Resolves the plugin named by the `remote` parameter at its registry.
async fn source(
    daemon: &Daemon,
    call: &RequestContext,
    granted: Vec<Privilege>,
) -> Result<PluginSource, ApiError> {
    let reference = parse(call.query.required("remote")?)?.with_default_tag();
    let offer = daemon.images.remote_plugin(&reference, auth(call), daemon.puller.registries()).await?;
    Ok(PluginSource { reference, offer, granted })
}

async fn privileges(daemon: Shared, call: RequestContext) -> Reply {
    let config = Config::parse(&source(&daemon, &call, Vec::new()).await?.offer.config);
    stream::json(&config.map_err(|error| ApiError::bad_request(error.to_string()))?.privileges())
}

async fn create(daemon: Shared, call: RequestContext, request: Request) -> Reply {
    let name = parse(call.query.required("name")?)?;
    daemon.engine.plugins.create(&name, body::blocking(body::reader(request.into_body()))).await?;
    stream::empty(StatusCode::NO_CONTENT)
}

async fn install(daemon: Shared, call: RequestContext, Json(granted): Json<Vec<Privilege>>) -> Reply {
    let source = source(&daemon, &call, granted).await?;
    let name = match (call.query.text("name"), source.reference.tag()) {
        (Some(alias), _) => parse(alias)?,
        (None, tag) => parse(&format!("{}:{}", source.reference.name(), tag.unwrap_or("latest")))?,
    };
    let header = name.clone().with_default_tag().familiar().parse();
    let header = header.map_err(|_| ApiError::bad_request(format!("invalid plugin name: {name}")))?;
    let mut response = progress::run(move |reports| async move {
        let done = DownloadSummary::from_source(&source);
        daemon.engine.plugins.install(&name, source, &*Lines::sink(&reports)).await?;
        done.report(&reports);
        Ok(())
    })
    .await?;
    // The Docker CLI uses this name in its follow-up requests.
    response.headers_mut().insert("docker-plugin-name", header);
    Ok(response)
}

async fn upgrade(daemon: &Arc<Daemon>, name: &str, call: &RequestContext, granted: Vec<Privilege>) -> Reply {
    let (id, daemon) = (daemon.engine.plugins.get(name)?.id, Arc::clone(daemon));
    let source = source(&daemon, call, granted).await?;
    progress::run(move |reports| async move {
        let done = DownloadSummary::from_source(&source);
        daemon.engine.plugins.upgrade(&id, source, &*Lines::sink(&reports)).await?;
        done.report(&reports);
        Ok(())
    })
    .await
}

/// The final status lines of a plugin download.
struct DownloadSummary([String; 2]);

impl DownloadSummary {
    fn from_source(source: &PluginSource) -> Self {
        let name = source.reference.familiar();
        Self([
            format!("Digest: {}", source.offer.digest),
            format!("Status: Downloaded newer image for {name}"),
        ])
    }

    fn report(self, reports: &ProgressSender) {
        self.0.into_iter().for_each(|line| drop(reports.send(JsonMessage::status(line))));
    }
}

async fn push(daemon: &Arc<Daemon>, name: &str, call: &RequestContext) -> Reply {
    let (name, package) = (daemon.engine.plugins.get(name)?.name, daemon.engine.plugins.package(name)?);
    let (reference, auth, daemon): (Reference, _, _) = (parse(&name)?, auth(call), Arc::clone(daemon));
    progress::run(move |reports| async move {
        let lines = Lines::sink(&reports);
        let (digest, size) = package.push(&reference, auth, daemon.puller.registries(), &*lines).await?;
        let _ = reports
            .send(JsonMessage::status(format!("{}: digest: {digest} size: {size}", reference.selector())));
        daemon.engine.plugins.event("push", &name);
        Ok(())
    })
    .await
}
