//! The `/gantry/resources` endpoints: a generic API for all registered resource kinds.

use super::jobs::refused;
use super::settings::state;
use crate::daemon::{Daemon, Shared};
use crate::routing::{Input, Params, Routes};
use futures_util::{StreamExt, stream as streams};
use gantry_auth::Principal;
use gantry_auth::resource::{filter_release, require_for_resource, sees_logs, sees_resource};
use gantry_cluster::ErrorKind;
use gantry_endpoints::cluster::FinalizeUpgrade;
use gantry_endpoints::resources::{InspectResource, ListKinds, ListResources, PutResource, RemoveResource};
use gantry_http_server::{ApiError, Reply, stream};
use gantry_model::ingress_config::IngressConfig;
use gantry_planner::State;
use gantry_planner::kinds::{self, KINDS, Kind, PutMode};
use gantry_rbac::{Operation, Verb};
use gantry_resources::channel::Channel;
use gantry_resources::git_repository::{GitLog, GitRepository};
use gantry_resources::ingress_config::redact_middlewares;
use gantry_resources::release::Release;
use gantry_resources::silence::Silence;
use gantry_resources::{KindInfo, RawResource, Resource as _, ResourceKey, WatchEvent};
use http::StatusCode;
use std::sync::Arc;

pub(super) fn routes() -> Routes {
    Routes::default()
        .endpoint(list_kinds)
        .raw_endpoint::<ListResources, _>(list)
        .endpoint(inspect)
        .raw_endpoint::<PutResource, _>(put)
        .endpoint(remove)
        .endpoint(finalize_upgrade)
}

async fn list_kinds(_: ListKinds) -> Result<Vec<KindInfo>, ApiError> {
    let info =
        |kind: &Kind| KindInfo { kind: kind.name.to_owned(), description: kind.description.to_owned() };
    Ok(KINDS.iter().map(info).collect())
}

/// A filter that selects resources of one kind, based on the request's filters and the caller's read
/// permissions.
struct Selection {
    kind: &'static Kind,
    filters: gantry_api::filters::Filters,
}

impl Selection {
    fn view(&self, principal: &Principal, resource: &RawResource) -> Option<RawResource> {
        let metadata = &resource.metadata;
        let matches = self.filters.exact("name", &metadata.name) && self.filters.labels(&metadata.labels);
        (matches && sees_resource(principal, self.kind, metadata))
            .then(|| redacted(principal, self.kind, resource))
    }
}

fn redacted(principal: &Principal, kind: &Kind, resource: &RawResource) -> RawResource {
    let mut resource = resource.clone();
    (kind.redact)(&mut resource.spec);
    // Those who may update it need the values, because a write replaces the whole spec.
    if kind.name == IngressConfig::KIND && !principal.may(&Operation::on_all(Verb::Update, kind.rbac)) {
        redact_middlewares(&mut resource.spec);
    }
    if kind.name == GitLog::KIND && !sees_logs(principal, &resource.metadata) {
        resource = resource.with_spec(&GitLog { text: "You may not read the logs.\n".to_owned() });
    }
    // The digests would allow guessing the contents of the repository's secrets.
    if kind.name == GitRepository::KIND {
        let environments = resource.status.get_mut("Environments").and_then(|it| it.as_array_mut());
        for environment in environments.into_iter().flatten().filter_map(|it| it.as_object_mut()) {
            environment.retain(|key, _| !matches!(key.as_str(), "Inputs" | "Sources"));
        }
    }
    // Whoever may read a channel need not be allowed to see all of its events.
    if let Some(status) = resource.status.as_object_mut().filter(|_| kind.name == Channel::KIND) {
        status.remove("Queue");
    }
    if kind.name == Release::KIND {
        filter_release(principal, &mut resource);
    }
    resource
}

async fn list(daemon: Shared, principal: Principal, Params(request): Params<ListResources>) -> Reply {
    let kind = kinds::find(&request.kind).map_err(refused)?;
    let selection = Selection { kind, filters: request.filters.only(&["label", "name"])? };
    if request.watch {
        let state = daemon.cluster.state().await?;
        return Ok(watch(daemon.0, principal, selection, state));
    }
    let state = state(&daemon).await?;
    let all = state.resources().of_kind(kind.name).sorted();
    stream::json(&all.iter().filter_map(|stored| selection.view(&principal, &stored.raw)).collect::<Vec<_>>())
}

