//! Scans the node for resources that use disk space and determines their eviction cost.

use crate::Collector;
use crate::config::GcSettings as Settings;
use crate::plan::{EvictionCost, Kind, Resource};
use crate::{GcError, blocking, eviction_cost};
use gantry_builder::{CacheRecord, CacheRecordKind};
use gantry_engine::{ContainerView, Contents, RetainedLog, VolumeGcInfo, VolumeView};
use gantry_images::Image;
use gantry_images::eviction::{ImageUsage, StepUsage};
use gantry_model::digest::Digest;
use jiff::Timestamp;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// The resources to measure. Measuring is expensive, since a volume can hold millions of files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sizes {
    /// Only containers and volumes that are eligible for removal.
    OfCandidates,
    /// All resources.
    OfAll,
}

/// The state of each resource at the time of the scan, by ID. A resource is removed only if its state has not
/// changed since.
#[derive(Debug, Default)]
pub struct Observations {
    pub containers: HashMap<String, ContainerView>,
    pub volumes: HashMap<String, (VolumeView, Contents)>,
    pub images: HashMap<String, Image>,
    pub steps: HashSet<String>,
}

/// Lists the node's containers, volumes, images, build cache records and retained logs.
pub async fn scan(gc: &Collector, sizes: Sizes) -> Result<(Vec<Resource>, Observations), GcError> {
    let (settings, mut seen) = (&gc.settings, Observations::default());
    let mut resources = containers(gc, sizes, &mut seen).await;
    let engine = gc.node.engine.clone();
    let bound = blocking(move || engine.bound_paths()).await?;
    for stock in gc.node.engine.volumes.gc_info()? {
        resources.push(volume(stock, &bound, sizes, settings, &mut seen).await?);
    }
    let images = Arc::clone(&gc.node.images);
    let stock = blocking(move || images.inventory()).await?;
    resources.extend(stock.images.into_iter().map(|stocked| image(stocked, settings, &mut seen)));
    let mut steps: HashMap<Digest, StepUsage> =
        stock.steps.into_iter().map(|step| (step.key, step)).collect();
    let cache = gc.node.builder.cache_records().await?;
    resources.extend(cache.into_iter().filter_map(|kept| cached(kept, &mut steps, &mut seen)));
    resources.extend(gc.node.engine.processes.retained_logs().await?.iter().map(log));
    keep_for_services(gc, &mut resources, &seen).await;
    Ok((resources, seen))
}

fn resource(kind: Kind, id: String, name: String, eviction_cost: EvictionCost, used: Timestamp) -> Resource {
    Resource { kind, id, name, eviction_cost, used, size: 0, parts: Vec::new(), containers: Vec::new() }
}

async fn containers(gc: &Collector, sizes: Sizes, seen: &mut Observations) -> Vec<Resource> {
    let engine = &gc.node.engine.containers;
    let all = engine.list();
    let named = all.iter().flat_map(|view| eviction_cost::dependencies(&view.spec));
    let company: HashSet<_> =
        named.filter_map(|other| engine.get(other).ok()).map(|other| other.id).collect();
    let mut resources = Vec::new();
    for view in all {
        let worth = eviction_cost::container(&view, company.contains(&view.id), &gc.settings);
        let mut thing =
            resource(Kind::Container, view.id.to_string(), view.name.clone(), worth, view.last_use());
        if sizes == Sizes::OfAll || thing.eviction_cost == EvictionCost::Scratch {
            // The container may have been removed since it was listed.
            thing.size = engine.footprint(&view.id).await.unwrap_or_default();
        }
        seen.containers.insert(thing.id.clone(), view);
        resources.push(thing);
    }
    resources
}

