//! Prepares a container's runtime environment: user, joined namespaces, shared memory, /etc files, mount
//! sources and cgroup.

use super::Containers;
use super::mounts;
use super::network::Network;
use crate::container::Container;
use crate::devices;
use crate::error::{Conflict, Error, Result, io};
use crate::index::host_name;
use crate::record::Record;
use crate::rootfs;
use crate::spec::{Environment, NamespaceMode};
use gantry_linux::mount::MountPoint;
use gantry_model::container::{
    ContainerMount, IpcMode, MountSource as Source, NetworkMode, PidMode, Propagation,
};
use gantry_runtime::systemd::Scope;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The resolved mount sources. The first list pairs each mount with its source path on the host. The second
/// list holds file descriptors that must stay open, because some source paths refer to those descriptors.
type Sources = (Vec<(ContainerMount, PathBuf)>, Vec<Arc<OwnedFd>>);

impl Containers {
    /// Resolves the runtime environment and creates the required files and mounts. Blocking.
    pub(super) fn prepare_environment(
        &self,
        container: &Container,
        record: &Record,
        network: &Network,
    ) -> Result<Environment> {
        let config = &self.context.config;
        let user = record.spec.program.user.as_str();
        let uts_host = record.spec.host_uts;
        let hostname = if uts_host { host_name() } else { self.index.hostname_of(record) };
        let (identity, etc) = match &record.pod {
            Some(pod) => (pod.identity(), Vec::new()),
            None => (
                rootfs::identity(&record.rootfs, user, &record.spec.groups)?,
                self.write_etc(container, record, network, &hostname)?,
            ),
        };
        let of_pod = record.pod.as_ref().map(|pod| pod.namespaces.clone()).unwrap_or_default();
        let (ipc, shm) = self.ipc(record)?;
        let init = record.spec.init.unwrap_or(config.default_init).then(|| match &config.init_binary {
            Some(path) => (path.clone(), vec!["--".to_owned()]),
            None => (config.monitor.clone(), vec!["init".to_owned(), "--".to_owned()]),
        });
        let (mounts, held) = self.mount_sources(record)?;
        Ok(Environment {
            identity,
            netns: network.netns.clone(),
            ipc: of_pod.ipc.map_or(ipc, NamespaceMode::Path),
            pid: match &record.spec.pid {
                PidMode::Private => of_pod.pid.map_or(NamespaceMode::Own, NamespaceMode::Path),
                PidMode::Host => NamespaceMode::Host,
                PidMode::Container(other) => self.joined("pid", other)?,
            },
            uts: if uts_host {
                NamespaceMode::Host
            } else {
                of_pod.uts.map_or(NamespaceMode::Own, NamespaceMode::Path)
            },
            shm,
            hostname,
            links: self.index.link_environment(record),
            secret_variables: record.secret_variables()?,
            etc,
            mounts,
            _held: held,
            devices: devices::for_spec(&record.spec)?,
            volume_devices: self.volumes.classed_devices(record)?,
            init,
            files: record.files.clone(),
            cgroup_v2: devices::unified_cgroups(),
            cgroups_path: record.scope().map_or_else(|| self.cgroup_path(record), Scope::cgroups_path),
            default_ulimits: config.default_ulimits.clone(),
            default_security: config.default_security.clone(),
            default_shm_size: config.default_shm_size,
        })
    }

    fn cgroup_path(&self, record: &Record) -> String {
        if let Some(pod) = &record.pod {
            return pod.cgroup.clone();
        }
        let own = &record.spec.resources.cgroup_parent;
        let parent = if own.is_empty() { &self.context.config.cgroup_parent } else { own };
        format!("/{}/{}", parent.trim_matches('/'), record.id)
    }

    /// Returns the container's cgroup path, which is the same in every hierarchy.
    pub(super) fn cgroup_of(&self, container: &Container) -> String {
        self.cgroup_path(&container.record())
    }

    /// Returns the /proc path for joining the `kind` namespace of the container `other`. Fails if that
    /// container is not running.
    fn joined(&self, kind: &str, other: &str) -> Result<NamespaceMode> {
        let other = self.index.find(other)?;
        let Some(run) = other.run() else {
            return Err(
                Conflict::JoinStopped { what: kind.to_ascii_uppercase(), other: other.id.clone() }.into()
            );
        };
        // The process is the sandbox, which may be in the host's namespaces.
        rootfs::check_not_sandboxed(&other, "join the namespaces of")?;
        Ok(NamespaceMode::Path(PathBuf::from(format!("/proc/{}/ns/{kind}", run.pid))))
    }

    /// Returns the IPC namespace and the host directory to mount at /dev/shm.
    fn ipc(&self, record: &Record) -> Result<(NamespaceMode, Option<PathBuf>)> {
        Ok(match &record.spec.ipc {
            Some(IpcMode::Host) => (NamespaceMode::Host, Some(PathBuf::from("/dev/shm"))),
            Some(IpcMode::Container(other)) => {
                let share = self.joined("ipc", other)?;
                let other = self.index.find(other)?;
                let dir = self.context.container_dir(&other.id).join("shm");
                if !dir.exists() {
                    return Err(Conflict::PrivateIpc(other.id.clone()).into());
                }
                (share, Some(dir))
            }
            Some(IpcMode::Shareable) => (NamespaceMode::Own, Some(self.shared_memory(record)?)),
            None | Some(IpcMode::None | IpcMode::Private) => (NamespaceMode::Own, None),
        })
    }

