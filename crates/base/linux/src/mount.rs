//! The mount API that is based on file descriptors. A mount starts out detached, so it is not visible in any
//! directory. The caller configures the detached mount and then attaches it to a target that is already open.
//!
//! No path is resolved twice, so a container cannot redirect a mount by changing the filesystem between two
//! steps (CVE-2021-30465, CVE-2025-31133).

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
pub use point::{MountPoint, is_same_place};
use rustix::mount::{
    FsMountFlags, FsOpenFlags, FsPickFlags, MountAttrFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags,
    fsconfig_create, fsconfig_reconfigure, fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen, fspick,
    move_mount, open_tree,
};

/// An error from a mount operation.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// The filesystem could not be created or reconfigured.
    #[error("failed to mount {kind}{detail}")]
    Create {
        /// The filesystem type, or the mount's name when reconfiguring.
        kind: String,
        /// The kernel's error messages, each prefixed with `: `. May be empty.
        detail: String,
        /// The underlying system call error.
        #[source]
        source: io::Error,
    },
    /// The filesystem rejected a mount option.
    #[error("failed to mount {kind} with option {option}{detail}")]
    Option {
        /// The filesystem type.
        kind: String,
        /// The rejected option, as `key` or `key=value`.
        option: String,
        /// The kernel's error messages, each prefixed with `: `. May be empty.
        detail: String,
        /// The underlying system call error.
        #[source]
        source: io::Error,
    },
    /// The source of a bind mount could not be opened or cloned.
    #[error("failed to bind {path}")]
    Bind {
        /// The source path.
        path: PathBuf,
        /// The underlying system call error.
        #[source]
        source: io::Error,
    },
    /// The attributes could not be changed.
    #[error("failed to change mount attributes")]
    Attributes(#[source] io::Error),
    /// A detached mount could not be attached.
    #[error("failed to attach mount")]
    Attach(#[source] io::Error),
    /// Changing the root directory or mount namespace failed.
    #[error("failed to {operation}")]
    Root {
        /// The failed step.
        operation: &'static str,
        /// The underlying system call error.
        #[source]
        source: io::Error,
    },
}

/// Whether an operation applies to submounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// This mount only.
    This,
    /// This mount and all of its submounts.
    Recursive,
}

/// A mount's propagation type (mount_namespaces(7)).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Propagation {
    /// Mount events do not propagate.
    Private,
    /// Mount events propagate from the master to this mount, but not in the other direction.
    Slave,
    /// Mount events propagate in both directions.
    Shared,
    /// Private, and cannot be the source of a bind mount.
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

/// The `MOUNT_ATTR_*` flags of mount_setattr(2).
pub mod attr {
    /// Mount read-only.
    pub const RDONLY: u64 = 0x01;
    /// Ignore set-user-ID and set-group-ID bits.
    pub const NOSUID: u64 = 0x02;
    /// Deny access to device nodes.
    pub const NODEV: u64 = 0x04;
    /// Do not execute programs.
    pub const NOEXEC: u64 = 0x08;
    /// Bit mask that covers the access time modes (`relatime`, `noatime` and `strictatime`).
    pub const ATIME: u64 = 0x70;
    /// Never update access times.
    pub const NOATIME: u64 = 0x10;
    /// Always update access times.
    pub const STRICTATIME: u64 = 0x20;
    /// Never update directory access times.
    pub const NODIRATIME: u64 = 0x80;
    /// Make the mount ID-mapped, using the ID mappings of a user namespace.
    pub const IDMAP: u64 = 0x0010_0000;
    /// Do not follow symbolic links.
    pub const NOSYMFOLLOW: u64 = 0x0020_0000;
}

/// Changes to apply to a mount's attributes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Attributes {
    /// The attributes to set, see [`attr`].
    pub set: u64,
    /// The attributes to clear, see [`attr`].
    pub clear: u64,
    /// The new propagation type, or `None` to keep the current one.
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

    /// Returns whether applying these attributes would change nothing.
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

/// Changes the attributes of the mount that `fd` refers to (mount_setattr(2)).
///
/// # Errors
///
/// Fails if `fd` is not a mount root, an attribute is invalid or locked, or the caller lacks `CAP_SYS_ADMIN`.
pub fn set_attributes(fd: BorrowedFd<'_>, depth: Depth, attributes: Attributes) -> io::Result<()> {
    mount_setattr(fd, depth, attributes, None)
}

