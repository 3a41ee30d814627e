//! `gantry node pool …`

use crate::client::Stored;

use crate::command::resource;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::{Args, Subcommand};
use gantry_endpoints::resources::InspectResource;
use gantry_model::duration;
use gantry_resources::Resource;
use gantry_resources::node_pool::{MachinePhase, NodePool, ScheduledMinimum};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long `create` waits for the provider's first answer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(90);

/// Subcommands of `gantry node pool`.
#[derive(Debug, Subcommand)]
pub enum Pool {
    /// Create a node pool
    Create {
        /// The provider that creates the machines (e.g. ec2, playground)
        #[arg(long)]
        provider: String,
        #[command(flatten)]
        settings: Settings,
    },
    /// List node pools
    #[command(visible_alias = "list")]
    Ls(ListOptions),
    /// List the machines of node pools
    Ps {
        #[command(flatten)]
        listing: ListOptions,
        /// Pool name (default: all pools)
        pool: Option<String>,
    },
    /// Drain and delete the machines of node pools, and remove the pools
    #[command(visible_alias = "remove")]
    Rm {
        /// Pool names
        #[arg(value_name = "POOL", required = true)]
        names: Vec<String>,
    },
    /// Update a node pool
    Update(Settings),
}

/// The flags that `create` and `update` share.
#[derive(Debug, Args)]
pub struct Settings {
    /// Pool name
    name: String,
    /// Delete a node that has had only global tasks for this long (default 10m)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    idle_timeout: Option<Duration>,
    /// Give up a machine that has not joined after this long (default 10m)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    join_timeout: Option<Duration>,
    /// Set a label of the pool's nodes (an empty value removes it for new nodes)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    label: Vec<(String, String)>,
    /// Maximum number of machines
    #[arg(long)]
    max: Option<usize>,
    /// Minimum number of machines (default 0)
    #[arg(long)]
    min: Option<usize>,
    /// Set a provider option (an empty value removes it)
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = pair)]
    opt: Vec<(String, String)>,
    /// Pools with a higher priority grow first (default 0)
    #[arg(long, allow_negative_numbers = true)]
    priority: Option<i32>,
    /// Raise the minimum periodically (e.g. '5 for 10h at Mon..Fri 08:00'), or '' for no schedule
    #[arg(long, value_name = "MIN for DURATION at TIMES")]
    schedule: Vec<String>,
    /// Replace a node that has been down or unhealthy for this long (default 5m)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    unhealthy_timeout: Option<Duration>,
}

fn pair(text: &str) -> Result<(String, String)> {
    let pair = text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
    pair.ok_or_else(|| Error::invalid("expected KEY=VALUE"))
}

fn schedule(text: &str) -> Result<ScheduledMinimum> {
    let parse = || {
        let (min, rest) = text.split_once(" for ")?;
        let (span, times) = rest.split_once(" at ")?;
        let duration_seconds = duration::parse(span.trim()).ok()?.as_secs();
        Some(ScheduledMinimum { schedule: times.to_owned(), duration_seconds, min: min.trim().parse().ok()? })
    };
    parse().ok_or_else(|| {
        Error::invalid(format!(
            "invalid --schedule {text:?}: expected a value such as '5 for 10h at Mon..Fri 08:00'"
        ))
    })
}

impl Settings {
    fn apply(&self, mut pool: NodePool) -> Result<NodePool> {
        let merge = |map: &mut BTreeMap<String, String>, pairs: &[(String, String)]| {
            map.extend(pairs.iter().cloned());
            map.retain(|_, value| !value.is_empty());
        };
        merge(&mut pool.labels, &self.label);
        merge(&mut pool.options, &self.opt);
        (pool.min, pool.max) = (self.min.unwrap_or(pool.min), self.max.unwrap_or(pool.max));
        pool.priority = self.priority.unwrap_or(pool.priority);
        for (seconds, given) in [
            (&mut pool.idle_timeout_seconds, self.idle_timeout),
            (&mut pool.join_timeout_seconds, self.join_timeout),
            (&mut pool.unhealthy_timeout_seconds, self.unhealthy_timeout),
        ] {
            *seconds = given.map_or(*seconds, |given| given.as_secs());
        }
        if !self.schedule.is_empty() {
            let given = self.schedule.iter().filter(|text| !text.is_empty());
            pool.schedules = given.map(|text| schedule(text)).collect::<Result<_>>()?;
        }
        Ok(pool)
    }
}

