//! The `prune` commands for containers, images, networks, volumes, the build cache and the whole system.

use crate::client::{Client, parse_filters};
use crate::command::prompt;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use crate::units;
use clap::Args;
use gantry_api::filters::Filters;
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

/// A kind of object to prune. `all` is the value of `--all`.
enum Step {
    Containers,
    Networks,
    Volumes { all: bool },
    Images { all: bool },
    BuildCache { all: bool, room: CacheLimits },
}

/// Removes stopped containers.
pub async fn containers(common: Common, context: &Context) -> Result<()> {
    run(common, " all stopped containers.", &[Step::Containers], context).await
}

/// Removes unused networks.
pub async fn networks(common: Common, context: &Context) -> Result<()> {
    run(common, " all custom networks not used by at least one container.", &[Step::Networks], context).await
}

/// Removes unused volumes.
pub async fn volumes(WithAll { all, common }: WithAll, context: &Context) -> Result<()> {
    let which = if all { "all" } else { "anonymous" };
    let objects = format!(" {which} local volumes not used by at least one container.");
    run(common, &objects, &[Step::Volumes { all }], context).await
}

/// Removes unused images.
pub async fn images(WithAll { all, common }: WithAll, context: &Context) -> Result<()> {
    run(common, &format!(" {}.", describe_images(all)), &[Step::Images { all }], context).await
}

/// Removes cached results of build steps.
pub async fn builder(WithStorage { all, room, common }: WithStorage, context: &Context) -> Result<()> {
    let objects = if all { " all build cache." } else { " all dangling build cache." };
    run(common, objects, &[Step::BuildCache { all, room }], context).await
}

/// Removes containers, networks, images and the build cache. Volumes are included only with `--volumes`.
pub async fn system(WithVolumes { all, volumes, common }: WithVolumes, context: &Context) -> Result<()> {
    // Containers come first, because the objects that a container uses cannot be pruned.
    let mut steps = vec![Step::Containers, Step::Networks];
    let mut objects = vec!["all stopped containers", "all networks not used by at least one container"];
    if volumes {
        // Here `--all` is about images. Named volumes have data that the prompt does not mention.
        steps.push(Step::Volumes { all: false });
        objects.push("all anonymous volumes not used by at least one container");
    }
    steps.push(Step::Images { all });
    // The build cache has no labels, so it is skipped when filtering by label.
    if !common.filter.iter().any(|filter| filter.starts_with("label")) {
        steps.push(Step::BuildCache { all, room: CacheLimits::default() });
    }
    objects.extend([describe_images(all), if all { "all build cache" } else { "unused build cache" }]);
    run(common, &format!(":\n  - {}\n", objects.join("\n  - ")), &steps, context).await
}

fn describe_images(all: bool) -> &'static str {
    if all { "all images without at least one container associated to them" } else { "all dangling images" }
}

/// Prompts for confirmation, prunes, and prints a report. `objects` continues the text "This will remove".
async fn run(common: Common, objects: &str, steps: &[Step], context: &Context) -> Result<()> {
    let is_by_age = common.filter.iter().any(|filter| filter.starts_with("until="));
    if is_by_age && steps.iter().any(|step| matches!(step, Step::Volumes { .. })) {
        return Err(Error::invalid(
            "the \"until\" filter is not supported for volumes. Use a label filter instead",
        ));
    }
    let is_for_anonymous = steps.iter().any(|step| matches!(step, Step::Volumes { all: false }));
    if is_for_anonymous && !context.client.supports("1.42").await? {
        return Err(Error::invalid(
            "before API version 1.42, the daemon also prunes named volumes. To remove all unused volumes, run \
             `gantry volume prune --all`",
        ));
    }
    let question = format!("WARNING! This will remove{objects}\nAre you sure you want to continue?");
    if !common.force && !prompt::confirmed(&question)? {
        println!("Total reclaimed space: 0B");
        return Ok(());
    }
    let mut reclaimed = 0;
    for step in steps {
        let (head, names, size) = prune(step, parse_filters(&common.filter)?, &context.client).await?;
        reclaimed += size.cast_signed();
        table::out(&report(head, &names.unwrap_or_default()));
    }
    if !matches!(steps, [Step::Networks]) {
        table::line(&format!("Total reclaimed space: {}", units::size4(reclaimed)));
    }
    Ok(())
}

/// Removes unused objects of one kind. Returns the heading of its report, the objects and their size.
async fn prune(
    step: &Step,
    mut filters: Filters,
    client: &Client,
) -> Result<(&'static str, Option<Vec<String>>, u64)> {
    Ok(match step {
        Step::Containers => {
            let pruned = client.call(PruneContainers { filters }).await?;
            ("Deleted Containers:", pruned.containers_deleted, pruned.space_reclaimed)
        }
        Step::Networks => {
            ("Deleted Networks:", client.call(PruneNetworks { filters }).await?.networks_deleted, 0)
        }
        Step::Volumes { all } => {
            // Older daemons always prune all volumes, and refuse the filter.
            if *all && client.supports("1.42").await? {
                filters.add("all", "true");
            }
            let pruned = client.call(PruneVolumes { filters }).await?;
            ("Deleted Volumes:", pruned.volumes_deleted, pruned.space_reclaimed)
        }
        Step::Images { all } => {
            filters.add("dangling", &(!*all).to_string());
            let pruned = client.call(PruneImages { filters }).await?;
            let lines = pruned.images_deleted.map(|all| all.into_iter().map(image_line).collect());
            ("Deleted Images:", lines, pruned.space_reclaimed)
        }
        Step::BuildCache { all, room } => {
            let pruned = client.call(build_cache(*all, room, filters)?).await?;
            ("Deleted build cache objects:", pruned.caches_deleted, pruned.space_reclaimed)
        }
    })
}

fn report(head: &str, names: &[String]) -> String {
    if names.is_empty() { String::new() } else { format!("{head}\n{}\n\n", names.join("\n")) }
}

fn image_line(image: ImageDeleted) -> String {
    match image.untagged {
        Some(name) => format!("untagged: {name}"),
        None => format!("deleted: {}", image.deleted.unwrap_or_default()),
    }
}

fn build_cache(all: bool, room: &CacheLimits, filters: Filters) -> Result<PruneBuildCache> {
    let size = |text: &Option<String>| text.as_deref().map(units::parse_bytes).transpose();
    Ok(PruneBuildCache {
        all,
        filters,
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
    fn the_report_lists_what_was_removed() {
        let images: [ImageDeleted; 2] =
            serde_json::from_str(r#"[{"Untagged": "a:1"}, {"Deleted": "sha256:1"}]"#).unwrap();
        assert_eq!(
            report("Deleted Images:", &images.map(image_line)),
            "Deleted Images:\nuntagged: a:1\ndeleted: sha256:1\n\n"
        );
        assert_eq!(report("Deleted Networks:", &[]), "");
    }

    #[test]
    fn the_build_cache_keeps_some_storage() {
        let filters = parse_filters(&["until=1h".into()]).unwrap();
        let room = CacheLimits { reserved_space: Some("1k".into()), ..CacheLimits::default() };
        let target = build_cache(true, &room, filters).unwrap().into_request().target();
        assert!(
            target.contains("all=1") && target.contains("keep-storage=1024") && target.contains("until"),
            "{target}"
        );
    }
}