/// Changes the options of the filesystem mounted at `place`, like `mount -o remount`. `name` is used in error
/// messages.
///
/// # Errors
///
/// Fails if `place` is not a mount root, or the kernel rejects an option or the reconfiguration.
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

/// A mount that is not attached to any mount point. It is destroyed when its file descriptor is closed.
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

/// A filesystem mount option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parameter<'a> {
    /// An option without a value, such as `ro`.
    Flag(&'a str),
    /// A `key=value` option.
    Value(&'a str, &'a str),
}

impl DetachedMount {
    /// Creates a filesystem of type `kind`. `attributes` is a mask of [`attr`] flags.
    ///
    /// # Errors
    ///
    /// Fails if the type is unknown, the source, an option or an attribute is rejected, or the caller lacks
    /// `CAP_SYS_ADMIN`.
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
        // Pass only the low byte of the flags, which both fsmount(2) and rustix support. The rest are set
        // afterward.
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

    /// Creates a bind mount of `path`. Symlinks in `path` are followed, so the caller must pass a trusted
    /// path.
    ///
    /// # Errors
    ///
    /// Returns [`MountError::Bind`] if `path` does not exist or is unbindable, or the caller lacks
    /// `CAP_SYS_ADMIN`.
    pub fn bind(path: &Path, depth: Depth) -> Result<DetachedMount, MountError> {
        let fd = open_tree(rustix::fs::CWD, path, clone_flags(depth))
            .map_err(|error| MountError::Bind { path: path.to_owned(), source: error.into() })?;
        Ok(DetachedMount { fd })
    }

    /// Creates a bind mount of an open file or directory. `name` is used in error messages.
    ///
    /// # Errors
    ///
    /// Returns [`MountError::Bind`] if the source is unbindable or in another mount namespace, or the caller
    /// lacks `CAP_SYS_ADMIN`.
    pub fn bind_fd(place: BorrowedFd<'_>, depth: Depth, name: &Path) -> Result<DetachedMount, MountError> {
        let fd = open_tree(place, "", clone_flags(depth) | OpenTreeFlags::AT_EMPTY_PATH)
            .map_err(|error| MountError::Bind { path: name.to_owned(), source: error.into() })?;
        Ok(DetachedMount { fd })
    }

    /// Creates a non-recursive bind mount of another mount namespace's root. Uses a temporary thread, because
    /// a mount can only be cloned from within its namespace.
    ///
    /// # Errors
    ///
    /// Fails if the namespace cannot be entered or its root cannot be cloned.
    pub fn bind_root_of(namespace: BorrowedFd<'_>) -> Result<DetachedMount, MountError> {
        in_namespace(namespace, || DetachedMount::bind(Path::new("/"), Depth::This))
    }

    /// Changes the mount's attributes.
    ///
    /// # Errors
    ///
    /// Returns [`MountError::Attributes`] if an attribute is invalid, unsupported or locked.
    pub fn set(&self, depth: Depth, attributes: Attributes) -> Result<(), MountError> {
        if attributes.is_empty() {
            return Ok(());
        }
        mount_setattr(self.fd.as_fd(), depth, attributes, None).map_err(MountError::Attributes)
    }

    /// Makes this an ID-mapped mount, using the mappings of `userns`.
    ///
    /// # Errors
    ///
    /// Returns [`MountError::Attributes`] if the filesystem does not support ID mapping, the mount is already
    /// mapped, or the caller lacks privileges.
    pub fn map_ids(&self, depth: Depth, userns: BorrowedFd<'_>) -> Result<(), MountError> {
        mount_setattr(self.fd.as_fd(), depth, Attributes::default(), Some(userns))
            .map_err(MountError::Attributes)
    }

    /// Attaches the mount at `place`, an `O_PATH` file descriptor, and returns the mount's file descriptor.
    ///
    /// # Errors
    ///
    /// Returns [`MountError::Attach`] if move_mount(2) fails, for example when mounting a directory onto a
    /// file.
    pub fn attach(self, place: BorrowedFd<'_>) -> Result<OwnedFd, MountError> {
        let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
        move_mount(&self.fd, "", place, "", flags).map_err(|error| MountError::Attach(error.into()))?;
        Ok(self.fd)
    }
}

