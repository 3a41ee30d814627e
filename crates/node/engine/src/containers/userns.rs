//! Container user namespaces. The user namespace is created first so that it owns the network namespace.
//!
//! Layers, volumes and engine-managed files keep their on-disk ownership and are exposed through ID-mapped
//! mounts. Host paths are deliberately not mapped, so the container accesses them as an unprivileged user.

use super::Containers;
use crate::config::RuntimeKind;
use crate::container::Container;
use crate::error::{Conflict, Result, io, parameter};
use crate::ids::{self, IdMap};
use crate::record::Record;
use crate::spec::{self, Environment};
use gantry_linux::file_system::FileSystem;
use gantry_linux::namespace::{self, Namespaces};
use gantry_linux::userns;
use gantry_model::container::{
    ContainerMount, IpcMode, MountSource, NetworkMode, PidMode, Spec, UserNamespace,
};
use gantry_runtime::oci;
use std::collections::BTreeSet;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// An open user namespace.
pub(super) struct UserNs {
    pub shift: IdMap,
    namespace: OwnedFd,
}

impl UserNs {
    /// Opens the user namespace of a container's pod, if there is one.
    pub fn of_pod(record: &Record) -> Result<Option<Self>> {
        let user = record.pod.as_ref().and_then(|pod| pod.namespaces.user.clone());
        let Some((path, uids, gids)) = user else { return Ok(None) };
        let namespace = namespace::open(&path).map_err(io("open the user namespace", &path))?;
        Ok(Some(Self { shift: IdMap { uids, gids }, namespace }))
    }

    /// Returns a /proc path through which other processes can open the namespace while `self` is alive.
    pub fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.namespace.as_raw_fd()).into()
    }
}

/// If `spec` joins the namespaces of another container, returns that container.
///
/// If `spec` joins several containers, the container that provides the PID or IPC namespace takes precedence
/// over the container that provides the network namespace. The reason is that the kernel checks ownership
/// more strictly for PID and IPC namespaces.
fn namespace_peer(spec: &Spec) -> Option<&str> {
    match (&spec.pid, &spec.ipc, &spec.network) {
        (PidMode::Container(other), ..) | (_, Some(IpcMode::Container(other)), _) => Some(other),
        (.., NetworkMode::Container(other)) => Some(other),
        _ => None,
    }
}

impl Containers {
    /// Returns whether a container runs in a user namespace. The caller must not hold any record lock.
    pub(super) fn is_shifted(&self, spec: &Spec) -> bool {
        match spec.users {
            UserNamespace::Usual => {
                self.context.config.remap.is_some()
                    || namespace_peer(spec).is_some_and(|other| self.has_own_users(other))
            }
            UserNamespace::Host => false,
            UserNamespace::Private => true,
        }
    }

    /// Returns whether the container `reference` runs in a user namespace. If it does, another container may
    /// join its namespaces as the host's root user only if the user explicitly requests this.
    fn has_own_users(&self, reference: &str) -> bool {
        let Ok(other) = self.index.find(reference) else { return false };
        let is_private = other.record().spec.users == UserNamespace::Private;
        is_private || self.context.claims.root_of(&other.id).is_some()
    }

    /// If a container uses `--userns private` and has no UID and GID range yet, allocates a range. The range
    /// is saved before any file can be created with an owner from that range.
    pub(super) async fn choose_ids(&self, container: &Container) -> Result<()> {
        let record = container.record().clone();
        if record.spec.users != UserNamespace::Private
            || namespace_peer(&record.spec).is_some()
            || record.private_root.is_some()
        {
            return Ok(());
        }
        let all = self.index.all();
        let (id, name) = (&record.id, record.name.as_str());
        let mut taken: BTreeSet<u32> = all.iter().filter_map(|other| other.record().private_root).collect();
        // Claims also cover ranges allocated since the records were read.
        let root = self.context.claims.add((id, name), &self.context.run_dir(id), |own, others| {
            taken.extend(others.iter().filter_map(|other| other.root));
            Ok(*own.root.insert(ids::unused(id.as_str(), &taken)?))
        })?;
        container.record().private_root = Some(root);
        // Transient processes have no name and are not persisted.
        if name.is_empty() { Ok(()) } else { self.index.save(container).await }
    }

