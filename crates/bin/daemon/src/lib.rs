//! The node daemon: the Docker Engine API over this node's engine, images, networks and its cluster.
//!
//! This crate makes no decisions. A handler turns a request into one call to a lower crate, and the result
//! into Docker's answer.
//!
//! | module | what it does | woken by |
//! |---|---|---|
//! | [`settings`] | flags and daemon.json | |
//! | [`start`] | opens the parts, serves, and closes them, in a fixed order | SIGTERM, SIGINT |
//! | [`rootless`] | the namespaces of a daemon without root, and the process that keeps them | |
//! | [`systemd`] | its sockets, readiness, the watchdog, the cgroup of what outlives the daemon | a clock |
//! | [`server`], [`listen`] | sockets, connections, the version prefix, hijacking with `200 OK` | clients |
//! | [`auth`] | who may do what, scoped sockets, the audit log | requests, the cluster's rules |
//! | [`registry`] | Gantry's own registry, beside the daemon or alone | clients |
//! | [`http`] | errors, requests, streamed answers, hijacked sessions | |
//! | [`history`], [`alerts`] | what was used, and what needs attention | clocks |
//! | [`gc`] | removes what nothing uses | a clock, the disk, pulls, clients |
//! | [`telemetry`] | logs and traces for OpenTelemetry | the log, containers, requests |
//! | [`job_trace`] | the events of jobs, for a file or PostgreSQL | a clock |
//! | [`dashboard`] | pages for browsers, and who may see them | clients |
//! | `http_ingress` | what the router of this node has to know | orders of the managers |
//! | [`faults`] | faults on purpose: the leader's part, and each node's | clocks, the store, the leader |
//! | [`builds`] | images from Dockerfiles | clients |
//! | `signatures` | shows the signature policy, and tells what it has refused | pulls |
//! | `routes` | one file for each resource of the API | requests |
//! | [`daemon`] | all parts, as handlers see them | |

pub mod alerts;
pub mod attachments;
pub mod auth;
pub mod authz_plugins;
mod builds;
pub mod cluster;
pub mod daemon;
mod dashboard;
pub mod drivers;
mod executor;
pub mod faults;
pub mod gc;
pub mod history;
pub mod host;
pub mod http;
mod http_ingress;
pub mod job_trace;
pub mod listen;
pub mod live_migration;
pub mod lock;
mod metrics;
pub mod pull;
pub mod registry;
pub mod rootless;
pub mod routes;
pub mod server;
pub mod settings;
mod signatures;
pub mod start;
pub mod systemd;
pub mod telemetry;

pub use dashboard::confine;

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
    start::init_log("info", settings::LogFormat::Text);
    gantry_router::main(args)
}

/// `gantry daemon ARGS…`: runs until it is told to end. Exit code 2 for wrong flags, 1 for anything else.
pub fn main(args: &[String]) -> ExitCode {
    let settings = match settings::of_command_line(args) {
        Ok(Invocation::Help) => {
            print!("{}", settings::USAGE);
            return ExitCode::SUCCESS;
        }
        Ok(Invocation::Version) => {
            println!("gantry daemon {}", env!("CARGO_PKG_VERSION"));
            return ExitCode::SUCCESS;
        }
        Ok(Invocation::Validate(settings)) => return validate(&settings),
        Ok(Invocation::Halt(settings)) => {
            start::init_log(&settings.log_level, settings.log_format);
            return exit_code(start::halt::run(*settings));
        }
        Ok(Invocation::HandOver(cgroup)) => {
            return exit_code(
                systemd::HelperCgroup::open(&cgroup).and_then(|helper_cgroup| helper_cgroup.gather()),
            );
        }
        Ok(Invocation::Run(settings)) => *settings,
        Err(error) => {
            eprintln!("gantry daemon: {}", http::error::chain(&error));
            return ExitCode::from(2);
        }
    };
    if settings.otlp_endpoint.is_some() {
        telemetry::begin();
    }
    start::init_log(&settings.log_level, settings.log_format);
    exit_code(start::run(settings))
}

fn exit_code(outcome: Result<(), impl std::error::Error + 'static>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("gantry daemon: {}", http::error::chain(&error));
            ExitCode::FAILURE
        }
    }
}

/// `gantry daemon --validate`: reports the errors and warnings that a start with these settings would give.
fn validate(settings: &settings::Settings) -> ExitCode {
    if let Err(error) = start::check(settings) {
        eprintln!("gantry daemon: {}", http::error::chain(&error));
        return ExitCode::from(2);
    }
    for warning in &settings.warnings {
        eprintln!("warning: {warning}");
    }
    println!("configuration OK");
    ExitCode::SUCCESS
}
