//! The pause process (`gantry keeper`), which holds a rootless daemon's namespaces and supervises pasta.
//!
//! ```text
//! daemon                    pause process
//!   │ ◄──────────────── done ──── │ has created its user and mount namespaces
//!   │ IDs mapped: done ─────────► │ creates the network namespace and PID file, starts pasta
//!   │ ◄──────────────── done ──── │ runs until the PID file is removed
//! ```

use super::{PauseDir, Result, RootlessError, failed};
use gantry_linux::namespace::{self, Namespaces};
use gantry_linux::netlink::Socket;
use gantry_linux::netlink::link::{Change, change};
use gantry_linux::netns::{self, NetNs};
use gantry_linux::process;
use std::ffi::OsString;
use std::io::{self, Write};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

/// The handshake line that signals a completed step. Any other line is an error message.
pub(super) const DONE: &str = "done";
/// Interval between checks of the PID file and of pasta.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long pasta may take to start.
const PASTA_START_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments for pasta. The namespace gets its own address so that containers can reach the host's addresses.
/// The host's loopback interface is unreachable, and no ports are forwarded in either direction.
const PASTA_ARGS: &str = "--foreground --quiet --config-net --no-map-gw --ns-ifname uplink --mtu 1500 \
                     --address 10.0.2.100 --netmask 24 --gateway 10.0.2.2 -t none -u none -T none -U none";

/// Runs `gantry keeper DIR`.
pub fn main(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let Some(dir) = args.next().map(|path| PauseDir(path.into())) else {
        eprintln!("usage: gantry keeper DIR (internal; started by the daemon)");
        return ExitCode::from(2);
    };
    match begin(&dir) {
        Ok(pasta) => {
            report(DONE);
            keep(&dir, pasta);
            ExitCode::SUCCESS
        }
        Err(error) => {
            report(&gantry_model::error::chain(&error));
            ExitCode::FAILURE
        }
    }
}

fn report(line: &str) {
    // The daemon may have exited.
    let _ = writeln!(io::stdout(), "{line}");
}

fn begin(dir: &PauseDir) -> Result<Option<Child>> {
    // Detach from the daemon's terminal so that its signals do not kill this process.
    rustix::process::setsid().map_err(failed("create a session"))?;
    let operation = "create a user namespace (check user.max_user_namespaces and AppArmor restrictions)";
    namespace::unshare(Namespaces::USER | Namespaces::MOUNT).map_err(failed(operation))?;
    report(DONE);
    if io::stdin().lines().next().and_then(io::Result::ok).as_deref() != Some(DONE) {
        return Err(RootlessError::Program("daemon", "did not set up the ID mappings".to_owned()));
    }
    make_network(dir).map_err(failed("create the node's network namespace"))?;
    let pid = std::process::id().cast_signed();
    let note = format!("{pid} {}", process::start_time(pid).unwrap_or_default());
    std::fs::write(dir.pid_file(), note).map_err(failed(format!("write {}", dir.pid_file().display())))?;
    Ok(start_pasta(dir))
}

fn make_network(dir: &PauseDir) -> io::Result<()> {
    // This also stops any pasta left over from a killed pause process.
    netns::delete(&dir.netns()).map_err(io::Error::other)?;
    let loopback = || Socket::route()?.request(change(1, Change { up: Some(true), ..Change::default() }));
    let (_, up) = NetNs::create(&dir.netns(), loopback).map_err(io::Error::other)?;
    up.map(drop).map_err(io::Error::other)
}

/// Starts pasta and waits until it is ready. If the host has no route, pasta logs an error and exits.
fn start_pasta(dir: &PauseDir) -> Option<Child> {
    let _none = std::fs::remove_file(dir.pasta());
    let mut command = Command::new(super::in_path("pasta")?);
    command.args(PASTA_ARGS.split_whitespace()).arg("--pid").arg(dir.pasta()).arg("--netns").arg(dir.netns());
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(std::fs::File::create(dir.log()).ok()?);
    let (mut pasta, begun) = (command.spawn().ok()?, Instant::now());
    while dir.network_problem().is_some() && runs(&mut pasta) && begun.elapsed() < PASTA_START_TIMEOUT {
        std::thread::sleep(Duration::from_millis(5));
    }
    Some(pasta)
}

fn runs(child: &mut Child) -> bool {
    matches!(child.try_wait(), Ok(None))
}

fn keep(dir: &PauseDir, mut pasta: Option<Child>) {
    while dir.pause_process().is_some_and(|(pid, _)| pid == std::process::id().cast_signed()) {
        if !pasta.as_mut().is_some_and(runs) {
            pasta = start_pasta(dir);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    if let Some(mut pasta) = pasta {
        // pasta may have exited already.
        let _ = pasta.kill().and_then(|()| pasta.wait());
    }
}
