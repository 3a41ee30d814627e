//! Joins the container's cgroups from the init process and mounts them in the container.

use std::os::fd::AsFd;

use gantry_linux::{
    cgroup::{CgroupDir, Version},
    mount::{Attributes, Depth, DetachedMount, Parameter, Propagation, attr},
    namespace::{self, Namespaces},
    root::{Links, Root},
};

use super::rootfs::{MountPointKind, Rootfs};
use crate::{
    channel::{Channel, ToInit},
    error::{Context, Error, Result},
    plan::{Plan, PlannedMount},
};

/// Moves the init process into the container's cgroups at the first setup step that needs them. If the
/// runtime has not finished creating the cgroups by then, init waits.
pub struct CgroupJoiner<'a> {
    channel: &'a Channel,
    group: gantry_linux::cgroup::Cgroup,
    id: String,
    new_namespace: bool,
    /// Whether init moves itself into the cgroups. In a user namespace init lacks permission to do so, and
    /// the runtime moves init instead.
    joins: bool,
    joined: bool,
}

impl<'a> CgroupJoiner<'a> {
    /// Creates a joiner without waiting for the cgroups.
    pub fn new(plan: &Plan, channel: &'a Channel) -> CgroupJoiner<'a> {
        CgroupJoiner {
            channel,
            group: plan.group.clone(),
            id: plan.id.clone(),
            new_namespace: plan.namespaces.new_cgroup,
            joins: plan.joins_group && !plan.namespaces.has_user(),
            joined: false,
        }
    }

    /// Waits for the cgroups and joins them. Later calls do nothing.
    pub fn join(&mut self) -> Result<()> {
        if self.joined {
            return Ok(());
        }
        self.joined = true;
        self.channel.expect(ToInit::CgroupsReady).context(|| "wait for the cgroups".to_owned())?;
        if self.joins {
            // On v2, this process was cloned into its cgroup.
            self.group.join_v1().map_err(|source| Error::Cgroup { id: self.id.clone(), source })?;
        }
        if self.new_namespace {
            namespace::unshare(Namespaces::CGROUP).context(|| "create cgroup namespace".to_owned())?;
        }
        Ok(())
    }

    /// Returns the cgroup directories to mount and whether the container has its own cgroup namespace.
    pub fn namespace(&self) -> (&[CgroupDir], bool) {
        (self.group.dirs(), self.new_namespace)
    }
}

/// Mounts the container's cgroups at the mount's destination.
pub fn mount(
    rootfs: &Rootfs,
    mount: &PlannedMount,
    (dirs, own_namespace): (&[CgroupDir], bool),
) -> Result<()> {
    let words = || "mount the container's cgroups".to_owned();
    let v1: Vec<&CgroupDir> = dirs.iter().filter(|dir| dir.version == Version::V1).collect();
    if v1.is_empty() || mount.kind == "cgroup2" {
        let Some(dir) = dirs.iter().find(|dir| dir.version == Version::V2) else {
            return match mount.kind.as_str() {
                "cgroup2" => Err(Error::Config {
                    field: "mounts".into(),
                    problem: format!(
                        "cannot mount {}: cgroup v2 is not available on this host",
                        mount.destination
                    ),
                }),
                // The host has no cgroups to mount.
                _ => Ok(()),
            };
        };
        let tree = view(dir, own_namespace)?;
        set_options(&tree, mount)?;
        return rootfs.attach_at(&mount.destination, tree, MountPointKind::Dir).map(drop);
    }
    let writable = mount.options.own.set & !attr::RDONLY;
    let tmpfs = DetachedMount::new("tmpfs", Some("tmpfs"), &[Parameter::Value("mode", "755")], writable)
        .context(words)?;
    let tmpfs = rootfs.attach_at(&mount.destination, tmpfs, MountPointKind::Dir)?;
    // Resolve everything relative to the tmpfs file descriptor, in case its path changes.
    let top = Root::from_fd(tmpfs.try_clone().context(words)?, "the container's cgroups");
    for dir in v1 {
        let name = dir.mount.file_name().unwrap_or_default().to_string_lossy().into_owned();
        top.mkdir(&name, 0o755).context(words)?;
        let place = top.open_path(&name, Links::Keep).context(words)?;
        let tree = view(dir, own_namespace)?;
        set_options(&tree, mount)?;
        tree.attach(place.as_fd()).context(words)?;
        // Add a symlink for each co-mounted controller.
        for controller in dir.controllers.iter().filter(|c| dir.controllers.len() > 1 && **c != name) {
            top.symlink(&name, controller).context(words)?;
        }
    }
    if mount.options.own.set & attr::RDONLY != 0 {
        gantry_linux::mount::set_attributes(tmpfs.as_fd(), Depth::This, Attributes::read_only())
            .context(words)?;
    }
    Ok(())
}

fn set_options(tree: &DetachedMount, mount: &PlannedMount) -> Result<()> {
    let words = || "set mount attributes".to_owned();
    tree.set(Depth::This, mount.options.own).context(words)?;
    tree.set(Depth::Recursive, mount.options.recursive).context(words)
}

/// Returns a detached mount of one cgroup hierarchy, with the container's cgroup as its root.
fn view(dir: &CgroupDir, own_namespace: bool) -> Result<DetachedMount> {
    let words = || format!("mount cgroup {}", dir.path.display());
    if !own_namespace {
        let tree = DetachedMount::bind(&dir.path, Depth::This).context(words)?;
        tree.set(Depth::This, Attributes::propagation(Propagation::Private)).context(words)?;
        return Ok(tree);
    }
    if dir.version == Version::V2 {
        return DetachedMount::new("cgroup2", Some("cgroup"), &[], 0).context(words);
    }
    let mut parameters = Vec::new();
    for controller in &dir.controllers {
        match controller.strip_prefix("name=") {
            Some(name) => parameters.extend([Parameter::Flag("none"), Parameter::Value("name", name)]),
            None => parameters.push(Parameter::Flag(controller)),
        }
    }
    DetachedMount::new("cgroup", Some("cgroup"), &parameters, 0).context(words)
}
