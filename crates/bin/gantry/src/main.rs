//! The `gantry` executable, which dispatches to the CLI, the daemon, the registry or a helper process.

use std::ffi::OsString;
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut args: Vec<OsString> = std::env::args_os().collect();
    if matches!(&args[..], [_, help, server, ..] if help == "help" && ["daemon", "cri", "registry"].iter().any(|name| server == name))
    {
        args.remove(1);
        args.push("--help".into());
    }
    match args.get(1).and_then(|word| word.to_str()) {
        Some("daemon") => match texts("daemon", &args[2..]) {
            Ok(args) => gantry_daemon::main(&args),
            Err(code) => code,
        },
        Some("cri") => match texts("cri", &args[2..]) {
            Ok(args) => gantry_daemon::cri(&args),
            Err(code) => code,
        },
        Some("registry") => match texts("registry", &args[2..]) {
            Ok(args) => gantry_daemon::registry::main(&args),
            Err(code) => code,
        },
        Some("router") => gantry_daemon::router(args.into_iter().skip(2)),
        Some("resolver") => gantry_daemon::resolver(args.into_iter().skip(2)),
        Some("forwarder") => gantry_daemon::forwarder(args.into_iter().skip(2)),
        Some("injector") => gantry_daemon::injector(),
        Some("keeper") => gantry_daemon::rootless::pause::main(args.into_iter().skip(2)),
        Some("worker") => match gantry_daemon::enter_jail() {
            Ok(request) => gantry_deploy::worker::run(request),
            Err(error) => {
                eprintln!("gantry: failed to start the deployment worker: {error}");
                ExitCode::FAILURE
            }
        },
        _ => gantry_cli::main(args),
    }
}

/// Converts arguments to strings. Non-UTF-8 arguments are rejected because the daemon stores paths in JSON.
fn texts(command: &str, args: &[OsString]) -> Result<Vec<String>, ExitCode> {
    args.iter().map(|arg| arg.to_str().map(str::to_owned)).collect::<Option<_>>().ok_or_else(|| {
        eprintln!("gantry {command}: arguments must be UTF-8");
        ExitCode::from(2)
    })
}
