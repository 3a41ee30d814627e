//! `gantry maintenance …`

use crate::command::compose::project::ensure_cluster;
use crate::command::each::call_each;
use crate::command::inspect::{self, Kind, KindArgs};
use crate::command::job::local;
use crate::command::node::update::bound_services;
use crate::command::settings::{Listing, merged};
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table::{self, List};
use clap::{Args, Subcommand};
use gantry_endpoints::resources::{CreateWindow, InspectWindow, ListWindows, RemoveWindow, UpdateWindow};
use gantry_model::node::{Availability, WindowView};
use gantry_resources::Settings;
use serde::Serialize;
use serde_json::Value;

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
        let client = &context.client;
        let name = match self {
            Maintenance::Create(arguments) => {
                ensure_cluster(context).await?;
                client
                    .call(CreateWindow { body: merged(&arguments.name, Settings::new(), &arguments) })
                    .await?;
                arguments.name
            }
            Maintenance::Update(arguments) => {
                let old = client.call(InspectWindow { name: arguments.name.clone() }).await?;
                let body = merged(&arguments.name, old.settings, &arguments);
                client.call(UpdateWindow { name: arguments.name.clone(), body }).await?;
                arguments.name
            }
            Maintenance::Inspect(arguments) => {
                return inspect::typed(arguments, Kind::Maintenance, context).await;
            }
            Maintenance::Ls(listing) => {
                return list(client.call(ListWindows {}).await?).print(&listing.shape());
            }
            Maintenance::Rm { names } => {
                return call_each(&names, |name| RemoveWindow { name }, context).await;
            }
        };
        table::line(&name);
        let window = client.call(InspectWindow { name }).await?;
        let info: Value = context.client.get("/info").await?;
        match i64::try_from(window.nodes.len()) {
            Ok(0) => eprintln!("WARNING: no node meets its constraints"),
            Ok(count) if count == info.int("Swarm.Nodes") => {
                eprintln!("WARNING: it drains all nodes, so nothing runs meanwhile");
            }
            // The user may not be allowed to read volumes.
            _ => {
                for service in bound_services(&window.nodes, context).await.unwrap_or_default() {
                    eprintln!(
                        "WARNING: {service} is down during the window, unless you move its data to another node"
                    );
                }
            }
        }
        Ok(())
    }
}

fn list(windows: Vec<WindowView>) -> List {
    let columns = [
        ("NAME", "Name"),
        ("WHEN", "When"),
        ("STATE", "State"),
        ("START", "Start"),
        ("END", "End"),
        ("NODES", "Nodes"),
    ];
    let mut list = List::new(&columns, "Name");
    for WindowView { name, settings, nodes, next } in windows {
        let setting = |key| settings.get(key).map_or("", String::as_str);
        let state = match next.as_ref().map(|next| next.availability) {
            Some(Availability::Active) => "planned",
            Some(Availability::Pause) => "pausing",
            Some(Availability::Drain) => "draining",
            None => "over",
        };
        list.push([
            ("Name", name),
            ("When", setting("schedule").to_owned()),
            ("State", state.to_owned()),
            ("Start", local(next.as_ref().map(|next| next.start), setting("zone"))),
            ("End", local(next.as_ref().map(|next| next.end), setting("zone"))),
            ("Nodes", nodes.join(",")),
        ]);
    }
    list
}
