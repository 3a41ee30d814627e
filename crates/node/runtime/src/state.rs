//! What the runtime stores about a container between two commands: one folder for each, with `state.json`.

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

/// Where state is kept unless `--root` names another folder.
pub const DEFAULT_ROOT: &str = "/run/gantry-runtime";

/// Name of the copy of the configuration in a container's folder.
const CONFIG: &str = "config.json";

/// Who started the first process, and therefore may start the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Owner {
    /// Whoever calls `start`.
    Caller,
    /// The monitor that stays with it.
    Monitor,
}

/// The process that makes a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Creator {
    pid: i32,
    start_time: u64,
}

impl Creator {
    /// The calling process.
    pub fn current() -> Creator {
        let pid = std::process::id().cast_signed();
        Creator { pid, start_time: process::start_time(pid).unwrap_or(0) }
    }

    fn is_alive(self) -> bool {
        process::start_time(self.pid) == Some(self.start_time)
    }
}

/// `state.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// Name of the container.
    pub id: String,
    /// First process; 0 while it is being made.
    pub pid: i32,
    /// Start time of that process. Together with the pid it identifies the process for good.
    pub start_time: u64,
    /// The process that makes it, until the first process only waits for its start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maker: Option<Creator>,
    /// The bundle.
    pub bundle: PathBuf,
    /// Its root file system, for people.
    pub rootfs: PathBuf,
    /// RFC 3339.
    pub created: String,
    /// Whether the program was started, or is being started.
    pub started: bool,
    /// Path beneath each cgroup hierarchy.
    pub cgroup: String,
    /// Who starts it.
    pub owner: Owner,
    /// Its unit, if systemd has made its cgroup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Scope>,
    /// Its group of resctrl.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resctrl: Option<resctrl::Group>,
    /// Session keyring of its processes.
    #[serde(default)]
    pub keyring: Keyring,
    /// From the configuration.
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
}

impl Record {
    /// What the container is now.
    pub fn status(&self, group: &Cgroup) -> Status {
        if self.maker.is_some_and(Creator::is_alive) {
            return Status::Creating;
        }
        if self.pid == 0 {
            // If its maker was killed, the container has no process and can only be deleted.
            return Status::Stopped;
        }
        match (self.is_alive(), self.started) {
            (false, _) => Status::Stopped,
            (true, false) => Status::Created,
            (true, true) if group.is_frozen() => Status::Paused,
            (true, true) => Status::Running,
        }
    }

    /// Whether its first process is there.
    pub fn is_alive(&self) -> bool {
        self.pid != 0 && process::start_time(self.pid) == Some(self.start_time)
    }

    /// Its cgroup.
    pub fn group(&self) -> Result<Cgroup> {
        self.group_in(&self.hierarchies()?)
    }

    /// Its cgroup; none if it belongs to an ordinary user who may not make any.
    pub fn hierarchies(&self) -> Result<Hierarchies> {
        if self.cgroup.is_empty() {
            return Ok(Hierarchies::default());
        }
        Hierarchies::detect().map_err(|source| Error::Cgroup { id: self.id.clone(), source })
    }

    /// As [`Record::group`], for callers that already know the hierarchies.
    pub fn group_in(&self, hierarchies: &Hierarchies) -> Result<Cgroup> {
        Cgroup::at(hierarchies, &self.cgroup).map_err(|source| Error::Cgroup { id: self.id.clone(), source })
    }

    /// What `state` prints and hooks get.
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

/// The folder with all containers of one `--root`.
#[derive(Debug, Clone)]
pub struct Store {
    root: PathBuf,
}

impl Store {
    /// At a root, which need not exist.
    pub fn new(root: impl Into<PathBuf>) -> Store {
        Store { root: root.into() }
    }

    /// Folder of a container.
    pub fn dir(&self, id: &str) -> PathBuf {
        self.root.join(id)
    }

    /// Makes the folder of a new container. From now on the id is taken.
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

