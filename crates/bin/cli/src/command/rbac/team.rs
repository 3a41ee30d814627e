//! `gantry team …`

use super::{Inspect, Names, changed, created, joined};
use crate::command::each::call_each;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{List, ListOptions};
use clap::Subcommand;
use gantry_endpoints::applications::TransferApplication;
use gantry_endpoints::auth::{CreateTeam, InspectTeam, ListTeams, RemoveTeam, UpdateTeam};
use gantry_rbac::api::RecordView;
use gantry_rbac::record::Team;
use gantry_rbac::{Grant, Limit};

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
    Ls(ListOptions),
    /// Remove one or more teams that own nothing
    #[command(visible_alias = "remove")]
    Rm(Names),
    /// Give an application to another team, with everything that it owns
    Transfer {
        /// Application name
        application: String,
        /// Name of the team that gets it
        team: String,
    },
    /// Change what a team may use, and its limits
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
        /// Set tasks, objects, networks, secret-bytes or connections (an empty value restores the default)
        #[arg(long, value_name = "LIMIT=NUMBER", value_parser = parse_limit)]
        limit: Vec<(Limit, Option<u64>)>,
    },
}

impl Teams {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Create { name, allow } => {
                super::create(
                    &name,
                    CreateTeam { body: Team { name: name.clone(), allow, ..Team::default() } },
                    context,
                )
                .await
            }
            Self::Inspect(arguments) => arguments.run(|name| InspectTeam { name }, context).await,
            Self::Ls(listing) => list(&context.client.call(ListTeams {}).await?).print(&listing),
            Self::Rm(Names { names }) => call_each(&names, |name| RemoveTeam { name }, context).await,
            Self::Transfer { application, team } => {
                call_each(&[application], |name| TransferApplication { name, team: team.clone() }, context)
                    .await
            }
            Self::Update { name, allow_add, allow_rm, limit } => {
                let change = |team: &mut Team| {
                    team.allow = changed("grant", team.allow.drain(..), &allow_add, &allow_rm)?;
                    for (limit, most) in &limit {
                        team.limits.remove(limit);
                        team.limits.extend(most.map(|most| (*limit, most)));
                    }
                    Ok(())
                };
                let write = |name, version, body| UpdateTeam { name, version, body };
                super::update(&name, |name| InspectTeam { name }, write, context, change).await
            }
        }
    }
}

fn parse_limit(text: &str) -> Result<(Limit, Option<u64>)> {
    let (name, value) = text.split_once('=').ok_or_else(|| Error::invalid("expected LIMIT=NUMBER"))?;
    let limit = name.parse::<Limit>().map_err(|error| Error::invalid(error.to_string()))?;
    let most = match limit {
        _ if value.is_empty() => return Ok((limit, None)),
        Limit::SecretBytes => gantry_model::size::parse(value).ok(),
        _ => value.parse().ok(),
    };
    Ok((
        limit,
        Some(most.ok_or_else(|| Error::invalid("expected a number, or for bytes a size such as 128m"))?),
    ))
}

fn list(teams: &[RecordView<Team>]) -> List {
    let columns = [("NAME", "Name"), ("ALLOW", "Allow"), ("LIMITS", "Limits"), ("CREATED", "Created")];
    let mut list = List::new(&columns, "Name");
    for shown in teams {
        let Team { name, allow, limits } = &shown.record;
        let limits = Vec::from_iter(limits.iter().map(|(limit, most)| format!("{limit}={most}"))).join(" ");
        list.push([
            ("Name", name.clone()),
            ("Allow", joined(allow)),
            ("Limits", limits),
            ("Created", created(shown)),
        ]);
    }
    list
}
