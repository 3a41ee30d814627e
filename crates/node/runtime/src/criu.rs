//! Checkpoint and restore with criu(8).
//!
//! CRIU runs as a separate privileged process and needs a description of the container: its rootfs, external
//! mounts, joined namespaces and standard streams. This module builds those arguments in a form that tests
//! can inspect. Containers with a terminal or a systemd scope require CRIU's RPC interface (the `rpc`
//! module).

mod rpc;

use std::{
    ffi::OsString,
    fs, io,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::fs::MetadataExt,
    },
    path::{Path, PathBuf},
    process::Command,
};

use gantry_linux::{
    cgroup::{Cgroup, CgroupDir, Version},
    process,
    root::{Links, Root},
};
use serde::{Deserialize, Serialize};

use rpc::Session;

pub use rpc::Response;

use crate::{
    error::{Context, Error, Result},
    null,
    oci::{Device, Namespace, NamespaceKind, Spec, defaults},
    plan,
};

/// The values of CRIU's `--network-lock`, in the order of `criu_network_lock_method`, which starts at 1.
pub const NETWORK_LOCKS: [&str; 3] = ["iptables", "nftables", "skip"];
/// Makes CRIU leave the packet filter alone, for callers that block the traffic themselves. CRIU's own rules
/// would outlast an interrupted dump or restore, and keep the container unreachable. Needs CRIU 3.19.
pub const NO_NETWORK_LOCK: [&str; 2] = ["--network-lock", "skip"];

/// Options shared by checkpoint and restore, matching runc's options of the same names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// Path of the CRIU executable.
    pub criu: PathBuf,
    /// Directory that holds the checkpoint images.
    pub images: PathBuf,
    /// Directory for CRIU's logs. Defaults to the image directory.
    pub work: Option<PathBuf>,
    /// Flags passed to CRIU unchanged.
    pub flags: Vec<&'static str>,
    /// Cgroup mode: `soft` (the default), `full`, `strict` or `ignore`.
    pub manage_cgroups: Option<String>,
    /// Namespaces that are created but whose contents are not restored.
    pub empty_namespaces: Vec<String>,
    /// Further CRIU arguments.
    pub more: Vec<OsString>,
}

/// The files or pipes that a container's stdin, stdout and stderr pointed to at checkpoint time. Stored
/// alongside the checkpoint images.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Streams(pub Vec<String>);

/// File name for [`Streams`], the same as in runc.
const STREAMS_FILE: &str = "descriptors.json";

impl Streams {
    /// Reads from /proc which files or pipes process `pid` has open as stdin, stdout and stderr.
    pub fn for_pid(pid: i32) -> Streams {
        let link = |number: i32| fs::read_link(format!("/proc/{pid}/fd/{number}"));
        Streams(
            (0..3)
                .map(|number| link(number).map_or(String::new(), |to| to.to_string_lossy().into()))
                .collect(),
        )
    }

    /// Writes `descriptors.json` to the image directory.
    ///
    /// # Errors
    ///
    /// Fails if the directory is missing or not writable.
    pub fn save(&self, images: &Path) -> Result<()> {
        let file = images.join(STREAMS_FILE);
        let bytes = serde_json::to_vec(self).map_err(io::Error::from);
        bytes.and_then(|bytes| fs::write(&file, bytes)).context(|| format!("write {}", file.display()))
    }

    /// Reads `descriptors.json` from the image directory. A missing file yields an empty list, because other
    /// runtimes may not write one.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable or malformed.
    pub fn load(images: &Path) -> Result<Streams> {
        let file = images.join(STREAMS_FILE);
        match fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Streams::default()),
            Err(error) => Err(error).context(|| format!("read {}", file.display())),
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|source| Error::State { path: file, source }),
        }
    }

    /// Appends the arguments that replace checkpointed pipes with the restoring process's stdio.
    fn arguments(&self, list: &mut Vec<OsString>) {
        for (number, target) in self.0.iter().enumerate().filter(|(_, target)| target.starts_with("pipe:")) {
            add(list, "--inherit-fd", format!("fd[{number}]:{target}"));
        }
    }
}

