//! `gantry login --cluster` and `gantry logout --cluster`: authentication to the daemon.

use super::token::id_of;
use crate::command::prompt;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::{sessions, table};
use gantry_api::error::ErrorKind;
use gantry_endpoints::auth::{PasswordLogin, RemoveToken};
use gantry_rbac::api::{IssuedToken, Login};

/// Reads a password from stdin or prompts for it on the terminal.
pub fn password(question: &str, from_stdin: bool) -> Result<String> {
    let password = match from_stdin {
        true => prompt::line("")?,
        false if crate::terminal::stdin_is_terminal() => prompt::secret(question)?,
        false => {
            return Err(Error::invalid(
                "cannot prompt for a password without a terminal: use --password-stdin",
            ));
        }
    };
    if password.is_empty() { Err(Error::invalid("the password must not be empty")) } else { Ok(password) }
}

/// Fails if the client connects over TCP without verifying the daemon's certificate.
pub fn check_host(context: &Context) -> Result<()> {
    match context.client.host() {
        host @ Host::Tcp { tls, .. } if !tls.as_ref().is_some_and(|tls| tls.verify) => {
            Err(Error::invalid(format!(
                "refusing to send credentials to unverified host {host}. To verify the host's TLS \
                 certificate, use --tlsverify and --tlscacert"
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
            prompt::line(&format!("Username for {}: ", context.client.host()))?
        }
        None => {
            return Err(Error::invalid("cannot prompt for a username without a terminal: use --username"));
        }
    };
    let mut login = Login { user, password: password("Password: ", from_stdin)?, code: String::new() };
    let issued = match context.client.call(PasswordLogin { body: login.clone() }).await {
        Err(Error::Daemon { kind: Some(ErrorKind::CodeRequired), .. }) => {
            login.code = code(from_stdin)?;
            context.client.call(PasswordLogin { body: login }).await
        }
        other => other,
    };
    keep(&issued?, context)
}

/// Reads a one-time code from the next line of stdin, or prompts for it.
pub fn code(from_stdin: bool) -> Result<String> {
    let code = prompt::line(if from_stdin { "" } else { "One-time code: " })?;
    match code.trim() {
        "" => Err(Error::invalid(
            "a one-time code is required. With --password-stdin, put it on the second line",
        )),
        code => Ok(code.to_owned()),
    }
}

/// Reads a new password, asking for confirmation if it is typed interactively.
pub fn new_password(from_stdin: bool) -> Result<String> {
    let password = password("New password: ", from_stdin)?;
    if !from_stdin && prompt::secret("Confirm password: ")? != password {
        return Err(Error::invalid("the passwords do not match"));
    }
    Ok(password)
}

/// Saves a new session token for subsequent commands.
pub fn keep(issued: &IssuedToken, context: &Context) -> Result<()> {
    sessions::set(&context.config_dir, context.client.host(), Some(&issued.token))?;
    table::line(&format!("Logged in as {} until {:.0}", issued.record.user, issued.record.expires_at));
    if sessions::of_variable().is_some() {
        eprintln!(
            "WARNING: {} is set, so the token in that variable takes precedence over the session that you \
             just started",
            sessions::TOKEN_VARIABLE
        );
    }
    Ok(())
}

/// Revokes the session on the daemon and deletes the saved token.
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
        // 401 means that the session has already expired or been revoked.
        Ok(()) | Err(Error::Daemon { status: 401, .. }) => table::line(&format!("Logged out of {host}")),
        Err(error) => {
            return Err(error.about(&format!(
                "session {} was removed locally but could not be revoked on the cluster",
                id_of(&token)
            )));
        }
    }
    Ok(())
}
