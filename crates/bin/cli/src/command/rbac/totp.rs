//! `gantry user totp …`

use super::login;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Subcommand;
use gantry_endpoints::auth::{DisableTotp, EnableTotp, GetIdentity, ReviewAccess};
use gantry_rbac::api::{BothFactors, NewTotp};

/// Subcommands of `gantry user totp`.
#[derive(Debug, Subcommand)]
pub enum Totp {
    /// Let a user log in with the password alone again
    Disable {
        /// Read your password and a code from stdin, one per line
        #[arg(long)]
        password_stdin: bool,
        /// Username [default: the current user]
        name: Option<String>,
    },
    /// Require a code from an authenticator app when you log in, and print recovery codes
    Enable {
        /// Read your password and then the first code from stdin, one per line
        #[arg(long)]
        password_stdin: bool,
    },
}

impl Totp {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        let own = context.client.call(GetIdentity {}).await?;
        match self {
            Self::Disable { password_stdin, name } => {
                let (name, mut body) = (name.unwrap_or_else(|| own.name.clone()), BothFactors::default());
                let review =
                    ReviewAccess { verb: "update".into(), kind: "rights".into(), ..ReviewAccess::default() };
                if name == own.name && !context.client.call(review).await?.allowed {
                    body.password = login::password("Password: ", password_stdin)?;
                    body.code = login::code(password_stdin)?;
                }
                context.client.call(DisableTotp { name: name.clone(), body }).await?;
                table::line(&name);
            }
            Self::Enable { password_stdin } => {
                if own.has_totp != Some(false) {
                    return Err(Error::invalid(format!(
                        "cannot turn on one-time codes for {}: that needs a manager, and a user who has a password \
                         and no codes yet",
                        own.name
                    )));
                }
                let (password, mut bytes) = (login::password("Password: ", password_stdin)?, [0; 20]);
                getrandom::fill(&mut bytes)
                    .map_err(|error| Error::Stream(format!("failed to generate a secret: {error}")))?;
                let secret = data_encoding::BASE32_NOPAD.encode(&bytes);
                eprintln!("Add this key to your authenticator app: {secret}");
                let body = NewTotp { password, secret, code: login::code(password_stdin)? };
                let codes = context.client.call(EnableTotp { name: own.name, body }).await?;
                eprintln!("Keep these recovery codes in a safe place. Each replaces a one-time code once:");
                codes.iter().for_each(|code| table::line(code));
            }
        }
        Ok(())
    }
}
