//! Builds the mount list of the OCI spec. Docker's default mounts come first. The engine's mounts and the
//! user's mounts follow, sorted so that a directory is mounted before any mount inside that directory.

use super::{Environment, INIT};
use gantry_model::container::{
    ContainerMount, IpcMode, MountSource as Source, Propagation, ReadOnlyDepth, Spec,
};
use gantry_runtime::oci::{self, defaults};
use std::path::Path;

/// Returns all mounts in mount order.
pub(super) fn all(spec: &Spec, around: &Environment, writable_cgroups: bool) -> Vec<oci::Mount> {
    let asked = asked(spec, around);
    let covered = |path: &str| asked.iter().any(|mount| mount.destination == path);
    // A user-supplied /dev replaces the default mounts beneath it.
    let own_dev = covered("/dev");
    let mut list: Vec<oci::Mount> = defaults::mounts()
        .into_iter()
        .filter(|mount| !covered(&mount.destination))
        .filter(|mount| !(own_dev && mount.destination.starts_with("/dev/")))
        .filter(|mount| !(mount.destination == "/dev/shm" && spec.ipc == Some(IpcMode::None)))
        .collect();
    for mount in &mut list {
        match mount.destination.as_str() {
            "/dev/shm" => size_shm(mount, spec, around),
            "/sys" if spec.security.privileged => make_writable(mount),
            "/sys/fs/cgroup" if writable_cgroups => make_writable(mount),
            _ => {}
        }
    }
    list.extend(asked);
    if let Some((path, _)) = &around.init {
        list.push(bind(INIT, path, &["bind", "ro"]));
    }
    list
}

/// Returns the user's mounts and the bind mounts of engine-managed files.
fn asked(spec: &Spec, around: &Environment) -> Vec<oci::Mount> {
    let covered = |path: &str| around.mounts.iter().any(|(mount, _)| mount.destination == path);
    let mut list: Vec<oci::Mount> = around.mounts.iter().map(|(mount, source)| one(mount, source)).collect();
    for (inside, path) in around.etc.iter().filter(|(inside, _)| !covered(inside)) {
        let options = ["rbind", "rprivate", "ro"];
        list.push(bind(inside, path, if spec.security.readonly_rootfs { &options } else { &options[..2] }));
    }
    if let Some(dir) = around.shm.as_ref().filter(|_| !covered("/dev/shm")) {
        list.push(bind("/dev/shm", dir, &["rbind", "nosuid", "noexec", "nodev"]));
    }
    for (inside, path) in &around.files {
        list.push(bind(inside, path, &["bind", "rprivate", "ro"]));
    }
    list.sort_by_key(|mount| Path::new(&mount.destination).components().count());
    list
}

/// Returns the rootfs propagation mode required by any shared or slave mounts.
pub(super) fn rootfs_propagation(around: &Environment) -> Option<String> {
    let has = |kinds: [Propagation; 2]| around.mounts.iter().any(|(m, _)| kinds.contains(&m.propagation));
    if has([Propagation::Shared, Propagation::Rshared]) {
        Some("shared".to_owned())
    } else if has([Propagation::Slave, Propagation::Rslave]) {
        Some("rslave".to_owned())
    } else {
        None
    }
}

/// Replaces `rro` with `ro` where the source has no submounts, because some runtimes, such as runsc, reject
/// `rro`. `mountinfo` is the host's mount table.
pub(crate) fn avoid_rro(mounts: &mut [oci::Mount], mountinfo: &str) {
    // The fifth field is the mount point, in which these characters are escaped (proc_pid_mountinfo(5)).
    let escape = |path: &str| {
        path.replace('\\', "\\134").replace(' ', "\\040").replace('\t', "\\011").replace('\n', "\\012")
    };
    let points: Vec<&Path> =
        mountinfo.lines().filter_map(|line| line.split(' ').nth(4)).map(Path::new).collect();
    for mount in mounts {
        let Some(option) = mount.options.iter_mut().find(|option| *option == "rro") else { continue };
        let source = mount.source.as_ref().and_then(|source| std::fs::canonicalize(source).ok());
        let Some(source) = source.as_deref().and_then(Path::to_str).map(escape) else { continue };
        if !points.iter().any(|point| point.starts_with(&source) && *point != Path::new(&source)) {
            "ro".clone_into(option);
        }
    }
}

fn make_writable(mount: &mut oci::Mount) {
    mount.options.retain(|option| option != "ro");
    mount.options.push("rw".to_owned());
}

fn size_shm(mount: &mut oci::Mount, spec: &Spec, around: &Environment) {
    let size = spec.shm_size.unwrap_or(around.default_shm_size);
    mount.options.retain(|option| !option.starts_with("size="));
    mount.options.push(format!("size={size}"));
}

pub(super) fn bind(inside: &str, path: &Path, options: &[&str]) -> oci::Mount {
    oci::Mount {
        destination: inside.to_owned(),
        kind: Some("bind".to_owned()),
        source: Some(path.to_string_lossy().into_owned()),
        options: options.iter().map(|o| (*o).to_owned()).collect(),
        ..oci::Mount::default()
    }
}

