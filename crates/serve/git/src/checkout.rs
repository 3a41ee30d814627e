//! Writes the files of a commit, with its submodules and LFS objects.
//!
//! A [`Workspace`] keeps the objects and files of the last commit, so the next one costs only what has
//! changed.

use super::lfs::{self, LfsError};
use super::process::FETCH_TIMEOUT;
use super::remote::{GitError, Remote};
use gantry_http_client::Config;
use gantry_model::digest::Digest;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a workspace collects the objects of old commits.
const MAX_AGE: Duration = Duration::from_hours(24);
/// How often the size of a running download is checked.
const SIZE_INTERVAL: Duration = Duration::from_millis(100);
/// What a file or directory counts as at least, in bytes.
const BLOCK_SIZE: u64 = 4096;
/// The maximum size of a list of files, in bytes.
const MAX_LIST_SIZE: u64 = 128 << 20;
const MAX_SUBMODULES: usize = 200;
/// The local reference of the last fetch. It tells the server which objects it need not send.
const FETCHED: &str = "refs/fetched";
const SUBMODULE_MODE: &str = "160000";

/// A commit whose files cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum CheckoutError {
    #[error(transparent)]
    Git(#[from] GitError),
    #[error(transparent)]
    Lfs(#[from] LfsError),
    #[error("failed to write the checkout")]
    Io(#[from] io::Error),
    #[error("the checkout is larger than its limit. Raise it with `gantry git update --max-size`")]
    TooLarge,
    #[error("the repository has more than {MAX_SUBMODULES} submodules")]
    TooManySubmodules,
    #[error("it has no URL in .gitmodules")]
    NoUrl,
    #[error("failed to check out submodule {0}")]
    Submodule(String, #[source] Box<CheckoutError>),
}

type Result<T> = std::result::Result<T, CheckoutError>;

/// A directory with Git's files and a working tree, which is removed on drop.
pub struct Workspace {
    dir: PathBuf,
    created_at: Instant,
    /// The bytes that were downloaded into it.
    size: u64,
}

impl Drop for Workspace {
    fn drop(&mut self) {
        // That can take seconds. The next leader removes what a failure leaves.
        let dir = std::mem::take(&mut self.dir);
        drop(std::thread::Builder::new().spawn(|| std::fs::remove_dir_all(dir)));
    }
}

impl Workspace {
    pub fn new(parent: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(parent)?;
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let dir = tempfile::Builder::new().permissions(private).tempdir_in(parent.canonicalize()?)?.keep();
        let workspace = Self { dir, created_at: Instant::now(), size: 0 };
        std::fs::create_dir(workspace.tree()).map(|()| workspace)
    }

    /// Returns whether the workspace should be used for another commit.
    pub fn is_worth_keeping(&self, max_size: u64) -> bool {
        self.created_at.elapsed() < MAX_AGE && self.size < max_size
    }

    pub fn tree(&self) -> PathBuf {
        self.dir.join("tree")
    }

    /// Downloads the commit of a reference, or a commit by its ID, and returns the ID.
    pub async fn fetch(&mut self, remote: &Remote<'_>, revision: &str) -> Result<String> {
        let root = self.repository(remote.clone(), PathBuf::new());
        let (commit, size) = root.fetch(revision, remote.spec.max_size).await?;
        self.size += size;
        Ok(commit)
    }

    /// Writes the files of a commit that was fetched. Returns the ID of each directory and submodule by its
    /// path. `is_trusted` is false for a fork.
    pub async fn check_out(
        &mut self,
        remote: &Remote<'_>,
        commit: &str,
        is_trusted: bool,
        http: &Config,
    ) -> Result<BTreeMap<String, String>> {
        let (trees, left) = (BTreeMap::new(), remote.spec.max_size);
        let root = self.repository(remote.clone(), PathBuf::new());
        let mut writer =
            Writer { workspace: self, http, is_trusted, trees, left, downloads_left: left, submodules: 0 };
        let id = root.text(&["rev-parse", &format!("{commit}^{{tree}}")]).await?;
        writer.trees.insert(String::new(), id);
        writer.write(&root, commit).await?;
        Ok(writer.trees)
    }

    /// `path` is relative to the working tree.
    fn repository<'a>(&self, remote: Remote<'a>, path: PathBuf) -> Repository<'a> {
        let git_dir = self.dir.join(Digest::from_content(path.as_os_str().as_bytes()).hex());
        Repository { remote, git_dir, tree: self.tree().join(&path), path }
    }
}

/// The repository itself, or a submodule.
struct Repository<'a> {
    remote: Remote<'a>,
    git_dir: PathBuf,
    tree: PathBuf,
    path: PathBuf,
}

