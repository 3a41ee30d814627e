//! `gantry system df`

use super::gc;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List};
use crate::units;
use clap::Args;
use gantry_api::system::DiskUsage;
use gantry_endpoints::docker::GetDiskUsage;
use gantry_endpoints::node::PreviewGc;
use jiff::Timestamp;

/// Arguments of `gantry system df`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Show detailed information on space usage
    #[arg(short, long)]
    verbose: bool,
}

/// Prints disk usage by object type.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let usage = context.client.call(GetDiskUsage::default()).await?;
    if !arguments.verbose || arguments.format.is_some() {
        summary(&usage).print_as(arguments.format.as_deref())?;
    } else {
        table::out("Images space usage:\n\n");
        images(&usage).print_as(None)?;
        table::out("\nContainers space usage:\n\n");
        containers(&usage).print_as(None)?;
        table::out("\nLocal Volumes space usage:\n\n");
        volumes(&usage).print_as(None)?;
        table::out("\nBuild cache usage:\n\n");
        build_cache(&usage, true).print_as(None)?;
    }
    if arguments.format.is_none() { print_gc_plan(context).await } else { Ok(()) }
}

/// Prints a garbage collection preview. Prints nothing if the daemon does not support previews, as is the
/// case for dockerd.
async fn print_gc_plan(context: &Context) -> Result<()> {
    let Ok(report) = context.client.call(PreviewGc { all: false }).await else { return Ok(()) };
    table::line(&format!("\n{}", gc::disk(&report)));
    let summary = gc::summary(&report);
    if !summary.is_empty() {
        table::line("");
        summary.print_as(None)?;
    }
    Ok(())
}

fn percent(part: i64, whole: i64) -> String {
    let text = units::size(part);
    if whole > 0 { format!("{text} ({}%)", part.saturating_mul(100) / whole) } else { text }
}

fn summary(usage: &DiskUsage) -> List {
    let mut list = List::new(
        &[
            ("TYPE", "Type"),
            ("TOTAL", "TotalCount"),
            ("ACTIVE", "Active"),
            ("SIZE", "Size"),
            ("RECLAIMABLE", "Reclaimable"),
        ],
        "Type",
    );
    let mut push = |kind: &str, total: usize, active: usize, size: i64, reclaimable: String| {
        list.push([
            ("Type", kind.to_owned()),
            ("TotalCount", total.to_string()),
            ("Active", active.to_string()),
            ("Size", units::size(size)),
            ("Reclaimable", reclaimable),
        ]);
    };
    let images = usage.images.as_deref().unwrap_or_default();
    let active = || images.iter().filter(|it| it.containers > 0);
    let used: i64 = active().map(|it| (it.size - it.shared_size.max(0)).max(0)).sum();
    push(
        "Images",
        images.len(),
        active().count(),
        usage.layers_size,
        percent((usage.layers_size - used).max(0), usage.layers_size),
    );
    let is_running = |state: &str| matches!(state, "running" | "paused" | "restarting");
    let containers =
        usage.containers.iter().flatten().map(|it| (is_running(&it.state), it.size_rw.unwrap_or(0)));
    let volumes = usage.volumes.iter().flatten().map(|it| it.usage_data.clone().unwrap_or_default());
    let volumes = volumes.map(|it| (it.ref_count > 0, it.size.max(0)));
    for (kind, all) in
        [("Containers", Vec::from_iter(containers)), ("Local Volumes", Vec::from_iter(volumes))]
    {
        let (size, idle) =
            (all.iter().map(|it| it.1).sum(), || all.iter().filter(|(is_active, _)| !is_active));
        push(kind, all.len(), all.len() - idle().count(), size, percent(idle().map(|it| it.1).sum(), size));
    }
    let cache = usage.build_cache.as_deref().unwrap_or_default();
    // Shared records are already counted as images.
    let size = cache.iter().filter(|it| !it.shared).map(|it| it.size).sum();
    let idle = reclaimable(cache);
    push("Build Cache", cache.len(), cache.iter().filter(|it| it.in_use).count(), size, units::size(idle));
    list
}

/// Returns the bytes that a prune of the build cache frees. Data that is shared with images stays.
pub fn reclaimable(cache: &[gantry_api::system::BuildCacheRecord]) -> i64 {
    cache.iter().filter(|it| !it.in_use && !it.shared).map(|it| it.size).sum()
}

/// Formats the age of an image or container.
fn created(second: i64) -> String {
    units::ago(Timestamp::now(), Timestamp::from_second(second).ok())
}

