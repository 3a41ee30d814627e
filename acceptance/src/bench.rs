//! Benchmarks that compare Gantry with other tools. Measurements are interleaved because the machines are
//! shared, so only ratios from the same run are meaningful.

pub mod api;
pub mod applications;
pub mod autoscaling;
pub mod baseline;
pub mod build;
pub mod burst;
pub mod cri;
pub mod docker_comparison;
pub mod dockerd;
pub mod engine;
pub mod functions;
pub mod git_push;
pub mod handover;
pub mod hundred_nodes;
pub mod images;
pub mod jobs;
pub mod log_search;
pub mod memory;
pub mod network;
pub mod overlay;
pub mod plugins;
pub mod previous_build;
pub mod qos_classes;
pub mod rbac;
pub mod rollout;
pub mod rootless;
pub mod router;
pub mod runtime;
pub mod s3;
pub mod services;
pub mod starts;
pub mod status;
pub mod syslog;
pub mod volume_move;
pub mod volumes;

use std::time::{Duration, Instant};

/// Runs the benchmark against the older binary at `GANTRY_BEFORE`, if set.
fn with_previous_build(bench: &str) -> Result<(), String> {
    let Some(before) = std::env::var_os("GANTRY_BEFORE") else { return Ok(()) };
    println!("before: {}", before.display());
    let own = std::env::current_exe().map_err(|e| format!("find this program: {e}"))?;
    let runtime = std::path::Path::new(&before).with_file_name("gantry-runtime");
    let mut other = std::process::Command::new(own);
    other.arg(bench).env("GANTRY", &before).env("GANTRY_RUNTIME", runtime).env_remove("GANTRY_BEFORE");
    let status = other.status().map_err(|e| format!("measure the build before: {e}"))?;
    if !status.success() {
        return Err(format!("measure the build before: {status}"));
    }
    println!("now:");
    Ok(())
}

/// Returns the median duration in milliseconds.
pub fn median_ms(times: &mut [Duration]) -> f64 {
    times.sort();
    times.get(times.len() / 2).map_or(0.0, |t| t.as_secs_f64() * 1000.0)
}

/// Runs `work` and returns the elapsed time.
pub fn timed<T>(work: impl FnOnce() -> Result<T, String>) -> Result<Duration, String> {
    let start = Instant::now();
    work().map(|_| start.elapsed())
}

/// Prints rows as a Markdown table.
pub fn table(head: &[&str], rows: &[Vec<String>]) {
    println!("| {} |", head.join(" | "));
    println!("|{}|", head.iter().map(|_| "---").collect::<Vec<_>>().join("|"));
    for row in rows {
        println!("| {} |", row.join(" | "));
    }
}
