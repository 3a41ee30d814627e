//! `gantry login`

use crate::auth::{self, CredentialLocation, Credentials};
use crate::command::{prompt, rbac};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_endpoints::docker::CheckAuth;
use std::io::{Read, stdin};

/// Arguments of `gantry login`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Log in to the daemon as a cluster user instead of to a registry
    #[arg(long, conflicts_with_all = ["server", "password"])]
    cluster: bool,
    /// Log in with a browser through this OpenID Connect provider (requires --cluster)
    #[arg(long, value_name = "NAME", requires = "cluster", conflicts_with_all = ["username", "password_stdin"])]
    provider: Option<String>,
    /// Password or Personal Access Token (PAT)
    #[arg(short, long)]
    password: Option<String>,
    /// Take the Password or Personal Access Token (PAT) from stdin
    #[arg(long)]
    password_stdin: bool,
    /// Username
    #[arg(short, long)]
    username: Option<String>,
    /// Registry server [default: Docker Hub]
    #[arg(value_name = "SERVER")]
    server: Option<String>,
}

/// Checks credentials with the registry, then stores them.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    if let Some(provider) = &arguments.provider {
        return rbac::browser::log_in(provider, context).await;
    }
    if arguments.cluster {
        return rbac::login::with_password(arguments.username, arguments.password_stdin, context).await;
    }
    let server = auth::server_key(arguments.server.as_deref().unwrap_or_default().trim_end_matches('/'));
    let mut config = context.config()?;
    let credentials = if arguments.username.is_none() && !arguments.password_stdin {
        match config.credentials(&server)? {
            Some(known) => known,
            None => ask(&arguments, &server)?,
        }
    } else {
        ask(&arguments, &server)?
    };
    if arguments.password.is_some() {
        eprintln!("WARNING! Using --password via the CLI is insecure. Use --password-stdin.");
    }
    let body = auth::auth_config(&credentials, &server);
    let answer = context.client.call(CheckAuth { body }).await?;
    let token = answer.identity_token;
    let keep = if token.is_empty() {
        credentials
    } else {
        Credentials { token, password: String::new(), ..credentials }
    };
    if let CredentialLocation::File(path) = config.store(&server, &keep)? {
        eprintln!(
            "WARNING! Your credentials are stored unencrypted in '{}' (readable only by you).",
            path.display()
        );
        eprintln!("Configure a credential helper to remove this warning.");
    }
    let status = &answer.status;
    table::line(if status.is_empty() { "Login Succeeded" } else { status });
    Ok(())
}

fn ask(arguments: &Arguments, server: &str) -> Result<Credentials> {
    let conflict = arguments.password.is_some() && arguments.password_stdin;
    if conflict {
        return Err(Error::invalid(
            "conflicting options: --password and --password-stdin are mutually exclusive",
        ));
    }
    if arguments.password_stdin && arguments.username.is_none() {
        return Err(Error::invalid("the --password-stdin option requires --username to be set"));
    }
    let user = match &arguments.username {
        Some(user) => user.clone(),
        None if crate::terminal::stdin_is_terminal() => prompt::line(&format!("Username for {server}: "))?,
        None => {
            return Err(Error::invalid(
                "cannot perform an interactive login from a non TTY device: use --username and \
                 --password-stdin",
            ));
        }
    };
    let password = match &arguments.password {
        Some(password) => password.clone(),
        None if arguments.password_stdin => {
            let mut text = String::new();
            stdin().read_to_string(&mut text).map_err(Error::io("read the password from STDIN"))?;
            text.trim_end_matches(['\r', '\n']).to_owned()
        }
        None => prompt::secret("Password: ")?,
    };
    if user.is_empty() || password.is_empty() {
        return Err(Error::invalid("username and password must not be empty"));
    }
    Ok(Credentials { user, password, token: String::new() })
}
