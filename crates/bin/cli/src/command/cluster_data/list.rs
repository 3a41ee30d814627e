//! `gantry secret ls` and `gantry config ls`

use crate::command::cluster_data::Data;
use crate::command::settings::FilteredListing;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use crate::units;
use jiff::Timestamp;

/// Lists secrets or configs.
pub async fn run(arguments: FilteredListing, data: Data, context: &Context) -> Result<()> {
    let mut all = data.list(&arguments.filter, context).await?;
    let mut columns = vec![("ID", "ID"), ("NAME", "Name")];
    if data == Data::Secret {
        columns.push(("DRIVER", "Driver"));
    }
    columns.extend([("CREATED", "CreatedAt"), ("UPDATED", "UpdatedAt")]);
    let mut list = List::new(&columns, "ID").with_fields(&[("LABELS", "Labels")]);
    let now = Timestamp::now();
    all.sort_by(|a, b| units::natural(&a.spec.name, &b.spec.name));
    for item in all {
        list.push([
            ("ID", item.id),
            ("Name", item.spec.name),
            ("Driver", item.spec.driver.map(|it| it.name).unwrap_or_default()),
            ("CreatedAt", units::ago(now, units::moment(&item.created_at))),
            ("UpdatedAt", units::ago(now, units::moment(&item.updated_at))),
            ("Labels", table::labels(&item.spec.labels)),
        ]);
    }
    list.print(&ListOptions { format: arguments.format, quiet: arguments.quiet })
}
