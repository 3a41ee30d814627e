//! `gantry user …`

use super::invitation::Invitations;
use super::login::new_password;
use super::totp::Totp;
use super::{GRANTS_HELP, GrantChanges, Inspect, Names, changed, created, joined, login};
use crate::command::each::call_each;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use clap::{Args, Subcommand};
use gantry_endpoints::auth::{
    CreateUser, GetIdentity, InspectUser, ListUsers, RemoveUser, ReviewAccess, SetPassword, UpdateUser,
};
use gantry_rbac::Grant;
use gantry_rbac::api::{NewPassword, NewUser, RecordView};
use gantry_rbac::record::User;

/// Subcommands of `gantry user`.
#[derive(Debug, Subcommand)]
pub enum Users {
    /// Create a user. The first user enables authentication and must be an admin
    #[command(after_help = GRANTS_HELP)]
    Create(Create),
    /// Display detailed information on one or more users
    Inspect(Inspect),
    /// Manage the links with which people create their own users
    #[command(subcommand)]
    Invitation(Invitations),
    /// List users
    #[command(visible_alias = "list")]
    Ls(ListOptions),
    /// Set a user's password and revoke their sessions
    #[command(visible_alias = "password")]
    Passwd(Passwd),
    /// Remove one or more users, with their tokens and sockets
    #[command(visible_alias = "remove")]
    Rm {
        /// Allow removing the last user. When no users exist, every API client has root access
        #[arg(short, long)]
        force: bool,
        /// Usernames
        #[command(flatten)]
        names: Names,
    },
    /// Manage one-time codes, the second factor of a password login
    #[command(subcommand)]
    Totp(Totp),
    /// Change a user's grants or groups, or disable the user
    #[command(after_help = GRANTS_HELP)]
    Update(Update),
}

/// Arguments of `create`.
#[derive(Debug, Args)]
pub struct Create {
    /// Username. A client certificate with this common name, or a node's Unix account with this name, also
    /// identifies the user
    name: String,
    /// Grant permissions to the user
    #[arg(long, value_name = "GRANT", visible_alias = "role")]
    grant: Vec<Grant>,
    /// Add the user to a group
    #[arg(long)]
    group: Vec<String>,
    /// Read the password from stdin instead of prompting
    #[arg(long)]
    password_stdin: bool,
    /// Do not set a password; the user authenticates with a token or certificate
    #[arg(long, conflicts_with = "password_stdin")]
    no_password: bool,
}

/// Arguments of `update`.
#[derive(Debug, Args)]
pub struct Update {
    /// User to update
    name: String,
    #[command(flatten)]
    grants: GrantChanges,
    /// Add the user to a group
    #[arg(long, value_name = "GROUP")]
    group_add: Vec<String>,
    /// Remove the user from a group
    #[arg(long, value_name = "GROUP")]
    group_rm: Vec<String>,
    /// Disable the user, including their tokens and sockets
    #[arg(long)]
    disable: bool,
    /// Re-enable a disabled user
    #[arg(long, conflicts_with = "disable")]
    enable: bool,
}

/// Arguments of `passwd`.
#[derive(Debug, Args)]
pub struct Passwd {
    /// Username [default: the current user]
    name: Option<String>,
    /// Read the password from stdin (when changing your own password, put the current password on the first
    /// line)
    #[arg(long)]
    password_stdin: bool,
    /// Remove the password
    #[arg(long)]
    remove: bool,
}

impl Users {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Users::Create(arguments) => arguments.run(context).await,
            Users::Inspect(arguments) => arguments.run(|name| InspectUser { name }, context).await,
            Users::Ls(listing) => list(&context.client.call(ListUsers {}).await?).print(&listing),
            Users::Invitation(command) => command.run(context).await,
            Users::Totp(command) => command.run(context).await,
            Users::Passwd(arguments) => arguments.run(context).await,
            Users::Rm { force, names } => {
                call_each(&names.names, |name| RemoveUser { name, force }, context).await
            }
            Users::Update(arguments) => {
                super::update(
                    &arguments.name,
                    |name| InspectUser { name },
                    |name, version, body| UpdateUser { name, version, body },
                    context,
                    |user| arguments.apply(user),
                )
                .await
            }
        }
    }
}

impl Create {
    async fn run(self, context: &Context) -> Result<()> {
        let before = context.client.call(GetIdentity {}).await?;
        let has_password = self.password_stdin || !self.no_password && crate::terminal::stdin_is_terminal();
        let password = if has_password { new_password(self.password_stdin)? } else { String::new() };
        let user = User {
            name: self.name.clone(),
            grants: self.grant,
            groups: self.group.into_iter().collect(),
            ..User::default()
        };
        super::create(&self.name, CreateUser { body: NewUser { user, password } }, context).await?;
        if !has_password && !self.no_password {
            eprintln!(
                "{0} has no password. The password prompt was skipped because stdin is not a terminal. To \
                 set a password, run: gantry user passwd {0} --password-stdin",
                self.name
            );
        }
        if !before.has_users {
            eprintln!(
                "This is the first user, so access control is now enabled.\n  - The root account keeps full access, but only through a node's local socket.\n  - Every other Unix account now needs a Gantry user with the account's name.\n  - Every client certificate now needs a Gantry user with the name in the certificate.\n  - If a daemon has been serving a registry without authentication, that registry now requires a login, even for pulls."
            );
        }
        Ok(())
    }
}

impl Update {
    fn apply(&self, user: &mut User) -> Result<()> {
        self.grants.apply(&mut user.grants)?;
        user.groups = changed("group", std::mem::take(&mut user.groups), &self.group_add, &self.group_rm)?;
        user.disabled = self.disable || user.disabled && !self.enable;
        Ok(())
    }
}

impl Passwd {
    async fn run(self, context: &Context) -> Result<()> {
        let own = context.client.call(GetIdentity {}).await?;
        let name = self.name.unwrap_or_else(|| own.name.clone());
        let review = ReviewAccess { verb: "update".into(), kind: "rights".into(), ..ReviewAccess::default() };
        let any = context.client.call(review).await?;
        let current = match name == own.name && !any.allowed {
            true => login::password("Current password: ", self.password_stdin)?,
            false => String::new(),
        };
        let password = if self.remove { String::new() } else { new_password(self.password_stdin)? };
        context
            .client
            .call(SetPassword { name: name.clone(), body: NewPassword { password, current } })
            .await?;
        table::line(&name);
        if name == own.name && own.by.starts_with("session") && !self.remove {
            eprintln!("Your sessions have been revoked. Log in again: gantry login --cluster");
        }
        Ok(())
    }
}

fn list(users: &[RecordView<User>]) -> List {
    let columns = [
        ("NAME", "Name"),
        ("GRANTS", "Grants"),
        ("GROUPS", "Groups"),
        ("LOGIN METHOD", "Login"),
        ("STATE", "State"),
        ("CREATED", "Created"),
    ];
    let mut list = List::new(&columns, "Name");
    for shown in users {
        let user = &shown.record;
        let login = match &user.origin {
            Some(origin) => format!("provider {}", origin.provider),
            None if shown.has_totp == Some(true) => "password and code".to_owned(),
            None if shown.has_password == Some(true) => "password".to_owned(),
            None => "token or certificate".to_owned(),
        };
        list.push([
            ("Name", user.name.clone()),
            ("Grants", joined(&user.grants)),
            ("Groups", joined(&user.groups)),
            ("Login", login),
            ("State", if user.disabled { "disabled" } else { "active" }.to_owned()),
            ("Created", created(shown)),
        ]);
    }
    list
}
