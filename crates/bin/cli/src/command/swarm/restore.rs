//! `gantry swarm restore`

use super::repair::Confirmation;
use super::settings::Addresses;
use super::store::{Access, text_of};
use crate::backup_location::BackupLocation;
use crate::client::Call;
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_endpoints::cluster::RestoreStore;
use gantry_model::store::{RestoreRequest, StoreSpec};
use serde_json::json;
use std::io::Cursor;
use std::path::PathBuf;
use tokio::io::AsyncReadExt;

/// Arguments of `gantry swarm restore`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Backup to restore: a file, "-" for STDIN, or s3://BUCKET/KEY. If the swarm keeps its state in etcd and
    /// has lost all managers, you can give its etcd:// URL instead
    source: String,
    /// File containing the output of `gantry swarm store key` (not needed on a manager of the same swarm)
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Store to restore into: "embedded" or etcd://HOST:PORT,…[/PREFIX]
    #[arg(long)]
    store: Option<String>,
    #[command(flatten)]
    access: Access,
    #[command(flatten)]
    addresses: Addresses,
    #[command(flatten)]
    consent: Confirmation,
}

/// Restores the cluster state from a backup or from etcd.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let Arguments { source, access, .. } = &arguments;
    let is_etcd = source.starts_with("etcd://") || source.starts_with("etcds://");
    let (from, store, backup) = match arguments.store.as_deref() {
        // The target is embedded, so the etcd credentials apply only to the source.
        Some(url @ "embedded") if is_etcd => (
            Some(access.to(source)?),
            Some(StoreSpec { url: url.into(), ..StoreSpec::default() }),
            Vec::new(),
        ),
        None if is_etcd => (Some(access.to(source)?), None, Vec::new()),
        url if is_etcd => (Some(access.to(source)?), access.to_option(url)?, Vec::new()),
        url => (None, access.to_option(url)?, read(source).await?),
    };
    let key = arguments.key_file.as_deref().map(text_of).transpose()?.unwrap_or_default();
    let call = |dry_run: bool| {
        let request = json!(RestoreRequest {
            key: key.clone(),
            from: from.clone(),
            store: store.clone(),
            listen_addr: arguments.addresses.listen_addr.clone(),
            advertise_addr: arguments.addresses.advertise_addr.clone(),
            data_path_addr: arguments.addresses.data_path_addr.clone(),
            dry_run
        });
        let body = [format!("{request}\n").as_bytes(), &backup].concat();
        Call::from(RestoreStore {}).stream(Cursor::new(body), "application/octet-stream")
    };
    arguments.consent.carry_out(context, "restored", call).await
}

/// Reads the whole backup into memory so that it can be sent twice. The backup is sent once for the dry run
/// and again for the actual restore.
async fn read(source: &str) -> Result<Vec<u8>> {
    let (place, mut backup) = (BackupLocation::parse(source)?, Vec::new());
    place
        .read()
        .await?
        .read_to_end(&mut backup)
        .await
        .map_err(Error::io(format!("read the backup {place}")))?;
    Ok(backup)
}
