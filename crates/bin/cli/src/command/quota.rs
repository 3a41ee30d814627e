//! `gantry quota …`

use crate::command::inspect::{self, Kind, KindArgs};
use crate::command::settings::{Collection, Listing};
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table::List;
use crate::units;
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::Value;

/// Where the API has them.
pub const QUOTAS: Collection = Collection("/gantry/quotas");

/// A column's field, the API's figure, and how that is written.
type Figure = (&'static str, &'static str, fn(i64) -> String);

const METRICS: [Figure; 4] = [
    ("CPU", "NanoCPUs", |nanos| (nanos as f64 / 1e9).to_string()),
    ("Memory", "MemoryBytes", units::bytes),
    ("Storage", "StorageBytes", units::bytes),
    ("Services", "Services", |count| count.to_string()),
];

/// Management of quotas.
#[derive(Debug, Subcommand)]
pub enum Quota {
    /// Limit the services and jobs with the label gantry.owner=OWNER
    Create(Arguments),
    /// Display detailed information on one or more owners
    Inspect(KindArgs),
    /// List owners: what they use, and their limits
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Remove one or more quotas; the services stay
    #[command(visible_alias = "remove")]
    Rm {
        /// Owners
        #[arg(value_name = "OWNER", required = true)]
        owners: Vec<String>,
    },
    /// Change a quota; nothing is stopped for it, and an empty value takes a setting back
    Update(Arguments),
}

/// An owner and settings. The names of the fields are those of the settings.
#[derive(Debug, Args, Serialize)]
pub struct Arguments {
    /// The owner
    #[serde(skip)]
    owner: String,
    /// The most processors of all its tasks; each then needs --limit-cpu
    #[arg(long, value_name = "NUMBER", visible_alias = "cpus")]
    cpu: Option<String>,
    /// The most memory of all its tasks; each then needs --limit-memory
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// The most storage of all its tasks; each volume then needs the option size
    #[arg(long, value_name = "SIZE")]
    storage: Option<String>,
    /// The most services and jobs
    #[arg(long, value_name = "COUNT")]
    services: Option<String>,
    /// Its claim to a full cluster, from 1 to 1000; others have 1
    #[arg(long, value_name = "NUMBER")]
    weight: Option<String>,
}

impl Quota {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        let standing = match self {
            Quota::Create(arguments) => QUOTAS.create(&arguments.owner, &arguments, context).await?,
            Quota::Update(arguments) => QUOTAS.update(&arguments.owner, &arguments, context).await?,
            Quota::Inspect(arguments) => return inspect::typed(arguments, Kind::Quota, context).await,
            Quota::Ls(listing) => return list(&context.client.get(QUOTAS.0).await?).print(&listing.shape()),
            Quota::Rm { owners } => return QUOTAS.remove(&owners, context).await,
        };
        warnings(&standing).for_each(|warning| eprintln!("WARNING: {warning}"));
        Ok(())
    }
}

/// What of an owner is outside its quota.
fn warnings(standing: &Value) -> impl Iterator<Item = String> {
    let owner = standing.text("Name");
    let above = METRICS.into_iter().filter_map(move |(field, key, show)| {
        let (used, limit) = (standing.at("Used").int(key), standing.at("Limits").at(key).as_i64()?);
        let (field, text) = (field.to_lowercase(), format!("{} of {}", show(used), show(limit)));
        (used > limit).then(|| {
            format!(
                "{owner} is above its quota for {field}, with {text}: nothing is stopped, but no more starts"
            )
        })
    });
    let unbounded = standing.list("Unbounded").iter().filter_map(Value::as_str);
    above.chain(
        unbounded
            .map(|name| format!("service {name} lacks a limit, so it can take more than the quota counts")),
    )
}

fn list(standings: &Value) -> List {
    let columns = [
        ("OWNER", "Name"),
        ("CPU", "CPU"),
        ("MEMORY", "Memory"),
        ("STORAGE", "Storage"),
        ("SERVICES", "Services"),
        ("WEIGHT", "Weight"),
        ("SHARE", "Share"),
        ("WAITING", "Waiting"),
    ];
    let mut list = List::new(&columns, "Name");
    for standing in standings.list("") {
        let metrics = METRICS.map(|(field, key, show)| {
            let limit = standing.at("Limits").at(key).as_i64().map(|limit| format!(" / {}", show(limit)));
            (field, show(standing.at("Used").int(key)) + &limit.unwrap_or_default())
        });
        list.push(metrics.into_iter().chain([
            ("Name", standing.text("Name").to_owned()),
            ("Weight", standing.int("Weight").to_string()),
            ("Share", format!("{:.0}%", standing.at("Share").as_f64().unwrap_or_default() * 100.0)),
            ("Waiting", standing.int("Waiting").to_string()),
        ]));
    }
    list
}
