//! Determines which namespaces to create and which to join. Also determines whether the runtime can create
//! the init process directly or needs an intermediate process.

use std::{
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use gantry_linux::namespace::{self, Namespaces};

use super::config;
use crate::{
    error::{Context, Result},
    idmap::IdMaps,
    oci::{Linux, Namespace, NamespaceKind, Spec},
    privilege::Privilege,
};

/// An existing namespace for the container to join.
#[derive(Debug)]
pub struct JoinedNamespace {
    /// The namespace type.
    pub kind: Namespaces,
    /// Open file descriptor for the namespace.
    pub fd: OwnedFd,
    /// Path from the spec, for error messages.
    pub path: PathBuf,
}

/// A container's validated namespace configuration.
#[derive(Debug, Default)]
pub struct NamespacePlan {
    /// Namespaces to create when cloning init.
    pub new: Namespaces,
    /// Whether to create a cgroup namespace. The namespace is created after the init process has joined its
    /// cgroups.
    pub new_cgroup: bool,
    /// Existing namespaces to join.
    pub join: Vec<JoinedNamespace>,
    /// Namespace types that the container does not share with the runtime.
    pub separate: Namespaces,
    /// ID mappings, if a user namespace is created.
    pub maps: Option<IdMaps>,
    /// The content of `timens_offsets` for a new time namespace.
    pub time_offsets: String,
    /// The PID namespace in which to nest the new one, if not the runtime's.
    pub outer_pid: Option<OwnedFd>,
}

impl NamespacePlan {
    /// Validates the namespace configuration and opens the namespaces to join.
    ///
    /// # Errors
    ///
    /// Fails if a type is listed twice, a path is not a namespace of its type, the ID mappings or time
    /// offsets are invalid, or a required namespace is missing.
    pub fn from_spec(spec: &Spec, linux: &Linux) -> Result<NamespacePlan> {
        let mut plan = NamespacePlan::default();
        let mut seen = Namespaces::EMPTY;
        for namespace in &linux.namespaces {
            let kind = flag_of(namespace.kind);
            if seen.contains(kind) {
                let problem = format!("{} is listed twice", name_of(namespace.kind));
                return Err(config("linux.namespaces", &problem));
            }
            seen |= kind;
            plan.add(namespace)?;
        }
        plan.new_cgroup = plan.new.contains(Namespaces::CGROUP);
        plan.new = plan.new.without(Namespaces::CGROUP);
        plan.take_id_maps(linux, seen)?;
        plan.take_time_offsets(linux, seen)?;
        plan.check(spec, linux)?;
        Ok(plan)
    }

    fn add(&mut self, namespace: &Namespace) -> Result<()> {
        let kind = flag_of(namespace.kind);
        if path_of(namespace).is_none() {
            self.new |= kind;
            self.separate |= kind;
        } else if let Some(joined) = joined(namespace)? {
            self.separate |= kind;
            self.join.push(joined);
        }
        Ok(())
    }

    fn take_id_maps(&mut self, linux: &Linux, listed: Namespaces) -> Result<()> {
        let given = !(linux.uid_mappings.is_empty() && linux.gid_mappings.is_empty());
        if self.new.contains(Namespaces::USER) {
            self.maps = Some(IdMaps::new("linux", &linux.uid_mappings, &linux.gid_mappings)?);
        } else if given && !listed.contains(Namespaces::USER) {
            return Err(config("linux.uidMappings", "ID mappings need a user namespace"));
        }
        Ok(())
    }

    fn take_time_offsets(&mut self, linux: &Linux, listed: Namespaces) -> Result<()> {
        for (clock, offset) in &linux.time_offsets {
            if !self.new.contains(Namespaces::TIME) {
                let problem = if listed.contains(Namespaces::TIME) {
                    "cannot set clock offsets for an existing time namespace"
                } else {
                    "clock offsets need a time namespace"
                };
                return Err(config("linux.timeOffsets", problem));
            }
            // time_namespaces(7) supports only these two clocks, and nanoseconds must be below one second.
            if !matches!(clock.as_str(), "monotonic" | "boottime") {
                return Err(config(
                    "linux.timeOffsets",
                    &format!("clock {clock:?} does not support offsets"),
                ));
            }
            if offset.nanosecs >= 1_000_000_000 {
                return Err(config(
                    "linux.timeOffsets",
                    &format!("nanosecs {} must be less than one second", offset.nanosecs),
                ));
            }
            self.time_offsets.push_str(&format!("{clock} {} {}\n", offset.secs, offset.nanosecs));
        }
        Ok(())
    }

    fn check(&self, spec: &Spec, linux: &Linux) -> Result<()> {
        let given = |text: &Option<String>| text.as_ref().is_some_and(|text| !text.is_empty());
        if !self.separate.contains(Namespaces::UTS) {
            let fields = [("hostname", given(&spec.hostname)), ("domainname", given(&spec.domainname))];
            if let Some((field, _)) = fields.iter().find(|(_, given)| *given) {
                return Err(config(field, "requires a private UTS namespace"));
            }
        }
        if !self.separate.contains(Namespaces::MOUNT) {
            let fields = [
                ("mounts", spec.mounts.is_empty()),
                ("linux.maskedPaths", linux.masked_paths.is_empty()),
                ("linux.readonlyPaths", linux.readonly_paths.is_empty()),
                ("root.readonly", !spec.root.as_ref().is_some_and(|root| root.readonly)),
            ];
            if let Some((field, _)) = fields.iter().find(|(_, empty)| !empty) {
                return Err(config(
                    field,
                    "cannot be applied without a mount namespace, because the setting would change the \
                     host's mounts",
                ));
            }
        }
        if !linux.net_devices.is_empty() && !self.separate.contains(Namespaces::NETWORK) {
            return Err(config("linux.netDevices", "network devices need a network namespace"));
        }
        if self.separate.contains(Namespaces::USER) || Privilege::current() != Privilege::User {
            return Ok(());
        }
        Err(config("linux.namespaces", "a rootless container needs a user namespace"))
    }

    /// Returns whether the container's user namespace differs from the runtime's.
    pub fn has_user(&self) -> bool {
        self.separate.contains(Namespaces::USER)
    }

    /// Returns the joined namespace of this type, if any.
    pub fn joined(&self, kind: Namespaces) -> Option<&JoinedNamespace> {
        self.join.iter().find(|joined| joined.kind == kind)
    }

    /// Returns whether init must be created by an intermediate process ([`crate::stage`]). That is the case
    /// when:
    ///
    /// - A joined namespace may be owned by a different user namespace than the new ones.
    /// - The runtime lacks the privileges to return from a joined PID namespace.
    /// - Time offsets must be written before any process enters the namespace (time_namespaces(7)).
    /// - The new PID namespace is nested in another one than the runtime's.
    pub fn needs_stage(&self) -> bool {
        let cannot_return =
            || self.joined(Namespaces::PID).is_some() && Privilege::current() != Privilege::Root;
        self.outer_pid.is_some()
            || !self.time_offsets.is_empty()
            || self.has_user() && !self.join.is_empty()
            || cannot_return()
    }
}

/// Returns the path of the namespace to join, or `None` if a new one is requested.
pub fn path_of(namespace: &Namespace) -> Option<&Path> {
    namespace.path.as_deref().filter(|path| !path.as_os_str().is_empty())
}

/// Opens the namespace to join. Returns `None` if the spec requests a new namespace. Also returns `None` if
/// the runtime is already in the requested namespace, because the kernel does not let a process rejoin its
/// current user namespace.
///
/// # Errors
///
/// Fails if the path cannot be opened or is not a namespace of the expected type.
pub fn joined(namespace: &Namespace) -> Result<Option<JoinedNamespace>> {
    let Some(path) = path_of(namespace) else { return Ok(None) };
    let (kind, fd) = (flag_of(namespace.kind), open(namespace.kind, path)?);
    let own = is_own(kind, &fd).context(|| format!("stat namespace {}", path.display()))?;
    Ok((!own).then(|| JoinedNamespace { kind, fd, path: path.to_owned() }))
}

/// Opens a namespace and verifies its type.
fn open(kind: NamespaceKind, path: &Path) -> Result<OwnedFd> {
    let name = name_of(kind);
    let fd = namespace::open(path).context(|| format!("open {name} namespace {}", path.display()))?;
    let found = namespace::kind_of(&fd);
    if found.as_ref().is_ok_and(|found| *found == flag_of(kind)) {
        return Ok(fd);
    }
    let what = match found.ok().and_then(Namespaces::file_name) {
        Some(other) => format!("has namespace type {other}"),
        None => "is not a namespace".to_owned(),
    };
    Err(config("linux.namespaces", &format!("path {} for the {name} namespace {what}", path.display())))
}

fn is_own(kind: Namespaces, fd: &OwnedFd) -> std::io::Result<bool> {
    let own = namespace::of_process(std::process::id().cast_signed(), kind)?;
    namespace::are_same(fd, &own)
}

/// Returns the `CLONE_NEW*` flag for a namespace type.
pub fn flag_of(kind: NamespaceKind) -> Namespaces {
    match kind {
        NamespaceKind::Pid => Namespaces::PID,
        NamespaceKind::Network => Namespaces::NETWORK,
        NamespaceKind::Mount => Namespaces::MOUNT,
        NamespaceKind::Ipc => Namespaces::IPC,
        NamespaceKind::Uts => Namespaces::UTS,
        NamespaceKind::User => Namespaces::USER,
        NamespaceKind::Cgroup => Namespaces::CGROUP,
        NamespaceKind::Time => Namespaces::TIME,
    }
}

fn name_of(kind: NamespaceKind) -> String {
    format!("{kind:?}").to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decided(namespaces: &str) -> Result<NamespacePlan> {
        let text = format!(r#"{{"hostname":"h","linux":{namespaces}}}"#);
        let spec: Spec = serde_json::from_str(&text).unwrap();
        NamespacePlan::from_spec(&spec, spec.linux.as_ref().unwrap())
    }

    fn refusal(namespaces: &str) -> String {
        gantry_model::error::chain(&decided(namespaces).unwrap_err())
    }

    #[test]
    fn what_needs_a_namespace_is_refused_without() {
        assert!(refusal(r#"{"namespaces":[{"type":"mount"}]}"#).contains("hostname: requires a private UTS"));
        let own = r#"{"namespaces":[{"type":"mount"},{"type":"uts","path":"/proc/self/ns/uts"}]}"#;
        assert!(refusal(own).contains("private UTS namespace"));
        let twice = r#"{"namespaces":[{"type":"uts"},{"type":"uts"}]}"#;
        assert!(refusal(twice).contains("uts is listed twice"));
        let masked = r#"{"namespaces":[{"type":"uts"}],"maskedPaths":["/x"]}"#;
        assert!(refusal(masked).contains("change the host's mounts"));
        let maps = r#"{"namespaces":[{"type":"uts"},{"type":"user"}],"uidMappings":[{"size":1}]}"#;
        assert!(refusal(maps).contains("linux.gidMappings: is missing"));
        let maps = r#"{"namespaces":[{"type":"uts"}],"uidMappings":[{"size":1}]}"#;
        assert!(refusal(maps).contains("need a user namespace"));
        let empty = r#"{"namespaces":[{"type":"uts"},{"type":"user"}],"uidMappings":[{"size":0}],"gidMappings":[{"size":1}]}"#;
        assert!(refusal(empty).contains("range of size 0"));
        let device = r#"{"namespaces":[{"type":"uts"}],"netDevices":{"eth0":{}}}"#;
        assert!(refusal(device).contains("need a network namespace"));
    }

    #[test]
    fn a_path_must_be_a_namespace_of_its_kind() {
        let with = |path: &str| format!(r#"{{"namespaces":[{{"type":"ipc","path":{path:?}}}]}}"#);
        assert!(refusal(&with("/proc/self/ns/net")).contains("has namespace type net"));
        assert!(
            refusal(&with("/etc/passwd")).contains("/etc/passwd for the ipc namespace is not a namespace")
        );
        assert!(refusal(&with("/nope")).contains("open ipc namespace /nope: No such file"));
    }

    #[test]
    fn offsets_need_a_new_time_namespace_and_known_clocks() {
        let with = |namespaces: &str, offsets: &str| {
            format!(r#"{{"namespaces":[{{"type":"uts"}}{namespaces}],"timeOffsets":{offsets}}}"#)
        };
        let new = r#",{"type":"time"}"#;
        let plan =
            decided(&with(new, r#"{"monotonic":{"secs":-5,"nanosecs":7},"boottime":{"secs":9}}"#)).unwrap();
        assert_eq!(plan.time_offsets, "boottime 9 0\nmonotonic -5 7\n");
        assert!(plan.needs_stage());
        assert!(refusal(&with("", r#"{"monotonic":{"secs":1}}"#)).contains("need a time namespace"));
        assert!(refusal(&with(new, r#"{"realtime":{"secs":1}}"#)).contains("does not support offsets"));
        let own = r#",{"type":"time","path":"/proc/self/ns/time"}"#;
        assert!(refusal(&with(own, r#"{"monotonic":{"secs":1}}"#)).contains("existing time namespace"));
    }
}
