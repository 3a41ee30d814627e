//! `gantry dashboard`: the panel in a browser on this machine, wherever the managers are.
//!
//! The browser talks to this process, which passes every connection on through the API. So no node has to listen for it.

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

/// The usual port.
const PORT: u16 = 9321;

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Port on this machine [default: 9321, or another one if that is taken]
    #[arg(long)]
    port: Option<u16>,
    /// Only print the address
    #[arg(long)]
    no_browser: bool,
    /// Another manager that takes over if the first one does not answer; its address is like that of --host
    #[arg(long, value_name = "HOST")]
    fallback_host: Vec<String>,
}

/// Serves the panel until it is interrupted.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let own = Arc::clone(&context.client);
    let fallbacks = arguments.fallback_host.iter().map(|address| {
        Ok(Arc::new(Client::new(own.host().another(address)?).with_token(own.token().map(str::to_owned))))
    });
    let managers = Arc::new(Managers::new(Arc::clone(&own), fallbacks.collect::<Result<_>>()?));
    let link = own.call(CreateDashboardLink {}).await?;
    managers.refresh_loop().await;
    let listener = listen(arguments.port).await?;
    let port = listener.local_addr().map_err(|source| io_error("look at the own port", source))?.port();
    let address = format!("http://localhost:{port}/#token={}", link.token);
    println!("The link is good for one browser. Ctrl-C ends the panel.\nThe panel is at {address}");
    let _page = if arguments.no_browser { None } else { open(&address) };
    loop {
        let (browser, _) =
            listener.accept().await.map_err(|source| io_error("wait for the browser", source))?;
        let managers = Arc::clone(&managers);
        gantry_task::spawn(async move { managers.proxy(browser).await });
    }
}

fn io_error(operation: &str, source: std::io::Error) -> Error {
    Error::Io { operation: operation.to_owned(), source }
}

async fn listen(port: Option<u16>) -> Result<TcpListener> {
    let operation = |port: u16| format!("listen on port {port} of this machine");
    match TcpListener::bind(("127.0.0.1", port.unwrap_or(PORT))).await {
        Err(error) if port.is_none() && error.kind() == ErrorKind::AddrInUse => {
            TcpListener::bind(("127.0.0.1", 0)).await.map_err(|source| io_error(&operation(0), source))
        }
        other => other.map_err(|source| io_error(&operation(port.unwrap_or(PORT)), source)),
    }
}

/// Opens the address if there is a desktop. Other users can read command lines, so the address stands in a file, which is
/// there as long as the result.
pub fn open(address: &str) -> Option<tempfile::NamedTempFile> {
    let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    let mut page = has_desktop.then(|| tempfile::Builder::new().suffix(".html").tempfile().ok())??;
    let address = address.replace('&', "&amp;").replace('"', "%22");
    write!(page, "<!doctype html><meta http-equiv=refresh content=\"0;url={address}\">").ok()?;
    let nothing = Stdio::null;
    let mut command = Command::new("xdg-open");
    // The address is on the screen in any case.
    drop(command.arg(page.path()).stdin(nothing()).stdout(nothing()).stderr(nothing()).spawn());
    Some(page)
}
