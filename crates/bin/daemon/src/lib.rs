//! The node daemon. This crate loads the settings, starts and wires together the subsystems, and shuts them
//! down.
//!
//! [`main`] implements `gantry daemon`: it parses [`settings::Settings`] and passes them to [`start::run`].
//! The other top-level functions are entry points for the helper processes that the daemon spawns.
//!
//! # Modules
//!
//! - [`settings`]: command-line flags and `daemon.json`.
//! - [`start`]: startup, serving until SIGTERM or SIGINT, and shutdown.
//! - [`registry`]: the built-in registry, embedded in the daemon or run as `gantry registry`.
//! - [`rootless`]: the namespaces of a rootless daemon and their pause process.
//! - [`systemd`]: socket activation, readiness, the watchdog and the cgroup for helper processes.
//! - [`lock`]: the exclusive lock on the data directory.
//! - `logging`, `memory`, `signatures`: log setup, releasing idle memory and reporting rejected pulls.
//!
//! # Invariants
//!
//! - Only one daemon uses a data directory at a time.
//! - The API is served only after the engine and cluster state have been loaded.
//! - Containers keep running when the daemon exits, unless it is PID 1 and has to stop them.

mod formation;
pub mod lock;
mod logging;
mod memory;
pub mod registry;
pub mod rootless;
pub mod settings;
mod signatures;
pub mod start;
pub mod systemd;

pub use gantry_worker::enter as enter_jail;

use gantry_model::error::chain;
use std::process::ExitCode;

/// Runs `gantry resolver`, the DNS server that the daemon spawns. The resolver keeps serving while the daemon
/// is down.
pub fn resolver(args: impl Iterator<Item = std::ffi::OsString>) -> ExitCode {
    gantry_network::resolver::main(args)
}

/// Runs `gantry forwarder`, which forwards published ports for a rootless daemon.
pub fn forwarder(args: impl Iterator<Item = std::ffi::OsString>) -> ExitCode {
    gantry_network::forwarder::main(args)
}

/// Runs `gantry injector`, which the daemon spawns to keep an injected fault active.
pub fn injector() -> ExitCode {
    gantry_injector::main()
}

/// Runs `gantry router`, the reverse proxy for the HTTP ingress. It keeps serving while the daemon is down.
pub fn router(args: impl Iterator<Item = std::ffi::OsString>) -> ExitCode {
    logging::init("info", settings::LogFormat::Text);
    gantry_router::main(args)
}

/// Runs `gantry daemon` until SIGTERM or SIGINT. The exit code is 2 for invalid settings and 1 for other
/// errors.
pub fn main(args: &[String]) -> ExitCode {
    run(args, start::run)
}

/// Runs `gantry cri`, which has the daemon's settings and exit codes but serves only Kubernetes' CRI.
pub fn cri(args: &[String]) -> ExitCode {
    run(args, start::cri::run)
}

fn run(args: &[String], serve: fn(settings::Settings) -> Result<(), start::StartError>) -> ExitCode {
    let settings = match settings::read(args, true) {
        Ok(settings) if settings.validate => return validate(&settings),
        Ok(settings) if settings.halt => {
            logging::init(&settings.log_level, settings.log_format);
            return exit_code(start::halt::run(settings));
        }
        Ok(settings::Settings { handover: true, delegated_cgroup: Some(cgroup), .. }) => {
            return exit_code(systemd::HelperCgroup::open(&cgroup).and_then(|cgroup| cgroup.gather()));
        }
        Ok(settings) => settings,
        Err(error) => return error.report("gantry daemon"),
    };
    if settings.otlp_endpoint.is_some() {
        gantry_telemetry::begin();
    }
    logging::init(&settings.log_level, settings.log_format);
    exit_code(serve(settings))
}

fn exit_code(outcome: Result<(), impl std::error::Error + 'static>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("gantry daemon: {}", chain(&error));
            ExitCode::FAILURE
        }
    }
}

/// Implements `--validate`: reports the errors and warnings that the daemon would produce if it started with
/// `settings`.
fn validate(settings: &settings::Settings) -> ExitCode {
    if let Err(error) = start::check(settings) {
        eprintln!("gantry daemon: {}", chain(&error));
        return ExitCode::from(2);
    }
    for warning in &settings.warnings {
        eprintln!("warning: {warning}");
    }
    println!("configuration OK");
    ExitCode::SUCCESS
}
