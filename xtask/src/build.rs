//! Builds `gantry`, the static `gantry-runtime`, the sample server and the helper executables.

use crate::arch::{AMD64, Arch, HOST};
use crate::{Outcome, cargo, create_directory, root, run};
use std::path::PathBuf;
use std::process::Command;

/// The cargo profile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    /// The profile for tests and the demo.
    Dev,
    /// The profile for packages and benchmarks.
    Release,
}

impl Profile {
    /// Returns `Release` if the arguments contain `--release`.
    pub fn from_args(args: &[String]) -> Self {
        if args.iter().any(|a| a == "--release") { Self::Release } else { Self::Dev }
    }

    /// Sets the compiler flags. For reproducibility, release builds ignore inherited flags and remap all host
    /// paths.
    pub fn set_flags(self, command: &mut Command, arch: Arch, flags: &[&str]) {
        if self == Self::Dev {
            command.envs((!flags.is_empty()).then(|| ("RUSTFLAGS", flags.join(" "))));
            return;
        }
        // The last matching prefix wins.
        let places = [(root(), "/gantry"), (target(), "/gantry/target"), (cargo_home(), "/cargo")];
        let maps = places.map(|(here, there)| format!("{}={there}", here.display()));
        let of_rust = maps.iter().map(|map| format!("--remap-path-prefix={map}"));
        // Many instances of generics compile to identical code, which LLD can merge. Rust uses it only
        // for native x86-64 builds, and GNU ld rejects the option.
        let merge = (arch == HOST && arch == AMD64).then_some(&"-Clink-arg=-Wl,--icf=all");
        let flags = flags.iter().chain(merge);
        let of_rust: Vec<String> = flags.map(|flag| (*flag).to_owned()).chain(of_rust).collect();
        command.env("CARGO_ENCODED_RUSTFLAGS", of_rust.join("\x1f"));
        // ring and zstd contain C code.
        command
            .env("CFLAGS", maps.map(|map| format!("'-ffile-prefix-map={map}'")).join(" "))
            .env("CC_SHELL_ESCAPED_FLAGS", "1");
    }

    /// Returns the compression level of packages, from 1 (fast) to 9 (small).
    pub fn gzip_level(self) -> u8 {
        if self == Self::Release { 9 } else { 1 }
    }

    /// Returns the name of cargo's output directory.
    pub fn directory(self) -> &'static str {
        match self {
            Self::Dev => "debug",
            Self::Release => "release",
        }
    }

    /// Returns the output directory name for static executables, which have a size-optimized release profile.
    fn static_directory(self) -> &'static str {
        match self {
            Self::Dev => "debug",
            Self::Release => "static",
        }
    }
}

/// The finished executables.
pub struct Artifacts {
    /// The directory containing all executables.
    pub directory: PathBuf,
}

impl Artifacts {
    /// Sets the environment variables that point tests and tools to the executables.
    pub fn export(&self, command: &mut Command) {
        command
            .env("GANTRY", self.directory.join("gantry"))
            .env("GANTRY_RUNTIME", self.directory.join("gantry-runtime"))
            .env("GANTRY_SAMPLE_SERVER", self.directory.join("sample-server"))
            .env("GANTRY_OCI_PROBE", self.directory.join("oci-probe"))
            .env("GANTRY_FIXTURES", target().join("fixtures"));
    }
}

/// Builds everything that a node needs.
pub fn all(profile: Profile) -> Result<Artifacts, String> {
    let target = target();
    let directory = target.join(profile.directory());
    let static_directory = target.join(static_path(profile, HOST));
    let built = Artifacts { directory: target.join("dist").join(profile.directory()) };
    crate::dashboard::bundle()?;
    let mut command = cargo();
    profile.set_flags(&mut command, HOST, &[]);
    let (bins, flags): (&[&str], &[&str]) = match profile {
        // Cargo unifies the features of everything that one command builds. With a test among the targets
        // (this is the smallest), the executables get the same features as the tests, and no crate is
        // compiled twice.
        Profile::Dev => (&["gantry", "gantry-demo"], &["--test", "life"]),
        Profile::Release => (&["gantry", "gantry-demo", "gantry-bench"], &["--release", "--locked"]),
    };
    command.args(["build", "--workspace"]).args(bins.iter().flat_map(|bin| ["--bin", bin])).args(flags);
    // The largest crates are compiled one after the other, and the static build uses the CPUs that they leave
    // idle.
    let (main, statics) = std::thread::scope(|scope| {
        let statics = scope.spawn(|| run(&mut with_low_priority(static_build(profile, HOST).arg("--quiet"))));
        (run(&mut command), statics.join())
    });
    main.and(statics.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))?;
    // All executables are copied to one directory, because the daemon looks for gantry-runtime beside itself.
    // In cargo's own directory there would be a dynamically linked gantry-runtime beside gantry.
    create_directory(&built.directory)?;
    for name in ["gantry-runtime", "sample-server", "oci-probe"] {
        place(&static_directory.join(name), &built.directory.join(name))?;
    }
    for name in bins {
        place(&directory.join(name), &built.directory.join(name))?;
    }
    Ok(built)
}

