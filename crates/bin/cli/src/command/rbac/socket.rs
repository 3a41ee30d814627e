//! `gantry socket …`

use super::{GRANTS_HELP, Inspect, Names, changed, created, joined};
use crate::command::each::call_each;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use clap::Subcommand;
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::auth::{CreateSocket, InspectSocket, ListSockets, RemoveSocket, UpdateSocket};
use gantry_rbac::Grant;
use gantry_rbac::api::RecordView;
use gantry_rbac::record::{ROOT, Socket};
use std::io::IsTerminal;
use std::path::Path;

/// Subcommands of `gantry socket`.
#[derive(Debug, Subcommand)]
pub enum Sockets {
    /// Create a restricted API socket on every node and print its path
    #[command(after_help = GRANTS_HELP)]
    Create {
        /// Socket name [default: random]
        name: Option<String>,
        /// Limit the socket's clients to the permissions in this grant
        #[arg(long, value_name = "GRANT", required = true)]
        only: Vec<Grant>,
    },
    /// Display detailed information on one or more sockets
    Inspect(Inspect),
    /// List sockets
    #[command(visible_alias = "list")]
    Ls(ListOptions),
    /// Remove one or more sockets and disconnect their clients
    #[command(visible_alias = "remove")]
    Rm(Names),
    /// Update the permissions of a socket
    #[command(after_help = GRANTS_HELP)]
    Update {
        /// Socket name
        name: String,
        /// Add a grant
        #[arg(long, value_name = "GRANT")]
        only_add: Vec<Grant>,
        /// Revoke a grant
        #[arg(long, value_name = "GRANT")]
        only_rm: Vec<Grant>,
    },
}

impl Sockets {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Sockets::Create { name, only } => {
                create(Socket { name: name.unwrap_or_default(), only, ..Socket::default() }, context).await
            }
            Sockets::Inspect(arguments) => arguments.run(|name| InspectSocket { name }, context).await,
            Sockets::Ls(listing) => list(&context.client.call(ListSockets {}).await?).print(&listing),
            Sockets::Rm(Names { names }) => call_each(&names, |name| RemoveSocket { name }, context).await,
            Sockets::Update { name, only_add, only_rm } => {
                super::update(
                    &name,
                    |name| InspectSocket { name },
                    |name, version, body| UpdateSocket { name, version, body },
                    context,
                    |socket: &mut Socket| {
                        socket.only = changed("grant", socket.only.drain(..), &only_add, &only_rm)?;
                        Ok(())
                    },
                )
                .await
            }
        }
    }
}

async fn create(socket: Socket, context: &Context) -> Result<()> {
    ensure_cluster(context).await?;
    let shown = context.client.call(CreateSocket { body: socket.clone() }).await?;
    let path = shown.path.unwrap_or_default();
    table::line(&path);
    if let Some(dir) = Path::new(&path).parent().filter(|_| std::io::stdout().is_terminal()) {
        eprintln!(
            "\nTo use the socket in a container, mount the directory that contains the socket, because the directory persists across daemon restarts:\n  -v {}:/run/api:ro -e DOCKER_HOST=unix:///run/api/docker.sock",
            dir.display()
        );
    }
    Ok(())
}

fn list(sockets: &[RecordView<Socket>]) -> List {
    let columns =
        [("NAME", "Name"), ("ONLY", "Only"), ("USER", "User"), ("PATH", "Path"), ("CREATED", "Created")];
    let mut list = List::new(&columns, "Name");
    for shown in sockets {
        let Socket { name, only, user } = &shown.record;
        list.push([
            ("Name", name.clone()),
            ("Only", joined(only)),
            ("User", if user.is_empty() { ROOT } else { user }.to_owned()),
            ("Path", shown.path.clone().unwrap_or_default()),
            ("Created", created(shown)),
        ]);
    }
    list
}
