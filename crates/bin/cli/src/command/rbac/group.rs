//! `gantry group …`

use super::{GRANTS_HELP, GrantChanges, Inspect, Names, changed, created, joined};
use crate::command::each::call_each;
use crate::context::Context;
use crate::error::Result;
use crate::table::{List, ListOptions};
use clap::Subcommand;
use gantry_endpoints::auth::{CreateGroup, InspectGroup, ListGroups, RemoveGroup, UpdateGroup};
use gantry_rbac::Grant;
use gantry_rbac::api::RecordView;
use gantry_rbac::record::Group;

/// Subcommands of `gantry group`.
#[derive(Debug, Subcommand)]
pub enum Groups {
    /// Create a group (add members with `user update --group-add`)
    #[command(after_help = GRANTS_HELP)]
    Create {
        /// Group name
        name: String,
        /// Grant permissions to the group's members
        #[arg(long, value_name = "GRANT", visible_alias = "role")]
        grant: Vec<Grant>,
        /// Include the members of an identity provider's group
        #[arg(long, value_name = "PROVIDER:GROUP")]
        claim: Vec<String>,
    },
    /// Display detailed information on one or more groups
    Inspect(Inspect),
    /// List groups
    #[command(visible_alias = "list")]
    Ls(ListOptions),
    /// Remove one or more groups without removing their users
    #[command(visible_alias = "remove")]
    Rm(Names),
    /// Update a group
    #[command(after_help = GRANTS_HELP)]
    Update {
        /// Group name
        name: String,
        /// Grants to add or revoke
        #[command(flatten)]
        grants: GrantChanges,
        /// Include the members of an identity provider's group
        #[arg(long, value_name = "PROVIDER:GROUP")]
        claim_add: Vec<String>,
        /// Stop including the members of an identity provider's group
        #[arg(long, value_name = "PROVIDER:GROUP")]
        claim_rm: Vec<String>,
    },
}

impl Groups {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Groups::Create { name, grant, claim } => {
                let group = Group { name, grants: grant, claims: claim.into_iter().collect() };
                super::create(&group.name.clone(), CreateGroup { body: group }, context).await
            }
            Groups::Inspect(arguments) => arguments.run(|name| InspectGroup { name }, context).await,
            Groups::Ls(listing) => list(&context.client.call(ListGroups {}).await?).print(&listing),
            Groups::Rm(Names { names }) => call_each(&names, |name| RemoveGroup { name }, context).await,
            Groups::Update { name, grants, claim_add, claim_rm } => {
                super::update(
                    &name,
                    |name| InspectGroup { name },
                    |name, version, body| UpdateGroup { name, version, body },
                    context,
                    |group: &mut Group| {
                        group.claims =
                            changed("claim", std::mem::take(&mut group.claims), &claim_add, &claim_rm)?;
                        grants.apply(&mut group.grants)
                    },
                )
                .await
            }
        }
    }
}

fn list(groups: &[RecordView<Group>]) -> List {
    let columns = [
        ("NAME", "Name"),
        ("GRANTS", "Grants"),
        ("MEMBERS", "Members"),
        ("CLAIMS", "Claims"),
        ("CREATED", "Created"),
    ];
    let mut list = List::new(&columns, "Name");
    for shown in groups {
        list.push([
            ("Name", shown.record.name.clone()),
            ("Grants", joined(&shown.record.grants)),
            ("Members", joined(shown.members.iter().flatten())),
            ("Claims", joined(&shown.record.claims)),
            ("Created", created(shown)),
        ]);
    }
    list
}
