//! Access control (RBAC) commands and their shared helpers. See docs/guides/access-control.md.

pub mod audit;
pub mod browser;
pub mod can_i;
pub mod group;
pub mod invitation;
pub mod login;
pub mod provider;
pub mod role;
pub mod socket;
pub mod team;
pub mod token;
pub mod totp;
pub mod user;
pub mod whoami;

use crate::client::TypedEndpoint;
use crate::command::inspect::Inspect;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::{table, units};
use clap::Args;
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::content::Buffered;
use gantry_rbac::Grant;
use gantry_rbac::api::RecordView;
use jiff::Timestamp;
use std::fmt::Display;

/// Help footer for commands that accept grants.
const GRANTS_HELP: &str = "A GRANT is a comma-separated list of a role or verbs, and optional selectors:
  ROLE               viewer, operator, deployer, administrator, or a custom role
  VERB               read, logs, operate, exec, use, create, update, delete, all
  team=TEAM          only objects of this team, which new objects join (default: all teams)
  kind=KIND          container, service, volume, host-mount, … (default: all workload kinds)
  label=KEY=VALUE    only objects with this label, which is added to new objects
  name=NAME          only objects with this name; NAME* matches a prefix

Examples: viewer   deployer,team=shop   use,kind=host-mount,name=/srv/shop";

/// The arguments of `rm`.
#[derive(Debug, Args)]
pub struct Names {
    /// Names of the objects to remove
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

/// Flags that add and revoke grants.
#[derive(Debug, Args)]
pub struct GrantChanges {
    /// Add a grant
    #[arg(long, value_name = "GRANT")]
    grant_add: Vec<Grant>,
    /// Revoke a grant
    #[arg(long, value_name = "GRANT")]
    grant_rm: Vec<Grant>,
}

impl GrantChanges {
    fn apply(&self, grants: &mut Vec<Grant>) -> Result<()> {
        *grants = changed("grant", grants.drain(..), &self.grant_add, &self.grant_rm)?;
        Ok(())
    }
}

/// Applies additions and removals to a list. Fails if an item in `remove` is not in the list. Without this
/// check, a user who mistyped a permission would wrongly believe that it had been removed.
fn changed<T: PartialEq + Clone + Display, C: FromIterator<T>>(
    noun: &str,
    old: impl IntoIterator<Item = T>,
    add: &[T],
    remove: &[T],
) -> Result<C> {
    let mut all: Vec<T> = old.into_iter().collect();
    if let Some(missing) = remove.iter().find(|one| !all.contains(one)) {
        let there = if all.is_empty() { "none".to_owned() } else { joined(&all) };
        return Err(Error::invalid(format!(
            "cannot remove {noun} {missing} because that {noun} is not assigned (currently assigned: {there})"
        )));
    }
    all.retain(|one| !remove.contains(one));
    for one in add {
        if !all.contains(one) {
            all.push(one.clone());
        }
    }
    Ok(all.into_iter().collect())
}

/// Joins items with spaces, because grants contain commas.
fn joined(all: impl IntoIterator<Item: Display>) -> String {
    all.into_iter().map(|one| one.to_string()).collect::<Vec<_>>().join(" ")
}

fn created<S>(shown: &RecordView<S>) -> String {
    shown.created_at.map_or_else(|| "built in".to_owned(), |time| units::ago(Timestamp::now(), Some(time)))
}

/// Creates an access control object, such as a user or role. If the node is not in a cluster, first
/// initializes a single-node cluster.
async fn create(name: &str, request: impl TypedEndpoint, context: &Context) -> Result<()> {
    ensure_cluster(context).await?;
    context.client.call(request).await?;
    table::line(name);
    Ok(())
}

/// Reads an access control object, applies `change` and writes it back. Fails if the object was modified
/// concurrently.
///
/// `read` builds the read request. `write` builds the update request from the object's name, version and new
/// contents.
async fn update<S, R, W>(
    name: &str,
    read: fn(String) -> R,
    write: fn(String, Option<u64>, S) -> W,
    context: &Context,
    change: impl FnOnce(&mut S) -> Result<()>,
) -> Result<()>
where
    R: TypedEndpoint<Response: Buffered<Value = RecordView<S>>>,
    W: TypedEndpoint + Clone,
    S: serde::Serialize,
{
    let write = |RecordView { mut record, version, .. }| {
        change(&mut record).map(|()| write(name.to_owned(), Some(version), record))
    };
    context.client.update_record(read(name.to_owned()), write).await?;
    table::line(name);
    Ok(())
}
