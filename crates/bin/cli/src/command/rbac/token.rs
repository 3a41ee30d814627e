//! `gantry token …`

use super::{GRANTS_HELP, created, joined};
use crate::command::each::call_each;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::Subcommand;
use gantry_endpoints::auth::{CreateToken, ListTokens, RemoveToken};
use gantry_rbac::Grant;
use gantry_rbac::api::{NewToken, RecordView, TOKEN_PREFIX};
use gantry_rbac::record::Token;
use jiff::Timestamp;

/// Subcommands of `gantry token`.
#[derive(Debug, Subcommand)]
pub enum Tokens {
    /// Create a token and print it (it cannot be retrieved later)
    #[command(after_help = GRANTS_HELP)]
    Create {
        /// User who owns the token [default: the current user]
        #[arg(short, long)]
        user: Option<String>,
        /// Token lifetime (e.g. 15m, 12h, 90d)
        #[arg(long, value_name = "DURATION", default_value = "30d", value_parser = lifetime, visible_alias = "ttl")]
        expires: u64,
        /// Restrict the token to this grant (a token never has more permissions than its user)
        #[arg(long, value_name = "GRANT")]
        only: Vec<Grant>,
        /// Token description
        #[arg(long, default_value = "", hide_default_value = true)]
        description: String,
    },
    /// List your tokens and sessions (administrators see those of all users)
    #[command(visible_alias = "list")]
    Ls {
        /// Only show this user's tokens and sessions
        #[arg(short, long)]
        user: Option<String>,
        /// Output options
        #[command(flatten)]
        listing: ListOptions,
    },
    /// Revoke one or more tokens or sessions, even if they are in use
    #[command(visible_aliases = ["remove", "revoke"])]
    Rm {
        /// Revoke all of this user's tokens and sessions
        #[arg(short, long, conflicts_with = "ids")]
        user: Option<String>,
        /// Token or session IDs
        #[arg(value_name = "ID", required_unless_present = "user")]
        ids: Vec<String>,
    },
}

#[derive(Debug, thiserror::Error)]
#[error("expected a duration of at least one second, such as 15m, 12h or 90d")]
pub(super) struct InvalidLifetime;

/// Parses a Go duration or a number of days (`90d`) into seconds.
pub(super) fn lifetime(text: &str) -> Result<u64, InvalidLifetime> {
    let seconds = gantry_model::duration::parse_with_days(text).ok().map(|it| it.as_secs());
    seconds.filter(|seconds| *seconds > 0).ok_or(InvalidLifetime)
}

async fn of_user(user: Option<String>, context: &Context) -> Result<Vec<RecordView<Token>>> {
    context.client.call(ListTokens { user }).await
}

impl Tokens {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Tokens::Create { user, expires, only, description } => {
                let wanted =
                    NewToken { user: user.unwrap_or_default(), lifetime: expires, description, only };
                let issued = context.client.call(CreateToken { body: wanted }).await?;
                table::line(&issued.token);
                Ok(())
            }
            Tokens::Ls { user, listing } => list(of_user(user, context).await?).print(&listing),
            Tokens::Rm { user: Some(user), .. } => {
                let ids: Vec<String> = of_user(Some(user.clone()), context)
                    .await?
                    .into_iter()
                    .map(|shown| shown.record.name)
                    .collect();
                if ids.is_empty() {
                    return Err(Error::invalid(format!(
                        "{user} has no tokens or sessions that you have permission to see"
                    )));
                }
                // Revoke the current token last, since it authenticates the other requests.
                let (own, others): (Vec<_>, Vec<_>) =
                    ids.into_iter().partition(|id| context.client.token().map(id_of) == Some(id));
                call_each(&[others, own].concat(), |name| RemoveToken { name }, context).await
            }
            Tokens::Rm { ids, .. } => {
                let ids: Vec<String> = ids.iter().map(|id| id_of(id).to_owned()).collect();
                call_each(&ids, |name| RemoveToken { name }, context).await
            }
        }
    }
}

/// Returns the ID part of a token. Request paths are logged, so they must not contain the token's secret
/// part.
pub fn id_of(text: &str) -> &str {
    text.strip_prefix(TOKEN_PREFIX).and_then(|rest| rest.split('_').next()).unwrap_or(text)
}

fn list(mut tokens: Vec<RecordView<Token>>) -> List {
    let columns = [
        ("ID", "ID"),
        ("USER", "User"),
        ("TYPE", "Type"),
        ("ONLY", "Only"),
        ("CREATED", "Created"),
        ("EXPIRES IN", "Expires"),
        ("DESCRIPTION", "Description"),
    ];
    let mut list = List::new(&columns, "ID").with_fields(&[("EXPIRES AT", "ExpiresAt")]);
    tokens.sort_by_key(|shown| std::cmp::Reverse(shown.created_at));
    for shown in &tokens {
        let token = &shown.record;
        list.push([
            ("ID", token.name.clone()),
            ("User", token.user.clone()),
            ("Type", if token.session { "session" } else { "token" }.to_owned()),
            ("Only", joined(&token.only)),
            ("Created", created(shown)),
            ("Expires", units::age(token.expires_at, Timestamp::now())),
            ("ExpiresAt", units::stamp(token.expires_at)),
            ("Description", token.description.clone()),
        ]);
    }
    list
}
