//! A survey lists all that takes room on this node, with its worth.

use super::plan::{Kind, Thing, Worth};
use super::{CollectionError, blocking, worth};
use crate::daemon::Daemon;
use crate::settings::Collection as Settings;
use gantry_builder::{Kept, KeptKind};
use gantry_engine::{ContainerView, Contents, VolumeStock, VolumeView};
use gantry_images::Image;
use gantry_images::eviction::{StockedImage, StockedStep};
use gantry_model::digest::Digest;
use jiff::Timestamp;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// Whose files are counted. A volume may have millions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sizes {
    /// Those of containers and volumes that may go.
    OfCandidates,
    /// Those of everything.
    OfAll,
}

/// What a survey has seen, by ids. A removal checks that it is still so.
#[derive(Debug, Default)]
pub struct Seen {
    pub containers: HashMap<String, ContainerView>,
    pub volumes: HashMap<String, (VolumeView, Contents)>,
    pub images: HashMap<String, Image>,
    pub steps: HashSet<String>,
}

/// Looks at everything.
pub async fn survey(daemon: &Daemon, sizes: Sizes) -> Result<(Vec<Thing>, Seen), CollectionError> {
    let (settings, mut seen) = (&daemon.settings.collection, Seen::default());
    let mut things = containers(daemon, sizes, &mut seen).await;
    let engine = daemon.engine.clone();
    let bound = blocking(move || engine.bound_paths()).await?;
    for stock in daemon.engine.volumes.stock()? {
        things.push(volume(stock, &bound, sizes, settings, &mut seen).await?);
    }
    let images = Arc::clone(&daemon.images);
    let stock = blocking(move || images.stock()).await?;
    things.extend(stock.images.into_iter().map(|stocked| image(stocked, settings, &mut seen)));
    let mut steps: HashMap<Digest, StockedStep> =
        stock.steps.into_iter().map(|step| (step.key, step)).collect();
    let cache = daemon.node.builder.kept().await?;
    things.extend(cache.into_iter().filter_map(|kept| cached(kept, &mut steps, &mut seen)));
    keep_for_services(daemon, &mut things, &seen).await;
    Ok((things, seen))
}

fn thing(kind: Kind, id: String, name: String, worth: Worth, used: Timestamp) -> Thing {
    Thing { kind, id, name, worth, used, size: 0, parts: Vec::new(), containers: Vec::new() }
}

async fn containers(daemon: &Daemon, sizes: Sizes, seen: &mut Seen) -> Vec<Thing> {
    let engine = &daemon.engine.containers;
    let all = engine.list();
    let named = all.iter().flat_map(|view| worth::company(&view.spec));
    let company: HashSet<_> =
        named.filter_map(|other| engine.get(other).ok()).map(|other| other.id).collect();
    let mut things = Vec::new();
    for view in all {
        let worth = worth::container(&view, company.contains(&view.id), &daemon.settings.collection);
        let mut thing =
            thing(Kind::Container, view.id.to_string(), view.name.clone(), worth, view.last_use());
        if sizes == Sizes::OfAll || thing.worth == Worth::Scratch {
            // One that is gone meanwhile takes no room.
            thing.size = engine.footprint(&view.id).await.unwrap_or_default();
        }
        seen.containers.insert(thing.id.clone(), view);
        things.push(thing);
    }
    things
}

async fn volume(
    stock: VolumeStock,
    bound: &[std::path::PathBuf],
    sizes: Sizes,
    settings: &Settings,
    seen: &mut Seen,
) -> Result<Thing, CollectionError> {
    let (view, kept) = (stock.volume.clone(), worth::kept_volume(&stock, settings));
    let is_bound = || {
        let folder = view.mountpoint.parent().and_then(|folder| folder.canonicalize().ok());
        folder.is_some_and(|folder| bound.iter().any(|path| path.starts_with(&folder)))
    };
    let kept = kept.or_else(|| {
        is_bound().then(|| Worth::Kept("a container or a volume mounts it by its path".to_owned()))
    });
    let contents = match (&kept, sizes) {
        (Some(_), Sizes::OfCandidates) => Contents::Elsewhere,
        _ => blocking(move || view.contents()).await?,
    };
    let worth = kept.unwrap_or_else(|| worth::volume(&stock, contents, settings));
    let view = stock.volume;
    let used = view.released.unwrap_or(view.created);
    let thing = thing(Kind::Volume, view.name.clone(), view.name.clone(), worth, used);
    seen.volumes.insert(view.name.clone(), (view, contents));
    Ok(Thing { size: if let Contents::Files(size) = contents { size } else { 0 }, ..thing })
}

fn image(stocked: StockedImage, settings: &Settings, seen: &mut Seen) -> Thing {
    let worth = worth::image(&stocked, settings);
    let StockedImage { image, used, parts, containers, .. } = stocked;
    let name = image.repo_tags.iter().chain(&image.repo_digests).next().cloned();
    let thing =
        thing(Kind::Image, image.id.to_string(), name.unwrap_or_else(|| image.id.short()), worth, used);
    seen.images.insert(thing.id.clone(), image);
    Thing { parts, containers, ..thing }
}

/// `None` for a step that is newer than the stock.
fn cached(kept: Kept, steps: &mut HashMap<Digest, StockedStep>, seen: &mut Seen) -> Option<Thing> {
    let (is_busy, size, parts) = match kept.kind {
        KeptKind::Step => {
            let step = steps.remove(&Digest::parse_hex(&kept.id)?)?;
            seen.steps.insert(kept.id.clone());
            (step.is_busy, 0, step.parts)
        }
        KeptKind::CacheMount | KeptKind::Context => (kept.is_busy, kept.size, Vec::new()),
    };
    let worth = if is_busy { Worth::Kept("a build uses it".to_owned()) } else { Worth::Replaceable };
    Some(Thing { size, parts, ..thing(Kind::BuildCache, kept.id, kept.description, worth, kept.used) })
}

/// Keeps the images and volumes that the managers need. If they do not answer, all may be needed.
async fn keep_for_services(daemon: &Daemon, things: &mut [Thing], seen: &Seen) {
    let names = |thing: &Thing| -> Vec<String> {
        let image = seen.images.get(&thing.id).into_iter();
        let names = image.flat_map(|image| image.repo_tags.iter().chain(&image.repo_digests));
        names.chain([&thing.id]).cloned().collect()
    };
    let may_go = |thing: &&mut Thing| {
        matches!(thing.kind, Kind::Image | Kind::Volume) && !matches!(thing.worth, Worth::Kept(_))
    };
    let candidates: Vec<&mut Thing> = things.iter_mut().filter(may_go).collect();
    let asked: BTreeSet<String> = candidates.iter().flat_map(|thing| names(thing)).collect();
    let needs = daemon.cluster.needs(&asked).await;
    for thing in candidates {
        let why = match &needs {
            Ok(needs) => {
                names(thing).iter().find_map(|name| needs.get(name)).map(|who| format!("{who} needs it"))
            }
            Err(error) => Some(format!("no manager tells whether a service needs it: {}", error.message)),
        };
        if let Some(why) = why {
            thing.worth = Worth::Kept(why);
        }
    }
}
