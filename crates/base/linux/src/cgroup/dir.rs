//! Creating, listing and removing a cgroup's directory in one hierarchy.

use std::{
    ffi::{CStr, CString},
    fs, io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::fs::{AtFlags, FileType, Mode, OFlags};

use super::{CgroupError, Version, error::is_gone, read, write};

/// A cgroup's directory in one hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CgroupDir {
    /// The hierarchy's cgroup version.
    pub version: Version,
    /// The controllers attached to the hierarchy.
    pub controllers: Vec<String>,
    /// Absolute path of the directory.
    pub path: PathBuf,
    /// Mount point of the hierarchy.
    pub mount: PathBuf,
}

/// Maximum number of attempts to create a cgroup directory. Retries are needed because another process may
/// remove the parent directory concurrently.
const MAX_CREATE_ATTEMPTS: u32 = 100;

pub(super) fn create_dir(dir: &CgroupDir) -> Result<(), CgroupError> {
    let fail = |path: &Path, source| CgroupError::Dir { operation: "create", path: path.to_owned(), source };
    let mut tries = 0;
    loop {
        // Removing another container can delete the empty parent at any moment, so retry.
        let mut is_another_try = || {
            tries += 1;
            tries <= MAX_CREATE_ATTEMPTS
        };
        match fs::create_dir(&dir.path) {
            Ok(()) => match prepare(dir) {
                Err(error) if error.is_missing() && is_another_try() => {}
                prepared => return prepared,
            },
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
            Err(error) if is_gone(&error) && is_another_try() => {
                let parent = dir.path.parent().filter(|parent| parent.starts_with(&dir.mount));
                let parent = parent.ok_or_else(|| fail(&dir.path, error))?;
                create_dir(&CgroupDir { path: parent.to_owned(), ..dir.clone() })?;
            }
            Err(source) => return Err(fail(&dir.path, source)),
        }
    }
}

/// Initializes a new cgroup directory so that processes can join it.
fn prepare(dir: &CgroupDir) -> Result<(), CgroupError> {
    match dir.version {
        Version::V1 if dir.controllers.iter().any(|name| name == "cpuset") => {
            inherit(&dir.path, "cpuset.cpus", &dir.mount)?;
            inherit(&dir.path, "cpuset.mems", &dir.mount)
        }
        Version::V1 => Ok(()),
        Version::V2 => delegate_controllers(dir),
    }
}

/// Copies the value of the cpuset control file `file` from the parent cgroup. A v1 cpuset accepts no
/// processes until it has CPUs and memory nodes (cpuset(7)).
///
/// If the parent's value is empty, the parent is initialized first. That can happen when another runtime has
/// just created the parent.
fn inherit(path: &Path, file: &str, mount: &Path) -> Result<(), CgroupError> {
    let Some(parent) = path.parent().filter(|parent| parent.starts_with(mount)) else { return Ok(()) };
    let mut value = read(&parent.join(file))?;
    if value.trim().is_empty() {
        inherit(parent, file, mount)?;
        value = read(&parent.join(file))?;
    }
    write(&path.join(file), value.trim())
}

/// Enables all available controllers in the parent's `cgroup.subtree_control`.
fn delegate_controllers(dir: &CgroupDir) -> Result<(), CgroupError> {
    let Some(parent) = dir.path.parent() else { return Ok(()) };
    let offered = read(&parent.join("cgroup.controllers"))?;
    let active = read(&parent.join("cgroup.subtree_control"))?;
    for name in
        offered.split_whitespace().filter(|name| !active.split_whitespace().any(|other| other == *name))
    {
        // This fails if the parent contains processes (the "no internal processes" rule in cgroups(7)). The
        // error surfaces later if a limit needs the controller.
        let _ = write(&parent.join("cgroup.subtree_control"), &format!("+{name}"));
    }
    Ok(())
}