fn add(list: &mut Vec<OsString>, name: &str, value: impl Into<OsString>) {
    list.extend([OsString::from(name), value.into()]);
}

impl Settings {
    fn common(&self, command: &str, root: &Path) -> Vec<OsString> {
        let mut list = vec![OsString::from(command)];
        add(&mut list, "--images-dir", &self.images);
        add(&mut list, "--work-dir", self.work.as_ref().unwrap_or(&self.images));
        add(&mut list, "--log-file", format!("{command}.log"));
        list.push("-v4".into());
        add(&mut list, "--root", root);
        list.extend(self.flags.iter().map(OsString::from));
        list.push(format!("--manage-cgroups={}", self.manage_cgroups.as_deref().unwrap_or("soft")).into());
        for name in &self.empty_namespaces {
            // CRIU calls the network namespace "net".
            add(&mut list, "--empty-ns", if name == "network" { "net" } else { name });
        }
        list.extend(self.more.iter().cloned());
        list
    }

    /// Returns the CRIU arguments to checkpoint the container whose init process is `pid`. `groups` comes
    /// from [`group_mounts`].
    pub fn dump(
        &self,
        command: &str,
        spec: &Spec,
        root: &Path,
        pid: i32,
        freezer: Option<&Path>,
        groups: &[(String, PathBuf)],
    ) -> Vec<OsString> {
        let mut list = self.common(command, root);
        // A joined namespace is external, so CRIU neither dumps nor recreates it. Look it up through the
        // process, because its original path may be gone.
        if let Some(joined) =
            joined_network(spec).and_then(|_| fs::metadata(format!("/proc/{pid}/ns/net")).ok())
        {
            add(&mut list, "--external", format!("net[{}]:{NETWORK}", joined.ino()));
        }
        add(&mut list, "--tree", pid.to_string());
        if let Some(dir) = freezer {
            add(&mut list, "--freeze-cgroup", dir);
        }
        let outer = outer_mounts(spec, Path::new("")).chain(groups.iter().cloned());
        let binds = outer.map(|(destination, _)| destination);
        for destination in
            binds.chain(bound_devices(spec).map(|device| device.path)).chain(hidden_files(spec, pid))
        {
            add(&mut list, "--external", format!("mnt[{destination}]:{destination}"));
        }
        list
    }

    /// Returns the CRIU arguments to restore a container. `null` is the mount source for masked files, and
    /// `groups` comes from [`group_mounts`].
    ///
    /// # Errors
    ///
    /// Fails if the checkpoint's `descriptors.json` is unreadable or malformed.
    pub fn restore(
        &self,
        spec: &Spec,
        bundle: &Path,
        root: &Path,
        cgroup: &str,
        pid_file: &Path,
        null: &Path,
        groups: &[(String, PathBuf)],
    ) -> Result<Vec<OsString>> {
        let mut list = self.common("restore", root);
        list.push("--restore-detached".into());
        add(&mut list, "--pidfile", pid_file);
        add(&mut list, "--cgroup-root", cgroup);
        // CRIU ignores external mounts that do not appear in the images.
        let hidden = hidden(spec).map(|path| (path.clone(), null.to_owned()));
        let devices = bound_devices(spec).map(|device| (device.path.clone(), PathBuf::from(device.path)));
        for (destination, source) in
            outer_mounts(spec, bundle).chain(devices).chain(hidden).chain(groups.iter().cloned())
        {
            add(&mut list, "--external", format!("mnt[{destination}]:{}", source.display()));
        }
        Streams::load(&self.images)?.arguments(&mut list);
        Ok(list)
    }