    /// Rejects settings that are incompatible with user namespaces.
    pub(super) fn check_users(&self, spec: &Spec) -> Result<()> {
        let runtime = self.context.config.runtimes.get(&spec.runtime);
        let wish = match () {
            () if !self.is_shifted(spec) => return Ok(()),
            () if !userns::is_initial() => "rootless mode".to_owned(),
            () if spec.security.privileged => "privileged mode".to_owned(),
            () if spec.network == NetworkMode::Host => "the host's network namespace".to_owned(),
            () if spec.shared_sandbox.is_some() => {
                "sharing a network namespace to hand over listening sockets".to_owned()
            }
            () if spec.pid == PidMode::Host => "the host's PID namespace".to_owned(),
            () if runtime.is_some_and(|entry| entry.kind == RuntimeKind::External) => {
                format!("the runtime {}", spec.runtime)
            }
            () => return Ok(()),
        };
        Err(parameter(format!(
            "{wish} is incompatible with user namespaces. For a container, use --userns=host. For a build, \
             remove the conflicting option"
        )))
    }

    /// Creates the user namespace for a starting container. If the container joins another container's
    /// namespaces, opens that container's user namespace instead. Blocking.
    pub(super) fn begin_users(&self, record: &Record) -> Result<UserNs> {
        self.check_users(&record.spec)?;
        let joined = namespace_peer(&record.spec).map(|other| self.users_of(other)).transpose()?;
        let (id, remap) = (&record.id, self.context.config.remap.as_ref());
        let given = joined.as_ref().map(|users| users.shift.clone()).or(record.private_root.map(ids::block));
        // The mapping can only be missing if the joined container changed in the meantime.
        let shift = given
            .or_else(|| remap.cloned())
            .ok_or_else(|| parameter("no ID mapping is available for the user namespace"))?;
        if record.spec.users == UserNamespace::Private && Some(&shift) == remap {
            return Err(parameter(
                "a container with --userns private cannot join the namespaces of a container that uses the \
                 daemon-wide ID mapping",
            ));
        }
        self.context.claims.add((id, &record.name), &self.context.run_dir(id), |own, _| {
            own.root = shift.outside((0, 0)).map(|(uid, _)| uid);
            Ok(())
        })?;
        make_bind_sources(record, &shift)?;
        let namespace = match joined {
            Some(users) => users.namespace,
            None => shift.namespace().map_err(io("create a user namespace for", record.id.short()))?,
        };
        Ok(UserNs { shift, namespace })
    }

    fn users_of(&self, reference: &str) -> Result<UserNs> {
        let other = self.index.find(reference)?;
        let ended = || Conflict::JoinStopped { what: "namespaces".to_owned(), other: other.id.clone() };
        let run = other.run().ok_or_else(ended)?;
        let opened = namespace::of_process(run.pid, Namespaces::USER)
            .and_then(|namespace| Ok((namespace, IdMap::of_process(run.pid)?)));
        // If the process has exited, its PID may have been reused.
        if run.has_ended() {
            return Err(ended().into());
        }
        match opened.map_err(io("open the user namespace of", other.id.short()))? {
            (namespace, Some(shift)) => Ok(UserNs { shift, namespace }),
            (_, None) => Err(parameter(format!(
                "cannot join container {} because that container has no user namespace. To join it, use \
                 --userns=host for this container",
                other.id.short()
            ))),
        }
    }