    /// Writes the state of a container, whole or not at all. It need not reach the disk: its file system is
    /// emptied by a restart of the machine, which also ends the processes.
    pub fn save(&self, record: &Record) -> Result<()> {
        let dir = self.dir(&record.id);
        save_in(&dir, &dir, record)
    }

    /// Reads the state of a container.
    pub fn load(&self, id: &str) -> Result<Record> {
        check_id(id)?;
        let dir = self.dir(id);
        load_from(&dir, &dir, id)
    }

    /// Locks a container that is about to start.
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

    /// Copies the present configuration, so that later changes to the bundle do not affect the container.
    pub fn keep_config(&self, id: &str, spec: &Spec) -> Result<()> {
        let path = self.dir(id).join(CONFIG);
        let bytes = serde_json::to_vec(spec).map_err(|source| Error::State { path: path.clone(), source })?;
        fs::write(&path, bytes).context(|| format!("write {}", path.display()))
    }

    /// The configuration that a container was made from.
    pub fn config(&self, record: &Record) -> Result<Spec> {
        // A monitor's bundle belongs to the engine and has no copy.
        match record.owner {
            Owner::Caller => Ok(Spec::load(&self.dir(&record.id))?),
            Owner::Monitor => Ok(Spec::load(&record.bundle)?),
        }
    }

    /// Name of the user who made a container, or `#` and the user's number.
    pub fn owner(&self, id: &str) -> String {
        let Ok(uid) = fs::metadata(self.dir(id)).map(|metadata| metadata.uid()) else {
            return String::new();
        };
        let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
        gantry_linux::user::name_in(&users, uid).map_or_else(|| format!("#{uid}"), str::to_owned)
    }

    /// Removes the folder of a container.
    pub fn remove(&self, id: &str) -> Result<()> {
        let dir = self.dir(id);
        // The usual files can be removed without listing the folder.
        for name in [START_SOCKET, CONFIG, "state.json"] {
            let _ = fs::remove_file(dir.join(name));
        }
        match fs::remove_dir(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(_) => fs::remove_dir_all(&dir).context(|| format!("remove {}", dir.display())),
            Ok(()) => Ok(()),
        }
    }

    /// All containers, sorted by name. Folders without a readable state are left out.
    pub fn list(&self) -> Vec<Record> {
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let mut records: Vec<Record> = names.filter_map(|id| self.load(&id).ok()).collect();
        records.sort_by(|a, b| a.id.cmp(&b.id));
        records
    }
}

/// A container's folder, locked so that nobody else starts the container meanwhile. Reads and writes reach
/// this container, even if it is deleted and another one gets its name.
#[derive(Debug)]
pub struct LockedDir {
    dir: fs::File,
    path: PathBuf,
    id: String,
}

impl LockedDir {
    /// The folder, by the descriptor.
    pub fn dir(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.dir.as_raw_fd()))
    }

    /// As [`Store::load`].
    pub fn load(&self) -> Result<Record> {
        load_from(&self.dir(), &self.path, &self.id)
    }

    /// Whether an earlier `start` came far enough that it may have sent its request.
    pub fn start_was_attempted(&self) -> Result<bool> {
        Ok(read_from(&self.dir(), &self.path, &self.id)?.started)
    }

    /// As [`Store::save`].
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
    // `start` first writes that it starts, and removes the socket afterwards. So if the socket exists, the
    // progress depends on whether the first process still listens.
    if record.started && dir.join(START_SOCKET).exists() && start_socket::connect(dir).is_ok() {
        record.started = false;
    }
    Ok(record)
}

/// Refuses ids that are no plain file names.
pub fn check_id(id: &str) -> Result<()> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "+-._".contains(c);
    if id.is_empty() || id.len() > 1024 || id == "." || id == ".." || !id.chars().all(plain) {
        return Err(Error::BadId(id.to_owned()));
    }
    Ok(())
}

/// Turns a path of the command line into one that does not depend on the working directory.
pub fn absolute(path: &Path) -> Result<PathBuf> {
    std::path::absolute(path).context(|| format!("find {}", path.display()))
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
