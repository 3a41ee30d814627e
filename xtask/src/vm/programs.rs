//! The programs that run in the guests: the static runtime, the tests of its crate, the conformance suite,
//! and `vm-guest`.

use super::guests::Guest;
use crate::{Outcome, build, cargo, printed, run};
use std::path::{Path, PathBuf};
use std::process::Command;

/// A static executable, and its path in the guest.
pub struct Program {
    /// Path on the host. Symbols are stripped.
    pub file: PathBuf,
    /// Path in the guest.
    pub inside: String,
}

impl Program {
    /// Returns whether `guest` needs this executable. Test executables are opt-in; all others are always
    /// included.
    pub fn is_for(&self, guest: &Guest) -> bool {
        self.inside.strip_prefix(TESTS).is_none_or(|name| guest.programs.contains(&name))
    }
}

/// The directory of the test programs in a guest.
const TESTS: &str = "/tests/";

/// Guest path of the system test executable. Only its `oci` area is run.
pub const OCI: &str = "/tests/oci";

/// Names under which `vm-guest` is installed. Each selects a different test list.
const LISTS: [&str; 4] = ["guest", "selinux", "checkpoint", "systemd"];

/// Runtime test modules that need host tools and cannot run in a guest.
pub const HOST_ONLY: &[&str] = &[
    "attacks::",
    "checkpoint::",
    "interrupted::",
    "mutations::",
    "network_devices::",
    "process::",
    "rootless::",
    "seccomp_agent::",
    "seccomp_differential::",
    "security::",
    "systemd::",
];

/// Tests of the runtime's crate that cannot run in a guest, each with the reason.
pub const SKIPPED: [(&str, &str); 8] = [
    (crate::test::host::CGROUP_V1, "the guest has only cgroup v2"),
    ("runc_", "the guest has no runc"),
    ("the_reaper_passes_codes_and_signals_on", "needs bash"),
    ("every_kind_is_joined_by_its_path", UNSHARE),
    ("a_new_user_namespace_goes_with_joined_ones_of_the_host", UNSHARE),
    ("ids_of_a_bind_mount_are_mapped", TMPFS),
    ("idmap_", TMPFS),
    ("an_id_mapped_overlay_root", TMPFS),
];

const UNSHARE: &str = "needs util-linux unshare options that BusyBox lacks";
const TMPFS: &str = "ID-mapped tmpfs mounts need Linux 6.3; vm-guest tests them on ext4";

/// Builds the programs for the guests and strips copies of them, because a guest keeps all of them in memory.
pub fn build(directory: &Path, guests: &[&Guest]) -> Result<Vec<Program>, String> {
    let stripped = directory.join("programs");
    crate::create_directory(&stripped)?;
    let target = build::static_directory();
    let mut command = cargo();
    command.args([
        "build",
        "--package",
        "gantry-runtime",
        "--package",
        "vm-guest",
        "--package",
        "probe",
        "--bins",
    ]);
    build::make_static(&mut command);
    run(&mut command)?;
    let runtime = target.join("gantry-runtime");
    // The tests expect the runtime at the path that `cargo test` compiled into them.
    let mut programs = vec![
        strip(&runtime, &stripped, &runtime.display().to_string())?,
        strip(&target.join("oci-probe"), &stripped, "/bin/oci-probe")?,
    ];
    programs.push(Program { file: programs[0].file.clone(), inside: "/bin/gantry-runtime".to_owned() });
    for list in LISTS {
        programs.push(strip(&target.join("vm-guest"), &stripped, &format!("{TESTS}{list}"))?);
    }
    let is_wanted = |name| guests.iter().any(|guest| guest.programs.contains(&name));
    if is_wanted("runtime") {
        let mut command = cargo();
        command.args(["test", "--package", "gantry-runtime", "--test", "integration"]);
        build::make_static(&mut command);
        programs.push(strip(&test_executable(command)?, &stripped, &format!("{TESTS}runtime"))?);
    }
    if is_wanted("oci") {
        // Reuse the dynamically linked host build, because a static one would recompile the entire CLI.
        let mut command = cargo();
        command.args(["test", "--workspace", "--test", "system"]);
        programs.push(strip(&test_executable(command)?, &stripped, OCI)?);
    }
    Ok(programs)
}

/// Builds the one test that a `cargo test` command selects, and returns its path.
fn test_executable(mut command: Command) -> Result<PathBuf, String> {
    command.args(["--no-run", "--message-format", "json-render-diagnostics"]);
    let output = printed(command.stderr(std::process::Stdio::inherit()))?;
    let messages = output.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let mut tests = messages.filter(|message| message["target"]["kind"][0] == "test");
    let path = tests.find_map(|message| message["executable"].as_str().map(PathBuf::from));
    path.ok_or(format!("{command:?} did not produce a test executable"))
}

fn strip(file: &Path, into: &Path, inside: &str) -> Result<Program, String> {
    let copy = into.join(inside.rsplit('/').next().unwrap_or(inside));
    let outcome: Outcome = run(Command::new("strip").arg("-o").arg(&copy).arg(file));
    outcome.map(|()| Program { file: copy, inside: inside.to_owned() })
}
