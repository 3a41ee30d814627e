//! `gantry role …`

use super::{GRANTS_HELP, GrantChanges, Inspect, Names, created, joined};
use crate::command::each::call_each;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use clap::Subcommand;
use gantry_endpoints::auth::{CreateRole, InspectRole, ListRoles, RemoveRole, UpdateRole};
use gantry_rbac::api::RecordView;
use gantry_rbac::record::Role;
use gantry_rbac::{Grant, role};

/// Subcommands of `gantry role`.
#[derive(Debug, Subcommand)]
pub enum Roles {
    /// Create a role (a named set of grants)
    #[command(after_help = GRANTS_HELP)]
    Create {
        /// Role name
        name: String,
        /// Add a grant to the role (the grant must list verbs and cannot refer to another role)
        #[arg(long, value_name = "GRANT", required = true)]
        grant: Vec<Grant>,
        /// Role description
        #[arg(long, default_value = "", hide_default_value = true)]
        description: String,
    },
    /// Display detailed information on one or more roles
    Inspect(Inspect),
    /// List roles
    #[command(visible_alias = "list")]
    Ls(ListOptions),
    /// Remove one or more unused roles
    #[command(visible_alias = "remove")]
    Rm(Names),
    /// Show all verbs and kinds, and the permissions of each built-in role
    Table,
    /// Update a role, affecting everyone it is assigned to
    #[command(after_help = GRANTS_HELP)]
    Update {
        /// Role name
        name: String,
        /// Grants to add or revoke
        #[command(flatten)]
        grants: GrantChanges,
        /// Role description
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
            Roles::Ls(listing) => list(&context.client.call(ListRoles {}).await?).print(&listing),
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