fn images(usage: &DiskUsage) -> List {
    let mut list = List::new(
        &[
            ("REPOSITORY", "Repository"),
            ("TAG", "Tag"),
            ("IMAGE ID", "ID"),
            ("CREATED", "Created"),
            ("SIZE", "Size"),
            ("SHARED SIZE", "Shared"),
            ("UNIQUE SIZE", "Unique"),
            ("CONTAINERS", "Containers"),
        ],
        "ID",
    );
    for image in usage.images.iter().flatten() {
        let name = image.repo_tags.first().map_or("<none>:<none>", String::as_str);
        let (repository, tag) = name.rsplit_once(':').unwrap_or((name, "<none>"));
        let shared = image.shared_size.max(0);
        list.push([
            ("Repository", repository.to_owned()),
            ("Tag", tag.to_owned()),
            ("ID", units::short_id(&image.id)),
            ("Created", created(image.created)),
            ("Size", units::size(image.size)),
            ("Shared", units::size(shared)),
            ("Unique", units::size((image.size - shared).max(0))),
            ("Containers", image.containers.max(0).to_string()),
        ]);
    }
    list
}

fn containers(usage: &DiskUsage) -> List {
    let columns = [
        ("CONTAINER ID", "ID"),
        ("IMAGE", "Image"),
        ("COMMAND", "Command"),
        ("LOCAL VOLUMES", "Volumes"),
        ("SIZE", "Size"),
        ("CREATED", "Created"),
        ("STATUS", "Status"),
        ("NAMES", "Names"),
    ];
    let mut list = List::new(&columns, "ID");
    for container in usage.containers.iter().flatten() {
        let names: Vec<&str> = container.names.iter().map(|n| n.trim_start_matches('/')).collect();
        let volumes = container.mounts.iter().filter(|mount| mount.driver == "local").count();
        list.push([
            ("ID", units::short_id(&container.id)),
            ("Image", container.image.clone()),
            ("Volumes", volumes.to_string()),
            ("Command", format!("\"{}\"", units::ellipsis(&container.command, 20))),
            ("Created", created(container.created)),
            ("Size", units::size(container.size_rw.unwrap_or(0))),
            ("Status", container.status.clone()),
            ("Names", names.join(",")),
        ]);
    }
    list
}

fn volumes(usage: &DiskUsage) -> List {
    let mut list = List::new(&[("VOLUME NAME", "Name"), ("LINKS", "Links"), ("SIZE", "Size")], "Name");
    for volume in usage.volumes.iter().flatten() {
        let used = volume.usage_data.clone().unwrap_or_default();
        list.push([
            ("Name", volume.name.clone()),
            ("Links", used.ref_count.max(0).to_string()),
            ("Size", units::size(used.size.max(0))),
        ]);
    }
    list
}

/// Builds the table of build cache records.
pub fn build_cache(usage: &DiskUsage, is_truncated: bool) -> List {
    let columns = [
        ("CACHE ID", "ID"),
        ("CACHE TYPE", "CacheType"),
        ("SIZE", "Size"),
        ("CREATED", "CreatedSince"),
        ("LAST USED", "LastUsedSince"),
        ("USAGE", "UsageCount"),
        ("SHARED", "Shared"),
        ("DESCRIPTION", "Description"),
    ];
    let mut list = List::new(&columns, "ID");
    for part in usage.build_cache.iter().flatten() {
        let since = |time: &str| units::ago(Timestamp::now(), units::moment(time));
        list.push([
            ("ID", if is_truncated { units::short_id(&part.id) } else { part.id.clone() }),
            ("CacheType", part.r#type.clone()),
            ("Size", units::size(part.size)),
            ("CreatedSince", since(&part.created_at)),
            ("LastUsedSince", since(&part.last_used_at)),
            ("UsageCount", part.usage_count.to_string()),
            ("Shared", part.shared.to_string()),
            ("Description", units::ellipsis(&part.description, 50)),
        ]);
    }
    list
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::ListOptions;
    use serde_json::json;

    #[test]
    fn the_summary_counts_what_is_in_use() {
        let usage = json!({"LayersSize": 1000, "Images": [{"Containers": 1, "Size": 400}, {"Containers": 0, "Size": 600}],
            "Containers": [{"State": "running", "SizeRw": 10}, {"State": "exited", "SizeRw": 30}], "Volumes": null,
            "BuildCache": [{"Size": 5}, {"Size": 2, "InUse": true}, {"Size": 400, "Shared": true}]});
        let text = summary(&serde_json::from_value(usage).unwrap()).render(&ListOptions::default()).unwrap();
        assert!(text.contains("Images          2         1         1kB       600B (60%)"), "{text}");
        assert!(text.contains("30B (75%)"), "{text}");
        assert!(text.contains("Build Cache     3         1         7B        5B"), "{text}");
    }
}
