//! The node daemon: it reads the settings, opens the parts, connects them, and shuts them down.
//!
//! | module | what it does |
//! |---|---|
//! | [`settings`] | flags and daemon.json |
//! | [`start`] | opens the parts, serves until SIGTERM or SIGINT, and closes them |
//! | [`registry`] | runs Gantry's registry, inside the daemon or as `gantry registry` |
//! | [`rootless`] | the namespaces of a daemon without root, and their pause process |
//! | [`systemd`] | socket activation, readiness, the watchdog, and the cgroup of helper processes |
//! | [`lock`] | keeps a second daemon out of the data directory |
//! | `logging`, `memory`, `signatures` | the log, returning memory when idle, and events for refused pulls |

pub mod lock;
mod logging;
mod memory;
pub mod registry;
pub mod rootless;
pub mod settings;
mod signatures;
pub mod start;
pub mod systemd;

pub use gantry_dashboard::confine;

use gantry_model::error::chain;
use settings::Invocation;
use std::process::ExitCode;

/// `gantry resolver ARGS…`: the process that the daemon starts for DNS. It also answers while the daemon is
/// not running.
pub fn resolver(args: impl Iterator<Item = std::ffi::OsString>) -> ExitCode {
    gantry_network::resolver::main(args)
}

/// `gantry forwarder ARGS…`: the process that a daemon without root starts for published ports.
pub fn forwarder(args: impl Iterator<Item = std::ffi::OsString>) -> ExitCode {
    gantry_network::forwarder::main(args)
}

/// `gantry injector`: the process that the daemon starts to hold a fault.
pub fn injector() -> ExitCode {
    gantry_injector::main()
}

/// `gantry router ARGS…`: the process that the daemon starts for the front door. It also answers while the daemon is
/// not running.
pub fn router(args: impl Iterator<Item = std::ffi::OsString>) -> ExitCode {
    logging::init("info", settings::LogFormat::Text);
    gantry_router::main(args)
}

/// `gantry daemon ARGS…`: runs until it is told to end. Exit code 2 for wrong flags, 1 for anything else.
pub fn main(args: &[String]) -> ExitCode {
    let settings = match settings::of_command_line(args) {
        Ok(Invocation::Validate(settings)) => return validate(&settings),
        Ok(Invocation::Halt(settings)) => {
            logging::init(&settings.log_level, settings.log_format);
            return exit_code(start::halt::run(*settings));
        }
        Ok(Invocation::HandOver(cgroup)) => {
            return exit_code(
                systemd::HelperCgroup::open(&cgroup).and_then(|helper_cgroup| helper_cgroup.gather()),
            );
        }
        Ok(Invocation::Run(settings)) => *settings,
        Err(error) => return error.report("gantry daemon"),
    };
    if settings.otlp_endpoint.is_some() {
        gantry_telemetry::begin();
    }
    logging::init(&settings.log_level, settings.log_format);
    exit_code(start::run(settings))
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

/// `gantry daemon --validate`: reports the errors and warnings that a start with these settings would give.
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