/// Streams the current resources, and then streams each change to them. If the client falls behind, pending
/// changes are merged, so that no backlog builds up. The stream ends when this manager stops or the client
/// loses access.
fn watch(
    daemon: Arc<Daemon>,
    principal: Principal,
    selection: Selection,
    first: Arc<State>,
) -> axum::response::Response {
    let context = Arc::new((daemon, principal, selection));
    let batches =
        streams::unfold((context, Arc::<State>::default(), Some(first)), async |(context, old, first)| {
            let (daemon, principal, selection) = &*context;
            let new = match first {
                Some(first) => first,
                None => daemon.cluster.state_after(old.index()).await.ok()?,
            };
            let mut events = Vec::new();
            for change in new.resources().changes(old.resources(), selection.kind.name) {
                let principal = principal.by_now(&daemon.authorizer).ok()?;
                let [before, now] =
                    [change.before, change.now].map(|stored| selection.view(&principal, &stored?.raw));
                events.extend(now.map(WatchEvent::Put).or(before.map(WatchEvent::Delete)));
            }
            Some((streams::iter(events), (context, new, None)))
        });
    stream::json_lines(batches.flatten())
}

async fn inspect(
    daemon: Shared,
    principal: Principal,
    InspectResource { kind, name }: InspectResource,
) -> Result<RawResource, ApiError> {
    let (kind, state) = (kinds::find(&kind).map_err(refused)?, state(&daemon).await?);
    Ok(redacted(&principal, kind, find(&principal, Verb::Read, kind, &name, &state)?))
}

fn find<'s>(
    principal: &Principal,
    verb: Verb,
    kind: &Kind,
    name: &str,
    state: &'s State,
) -> Result<&'s RawResource, ApiError> {
    let resource = state.resources().raw(&ResourceKey::new(kind.name, name));
    let resource = resource.ok_or_else(|| refused(kind.not_found(name)))?;
    require_for_resource(principal, verb, kind, &resource.metadata)?;
    Ok(resource)
}

/// Creates or updates a resource. Its kind and name default to those in the path.
async fn put(
    daemon: Shared,
    principal: Principal,
    Input(PutResource { kind, name, dry_run, body: mut resource }): Input<PutResource>,
) -> Reply {
    let kind = kinds::find(&kind).map_err(refused)?;
    for (field, given, wanted) in
        [("Kind", &resource.kind, kind.name), ("Metadata.Name", &resource.metadata.name, &name)]
    {
        if !given.is_empty() && given != wanted {
            return Err(ApiError::bad_request(format!(
                "invalid {} {name}: {field}: {given:?} does not match the request path",
                kind.noun
            )));
        }
    }
    let key = ResourceKey::new(kind.name, &name);
    (resource.kind, resource.metadata.name) = (kind.name.to_owned(), name);
    let state = daemon.cluster.state().await?;
    let (verb, mode, status) = match state.resources().raw(&key) {
        Some(_) => (Verb::Update, PutMode::Update, StatusCode::NO_CONTENT),
        None => (Verb::Create, PutMode::Create, StatusCode::CREATED),
    };
    if kind.name == GitRepository::KIND {
        gantry_git::admit(&daemon.authorizer, &principal, &state, &mut resource)?;
    } else if kind.name == Channel::KIND {
        super::channels::admit(&daemon, &principal, &state, &mut resource)?;
    } else {
        require_for_resource(&principal, verb, kind, &resource.metadata)?;
    }
    if kind.name == IngressConfig::KIND {
        super::ingress_config::admit(&state, principal.audit_event.source, &mut resource)?;
    }
    if kind.name == Silence::KIND
        && let Some(spec) = resource.spec.as_object_mut()
    {
        spec.insert("CreatedBy".to_owned(), principal.name().into());
    }
    let written = match dry_run {
        true => kinds::put(&state, &resource, mode, daemon.cluster.now())
            .map(drop)
            .map_err(gantry_cluster::Error::from),
        false => daemon.cluster.put_resource(resource, mode).await,
    };
    written.map_err(|error| match error.kind {
        ErrorKind::OutOfSequence => ApiError::conflict(format!(
            "cannot write {key} because the resource has changed since the version given in \
             Metadata.Version. Read the resource again and retry"
        )),
        _ => error.into(),
    })?;
    stream::empty(status)
}

async fn remove(
    daemon: Shared,
    principal: Principal,
    RemoveResource { kind, name }: RemoveResource,
) -> Result<(), ApiError> {
    let (kind, state) = (kinds::find(&kind).map_err(refused)?, state(&daemon).await?);
    let key = find(&principal, Verb::Delete, kind, &name, &state)?.key();
    if kind.name == IngressConfig::KIND {
        super::ingress_config::admit_removal(&state)?;
    }
    daemon.cluster.remove_resource(key).await?;
    Ok(())
}

async fn finalize_upgrade(daemon: Shared, _: FinalizeUpgrade) -> Result<(), ApiError> {
    daemon.cluster.raise_feature_version().await?;
    Ok(())
}