    /// Runs CRIU with `arguments` and waits for it to exit.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Io`] if CRIU cannot be started, or [`Error::Criu`] with the last errors from its log
    /// if it exits unsuccessfully.
    pub fn run(&self, arguments: &[OsString]) -> Result<()> {
        let mut command = Command::new(&self.criu);
        command.args(arguments).stdin(std::process::Stdio::inherit());
        let status = process::with_fresh_signals(&mut command).status().context(|| self.error_context())?;
        if status.success() { Ok(()) } else { Err(self.failure(arguments, status.to_string())) }
    }

    /// Runs CRIU like [`Settings::run`], but over RPC. Calls `before` with CRIU's PID before sending the
    /// request.
    ///
    /// # Errors
    ///
    /// Fails if CRIU cannot be started, `before` fails, an argument has no RPC equivalent, or CRIU does not
    /// report success.
    pub fn ask(&self, arguments: &[OsString], before: impl FnOnce(i32) -> Result<()>) -> Result<Response> {
        let conversation = Session::start(&self.criu).context(|| self.error_context())?;
        before(conversation.pid())?;
        let answer = conversation.request(arguments).context(|| self.error_context())?;
        if answer.success {
            return Ok(answer);
        }
        let warning = if answer.warning.is_empty() { "request failed" } else { &answer.warning };
        Err(self.failure(arguments, warning.to_owned()))
    }

    fn error_context(&self) -> String {
        let criu = self.criu.display();
        format!("run {criu} (checkpoint and restore need CRIU; use --criu to specify the executable)")
    }

    fn failure(&self, arguments: &[OsString], status: String) -> Error {
        let name = arguments.first().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let log = self.work.as_ref().unwrap_or(&self.images).join(format!("{name}.log"));
        // Treat an unreadable log as empty.
        let reason = reason(&fs::read_to_string(&log).unwrap_or_default());
        Error::Criu { command: name, status, log, reason }
    }
}

/// Returns the last three errors in CRIU's log. Earlier errors are omitted because they often come from
/// harmless checks for optional features.
fn reason(log: &str) -> String {
    let told = |line: &&str| line.contains("Error") && !line.ends_with("FAILED.");
    let errors: Vec<&str> = log.lines().map(str::trim).filter(told).collect();
    match errors.len() {
        0 => "no error was logged".to_owned(),
        count => errors[count.saturating_sub(3)..].join("; "),
    }
}

/// Returns the destination and source of each bind mount in the spec. CRIU treats these as external.
fn outer_mounts(spec: &Spec, bundle: &Path) -> impl Iterator<Item = (String, PathBuf)> {
    let is_bind = |mount: &&crate::oci::Mount| {
        mount.kind.as_deref() == Some("bind")
            || mount.options.iter().any(|option| option == "bind" || option == "rbind")
    };
    let source = |mount: &crate::oci::Mount| bundle.join(mount.source.clone().unwrap_or_default());
    spec.mounts.iter().filter(is_bind).map(move |mount| (mount.destination.clone(), source(mount)))
}

/// Returns the container path and host directory of each cgroup v1 mount. Each mount exposes only a subtree
/// of a host cgroup hierarchy. CRIU supports such a mount only if the mount is declared as external.
pub fn group_mounts(spec: &Spec, group: &Cgroup) -> Vec<(String, PathBuf)> {
    let shown = spec.mounts.iter().filter(|mount| mount.kind.as_deref() == Some("cgroup"));
    let dirs = || group.dirs().iter().filter(|dir| dir.version == Version::V1);
    let place = |mount: &crate::oci::Mount, dir: &CgroupDir| {
        let name = dir.mount.file_name().unwrap_or_default().to_string_lossy();
        (format!("{}/{name}", mount.destination.trim_end_matches('/')), dir.path.clone())
    };
    shown.flat_map(|mount| dirs().map(move |dir| place(mount, dir))).collect()
}

fn user_namespaces(spec: &Spec) -> impl Iterator<Item = &Namespace> {
    let namespaces = spec.linux.iter().flat_map(|linux| &linux.namespaces);
    namespaces.filter(|namespace| namespace.kind == NamespaceKind::User)
}

