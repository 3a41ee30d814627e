//! `gantry login --cluster` and `gantry logout --cluster`: a session at the daemon itself.

use super::token::id_of;
use crate::command::prompt;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::{sessions, table};
use gantry_endpoints::auth::{PasswordLogin, RemoveToken};
use gantry_rbac::api::{IssuedToken, Login};

/// Reads a password: a line of stdin, or what is typed in a terminal.
pub fn password(question: &str, from_stdin: bool) -> Result<String> {
    let password = match from_stdin {
        true => prompt::line("")?,
        false if crate::terminal::stdin_is_terminal() => prompt::secret(question)?,
        false => {
            return Err(Error::invalid(
                "there is no terminal in which to ask for the password: use --password-stdin",
            ));
        }
    };
    if password.is_empty() { Err(Error::invalid("the password must not be empty")) } else { Ok(password) }
}

/// Refuses a daemon that could be anybody.
pub fn check_host(context: &Context) -> Result<()> {
    match context.client.host() {
        host @ Host::Tcp { tls, .. } if !tls.as_ref().is_some_and(|tls| tls.verify) => {
            Err(Error::invalid(format!(
                "nobody has checked that {host} is the daemon, so it gets no password: use --tlsverify, and --tlscacert"
            )))
        }
        _ => Ok(()),
    }
}

/// Logs in with a password.
pub async fn with_password(user: Option<String>, from_stdin: bool, context: &Context) -> Result<()> {
    check_host(context)?;
    let user = match user {
        Some(user) => user,
        None if !from_stdin && crate::terminal::stdin_is_terminal() => {
            prompt::line(&format!("User at {}: ", context.client.host()))?
        }
        None => {
            return Err(Error::invalid("there is no terminal in which to ask for the user: use --username"));
        }
    };
    let login = Login { user, password: password("Password: ", from_stdin)? };
    keep(&context.client.call(PasswordLogin { body: login }).await?, context)
}

/// Keeps a new session for the following commands.
pub fn keep(issued: &IssuedToken, context: &Context) -> Result<()> {
    sessions::set(&context.config_dir, context.client.host(), Some(&issued.token))?;
    table::line(&format!("Logged in as {} until {:.0}", issued.record.user, issued.record.expires_at));
    if sessions::of_variable().is_some() {
        eprintln!("WARNING: {} is set, and goes before this session", sessions::TOKEN_VARIABLE);
    }
    Ok(())
}

/// Ends the session at the daemon, and forgets it.
pub async fn out(context: &Context) -> Result<()> {
    let host = context.client.host();
    let Some(token) = sessions::get(&context.config_dir, host) else {
        table::line(&format!("Not logged in to {host}"));
        return Ok(());
    };
    let request = RemoveToken { name: id_of(&token).into() };
    let ended = context.client.with_token(Some(token.clone())).call(request).await;
    sessions::set(&context.config_dir, host, None)?;
    match ended {
        // It has ended already.
        Ok(()) | Err(Error::Daemon { status: 401, .. }) => table::line(&format!("Logged out of {host}")),
        Err(error) => {
            return Err(
                error.about(&format!("the session {} is forgotten here, but not ended", id_of(&token)))
            );
        }
    }
    Ok(())
}
