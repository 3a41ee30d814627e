//! `gantry qos-class …`

use crate::command::each::call_each;
use crate::command::inspect::Inspect;
use crate::command::settings::merged;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use clap::{Args, Subcommand};
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::resources::{
    CreateQosClass, InspectQosClass, ListQosClasses, NamedSettings, RemoveQosClass, UpdateQosClass,
};
use gantry_model::qos_class::QosClassSpec;
use gantry_resources::Settings;
use serde::Serialize;

/// Subcommands of `gantry qos-class`.
#[derive(Debug, Subcommand)]
pub enum QosClass {
    /// Create a QoS class, which services select with the label gantry.class=NAME
    Create(Arguments),
    /// Display detailed information on one or more QoS classes
    Inspect(Inspect),
    /// List QoS classes
    #[command(visible_alias = "list")]
    Ls(ListOptions),
    /// Remove one or more unused QoS classes
    #[command(visible_alias = "remove")]
    Rm {
        /// QoS class names
        #[arg(value_name = "CLASS", required = true)]
        names: Vec<String>,
    },
    /// Update a QoS class and its services (an empty value resets a setting)
    Update(Arguments),
}

/// Arguments for creating or updating a QoS class. Each flag is serialized as a setting whose key is the
/// field name.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Arguments {
    /// QoS class name
    #[serde(skip)]
    name: String,
    /// Guaranteed inbound bandwidth per task (e.g. 100mbit)
    #[arg(long, value_name = "RATE")]
    network_in: Option<String>,
    /// Guaranteed outbound bandwidth per task
    #[arg(long, value_name = "RATE")]
    network_out: Option<String>,
    /// Maximum inbound bandwidth per task
    #[arg(long, value_name = "RATE")]
    network_in_limit: Option<String>,
    /// Maximum outbound bandwidth per task
    #[arg(long, value_name = "RATE")]
    network_out_limit: Option<String>,
    /// Priority for spare bandwidth ("high", "normal", "low")
    #[arg(long, value_name = "PRIORITY")]
    network_priority: Option<String>,
    /// Maximum disk bytes per second per task, for reads and writes separately
    #[arg(long, value_name = "SIZE")]
    disk_rate: Option<String>,
    /// Maximum disk operations per second per task, for reads and writes separately
    #[arg(long, value_name = "COUNT")]
    disk_iops: Option<String>,
    /// Target for disk latency. While the latency is above the target, other workloads are throttled (cgroup
    /// v2)
    #[arg(long, value_name = "TIME")]
    disk_latency: Option<String>,
    /// CPU shares (relative weight; other tasks have 1024)
    #[arg(long, value_name = "WEIGHT")]
    cpu_shares: Option<String>,
    /// Memory per task that the kernel reclaims only as a last resort (cgroup v2)
    #[arg(long, value_name = "SIZE")]
    memory_protection: Option<String>,
}

impl Arguments {
    /// Merges the flags into `settings` and validates the result.
    fn on(&self, settings: Settings) -> Result<NamedSettings> {
        let body = merged(&self.name, settings, self);
        let settings = body.settings.clone().unwrap_or_default();
        let spec = QosClassSpec { name: self.name.clone(), settings, ..QosClassSpec::default() };
        spec.to_qos_class().map(|_| body).map_err(|error| Error::invalid(error.to_string()))
    }
}

impl QosClass {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            QosClass::Create(arguments) => create(&arguments, context).await,
            QosClass::Inspect(arguments) => arguments.run(|name| InspectQosClass { name }, context).await,
            QosClass::Ls(listing) => list(&listing, context).await,
            QosClass::Rm { names } => call_each(&names, |name| RemoveQosClass { name }, context).await,
            QosClass::Update(arguments) => update(&arguments, context).await,
        }
    }
}

async fn create(arguments: &Arguments, context: &Context) -> Result<()> {
    let body = arguments.on(Settings::new())?;
    ensure_cluster(context).await?;
    context.client.call(CreateQosClass { body }).await?;
    table::line(&arguments.name);
    Ok(())
}

async fn update(arguments: &Arguments, context: &Context) -> Result<()> {
    let name = &arguments.name;
    let body = arguments.on(context.client.call(InspectQosClass { name: name.clone() }).await?.settings)?;
    ensure_cluster(context).await?;
    let updated = context.client.call(UpdateQosClass { name: name.clone(), body }).await?;
    table::line(name);
    for service in updated.services {
        eprintln!("The tasks of {service} are being replaced.");
    }
    Ok(())
}

async fn list(shape: &ListOptions, context: &Context) -> Result<()> {
    let mut list = List::new(&[("NAME", "Name"), ("SETTINGS", "Settings"), ("SERVICES", "Services")], "Name");
    for spec in context.client.call(ListQosClasses {}).await? {
        list.push([
            ("Name", spec.name),
            ("Settings", table::labels(&spec.settings)),
            ("Services", spec.services.join(",")),
        ]);
    }
    list.print(shape)
}
