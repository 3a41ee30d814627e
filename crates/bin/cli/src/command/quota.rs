//! `gantry quota …`

use crate::command::each::call_each;
use crate::command::inspect::Inspect;
use crate::command::settings::merged;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::{Args, Subcommand};
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::resources::{CreateQuota, InspectQuota, ListQuotas, RemoveQuota, UpdateQuota};
use gantry_model::team::QuotaStatus;
use gantry_resources::Settings;
use serde::Serialize;

/// Subcommands of `gantry quota`.
#[derive(Debug, Subcommand)]
pub enum Quota {
    /// Create a quota for a team's services and jobs
    Create(Arguments),
    /// Display detailed quota information for one or more teams
    Inspect(Inspect),
    /// List teams with their usage and limits
    #[command(visible_alias = "list")]
    Ls(ListOptions),
    /// Remove one or more quotas without removing their services
    #[command(visible_alias = "remove")]
    Rm {
        /// Team names
        #[arg(value_name = "TEAM", required = true)]
        owners: Vec<String>,
    },
    /// Update a quota without stopping running tasks (an empty value resets a setting)
    Update(Arguments),
}

/// Arguments of `gantry quota create` and `update`. Each flag is serialized as a setting whose key is the
/// field name.
#[derive(Debug, Args, Serialize)]
pub struct Arguments {
    /// Team name
    #[serde(skip)]
    #[arg(value_name = "TEAM")]
    owner: String,
    /// Maximum total CPUs for the team's tasks. With this quota, each of the team's services must set
    /// --limit-cpu
    #[arg(long, value_name = "NUMBER", visible_alias = "cpus")]
    cpu: Option<String>,
    /// Maximum total memory for the team's tasks. With this quota, each of the team's services must set
    /// --limit-memory
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// Maximum total storage for the team's tasks. With this quota, each volume must set the "size" option
    #[arg(long, value_name = "SIZE")]
    storage: Option<String>,
    /// Maximum number of services and jobs
    #[arg(long, value_name = "COUNT")]
    services: Option<String>,
    /// Maximum number of new hostnames for which ACME certificates are ordered within seven days
    #[arg(long, value_name = "COUNT")]
    certificates: Option<String>,
    /// Relative weight that determines the team's share of resources when the cluster is full, from 1 to
    /// 1000 (default 1)
    #[arg(long, value_name = "NUMBER")]
    weight: Option<String>,
}

impl Quota {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        let client = &context.client;
        let owner = match self {
            Quota::Create(arguments) => {
                ensure_cluster(context).await?;
                client
                    .call(CreateQuota { body: merged(&arguments.owner, Settings::new(), &arguments) })
                    .await?;
                arguments.owner
            }
            Quota::Update(arguments) => {
                let old = client.call(InspectQuota { owner: arguments.owner.clone() }).await?;
                let body = merged(&arguments.owner, old.settings, &arguments);
                client.call(UpdateQuota { owner: arguments.owner.clone(), body }).await?;
                arguments.owner
            }
            Quota::Inspect(arguments) => return arguments.run(|owner| InspectQuota { owner }, context).await,
            Quota::Ls(listing) => return list(client.call(ListQuotas {}).await?).print(&listing),
            Quota::Rm { owners } => return call_each(&owners, |owner| RemoveQuota { owner }, context).await,
        };
        table::line(&owner);
        let status = client.call(InspectQuota { owner }).await?;
        warnings(&status).for_each(|warning| eprintln!("WARNING: {warning}"));
        Ok(())
    }
}

/// The usage and the limit of one resource.
struct Metric {
    column: &'static str,
    used: i64,
    limit: Option<i64>,
    format: fn(i64) -> String,
}

fn metrics(QuotaStatus { used, limits, .. }: &QuotaStatus) -> [Metric; 4] {
    let metric = |column, used, limit, format: fn(i64) -> String| Metric { column, used, limit, format };
    [
        metric("CPU", used.nano_cpus, limits.nano_cpus, |nanos| (nanos as f64 / 1e9).to_string()),
        metric("Memory", used.memory_bytes, limits.memory_bytes, units::bytes),
        metric("Storage", used.storage_bytes, limits.storage_bytes, units::bytes),
        metric("Services", used.services, limits.services, |count| count.to_string()),
    ]
}

/// Returns the warnings for a quota. There is one warning for each quota limit that the team exceeds. There
/// is also one warning for each service that lacks a resource limit, because the quota cannot be enforced for
/// such a service.
fn warnings(status: &QuotaStatus) -> impl Iterator<Item = String> {
    let owner = &status.name;
    let above = metrics(status).into_iter().filter_map(move |Metric { column, used, limit, format }| {
        let limit = limit.filter(|limit| used > *limit)?;
        let (field, text) = (column.to_lowercase(), format!("{} of {}", format(used), format(limit)));
        Some(format!(
            "{owner} is over its {field} quota ({text}). Running tasks will continue, but no new tasks \
             will start"
        ))
    });
    let unbounded = status.unbounded.iter();
    above.chain(unbounded.map(|name| {
        format!("service {name} lacks a resource limit, so the service can use more resources than are counted toward the quota")
    }))
}

fn list(statuses: Vec<QuotaStatus>) -> List {
    let columns = [
        ("TEAM", "Name"),
        ("CPU", "CPU"),
        ("MEMORY", "Memory"),
        ("STORAGE", "Storage"),
        ("SERVICES", "Services"),
        ("WEIGHT", "Weight"),
        ("SHARE", "Share"),
        ("WAITING", "Waiting"),
    ];
    let mut list = List::new(&columns, "Name");
    for status in statuses {
        let metrics = metrics(&status).map(|Metric { column, used, limit, format }| {
            (column, format(used) + &limit.map(|limit| format!(" / {}", format(limit))).unwrap_or_default())
        });
        list.push(metrics.into_iter().chain([
            ("Name", status.name),
            ("Weight", status.weight.to_string()),
            ("Share", format!("{:.0}%", status.share * 100.0)),
            ("Waiting", status.waiting.to_string()),
        ]));
    }
    list
}
