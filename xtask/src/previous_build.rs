//! Builds the older commit that upgrade tests start from, and caches it in the target directory.

use crate::{Outcome, build, cargo, create_directory, root, run};
use std::path::PathBuf;
use std::process::Command;

/// The oldest commit from which a running cluster must be able to upgrade.
const COMMIT: &str = "1108bca9";

/// Disables incremental compilation and debug info, which a one-time build does not need.
const FAST_BUILD_ENV: [(&str, &str); 2] = [("CARGO_INCREMENTAL", "0"), ("CARGO_PROFILE_DEV_DEBUG", "false")];

/// Returns the older `gantry` from `GANTRY_BEFORE`, or builds it. `gantry-runtime` is in the same directory.
pub fn gantry() -> Result<PathBuf, String> {
    if let Some(given) = std::env::var_os("GANTRY_BEFORE") {
        return Ok(given.into());
    }
    let directory = build::target().join("before").join(COMMIT);
    let gantry = directory.join("gantry");
    if !gantry.exists() {
        eprintln!("building commit {COMMIT} for the upgrade tests (cached in {})", directory.display());
        make(&directory)?;
    }
    Ok(gantry)
}

fn make(directory: &std::path::Path) -> Outcome {
    let (source, target) = (directory.join("source"), directory.join("target"));
    create_directory(&source)?;
    let archive = directory.join("source.tar");
    // This fails in a shallow clone, which lacks the commit.
    run(Command::new("git").args(["archive", COMMIT, "--output"]).arg(&archive).current_dir(root()))?;
    run(Command::new("tar").arg("-x").arg("-f").arg(&archive).arg("-C").arg(&source))?;
    run(cargo()
        .args(["xtask", "build"])
        .current_dir(&source)
        .env("CARGO_TARGET_DIR", &target)
        .envs(FAST_BUILD_ENV))?;
    // `gantry` is copied last, because its presence means that the build is complete.
    for name in ["gantry-runtime", "gantry"] {
        build::place(&target.join("dist/debug").join(name), &directory.join(name))?;
    }
    for done in [&source, &target] {
        std::fs::remove_dir_all(done).map_err(|e| format!("failed to remove {}: {e}", done.display()))?;
    }
    std::fs::remove_file(&archive).map_err(|e| format!("failed to remove {}: {e}", archive.display()))
}
