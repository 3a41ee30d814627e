//! `cargo xtask client`: builds the executable that has only the client.

use crate::arch::{Arch, HOST, add_rust_target};
use crate::build::{self, Profile};
use crate::{Outcome, cargo, create_directory, packages, run};
use std::path::PathBuf;
use std::process::Command;

const MACOS: &str = "aarch64-apple-darwin";
/// Zig links for macOS without Apple's SDK.
const ZIG_PACKAGES: [&str; 2] = ["cargo-zigbuild==0.24.1", "ziglang==0.17.1"];

/// Builds the client that the arguments ask for, and prints its path.
pub fn run_all(args: &[String]) -> Outcome {
    if let Some(unknown) = args.iter().find(|it| !["--macos", "--release"].contains(&it.as_str())) {
        return Err(format!("unknown argument {unknown:?}: expected --macos or --release"));
    }
    let (profile, is_macos) = (Profile::from_args(args), args.iter().any(|it| it == "--macos"));
    println!("{}", if is_macos { for_macos(profile) } else { for_linux(profile, HOST) }?.display());
    Ok(())
}

/// Builds the client for Linux.
pub fn for_linux(profile: Profile, arch: Arch) -> Result<PathBuf, String> {
    let mut command = cargo();
    profile.set_flags(command.arg("build"), arch, &[]);
    if arch == HOST {
        return finish(command, profile, "", "linux");
    }
    arch.use_cross_tools(command.args(["--target", &arch.triple()]))?;
    finish(command, profile, &arch.triple(), &format!("linux-{}", arch.name))
}

/// Builds the client for Macs with Apple silicon.
pub fn for_macos(profile: Profile) -> Result<PathBuf, String> {
    add_rust_target(MACOS)?;
    let tools = build::target().join("tools").join(ZIG_PACKAGES.join("-").replace("==", "-"));
    if !tools.join("bin/cargo-zigbuild").exists() {
        packages::install(&[packages::PIP])?;
        run(Command::new("pip3")
            .args(["install", "--quiet", "--upgrade", "--target"])
            .arg(&tools)
            .args(ZIG_PACKAGES))?;
    }
    let mut command = Command::new(tools.join("bin/cargo-zigbuild"));
    crate::without_package_variables(command.current_dir(crate::root()));
    // Without a deployment target, the executable would demand the newest macOS that Zig knows.
    command.args(["zigbuild", "--target", MACOS]).env("MACOSX_DEPLOYMENT_TARGET", "11.0");
    command.env("CARGO_ZIGBUILD_ZIG_PATH", tools.join("ziglang/zig"));
    finish(command, profile, MACOS, "macos")
}

/// Builds the package alone, and so without its feature `server`.
fn finish(mut command: Command, profile: Profile, triple: &str, system: &str) -> Result<PathBuf, String> {
    // The features of the dependencies differ from the workspace's, so there is nothing to share.
    let target = build::target().join("client");
    command.args(["--package", "gantry-cli", "--bin", "gantry-cli", "--locked", "--target-dir"]).arg(&target);
    run(command.args((profile == Profile::Release).then_some("--release")))?;
    let directory = build::target().join("dist").join(profile.directory()).join(format!("client-{system}"));
    create_directory(&directory)?;
    build::place(
        &target.join(triple).join(profile.directory()).join("gantry-cli"),
        &directory.join("gantry"),
    )?;
    Ok(directory.join("gantry"))
}
