//! Container state that persists between CLI invocations: one directory per container, containing
//! `state.json`.

use std::{
    collections::BTreeMap,
    fs, io,
    os::{
        fd::AsRawFd,
        unix::fs::{DirBuilderExt, MetadataExt},
    },
    path::{Path, PathBuf},
};

use gantry_linux::{
    cgroup::{Cgroup, Hierarchies},
    file_lock, process,
};
use serde::{Deserialize, Serialize};

use crate::{
    error::{Context, Error, Result},
    oci::{self, Spec, Status},
    plan::Keyring,
    resctrl,
    start_socket::{self, START_SOCKET},
    systemd::Scope,
};

/// Default state directory, which `--root` overrides.
pub const DEFAULT_ROOT: &str = "/run/gantry-runtime";

/// File name of the spec copy in a container's state directory.
const CONFIG: &str = "config.json";

/// Whether a container was created by a CLI caller or by a monitor. A container can only be started by its
/// creator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Owner {
    /// A CLI caller, using the `start` command.
    Caller,
    /// The container's monitor.
    Monitor,
}

/// Identifies the process that is creating a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Creator {
    pid: i32,
    start_time: u64,
}

impl Creator {
    /// Returns the identity of the calling process.
    pub fn current() -> Creator {
        let pid = std::process::id().cast_signed();
        Creator { pid, start_time: process::start_time(pid).unwrap_or(0) }
    }

    fn is_alive(self) -> bool {
        process::start_time(self.pid) == Some(self.start_time)
    }
}

/// A container's persistent state, stored as `state.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// Container ID.
    pub id: String,
    /// PID of the init process, or 0 if it does not exist yet.
    pub pid: i32,
    /// Start time of the init process, used to detect PID reuse.
    pub start_time: u64,
    /// The runtime process that is creating the container, or `None` once creation has finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maker: Option<Creator>,
    /// Path of the bundle directory.
    pub bundle: PathBuf,
    /// Path of the rootfs, for display only.
    pub rootfs: PathBuf,
    /// Creation time in RFC 3339 format.
    pub created: String,
    /// Whether the container has been started or is starting.
    pub started: bool,
    /// Cgroup path relative to each hierarchy. Empty if the container has no cgroup.
    pub cgroup: String,
    /// Whether a CLI caller or a monitor manages the container.
    pub owner: Owner,
    /// The scope unit, if the systemd cgroup driver is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Scope>,
    /// The container's resctrl group, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resctrl: Option<resctrl::Group>,
    /// Whether the container has its own session keyring.
    #[serde(default)]
    pub keyring: Keyring,
    /// Annotations copied from the spec.
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
}

impl Record {
    /// Returns the container's current status.
    pub fn status(&self, group: &Cgroup) -> Status {
        if self.maker.is_some_and(Creator::is_alive) {
            return Status::Creating;
        }
        if self.pid == 0 {
            // The creator was killed before init existed, so the container can only be deleted.
            return Status::Stopped;
        }
        match (self.is_alive(), self.started) {
            (false, _) => Status::Stopped,
            (true, false) => Status::Created,
            (true, true) if group.is_frozen() => Status::Paused,
            (true, true) => Status::Running,
        }
    }

    /// Returns whether the init process still exists.
    pub fn is_alive(&self) -> bool {
        self.pid != 0 && process::start_time(self.pid) == Some(self.start_time)
    }

    /// Returns the container's cgroup.
    ///
    /// # Errors
    ///
    /// Fails if the cgroup hierarchies cannot be detected or the stored path is invalid.
    pub fn group(&self) -> Result<Cgroup> {
        self.group_in(&self.hierarchies()?)
    }

    /// Returns the host's cgroup hierarchies, or an empty set for a rootless container without a cgroup.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Cgroup`] if the hierarchies cannot be detected.
    pub fn hierarchies(&self) -> Result<Hierarchies> {
        if self.cgroup.is_empty() {
            return Ok(Hierarchies::default());
        }
        Hierarchies::detect().map_err(|source| Error::Cgroup { id: self.id.clone(), source })
    }

    /// Returns the container's cgroup like [`Record::group`], using already detected hierarchies.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Cgroup`] if the stored path is invalid.
    pub fn group_in(&self, hierarchies: &Hierarchies) -> Result<Cgroup> {
        Cgroup::at(hierarchies, &self.cgroup).map_err(|source| Error::Cgroup { id: self.id.clone(), source })
    }

    /// Returns the OCI state that `state` prints and hooks receive.
    pub fn state(&self, status: Status) -> oci::State {
        oci::State {
            oci_version: oci::OCI_VERSION.to_owned(),
            id: self.id.clone(),
            status,
            pid: (status != Status::Stopped && self.pid != 0).then_some(self.pid),
            bundle: self.bundle.clone(),
            annotations: self.annotations.clone(),
        }
    }
}