/// Returns whether the spec creates a new user namespace.
pub fn has_user_namespace(spec: &Spec) -> bool {
    user_namespaces(spec).any(|namespace| plan::path_of(namespace).is_none())
}

/// Rejects containers that CRIU cannot restore correctly.
///
/// # Errors
///
/// Fails if the container joins an existing user namespace, or if that namespace cannot be opened.
pub fn check(spec: &Spec) -> Result<()> {
    for namespace in user_namespaces(spec) {
        if let Some(joined) = plan::joined(namespace)? {
            let path = joined.path.display();
            let problem = format!(
                "the container joins an existing user namespace ({path}), but criu can only restore a \
                 container into a new user namespace"
            );
            return Err(plan::config("linux.namespaces", &problem));
        }
    }
    Ok(())
}

/// Returns the devices that are bind-mounted from the host. A container with a user namespace needs these
/// bind mounts because it cannot create device nodes. For other containers, the result is empty.
pub fn bound_devices(spec: &Spec) -> impl Iterator<Item = Device> {
    let linux = spec.linux.as_ref().filter(|_| has_user_namespace(spec));
    let devices = linux.into_iter().flat_map(|linux| defaults::devices_with(&linux.devices));
    devices.filter(|device| device.kind != "p")
}

fn hidden(spec: &Spec) -> impl Iterator<Item = &String> {
    spec.linux.iter().flat_map(|linux| &linux.masked_paths)
}

/// Returns the container's masked files. Each file is covered by a bind mount of the null device, so CRIU
/// must treat the mount as external. Masked directories are not returned, because the file system that covers
/// a directory belongs to the container.
fn hidden_files(spec: &Spec, pid: i32) -> impl Iterator<Item = String> {
    let root = Root::open(format!("/proc/{pid}/root")).ok();
    let is_file = move |path: &&String| {
        let place = root.as_ref().and_then(|root| root.open_path(path, Links::Follow).ok());
        place.and_then(|place| rustix::fs::fstat(place).ok()).is_some_and(|stat| null::is_null(&stat))
    };
    hidden(spec).filter(is_file).cloned()
}

fn joined_network(spec: &Spec) -> Option<&Path> {
    let namespaces = spec.linux.iter().flat_map(|linux| &linux.namespaces);
    let mut network = namespaces.filter(|namespace| namespace.kind == NamespaceKind::Network);
    network.find_map(|namespace| namespace.path.as_deref())
}

/// If the container joined an existing network namespace, the checkpoint images refer to that namespace by
/// this key. runc uses the same key.
const NETWORK: &str = "extRootNetNS";

/// If the container joins an existing network namespace, opens that namespace so that CRIU can inherit it.
/// Returns the file descriptor and the matching `--inherit-fd` arguments.
///
/// # Errors
///
/// Fails if the namespace path cannot be opened.
pub fn inherit_network(spec: &Spec) -> Result<Option<(OwnedFd, [OsString; 2])>> {
    let Some(path) = joined_network(spec) else { return Ok(None) };
    let open = rustix::fs::open(path, rustix::fs::OFlags::RDONLY, rustix::fs::Mode::empty());
    let fd = open.context(|| format!("open network namespace {}", path.display()))?;
    let arguments = ["--inherit-fd".into(), format!("fd[{}]:{NETWORK}", fd.as_raw_fd()).into()];
    Ok(Some((fd, arguments)))
}

