//! `gantry secret ls` and `gantry config ls`

use crate::client::{Call, Query};
use crate::command::cluster_data::Data;
use crate::command::settings::FilteredListing;
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table::{List, ListOptions};
use crate::units;
use jiff::Timestamp;
use serde_json::Value;

/// Lists secrets or configs.
pub async fn run(arguments: FilteredListing, data: Data, context: &Context) -> Result<()> {
    let query = Query::new().filters(&arguments.filter)?;
    let all: Value = context.client.json(Call::get(data.path()).query(query)).await?;
    let mut columns = vec![("ID", "ID"), ("NAME", "Name")];
    if data == Data::Secret {
        columns.push(("DRIVER", "Driver"));
    }
    columns.extend([("CREATED", "CreatedAt"), ("UPDATED", "UpdatedAt")]);
    let mut list = List::new(&columns, "ID").with_fields(&[("LABELS", "Labels")]);
    let now = Timestamp::now();
    let mut sorted = Vec::from_iter(all.list(""));
    sorted.sort_by(|a, b| units::natural(a.text("Spec.Name"), b.text("Spec.Name")));
    for item in sorted {
        list.push([
            ("ID", item.text("ID").to_owned()),
            ("Name", item.text("Spec.Name").to_owned()),
            ("Driver", item.text("Spec.Driver.Name").to_owned()),
            ("CreatedAt", units::ago(now, units::moment(item.text("CreatedAt")))),
            ("UpdatedAt", units::ago(now, units::moment(item.text("UpdatedAt")))),
            ("Labels", item.labels("Spec.Labels")),
        ]);
    }
    list.print(&ListOptions { format: arguments.format.as_deref(), quiet: arguments.quiet })
}
