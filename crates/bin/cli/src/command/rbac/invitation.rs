//! `gantry user invitation …`

use super::token::lifetime;
use super::{GRANTS_HELP, created, joined, login};
use crate::command::each::call_each;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use clap::Subcommand;
use gantry_endpoints::auth::{AcceptInvitation, CreateInvitation, ListInvitations, RemoveInvitation};
use gantry_rbac::Grant;
use gantry_rbac::api::{AcceptedInvitation, NewInvitation};

/// What precedes the token in a link.
const FRAGMENT: &str = "#invitation=";

/// Subcommands of `gantry user invitation`.
#[derive(Debug, Subcommand)]
pub enum Invitations {
    /// Create your user from an invitation, and log in
    Accept {
        /// Read the new password from stdin instead of prompting
        #[arg(long)]
        password_stdin: bool,
        /// The invitation's link or token
        invitation: String,
        /// Your username
        name: String,
    },
    /// Create an invitation, and print its token (it cannot be retrieved later)
    #[command(after_help = GRANTS_HELP)]
    Create {
        /// Grant permissions to the new user
        #[arg(long, value_name = "GRANT", visible_alias = "role", required = true)]
        grant: Vec<Grant>,
        /// Invitation lifetime, up to 30d
        #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = lifetime)]
        expires: u64,
        /// Who the invitation is for
        #[arg(long, default_value = "", hide_default_value = true)]
        description: String,
        /// Print a link to the dashboard at this URL instead of the token
        #[arg(long)]
        url: Option<String>,
    },
    /// List the open invitations
    #[command(visible_alias = "list")]
    Ls(ListOptions),
    /// Revoke one or more invitations
    #[command(visible_alias = "remove")]
    Rm {
        /// Invitation IDs
        #[arg(value_name = "ID", required = true)]
        ids: Vec<String>,
    },
}

impl Invitations {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Accept { password_stdin, invitation, name: user } => {
                login::check_host(context)?;
                let token = invitation.rsplit(FRAGMENT).next().unwrap_or_default().to_owned();
                let body = AcceptedInvitation { token, user, password: login::new_password(password_stdin)? };
                login::keep(&context.client.call(AcceptInvitation { body }).await?, context)
            }
            Self::Create { grant: grants, expires: lifetime, description, url } => {
                let body = NewInvitation { grants, lifetime, description };
                let token = context.client.call(CreateInvitation { body }).await?.token;
                let prefix = url.map(|it| format!("{}/{FRAGMENT}", it.trim_end_matches('/')));
                table::line(&(prefix.unwrap_or_default() + &token));
                Ok(())
            }
            Self::Ls(listing) => {
                let columns = [
                    ("ID", "ID"),
                    ("DESCRIPTION", "Description"),
                    ("GRANTS", "Grants"),
                    ("INVITER", "Inviter"),
                    ("CREATED", "Created"),
                    ("EXPIRES", "Expires"),
                ];
                let mut list = List::new(&columns, "ID");
                for shown in context.client.call(ListInvitations {}).await? {
                    list.push([
                        ("Created", created(&shown)),
                        ("ID", shown.record.name),
                        ("Description", shown.record.description),
                        (
                            "Inviter",
                            Some(shown.record.inviter)
                                .filter(|it| !it.is_empty())
                                .unwrap_or_else(|| "root".into()),
                        ),
                        ("Grants", joined(&shown.record.grants)),
                        ("Expires", format!("{:.0}", shown.record.expires_at)),
                    ]);
                }
                list.print(&listing)
            }
            Self::Rm { ids } => call_each(&ids, |name| RemoveInvitation { name }, context).await,
        }
    }
}
