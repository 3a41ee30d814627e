//! `gantry backup …`

use super::settings::Listing;
use super::{plan, prompt};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List};
use clap::{Args, Subcommand};
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::plans::{InitBackups, ListBackups, RestoreBackup};
use gantry_endpoints::resources::PutResource;
use gantry_model::backup::BackupView;
use gantry_model::digest::Digest;
use gantry_resources::backup_config::{BackupConfig, NAME, VARIABLES};
use gantry_resources::{RawResource, Resource};
use std::path::{Path, PathBuf};

/// Subcommands of `gantry backup`.
#[derive(Debug, Subcommand)]
pub enum Backup {
    /// Back up a service now
    Create {
        /// Exit immediately instead of waiting for the backup
        #[arg(short, long)]
        detach: bool,
        /// Service name or ID
        service: String,
    },
    /// Set where the cluster stores backups
    Init(Init),
    /// List the backups of a service
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        listing: Listing,
        /// Service name or ID
        service: String,
    },
    /// Replace the data of a service with a backup
    Restore {
        /// Exit immediately instead of waiting for the restore
        #[arg(short, long)]
        detach: bool,
        /// Do not prompt for confirmation
        #[arg(short, long)]
        force: bool,
        /// Service name or ID
        service: String,
        /// Backup ID [default: the latest backup]
        backup: Option<String>,
    },
}

/// Arguments of `gantry backup init`.
#[derive(Debug, Args)]
pub struct Init {
    /// File with the backup password. If the file does not exist, a new password is written to it
    #[arg(long, value_name = "FILE")]
    password_file: PathBuf,
    /// When to back up the cluster state, in job schedule syntax [default: 0 3 * * *]
    #[arg(long, value_name = "TIMES")]
    schedule: Option<String>,
    /// A directory that all nodes share, or s3:https://HOST/BUCKET/PREFIX. For S3, set AWS_ACCESS_KEY_ID and
    /// AWS_SECRET_ACCESS_KEY
    destination: String,
}

impl Backup {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Init(arguments) => init(arguments, context).await,
            Self::Create { detach, service } => plan::start(&service, "backup", detach, context).await,
            Self::Ls { listing, service } => {
                list(context.client.call(ListBackups { id: service }).await?).print(&listing.shape())
            }
            Self::Restore { detach, force, service, backup } => {
                let which =
                    backup.as_ref().map_or("its latest backup".to_owned(), |id| format!("backup {id}"));
                let question = format!("This replaces the data of service {service} with {which}. Continue?");
                if !force && !prompt::confirmed(&question)? {
                    return Err(Error::invalid(format!("service {service} was not restored")));
                }
                context.client.call(RestoreBackup { id: service.clone(), backup }).await?;
                plan::follow(&service, "restore", detach, context).await
            }
        }
    }
}

/// Returns a random password of 64 hexadecimal digits.
pub fn new_password() -> Result<String> {
    let mut random = [0; 32];
    getrandom::fill(&mut random)
        .map_err(|error| Error::Stream(format!("failed to generate a password: {error}")))?;
    Ok(Digest::from_content(&random).hex())
}

/// Reads a password, without its final line break.
pub fn read_password(path: &Path) -> Result<String> {
    let text = std::fs::read_to_string(path).map_err(Error::io(format!("read {}", path.display())))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

fn write_password(path: &Path) -> Result<()> {
    use std::io::Write;
    use std::os::unix::fs::OpenOptionsExt;
    let password = new_password()?;
    let file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(path);
    let written = file.and_then(|mut file| writeln!(file, "{password}").and_then(|()| file.sync_all()));
    written.map_err(Error::io(format!("write {}", path.display())))
}

async fn init(Init { password_file, schedule, destination }: Init, context: &Context) -> Result<()> {
    // The password is saved first, so that no repository ever exists without it.
    if !password_file.exists() {
        write_password(&password_file)?;
        eprintln!(
            "Wrote a new password to {}. Keep a copy outside the cluster: without it, no backup can be restored.",
            password_file.display()
        );
    }
    let variables = VARIABLES.into_iter().filter(|_| destination.starts_with("s3:"));
    let config = BackupConfig {
        password: read_password(&password_file)?,
        environment: variables.filter_map(|key| Some((key.to_owned(), std::env::var(key).ok()?))).collect(),
        schedule: schedule.unwrap_or_default(),
        root: destination,
    };
    ensure_cluster(context).await?;
    let body = RawResource::new(BackupConfig::KIND, NAME, &config);
    context.client.call(InitBackups { body: config.clone() }).await?;
    context
        .client
        .call(PutResource { kind: BackupConfig::KIND.into(), name: NAME.into(), dry_run: false, body })
        .await?;
    table::line(&config.root);
    Ok(())
}

fn list(backups: Vec<BackupView>) -> List {
    let columns = [
        ("ID", "ID"),
        ("SOURCE", "Source"),
        ("STATUS", "Status"),
        ("TIME", "Time"),
        ("SNAPSHOT", "Snapshot"),
        ("REPOSITORY", "Repository"),
    ];
    let mut list = List::new(&columns, "ID");
    for backup in backups {
        list.push([
            ("ID", backup.id),
            ("Source", backup.source),
            ("Status", if backup.complete { "complete" } else { "incomplete" }.to_owned()),
            ("Time", format!("{:.0}", backup.time.timestamp())),
            ("Snapshot", backup.snapshot.chars().take(8).collect()),
            ("Repository", backup.repository),
        ]);
    }
    list
}
