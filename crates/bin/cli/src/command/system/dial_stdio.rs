//! `gantry system dial-stdio`: a connection to the daemon on standard input and output. Clients on other machines run it
//! through ssh, and some plug-ins run it here.

use crate::client::connect::connect;
use crate::context::Context;
use crate::error::{Error, Result};
use std::os::fd::AsFd;
use tokio::io::{AsyncWriteExt, copy, split, stdin};

/// Copies in both directions until the daemon closes the connection.
pub async fn run(context: &Context) -> Result<()> {
    let (mut from_daemon, mut to_daemon) = split(connect(context.client.host()).await?);
    gantry_task::spawn(async move {
        // If the daemon no longer reads, its answer or its silence tells the client.
        let _ = copy(&mut stdin(), &mut to_daemon).await;
        let _ = to_daemon.shutdown().await;
    });
    // The standard library's stdout would look for ends of lines in all of it.
    let out = std::io::stdout().as_fd().try_clone_to_owned().map_err(Error::io("use standard output"))?;
    let copied = copy(&mut from_daemon, &mut tokio::fs::File::from_std(out.into())).await;
    copied.map(drop).map_err(Error::printing("pass on the daemon's answer"))
}
