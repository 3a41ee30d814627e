//! Checks the prerequisites of rootless mode: subordinate IDs, user namespaces and helper executables.

use super::Finding;
use gantry_linux::userns::subordinate;
use std::path::PathBuf;

const IMPACT: &str = "a rootless daemon cannot start";

/// Returns the default data root of a rootless daemon.
pub fn data_root() -> PathBuf {
    let given = std::env::var_os("XDG_DATA_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    given.unwrap_or_else(|| std::env::home_dir().unwrap_or_default().join(".local/share")).join("gantry")
}

/// Runs the rootless mode checks.
pub fn findings() -> Vec<Finding> {
    let programs = [("newuidmap", "uidmap"), ("newgidmap", "uidmap"), ("pasta", "passt")];
    let ids = ["/etc/subuid", "/etc/subgid"].map(ids);
    ids.into_iter()
        .chain([namespaces()])
        .chain(programs.map(|(name, package)| program(name, package)))
        .collect()
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn ids(path: &str) -> Finding {
    let (number, accounts) = (rustix::process::geteuid().as_raw(), read("/etc/passwd"));
    let uid = number.to_string();
    let name = gantry_linux::user::name_in(&accounts, number).unwrap_or(&uid);
    let ranges = subordinate(&read(path), |owner| owner == name || owner == uid);
    match ranges.iter().map(|(_, count)| u64::from(*count)).sum::<u64>() {
        0 => {
            let remedy = format!("as root, add a line such as {name}:100000:65536");
            Finding::fail("rootless IDs", format!("{path} has no entry for {name}"), IMPACT, &remedy)
        }
        count => Finding::ok("rootless IDs", format!("{count} in {path}")),
    }
}

fn namespaces() -> Finding {
    // The second setting exists only on Debian and its derivatives.
    let settings = ["user.max_user_namespaces", "kernel.unprivileged_userns_clone"];
    match settings.iter().find(|name| read(&format!("/proc/sys/{}", name.replace('.', "/"))).trim() == "0") {
        Some(name) => Finding::fail(
            "rootless namespaces",
            format!("{name} is 0"),
            IMPACT,
            "as root, increase the value with sysctl",
        ),
        None => Finding::ok("rootless namespaces", "unprivileged user namespaces are enabled"),
    }
}

fn program(name: &str, package: &str) -> Finding {
    let (title, dirs) = (format!("rootless {name}"), std::env::var_os("PATH").unwrap_or_default());
    match std::env::split_paths(&dirs).map(|dir| dir.join(name)).find(|path| path.is_file()) {
        Some(path) => Finding::ok(&title, path.display().to_string()),
        None => Finding::fail(
            &title,
            "not found in PATH",
            IMPACT,
            &format!("install the Debian package {package}"),
        ),
    }
}
