//! The tools that the checks and tests use. A missing one is installed into `target/tools`.

use crate::{build, cargo, printed, run, without_package_variables};
use std::path::PathBuf;
use std::process::Command;

/// A tool that is published under the same name on crates.io and conda-forge.
pub struct Tool {
    /// The name of the package and of its executable.
    name: &'static str,
    /// The version to install, and the oldest one to accept from `PATH`.
    version: &'static str,
    /// Flags for `cargo install`.
    flags: &'static [&'static str],
}

/// The test runner.
pub const NEXTEST: Tool = Tool {
    name: "cargo-nextest",
    version: "0.9.132",
    flags: &["--no-default-features", "--features", "default-no-update"],
};

/// The checker of licenses and sources.
pub const DENY: Tool = Tool { name: "cargo-deny", version: "0.19.0", flags: &[] };

/// The generator of the manual.
pub const MDBOOK: Tool =
    Tool { name: "mdbook", version: "0.5.2", flags: &["--no-default-features", "--features", "search"] };

impl Tool {
    /// Returns a command that runs the tool in the workspace root, installing it first if necessary.
    pub fn command(&self) -> Result<Command, String> {
        let mut command = Command::new(self.executable()?);
        // A cargo plugin expects its subcommand as the first argument.
        command.args(self.name.strip_prefix("cargo-"));
        without_package_variables(command.current_dir(crate::root()));
        Ok(command)
    }

    fn executable(&self) -> Result<PathBuf, String> {
        let (package, version) = (self.name, self.version);
        let on_path = printed(Command::new(package).arg("--version"));
        if on_path.is_ok_and(|text| is_at_least(&text, version)) {
            return Ok(package.into());
        }
        let prefix = build::target().join("tools").join(format!("{package}-{version}"));
        let executable = prefix.join("bin").join(package);
        if executable.exists() {
            return Ok(executable);
        }
        eprintln!("xtask: installing {package} {version} into {}", prefix.display());
        if printed(Command::new("micromamba").arg("--version")).is_ok() {
            let mut command = Command::new("micromamba");
            command.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
            run(command.arg(&prefix).arg(format!("{package}={version}")))?;
        } else {
            // An optimized build would take three times as long, and these tools mostly wait for other
            // processes.
            let mut command = cargo();
            command.env("CARGO_PROFILE_DEV_DEBUG", "false").env_remove("CARGO_TARGET_DIR");
            command.args(["install", "--debug", "--locked", package, "--version", version]).args(self.flags);
            run(command.arg("--root").arg(&prefix))?;
        }
        Ok(executable)
    }
}

/// Returns whether `--version` output (`NAME 1.2.3 …`) reports `version` or newer.
fn is_at_least(output: &str, version: &str) -> bool {
    let numbers = |text: &str| text.split('.').map_while(|part| part.parse().ok()).collect::<Vec<u32>>();
    output
        .split_whitespace()
        .nth(1)
        .is_some_and(|found| numbers(found.trim_start_matches('v')) >= numbers(version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        assert!(is_at_least("cargo-nextest 0.9.143 (60fa45f63 2026-08-04)", "0.9.132"));
        assert!(is_at_least("cargo-deny 0.19.0", "0.19.0"));
        assert!(!is_at_least("cargo-nextest 0.9.99", "0.9.132"));
        assert!(is_at_least("mdbook v0.5.2", "0.5.2"));
        assert!(!is_at_least("", "0.9.132"));
    }
}