/// A line of `git ls-tree`.
struct Entry<'l> {
    mode: &'l str,
    id: &'l str,
    size: Option<u64>,
    path: &'l Path,
}

impl<'l> Entry<'l> {
    fn parse(line: &'l [u8]) -> Option<Self> {
        let (fields, path) = line.split_at(line.iter().position(|byte| *byte == b'\t')?);
        let mut fields = str::from_utf8(fields).ok()?.split_ascii_whitespace();
        let (mode, id, size) = (fields.next()?, fields.nth(1)?, fields.next()?.parse().ok());
        Some(Self { mode, id, size, path: Path::new(OsStr::from_bytes(&path[1..])) })
    }
}

impl Repository<'_> {
    async fn git(&self, words: &[&str]) -> Result<Vec<u8>> {
        let mut command = self.remote.command()?;
        command
            .env("GIT_DIR", &self.git_dir)
            .env("GIT_WORK_TREE", &self.tree)
            .current_dir(&self.tree)
            .args(words);
        Ok(self.remote.run(&mut command, FETCH_TIMEOUT, MAX_LIST_SIZE).await?)
    }

    async fn text(&self, words: &[&str]) -> Result<String> {
        Ok(String::from_utf8_lossy(&self.git(words).await?).trim().to_owned())
    }

    async fn packed_size(&self) -> u64 {
        let Ok(mut entries) = tokio::fs::read_dir(self.git_dir.join("objects/pack")).await else { return 0 };
        let mut size = 0;
        while let Ok(Some(entry)) = entries.next_entry().await {
            size += entry.metadata().await.map_or(0, |it| it.len());
        }
        size
    }

    /// Returns the commit, and the number of bytes that were downloaded.
    async fn fetch(&self, revision: &str, limit: u64) -> Result<(String, u64)> {
        if !tokio::fs::try_exists(&self.git_dir).await? {
            self.git(&["init", "--quiet", "--template="]).await?;
        }
        // One pack can be measured, unlike loose objects. After a crash, the workspace is not used again.
        let options = ["-c", "fetch.unpackLimit=1", "-c", "core.fsync=none", "fetch", "--quiet", "--no-tags"];
        let fetch = async |depth: &str, refspec: &str| {
            self.git(
                &[&options[..], &["--no-recurse-submodules", depth, "--", &self.remote.url, refspec]]
                    .concat(),
            )
            .await
        };
        let download = async {
            match fetch("--depth=1", &format!("+{revision}:{FETCHED}")).await {
                // Some servers send only the commits that a reference names.
                Err(error) if !revision.starts_with("refs/") => {
                    fetch(&format!("--depth={}", i32::MAX), "+refs/heads/*:refs/heads/*").await?;
                    self.git(&["update-ref", FETCHED, revision]).await.or(Err(error))
                }
                fetched => fetched,
            }
        };
        let before = self.packed_size().await;
        let size = async || self.packed_size().await.saturating_sub(before);
        let excess = async {
            while size().await <= limit {
                tokio::time::sleep(SIZE_INTERVAL).await;
            }
        };
        tokio::select! {
            downloaded = download => downloaded?,
            () = excess => return Err(CheckoutError::TooLarge),
        };
        Ok((self.text(&["rev-parse", &format!("{FETCHED}^{{commit}}")]).await?, size().await))
    }

    /// Reads a file of a commit in the format of Git's configuration.
    async fn settings(&self, commit: &str, file: &str) -> Result<BTreeMap<String, String>> {
        let text = self
            .text(&["config", "--null", "--no-includes", "--list", &format!("--blob={commit}:{file}")])
            .await?;
        Ok(text
            .split('\0')
            .filter_map(|it| it.split_once('\n'))
            .map(|(key, it)| (key.to_owned(), it.to_owned()))
            .collect())
    }
}