/// The state of all containers under one `--root` directory.
#[derive(Debug, Clone)]
pub struct Store {
    root: PathBuf,
}

impl Store {
    /// Creates a store at `root`, which does not have to exist yet.
    pub fn new(root: impl Into<PathBuf>) -> Store {
        Store { root: root.into() }
    }

    /// Returns the path of a container's state directory.
    pub fn dir(&self, id: &str) -> PathBuf {
        self.root.join(id)
    }

    /// Reserves `id` by creating its state directory.
    ///
    /// # Errors
    ///
    /// Fails if the ID is invalid or already in use, or if the directory cannot be created.
    pub fn reserve(&self, id: &str) -> Result<()> {
        check_id(id)?;
        let dir = self.dir(id);
        let create = || fs::DirBuilder::new().mode(0o700).create(&dir);
        let made = match create() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let root = fs::DirBuilder::new().mode(0o700).recursive(true).create(&self.root);
                root.and_then(|()| create())
            }
            other => other,
        };
        match made {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(Error::Exists(id.to_owned())),
            Err(error) => Err(error).context(|| format!("create {}", dir.display())),
        }
    }

    /// Atomically writes a container's state. The file is not synced, because neither the state nor the
    /// container survives a reboot.
    ///
    /// # Errors
    ///
    /// Fails if the state directory has been removed or is not writable.
    pub fn save(&self, record: &Record) -> Result<()> {
        let dir = self.dir(&record.id);
        save_in(&dir, &dir, record)
    }

    /// Reads a container's state.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NoContainer`] if there is no state file. Also fails if the ID is invalid or the file
    /// is unreadable or corrupt.
    pub fn load(&self, id: &str) -> Result<Record> {
        check_id(id)?;
        let dir = self.dir(id);
        load_from(&dir, &dir, id)
    }

    /// Locks a container's state directory for `start`.
    ///
    /// # Errors
    ///
    /// Fails if the ID is invalid, the container does not exist, or another process is starting it.
    pub fn lock(&self, id: &str) -> Result<LockedDir> {
        check_id(id)?;
        let path = self.dir(id);
        let words = || format!("open {}", path.display());
        let dir = match fs::File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(Error::NoContainer(id.to_owned()));
            }
            other => other.context(words)?,
        };
        if !file_lock::take(&dir).context(|| format!("lock {}", path.display()))? {
            let status = "being started by another process".to_owned();
            return Err(Error::WrongState { operation: "start", id: id.to_owned(), status });
        }
        Ok(LockedDir { dir, path, id: id.to_owned() })
    }

    /// Saves a copy of the spec, so that later changes to the bundle do not affect the container.
    ///
    /// # Errors
    ///
    /// Fails if the spec cannot be serialized or written to the state directory.
    pub fn keep_config(&self, id: &str, spec: &Spec) -> Result<()> {
        let path = self.dir(id).join(CONFIG);
        let bytes = serde_json::to_vec(spec).map_err(|source| Error::State { path: path.clone(), source })?;
        fs::write(&path, bytes).context(|| format!("write {}", path.display()))
    }

    /// Loads the spec that a container was created from.
    ///
    /// # Errors
    ///
    /// Fails if `config.json` is missing, unreadable or malformed.
    pub fn config(&self, record: &Record) -> Result<Spec> {
        // The engine owns a monitor's bundle, so no copy is kept.
        match record.owner {
            Owner::Caller => Ok(Spec::load(&self.dir(&record.id))?),
            Owner::Monitor => Ok(Spec::load(&record.bundle)?),
        }
    }

    /// Returns the name of the user who created a container, or `#UID` if the name is unknown.
    pub fn owner(&self, id: &str) -> String {
        let Ok(uid) = fs::metadata(self.dir(id)).map(|metadata| metadata.uid()) else {
            return String::new();
        };
        let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
        gantry_linux::user::name_in(&users, uid).map_or_else(|| format!("#{uid}"), str::to_owned)
    }

    /// Removes a container's state directory if it exists.
    ///
    /// # Errors
    ///
    /// Fails if the directory or its contents cannot be deleted.
    pub fn remove(&self, id: &str) -> Result<()> {
        let dir = self.dir(id);
        // Fast path: remove the known files without listing the directory.
        for name in [START_SOCKET, CONFIG, "state.json"] {
            let _ = fs::remove_file(dir.join(name));
        }
        match fs::remove_dir(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(_) => fs::remove_dir_all(&dir).context(|| format!("remove {}", dir.display())),
            Ok(()) => Ok(()),
        }
    }

    /// Returns all containers sorted by ID, skipping those whose state is unreadable.
    pub fn list(&self) -> Vec<Record> {
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let mut records: Vec<Record> = names.filter_map(|id| self.load(&id).ok()).collect();
        records.sort_by(|a, b| a.id.cmp(&b.id));
        records
    }
}

