//! `gantry-bench` runs benchmarks and prints comparison tables. Slow results never cause a failure.

use acceptance::bench::{
    applications, autoscaling, build, burst, cri, docker_comparison, engine, functions, handover,
    hundred_nodes, images, jobs, memory, network, overlay, plugins, previous_build, qos_classes, rbac,
    rollout, rootless, router, runtime, s3, services, starts, status, syslog, volume_move, volumes,
};
use std::process::ExitCode;

/// A benchmark's name and entry point.
type Bench = (&'static str, fn() -> Result<(), String>);

const ALL: &[Bench] = &[
    ("runtime", runtime::run),
    ("engine", engine::run),
    ("rootless", rootless::run),
    ("images", images::run),
    ("build", build::run),
    ("applications", applications::run),
    ("network", network::run),
    ("overlay", overlay::run),
    ("qos-classes", qos_classes::run),
    ("memory", memory::run),
    ("router", || router::run(count(router::DEFAULT_ROUNDS)?)),
    ("functions", functions::run),
    ("handover", handover::run),
    ("autoscaling", autoscaling::run),
    ("jobs", jobs::run),
    ("idle-jobs", jobs::idle),
    ("services", services::run),
    ("hundred-nodes", hundred_nodes::run),
    ("burst", burst::run),
    ("starts", || starts::run(count(starts::DEFAULT_COUNT)?)),
    ("docker", docker_comparison::run),
    ("syslog", syslog::run),
    ("plugins", plugins::run),
    ("cri", cri::run),
    ("s3", s3::run),
    ("rbac", rbac::run),
    ("status", status::run),
    ("volumes", volumes::run),
    ("volume-move", || volume_move::run(count(volume_move::DEFAULT_MEBIBYTES)?)),
];

/// Benchmarks that run only on request because they are part of another one, need an older build or take many
/// minutes.
const OPT_IN: &[Bench] = &[
    ("previous-build", previous_build::run),
    ("previous-idle", previous_build::idle),
    ("previous-logs", acceptance::bench::log_search::run),
    ("previous-push", acceptance::bench::git_push::run),
    ("previous-proxy", || router::compare_with_previous(count(router::DEFAULT_ROUNDS)?)),
    ("previous-pull", previous_build::large_pull),
    ("rollout", || rollout::run(count(rollout::DEFAULT_FILES)?)),
    ("rollout-time", || rollout::time(count(rollout::DEFAULT_FILES)?)),
    ("thousand-services", services::thousand),
    ("docker-pulls", docker_comparison::pulls),
    ("docker-logs", docker_comparison::logs),
    ("docker-idle", docker_comparison::idle),
    ("s3-pulls", s3::pulls),
    ("s3-pushes", s3::pushes),
];

/// Returns the value of `--count`, or the default of the benchmark.
fn count(default: usize) -> Result<usize, String> {
    let args: Vec<String> = std::env::args().collect();
    let Some(at) = args.iter().position(|a| a == "--count") else { return Ok(default) };
    let text = args.get(at + 1).map_or("", String::as_str);
    text.parse().map_err(|_| format!("--count {text:?} is no number"))
}

fn main() -> ExitCode {
    let mut wanted: Vec<String> = std::env::args().skip(1).collect();
    if let Some(at) = wanted.iter().position(|w| w == "--count") {
        wanted.drain(at..wanted.len().min(at + 2));
    }
    let known = |name: &String| ALL.iter().chain(OPT_IN).any(|(n, _)| n == name);
    if let Some(unknown) = wanted.iter().find(|w| !known(w)) {
        eprintln!(
            "bench: unknown name {unknown:?}; there are: {}",
            ALL.iter().chain(OPT_IN).map(|(n, _)| *n).collect::<Vec<_>>().join(", ")
        );
        return ExitCode::FAILURE;
    }
    let mut outcome = ExitCode::SUCCESS;
    let named = ALL.iter().chain(OPT_IN).filter(|(n, _)| wanted.iter().any(|w| w == n));
    for (name, measure) in if wanted.is_empty() { ALL.iter().collect() } else { named.collect::<Vec<_>>() } {
        println!("\n## {name}");
        if let Err(reason) = measure() {
            eprintln!("bench {name}: {reason}");
            outcome = ExitCode::FAILURE;
        }
    }
    outcome
}
