//! `gantry plugin create`

use crate::client::Call;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::pipe::pipe;
use crate::table;
use clap::Args;
use gantry_endpoints::docker::CreatePlugin;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Arguments of `gantry plugin create`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Compress the context using gzip (ignored)
    #[arg(long, hide = true)]
    compress: bool,
    /// Name of the new plugin
    plugin: String,
    /// Directory containing config.json and rootfs
    #[arg(value_name = "PLUGIN-DATA-DIR")]
    dir: PathBuf,
}

/// Uploads the directory as a tar archive to create the plugin.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let Arguments { plugin, dir, .. } = arguments;
    for path in ["config.json", "rootfs"].map(|name| dir.join(name)) {
        path.metadata().map_err(Error::io(format!("read {}", path.display())))?;
    }
    let (archive, writer) =
        pipe(move |to| pack(&dir, to).map_err(Error::io(format!("archive {}", dir.display()))));
    let call = Call::from(CreatePlugin { name: plugin.clone() });
    let sent = context.client.execute(call.stream(archive, "application/x-tar")).await;
    writer.end().await.and(sent).map(|()| table::line(&plugin))
}

fn pack(dir: &Path, to: &mut dyn Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(to);
    archive.append_path_with_name(dir.join("config.json"), "config.json")?;
    archive.follow_symlinks(false);
    archive.append_dir_all("rootfs", dir.join("rootfs").canonicalize()?)?;
    archive.finish()
}
