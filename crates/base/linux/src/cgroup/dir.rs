//! The folder of a group in one hierarchy: creating it so that it accepts processes, listing it, removing it.

use std::{
    ffi::{CStr, CString},
    fs, io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::fs::{AtFlags, FileType, Mode, OFlags};

use super::{CgroupError, Version, error::is_gone, read, write};

/// One folder of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CgroupDir {
    /// The kind of hierarchy.
    pub version: Version,
    /// Controllers that act there.
    pub controllers: Vec<String>,
    /// The folder.
    pub path: PathBuf,
    /// Mount point of the hierarchy.
    pub mount: PathBuf,
}

/// How often to create a parent again that another process removes.
const MAX_CREATE_ATTEMPTS: u32 = 100;

pub(super) fn create_dir(dir: &CgroupDir) -> Result<(), CgroupError> {
    let fail = |path: &Path, source| CgroupError::Dir { operation: "create", path: path.to_owned(), source };
    let mut tries = 0;
    loop {
        // A process that removes another container may also remove the empty parent, just after it was created or found
        // here.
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

/// Makes a new folder accept processes.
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

/// A new v1 cpuset is empty. It accepts processes only after it has CPUs and memory nodes (cpuset(7)). The
/// parent may be empty too, if another runtime has just created it and not filled it yet.
fn inherit(path: &Path, file: &str, mount: &Path) -> Result<(), CgroupError> {
    let Some(parent) = path.parent().filter(|parent| parent.starts_with(mount)) else { return Ok(()) };
    let mut value = read(&parent.join(file))?;
    if value.trim().is_empty() {
        inherit(parent, file, mount)?;
        value = read(&parent.join(file))?;
    }
    write(&path.join(file), value.trim())
}

/// Turns on the controllers for the new folder, in its parent. Controllers that the parent does not have are
/// left out.
fn delegate_controllers(dir: &CgroupDir) -> Result<(), CgroupError> {
    let Some(parent) = dir.path.parent() else { return Ok(()) };
    let offered = read(&parent.join("cgroup.controllers"))?;
    let active = read(&parent.join("cgroup.subtree_control"))?;
    for name in
        offered.split_whitespace().filter(|name| !active.split_whitespace().any(|other| other == *name))
    {
        // A parent that contains processes refuses this (cgroups(7), no internal processes). A limit that
        // needs the controller will then report the error.
        let _ = write(&parent.join("cgroup.subtree_control"), &format!("+{name}"));
    }
    Ok(())
}

/// Adds the processes of a group and of all groups below it.
pub(super) fn collect_processes(dir: &Path, pids: &mut Vec<i32>) {
    // A group that no longer exists has no processes.
    let _ = Walk::begin(dir).and_then(|mut walk| {
        let mut left = vec![walk.children()?];
        walk.collect(pids);
        while let Some(children) = left.last_mut() {
            match children.pop() {
                Some(child) => {
                    // The group may be gone by now.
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

/// A position in a tree of groups. A container may nest groups below its own deeper than a path can be long.
/// So this goes down one step at a time, with a single descriptor.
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

    /// Names of the direct children.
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

    /// Removes a child. Waits for processes in it that have just ended.
    fn remove(&self, child: &CStr, deadline: Instant) -> io::Result<()> {
        removed(deadline, || Ok(rustix::fs::unlinkat(&self.here, child, AtFlags::REMOVEDIR)?))
    }
}

/// Repeats the removal of a group without children until its processes are gone.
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

/// Removes a group, including the groups that the container created below it.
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

/// Opens a group's folder on v2. systemd and BPF take such a descriptor.
pub fn open_dir(path: &Path) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(path, DIR_FLAGS, Mode::empty())?)
}
