//! Mounts by descriptor: they are created detached, changed while nobody can see them, and attached to a
//! place that was opened before.
//!
//! No path is resolved twice, so nothing that a container changes between two steps can redirect a mount
//! (CVE-2021-30465, CVE-2025-31133).

mod overlay;
mod point;

use std::{
    ffi::CString,
    io,
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
    path::{Path, PathBuf},
};

use crate::{
    namespace::{self, Namespaces},
    userns,
};
pub use overlay::{OverlayOptions, opaque_mark};
pub use point::MountPoint;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, FsPickFlags, MountAttrFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags,
    fsconfig_create, fsconfig_reconfigure, fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen, fspick,
    move_mount, open_tree,
};

/// A mount operation that failed.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// The file system could not be created.
    #[error("mount {kind}{detail}")]
    Create {
        /// Type of the file system, and its source.
        kind: String,
        /// The kernel's message, in addition to the error number.
        detail: String,
        /// The kernel's answer.
        #[source]
        source: io::Error,
    },
    /// An option was refused.
    #[error("mount {kind} with option {option}{detail}")]
    Option {
        /// Type of the file system.
        kind: String,
        /// The option.
        option: String,
        /// The kernel's message, in addition to the error number.
        detail: String,
        /// The kernel's answer.
        #[source]
        source: io::Error,
    },
    /// A tree could not be cloned.
    #[error("bind {path}")]
    Bind {
        /// The tree.
        path: PathBuf,
        /// The kernel's answer.
        #[source]
        source: io::Error,
    },
    /// The attributes could not be changed.
    #[error("change mount attributes")]
    Attributes(#[source] io::Error),
    /// A detached mount could not be attached.
    #[error("attach mount")]
    Attach(#[source] io::Error),
    /// The root could not be changed.
    #[error("{operation}")]
    Root {
        /// The failed step.
        operation: &'static str,
        /// The kernel's answer.
        #[source]
        source: io::Error,
    },
}

/// Whether an operation includes the mounts below.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// This mount only.
    This,
    /// This mount and everything that is mounted below.
    Recursive,
}

/// How mounts and unmounts propagate between copies of a tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Propagation {
    /// In no direction.
    Private,
    /// From the original to the copy.
    Slave,
    /// In both directions.
    Shared,
    /// In no direction, and the mount cannot be bound elsewhere.
    Unbindable,
}

impl Propagation {
    fn bits(self) -> u64 {
        match self {
            Propagation::Private => libc::MS_PRIVATE,
            Propagation::Slave => libc::MS_SLAVE,
            Propagation::Shared => libc::MS_SHARED,
            Propagation::Unbindable => libc::MS_UNBINDABLE,
        }
    }
}

/// Numbers of mount_setattr(2).
pub mod attr {
    /// Read-only.
    pub const RDONLY: u64 = 0x01;
    /// Ignore set-user-id bits.
    pub const NOSUID: u64 = 0x02;
    /// Ignore device nodes.
    pub const NODEV: u64 = 0x04;
    /// Do not execute programs.
    pub const NOEXEC: u64 = 0x08;
    /// Mask of the access time modes.
    pub const ATIME: u64 = 0x70;
    /// Never change access times.
    pub const NOATIME: u64 = 0x10;
    /// Always change access times.
    pub const STRICTATIME: u64 = 0x20;
    /// Never change access times of folders.
    pub const NODIRATIME: u64 = 0x80;
    /// Map ids with a user namespace.
    pub const IDMAP: u64 = 0x0010_0000;
    /// Do not follow symbolic links.
    pub const NOSYMFOLLOW: u64 = 0x0020_0000;
}

/// A change of a mount's attributes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Attributes {
    /// The attributes to set, see [`attr`].
    pub set: u64,
    /// The attributes to clear, see [`attr`].
    pub clear: u64,
    /// The new propagation.
    pub propagation: Option<Propagation>,
}

impl Attributes {
    /// Makes the mount read-only.
    pub fn read_only() -> Attributes {
        Attributes { set: attr::RDONLY, ..Attributes::default() }
    }

    /// Changes only the propagation.
    pub fn propagation(propagation: Propagation) -> Attributes {
        Attributes { propagation: Some(propagation), ..Attributes::default() }
    }

    /// Whether nothing changes.
    pub fn is_empty(&self) -> bool {
        *self == Attributes::default()
    }
}

#[repr(C)]
struct RawAttributes {
    set: u64,
    clear: u64,
    propagation: u64,
    userns_fd: u64,
}

