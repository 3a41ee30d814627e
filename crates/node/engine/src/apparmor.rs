//! AppArmor support: the default profile and per-container profile selection (see apparmor.d(5)).

use crate::error::{Result, io, parameter};
use gantry_model::container::Security;
use parking_lot::Mutex;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

const DEFAULT_PROFILE: &str = "gantry-default";
const UNCONFINED: &str = "unconfined";
const PARSERS: [&str; 3] = ["/usr/sbin/apparmor_parser", "/sbin/apparmor_parser", "/usr/bin/apparmor_parser"];
const LOADED_PROFILES_PATH: &str = "/sys/kernel/security/apparmor/profiles";

/// Rules of the default AppArmor profile. The rules allow file access and network access. Whatever
/// capabilities the container has, the rules deny:
///
/// - Mounting file systems.
/// - Accessing processes that run under other profiles.
/// - Changing kernel settings through /proc and /sys, except for the settings of the container's own
///   namespaces and cgroup.
const RULES: &str = "
  file,
  capability,
  network,
  unix,
  umount,
  deny mount,

  signal (receive) peer=unconfined,
  signal (receive) peer={runc,crun},
  signal peer=gantry-default,
  ptrace peer=gantry-default,

  deny /proc/* w,
  deny /proc/{acpi,asound,bus,driver,fs,irq,scsi}/** w,
  deny /proc/{kcore,sysrq-trigger} rwlk,
  deny /proc/sys/{abi,debug,dev,fs,user,vm}/** w,
  deny /proc/sys/kernel/{[^s],s[^h],sh[^m]}** w,

  deny /sys/[^f]** wlk,
  deny /sys/fs/{[^c],c[^g]}** wlk,
  deny /sys/{firmware,kernel/security,devices/virtual/powercap}/** rwlk,
";

/// Returns the path of `apparmor_parser`, or `None` if the engine cannot use AppArmor.
fn parser() -> Option<&'static str> {
    static PARSER: OnceLock<Option<&str>> = OnceLock::new();
    *PARSER.get_or_init(|| {
        let can_load = gantry_linux::userns::is_initial() && Path::new(LOADED_PROFILES_PATH).exists();
        PARSERS.into_iter().find(|path| can_load && Path::new(path).exists())
    })
}

/// Returns whether the engine confines containers with AppArmor.
pub fn is_enabled() -> bool {
    parser().is_some()
}

/// Returns the name of a container's AppArmor profile, or an empty string if AppArmor is disabled.
///
/// # Errors
///
/// Returns an error if a custom profile is requested but AppArmor is disabled.
pub fn profile(security: &Security) -> Result<String> {
    let name = match security.options.apparmor.as_deref() {
        None if security.privileged => UNCONFINED,
        None | Some("docker-default") => DEFAULT_PROFILE,
        Some(name) => name,
    };
    match name {
        _ if is_enabled() => Ok(name.to_owned()),
        DEFAULT_PROFILE | UNCONFINED => Ok(String::new()),
        _ => Err(parameter(format!(
            "cannot apply apparmor={name} because AppArmor is not enabled on this host"
        ))),
    }
}

/// Returns the profile name to pass to the OCI runtime, or `None` if the container is unconfined.
pub(crate) fn for_runtime(profile: &str) -> Option<String> {
    (!matches!(profile, "" | UNCONFINED)).then(|| profile.to_owned())
}

/// Ensures that `profile` is loaded in the kernel. Performs blocking I/O.
///
/// The default profile is always loaded on first use, because the kernel may hold an older version. If a tool
/// on the host later unloads the default profile, this function loads the profile again.
pub(crate) fn ensure(profile: &str) -> Result<()> {
    static IS_CURRENT: Mutex<bool> = Mutex::new(false);
    let Some(parser) = parser().filter(|_| profile != UNCONFINED) else { return Ok(()) };
    let mut is_current = IS_CURRENT.lock();
    let loaded = std::fs::read_to_string(LOADED_PROFILES_PATH).map_err(io("read", LOADED_PROFILES_PATH))?;
    let is_loaded =
        loaded.lines().any(|line| line.rsplit_once(" (").is_some_and(|(name, _)| name == profile));
    if profile != DEFAULT_PROFILE && !is_loaded {
        return Err(parameter(format!(
            "cannot apply apparmor={profile}: no such profile is loaded. Load the profile with \
             apparmor_parser first"
        )));
    }
    if profile == DEFAULT_PROFILE && !(is_loaded && *is_current) {
        load(parser).map_err(io("load the profile gantry-default with", parser))?;
        *is_current = true;
    }
    Ok(())
}

fn load(parser: &str) -> std::io::Result<()> {
    // An engine that is itself confined must still be able to signal containers.
    let own = std::fs::read_to_string("/proc/self/attr/apparmor/current").unwrap_or_default();
    let own = own.rsplit_once(" (").map_or(UNCONFINED, |(name, _)| name);
    let text = format!(
        "profile {DEFAULT_PROFILE} flags=(attach_disconnected,mediate_deleted) {{{RULES}  signal (receive) peer={own:?},\n}}\n"
    );
    let mut command = Command::new(parser);
    command
        .args(["--replace", "--skip-cache"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let written = child.stdin.take().map_or(Ok(()), |mut input| input.write_all(text.as_bytes()));
    let output = child.wait_with_output()?;
    match output.status.success() {
        true => written,
        false => Err(std::io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
    }
}
