//! Carrying a decision out. The owner of each thing checks again, under its own lock, that nobody has used it since.

use super::plan::{Fate, Kind, Thing, Verdict};
use super::survey::Seen;
use super::{CollectionError, blocking};
use crate::daemon::Daemon;
use gantry_builder::Removal;
use gantry_engine::Event;
use gantry_images::eviction::Victim;
use gantry_model::digest::Digest;
use jiff::SignedDuration;
use std::sync::Arc;

/// Removes all that goes. What turns out to be needed stays, and so does what can't be removed.
pub async fn carry_out(daemon: &Daemon, verdicts: &mut [Verdict], seen: &Seen) {
    let going = verdicts.iter_mut().filter(|verdict| matches!(verdict.fate, Fate::Goes(_)));
    let (mut of_store, mut of_builder) = (Vec::new(), Vec::new());
    for verdict in going {
        let Thing { kind, id, .. } = &verdict.thing;
        let removed = match (kind, seen.containers.get(id), seen.volumes.get(id)) {
            (Kind::Container, Some(view), _) => daemon.engine.containers.collect(view).await,
            (Kind::Volume, _, Some((view, contents))) => daemon.engine.volumes.collect(view, *contents).await,
            (Kind::BuildCache, ..) if !seen.steps.contains(id) => {
                of_builder.push(verdict);
                continue;
            }
            _ => {
                of_store.push(verdict);
                continue;
            }
        };
        conclude(daemon, verdict, seen, removed.map_err(|error| error.whole()));
    }
    let evicted = evict(daemon, of_store.iter().filter_map(|verdict| victim(&verdict.thing)).collect()).await;
    let forgotten = forget(daemon, &of_builder).await;
    for (verdicts, removed) in [(of_store, evicted), (of_builder, forgotten)] {
        let removed = removed.map_err(|error| gantry_model::error::chain(&error));
        for verdict in verdicts {
            let id = verdict.thing.id.trim_start_matches("sha256:");
            let is_gone = removed.as_ref().map(|ids| ids.iter().any(|gone| gone == id));
            conclude(daemon, verdict, seen, is_gone.map_err(String::clone));
        }
    }
}

fn victim(thing: &Thing) -> Option<Victim> {
    Some(Victim { key: Digest::parse_hex(thing.id.trim_start_matches("sha256:"))?, used: thing.used })
}

/// Removes images and steps. Returns the digits of their ids.
async fn evict(daemon: &Daemon, victims: Vec<Victim>) -> Result<Vec<String>, CollectionError> {
    let images = Arc::clone(&daemon.images);
    Ok(blocking(move || images.evict(&victims)).await??.iter().map(Digest::hex).collect())
}

/// Removes contexts and cache mounts. Returns their ids.
async fn forget(daemon: &Daemon, verdicts: &[&mut Verdict]) -> Result<Vec<String>, CollectionError> {
    let Some(newest) = verdicts.iter().map(|verdict| verdict.thing.used).max() else { return Ok(Vec::new()) };
    let removal = Removal {
        ids: verdicts.iter().map(|verdict| verdict.thing.id.clone()).collect(),
        unused_since: Some(newest + SignedDuration::from_nanos(1)),
        ..Removal::default()
    };
    Ok(daemon.node.builder.remove_kept(removal).await?.into_iter().map(|kept| kept.id).collect())
}

/// Tells of a removal, or takes the verdict back.
fn conclude(daemon: &Daemon, verdict: &mut Verdict, seen: &Seen, is_gone: Result<bool, String>) {
    let Verdict { thing, fate, bytes } = verdict;
    match is_gone {
        Ok(true) => {}
        Ok(false) => return *fate = Fate::Stays("it was in use just now".to_owned()),
        Err(error) => {
            tracing::warn!(kind = thing.kind.as_str(), name = thing.name, error, "collect what nothing uses");
            return *fate = Fate::Stays(format!("it can't be removed: {error}"));
        }
    }
    tracing::info!(
        kind = thing.kind.as_str(),
        name = thing.name,
        bytes = *bytes,
        why = fate.why(),
        "collected"
    );
    if let Some(image) = seen.images.get(&thing.id).filter(|_| thing.kind == Kind::Image) {
        // Docker's clients follow these.
        for name in &image.repo_tags {
            daemon.engine.publish(Event::local("image", "untag", &thing.id).with("name", name));
        }
        daemon.engine.publish(Event::local("image", "delete", &thing.id).with("name", &thing.id));
    }
    let kind = if thing.kind == Kind::BuildCache { "builder" } else { thing.kind.as_str() };
    let event = Event::local(kind, "collect", &thing.id).with("name", &thing.name);
    daemon.engine.publish(event.with("reason", fate.why()).with("reclaimed", bytes.to_string()));
}
