//! `gantry maintenance …`

use crate::command::each::call_each;
use crate::command::inspect::Inspect;
use crate::command::job::local;
use crate::command::node::update::bound_services;
use crate::command::settings::merged;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use clap::{Args, Subcommand};
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::docker::GetInfo;
use gantry_endpoints::resources::{CreateWindow, InspectWindow, ListWindows, RemoveWindow, UpdateWindow};
use gantry_model::node::{Availability, WindowView};
use gantry_resources::Settings;
use serde::Serialize;

/// Subcommands of `gantry maintenance`.
#[derive(Debug, Subcommand)]
pub enum Maintenance {
    /// Schedule a maintenance window during which nodes are drained
    Create(Arguments),
    /// Display detailed information on one or more windows
    Inspect(Inspect),
    /// List windows
    #[command(visible_alias = "list")]
    Ls(ListOptions),
    /// Remove one or more windows and reactivate their nodes immediately
    #[command(visible_alias = "remove")]
    Rm {
        /// Window names
        #[arg(value_name = "WINDOW", required = true)]
        names: Vec<String>,
    },
    /// Update a window (an empty value resets a setting)
    Update(Arguments),
}

/// Arguments of `gantry maintenance create` and `update`. Each flag is serialized as a setting whose key is
/// the field name.
#[derive(Debug, Args, Serialize)]
pub struct Arguments {
    /// Window name
    #[serde(skip)]
    name: String,
    /// Start time, in job schedule syntax (e.g. '2027-03-01 22:00', 'Sun 03:00', '0 3 * * 0')
    #[arg(long, value_name = "TIMES")]
    schedule: Vec<String>,
    /// Time zone of the schedule (default UTC)
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// Length of the window (e.g. 2h)
    #[arg(long, value_name = "TIME")]
    duration: Option<String>,
    /// Select a node by hostname or ID
    #[arg(long = "node", value_name = "NODE")]
    nodes: Vec<String>,
    /// Select nodes by constraint (e.g. node.labels.rack==7)
    #[arg(long, value_name = "CONSTRAINT")]
    constraint: Vec<String>,
    /// Start draining the nodes this long before the window begins (default 10m)
    #[arg(long, value_name = "TIME")]
    drain: Option<String>,
    /// Stop scheduling new tasks on the nodes this long before draining starts (default 10m)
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
                return arguments.run(|name| InspectWindow { name }, context).await;
            }
            Maintenance::Ls(listing) => {
                return list(client.call(ListWindows {}).await?).print(&listing);
            }
            Maintenance::Rm { names } => {
                return call_each(&names, |name| RemoveWindow { name }, context).await;
            }
        };
        table::line(&name);
        let window = client.call(InspectWindow { name }).await?;
        let info = context.client.call(GetInfo {}).await?;
        match u64::try_from(window.nodes.len()) {
            Ok(0) => eprintln!("WARNING: no node matches the window's constraints"),
            Ok(count) if Some(count) == info.swarm.nodes => {
                eprintln!("WARNING: this window drains all nodes, so no tasks can run until the window ends");
            }
            // The user may not be allowed to read volumes.
            _ => {
                for service in bound_services(&window.nodes, context).await.unwrap_or_default() {
                    eprintln!(
                        "WARNING: {service} will be down during the window unless you move the service's \
                         data to another node"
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