fn one(mount: &ContainerMount, source: &Path) -> oci::Mount {
    let propagation = match mount.propagation {
        Propagation::Unsaid => Propagation::Rprivate.as_str(),
        said => said.as_str(),
    };
    match &mount.source {
        Source::Tmpfs { options } => {
            let mut all = options.clone();
            all.push(if mount.rw { "rw" } else { "ro" }.to_owned());
            all.push(propagation.to_owned());
            oci::Mount {
                destination: mount.destination.clone(),
                kind: Some("tmpfs".to_owned()),
                source: Some("tmpfs".to_owned()),
                options: all,
                ..oci::Mount::default()
            }
        }
        _ => {
            let alone = matches!(mount.source, Source::Bind { non_recursive: true, .. });
            let kind = if alone { "bind" } else { "rbind" };
            let top = matches!(mount.source, Source::Bind { read_only: ReadOnlyDepth::Top, .. });
            // Omit `rw` so that a mount that is read-only on the host stays read-only.
            let options = match (mount.rw, top) {
                (true, _) => &[kind, propagation][..],
                (false, true) => &[kind, propagation, "ro"],
                (false, false) => &[kind, propagation, "rro"],
            };
            bind(&mount.destination, source, options)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::NamespaceMode;
    use gantry_linux::user::Identity;

    fn environment(mounts: &[(&str, &str)]) -> Environment {
        let mount = |(inside, source): &(&str, &str)| {
            let mount = ContainerMount {
                destination: (*inside).to_owned(),
                source: Source::Bind {
                    path: (*source).to_owned(),
                    create: false,
                    non_recursive: false,
                    read_only: ReadOnlyDepth::All,
                },
                rw: true,
                mode: String::new(),
                propagation: Propagation::Unsaid,
                hidden: false,
            };
            (mount, (*source).into())
        };
        Environment {
            identity: Identity::default(),
            netns: None,
            ipc: NamespaceMode::Own,
            pid: NamespaceMode::Own,
            uts: NamespaceMode::Own,
            shm: None,
            hostname: String::new(),
            links: Vec::new(),
            secret_variables: Vec::new(),
            etc: vec![("/etc/hosts", "/engine/hosts".into())],
            mounts: mounts.iter().map(mount).collect(),
            _held: Vec::new(),
            devices: Vec::new(),
            volume_devices: Vec::new(),
            init: None,
            files: vec![("/run/secrets/key".to_owned(), "/engine/key".into())],
            cgroup_v2: true,
            cgroups_path: String::new(),
            default_ulimits: Vec::new(),
            default_security: gantry_model::container::SecurityOptions::default(),
            default_shm_size: 0,
        }
    }

    fn destinations(spec: &Spec, around: &Environment) -> Vec<String> {
        all(spec, around, false).into_iter().map(|mount| mount.destination).collect()
    }

    #[test]
    fn the_engines_files_lie_on_top_of_the_users_directories() {
        let seen = destinations(&Spec::default(), &environment(&[("/etc", "/mine"), ("/run", "/other")]));
        let at = |path: &str| seen.iter().position(|place| place == path).unwrap();
        assert!(at("/etc") < at("/etc/hosts") && at("/run") < at("/run/secrets/key"), "{seen:?}");
    }

    #[test]
    fn a_users_dev_replaces_all_that_is_below_it() {
        let seen = destinations(&Spec::default(), &environment(&[("/dev", "/dev")]));
        assert!(!seen.iter().any(|place| place.starts_with("/dev/")), "{seen:?}");
    }

    #[test]
    fn rro_is_kept_where_the_source_has_submounts() {
        let mut mounts = ["/dev", "/proc"].map(|source| bind("/mnt", Path::new(source), &["rro"]));
        avoid_rro(
            &mut mounts,
            "1 0 0:1 / /dev rw\n2 1 0:2 / /dev/pts rw\n3 0 0:3 / /proc rw\n4 0 0:4 / /procs/a rw",
        );
        assert_eq!(mounts.map(|mount| mount.options.concat()), ["rro", "ro"]);
    }

    #[test]
    fn without_ipc_there_is_no_shared_memory() {
        let spec = Spec { ipc: Some(IpcMode::None), ..Spec::default() };
        let seen = destinations(&spec, &environment(&[]));
        assert!(!seen.iter().any(|place| place == "/dev/shm"), "{seen:?}");
    }

    #[test]
    fn the_engines_files_are_read_only_where_the_root_is() {
        for readonly_rootfs in [false, true] {
            let mut spec = Spec::default();
            spec.security.readonly_rootfs = readonly_rootfs;
            let list = all(&spec, &environment(&[]), false);
            let hosts = list.iter().find(|mount| mount.destination == "/etc/hosts").unwrap();
            assert_eq!(hosts.options.iter().any(|option| option == "ro"), readonly_rootfs);
        }
    }
}
