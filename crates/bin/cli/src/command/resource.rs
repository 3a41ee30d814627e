//! `gantry resource …`: lists, inspects and removes resources of any kind.

use crate::client::Watch;
use crate::command::inspect;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::Subcommand;
use gantry_endpoints::resources::{InspectResource, ListKinds, PutResource, RemoveResource};
use gantry_resources::{KindInfo, RawResource};
use jiff::Timestamp;

/// A write of the status also counts as a conflict.
const MAX_UPDATE_ATTEMPTS: u32 = 30;

/// Subcommands of `gantry resource`.
#[derive(Debug, Subcommand)]
pub enum Resource {
    /// Display detailed information on one or more resources
    Inspect {
        /// Format output: 'json' or a Go template
        #[arg(short, long)]
        format: Option<String>,
        /// Resource kind (e.g. quota)
        kind: String,
        /// Resource names
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
    /// List resources of a kind, or list the available kinds
    #[command(visible_alias = "list")]
    Ls {
        /// Filter output: label=KEY[=VALUE] or name=NAME
        #[arg(short, long, requires = "kind")]
        filter: Vec<String>,
        #[command(flatten)]
        listing: ListOptions,
        /// Resource kind (e.g. quota)
        kind: Option<String>,
    },
    /// Remove one or more resources
    #[command(visible_alias = "remove")]
    Rm {
        /// Resource kind (e.g. quota)
        kind: String,
        /// Resource names
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
}

/// Returns a resource as it is stored.
pub async fn read<R: gantry_resources::Resource>(name: &str, context: &Context) -> Result<RawResource> {
    context.client.call(InspectResource { kind: R::KIND.into(), name: name.into() }).await
}

/// Returns the request that stores a resource under its own kind and name.
pub fn put_request(body: RawResource, dry_run: bool) -> PutResource {
    PutResource { kind: body.kind.clone(), name: body.metadata.name.clone(), dry_run, body }
}

/// Returns the spec and status of a resource, or `None` if it does not exist.
pub async fn get<R: gantry_resources::Resource>(
    name: &str,
    context: &Context,
) -> Result<Option<(R, R::Status)>> {
    let raw = match read::<R>(name, context).await {
        Err(error) if error.is_not_found() => return Ok(None),
        found => found?,
    };
    let status =
        gantry_resources::from_value::<Option<R::Status>>(&raw.status).map(Option::unwrap_or_default);
    let parsed = R::parse(&raw.metadata, &raw.spec).and_then(|spec| Ok(Some((spec, status?))));
    parsed.map_err(|error| Error::Stream(format!("cannot read {} {name}: {error}", R::NOUN)))
}

/// Watches a resource.
pub fn watch<'c, R: gantry_resources::Resource>(name: &str, context: &'c Context) -> Watch<'c, RawResource> {
    context.client.watch(InspectResource { kind: R::KIND.into(), name: name.into() })
}

/// Creates or updates a resource.
pub async fn put<R: gantry_resources::Resource + serde::Serialize>(
    name: &str,
    spec: &R,
    context: &Context,
) -> Result<()> {
    context.client.call(put_request(RawResource::new(R::KIND, name, spec), false)).await
}

/// Changes the spec of a resource. After a concurrent write, `change` runs again on the result.
pub async fn update<R: gantry_resources::Resource + serde::Serialize>(
    name: &str,
    change: impl Fn(R) -> Result<R>,
    context: &Context,
) -> Result<()> {
    let mut attempts = 1..MAX_UPDATE_ATTEMPTS;
    loop {
        let stored = read::<R>(name, context).await?;
        let spec = R::parse(&stored.metadata, &stored.spec)
            .map_err(|error| Error::Stream(format!("cannot read {} {name}: {error}", R::NOUN)))?;
        let mut body = RawResource::new(R::KIND, name, &change(spec)?);
        (body.metadata.labels, body.metadata.version) = (stored.metadata.labels, stored.metadata.version);
        match context.client.call(put_request(body, false)).await {
            Err(Error::Daemon { status: 409, .. }) if attempts.next().is_some() => {}
            written => return written,
        }
    }
}

/// Removes a resource.
pub async fn remove<R: gantry_resources::Resource>(name: &str, context: &Context) -> Result<()> {
    context.client.call(RemoveResource { kind: R::KIND.into(), name: name.into() }).await
}

impl Resource {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Inspect { format, kind, names } => {
                let mut found = Vec::new();
                for name in names {
                    found.push(serde_json::json!(
                        context.client.call(InspectResource { kind: kind.clone(), name }).await?
                    ));
                }
                inspect::print(&found, &[], format.as_deref())
            }
            Self::Ls { filter, listing, kind } => {
                let rows = match kind {
                    Some(kind) => resource_rows(&context.client.resources(&kind, &filter).await?),
                    None => kind_rows(context.client.call(ListKinds {}).await?),
                };
                rows.print(&listing)
            }
            Self::Rm { kind, names } => {
                for name in &names {
                    context.client.call(RemoveResource { kind: kind.clone(), name: name.clone() }).await?;
                    table::line(name);
                }
                Ok(())
            }
        }
    }
}

fn kind_rows(kinds: Vec<KindInfo>) -> List {
    let mut rows = List::new(&[("KIND", "Kind"), ("DESCRIPTION", "Description")], "Kind");
    kinds.into_iter().for_each(|info| rows.push([("Kind", info.kind), ("Description", info.description)]));
    rows
}

fn resource_rows(resources: &[RawResource]) -> List {
    let columns = [("NAME", "Name"), ("OWNER", "Owner"), ("CREATED", "CreatedAt"), ("UPDATED", "UpdatedAt")];
    let mut rows = List::new(&columns, "Name");
    let ago = |time: Option<gantry_model::time::Time>| {
        units::ago(Timestamp::now(), time.map(|time| time.timestamp()))
    };
    for metadata in resources.iter().map(|resource| &resource.metadata) {
        rows.push([
            ("Name", metadata.name.clone()),
            ("Owner", metadata.owner.as_ref().map(ToString::to_string).unwrap_or_default()),
            ("CreatedAt", ago(metadata.created_at)),
            ("UpdatedAt", ago(metadata.updated_at)),
        ]);
    }
    rows
}
