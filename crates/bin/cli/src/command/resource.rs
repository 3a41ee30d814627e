//! `gantry resource …`: lists, inspects and removes resources of any kind.

use crate::client::from_value;
use crate::client::update::merge;
use crate::command::each::call_each;
use crate::command::inspect;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{List, ListOptions};
use crate::units;
use clap::Subcommand;
use gantry_endpoints::resources::{InspectResource, ListKinds, PutResource, RemoveResource};
use gantry_resources::{KindInfo, RawResource};

use serde::de::DeserializeOwned;

/// A write of the status also counts as a conflict.
const MAX_UPDATE_ATTEMPTS: u32 = 30;

/// Subcommands of `gantry resource`.
#[derive(Debug, Subcommand)]
pub enum Resource {
    /// Display detailed information on one or more resources
    Inspect {
        /// Resource kind (e.g. quota)
        kind: String,
        #[command(flatten)]
        objects: inspect::Inspect,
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
pub async fn get<R: gantry_resources::Resource + DeserializeOwned>(
    name: &str,
    context: &Context,
) -> Result<Option<(R, R::Status)>> {
    match context.client.resource(name).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => found.map(|it| Some((it.spec, it.status))),
    }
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
pub async fn update<R: gantry_resources::Resource + serde::Serialize + DeserializeOwned>(
    name: &str,
    change: impl Fn(R) -> Result<R>,
    context: &Context,
) -> Result<()> {
    let mut attempts = 1..MAX_UPDATE_ATTEMPTS;
    loop {
        let stored = read::<R>(name, context).await?;
        let spec =
            merge(&stored.spec, &change(from_value(&stored.spec, &format!("read {} {name}", R::NOUN))?)?)?;
        let mut body = RawResource::new(R::KIND, name, &spec);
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
            Self::Inspect { kind, objects } => {
                objects.run(|name| InspectResource { kind: kind.clone(), name }, context).await
            }
            Self::Ls { filter, listing, kind } => {
                let rows = match kind {
                    Some(kind) => resource_rows(&context.client.resources(&kind, &filter).await?),
                    None => kind_rows(context.client.call(ListKinds {}).await?),
                };
                rows.print(&listing)
            }
            Self::Rm { kind, names } => {
                call_each(&names, |name| RemoveResource { kind: kind.clone(), name }, context).await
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
    for metadata in resources.iter().map(|resource| &resource.metadata) {
        rows.push([
            ("Name", metadata.name.clone()),
            ("Owner", metadata.owner.as_ref().map(ToString::to_string).unwrap_or_default()),
            ("CreatedAt", units::since(metadata.created_at)),
            ("UpdatedAt", units::since(metadata.updated_at)),
        ]);
    }
    rows
}
