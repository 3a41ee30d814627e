//! `gantry history`

use crate::context::Context;
use crate::error::Result;
use crate::table::{List, ListOptions};
use crate::units;
use clap::Args;
use gantry_endpoints::docker::ImageHistory;
use jiff::Timestamp;

/// Arguments of `gantry history`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    listing: ListOptions,
    /// Print sizes and dates in human readable format
    #[arg(short = 'H', long, action = clap::ArgAction::Set, default_value = "true", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    human: bool,
    /// Don't truncate output
    #[arg(long)]
    no_trunc: bool,

    /// Image reference
    image: String,
}

/// Prints an image's layers and the commands that created them.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let layers = context.client.call(ImageHistory { name: arguments.image }).await?;
    let now = Timestamp::now();
    let created_column =
        if arguments.human { ("CREATED", "CreatedSince") } else { ("CREATED AT", "CreatedAt") };
    let columns = [
        ("IMAGE", "ID"),
        created_column,
        ("CREATED BY", "CreatedBy"),
        ("SIZE", "Size"),
        ("COMMENT", "Comment"),
    ];
    let mut list =
        List::new(&columns, "ID").with_fields(&[("CREATED AT", "CreatedAt"), ("CREATED", "CreatedSince")]);
    for layer in layers {
        let created = Timestamp::from_second(layer.created).ok();
        let by = layer.created_by.replace('\t', " ");
        list.push([
            ("ID", if arguments.no_trunc { layer.id } else { units::short_id(&layer.id) }),
            ("CreatedSince", units::ago(now, created)),
            ("CreatedAt", created.map(|t| t.to_string()).unwrap_or_default()),
            ("CreatedBy", if arguments.no_trunc { by } else { units::ellipsis(&by, 45) }),
            ("Size", if arguments.human { units::size(layer.size) } else { layer.size.to_string() }),
            ("Comment", layer.comment),
            ("Tags", layer.tags.unwrap_or_default().join(",")),
        ]);
    }
    list.print(&arguments.listing)
}
