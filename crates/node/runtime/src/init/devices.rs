//! Device nodes, /dev symlinks and the container's console.

use std::{
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::Path,
};

use gantry_linux::{
    mount::{Depth, DetachedMount},
    root::{Links, Owner},
};
use rustix::fs::FileType;

use super::rootfs::{MountPointKind, Rootfs, error_in};
use crate::{
    error::{Context, Error, Result},
    oci::{Device, defaults},
    plan::Plan,
    privilege::Privilege,
};

/// The file type and device number of a device node.
struct Node {
    kind: FileType,
    number: u64,
}

impl Node {
    fn from_device(device: &Device) -> Result<Node> {
        let refuse = |problem: &str| Error::Config {
            field: "linux.devices".into(),
            problem: format!("{} {problem}", device.path),
        };
        if !device.path.starts_with('/') {
            return Err(refuse("is not an absolute path"));
        }
        let kind = match device.kind.as_str() {
            "c" | "u" => FileType::CharacterDevice,
            "b" => FileType::BlockDevice,
            "p" => return Ok(Node { kind: FileType::Fifo, number: 0 }),
            other => return Err(refuse(&format!("has unknown type {other:?}"))),
        };
        let number = |name: &str, number: Option<i64>| {
            number
                .and_then(|number| u32::try_from(number).ok())
                .ok_or_else(|| refuse(&format!("has no {name} number")))
        };
        let number = rustix::fs::makedev(number("major", device.major)?, number("minor", device.minor)?);
        Ok(Node { kind, number })
    }

    fn is(&self, stat: &rustix::fs::Stat) -> bool {
        FileType::from_raw_mode(stat.st_mode) == self.kind
            && (self.kind == FileType::Fifo || stat.st_rdev == self.number)
    }
}

fn mismatch_error(device: &Device) -> Error {
    Error::Config {
        field: "linux.devices".into(),
        problem: format!(
            "{} is a different device on the host than in the container's configuration. The two must \
             match, because a container with a user namespace can only bind-mount host devices",
            device.path
        ),
    }
}

/// Checks that the host's device node at `device.path` has the type and major/minor numbers given in the
/// spec.
///
/// # Errors
///
/// Fails if the device entry is invalid, or if the host's node is missing or has a different type or number.
pub fn check_hosts(device: &Device) -> Result<()> {
    let stat =
        rustix::fs::stat(device.path.as_str()).context(|| format!("stat host device {}", device.path))?;
    if Node::from_device(device)?.is(&stat) { Ok(()) } else { Err(mismatch_error(device)) }
}

impl Rootfs {
    /// Creates the device nodes and /dev symlinks.
    pub fn devices(&self, plan: &Plan) -> Result<()> {
        if is_bound(plan, "/dev") {
            // /dev is bind-mounted from the host, so it is already populated and must not be modified.
            return Ok(());
        }
        let listed = plan.spec.linux.as_ref().map(|linux| linux.devices.as_slice()).unwrap_or_default();
        for device in defaults::devices_with(listed) {
            if is_mounted(plan, &device.path) {
                // A mount overrides this device, for example /dev/urandom at /dev/random.
                continue;
            }
            if Path::new(&device.path) == Path::new("/dev/ptmx") && self.root.exists("/dev/pts/ptmx") {
                // This path becomes a symlink into the container's devpts, which could not replace a mount.
                continue;
            }
            let node = Node::from_device(&device)?;
            // Device nodes cannot be created in a user namespace, but FIFOs can.
            let bound = is_in_user_namespace(plan) && node.kind != FileType::Fifo;
            if bound { self.bind_device(&device, &node) } else { self.make_device(&device, &node) }
                .map_err(|error| error_in(&format!("create device {}", device.path), error))?;
        }
        self.links()
    }

