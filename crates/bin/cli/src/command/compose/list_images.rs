//! `gantry compose images`: lists the images of an application's containers across all nodes.

use super::{Files, containers};
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::Args;
use gantry_api::container::ContainerSummary;
use gantry_api::image::{ImageInspect, RunConfig};
use gantry_compose::application::LABEL_SERVICE;
use gantry_endpoints::docker::InspectImage;
use gantry_model::reference::Reference;
use jiff::Timestamp;
use serde_json::json;
use std::collections::BTreeSet;

/// Arguments of `gantry compose images`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    listing: ListOptions,
    /// Services to list images for [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Lists the images.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let name = files.name(context).await?;
    let mut images = Vec::new();
    for (container, node) in containers::current(&containers::filters(&name), context).await? {
        let service = container.labels.get(LABEL_SERVICE);
        if arguments.services.is_empty() || service.is_some_and(|it| arguments.services.contains(it)) {
            let request = InspectImage { name: container.image_id.clone(), indexes: false };
            let image = match node.client.call(request).await {
                Err(error) if error.is_missing_image() => ImageInspect::default(),
                found => found?,
            };
            images.push(summary(container, image));
        }
    }
    if arguments.listing.quiet {
        let ids: BTreeSet<&str> = images.iter().map(|it| it.id.trim_start_matches("sha256:")).collect();
        ids.into_iter().for_each(table::line);
    } else if arguments.listing.format.as_deref() == Some("json") {
        table::line(&json!(images).to_string());
    } else {
        list(&images).print_as(arguments.listing.format.as_deref())?;
    }
    Ok(())
}

/// Describes a container's image with the fields of Docker Compose's JSON output.
fn summary(container: ContainerSummary, image: ImageInspect<RunConfig>) -> Summary {
    // The daemon lists the image's ID instead of its name once the name refers to another image.
    let reference = Reference::parse(&container.image).ok().filter(|_| container.image != container.image_id);
    let reference = reference.map(Reference::with_default_tag);
    Summary {
        container_name: container
            .names
            .first()
            .map(|name| name.trim_start_matches('/').to_owned())
            .unwrap_or_default(),
        id: container.image_id,
        repository: reference.as_ref().map(Reference::familiar_name).unwrap_or_default(),
        tag: reference.as_ref().and_then(Reference::tag).unwrap_or_default().to_owned(),
        platform: [image.os, image.architecture, image.variant].join("/").trim_end_matches('/').to_owned(),
        size: image.size,
        created: image.created,
        last_tag_time: Some(image.metadata.last_tag_time).filter(|it| !it.is_empty()),
    }
}

#[derive(serde::Serialize)]
#[serde(rename_all = "PascalCase")]
struct Summary {
    #[serde(rename = "ID")]
    id: String,
    container_name: String,
    repository: String,
    tag: String,
    platform: String,
    size: i64,
    created: Option<String>,
    last_tag_time: Option<String>,
}

fn list(images: &[Summary]) -> List {
    let columns = [
        ("CONTAINER", "ContainerName"),
        ("REPOSITORY", "Repository"),
        ("TAG", "Tag"),
        ("PLATFORM", "Platform"),
        ("IMAGE ID", "ID"),
        ("SIZE", "Size"),
        ("CREATED", "Created"),
    ];
    let mut list = List::new(&columns, "ID");
    for image in images {
        let shown = |text: &str| if text.is_empty() { "<none>" } else { text }.to_owned();
        list.push([
            ("ContainerName", shown(&image.container_name)),
            ("Repository", shown(&image.repository)),
            ("Tag", shown(&image.tag)),
            ("Platform", shown(&image.platform)),
            ("ID", units::short_id(&image.id)),
            ("Size", units::size(image.size)),
            ("Created", units::ago(Timestamp::now(), image.created.as_deref().and_then(units::moment))),
        ]);
    }
    list
}