fn mount_setattr(
    fd: BorrowedFd<'_>,
    depth: Depth,
    attributes: Attributes,
    userns: Option<BorrowedFd<'_>>,
) -> io::Result<()> {
    let mut raw = RawAttributes {
        set: attributes.set,
        clear: attributes.clear,
        propagation: attributes.propagation.map_or(0, Propagation::bits),
        userns_fd: 0,
    };
    if let Some(userns) = userns {
        raw.set |= attr::IDMAP;
        raw.userns_fd = userns.as_raw_fd() as u64;
    }
    // A change of the access time mode must clear the whole field (mount_setattr(2)).
    if raw.set & attr::ATIME != 0 {
        raw.clear |= attr::ATIME;
    }
    let mut flags = libc::AT_EMPTY_PATH;
    if depth == Depth::Recursive {
        flags |= libc::AT_RECURSIVE;
    }
    // SAFETY: the descriptor is open, the path is a constant, and the structure has the size that is passed.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            fd.as_raw_fd(),
            c"".as_ptr(),
            flags,
            &raw const raw,
            size_of::<RawAttributes>(),
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Changes the attributes of the mount behind a descriptor (mount_setattr(2)).
pub fn set_attributes(fd: BorrowedFd<'_>, depth: Depth, attributes: Attributes) -> io::Result<()> {
    mount_setattr(fd, depth, attributes, None)
}

/// Changes the parameters of the file system instance behind a descriptor, as `mount -o remount` does; `name` is for
/// messages.
pub fn reconfigure(
    place: BorrowedFd<'_>,
    name: &str,
    parameters: &[Parameter<'_>],
) -> Result<(), MountError> {
    let create = |context: Option<&OwnedFd>, error: rustix::io::Errno| MountError::Create {
        kind: name.to_owned(),
        detail: context.map(kernel_messages).unwrap_or_default(),
        source: error.into(),
    };
    let flags = FsPickFlags::FSPICK_CLOEXEC | FsPickFlags::FSPICK_EMPTY_PATH;
    let context = fspick(place, "", flags).map_err(|error| create(None, error))?;
    set_parameters(&context, name, parameters.iter().copied())?;
    fsconfig_reconfigure(&context).map_err(|error| create(Some(&context), error))
}

/// A mount that is not attached anywhere. It disappears when the descriptor is closed.
#[derive(Debug)]
pub struct DetachedMount {
    fd: OwnedFd,
}

impl AsFd for DetachedMount {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl From<OwnedFd> for DetachedMount {
    fn from(fd: OwnedFd) -> DetachedMount {
        DetachedMount { fd }
    }
}

/// One parameter of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parameter<'a> {
    /// A word.
    Flag(&'a str),
    /// `key=value`.
    Value(&'a str, &'a str),
}

impl DetachedMount {
    /// Creates a new file system instance of this kind.
    pub fn new(
        kind: &str,
        source: Option<&str>,
        parameters: &[Parameter<'_>],
        attributes: u64,
    ) -> Result<DetachedMount, MountError> {
        let create = |context: Option<&OwnedFd>, error: rustix::io::Errno| MountError::Create {
            kind: kind.to_owned(),
            detail: context.map(kernel_messages).unwrap_or_default(),
            source: error.into(),
        };
        let context = fsopen(kind, FsOpenFlags::FSOPEN_CLOEXEC).map_err(|error| create(None, error))?;
        let all = source.map(|source| Parameter::Value("source", source)).into_iter();
        set_parameters(&context, kind, all.chain(parameters.iter().copied()))?;
        fsconfig_create(&context).map_err(|error| create(Some(&context), error))?;
        // The low byte contains all flags that fsmount accepts, and rustix knows them. The others are set
        // afterwards.
        let low = MountAttrFlags::from_bits_retain(u32::try_from(attributes & 0xff).unwrap_or(0));
        let fd = fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, low)
            .map_err(|error| create(Some(&context), error))?;
        let mount = DetachedMount { fd };
        let rest = attributes & !0xff;
        if rest != 0 {
            mount.set(Depth::This, Attributes { set: rest, ..Attributes::default() })?;
        }
        Ok(mount)
    }

    /// A bind mount of the tree at a trusted path.
    pub fn bind(path: &Path, depth: Depth) -> Result<DetachedMount, MountError> {
        let fd = open_tree(rustix::fs::CWD, path, clone_flags(depth))
            .map_err(|error| MountError::Bind { path: path.to_owned(), source: error.into() })?;
        Ok(DetachedMount { fd })
    }

    /// A bind mount of the tree behind a descriptor. `name` is for messages.
    pub fn bind_fd(place: BorrowedFd<'_>, depth: Depth, name: &Path) -> Result<DetachedMount, MountError> {
        let fd = open_tree(place, "", clone_flags(depth) | OpenTreeFlags::AT_EMPTY_PATH)
            .map_err(|error| MountError::Bind { path: name.to_owned(), source: error.into() })?;
        Ok(DetachedMount { fd })
    }

    /// A bind mount of the root of another mount namespace, without the mounts below it. The kernel copies a mount only for
    /// those who are in its namespace, so a thread goes there.
    pub fn bind_root_of(namespace: BorrowedFd<'_>) -> Result<DetachedMount, MountError> {
        in_namespace(namespace, || DetachedMount::bind(Path::new("/"), Depth::This))
    }

    /// Changes attributes.
    pub fn set(&self, depth: Depth, attributes: Attributes) -> Result<(), MountError> {
        if attributes.is_empty() {
            return Ok(());
        }
        mount_setattr(self.fd.as_fd(), depth, attributes, None).map_err(MountError::Attributes)
    }

    /// Maps the ids of the mount with a user namespace.
    pub fn map_ids(&self, depth: Depth, userns: BorrowedFd<'_>) -> Result<(), MountError> {
        mount_setattr(self.fd.as_fd(), depth, Attributes::default(), Some(userns))
            .map_err(MountError::Attributes)
    }

    /// Attaches the mount to the place behind a descriptor (opened with O_PATH). Returns the descriptor of
    /// the mount.
    pub fn attach(self, place: BorrowedFd<'_>) -> Result<OwnedFd, MountError> {
        let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
        move_mount(&self.fd, "", place, "", flags).map_err(|error| MountError::Attach(error.into()))?;
        Ok(self.fd)
    }
}

/// Replaces each tree with a copy that has the restrictions of a less privileged mount namespace
/// (mount_namespaces(7)): `ro`, `nosuid`, `nodev` and `noexec` cannot be cleared, the access time flags cannot
/// be changed, submounts cannot be unmounted, and shared mounts become slaves.
///
/// No system call sets these locks, and attaching a detached tree does not add them. The kernel adds them when
/// it copies a mount namespace that another user namespace owns, so the trees pass through such a copy.
pub fn lock(trees: &mut [&mut DetachedMount]) -> Result<(), MountError> {
    use rustix::fs::{CWD, FileType, Mode, fstat, mkdirat, mknodat};
    if trees.is_empty() {
        return Ok(());
    }
    let failed = |operation| move |source| MountError::Root { operation, source };
    // Its mounts are slaves or private, so nothing that is attached there propagates to the host.
    let foreign =
        userns::new_unprivileged_mount_ns().map_err(failed("create a temporary mount namespace"))?;
    in_namespace(foreign.as_fd(), || {
        let staging = DetachedMount::new("tmpfs", None, &[], 0)?;
        let stage = || {
            let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
            move_mount(&staging, "", CWD, "/", flags)?;
            for (index, tree) in trees.iter().enumerate() {
                let name = index.to_string();
                if FileType::from_raw_mode(fstat(tree)?.st_mode).is_dir() {
                    mkdirat(&staging, &name, Mode::empty())?;
                } else {
                    mknodat(&staging, &name, FileType::RegularFile, Mode::empty(), 0)?;
                }
                move_mount(tree, "", &staging, &name, flags)?;
            }
            // Unlike a descriptor, the working directory moves to the copy.
            rustix::process::fchdir(&staging)
        };
        stage().map_err(|error| MountError::Attach(error.into()))?;
        namespace::unshare(Namespaces::MOUNT).map_err(failed("copy the temporary mount namespace"))?;
        for (index, tree) in trees.iter_mut().enumerate() {
            **tree = DetachedMount::bind(Path::new(&index.to_string()), Depth::Recursive)?;
        }
        Ok(())
    })
}

/// Runs `work` on a new thread in a mount namespace, so that the caller stays in its own.
fn in_namespace<T: Send>(
    namespace: BorrowedFd<'_>,
    work: impl FnOnce() -> Result<T, MountError> + Send,
) -> Result<T, MountError> {
    let failed = |source| MountError::Root { operation: "enter a mount namespace", source };
    let inside = || {
        unshare_file_system().and_then(|()| namespace::join(namespace, Namespaces::MOUNT)).map_err(failed)?;
        work()
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, inside).map_err(failed)?;
        thread.join().unwrap_or_else(|_| Err(failed(io::Error::other("the thread inside panicked"))))
    })
}

/// Gives this thread a root and a working folder of its own. They are at first the same as the shared ones.
fn unshare_file_system() -> io::Result<()> {
    // SAFETY: unsharing the file system attributes changes neither memory nor descriptors.
    if unsafe { libc::unshare(libc::CLONE_FS) } == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn clone_flags(depth: Depth) -> OpenTreeFlags {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    if depth == Depth::Recursive { flags | OpenTreeFlags::AT_RECURSIVE } else { flags }
}

fn set_parameters<'a>(
    context: &OwnedFd,
    kind: &str,
    parameters: impl Iterator<Item = Parameter<'a>>,
) -> Result<(), MountError> {
    for parameter in parameters {
        set_parameter(context, parameter).map_err(|error| MountError::Option {
            kind: kind.to_owned(),
            option: match parameter {
                Parameter::Flag(word) => word.to_owned(),
                Parameter::Value(key, value) => format!("{key}={value}"),
            },
            detail: kernel_messages(context),
            source: error.into(),
        })?;
    }
    Ok(())
}

fn set_parameter(context: &OwnedFd, parameter: Parameter<'_>) -> rustix::io::Result<()> {
    match parameter {
        Parameter::Flag(word) => fsconfig_set_flag(context, word),
        Parameter::Value(key, value) => fsconfig_set_string(context, key, value),
    }
}

/// The kernel's messages about a failed step, such as `: overlay: No such file`.
fn kernel_messages(context: &OwnedFd) -> String {
    let mut text = String::new();
    let mut buffer = [0_u8; 512];
    while let Ok(length) = rustix::io::read(context, &mut buffer) {
        let message = String::from_utf8_lossy(&buffer[..length]);
        // Each message starts with its level: "e " error, "w " warning, "i " information.
        if let Some(message) = message.strip_prefix("e ") {
            text.push_str(": ");
            text.push_str(message.trim_end());
        }
    }
    text
}

/// Makes the tree behind `root` the caller's root, and unmounts the old one. The tree must be attached
/// somewhere in the caller's mount namespace.
pub fn pivot_into(root: BorrowedFd<'_>) -> Result<(), MountError> {
    let fail = |operation: &'static str| {
        move |error: rustix::io::Errno| MountError::Root { operation, source: error.into() }
    };
    rustix::process::fchdir(root).map_err(fail("enter the new root"))?;
    // The old root is mounted on top of the new one at the same place, so it needs no folder inside it
    // (pivot_root(2)).
    rustix::process::pivot_root(".", ".").map_err(fail("pivot_root"))?;
    rustix::mount::unmount(".", UnmountFlags::DETACH).map_err(fail("unmount the old root"))?;
    rustix::process::chdir("/").map_err(fail("enter the new root"))
}