/// Builds the executables for this machine or for another architecture.
pub fn for_arch(profile: Profile, arch: Arch) -> Result<Artifacts, String> {
    if arch == HOST { all(profile) } else { cross(profile, arch) }
}

/// Builds `gantry` and `gantry-runtime` for another architecture.
pub fn cross(profile: Profile, arch: Arch) -> Result<Artifacts, String> {
    crate::dashboard::bundle()?;
    let triple = arch.triple();
    let mut main = cargo();
    profile.set_flags(&mut main, arch, &[]);
    main.args(["build", "--package", "gantry", "--bin", "gantry", "--target", &triple]);
    main.arg("--target-dir").arg(target().join("cross"));
    if profile == Profile::Release {
        main.args(["--release", "--locked"]);
    }

    let built = Artifacts { directory: target().join("dist").join(arch.name).join(profile.directory()) };
    create_directory(&built.directory)?;
    for (mut command, output, name) in [
        (main, ["cross", &triple, profile.directory()].iter().collect(), "gantry"),
        (static_build(profile, arch), static_path(profile, arch), "gantry-runtime"),
    ] {
        arch.use_cross_tools(&mut command)?;
        run(&mut command)?;
        place(&target().join(output).join(name), &built.directory.join(name))?;
    }
    Ok(built)
}

/// Builds gantry-runtime and the executables used in test images.
pub fn static_executables(profile: Profile) -> Outcome {
    run(&mut static_build(profile, HOST))
}

fn static_build(profile: Profile, arch: Arch) -> Command {
    let mut command = cargo();
    command.args(["build", "--bins", "--package", "gantry-runtime"]);
    if arch == HOST {
        command.args(["--package", "sample", "--package", "probe"]);
    }
    // Packed relative relocations reduce the work done at startup.
    let flags = match profile {
        Profile::Dev => STATIC,
        Profile::Release => "-C target-feature=+crt-static -C link-arg=-Wl,-z,pack-relative-relocs",
    };
    profile.set_flags(&mut command, arch, &flags.split(' ').collect::<Vec<_>>());
    let chosen: &[&str] = if profile == Profile::Release { &["--profile", "static"] } else { &[] };
    // With an explicit target, cargo does not apply the flags to build scripts and procedural macros.
    command.args(["--target", &arch.triple()]).arg("--target-dir").arg(target().join("static")).args(chosen);
    command
}

fn with_low_priority(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args()).current_dir(root());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    nice
}

/// Returns the directory of the static executables used by tests.
pub fn static_directory() -> PathBuf {
    target().join(static_path(Profile::Dev, HOST))
}

/// Returns the static executables' directory, relative to the target directory.
pub fn static_path(profile: Profile, arch: Arch) -> PathBuf {
    ["static", &arch.triple(), profile.static_directory()].iter().collect()
}

/// Makes a cargo command build static executables for tests, in the same directory as those of [`all`].
pub fn make_static(command: &mut Command) {
    command
        .args(["--target", &HOST.triple()])
        .arg("--target-dir")
        .arg(target().join("static"))
        .env("RUSTFLAGS", STATIC);
}

/// Links the C library of the target triple statically.
const STATIC: &str = "-C target-feature=+crt-static";

/// Returns Cargo's target directory.
pub fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// Returns Cargo's home directory, which holds dependency sources.
pub fn cargo_home() -> PathBuf {
    let usual = || std::env::home_dir().unwrap_or_default().join(".cargo");
    std::env::var_os("CARGO_HOME").map_or_else(usual, PathBuf::from)
}

/// Installs an executable by hard link, or by copy across filesystems. The final rename works even if the old
/// one is running.
pub fn place(from: &std::path::Path, to: &std::path::Path) -> Outcome {
    let new = to.with_extension("new");
    let _absent = std::fs::remove_file(&new);
    let placed = std::fs::hard_link(from, &new).or_else(|_| std::fs::copy(from, &new).map(drop));
    let placed = placed.and_then(|()| std::fs::rename(&new, to));
    // rename(2) does nothing if both names are links to one file.
    let _renamed = std::fs::remove_file(&new);
    placed.map_err(|e| format!("failed to copy {} to {}: {e}", from.display(), to.display()))
}
