//! `gantry backup …`

mod recover;

use super::{plan, prompt, resource};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::{Args, Subcommand};
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::plans::{
    ConfirmBackups, InitBackups, ListBackupCoverage, ListBackups, RestoreBackup, VerifyBackup,
};
use gantry_model::backup::{BackupCoverage, BackupView};
use gantry_model::digest::Digest;
use gantry_model::time::Time;
use gantry_resources::backup_config::{BackupConfig, NAME, VARIABLES};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Subcommands of `gantry backup`.
#[derive(Debug, Subcommand)]
pub enum Backup {
    /// Read all backups of a service to find damage
    Check {
        /// Exit immediately instead of waiting for the check
        #[arg(short, long)]
        detach: bool,
        /// Service name or ID
        service: String,
    },
    /// Accept a service's current data after its backups have paused or shrunk, or end a recovery
    Confirm {
        /// Confirm that the old cluster is gone, and resume what `gantry backup recover` has paused
        #[arg(long, conflicts_with = "service")]
        recovery: bool,
        /// Service name or ID
        #[arg(required_unless_present = "recovery")]
        service: Option<String>,
    },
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
    /// List the backups of a service, or the latest backup of each service that has data
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        listing: ListOptions,
        #[command(flatten)]
        source: Source,
        /// Service name or ID
        service: Option<String>,
    },
    /// Recover a lost server or cluster on this machine, or continue a recovery
    Recover(recover::Arguments),
    /// Replace the data of a service with a backup
    Restore {
        /// Exit immediately instead of waiting for the restore
        #[arg(short, long)]
        detach: bool,
        /// Do not prompt for confirmation
        #[arg(short, long, alias = "yes")]
        force: bool,
        /// Origin of the backup [default: the current origin, or else the only one]
        #[arg(long, value_name = "ID")]
        origin: Option<String>,
        /// For a service with an archive, the time to restore to, such as 2027-01-15T09:30:00Z or 10m
        #[arg(long, value_parser = units::parse_time)]
        time: Option<Timestamp>,
        #[command(flatten)]
        source: Source,
        /// Service name or ID
        service: String,
        /// Backup ID [default: the latest backup]
        backup: Option<String>,
    },
    /// Restore a backup into a temporary copy of a service, and check that the copy works
    Verify {
        /// Exit immediately instead of waiting for the result
        #[arg(short, long)]
        detach: bool,
        /// Origin of the backup [default: the current origin, or else the only one]
        #[arg(long, value_name = "ID")]
        origin: Option<String>,
        /// Service name or ID
        service: String,
        /// Backup ID [default: the latest backup]
        backup: Option<String>,
    },
}

/// Flags that select another repository than the service's own.
#[derive(Debug, Args)]
pub struct Source {
    /// Use the backups of another service, or the repository at a path such as applications/shop/shop_db
    #[arg(long, value_name = "SERVICE", requires = "service")]
    from: Option<String>,
    /// Use a destination that was added with `backup init --name`
    #[arg(long, value_name = "NAME", requires = "service")]
    destination: Option<String>,
}

/// Arguments of `gantry backup init`.
#[derive(Debug, Args)]
pub struct Init {
    /// File with the backup password. If the file does not exist, a new password is written to it
    #[arg(long, value_name = "FILE")]
    password_file: PathBuf,
    /// Only restore from the destination, and never write to it
    #[arg(long)]
    read_only: bool,
    /// Add a read-only destination with this name, beside the one that the cluster backs up to
    #[arg(long, requires = "read_only")]
    name: Option<String>,
    /// When to back up the cluster state, in job schedule syntax [default: 0 3 * * *]
    #[arg(long, value_name = "TIMES")]
    schedule: Option<String>,
    /// A directory that all nodes share, or s3:https://HOST/BUCKET/PREFIX. For S3, set AWS_ACCESS_KEY_ID and
    /// AWS_SECRET_ACCESS_KEY. The same variables with the prefix PRUNE_ set credentials that only managers
    /// get, to delete backups
    destination: String,
}