/// Appends the PIDs of a cgroup and its descendants to `pids`.
pub(super) fn collect_processes(dir: &Path, pids: &mut Vec<i32>) {
    // Ignore errors: a cgroup that was removed has no processes.
    let _ = Walk::begin(dir).and_then(|mut walk| {
        let mut left = vec![walk.children()?];
        walk.collect(pids);
        while let Some(children) = left.last_mut() {
            match children.pop() {
                Some(child) => {
                    // The child cgroup may have been removed concurrently.
                    if walk.down(&child).is_ok() {
                        walk.collect(pids);
                        left.push(walk.children()?);
                    }
                }
                None => {
                    left.pop();
                    if !left.is_empty() {
                        walk.up()?;
                    }
                }
            }
        }
        Ok(())
    });
}

/// A cursor for traversing a cgroup tree. A container can nest cgroups so deeply that their paths exceed
/// `PATH_MAX`. The cursor therefore avoids full paths. It holds one file descriptor and moves one level at a
/// time.
struct Walk {
    here: OwnedFd,
}

const DIR_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

impl Walk {
    fn begin(dir: &Path) -> io::Result<Walk> {
        Ok(Walk { here: rustix::fs::open(dir, DIR_FLAGS, Mode::empty())? })
    }

    fn down(&mut self, child: &CStr) -> io::Result<()> {
        self.here = rustix::fs::openat(&self.here, child, DIR_FLAGS | OFlags::NOFOLLOW, Mode::empty())?;
        Ok(())
    }

    fn up(&mut self) -> io::Result<()> {
        self.here = rustix::fs::openat(&self.here, c"..", DIR_FLAGS, Mode::empty())?;
        Ok(())
    }

    /// Returns the names of the direct children.
    fn children(&self) -> io::Result<Vec<CString>> {
        let mut names = Vec::new();
        for entry in rustix::fs::Dir::read_from(&self.here)? {
            let entry = entry?;
            let name = entry.file_name();
            if entry.file_type() == FileType::Directory && name != c"." && name != c".." {
                names.push(name.to_owned());
            }
        }
        Ok(names)
    }

    fn collect(&self, pids: &mut Vec<i32>) {
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        let file = rustix::fs::openat(&self.here, c"cgroup.procs", flags, Mode::empty());
        let text = file.map(|file| io::read_to_string(fs::File::from(file)).unwrap_or_default());
        pids.extend(text.unwrap_or_default().lines().filter_map(|line| line.parse::<i32>().ok()));
    }

    /// Removes a child cgroup. If the cgroup still contains processes, waits until `deadline` for them to
    /// exit.
    fn remove(&self, child: &CStr, deadline: Instant) -> io::Result<()> {
        removed(deadline, || Ok(rustix::fs::unlinkat(&self.here, child, AtFlags::REMOVEDIR)?))
    }
}

/// Removes a leaf cgroup by calling `remove`, retrying on `EBUSY` with backoff until `deadline`.
fn removed(deadline: Instant, mut remove: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    let mut pause = Duration::from_micros(200);
    loop {
        match remove() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) && Instant::now() < deadline => {
                std::thread::sleep(pause);
                pause = (pause * 2).min(Duration::from_millis(50));
            }
            other => return other,
        }
    }
}

/// Removes a cgroup, including any descendants that the container created.
pub(super) fn remove_tree(dir: &Path, deadline: Instant) -> io::Result<()> {
    match fs::remove_dir(dir) {
        Err(error) if error.raw_os_error() == Some(libc::EBUSY) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => return other,
    }
    let mut walk = match Walk::begin(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    let mut above = Vec::new();
    loop {
        match walk.children()?.pop() {
            Some(child) => {
                walk.down(&child)?;
                above.push(child);
            }
            None => {
                let Some(child) = above.pop() else { break };
                walk.up()?;
                walk.remove(&child, deadline)?;
            }
        }
    }
    removed(deadline, || fs::remove_dir(dir))
}

/// Opens a cgroup v2 directory, for passing to systemd or bpf(2).
///
/// # Errors
///
/// Fails if `path` does not exist or is not a readable directory.
pub fn open_dir(path: &Path) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(path, DIR_FLAGS, Mode::empty())?)
}
