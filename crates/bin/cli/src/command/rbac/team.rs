//! `gantry team …`

use super::{Inspect, Names, changed, created, joined};
use crate::command::each::call_each;
use crate::command::settings::Listing;
use crate::context::Context;
use crate::error::Result;
use crate::table::List;
use clap::Subcommand;
use gantry_endpoints::auth::{CreateTeam, InspectTeam, ListTeams, RemoveTeam, UpdateTeam};
use gantry_rbac::Grant;
use gantry_rbac::api::RecordView;
use gantry_rbac::record::Team;

/// Help footer for commands that accept an allowance.
const ALLOW_HELP: &str = "A GRANT names access to the host, or an object that another team shares:
  use,kind=host-mount,name=/srv/shop
  use,kind=network,team=default,name=proxy";

/// Subcommands of `gantry team`.
#[derive(Debug, Subcommand)]
pub enum Teams {
    /// Create a team (add members with `user update --grant-add ROLE,team=NAME`)
    #[command(after_help = ALLOW_HELP)]
    Create {
        /// Team name
        name: String,
        /// Allow the team's containers to use something that the team does not own
        #[arg(long, value_name = "GRANT")]
        allow: Vec<Grant>,
    },
    /// Display detailed information on one or more teams
    Inspect(Inspect),
    /// List teams
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Remove one or more teams that own nothing
    #[command(visible_alias = "remove")]
    Rm(Names),
    /// Change what a team may use
    #[command(after_help = ALLOW_HELP)]
    Update {
        /// Team name
        name: String,
        /// Allow the team's containers to use something that the team does not own
        #[arg(long, value_name = "GRANT")]
        allow_add: Vec<Grant>,
        /// Stop allowing that
        #[arg(long, value_name = "GRANT")]
        allow_rm: Vec<Grant>,
    },
}

impl Teams {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Create { name, allow } => {
                super::create(&name, CreateTeam { body: Team { name: name.clone(), allow } }, context).await
            }
            Self::Inspect(arguments) => arguments.run(|name| InspectTeam { name }, context).await,
            Self::Ls(listing) => list(&context.client.call(ListTeams {}).await?).print(&listing.shape()),
            Self::Rm(Names { names }) => call_each(&names, |name| RemoveTeam { name }, context).await,
            Self::Update { name, allow_add, allow_rm } => {
                let change = |team: &mut Team| {
                    team.allow = changed("grant", team.allow.drain(..), &allow_add, &allow_rm)?;
                    Ok(())
                };
                let write = |name, version, body| UpdateTeam { name, version, body };
                super::update(&name, |name| InspectTeam { name }, write, context, change).await
            }
        }
    }
}

fn list(teams: &[RecordView<Team>]) -> List {
    let mut list = List::new(&[("NAME", "Name"), ("ALLOW", "Allow"), ("CREATED", "Created")], "Name");
    for shown in teams {
        let Team { name, allow } = &shown.record;
        list.push([("Name", name.clone()), ("Allow", joined(allow)), ("Created", created(shown))]);
    }
    list
}