/// A container's state directory, locked so that two callers cannot start the container at once. The
/// directory is accessed through an open file descriptor. If the container ID is reused, this handle
/// therefore still refers to the original directory.
#[derive(Debug)]
pub struct LockedDir {
    dir: fs::File,
    path: PathBuf,
    id: String,
}

impl LockedDir {
    /// Returns the directory's `/proc/self/fd` path.
    pub fn dir(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.dir.as_raw_fd()))
    }

    /// Reads the container's state, like [`Store::load`].
    ///
    /// # Errors
    ///
    /// Fails if the container has been deleted or its state file is unreadable or corrupt.
    pub fn load(&self) -> Result<Record> {
        load_from(&self.dir(), &self.path, &self.id)
    }

    /// Returns whether an earlier `start` may already have sent its request.
    ///
    /// # Errors
    ///
    /// Fails if the container has been deleted or its state file is unreadable or corrupt.
    pub fn start_was_attempted(&self) -> Result<bool> {
        Ok(read_from(&self.dir(), &self.path, &self.id)?.started)
    }

    /// Writes the container's state, like [`Store::save`].
    ///
    /// # Errors
    ///
    /// Fails if the state directory has been removed or is not writable.
    pub fn save(&self, record: &Record) -> Result<()> {
        save_in(&self.dir(), &self.path, record)
    }
}

fn save_in(dir: &Path, shown: &Path, record: &Record) -> Result<()> {
    const NAME: &str = "state.json";
    let path = shown.join(NAME);
    let bytes = serde_json::to_vec(record).map_err(|source| Error::State { path: path.clone(), source })?;
    crate::atomic_file::write(&dir.join(NAME), &bytes).context(|| format!("write {}", path.display()))
}

fn read_from(dir: &Path, shown: &Path, id: &str) -> Result<Record> {
    let path = shown.join("state.json");
    let bytes = match fs::read(dir.join("state.json")) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(Error::NoContainer(id.to_owned()));
        }
        Err(error) => return Err(error).context(|| format!("read {}", path.display())),
    };
    serde_json::from_slice(&bytes).map_err(|source| Error::State { path, source })
}

fn load_from(dir: &Path, shown: &Path, id: &str) -> Result<Record> {
    let mut record = read_from(dir, shown, id)?;
    // `start` sets `started` before sending its request and removes the socket afterward. If init is still
    // listening on the socket, the container has not actually started.
    if record.started && dir.join(START_SOCKET).exists() && start_socket::connect(dir).is_ok() {
        record.started = false;
    }
    Ok(record)
}

/// Checks that a container ID is safe to use as a file name.
///
/// # Errors
///
/// Returns [`Error::BadId`] if the ID is empty, `.` or `..`, exceeds 1024 bytes, or contains anything but
/// ASCII letters, digits and `+-._`.
pub fn check_id(id: &str) -> Result<()> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "+-._".contains(c);
    if id.is_empty() || id.len() > 1024 || id == "." || id == ".." || !id.chars().all(plain) {
        return Err(Error::BadId(id.to_owned()));
    }
    Ok(())
}

/// Makes a command-line path absolute.
///
/// # Errors
///
/// Fails if the path is empty or the working directory cannot be determined.
pub fn absolute(path: &Path) -> Result<PathBuf> {
    std::path::absolute(path).context(|| format!("resolve {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_plain_file_names() {
        assert!(check_id("a.b-c_d+1").is_ok());
        for bad in ["", ".", "..", "a/b", "ü", "a b"] {
            assert!(matches!(check_id(bad), Err(Error::BadId(_))), "{bad}");
        }
    }

    #[test]
    fn a_record_survives_and_its_id_is_taken_once() {
        let root = std::env::temp_dir().join(format!("gty-{}-state", std::process::id()));
        let store = Store::new(&root);
        store.reserve("a").unwrap();
        assert!(matches!(store.reserve("a"), Err(Error::Exists(_))));
        let record = Record {
            id: "a".into(),
            pid: 0,
            start_time: 0,
            maker: None,
            bundle: "/b".into(),
            rootfs: "/r".into(),
            created: String::new(),
            started: false,
            cgroup: "/x".into(),
            owner: Owner::Caller,
            scope: None,
            resctrl: None,
            keyring: Keyring::New,
            annotations: BTreeMap::new(),
        };
        store.save(&record).unwrap();
        assert_eq!(store.load("a").unwrap(), record);
        assert_eq!(store.list().len(), 1);
        store.remove("a").unwrap();
        assert!(matches!(store.load("a"), Err(Error::NoContainer(_))));
        fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn the_state_of_this_release_is_read() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/release");
        let record = load_from(&dir, &dir, "web").unwrap();
        assert_eq!((&record.id[..12], record.owner), ("75ff2eef7ec9", Owner::Monitor));
    }
}
