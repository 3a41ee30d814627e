//! `gantry system dial-stdio`: proxies stdin and stdout to the daemon. Remote clients run it over SSH, and
//! some CLI plugins run it locally.

use crate::client::connect::connect;
use crate::context::Context;
use crate::error::{Error, Result};
use std::os::fd::AsFd;
use tokio::io::{AsyncWriteExt, copy, split, stdin};

/// Copies data between stdio and the daemon connection until the daemon closes the connection.
pub async fn run(context: &Context) -> Result<()> {
    let (mut from_daemon, mut to_daemon) = split(connect(context.client.host()).await?);
    gantry_task::spawn(async move {
        // Ignore write errors: the client detects a failure from the response or its absence.
        let _ = copy(&mut stdin(), &mut to_daemon).await;
        let _ = to_daemon.shutdown().await;
    });
    // Bypass the standard library's line-buffered stdout, which would scan all data for newlines.
    let out = std::io::stdout().as_fd().try_clone_to_owned().map_err(Error::io("duplicate stdout"))?;
    let copied = copy(&mut from_daemon, &mut tokio::fs::File::from_std(out.into())).await;
    copied.map(drop).map_err(Error::printing("forward the daemon's response"))
}
