//! `gantry compose images`: lists the images of an application's containers across all nodes.

use super::{Files, containers};
use crate::client::image_path;
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::Args;
use gantry_api::container::ContainerSummary;
use gantry_compose::application::LABEL_SERVICE;
use gantry_model::reference::Reference;
use jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Arguments of `gantry compose images`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Only display IDs
    #[arg(short, long)]
    quiet: bool,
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
            let image: Value =
                match node.client.get(format!("/images/{}/json", image_path(&container.image_id))).await {
                    Err(error) if error.is_missing_image() => Value::Null,
                    found => found?,
                };
            images.push(summary(&container, &image));
        }
    }
    if arguments.quiet {
        let ids: BTreeSet<&str> =
            images.iter().map(|it| it.text("ID").trim_start_matches("sha256:")).collect();
        ids.into_iter().for_each(table::line);
    } else if arguments.format.as_deref() == Some("json") {
        table::line(&Value::Array(images).to_string());
    } else {
        list(&images).print(&ListOptions { format: arguments.format.as_deref(), quiet: false })?;
    }
    Ok(())
}

/// Describes a container's image with the fields of Docker Compose's JSON output.
fn summary(container: &ContainerSummary, image: &Value) -> Value {
    // The daemon lists the image's ID instead of its name once the name refers to another image.
    let reference = Reference::parse(&container.image).ok().filter(|_| container.image != container.image_id);
    let reference = reference.map(Reference::with_default_tag);
    let platform = ["Os", "Architecture", "Variant"].map(|key| image.text(key)).join("/");
    json!({
        "ID": container.image_id,
        "ContainerName": container.names.first().map(|name| name.trim_start_matches('/')),
        "Repository": reference.as_ref().map(Reference::familiar_name).unwrap_or_default(),
        "Tag": reference.as_ref().and_then(Reference::tag).unwrap_or_default(),
        "Platform": platform.trim_end_matches('/'),
        "Size": image.int("Size"),
        "Created": image.at("Created"),
        "LastTagTime": image.at("Metadata.LastTagTime"),
    })
}

fn list(images: &[Value]) -> List {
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
        let cell = |field: &str| match (field, image.text(field)) {
            ("ID", id) => units::short_id(id),
            ("Size", _) => units::size(image.int(field)),
            ("Created", time) => units::ago(Timestamp::now(), time.parse().ok()),
            (_, "") => "<none>".to_owned(),
            (_, text) => text.to_owned(),
        };
        list.push(columns.map(|(_, field)| (field, cell(field))));
    }
    list
}