impl Backup {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Init(arguments) => init(arguments, context).await,
            Self::Create { detach, service } => {
                plan::start(&service, "backup", detach, context).await?;
                if !detach && let Some(id) = plan::fetch(&service, "backup", context).await?.plan.backup_id()
                {
                    table::line(&format!("Created backup {id}"));
                }
                Ok(())
            }
            Self::Check { detach, service } => plan::start(&service, "backup-check", detach, context).await,
            Self::Verify { detach, origin, service, backup } => {
                let chosen =
                    context.client.call(VerifyBackup { id: service.clone(), backup, origin }).await?;
                table::line(&format!("Verifying {}", describe(&chosen)));
                plan::follow(&service, "backup-verify", detach, context).await
            }
            Self::Recover(arguments) => recover::run(arguments, context).await,
            Self::Confirm { service: None, .. } => recover::confirm(context).await,
            Self::Confirm { service: Some(service), .. } => {
                context.client.call(ConfirmBackups { id: service.clone() }).await?;
                table::line(&service);
                Ok(())
            }
            Self::Ls { listing, service: None, .. } => {
                coverage(context.client.call(ListBackupCoverage {}).await?).print(&listing)
            }
            Self::Ls { listing, source: Source { from, destination }, service: Some(id) } => {
                let is_own = from.is_none() && destination.is_none();
                match context.client.call(ListBackups { id, from, destination }).await {
                    Err(error) if error.is_not_found() && is_own => Err(Error::Stream(format!(
                        "{}. The backups of a removed service are kept, and are listed when it is deployed again",
                        error.sentence()
                    ))),
                    backups => list(backups?).print(&listing),
                }
            }
            Self::Restore {
                detach,
                force,
                origin,
                time,
                source: Source { from, destination },
                service,
                backup,
            } => {
                // The request after the question names the backup, which must not change the target.
                let target = time.map(|it| it.to_string()).or(backup.is_none().then(|| "latest".to_owned()));
                let request = |backup, origin, dry_run| {
                    let (id, from, destination, time) =
                        (service.clone(), from.clone(), destination.clone(), target.clone());
                    context.client.call(RestoreBackup {
                        id,
                        backup,
                        origin,
                        from,
                        destination,
                        time,
                        dry_run,
                    })
                };
                let describe = |backup: &BackupView| match time {
                    Some(time) => format!("the state at {time:.0}"),
                    None => describe(backup),
                };
                let mut chosen = request(backup, origin, !force).await?;
                if !force {
                    let question = format!(
                        "This replaces the data of service {service} with {}. Continue?",
                        describe(&chosen)
                    );
                    prompt::require(force, &question)?;
                    chosen = request(Some(chosen.id), Some(chosen.origin), false).await?;
                }
                table::line(&format!("Restoring {}", describe(&chosen)));
                plan::follow(&service, "restore", detach, context).await?;
                if !detach {
                    table::line("Data that was set aside is in volumes and paths named *.replaced-TIME");
                }
                Ok(())
            }
        }
    }
}

fn describe(backup: &BackupView) -> String {
    let origin = match backup.is_current {
        true => String::new(),
        false => format!(", from origin {} in cluster {}", backup.origin, backup.cluster),
    };
    format!("backup {}, taken {}{origin}", backup.id, ago(Some(backup.time)).to_lowercase())
}

fn ago(time: Option<Time>) -> String {
    time.map_or("none".to_owned(), units::since)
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

/// Returns the credentials for an S3 destination from the environment variables that have `prefix`.
fn s3_variables(destination: &str, prefix: &str) -> BTreeMap<String, String> {
    let keys = VARIABLES.into_iter().filter(|_| destination.starts_with("s3:"));
    keys.filter_map(|key| Some((key.to_owned(), std::env::var(format!("{prefix}{key}")).ok()?))).collect()
}

async fn init(
    Init { password_file, read_only, name, schedule, destination }: Init,
    context: &Context,
) -> Result<()> {
    // The password is saved first, so that no repository ever exists without it.
    if !password_file.exists() && !read_only {
        write_password(&password_file)?;
        eprintln!(
            "Wrote a new password to {}. Keep a copy outside the cluster: without it, no backup can be restored.",
            password_file.display()
        );
    }
    let variables = |prefix| s3_variables(&destination, prefix);
    let name = name.unwrap_or_else(|| NAME.to_owned());
    let config = BackupConfig {
        password: read_password(&password_file)?,
        environment: variables(""),
        prune_environment: if read_only { BTreeMap::new() } else { variables("PRUNE_") },
        read_only,
        schedule: schedule.unwrap_or_default(),
        root: destination,
    };
    ensure_cluster(context).await?;
    context.client.call(InitBackups { body: config.clone() }).await?;
    resource::put(&name, &config, context).await?;
    table::line(&config.root);
    Ok(())
}

fn list(backups: Vec<BackupView>) -> List {
    let columns = [
        ("ID", "ID"),
        ("SOURCE", "Source"),
        ("STATUS", "Status"),
        ("TIME", "Time"),
        ("ORIGIN", "Origin"),
        ("CLUSTER", "Cluster"),
        ("SNAPSHOT", "Snapshot"),
        ("REPOSITORY", "Repository"),
    ];
    let mut list = List::new(&columns, "ID");
    for backup in backups {
        let status = if backup.complete { "complete" } else { "incomplete" };
        list.push([
            ("ID", backup.id),
            ("Source", backup.source),
            ("Status", if backup.is_unknown { "unknown" } else { status }.to_owned()),
            ("Time", format!("{:.0}", backup.time.timestamp())),
            ("Origin", backup.origin + if backup.is_current { " *" } else { "" }),
            ("Cluster", units::short_id(&backup.cluster)),
            ("Snapshot", backup.snapshot.chars().take(8).collect()),
            ("Repository", backup.repository),
        ]);
    }
    list
}

fn coverage(services: Vec<BackupCoverage>) -> List {
    let columns = [
        ("SERVICE", "Service"),
        ("STATUS", "Status"),
        ("LAST BACKUP", "LastBackup"),
        ("SIZE", "Size"),
        ("LAST CHECK", "LastCheck"),
        ("LAST VERIFIED", "LastVerified"),
        ("OMITTED", "Omitted"),
    ];
    let mut list = List::new(&columns, "Service");
    for row in services {
        list.push([
            ("Service", row.service),
            ("Status", row.status.to_string()),
            ("LastBackup", ago(row.backed_up_at)),
            ("Size", row.backed_up_at.map(|_| units::size(row.bytes.cast_signed())).unwrap_or_default()),
            ("LastCheck", ago(row.checked_at)),
            ("LastVerified", ago(row.verified_at)),
            ("Omitted", row.omitted.join(", ")),
        ]);
    }
    list
}