async fn volume(
    stock: VolumeGcInfo,
    bound: &[std::path::PathBuf],
    sizes: Sizes,
    settings: &Settings,
    seen: &mut Observations,
) -> Result<Resource, GcError> {
    let (view, kept) = (stock.volume.clone(), eviction_cost::kept_volume(&stock, settings));
    let is_bound = || {
        let dir = view.mountpoint.parent().and_then(|dir| dir.canonicalize().ok());
        dir.is_some_and(|dir| bound.iter().any(|path| path.starts_with(&dir)))
    };
    let kept = kept.or_else(|| {
        is_bound().then(|| {
            EvictionCost::Kept(
                "the volume's directory is mounted by a container or by another volume".to_owned(),
            )
        })
    });
    let contents = match (&kept, sizes) {
        (Some(_), Sizes::OfCandidates) => Contents::Elsewhere,
        _ => blocking(move || view.contents()).await?,
    };
    let worth = kept.unwrap_or_else(|| eviction_cost::volume(&stock, contents, settings));
    let view = stock.volume;
    let used = view.released.unwrap_or(view.created);
    let thing = resource(Kind::Volume, view.name.clone(), view.name.clone(), worth, used);
    seen.volumes.insert(view.name.clone(), (view, contents));
    Ok(Resource { size: if let Contents::Files(size) = contents { size } else { 0 }, ..thing })
}

fn image(stocked: ImageUsage, settings: &Settings, seen: &mut Observations) -> Resource {
    let worth = eviction_cost::image(&stocked, settings);
    let ImageUsage { image, used, parts, containers, .. } = stocked;
    let name = image.repo_tags.iter().chain(&image.repo_digests).next().cloned();
    let thing =
        resource(Kind::Image, image.id.to_string(), name.unwrap_or_else(|| image.id.short()), worth, used);
    seen.images.insert(thing.id.clone(), image);
    Resource { parts, containers, ..thing }
}

fn log(RetainedLog { id, source, size, .. }: &RetainedLog) -> Resource {
    let name = format!("{}.{}.{}", source.service_name, source.slot, source.task_id);
    let used = source.removed.unwrap_or(source.created);
    Resource { size: *size, ..resource(Kind::Log, id.to_string(), name, EvictionCost::Replaceable, used) }
}

/// Converts a build cache record to a [`Resource`]. Returns `None` if its build step was created after the
/// image store was scanned.
fn cached(
    kept: CacheRecord,
    steps: &mut HashMap<Digest, StepUsage>,
    seen: &mut Observations,
) -> Option<Resource> {
    let (is_busy, size, parts) = match kept.kind {
        CacheRecordKind::Step => {
            let step = steps.remove(&Digest::parse_hex(&kept.id)?)?;
            seen.steps.insert(kept.id.clone());
            (step.is_busy, 0, step.parts)
        }
        CacheRecordKind::CacheMount | CacheRecordKind::Context => (kept.is_busy, kept.size, Vec::new()),
    };
    let worth =
        if is_busy { EvictionCost::Kept("in use by a build".to_owned()) } else { EvictionCost::Replaceable };
    Some(Resource { size, parts, ..resource(Kind::BuildCache, kept.id, kept.description, worth, kept.used) })
}

/// Protects the images and volumes that services need. If no manager responds, protects every image and
/// volume.
async fn keep_for_services(gc: &Collector, resources: &mut [Resource], seen: &Observations) {
    let names = |resource: &Resource| -> Vec<String> {
        seen.images
            .get(&resource.id)
            .map_or_else(|| vec![resource.id.clone()], |image| image.names().collect())
    };
    let may_go = |resource: &&mut Resource| {
        matches!(resource.kind, Kind::Image | Kind::Volume)
            && !matches!(resource.eviction_cost, EvictionCost::Kept(_))
    };
    let candidates: Vec<&mut Resource> = resources.iter_mut().filter(may_go).collect();
    let asked: BTreeSet<String> = candidates.iter().flat_map(|resource| names(resource)).collect();
    let needs = gc.node.cluster.users_of(&asked).await;
    for resource in candidates {
        let reason = match &needs {
            Ok(needs) => {
                names(resource).iter().find_map(|name| needs.get(name)).map(|who| format!("{who} needs it"))
            }
            Err(error) => Some(format!("cannot check whether a service needs it: {}", error.message)),
        };
        if let Some(reason) = reason {
            resource.eviction_cost = EvictionCost::Kept(reason);
        }
    }
}