    /// Mounts a tmpfs on the host so that other containers can share /dev/shm.
    fn shared_memory(&self, record: &Record) -> Result<PathBuf> {
        use rustix::mount::{MountFlags, mount};
        let dir = self.context.container_dir(&record.id).join("shm");
        std::fs::create_dir_all(&dir).map_err(io("create directory", &dir))?;
        let _ = gantry_linux::mount::unmount(&dir);
        let size = record.spec.shm_size.unwrap_or(self.context.config.default_shm_size);
        let options = std::ffi::CString::new(format!("mode=1777,size={size}"))
            .map_err(|error| io("mount tmpfs on", &dir)(std::io::Error::other(error)))?;
        let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
        mount("shm", &dir, "tmpfs", flags, Some(options.as_c_str()))
            .map_err(|error| io("mount tmpfs on", &dir)(error.into()))?;
        Ok(dir)
    }

    /// Writes a container's /etc/hostname, /etc/hosts and /etc/resolv.conf. If the container joins another
    /// container's network namespace, the other container's files are used instead.
    fn write_etc(
        &self,
        container: &Container,
        record: &Record,
        network: &Network,
        hostname: &str,
    ) -> Result<Vec<(&'static str, PathBuf)>> {
        let mut owner = container.id.clone();
        let Some((resolv_conf, hosts)) = &network.texts else {
            // The other container may have joined a third one. Renames can make that a cycle.
            let (mut mode, mut seen) = (record.spec.network.clone(), std::collections::BTreeSet::new());
            while let NetworkMode::Container(other) = mode
                && seen.insert(owner.clone())
            {
                let other = self.index.find(&other)?;
                (owner, mode) = (other.id.clone(), other.record().spec.network.clone());
            }
            return Ok(etc_files(&self.context.container_dir(&owner), record));
        };
        self.write_texts(container, resolv_conf, hosts)?;
        let dir = self.context.container_dir(&owner);
        let path = dir.join("hostname");
        std::fs::write(&path, format!("{hostname}\n")).map_err(io("write", &path))?;
        Ok(etc_files(&dir, record))
    }

    /// Resolves each mount source to a host path, creating or mounting it if necessary.
    fn mount_sources(&self, record: &Record) -> Result<Sources> {
        let (mut all, mut held) = (Vec::new(), Vec::new());
        for (number, mount) in record.mounts.iter().enumerate() {
            let source = match &mount.source {
                Source::Tmpfs { .. } => PathBuf::from("tmpfs"),
                Source::Bind { path, create, .. } => {
                    let path = bind_source(Path::new(path), *create)?;
                    // A propagation mode chosen by the engine works with any host mount.
                    if !mounts::holds(&path, &self.context.config.data_dir) {
                        check_propagation(mount.propagation, &path)?;
                    }
                    path
                }
                Source::Image { name, id, subpath } => {
                    let id = id.as_ref().ok_or_else(|| Error::NoSuchImage(name.clone()))?;
                    let (path, fd) = self.image_source(record, number, id, subpath)?;
                    held.extend(fd.map(Arc::new));
                    path
                }
                Source::Volume { name, subpath, labels, .. } => {
                    // The volume may have been transferred since the container was created.
                    self.volumes.check_team(name, labels)?;
                    let (path, fd) = self.volumes.mount(name, subpath, &record.id)?;
                    self.volumes.report_mount(name, &record.id, mount);
                    held.extend(fd.map(Arc::new));
                    path
                }
            };
            all.push((mount.clone(), source));
        }
        Ok((all, held))
    }

    /// Releases the host mounts created when the container started. Blocking.
    pub(super) fn release_mounts(&self, container: &Container) {
        let (mounts, ipc) = {
            let record = container.record();
            (record.mounts.clone(), record.spec.ipc.clone())
        };
        self.volumes.unmount(&mounts, &container.id);
        self.volumes.report_unmounts(&mounts, &container.id);
        self.release_images(container);
        if ipc == Some(IpcMode::Shareable) {
            let path = self.context.container_dir(&container.id).join("shm");
            if path.exists()
                && let Err(error) = gantry_linux::mount::unmount(&path)
            {
                tracing::debug!(container = container.id.short(), %error, "failed to unmount shared memory");
            }
        }
    }
}

/// Returns the /etc files to bind-mount. As in BuildKit, build steps keep the image's /etc/hostname.
fn etc_files(dir: &Path, record: &Record) -> Vec<(&'static str, PathBuf)> {
    let mut files = vec![("/etc/resolv.conf", dir.join("resolv.conf"))];
    files.extend((!record.is_transient()).then(|| ("/etc/hostname", dir.join("hostname"))));
    files.push(("/etc/hosts", dir.join("hosts")));
    files
}

fn bind_source(path: &Path, create: bool) -> Result<PathBuf> {
    match path.symlink_metadata() {
        Ok(_) => {}
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && create => {
            std::fs::create_dir_all(path).map_err(io("create bind source", path))?;
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(Error::Parameter(format!(
                "invalid mount config for type \"bind\": bind source path does not exist: {}",
                path.display()
            )));
        }
        Err(error) => return Err(io("stat bind source", path)(error)),
    }
    Ok(path.to_owned())
}

/// Checks that the propagation mode `wanted` is possible for a bind mount of `source`. The possible modes
/// depend on the host mount that contains `source`.
fn check_propagation(wanted: Propagation, source: &Path) -> Result<()> {
    if wanted.is_private() {
        return Ok(());
    }
    let mount = MountPoint::for_path(source).map_err(io("find the mount of", source))?;
    let missing = match wanted {
        Propagation::Shared | Propagation::Rshared if !mount.is_shared => "shared",
        Propagation::Slave | Propagation::Rslave if !mount.is_shared && !mount.is_slave => "shared or slave",
        _ => return Ok(()),
    };
    Err(Error::Parameter(format!(
        "path {} is mounted on {} but it is not a {missing} mount",
        source.display(),
        mount.path.display()
    )))
}
