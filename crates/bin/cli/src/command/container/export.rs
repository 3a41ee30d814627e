//! `gantry export`

use crate::client::frames;
use crate::command::image::save::to_file_or_stdout;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::unpack::{Owners, unpack};
use clap::Args;
use gantry_endpoints::docker::ExportContainer;
use gantry_endpoints::node::InspectBundle;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use tokio_util::io::SyncIoBridge;

/// Arguments of `gantry export`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Write to a file, instead of STDOUT
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Write an OCI bundle (rootfs and config.json) to a new directory, instead of an archive
    #[arg(long, value_name = "DIR", conflicts_with = "output")]
    bundle: Option<PathBuf>,
    /// Container name or ID
    container: String,
}

/// Writes a container's file system as a tar archive, or the container as an OCI bundle.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    match arguments.bundle {
        Some(dir) => export_bundle(arguments.container, dir, context).await,
        None => export(&arguments.container, arguments.output.as_deref(), context).await,
    }
}

async fn export_bundle(id: String, dir: PathBuf, context: &Context) -> Result<()> {
    let is_empty = || std::fs::read_dir(&dir).is_ok_and(|mut entries| entries.next().is_none());
    let operation = format!("write the bundle to {}", dir.display());
    if dir.symlink_metadata().is_ok() && !is_empty() {
        return Err(Error::invalid(format!("cannot {operation}: it exists and is not an empty directory")));
    }
    let bundle = context.client.call(InspectBundle { id }).await?;
    let response = context.client.send(ExportContainer { id: bundle.id.clone() }).await?;
    let archive = SyncIoBridge::new(Box::pin(frames::reader(response)));
    let owners = if rustix::process::geteuid().is_root() { Owners::Archive } else { Owners::Caller };
    let config = bundle.config;
    let written = gantry_task::spawn_blocking(move || write_bundle(&dir, &config, archive, owners)).await;
    written.map_err(io::Error::other).flatten().map_err(Error::io(operation))?;
    for warning in &bundle.warnings {
        eprintln!("WARNING: {warning}");
    }
    if owners == Owners::Caller {
        eprintln!(
            "WARNING: the bundle does not include file owners and setuid bits, which only root can set"
        );
    }
    Ok(())
}

/// Writes a bundle to a temporary directory and renames it to `dir`, so that `dir` is never incomplete.
fn write_bundle(
    dir: &Path,
    config: &impl serde::Serialize,
    archive: impl Read,
    owners: Owners,
) -> io::Result<()> {
    use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
    let dir = std::path::absolute(dir)?;
    // Other users must not reach the image's setuid programs or the environment in the configuration.
    let mut temporary = tempfile::Builder::new()
        .prefix(".gantry-bundle-")
        .permissions(std::fs::Permissions::from_mode(0o700))
        .tempdir_in(dir.parent().unwrap_or(&dir))?;
    let rootfs = temporary.path().join("rootfs");
    std::fs::create_dir(&rootfs)?;
    // The umask must not keep the container's users out.
    std::fs::set_permissions(&rootfs, std::fs::Permissions::from_mode(0o755))?;
    unpack(archive, &rootfs, owners, Path::to_owned)?;
    let file = std::fs::File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(temporary.path().join("config.json"));
    serde_json::to_writer_pretty(file?, config)?;
    std::fs::rename(temporary.path(), &dir)?;
    temporary.disable_cleanup(true);
    Ok(())
}

/// Exports the filesystem of container `name` to `output`, or to standard output if `None`.
pub async fn export(name: &str, output: Option<&Path>, context: &Context) -> Result<()> {
    to_file_or_stdout(context, ExportContainer { id: name.into() }.into(), output).await
}
