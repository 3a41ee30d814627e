//! `gantry dashboard`: opens the cluster dashboard in a local browser.
//!
//! This process listens on localhost and tunnels each browser connection through the API, so no node needs to
//! expose a dashboard port.

mod managers;

use crate::client::Client;
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_endpoints::internal::CreateDashboardLink;
use managers::Managers;
use std::io::{ErrorKind, Write};
use std::process::{Command, Stdio};
use std::sync::Arc;
use tokio::net::TcpListener;

/// Default local port.
const PORT: u16 = gantry_model::ports::DASHBOARD;

/// Arguments of `gantry dashboard`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Local port to listen on [default: 9321, or a free port if that is in use]
    #[arg(long)]
    port: Option<u16>,
    /// Print the URL without opening a browser
    #[arg(long)]
    no_browser: bool,
    /// Manager to fail over to if the primary is unreachable (same format as --host)
    #[arg(long, value_name = "HOST")]
    fallback_host: Vec<String>,
}

/// Serves the dashboard until interrupted.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let own = Arc::clone(&context.client);
    let fallbacks = arguments.fallback_host.iter().map(|address| {
        Ok(Arc::new(Client::new(own.host().another(address)?).with_token(own.token().map(str::to_owned))))
    });
    let managers = Arc::new(Managers::new(Arc::clone(&own), fallbacks.collect::<Result<_>>()?));
    let link = own.call(CreateDashboardLink {}).await?;
    managers.refresh_loop().await;
    let listener = listen(arguments.port).await?;
    let port = listener.local_addr().map_err(|source| io_error("get the listening port", source))?.port();
    let address = format!("http://localhost:{port}/#token={}", link.token);
    println!(
        "The link can be used in only one browser. Press Ctrl-C to stop.\nThe dashboard is at {address}"
    );
    let _page = if arguments.no_browser { None } else { open(&address) };
    loop {
        let (browser, _) =
            listener.accept().await.map_err(|source| io_error("accept a browser connection", source))?;
        let managers = Arc::clone(&managers);
        gantry_task::spawn(async move { managers.proxy(browser).await });
    }
}

fn io_error(operation: &str, source: std::io::Error) -> Error {
    Error::Io { operation: operation.to_owned(), source }
}

async fn listen(port: Option<u16>) -> Result<TcpListener> {
    let operation = |port: u16| format!("listen on local port {port}");
    match TcpListener::bind(("127.0.0.1", port.unwrap_or(PORT))).await {
        Err(error) if port.is_none() && error.kind() == ErrorKind::AddrInUse => {
            TcpListener::bind(("127.0.0.1", 0)).await.map_err(|source| io_error(&operation(0), source))
        }
        other => other.map_err(|source| io_error(&operation(port.unwrap_or(PORT)), source)),
    }
}

/// If a desktop session is available, opens `address` in a browser.
///
/// Other users on this machine can read the browser's command line, so `address` is not passed as an
/// argument. Instead, the browser opens a temporary page that redirects to `address`. Dropping the returned
/// value deletes that page.
pub fn open(address: &str) -> Option<tempfile::NamedTempFile> {
    let opener = gantry_client::platform::opener()?;
    let mut page = tempfile::Builder::new().suffix(".html").tempfile().ok()?;
    let address = address.replace('&', "&amp;").replace('"', "%22");
    write!(page, "<!doctype html><meta http-equiv=refresh content=\"0;url={address}\">").ok()?;
    let nothing = Stdio::null;
    let mut command = Command::new(opener);
    // Best effort: the URL has already been printed.
    drop(command.arg(page.path()).stdin(nothing()).stdout(nothing()).stderr(nothing()).spawn());
    Some(page)
}