    /// Adapts an OCI spec to run in a user namespace. Blocking.
    pub(super) fn shift(
        &self,
        record: &Record,
        around: &Environment,
        users: &UserNs,
        config: &mut oci::Spec,
    ) -> Result<()> {
        config.process.iter().try_for_each(|process| check_ids(&process.user, &users.shift))?;
        spec::userns::enter(config, &users.shift, users.path());
        let label = config.linux.as_ref().and_then(|linux| linux.mount_label.as_ref());
        for mount in &mut config.mounts {
            let Some(source) = mount.source.as_deref().map(PathBuf::from) else { continue };
            let is_asked = |(asked, _): &&(ContainerMount, PathBuf)| asked.destination == mount.destination;
            let asked = around.mounts.iter().find(is_asked);
            if around.files.iter().any(|(_, path)| *path == source) {
                let copy = shifted_copy(&source, &users.shift)?;
                label.iter().try_for_each(|label| crate::selinux::relabel(&copy, label))?;
                mount.source = Some(copy.to_string_lossy().into_owned());
            } else if around.etc.iter().any(|(_, path)| *path == source)
                || record.pod.as_ref().is_some_and(|pod| pod.id_mapped_mounts.contains(&mount.destination))
                || asked.is_some_and(|(asked, _)| self.is_own(record, asked, &source))
            {
                mount.options.push("idmap".to_owned());
            }
        }
        Ok(())
    }

    /// Returns `true` if the engine or builder manages the mount's source, and `false` if the source is an
    /// arbitrary host path.
    fn is_own(&self, record: &Record, mount: &ContainerMount, source: &Path) -> bool {
        match &mount.source {
            MountSource::Volume { name, .. } => self.volumes.is_plain(name),
            // The overlays of a build step already have ID-mapped layers.
            MountSource::Bind { .. } => {
                record.is_transient()
                    && FileSystem::from_path(source).is_ok_and(|it| it != FileSystem::Overlay)
            }
            MountSource::Image { .. } | MountSource::Tmpfs { .. } => false,
        }
    }
}

/// Checks that the process's UID and GIDs are mapped in the user namespace. The kernel also rejects unmapped
/// IDs, but reports only `EINVAL`.
fn check_ids(user: &oci::User, shift: &IdMap) -> Result<()> {
    let groups = user.additional_gids.iter().chain([&user.gid]).map(|gid| ("group", *gid, &shift.gids));
    for (kind, id, ranges) in std::iter::once(("user", user.uid, &shift.uids)).chain(groups) {
        // The ranges are contiguous and start at 0.
        let last = ranges.iter().map(|(first, _, count)| first + (count - 1)).max().unwrap_or(0);
        if id > last {
            return Err(parameter(format!(
                "cannot run as {kind} {id}: the user namespace only maps IDs 0 to {last}"
            )));
        }
    }
    Ok(())
}

/// Creates missing bind mount sources and makes the container's root user their owner, so that the container
/// can write to them.
fn make_bind_sources(record: &Record, shift: &IdMap) -> Result<()> {
    let (uid, gid) = shift.outside((0, 0)).unzip();
    for mount in &record.mounts {
        if let MountSource::Bind { path, create: true, .. } = &mount.source
            && Path::new(path).symlink_metadata().is_err()
        {
            let made = std::fs::create_dir_all(path).and_then(|()| std::os::unix::fs::lchown(path, uid, gid));
            made.map_err(io("create bind source", path))?;
        }
    }
    Ok(())
}

/// Creates a copy of an injected file next to the original, and translates the copy's UID and GID through the
/// ID mapping `shift`. An ID-mapped mount would make the copy unnecessary, but tmpfs supports ID-mapped
/// mounts only since Linux 6.3.
fn shifted_copy(path: &Path, shift: &IdMap) -> Result<PathBuf> {
    let copy = path.with_extension("shifted");
    let about = path.metadata().map_err(io("stat", path))?;
    let (uid, gid) = shift.outside((about.uid(), about.gid())).ok_or_else(|| {
        parameter(format!(
            "cannot set file owner to {}:{}: the IDs are not mapped in the user namespace",
            about.uid(),
            about.gid()
        ))
    })?;
    let made =
        if about.is_dir() { std::fs::create_dir_all(&copy) } else { std::fs::copy(path, &copy).map(drop) };
    made.and_then(|()| std::os::unix::fs::chown(&copy, Some(uid), Some(gid)))
        .and_then(|()| std::fs::set_permissions(&copy, about.permissions()))
        .map_err(io("create", &copy))?;
    Ok(copy)
}
