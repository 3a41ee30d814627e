//! `gantry maintenance …`

use crate::command::inspect::{self, Kind, KindArgs};
use crate::command::job::local;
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
pub const WINDOWS: Collection = Collection("/gantry/maintenance");

/// Management of maintenance windows.
#[derive(Debug, Subcommand)]
pub enum Maintenance {
    /// Plan a window: its nodes are drained in time, and come back by themselves
    Create(Arguments),
    /// Display detailed information on one or more windows
    Inspect(KindArgs),
    /// List windows
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Remove one or more windows; their nodes come back at once
    #[command(visible_alias = "remove")]
    Rm {
        /// Names
        #[arg(value_name = "WINDOW", required = true)]
        names: Vec<String>,
    },
    /// Change a window; an empty value takes a setting back
    Update(Arguments),
}

/// A name and settings. The names of the fields are those of the settings.
#[derive(Debug, Args, Serialize)]
pub struct Arguments {
    /// Its name
    #[serde(skip)]
    name: String,
    /// When it starts, as for jobs: '2027-03-01 22:00', 'Sun 03:00' or '0 3 * * 0'
    #[arg(long, value_name = "TIMES")]
    schedule: Vec<String>,
    /// The time zone of the schedule (default UTC)
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// How long it lasts, such as 2h
    #[arg(long, value_name = "TIME")]
    duration: Option<String>,
    /// A node, by its host name or id
    #[arg(long = "node", value_name = "NODE")]
    nodes: Vec<String>,
    /// The nodes that meet this, such as node.labels.rack==7
    #[arg(long, value_name = "CONSTRAINT")]
    constraint: Vec<String>,
    /// Drain the nodes so long before the start (default 10m)
    #[arg(long, value_name = "TIME")]
    drain: Option<String>,
    /// Give them no new tasks for so long before the drain (default 10m)
    #[arg(long, value_name = "TIME")]
    pause: Option<String>,
}

impl Maintenance {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        let window = match self {
            Maintenance::Create(arguments) => WINDOWS.create(&arguments.name, &arguments, context).await?,
            Maintenance::Update(arguments) => WINDOWS.update(&arguments.name, &arguments, context).await?,
            Maintenance::Inspect(arguments) => {
                return inspect::typed(arguments, Kind::Maintenance, context).await;
            }
            Maintenance::Ls(listing) => {
                return list(&context.client.get(WINDOWS.0).await?).print(&listing.shape());
            }
            Maintenance::Rm { names } => return WINDOWS.remove(&names, context).await,
        };
        let info: Value = context.client.get("/info").await?;
        match i64::try_from(window.list("Nodes").len()) {
            Ok(0) => eprintln!("WARNING: no node meets its constraints"),
            Ok(count) if count == info.int("Swarm.Nodes") => {
                eprintln!("WARNING: it drains all nodes, so nothing runs meanwhile");
            }
            _ => {}
        }
        Ok(())
    }
}

fn list(windows: &Value) -> List {
    let columns = [
        ("NAME", "Name"),
        ("WHEN", "When"),
        ("STATE", "State"),
        ("START", "Start"),
        ("END", "End"),
        ("NODES", "Nodes"),
    ];
    let mut list = List::new(&columns, "Name");
    for window in windows.list("") {
        let time = |path| local(units::moment(window.text(path)), window.text("Settings.zone"));
        let state = match window.text("Next.Availability") {
            "active" => "planned",
            "pause" => "pausing",
            "drain" => "draining",
            _ => "over",
        };
        let nodes: Vec<&str> = window.list("Nodes").iter().filter_map(Value::as_str).collect();
        list.push([
            ("Name", window.text("Name").to_owned()),
            ("When", window.text("Settings.schedule").to_owned()),
            ("State", state.to_owned()),
            ("Start", time("Next.Start")),
            ("End", time("Next.End")),
            ("Nodes", nodes.join(",")),
        ]);
    }
    list
}
