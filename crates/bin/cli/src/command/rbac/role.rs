//! `gantry role …`

use super::{GRANTS_HELP, GrantChanges, Inspect, Names, created, joined};
use crate::command::each::call_each;
use crate::command::settings::Listing;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List};
use clap::Subcommand;
use gantry_endpoints::auth::{CreateRole, InspectRole, ListRoles, RemoveRole, UpdateRole};
use gantry_rbac::api::RecordView;
use gantry_rbac::record::Role;
use gantry_rbac::{Grant, role};

/// Management of roles.
#[derive(Debug, Subcommand)]
pub enum Roles {
    /// Create a role: grants under a name
    #[command(after_help = GRANTS_HELP)]
    Create {
        /// Its name
        name: String,
        /// What it allows: verbs, and no roles
        #[arg(long, value_name = "GRANT", required = true)]
        grant: Vec<Grant>,
        /// What it is for
        #[arg(long, default_value = "", hide_default_value = true)]
        description: String,
    },
    /// Display detailed information on one or more roles
    Inspect(Inspect),
    /// List roles
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Remove one or more roles that nobody has
    #[command(visible_alias = "remove")]
    Rm(Names),
    /// Print all verbs and kinds, and which built-in role has each right
    Table,
    /// Change a role, for all who have it
    #[command(after_help = GRANTS_HELP)]
    Update {
        /// The role
        name: String,
        /// Its grants
        #[command(flatten)]
        grants: GrantChanges,
        /// What it is for
        #[arg(long)]
        description: Option<String>,
    },
}

impl Roles {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Roles::Create { name, grant, description } => {
                let role = Role { name, description, grants: grant };
                super::create(&role.name.clone(), CreateRole { body: role }, context).await
            }
            Roles::Inspect(arguments) => arguments.run(|name| InspectRole { name }, context).await,
            Roles::Ls(listing) => list(&context.client.call(ListRoles {}).await?).print(&listing.shape()),
            Roles::Rm(Names { names }) => call_each(&names, |name| RemoveRole { name }, context).await,
            Roles::Table => {
                table::out(&role::table());
                Ok(())
            }
            Roles::Update { name, grants, description } => {
                super::update(
                    &name,
                    |name| InspectRole { name },
                    |name, version, body| UpdateRole { name, version, body },
                    context,
                    |role: &mut Role| {
                        role.description = description.unwrap_or(std::mem::take(&mut role.description));
                        grants.apply(&mut role.grants)
                    },
                )
                .await
            }
        }
    }
}

fn list(roles: &[RecordView<Role>]) -> List {
    let columns =
        [("NAME", "Name"), ("GRANTS", "_Grants"), ("DESCRIPTION", "Description"), ("CREATED", "Created")];
    let mut list = List::new(&columns, "Name").with_fields(&[("GRANTS", "Grants")]);
    for shown in roles {
        let Role { name, description, grants } = &shown.record;
        list.push([
            ("Name", name.clone()),
            ("_Grants", crate::units::ellipsis(&joined(grants), 50)),
            ("Grants", joined(grants)),
            ("Description", description.clone()),
            ("Created", created(shown)),
        ]);
    }
    list
}