/// Makes the tree behind `root` the caller's root without pivot_root, for a host whose own root is a ramfs.
/// The tree is moved over the old root, which stays below it.
pub fn move_into(root: BorrowedFd<'_>) -> Result<(), MountError> {
    let fail = |operation: &'static str| {
        move |error: rustix::io::Errno| MountError::Root { operation, source: error.into() }
    };
    rustix::process::fchdir(root).map_err(fail("enter the new root"))?;
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
    move_mount(root, "", rustix::fs::CWD, "/", flags).map_err(fail("move the new root over the old one"))?;
    rustix::process::chroot(".").map_err(fail("chroot"))?;
    rustix::process::chdir("/").map_err(fail("enter the new root"))
}

/// Makes a folder the caller's root, in a mount namespace that belongs to others.
pub fn chroot_into(root: BorrowedFd<'_>) -> Result<(), MountError> {
    let fail = |operation: &'static str| {
        move |error: rustix::io::Errno| MountError::Root { operation, source: error.into() }
    };
    rustix::process::fchdir(root).map_err(fail("enter the new root"))?;
    rustix::process::chroot(".").map_err(fail("chroot"))?;
    rustix::process::chdir("/").map_err(fail("enter the new root"))
}

/// Unmounts a trusted path lazily.
pub fn unmount(path: &Path) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_encoded_bytes())?;
    Ok(rustix::mount::unmount(path.as_c_str(), UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?)
}