    fn make_device(&self, device: &Device, node: &Node) -> Result<()> {
        let mode = device.file_mode.unwrap_or(0o666) & 0o7777;
        let make = || self.root.mknod(&device.path, node.kind, mode, node.number);
        let made = match make() {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                if let Some(parent) = Path::new(&device.path).parent() {
                    self.root
                        .mkdir_all(parent, 0o755)
                        .context(|| "create the parent directory".to_owned())?;
                }
                make()
            }
            other => other,
        };
        match made {
            Ok(()) => {}
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
                let stat = self
                    .root
                    .stat(&device.path, Links::Keep)
                    .context(|| "stat the existing file".to_owned())?;
                return if node.is(&stat) {
                    Ok(())
                } else {
                    Err(error).context(|| "replace the existing file".to_owned())
                };
            }
            Err(error) => return Err(error).context(|| "mknod".to_owned()),
        }
        let (uid, gid) = (device.uid.unwrap_or(0), device.gid.unwrap_or(0));
        if (uid, gid) != (0, 0) {
            let owner = Owner { uid: Some(uid), gid: Some(gid) };
            self.root.chown(&device.path, Links::Keep, owner).context(|| "set the owner".to_owned())?;
        }
        Ok(())
    }

    /// Bind-mounts the host's device after checking its type and number.
    fn bind_device(&self, device: &Device, node: &Node) -> Result<()> {
        let path = Path::new(&device.path);
        let tree = DetachedMount::bind(path, Depth::This).context(|| "open the host device".to_owned())?;
        let stat = rustix::fs::fstat(&tree).context(|| "stat the host device".to_owned())?;
        if !node.is(&stat) {
            return Err(mismatch_error(device));
        }
        self.attach_at(&device.path, tree, MountPointKind::File).map(drop)
    }

    fn links(&self) -> Result<()> {
        let mut links = vec![
            ("/proc/self/fd", "/dev/fd"),
            ("/proc/self/fd/0", "/dev/stdin"),
            ("/proc/self/fd/1", "/dev/stdout"),
            ("/proc/self/fd/2", "/dev/stderr"),
        ];
        if Path::new("/proc/kcore").exists() {
            links.push(("/proc/kcore", "/dev/core"));
        }
        if self.root.exists("/dev/pts/ptmx") {
            links.push(("pts/ptmx", "/dev/ptmx"));
        }
        for (target, link) in links {
            match self.root.symlink(target, link) {
                // A ptmx node from the image would allocate PTYs on the host (config-linux.md, "Default
                // Devices").
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists && link == "/dev/ptmx" => {
                    self.root.unlink(link).context(|| format!("replace {link}"))?;
                    self.root.symlink(target, link).context(|| format!("create symlink {link}"))?;
                }
                Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                    return Err(error).context(|| format!("create symlink {link}"));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Bind-mounts the PTY slave at /dev/console.
    pub fn console(&self, slave: BorrowedFd<'_>) -> Result<()> {
        if !self.is_mounted() {
            // The container has no mount namespace of its own. The process still gets the terminal on stdio.
            return Ok(());
        }
        let words = || "mount the terminal to /dev/console".to_owned();
        let tree = DetachedMount::bind_fd(slave, Depth::This, Path::new("the terminal")).context(words)?;
        let place = match self.root.create_new("/dev/console", 0o600) {
            Ok(file) => OwnedFd::from(file),
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
                self.root.open_path("/dev/console", Links::Keep).context(words)?
            }
            Err(error) => return Err(error).context(words),
        };
        tree.attach(place.as_fd()).context(words).map(drop)
    }
}

/// Returns whether the container runs outside the host's initial user namespace. This is the case if the
/// container has its own user namespace or inherits a user namespace from the runtime.
pub fn is_in_user_namespace(plan: &Plan) -> bool {
    plan.namespaces.has_user() || Privilege::current() != Privilege::Root
}

/// Returns whether the spec has a mount at exactly this path.
fn is_mounted(plan: &Plan, path: &str) -> bool {
    plan.spec.mounts.iter().any(|mount| Path::new(&mount.destination) == Path::new(path))
}

fn is_bound(plan: &Plan, destination: &str) -> bool {
    plan.spec.mounts.iter().any(|mount| {
        mount.destination.trim_end_matches('/') == destination
            && (mount.kind.as_deref() == Some("bind")
                || mount.options.iter().any(|option| option == "bind" || option == "rbind"))
    })
}
