//! The systemd cgroup driver, which runs each container in a delegated transient scope created over D-Bus.
//!
//! systemd owns the cgroup tree and may move or remove cgroups that it does not know about. With
//! `--systemd-cgroup`, systemd creates the scope and slice and sets their properties, and the runtime writes
//! the remaining limits to the delegated cgroup.

mod properties;

use std::path::PathBuf;

use gantry_linux::dbus::{Connection, DbusError, Message, Value};
use serde::{Deserialize, Serialize};

use crate::{
    error::{Error, Result},
    oci::{Resources, Spec},
};

const NAME: &str = "org.freedesktop.systemd1";
const PATH: &str = "/org/freedesktop/systemd1";
const MANAGER: &str = "org.freedesktop.systemd1.Manager";

/// systemd's private socket, which root can use without a bus daemon.
const PRIVATE_SOCKET: &str = "unix:path=/run/systemd/private";
const SYSTEM_BUS: &str = "unix:path=/run/dbus/system_bus_socket";

/// A container's systemd scope unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// Name of the unit.
    pub unit: String,
    /// Name of the parent slice.
    pub slice: String,
}

impl Scope {
    /// Parses `linux.cgroupsPath` as `slice:prefix:name`. An empty path defaults to `system.slice:gantry:ID`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Config`] if the path has a different form or the unit or slice name is invalid.
    pub fn from_spec(id: &str, spec: &Spec) -> Result<Scope> {
        let path = spec.linux.as_ref().and_then(|linux| linux.cgroups_path.clone()).unwrap_or_default();
        let own = format!(":gantry:{id}");
        let path = if path.is_empty() { own.as_str() } else { path.as_str() };
        let [slice, prefix, name] = path.split(':').collect::<Vec<_>>()[..] else {
            return Err(refuse(format!(
                "expected cgroupsPath to be of format \"slice:prefix:name\" for systemd cgroups, got \
                 {path:?} instead"
            )));
        };
        let slice = if slice.is_empty() { "system.slice" } else { slice };
        let plain = |text: &str| !text.is_empty() && !text.contains(['/', '\0']) && text.len() <= 200;
        if !plain(name) || prefix.contains('/') || !plain(slice) || !slice.ends_with(".slice") {
            return Err(refuse(format!("{path:?} does not name a valid systemd slice and unit")));
        }
        let unit = if prefix.is_empty() { format!("{name}.scope") } else { format!("{prefix}-{name}.scope") };
        Ok(Scope { unit, slice: slice.to_owned() })
    }

    /// Returns the `linux.cgroupsPath` that names this scope.
    pub fn cgroups_path(&self) -> String {
        let stem = self.unit.trim_end_matches(".scope");
        let (prefix, name) = stem.split_once('-').unwrap_or(("", stem));
        format!("{}:{prefix}:{name}", self.slice)
    }

    /// Creates the scope containing process `pid` and waits for the job to finish.
    ///
    /// # Errors
    ///
    /// Fails if systemd is unreachable, rejects the unit or reports that the job failed.
    pub fn start(&self, id: &str, pid: i32, resources: Option<&Resources>) -> Result<()> {
        let mut systemd = Systemd::connect()?;
        let mut list = properties::of_new(id, &self.slice, pid);
        list.extend(properties::of_resources(resources));
        if let Some(policy) = properties::oom_policy(resources) {
            match self.start_with(&mut systemd, list.iter().cloned().chain([policy]).collect()) {
                // Scopes have this property since systemd 253, and in some stable releases before it.
                Err(Error::Systemd { source: DbusError::Remote { name, .. }, .. })
                    if name == "org.freedesktop.DBus.Error.PropertyReadOnly" => {}
                other => return other,
            }
        }
        self.start_with(&mut systemd, list)
    }

    fn start_with(&self, systemd: &mut Systemd, list: Vec<properties::Property>) -> Result<()> {
        let start = manager("StartTransientUnit").with(vec![
            Value::str(&self.unit),
            Value::str("replace"),
            properties::array(list),
            Value::Array("(sa(sv))".into(), Vec::new()),
        ]);
        match systemd.job(&start) {
            // A failed unit with the same name is still loaded. Reset it and retry.
            Err(Error::Systemd { source: DbusError::Remote { name, .. }, .. })
                if name == "org.freedesktop.systemd1.UnitExists" =>
            {
                systemd.reset(&self.unit);
                systemd.job(&start)
            }
            other => other,
        }
    }

    /// Asks systemd to move process `pid` into the scope. Used by callers that lack permission to move the
    /// process themselves.
    ///
    /// # Errors
    ///
    /// Fails if systemd is unreachable or rejects the request.
    pub fn attach(&self, pid: i32) -> Result<()> {
        let pids = Value::Array("u".into(), vec![Value::U32(pid.cast_unsigned())]);
        let attach =
            manager("AttachProcessesToUnit").with(vec![Value::str(&self.unit), Value::str(""), pids]);
        Systemd::connect()?.call(&attach).map(drop)
    }

    /// Updates the scope's resource properties.
    ///
    /// # Errors
    ///
    /// Fails if systemd is unreachable or rejects a property.
    pub fn update(&self, resources: &Resources) -> Result<()> {
        let list = properties::of_resources(Some(resources));
        if list.is_empty() {
            return Ok(());
        }
        let set = manager("SetUnitProperties").with(vec![
            Value::str(&self.unit),
            Value::Bool(true),
            properties::array(list),
        ]);
        Systemd::connect()?.call(&set).map(drop)
    }

