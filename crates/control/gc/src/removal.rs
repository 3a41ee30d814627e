//! Executes a garbage collection plan. Each subsystem rechecks, under its own lock, that the resource has not
//! been used since the scan.

use crate::Collector;
use crate::inventory::Observations;
use crate::plan::{Disposition, Kind, Resource, Verdict};
use crate::{GcError, blocking};
use gantry_builder::PruneRequest;
use gantry_cluster::UsageScope;
use gantry_engine::Event;
use gantry_images::eviction::Victim;
use gantry_model::digest::Digest;
use gantry_model::id::ContainerId;
use jiff::SignedDuration;
use std::error::Error;
use std::sync::Arc;

/// Removes the selected resources. If a resource is in use again or cannot be removed, its verdict changes to
/// `Stays`.
pub async fn execute(gc: &Collector, verdicts: &mut [Verdict], seen: &Observations) {
    release_volumes(gc, verdicts).await;
    let going = verdicts.iter_mut().filter(|verdict| matches!(verdict.fate, Disposition::Goes(_)));
    let (mut of_store, mut of_builder) = (Vec::new(), Vec::new());
    for verdict in going {
        let Resource { kind, id, .. } = &verdict.resource;
        let removed = match (kind, seen.containers.get(id), seen.volumes.get(id)) {
            (Kind::Container, Some(view), _) => gc.node.engine.containers.collect(view).await,
            (Kind::Volume, _, Some((view, contents))) => {
                gc.node.engine.volumes.collect(view, *contents).await
            }
            (Kind::Log, ..) => match ContainerId::parse(id) {
                Ok(id) => gc.node.engine.processes.remove_retained_log(id).await.map(|()| true),
                Err(_) => Ok(false),
            },
            (Kind::BuildCache, ..) if !seen.steps.contains(id) => {
                of_builder.push(verdict);
                continue;
            }
            _ => {
                of_store.push(verdict);
                continue;
            }
        };
        conclude(gc, verdict, seen, removed.as_ref().copied());
    }
    let evicted = evict(gc, of_store.iter().filter_map(|verdict| victim(&verdict.resource)).collect()).await;
    let forgotten = forget(gc, &of_builder).await;
    for (verdicts, removed) in [(of_store, evicted), (of_builder, forgotten)] {
        for verdict in verdicts {
            let id = verdict.resource.id.trim_start_matches("sha256:");
            let is_gone = removed.as_ref().map(|ids| ids.iter().any(|gone| gone == id));
            conclude(gc, verdict, seen, is_gone);
        }
    }
}

/// Deletes the cluster records of the volumes being removed, so that a later service does not wait for a
/// volume that no longer exists.
async fn release_volumes(gc: &Collector, verdicts: &mut [Verdict]) {
    let goes = |verdict: &&mut Verdict| {
        verdict.resource.kind == Kind::Volume && matches!(verdict.fate, Disposition::Goes(_))
    };
    let going: Vec<&mut Verdict> = verdicts.iter_mut().filter(goes).collect();
    let names = going.iter().map(|verdict| verdict.resource.id.clone()).collect();
    let users = gc.node.cluster.release_volumes(&names, UsageScope::All).await;
    for verdict in going {
        if users.as_ref().is_ok_and(|users| !users.contains_key(&verdict.resource.id)) {
            continue;
        }
        verdict.fate = Disposition::Stays("a service may need it".to_owned());
    }
}

fn victim(resource: &Resource) -> Option<Victim> {
    Some(Victim { key: Digest::parse_hex(resource.id.trim_start_matches("sha256:"))?, used: resource.used })
}

/// Removes images and build steps, and returns their hex IDs.
async fn evict(gc: &Collector, victims: Vec<Victim>) -> Result<Vec<String>, GcError> {
    let images = Arc::clone(&gc.node.images);
    Ok(blocking(move || images.evict(&victims)).await??.iter().map(Digest::hex).collect())
}

/// Removes build contexts and cache mounts, and returns their IDs.
async fn forget(gc: &Collector, verdicts: &[&mut Verdict]) -> Result<Vec<String>, GcError> {
    let Some(newest) = verdicts.iter().map(|verdict| verdict.resource.used).max() else {
        return Ok(Vec::new());
    };
    let removal = PruneRequest {
        ids: verdicts.iter().map(|verdict| verdict.resource.id.clone()).collect(),
        unused_since: Some(newest + SignedDuration::from_nanos(1)),
        ..PruneRequest::default()
    };
    Ok(gc.node.builder.prune(removal).await?.into_iter().map(|kept| kept.id).collect())
}

/// Publishes events for a successful removal, or changes the verdict to `Stays`.
fn conclude(gc: &Collector, verdict: &mut Verdict, seen: &Observations, is_gone: Result<bool, &impl Error>) {
    let Verdict { resource, fate, bytes } = verdict;
    match is_gone {
        Ok(true) => {}
        Ok(false) => return *fate = Disposition::Stays("it was used during garbage collection".to_owned()),
        Err(error) => {
            let error = gantry_model::error::chain(error);
            tracing::warn!(
                kind = resource.kind.as_str(),
                name = resource.name,
                error,
                "failed to remove an unused resource"
            );
            return *fate = Disposition::Stays(format!("removal failed: {error}"));
        }
    }
    tracing::info!(
        kind = resource.kind.as_str(),
        name = resource.name,
        bytes = *bytes,
        reason = fate.reason(),
        "collected"
    );
    if let Some(image) = seen.images.get(&resource.id).filter(|_| resource.kind == Kind::Image) {
        // Docker clients expect these events.
        for name in &image.repo_tags {
            gc.node.engine.publish(Event::local("image", "untag", &resource.id).with("name", name));
        }
        gc.node.engine.publish(Event::local("image", "delete", &resource.id).with("name", &resource.id));
    }
    let kind = match resource.kind {
        Kind::BuildCache => "builder",
        Kind::Log => "daemon",
        other => other.as_str(),
    };
    let event = Event::local(kind, "collect", &resource.id).with("name", &resource.name);
    gc.node.engine.publish(event.with("reason", fate.reason()).with("reclaimed", bytes.to_string()));
}