impl Pool {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Create { provider, settings } => create(provider, &settings, context).await,
            Self::Update(settings) => {
                resource::update(&settings.name, |old| settings.apply(old), context).await?;
                table::line(&settings.name);
                Ok(())
            }
            Self::Ls(listing) => pools(context).await?.print(&listing),
            Self::Ps { listing, pool } => machines(pool.as_deref(), context).await?.print(&listing),
            Self::Rm { names } => {
                resource::Resource::Rm { kind: NodePool::KIND.into(), names }.run(context).await
            }
        }
    }
}

/// Creates a pool, and fails if its provider does not work.
async fn create(provider: String, settings: &Settings, context: &Context) -> Result<()> {
    let name = &settings.name;
    if settings.max.is_none() {
        return Err(Error::invalid(format!("cannot create node pool {name}: --max is required")));
    } else if resource::get::<NodePool>(name, context).await?.is_some() {
        return Err(Error::invalid(format!(
            "node pool {name} already exists. Use `gantry node pool update`"
        )));
    }
    resource::put(name, &settings.apply(NodePool { provider, ..NodePool::default() })?, context).await?;
    let mut watch = context.client.watch(InspectResource { kind: NodePool::KIND.into(), name: name.clone() });
    let checked = watch.find(|it| (!it.status.is_null()).then(|| Stored::<NodePool>::try_from(&it)));
    if let Ok(pool) = tokio::time::timeout(CHECK_TIMEOUT, checked).await
        && let Some(error) = Some(pool??.status.list_error).filter(|it| !it.is_empty())
    {
        resource::remove::<NodePool>(name, context).await?;
        // The user's next command is probably another attempt with this name.
        drop(tokio::time::timeout(CHECK_TIMEOUT, watch.removed()).await);
        return Err(Error::Stream(format!("cannot create node pool {name}: {error}")));
    }
    table::line(name);
    Ok(())
}

async fn pools(context: &Context) -> Result<List> {
    let columns = [
        ("NAME", "Name"),
        ("PROVIDER", "Provider"),
        ("RUNNING", "Running"),
        ("MIN", "Min"),
        ("MAX", "Max"),
        ("PRIORITY", "Priority"),
        ("STATUS", "Status"),
    ];
    let mut list = List::new(&columns, "Name");
    for Stored::<NodePool> { metadata, spec, status } in context.resources(&[]).await? {
        let is_running = |it: &&gantry_resources::node_pool::Machine| {
            it.phase == MachinePhase::Running && it.unhealthy_since.is_none()
        };
        let running = status.machines.values().filter(is_running).count();
        let removing = if metadata.deleted_at.is_some() { "removing" } else { "" };
        let remarks =
            [removing, &status.list_error, &status.create_error].into_iter().filter(|it| !it.is_empty());
        list.push([
            ("Status", Vec::from_iter(remarks).join("; ")),
            ("Name", metadata.name),
            ("Provider", spec.provider),
            ("Running", format!("{running}/{}", status.machines.len())),
            ("Min", spec.min.to_string()),
            ("Max", spec.max.to_string()),
            ("Priority", spec.priority.to_string()),
        ]);
    }
    Ok(list)
}

async fn machines(only: Option<&str>, context: &Context) -> Result<List> {
    let mut pools = context.resources::<NodePool>(&[]).await?;
    pools.retain(|it| only.is_none_or(|name| it.metadata.name == name));
    if let Some(name) = only.filter(|_| pools.is_empty()) {
        return Err(Error::invalid(format!("no such node pool: {name}")));
    }
    let columns =
        [("NAME", "Name"), ("POOL", "Pool"), ("PHASE", "Phase"), ("SINCE", "Since"), ("STATUS", "Status")];
    let mut list = List::new(&columns, "Name");
    for Stored { metadata, status, .. } in pools {
        let mut machines = Vec::from_iter(status.machines);
        machines.sort_by(|a, b| units::natural(&a.0, &b.0));
        for (name, machine) in machines {
            let remark = match (machine.unhealthy_since, machine.idle_since) {
                _ if !machine.message.is_empty() => &machine.message,
                (Some(_), _) => "unhealthy",
                (None, Some(_)) => "idle",
                (None, None) => "",
            };
            list.push([
                ("Name", name),
                ("Pool", metadata.name.clone()),
                ("Phase", format!("{:?}", machine.phase)),
                ("Since", units::since(machine.since)),
                ("Status", remark.to_owned()),
            ]);
        }
    }
    Ok(list)
}