    /// Stops the scope if it still exists.
    ///
    /// # Errors
    ///
    /// Fails if systemd is unreachable, rejects the request or reports that the job failed.
    pub fn stop(&self) -> Result<()> {
        let mut systemd = Systemd::connect()?;
        let stop = manager("StopUnit").with(vec![Value::str(&self.unit), Value::str("replace")]);
        let stopped = match systemd.job(&stop) {
            Err(Error::Systemd { source: DbusError::Remote { name, .. }, .. })
                if name == "org.freedesktop.systemd1.NoSuchUnit" =>
            {
                Ok(())
            }
            other => other,
        };
        systemd.reset(&self.unit);
        stopped
    }
}

/// Returns the cgroup under which the systemd manager creates its slices. This is empty for the system
/// manager.
///
/// # Errors
///
/// Fails if the user's systemd instance cannot be queried.
pub fn base() -> Result<String> {
    if rustix::process::geteuid().is_root() {
        return Ok(String::new());
    }
    let get = Message::call(NAME, PATH, "org.freedesktop.DBus.Properties", "Get")
        .with(vec![Value::str(MANAGER), Value::str("ControlGroup")]);
    let answer = Systemd::connect()?.call(&get)?;
    let group = match answer.into_iter().next() {
        Some(Value::Variant(value)) => value.as_str().map(str::to_owned),
        _ => None,
    };
    Ok(group.unwrap_or_default().trim_end_matches('/').to_owned())
}

fn refuse(problem: String) -> Error {
    Error::Config { field: "linux.cgroupsPath".into(), problem }
}

fn manager(member: &str) -> Message {
    Message::call(NAME, PATH, MANAGER, member)
}

/// A D-Bus connection to the systemd manager.
struct Systemd {
    connection: Connection,
}

impl Systemd {
    fn connect() -> Result<Systemd> {
        let fail =
            |source| Error::Systemd { operation: "connect to systemd (--systemd-cgroup)".into(), source };
        let root = rustix::process::geteuid().is_root();
        let bus = Connection::open(&bus_address(root)).and_then(|mut connection| {
            connection.hello()?;
            Ok(connection)
        });
        let mut connection = match bus {
            Err(error) if root => Connection::open(PRIVATE_SOCKET).map_err(|_| fail(error))?,
            other => other.map_err(fail)?,
        };
        let rule = format!("type='signal',interface='{MANAGER}',member='JobRemoved'");
        // AddMatch fails on the private socket, which has no bus daemon and delivers all signals anyway.
        let _ = connection.call(&Message::bus_call("AddMatch").with(vec![Value::str(rule)]));
        connection.call(&manager("Subscribe")).map_err(fail)?;
        Ok(Systemd { connection })
    }

    fn call(&mut self, call: &Message) -> Result<Vec<Value>> {
        let unit = call.body.first().and_then(Value::as_str).unwrap_or_default();
        let operation = format!("call systemd method {} for {unit}", call.member);
        self.connection.call(call).map_err(|source| Error::Systemd { operation, source })
    }

    /// Calls a method that queues a job, and waits for the job to finish.
    fn job(&mut self, call: &Message) -> Result<()> {
        let answer = self.call(call)?;
        let job = answer.first().and_then(Value::as_str).unwrap_or_default().to_owned();
        let unit = call.body.first().and_then(Value::as_str).unwrap_or_default();
        let operation = || format!("wait for the systemd {} job for {unit}", call.member);
        loop {
            let signal = self
                .connection
                .next_message()
                .map_err(|source| Error::Systemd { operation: operation(), source })?;
            if signal.member != "JobRemoved" || signal.body.get(1).and_then(Value::as_str) != Some(&job) {
                continue;
            }
            return match signal.body.get(3).and_then(Value::as_str) {
                Some("done" | "skipped") => Ok(()),
                result => Err(Error::SystemdJob {
                    operation: operation(),
                    result: result.unwrap_or("unknown").to_owned(),
                }),
            };
        }
    }

    /// Clears the unit's failed state, ignoring errors.
    fn reset(&mut self, unit: &str) {
        let _ = self.connection.call(&manager("ResetFailedUnit").with(vec![Value::str(unit)]));
    }
}

/// Returns the system bus address for root and the session bus address for other users.
fn bus_address(root: bool) -> String {
    let variable = if root { "DBUS_SYSTEM_BUS_ADDRESS" } else { "DBUS_SESSION_BUS_ADDRESS" };
    if let Ok(address) = std::env::var(variable)
        && !address.is_empty()
    {
        return address;
    }
    match std::env::var_os("XDG_RUNTIME_DIR").filter(|_| !root) {
        Some(dir) => format!("unix:path={}", PathBuf::from(dir).join("bus").display()),
        None => SYSTEM_BUS.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oci::Linux;

    fn scope(path: &str) -> Result<Scope> {
        let linux = Linux { cgroups_path: Some(path.to_owned()), ..Linux::default() };
        Scope::from_spec("c1", &Spec { linux: Some(linux), ..Spec::default() })
    }

    #[test]
    fn a_path_names_slice_and_scope_as_with_runc() {
        let named = |path: &str| scope(path).map(|scope| (scope.slice, scope.unit)).unwrap();
        assert_eq!(named("kube.slice:cri:c1"), ("kube.slice".into(), "cri-c1.scope".into()));
        assert_eq!(named(":docker:c1"), ("system.slice".into(), "docker-c1.scope".into()));
        assert_eq!(named(""), ("system.slice".into(), "gantry-c1.scope".into()));
        for bad in ["/docker/c1", "a:b", "x.slice::", "x:y:z", "x.slice:../a:b", "x.slice:a:b/c"] {
            assert!(scope(bad).is_err(), "{bad}");
        }
    }
}