/// Locks the settings of each mount tree by replacing the tree with a restricted copy.
///
/// The copy behaves as in a less privileged mount namespace (mount_namespaces(7)): `ro`, `nosuid`, `nodev`
/// and `noexec` cannot be cleared, the access time flags cannot be changed, submounts cannot be unmounted,
/// and shared mounts become slaves.
///
/// No system call sets these locks directly, and attaching a detached tree does not set them. The kernel sets
/// them when it copies a mount namespace owned by another user namespace, so this function passes the trees
/// through such a namespace copy.
///
/// # Errors
///
/// Fails if the temporary namespaces cannot be created or entered, or a tree cannot be attached or cloned
/// there.
pub fn lock(trees: &mut [&mut DetachedMount]) -> Result<(), MountError> {
    use rustix::fs::{CWD, FileType, Mode, fstat, mkdirat, mknodat};
    if trees.is_empty() {
        return Ok(());
    }
    let failed = |operation| move |source| MountError::Root { operation, source };
    // All mounts in this namespace are slave or private, so nothing propagates to the host.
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
            // Unlike a file descriptor, the working directory carries over into the copied namespace.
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

/// Runs `work` in a mount namespace. Uses a new thread so that the caller's namespace is unaffected.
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
        thread.join().unwrap_or_else(|_| Err(failed(io::Error::other("the worker thread panicked"))))
    })
}

/// Stops sharing the root and working directories with other threads (`CLONE_FS`).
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

/// Reads the kernel's error messages from a filesystem context. Each message is prefixed with `: ` so that
/// the result can be appended to another message, as in `: overlay: No such file`.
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

/// Makes `root` the caller's root with pivot_root(2), and unmounts the old root.
///
/// # Errors
///
/// Returns [`MountError::Root`] if `root` is not a mount attached in the caller's mount namespace, if the
/// kernel otherwise rejects the pivot, or if the unmount fails.
pub fn pivot_into(root: BorrowedFd<'_>) -> Result<(), MountError> {
    let fail = |operation: &'static str| {
        move |error: rustix::io::Errno| MountError::Root { operation, source: error.into() }
    };
    rustix::process::fchdir(root).map_err(fail("enter the new root"))?;
    // This stacks the old root on top of the new one, so no `put_old` directory is needed (pivot_root(2)).
    rustix::process::pivot_root(".", ".").map_err(fail("pivot_root"))?;
    rustix::mount::unmount(".", UnmountFlags::DETACH).map_err(fail("unmount the old root"))?;
    rustix::process::chdir("/").map_err(fail("enter the new root"))
}

/// Makes `root` the caller's root directory by mounting it on top of the old root. The old root stays mounted
/// underneath. Use this on hosts that run from a ramfs, because pivot_root(2) does not work there.
///
/// # Errors
///
/// Returns [`MountError::Root`] if `root` cannot be entered or moved, or chroot(2) fails.
pub fn move_into(root: BorrowedFd<'_>) -> Result<(), MountError> {
    let fail = |operation: &'static str| {
        move |error: rustix::io::Errno| MountError::Root { operation, source: error.into() }
    };
    rustix::process::fchdir(root).map_err(fail("enter the new root"))?;
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
    move_mount(root, "", rustix::fs::CWD, "/", flags)
        .map_err(fail("move the new root mount over the old root mount"))?;
    rustix::process::chroot(".").map_err(fail("chroot"))?;
    rustix::process::chdir("/").map_err(fail("enter the new root"))
}

/// Makes `root` the caller's root directory with chroot(2). Use this if the caller shares its mount namespace
/// with other processes.
///
/// # Errors
///
/// Returns [`MountError::Root`] if `root` is not an accessible directory or the caller lacks
/// `CAP_SYS_CHROOT`.
pub fn chroot_into(root: BorrowedFd<'_>) -> Result<(), MountError> {
    let fail = |operation: &'static str| {
        move |error: rustix::io::Errno| MountError::Root { operation, source: error.into() }
    };
    rustix::process::fchdir(root).map_err(fail("enter the new root"))?;
    rustix::process::chroot(".").map_err(fail("chroot"))?;
    rustix::process::chdir("/").map_err(fail("enter the new root"))
}

/// Lazily unmounts a trusted path (`MNT_DETACH`).
///
/// # Errors
///
/// Fails if `path` is not a mount point or the caller lacks `CAP_SYS_ADMIN`.
pub fn unmount(path: &Path) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_encoded_bytes())?;
    Ok(rustix::mount::unmount(path.as_c_str(), UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?)
}
