//! `gantry images`

use crate::client::parse_filters;
use crate::command::settings::TruncatedListing;
use crate::context::Context;
use crate::error::Result;
use crate::table::{List, ListOptions};
use crate::units;
use clap::Args;
use gantry_api::image::{ImageManifest, ImageSummary, ManifestSize};
use gantry_endpoints::docker::ListImages;
use jiff::Timestamp;

/// Arguments of `gantry images`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Show all images (default hides intermediate images)
    #[arg(short, long)]
    all: bool,
    /// Show digests
    #[arg(long)]
    digests: bool,
    #[command(flatten)]
    listing: TruncatedListing,
    /// List multi-platform images as a tree
    #[arg(long, conflicts_with_all = ["digests", "format", "quiet"])]
    tree: bool,
    /// Repository, with or without a tag
    #[arg(value_name = "REPOSITORY[:TAG]")]
    repository: Option<String>,
}

/// Lists images.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let mut filters = arguments.listing.common.filter.clone();
    filters.extend(arguments.repository.iter().map(|name| format!("reference={name}")));
    let request =
        ListImages { all: arguments.all, manifests: arguments.tree, filters: parse_filters(&filters)? };
    let images = context.client.call(request).await?;
    if arguments.tree {
        return tree(&images, arguments.listing.no_trunc).print_as(None);
    }
    let format = context.format(arguments.listing.common.format.as_deref(), "imagesFormat")?;
    list(&images, &arguments, Timestamp::now())
        .print(&ListOptions { format, quiet: arguments.listing.common.quiet })
}

fn list(images: &[ImageSummary], arguments: &Arguments, now: Timestamp) -> List {
    let mut columns = vec![("REPOSITORY", "Repository"), ("TAG", "Tag")];
    if arguments.digests {
        columns.push(("DIGEST", "Digest"));
    }
    columns.extend([("IMAGE ID", "ID"), ("CREATED", "CreatedSince"), ("SIZE", "Size")]);
    let mut list = List::new(&columns, "ID").with_fields(&[
        ("DIGEST", "Digest"),
        ("CREATED AT", "CreatedAt"),
        ("CONTAINERS", "Containers"),
        ("SHARED SIZE", "SharedSize"),
        ("UNIQUE SIZE", "UniqueSize"),
        ("VIRTUAL SIZE", "VirtualSize"),
    ]);
    for image in images {
        for (repository, tag, digest) in names(image, arguments.digests) {
            let id = &image.id;
            let created = Timestamp::from_second(image.created).ok().filter(|t| t.as_second() > 0);
            let counted = |number: i64, text: fn(i64) -> String| {
                if number < 0 { "N/A".to_owned() } else { text(number) }
            };
            list.push([
                ("Repository", repository),
                ("Tag", tag),
                ("Digest", digest),
                ("ID", if arguments.listing.no_trunc { id.clone() } else { units::short_id(id) }),
                ("CreatedSince", units::ago(now, created)),
                ("CreatedAt", created.map(units::stamp).unwrap_or_else(|| "N/A".to_owned())),
                ("Size", units::size(image.size)),
                ("VirtualSize", units::size(image.size)),
                ("Containers", counted(image.containers, |count| count.to_string())),
                ("SharedSize", counted(image.shared_size, units::size)),
                ("UniqueSize", "N/A".to_owned()),
            ]);
        }
    }
    list
}

/// Builds the table for `--tree`. Each image name gets a row. Below that row, each of the image's platforms
/// gets its own row.
fn tree(images: &[ImageSummary], whole_ids: bool) -> List {
    let mut list = List::new(
        &[
            ("IMAGE", "Image"),
            ("ID", "ID"),
            ("DISK USAGE", "DiskUsage"),
            ("CONTENT SIZE", "ContentSize"),
            ("IN USE", "InUse"),
        ],
        "ID",
    );
    let mut push = |name: String, id: &str, size: &ManifestSize, in_use: bool| {
        list.push([
            ("Image", name),
            ("ID", if whole_ids { id.to_owned() } else { units::short_id(id) }),
            ("DiskUsage", units::size(size.total)),
            ("ContentSize", units::size(size.content)),
            ("InUse", if in_use { "yes" } else { "" }.to_owned()),
        ]);
    };
    for image in images {
        let manifests = image.manifests.as_deref().unwrap_or_default();
        let is_used = |manifest: &ImageManifest| !manifest.image_data.containers.is_empty();
        let sum =
            |part: fn(&ManifestSize) -> i64| manifests.iter().map(|manifest| part(&manifest.size)).sum();
        let all = ManifestSize { total: sum(|size| size.total), content: sum(|size| size.content) };
        let untagged = [NONE.to_owned()];
        let names = if image.repo_tags.is_empty() { &untagged[..] } else { &image.repo_tags };
        for name in names {
            push(name.clone(), &image.id, &all, manifests.iter().any(is_used));
            for (number, manifest) in manifests.iter().enumerate() {
                let branch = if number + 1 < manifests.len() { "├─" } else { "└─" };
                let platform = format!("{branch} {}", manifest.image_data.platform);
                push(platform, &manifest.id, &manifest.size, is_used(manifest));
            }
        }
    }
    list
}

const NONE: &str = "<none>";

/// Returns the repository, tag and digest for each of an image's names.
fn names(image: &ImageSummary, digests: bool) -> Vec<(String, String, String)> {
    let named = |name: &&String| !name.starts_with(NONE);
    let digest_of: Vec<(&str, &str)> =
        image.repo_digests.iter().filter(named).filter_map(|name| name.split_once('@')).collect();
    let mut rows = Vec::new();
    let mut told = Vec::new();
    for name in image.repo_tags.iter().filter(named) {
        let (repository, tag) = name.rsplit_once(':').unwrap_or((name, NONE));
        let digest = digest_of.iter().find(|(of, _)| *of == repository).map_or(NONE, |(_, digest)| digest);
        told.push(repository);
        rows.push((repository.to_owned(), tag.to_owned(), digest.to_owned()));
    }
    for (repository, digest) in digest_of.iter().filter(|(of, _)| !told.contains(of)) {
        if digests || rows.is_empty() {
            rows.push(((*repository).to_owned(), NONE.to_owned(), (*digest).to_owned()));
        }
    }
    if rows.is_empty() {
        rows.push((NONE.to_owned(), NONE.to_owned(), NONE.to_owned()));
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_has_a_row_for_each_name() {
        let image = ImageSummary {
            repo_tags: vec!["h:5000/a:1".into(), "h:5000/a:2".into()],
            repo_digests: vec!["h:5000/a@sha256:d".into()],
            ..ImageSummary::default()
        };
        let rows = names(&image, true);
        assert_eq!(rows.len(), 2);
        assert_eq!(rows[0], ("h:5000/a".to_owned(), "1".to_owned(), "sha256:d".to_owned()));
        assert_eq!(names(&ImageSummary::default(), false)[0].0, NONE);
    }
}
