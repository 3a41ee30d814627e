//! `cargo xtask fuzz`: runs the targets of `fuzz/` under libFuzzer, with the compiler's coverage
//! instrumentation. This works with the stable toolchain. The address sanitizer would need a nightly one and
//! is not used, because the fuzzed code contains no `unsafe`.

use std::path::PathBuf;

use crate::{Outcome, cargo, create_directory, root, run};

/// The fuzz targets, each in `fuzz/targets/NAME.rs` with seeds in `fuzz/seeds/NAME`.
const TARGETS: &[&str] = &[
    "config",
    "state",
    "id_maps",
    "mount_options",
    "cgroup_path",
    "seccomp",
    "monitor",
    "tar",
    "yaml",
    "dockerfile",
    "jwt",
    "dns",
    "proxy_protocol",
    "route_rules",
    "http2_headers",
    "spdy",
];

/// Enables LLVM's SanitizerCoverage, which gives libFuzzer branch coverage and comparison operands.
const INSTRUMENTATION: &str = "--cfg fuzzing -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares -Ccodegen-units=1";

/// The command's arguments.
struct Options {
    targets: Vec<&'static str>,
    seconds: u32,
}

fn parse_options(args: &[String]) -> Result<Options, String> {
    let mut wish = Options { targets: Vec::new(), seconds: 60 };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        if arg == "--seconds" {
            let value = args.next().and_then(|value| value.parse().ok());
            wish.seconds = value.ok_or("--seconds needs a number")?;
            continue;
        }
        let target = TARGETS.iter().find(|target| *target == arg);
        wish.targets.push(
            target.ok_or(format!("unknown fuzz target {arg}; available targets: {}", TARGETS.join(" ")))?,
        );
    }
    if wish.targets.is_empty() {
        wish.targets = TARGETS.to_vec();
    }
    Ok(wish)
}

/// Builds the targets and runs each for the configured time. Stops at the first failing input.
pub fn fuzz(args: &[String]) -> Outcome {
    let wish = parse_options(args)?;
    let built = root().join("target/fuzz");
    let mut build = cargo();
    build.current_dir(root().join("fuzz")).env("RUSTFLAGS", INSTRUMENTATION);
    // With an explicit target, cargo builds the build scripts without instrumentation.
    let triple = crate::arch::HOST.triple();
    build.args(["build", "--release", "--target", &triple, "--target-dir"]).arg(&built);
    for target in &wish.targets {
        build.args(["--bin", target]);
    }
    run(&mut build)?;
    for target in wish.targets {
        run_one(&built.join(&triple).join("release").join(target), target, wish.seconds)?;
    }
    Ok(())
}

fn run_one(program: &PathBuf, target: &str, seconds: u32) -> Outcome {
    let directory = root().join("target/fuzz/corpus").join(target);
    let artifacts = root().join("target/fuzz/artifacts").join(target);
    for directory in [&directory, &artifacts] {
        create_directory(directory)?;
    }
    let mut command = std::process::Command::new(program);
    command.current_dir(root());
    command.arg(format!("-max_total_time={seconds}"));
    command.arg(format!("-artifact_prefix={}/", artifacts.display()));
    command.args(["-max_len=16384", "-timeout=10", "-rss_limit_mb=1024", "-print_final_stats=1"]);
    command.arg("-dict=fuzz/words.dict").arg(directory).arg(root().join("fuzz/seeds").join(target));
    run(&mut command)
        .map_err(|error| format!("{error}\nthe failing input was saved in {}", artifacts.display()))
}
