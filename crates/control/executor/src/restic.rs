//! Runs the node's `restic` executable. Works with restic 0.14 and later.
//!
//! A snapshot's host is its source: `replica-N`, `dump`, `files`, or the ID of a cluster. The tags
//! `cluster=ID` and `origin=ID` say where a service's snapshot comes from, and `backup=ID` joins the
//! snapshots of one backup.

use gantry_model::backup::{BackupView, Repository, Retention};
use jiff::Timestamp;
use serde::Deserialize;
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::sync::OnceCell;

/// The daemon's variables that restic needs to reach a server.
const INHERITED: [&str; 10] = [
    "PATH",
    "TMPDIR",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
];
const BACKUP_TAG: &str = "backup=";
const CLUSTER_TAG: &str = "cluster=";
/// Prefix of the tags `volume=NAME:MOUNT_POINT`. A restore goes by mount point, because the name of an
/// anonymous volume differs in a new cluster.
pub(crate) const VOLUME_TAG: &str = "volume=";
const ORIGIN_TAG: &str = "origin=";
/// The exit code of `restic backup` if it has saved a snapshot without some files.
pub(crate) const INCOMPLETE: i32 = 3;
/// The exit code of `setpriv` if it cannot find the program.
const NOT_FOUND: i32 = 127;

/// A failed restic command.
#[derive(Debug, thiserror::Error)]
pub enum ResticError {
    /// The node has no `restic` executable.
    #[error("restic is not installed. Install the restic package on every node")]
    NotInstalled,
    /// The directory of the repositories is missing, or is not the one that was initialized.
    #[error(
        "{0} does not contain the cluster's backups. Mount the same shared directory there on every node"
    )]
    NotShared(String),
    /// restic could not be started or read from.
    #[error("failed to run restic")]
    Io(#[from] io::Error),
    /// restic reported an error.
    #[error("restic {command} failed for {url}: {message}")]
    Failed {
        /// The subcommand.
        command: &'static str,
        /// The repository.
        url: String,
        /// The cause, from restic's error output.
        message: String,
        /// The exit code, unless restic was killed.
        code: Option<i32>,
    },
    /// restic's JSON output has an unknown format.
    #[error("failed to parse the output of restic")]
    Output(#[from] serde_json::Error),
}

type Result<T> = std::result::Result<T, ResticError>;

/// A snapshot, as listed by `restic snapshots --json`.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Snapshot {
    pub id: String,
    pub time: Timestamp,
    #[serde(default)]
    pub hostname: String,
    #[serde(default, deserialize_with = "gantry_model::nullable")]
    pub tags: Vec<String>,
}

impl Snapshot {
    /// Returns the name and the escaped mount point of each of its volumes and bind mounts.
    pub(crate) fn volumes(&self) -> impl Iterator<Item = (&str, &str)> {
        self.tags.iter().filter_map(|tag| tag.strip_prefix(VOLUME_TAG)?.split_once(':'))
    }

    /// Returns the ID of the backup that the snapshot belongs to. A preload belongs to none.
    pub fn backup(&self) -> Option<&str> {
        self.tag(BACKUP_TAG)
    }

    pub fn origin(&self) -> &str {
        self.tag(ORIGIN_TAG).unwrap_or_default()
    }

    /// Returns the ID of the cluster that the snapshot comes from, if it is one that may be a part of a path.
    pub fn cluster(&self) -> &str {
        self.tag(CLUSTER_TAG)
            .filter(|id| id.bytes().all(|byte| byte.is_ascii_alphanumeric()))
            .unwrap_or("unknown")
    }

    fn tag(&self, prefix: &str) -> Option<&str> {
        self.tags.iter().find_map(|tag| tag.strip_prefix(prefix))
    }
}

/// The last line of `restic backup --json`.
#[derive(Deserialize)]
struct Summary {
    total_bytes_processed: u64,
}

/// A client for one repository. Dropping a method's future kills restic.
#[derive(Debug)]
pub struct Restic(pub Repository);