/// The state of one checkout.
struct Writer<'w> {
    workspace: &'w mut Workspace,
    http: &'w Config,
    is_trusted: bool,
    trees: BTreeMap<String, String>,
    /// The bytes that the working tree may still get.
    left: u64,
    /// The bytes of submodules that may still be downloaded.
    downloads_left: u64,
    submodules: usize,
}

impl Writer<'_> {
    fn reserve(&mut self, sizes: impl Iterator<Item = u64>) -> Result<()> {
        let size = sizes.map(|it| it.max(BLOCK_SIZE)).fold(0, u64::saturating_add);
        self.left = self.left.checked_sub(size).ok_or(CheckoutError::TooLarge)?;
        Ok(())
    }

    async fn write(&mut self, repository: &Repository<'_>, commit: &str) -> Result<()> {
        let listed = repository.git(&["ls-tree", "-r", "-t", "-l", "-z", commit]).await?;
        let entries = Vec::from_iter(listed.split(|byte| *byte == 0).filter_map(Entry::parse));
        self.reserve(entries.iter().map(|it| it.size.unwrap_or_default()))?;
        repository.git(&["read-tree", "--reset", "-u", commit]).await?;
        // A build or a removed submodule may have left files.
        repository.git(&["clean", "--quiet", "-ffdx"]).await?;
        for Entry { id, path, .. } in entries.iter().filter(|it| it.size.is_none()) {
            self.trees
                .extend(repository.path.join(path).to_str().map(|path| (path.to_owned(), (*id).to_owned())));
        }
        let settings = async |file: &str| match entries.iter().any(|it| it.path == file) {
            true => repository.settings(commit, file).await,
            false => Ok(BTreeMap::new()),
        };
        if entries.iter().any(|it| it.path.ends_with(".gitattributes")) {
            let filtered = repository.git(&["ls-files", "-z", ":(attr:filter=lfs)"]).await?;
            let paths =
                filtered.split(|byte| *byte == 0).map(|it| repository.tree.join(OsStr::from_bytes(it)));
            let pointers = lfs::read_pointers(paths.collect()).await?;
            self.reserve(pointers.iter().map(|it| it.size))?;
            let url = settings(".lfsconfig").await?.remove("lfs.url");
            let server =
                lfs::Server { remote: &repository.remote, url, is_trusted: self.is_trusted, http: self.http };
            self.workspace.size += server.replace(&pointers, &self.workspace.dir.join("lfs")).await?;
        }
        let modules = settings(".gitmodules").await?;
        for entry in entries.iter().filter(|it| it.mode == SUBMODULE_MODE) {
            let section = modules
                .iter()
                .find_map(|(key, path)| key.strip_suffix(".path").filter(|_| entry.path == path));
            let setting = |key: &str| modules.get(&format!("{}.{key}", section?));
            // As in `git submodule update`, this excludes a submodule.
            if setting("update").is_none_or(|it| it != "none") {
                let written = Box::pin(self.write_submodule(repository, entry, setting("url"))).await;
                written.map_err(|error| {
                    CheckoutError::Submodule(entry.path.display().to_string(), error.into())
                })?;
            } else {
                // `git clean` keeps what an earlier commit has written there.
                let dir = repository.tree.join(entry.path);
                lfs::check_has_no_links(&dir).await?;
                tokio::fs::remove_dir_all(&dir).await?;
                tokio::fs::create_dir(&dir).await?;
            }
        }
        Ok(())
    }

    async fn write_submodule(
        &mut self,
        parent: &Repository<'_>,
        entry: &Entry<'_>,
        url: Option<&String>,
    ) -> Result<()> {
        self.submodules += 1;
        if self.submodules > MAX_SUBMODULES {
            return Err(CheckoutError::TooManySubmodules);
        }
        let remote = parent.remote.other(url.ok_or(CheckoutError::NoUrl)?, self.is_trusted).await?;
        let repository = self.workspace.repository(remote, parent.path.join(entry.path));
        lfs::check_has_no_links(&repository.tree).await?;
        if repository.git(&["cat-file", "-e", &format!("{}^{{tree}}", entry.id)]).await.is_err() {
            let (_, size) = repository.fetch(entry.id, self.downloads_left).await?;
            self.workspace.size += size;
            self.downloads_left = self.downloads_left.saturating_sub(size);
        }
        self.write(&repository, entry.id).await
    }
}
