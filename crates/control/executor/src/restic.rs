//! Runs the node's `restic` executable. Works with restic 0.14 and later.
//!
//! A snapshot's host is its source: `replica-N`, `dump`, or the ID of a cluster. The tag `backup=ID` joins
//! the snapshots of one backup.

use gantry_model::backup::{BackupView, Repository, Retention};
use jiff::Timestamp;
use serde::Deserialize;
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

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
/// The number of trailing characters of restic's output that an error includes.
const MAX_MESSAGE_LEN: usize = 500;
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
        /// The end of restic's error output.
        message: String,
    },
    /// restic's list of snapshots has an unknown format.
    #[error("failed to parse the output of restic snapshots")]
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
    /// Returns the ID of the backup that the snapshot belongs to. A preload belongs to none.
    pub fn backup(&self) -> Option<&str> {
        self.tags.iter().find_map(|tag| tag.strip_prefix(BACKUP_TAG))
    }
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
        let text = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
        let message = match text.chars().count() {
            0 => output.status.to_string(),
            length => text.chars().skip(length.saturating_sub(MAX_MESSAGE_LEN)).collect(),
        };
        Err(ResticError::Failed { command, url: self.0.url(), message })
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
    fn check_shared(&self) -> Result<()> {
        let root = Path::new(&self.0.root);
        match root.is_absolute() && !root.join("cluster/config").exists() {
            true => Err(ResticError::NotShared(self.0.root.clone())),
            false => Ok(()),
        }
    }

    /// Checks the password of the repository, or creates the repository if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails if restic is missing, the destination is unreachable, or the password is wrong.
    pub async fn init(&self) -> Result<()> {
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
                time: snapshot.time.into(),
                snapshot: snapshot.id.clone(),
                repository: self.0.url(),
                complete: false,
            })
        };
        Ok(self.snapshots().await?.iter().filter_map(view).collect())
    }

    /// Backs up `paths`, which are relative to `dir`. Files that are unchanged since `parent` are not read.
    pub(crate) async fn back_up_paths(
        &self,
        dir: &Path,
        paths: &[PathBuf],
        source: &str,
        tags: &[String],
        parent: Option<&Snapshot>,
    ) -> Result<()> {
        let mut command = self.command("backup");
        command.current_dir(dir).args(["--quiet", "--host", source]);
        command.args(tags.iter().map(|tag| format!("--tag={tag}")));
        command.arg(parent.map_or("--force".to_owned(), |parent| format!("--parent={}", parent.id)));
        self.check("backup", command.arg("--").args(paths).output().await?).map(drop)
    }

    /// Starts a backup of standard input as the file `name`. The snapshot is saved when the input is closed.
    pub(crate) fn back_up_stdin(&self, name: &str, source: &str, id: &str) -> Result<Child> {
        let mut command = self.command("backup");
        command.args([
            "--quiet",
            "--stdin",
            "--stdin-filename",
            name,
            "--host",
            source,
            "--tag",
            &backup_tag(id),
        ]);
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
        self.check("backup", child.wait_with_output().await?)?;
        Ok(written?)
    }

    /// Restores a snapshot's top-level directory `name` below `dir`, and verifies the files.
    pub(crate) async fn restore(&self, snapshot: &Snapshot, name: &str, dir: &Path) -> Result<()> {
        let mut command = self.command("restore");
        command
            .args([&snapshot.id, "--quiet", "--verify", &format!("--include=/{name}"), "--target"])
            .arg(dir);
        self.check("restore", command.output().await?).map(drop)
    }

    /// Deletes the snapshots for which `is_unwanted` returns true.
    pub(crate) async fn forget(&self, is_unwanted: impl Fn(&Snapshot) -> bool) -> Result<()> {
        let ids: Vec<String> =
            self.snapshots().await?.into_iter().filter(is_unwanted).map(|it| it.id).collect();
        if ids.is_empty() { Ok(()) } else { self.run("forget", ids).await.map(drop) }
    }

    /// Deletes the snapshots of each source that `retention` does not keep, and frees their space.
    ///
    /// # Errors
    ///
    /// Fails if restic does, for example because another process has locked the repository.
    pub async fn prune(&self, retention: &Retention) -> Result<()> {
        let kept = retention.0.iter().map(|(period, count)| format!("--keep-{period}={count}"));
        // By default restic also groups by path, which differs between nodes, and never expires a group.
        let args = ["--quiet", "--prune", "--group-by=host"].map(str::to_owned).into_iter().chain(kept);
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