impl Restic {
    pub(crate) fn command(&self, name: &str) -> Command {
        // If restic outlived the daemon, it would take the closed pipe for the end of a dump and save it.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "restic", name, "--no-cache"]).env_clear();
        command.envs(INHERITED.iter().filter_map(|key| Some((key, std::env::var_os(key)?))));
        command.envs(&self.0.environment).env("RESTIC_REPOSITORY", self.0.url());
        command.env("RESTIC_PASSWORD", &self.0.password);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    /// Returns the standard output of a command that has succeeded.
    pub(crate) fn check(&self, command: &'static str, output: Output) -> Result<Vec<u8>> {
        if output.status.success() {
            return Ok(output.stdout);
        }
        if output.status.code() == Some(NOT_FOUND) {
            return Err(ResticError::NotInstalled);
        }
        let text = String::from_utf8_lossy(&output.stderr);
        let message =
            refused_credentials(&text).or_else(|| cause(&text)).unwrap_or_else(|| output.status.to_string());
        Err(ResticError::Failed { command, url: self.0.url(), message, code: output.status.code() })
    }

    /// Waits for a backup, and returns the size of its files in bytes.
    pub(crate) async fn finish_backup(&self, child: Child) -> Result<u64> {
        let output = self.check("backup", child.wait_with_output().await?)?;
        let last = output.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
        Ok(serde_json::from_slice::<Summary>(last)?.total_bytes_processed)
    }

    fn backup_command(&self, source: &str, tags: &[String]) -> Command {
        let mut command = self.command("backup");
        command.args(["--quiet", "--json", "--host", source]);
        let own = [(CLUSTER_TAG, &self.0.cluster), (ORIGIN_TAG, &self.0.origin)].into_iter();
        command.args(own.filter(|(_, id)| !id.is_empty()).map(|(prefix, id)| format!("--tag={prefix}{id}")));
        command.args(tags.iter().map(|tag| format!("--tag={tag}")));
        command
    }

    async fn run<A: AsRef<OsStr>>(
        &self,
        name: &'static str,
        args: impl IntoIterator<Item = A>,
    ) -> Result<Vec<u8>> {
        let output = self.command(name).args(args).output();
        self.check(name, output.await?)
    }

    /// Fails on a node where the directory is an empty mount point or a local directory. Backups there would
    /// be lost with the node.
    pub(crate) fn check_shared(&self) -> Result<()> {
        let root = Path::new(&self.0.root);
        match root.is_absolute() && !root.join("cluster/config").exists() {
            true => Err(ResticError::NotShared(self.0.root.clone())),
            false => Ok(()),
        }
    }

    /// Checks the password of the repository, or creates the repository if it does not exist and may be
    /// written to.
    ///
    /// # Errors
    ///
    /// Fails if restic is missing, the destination is unreachable, or the password is wrong.
    pub async fn init(&self) -> Result<()> {
        if self.0.read_only {
            return self.run("cat", ["config", "--no-lock"]).await.map(drop);
        }
        // Removing stale locks opens the repository, and a killed restic leaves one behind.
        match self.run::<&str>("unlock", []).await {
            Err(error) if is_missing(&error) => self.run::<&str>("init", []).await.map(drop),
            other => other.map(drop),
        }
    }

    /// Like [`Self::init`], for a destination that `gantry backup init` has set up.
    ///
    /// # Errors
    ///
    /// Also fails if the destination is a directory that this node does not share.
    pub async fn open(&self) -> Result<()> {
        self.check_shared()?;
        self.init().await
    }

    /// Returns all snapshots, oldest first.
    pub(crate) async fn snapshots(&self) -> Result<Vec<Snapshot>> {
        self.check_shared()?;
        let mut snapshots: Vec<Snapshot> = match self.run("snapshots", ["--json", "--no-lock"]).await {
            Err(error) if is_missing(&error) => Vec::new(),
            listed => serde_json::from_slice::<Option<_>>(&listed?)?.unwrap_or_default(),
        };
        snapshots.sort_by_key(|snapshot| snapshot.time);
        Ok(snapshots)
    }

    /// Lists the backups, oldest first.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::open`]. A repository that does not exist yet has no backups.
    pub async fn backups(&self) -> Result<Vec<BackupView>> {
        let view = |snapshot: &Snapshot| {
            Some(BackupView {
                id: snapshot.backup()?.to_owned(),
                source: snapshot.hostname.clone(),
                origin: snapshot.origin().to_owned(),
                is_current: false,
                is_unknown: false,
                cluster: snapshot.tag(CLUSTER_TAG).unwrap_or_default().to_owned(),
                time: snapshot.time.into(),
                snapshot: snapshot.id.clone(),
                repository: self.0.url(),
                complete: false,
                mount_points: snapshot.volumes().map(|(_, path)| path.replace("%2C", ",")).collect(),
            })
        };
        Ok(self.snapshots().await?.iter().filter_map(view).collect())
    }

    /// Backs up `paths`, which are relative to `dir`. Files that are unchanged since `parent` are not read.
    /// Returns the size of all files in bytes.
    pub(crate) async fn back_up_paths(
        &self,
        dir: &Path,
        paths: &[PathBuf],
        source: &str,
        tags: &[String],
        parent: Option<&Snapshot>,
    ) -> Result<u64> {
        let mut command = self.backup_command(source, tags);
        command.arg(parent.map_or("--force".to_owned(), |parent| format!("--parent={}", parent.id)));
        self.finish_backup(command.current_dir(dir).arg("--").args(paths).spawn()?).await
    }

    /// Starts a backup of standard input as the file `name`. The snapshot is saved when the input is closed.
    pub(crate) fn back_up_stdin(&self, name: &str, source: &str, id: &str) -> Result<Child> {
        let mut command = self.backup_command(source, &[backup_tag(id)]);
        command.args(["--stdin", "--stdin-filename", name]);
        Ok(command.stdin(Stdio::piped()).spawn()?)
    }

    /// Backs up `content` as the file `name`.
    ///
    /// # Errors
    ///
    /// Fails if restic does.
    pub async fn back_up_bytes(&self, name: &str, source: &str, id: &str, content: &[u8]) -> Result<()> {
        let mut child = self.back_up_stdin(name, source, id)?;
        let written = match &mut child.stdin {
            Some(input) => input.write_all(content).await,
            None => Ok(()),
        };
        // A write fails only if restic has exited, and its own error says why.
        self.finish_backup(child).await?;
        Ok(written?)
    }

    /// Restores a snapshot's top-level directory `name` below `dir`, and verifies the files.
    ///
    /// Restores take no lock, so that neither a stale one nor a read-only destination is in their way. If
    /// another process deletes the snapshot meanwhile, they fail before they have replaced anything.
    pub(crate) async fn restore(&self, snapshot: &Snapshot, name: &str, dir: &Path) -> Result<()> {
        // The flag was added in version 0.15.
        static HAS_SPARSE: OnceCell<bool> = OnceCell::const_new();
        let probe = async || {
            let help = self.run("restore", ["--help"]).await?;
            Ok::<_, ResticError>(String::from_utf8_lossy(&help).contains("--sparse"))
        };
        let has_sparse = *HAS_SPARSE.get_or_try_init(probe).await?;
        let mut command = self.command("restore");
        command.args([&snapshot.id, "--quiet", "--no-lock", "--verify", &format!("--include=/{name}")]);
        command.args(has_sparse.then_some("--sparse")).arg("--target").arg(dir);
        self.check("restore", command.output().await?).map(drop)
    }

    /// Writes the file `name` of a snapshot to `file`. restic verifies each block that it reads.
    pub(crate) async fn dump(&self, snapshot: &Snapshot, name: &str, file: std::fs::File) -> Result<()> {
        let child = self.command("dump").args(["--no-lock", &snapshot.id, name]).stdout(file).spawn()?;
        self.check("dump", child.wait_with_output().await?).map(drop)
    }

    /// Returns the file `name` of the snapshot with this ID.
    ///
    /// # Errors
    ///
    /// Fails if restic does.
    pub async fn read(&self, snapshot: &str, name: &str) -> Result<Vec<u8>> {
        self.run("dump", ["--no-lock", snapshot, name]).await
    }

    /// Returns the snapshots of the repository's own origin, oldest first.
    pub(crate) async fn own_snapshots(&self) -> Result<Vec<Snapshot>> {
        let mut snapshots = self.snapshots().await?;
        snapshots.retain(|snapshot| snapshot.origin() == self.0.origin);
        Ok(snapshots)
    }

    /// Deletes the snapshots of the repository's own origin for which `is_unwanted` returns true. With
    /// `prunes`, also frees their space.
    pub(crate) async fn forget(&self, prunes: bool, is_unwanted: impl Fn(&Snapshot) -> bool) -> Result<()> {
        let mut args =
            Vec::from_iter(self.own_snapshots().await?.into_iter().filter(is_unwanted).map(|it| it.id));
        if args.is_empty() {
            return Ok(());
        }
        args.extend(prunes.then(|| "--prune".to_owned()));
        self.run("forget", args).await.map(drop)
    }

    /// Checks the repository's structure, and reads part `part` of `parts` of its data.
    ///
    /// # Errors
    ///
    /// Fails if the repository is missing, damaged or locked.
    pub async fn check_data(&self, part: u32, parts: u32) -> Result<()> {
        self.check_shared()?;
        if !self.0.read_only {
            self.run::<&str>("unlock", []).await?;
        }
        let args = ["--quiet".to_owned(), format!("--read-data-subset={part}/{parts}")];
        let no_lock = self.0.read_only.then(|| "--no-lock".to_owned());
        self.run("check", Vec::from_iter(args.into_iter().chain(no_lock))).await.map(drop)
    }

    /// Deletes the snapshots of each of `sources` that `retention` does not keep, and frees their space.
    ///
    /// # Errors
    ///
    /// Fails if restic does, for example because another process has locked the repository.
    pub async fn prune(&self, sources: &[&str], retention: &Retention) -> Result<()> {
        let kept = retention.0.iter().map(|(period, count)| format!("--keep-{period}={count}"));
        // By default restic also groups by path, which differs between nodes, and never expires a group.
        let args = ["--quiet", "--prune", "--group-by=host"].map(str::to_owned).into_iter().chain(kept);
        let args = args.chain(sources.iter().map(|source| format!("--host={source}")));
        self.run("forget", args.collect::<Vec<_>>()).await.map(drop)
    }
}

/// Returns the tag of the snapshots of the backup `id`.
pub(crate) fn backup_tag(id: &str) -> String {
    format!("{BACKUP_TAG}{id}")
}

/// Returns whether restic failed because the repository does not exist. Before version 0.17, it has no exit
/// code for this, and asks "Is there a repository" after connection errors too.
fn is_missing(error: &ResticError) -> bool {
    let ResticError::Failed { message, .. } = error else { return false };
    message.contains("unable to open config file")
        && (message.contains("does not exist") || message.contains("no such file or directory"))
}

/// Explains the S3 errors `SignatureDoesNotMatch` and `InvalidAccessKeyId`. After them, restic asks whether
/// there is a repository, which misleads.
fn refused_credentials(output: &str) -> Option<String> {
    let output = output.to_ascii_lowercase();
    let wrong = [
        ("request signature we calculated", "secret access key"),
        ("access key id you provided", "access key ID"),
    ];
    let (_, what) = wrong.into_iter().find(|(text, _)| output.contains(text))?;
    Some(format!("the S3 server refuses the {what}. Correct it in the backup settings"))
}

/// Returns the cause of a failure in one line, without the retries and the Go stack trace around it.
fn cause(output: &str) -> Option<String> {
    let all = Vec::from_iter(output.lines());
    // A frame is a function's name, followed by a line with a tab and its file.
    let is_frame =
        |index: usize| all[index..].iter().take(2).any(|line| line.starts_with('\t') && line.contains(':'));
    let lines = (0..all.len()).filter(|index| !is_frame(*index)).map(|index| all[index].trim());
    let (retries, mut lines): (Vec<_>, Vec<_>) =
        lines.filter(|line| !line.is_empty()).partition(|line| line.contains("retrying after"));
    lines.dedup();
    if lines.len() > 3 {
        lines.drain(2..lines.len() - 1);
    }
    if lines.is_empty() { retries.last().map(|line| (*line).to_owned()) } else { Some(lines.join("; ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_s3_credentials_are_not_a_missing_repository() {
        let output = "Fatal: unable to open config file: Stat: The Access Key Id you provided does not exist";
        assert!(refused_credentials(output).unwrap().contains("refuses the access key ID"));
        assert_eq!(refused_credentials("Fatal: wrong password or no key found"), None);
    }

    #[test]
    fn the_cause_is_found_among_retries_and_stack_frames() {
        let retry = "Save(<lock/1d>) returned error, retrying after 1s: read-only file system";
        let frames = "main.lockRepo\n\trestic/lock.go:23\n".repeat(30);
        let output =
            format!("{retry}\nwrite /locks/1d: no space left on device\n{frames}unable to create lock\n");
        assert_eq!(
            cause(&output).unwrap(),
            "write /locks/1d: no space left on device; unable to create lock"
        );
        assert_eq!((cause(retry).as_deref(), cause("\n")), (Some(retry), None));
    }
}
