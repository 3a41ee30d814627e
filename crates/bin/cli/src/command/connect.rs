//! `gantry connect`: checks a server, and makes it the one that Gantry's commands go to.

use crate::client::Client;
use crate::endpoint::store::{Entry, TlsFiles};
use crate::endpoint::{DEFAULT, EndpointOptions};
use crate::error::{Error, Result};
use crate::host::{Host, TlsFlags};
use crate::table;
use clap::Args;
use gantry_endpoints::auth::GetIdentity;

/// Arguments of `gantry connect`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Name of the context to save [default: the server's hostname]
    #[arg(long, conflicts_with = "off")]
    name: Option<String>,
    /// Go back to the local daemon, or to the context that Docker uses
    #[arg(long)]
    off: bool,
    /// [USER@]HOST[:PORT] as for ssh, or the name of a saved context
    #[arg(required_unless_present = "off", conflicts_with = "off")]
    server: Option<String>,
}

/// Checks the server and saves it. If the check fails, nothing changes.
pub async fn run(Arguments { name, server, .. }: Arguments, choice: &EndpointOptions) -> Result<()> {
    let Some(server) = server.filter(|it| it != DEFAULT || name.is_some()) else {
        choice.set_connected(None)?;
        eprintln!("Current context is now {:?}", choice.current());
        return Ok(());
    };
    let store = choice.store();
    let (name, host) = if name.is_none() && store.has(&server) {
        let host = choice.host(&server)?;
        (server, host)
    } else {
        let address = if server.contains("://") { server } else { format!("ssh://{server}") };
        let Host::Ssh(ssh) = Host::parse(&address, &TlsFlags::default())? else {
            return Err(Error::invalid(
                "expected an SSH address. Save other ones with `gantry context create` first",
            ));
        };
        (name.unwrap_or_else(|| ssh.hostname().replace(':', "-")), Host::Ssh(ssh))
    };
    if name == DEFAULT || store.has(&name) && choice.host(&name)? != host {
        return Err(Error::invalid(format!(
            "context {name:?} already leads to {}. Choose another --name, or remove it with `gantry context rm`",
            choice.host(&name)?
        )));
    }
    let client = Client::new(host.clone()).with_token(crate::sessions::token(&choice.config_dir, &host)?);
    let identity = match client.call(GetIdentity {}).await {
        Ok(identity) => format!(" as {}", identity.name),
        // The server works, and the user can log in once it is the current one.
        Err(Error::Daemon { status: 401, .. }) => ". Now run `gantry login --cluster`".to_owned(),
        Err(error) => {
            if let Host::Ssh(ssh) = &host {
                ssh.disconnect().await;
            }
            return Err(error.about(&format!("failed to connect to {host}")));
        }
    };
    if !store.has(&name) {
        let mut entry = Entry::new(&name);
        entry.point_at(&host.to_string(), false, &TlsFiles::default())?;
        store.add(&entry)?;
    }
    choice.set_connected(Some(&name))?;
    table::line(&format!("Connected to {host} (context {name:?}){identity}"));
    if choice.current() != name {
        eprintln!("WARNING: GANTRY_HOST, DOCKER_HOST or DOCKER_CONTEXT overrides this. Unset the variable");
    }
    Ok(())
}
