//! The `prune` commands for containers, images, networks, volumes, the build cache and the whole system.

use crate::client::{Call, Query};
use crate::command::prompt;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::table;
use crate::units;
use clap::Args;
use serde_json::Value;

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
    let is_meant =
        |step: &&Step| what != PruneTarget::System || step.what != PruneTarget::BuildCache || !is_by_label;
    for step in steps(what, request.volumes).iter().filter(is_meant) {
        let answer: Value = context.client.json(Call::post(step.path).query(query(*step, &request)?)).await?;
        reclaimed += answer.int("SpaceReclaimed");
        table::out(&report(*step, &answer));
    }
    if what != PruneTarget::Networks {
        table::line(&format!("Total reclaimed space: {}", units::size4(reclaimed)));
    }
    Ok(())
}

#[derive(Debug, Clone, Copy)]
struct Step {
    what: PruneTarget,
    path: &'static str,
    field: &'static str,
    head: &'static str,
}

const CONTAINERS: Step = Step {
    what: PruneTarget::Containers,
    path: "/containers/prune",
    field: "ContainersDeleted",
    head: "Deleted Containers:",
};
const NETWORKS: Step = Step {
    what: PruneTarget::Networks,
    path: "/networks/prune",
    field: "NetworksDeleted",
    head: "Deleted Networks:",
};
const VOLUMES: Step = Step {
    what: PruneTarget::Volumes,
    path: "/volumes/prune",
    field: "VolumesDeleted",
    head: "Deleted Volumes:",
};
const IMAGES: Step = Step {
    what: PruneTarget::Images,
    path: "/images/prune",
    field: "ImagesDeleted",
    head: "Deleted Images:",
};

const BUILD_CACHE: Step = Step {
    what: PruneTarget::BuildCache,
    path: "/build/prune",
    field: "CachesDeleted",
    head: "Deleted build cache objects:",
};

/// Returns the prune steps for a target. Containers are pruned first, because objects that a container uses
/// cannot be pruned.
fn steps(what: PruneTarget, volumes: bool) -> &'static [Step] {
    match what {
        PruneTarget::Containers => &[CONTAINERS],
        PruneTarget::Images => &[IMAGES],
        PruneTarget::Networks => &[NETWORKS],
        PruneTarget::Volumes => &[VOLUMES],
        PruneTarget::BuildCache => &[BUILD_CACHE],
        PruneTarget::System if volumes => &[CONTAINERS, NETWORKS, VOLUMES, IMAGES, BUILD_CACHE],
        PruneTarget::System => &[CONTAINERS, NETWORKS, IMAGES, BUILD_CACHE],
    }
}

fn query(step: Step, request: &Request) -> Result<Query> {
    let mut filters = request.common.filter.clone();
    let mut query = Query::new();
    match step.what {
        PruneTarget::Images => filters.push(format!("dangling={}", !request.all)),
        PruneTarget::Volumes if request.all => filters.push("all=true".to_owned()),
        PruneTarget::BuildCache => {
            let CacheLimits { reserved_space, max_used_space, min_free_space } = &request.room;
            query = query.flag("all", request.all);
            // Docker before API 1.48 accepts `reserved-space` only under the name `keep-storage`.
            for (name, size) in [
                ("keep-storage", reserved_space),
                ("max-used-space", max_used_space),
                ("min-free-space", min_free_space),
            ] {
                query = query.option(name, size.as_deref().map(gantry_model::size::parse).transpose()?);
            }
        }
        _ => {}
    }
    query.filters(&filters)
}

fn report(step: Step, answer: &Value) -> String {
    let items: Vec<String> = answer
        .list(step.field)
        .iter()
        .map(|item| match (item.as_str(), item.text("Untagged"), item.text("Deleted")) {
            (Some(name), _, _) => name.to_owned(),
            (None, "", deleted) => format!("deleted: {deleted}"),
            (None, untagged, _) => format!("untagged: {untagged}"),
        })
        .collect();
    if items.is_empty() { String::new() } else { format!("{}\n{}\n\n", step.head, items.join("\n")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_build_cache_keeps_some_storage() {
        let common = Common { filter: vec!["until=1h".into()], force: true };
        let room = CacheLimits { reserved_space: Some("1k".into()), ..CacheLimits::default() };
        let request = WithStorage { all: true, room, common }.into();
        let query = format!("{:?}", query(BUILD_CACHE, &request).unwrap());
        assert!(query.contains(r#"("all", "1"), ("keep-storage", "1024")"#), "{query}");
        assert!(query.contains("until"), "{query}");
    }

    #[test]
    fn what_went_is_told() {
        let answer = json!({"ImagesDeleted": [{"Untagged": "a:1"}, {"Deleted": "sha256:1"}]});
        assert_eq!(report(IMAGES, &answer), "Deleted Images:\nuntagged: a:1\ndeleted: sha256:1\n\n");
        assert_eq!(report(NETWORKS, &json!({"NetworksDeleted": null})), "");
    }
}
