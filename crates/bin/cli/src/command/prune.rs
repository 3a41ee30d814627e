//! The `prune` commands for containers, images, networks, volumes, the build cache and the whole system.

use crate::client::{Client, parse_filters};
use crate::command::prompt;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use crate::units;
use clap::Args;
use gantry_api::image::ImageDeleted;
use gantry_endpoints::docker::{PruneBuildCache, PruneContainers, PruneImages, PruneNetworks, PruneVolumes};

/// Flags shared by all `prune` commands.
#[derive(Debug, Args)]
pub struct Common {
    /// Provide filter values (e.g. "until=<timestamp>")
    #[arg(long)]
    filter: Vec<String>,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
}

/// Arguments of `gantry image prune` and `gantry volume prune`.
#[derive(Debug, Args)]
pub struct WithAll {
    /// Remove all unused images (not just dangling ones), or all unused volumes (not just anonymous ones)
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `gantry system prune`.
#[derive(Debug, Args)]
pub struct WithVolumes {
    /// Remove all unused images not just dangling ones
    #[arg(short, long)]
    all: bool,
    /// Prune anonymous volumes too
    #[arg(long)]
    volumes: bool,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `gantry builder prune`.
#[derive(Debug, Args)]
pub struct WithStorage {
    /// Remove all unused build cache, not just dangling ones
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    room: CacheLimits,
    #[command(flatten)]
    common: Common,
}

/// Limits on how much build cache to keep.
#[derive(Debug, Default, Args)]
struct CacheLimits {
    /// Amount of disk space always allowed to keep for cache
    #[arg(long, visible_alias = "keep-storage", value_name = "BYTES")]
    reserved_space: Option<String>,
    /// Maximum amount of disk space allowed to keep for cache
    #[arg(long, value_name = "BYTES")]
    max_used_space: Option<String>,
    /// Target amount of free disk space after pruning
    #[arg(long, value_name = "BYTES")]
    min_free_space: Option<String>,
}

/// The combined options of all `prune` commands.
#[derive(Debug)]
pub struct Request {
    all: bool,
    volumes: bool,
    room: CacheLimits,
    common: Common,
}

impl From<Common> for Request {
    fn from(common: Common) -> Self {
        Self { all: false, volumes: false, room: CacheLimits::default(), common }
    }
}

impl From<WithAll> for Request {
    fn from(WithAll { all, common }: WithAll) -> Self {
        Self { all, volumes: false, room: CacheLimits::default(), common }
    }
}

impl From<WithVolumes> for Request {
    fn from(WithVolumes { all, volumes, common }: WithVolumes) -> Self {
        Self { all, volumes, room: CacheLimits::default(), common }
    }
}

impl From<WithStorage> for Request {
    fn from(WithStorage { all, room, common }: WithStorage) -> Self {
        Self { all, volumes: false, room, common }
    }
}

/// The kind of object to prune.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PruneTarget {
    /// Stopped containers.
    Containers,
    /// Unused images.
    Images,
    /// Unused networks.
    Networks,
    /// Unused volumes.
    Volumes,
    /// Cached build step results.
    BuildCache,
    /// Containers, images, networks and the build cache. Volumes are included only with `--volumes`.
    System,
}

fn warning(what: PruneTarget, request: &Request) -> String {
    let text = match (what, request.all) {
        (PruneTarget::Containers, _) => "WARNING! This will remove all stopped containers.",
        (PruneTarget::Images, false) => "WARNING! This will remove all dangling images.",
        (PruneTarget::Images, true) => {
            "WARNING! This will remove all images without at least one container associated to them."
        }
        (PruneTarget::Networks, _) => {
            "WARNING! This will remove all custom networks not used by at least one container."
        }
        (PruneTarget::Volumes, false) => {
            "WARNING! This will remove anonymous local volumes not used by at least one container."
        }
        (PruneTarget::Volumes, true) => {
            "WARNING! This will remove all local volumes not used by at least one container."
        }
        (PruneTarget::BuildCache, false) => "WARNING! This will remove all dangling build cache.",
        (PruneTarget::BuildCache, true) => "WARNING! This will remove all build cache.",
        (PruneTarget::System, _) => {
            let volumes = if request.volumes {
                "\n  - all anonymous volumes not used by at least one container"
            } else {
                ""
            };
            let images = if request.all {
                "all images without at least one container associated to them"
            } else {
                "all dangling images"
            };
            let cache = if request.all { "all build cache" } else { "unused build cache" };
            return format!(
                "WARNING! This will remove:\n  - all stopped containers\n  - all networks not used by at least one container{volumes}\n  - {images}\n  - {cache}\n\nAre you sure you want to continue?"
            );
        }
    };
    format!("{text}\nAre you sure you want to continue?")
}

/// Prompts for confirmation, prunes, and prints a report.
pub async fn run(request: impl Into<Request>, what: PruneTarget, context: &Context) -> Result<()> {
    let request = request.into();
    let is_by_age = request.common.filter.iter().any(|filter| filter.starts_with("until="));
    if is_by_age && (what == PruneTarget::Volumes || request.volumes) {
        return Err(Error::invalid(
            "the \"until\" filter is not supported for volumes. Use a label filter instead",
        ));
    }
    if !request.common.force && !prompt::confirmed(&warning(what, &request))? {
        println!("Total reclaimed space: 0B");
        return Ok(());
    }
    let mut reclaimed = 0;
    // The build cache has no labels, so `system prune` skips it when filtering by label.
    let is_by_label = request.common.filter.iter().any(|filter| filter.starts_with("label"));
    // Containers come first, because the objects that a container uses cannot be pruned.
    let is_system = what == PruneTarget::System;
    for (step, is_part_of_system) in [
        (PruneTarget::Containers, true),
        (PruneTarget::Networks, true),
        (PruneTarget::Volumes, request.volumes),
        (PruneTarget::Images, true),
        (PruneTarget::BuildCache, !is_by_label),
    ] {
        if step != what && !(is_system && is_part_of_system) {
            continue;
        }
        let (head, names, size) = prune(step, &request, &context.client).await?;
        reclaimed += size.cast_signed();
        if let Some(names) = names.filter(|names| !names.is_empty()) {
            table::out(&format!("{head}\n{}\n\n", names.join("\n")));
        }
    }
    if what != PruneTarget::Networks {
        table::line(&format!("Total reclaimed space: {}", units::size4(reclaimed)));
    }
    Ok(())
}

/// Removes unused objects of one kind. Returns the heading of its report, the objects and their size.
async fn prune(
    what: PruneTarget,
    request: &Request,
    client: &Client,
) -> Result<(&'static str, Option<Vec<String>>, u64)> {
    let mut filters = parse_filters(&request.common.filter)?;
    Ok(match what {
        PruneTarget::Containers | PruneTarget::System => {
            let pruned = client.call(PruneContainers { filters }).await?;
            ("Deleted Containers:", pruned.containers_deleted, pruned.space_reclaimed)
        }
        PruneTarget::Networks => {
            ("Deleted Networks:", client.call(PruneNetworks { filters }).await?.networks_deleted, 0)
        }
        PruneTarget::Volumes => {
            if request.all {
                filters.add("all", "true");
            }
            let pruned = client.call(PruneVolumes { filters }).await?;
            ("Deleted Volumes:", pruned.volumes_deleted, pruned.space_reclaimed)
        }
        PruneTarget::Images => {
            filters.add("dangling", &(!request.all).to_string());
            let pruned = client.call(PruneImages { filters }).await?;
            let line = |it: ImageDeleted| {
                it.untagged.map_or_else(
                    || format!("deleted: {}", it.deleted.unwrap_or_default()),
                    |name| format!("untagged: {name}"),
                )
            };
            (
                "Deleted Images:",
                pruned.images_deleted.map(|all| all.into_iter().map(line).collect()),
                pruned.space_reclaimed,
            )
        }
        PruneTarget::BuildCache => {
            let pruned = client.call(build_cache(request)?).await?;
            ("Deleted build cache objects:", pruned.caches_deleted, pruned.space_reclaimed)
        }
    })
}

fn build_cache(Request { all, room, common, .. }: &Request) -> Result<PruneBuildCache> {
    let size = |text: &Option<String>| text.as_deref().map(units::parse_bytes).transpose();
    Ok(PruneBuildCache {
        all: *all,
        filters: parse_filters(&common.filter)?,
        reserved_space: size(&room.reserved_space)?,
        max_used_space: size(&room.max_used_space)?,
        min_free_space: size(&room.min_free_space)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_endpoints::Endpoint;

    #[test]
    fn the_build_cache_keeps_some_storage() {
        let common = Common { filter: vec!["until=1h".into()], force: true };
        let room = CacheLimits { reserved_space: Some("1k".into()), ..CacheLimits::default() };
        let target =
            build_cache(&WithStorage { all: true, room, common }.into()).unwrap().into_request().target();
        assert!(
            target.contains("all=1") && target.contains("keep-storage=1024") && target.contains("until"),
            "{target}"
        );
    }
}