/// Returns the cgroup directory that CRIU uses to freeze the container.
pub fn freezer(group: &Cgroup) -> Option<PathBuf> {
    let has = |dir: &&gantry_linux::cgroup::CgroupDir| dir.controllers.iter().any(|name| name == "freezer");
    let unified = || group.dirs().first().filter(|_| group.dirs().len() == 1);
    group.dirs().iter().find(has).or_else(unified).map(|dir| dir.path.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::ordinary_spec;

    #[test]
    fn the_reason_is_what_criu_said_last() {
        let log = "(00.01) Error (criu/sockets.c:209): sockets: Diag module missing (-2)\n(00.02) fine\n\
                   (00.03) Error (criu/a.c:1): one\n(00.04) Error (criu/b.c:2): two\n(00.05) Error (criu/c.c:3): three\n\
                   (00.06) Error (criu/cr-dump.c:2053): Dumping FAILED.\n";
        let reason = reason(log);
        assert!(
            reason.contains("one; ") && reason.ends_with("three") && !reason.contains("Diag"),
            "{reason}"
        );
    }

    #[test]
    fn only_hidden_files_come_from_outside() {
        let mut spec = ordinary_spec(&["sh"]);
        spec.linux.as_mut().unwrap().masked_paths =
            vec!["/dev/null".into(), "/tmp".into(), "/nonexistent".into()];
        // Use the test process's root, where /dev/null is the null device and /tmp is a directory.
        let own = std::process::id().cast_signed();
        assert_eq!(hidden_files(&spec, own).collect::<Vec<_>>(), ["/dev/null"]);
    }

    #[test]
    fn a_joined_user_namespace_is_refused_and_ones_own_is_none() {
        let mut spec = ordinary_spec(&["sh"]);
        let user = |path: Option<&str>| crate::oci::Namespace {
            kind: NamespaceKind::User,
            path: path.map(PathBuf::from),
        };
        spec.linux.as_mut().unwrap().namespaces.push(user(Some("/proc/self/ns/user")));
        check(&spec).unwrap();
        assert!(!has_user_namespace(&spec) && bound_devices(&spec).next().is_none());
        *spec.linux.as_mut().unwrap().namespaces.last_mut().unwrap() = user(Some("/proc/self/ns/mnt"));
        assert!(check(&spec).unwrap_err().to_string().contains("/proc/self/ns/mnt"));
        *spec.linux.as_mut().unwrap().namespaces.last_mut().unwrap() = user(None);
        check(&spec).unwrap();
        assert!(has_user_namespace(&spec));
        assert!(bound_devices(&spec).any(|device| device.path == "/dev/null"));
    }

    #[test]
    fn criu_is_told_what_comes_from_outside() {
        let mut spec = ordinary_spec(&["sh"]);
        spec.linux.as_mut().unwrap().masked_paths = vec!["/dev/null".into()];
        spec.mounts = vec![crate::oci::Mount {
            destination: "/data".into(),
            kind: Some("bind".into()),
            source: Some("data".into()),
            ..Default::default()
        }];
        let settings = Settings {
            images: "/img".into(),
            flags: vec!["--tcp-established"],
            empty_namespaces: vec!["network".into()],
            ..Settings::default()
        };
        let own = std::process::id().cast_signed();
        let groups = [("/sys/fs/cgroup/pids".to_owned(), PathBuf::from("/g/pids"))];
        let text = |list: Vec<OsString>| list.join(&OsString::from(" ")).into_string().unwrap();
        assert_eq!(
            text(settings.dump("dump", &spec, Path::new("/b/rootfs"), own, Some(Path::new("/f")), &groups)),
            format!(
                "dump --images-dir /img --work-dir /img --log-file dump.log -v4 --root /b/rootfs --tcp-established \
             --manage-cgroups=soft --empty-ns net --tree {own} --freeze-cgroup /f --external mnt[/data]:/data \
             --external mnt[/sys/fs/cgroup/pids]:/sys/fs/cgroup/pids --external mnt[/dev/null]:/dev/null"
            )
        );
        let back = settings
            .restore(
                &spec,
                Path::new("/b"),
                Path::new("/b/rootfs"),
                "/c",
                Path::new("/p"),
                Path::new("/n"),
                &groups,
            )
            .unwrap();
        assert!(text(back).ends_with(
            "--restore-detached --pidfile /p --cgroup-root /c --external mnt[/data]:/b/data \
                 --external mnt[/dev/null]:/n --external mnt[/sys/fs/cgroup/pids]:/g/pids"
        ));
    }
}
