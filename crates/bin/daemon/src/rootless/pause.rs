//! The keeper: the process that holds the namespaces of a daemon without root, and keeps pasta running.
//!
//! ```text
//! daemon                         keeper
//!   │ ◄──────────────── done ──── │ has its user and mount namespaces
//!   │ ids mapped: done ─────────► │ makes the node's network namespace, starts pasta, writes its note
//!   │ ◄──────────────── done ──── │ stays until the note is gone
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

/// The line by which each side says that its step is done. Any other line is an error.
pub(super) const DONE: &str = "done";
/// How often it looks at its note and at pasta.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long pasta may take to start.
const PASTA_START_TIMEOUT: Duration = Duration::from_secs(10);

/// The node gets an address of its own, so containers reach the host at its addresses. They don't reach its loopback link,
/// and pasta leads no port in either direction.
const PASTA_ARGS: &str = "--foreground --quiet --config-net --no-map-gw --ns-ifname uplink --mtu 1500 \
                     --address 10.0.2.100 --netmask 24 --gateway 10.0.2.2 -t none -u none -T none -U none";

/// `gantry keeper DIR`.
pub fn main(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let Some(dir) = args.next().map(|path| PauseDir(path.into())) else {
        eprintln!("usage: gantry keeper DIR (the daemon starts it)");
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
    // The daemon may be gone.
    let _ = writeln!(io::stdout(), "{line}");
}

fn begin(dir: &PauseDir) -> Result<Option<Child>> {
    // Signals to the daemon's terminal must not end it.
    rustix::process::setsid().map_err(failed("make a session"))?;
    let operation = "make a user namespace (the host may forbid it by user.max_user_namespaces or AppArmor)";
    namespace::unshare(Namespaces::USER | Namespaces::MOUNT).map_err(failed(operation))?;
    report(DONE);
    if io::stdin().lines().next().and_then(io::Result::ok).as_deref() != Some(DONE) {
        return Err(RootlessError::Program("daemon", "it has mapped no ids".to_owned()));
    }
    make_network(dir).map_err(failed("make the node's network namespace"))?;
    let pid = std::process::id().cast_signed();
    let note = format!("{pid} {}", process::start_time(pid).unwrap_or_default());
    std::fs::write(dir.pid_file(), note).map_err(failed(format!("write {}", dir.pid_file().display())))?;
    Ok(start_pasta(dir))
}

fn make_network(dir: &PauseDir) -> io::Result<()> {
    // This also ends the pasta of a keeper that was killed.
    netns::delete(&dir.netns()).map_err(io::Error::other)?;
    let loopback = || Socket::route()?.request(change(1, Change { up: Some(true), ..Change::default() }));
    let (_, up) = NetNs::create(&dir.netns(), loopback).map_err(io::Error::other)?;
    up.map(drop).map_err(io::Error::other)
}

/// Starts pasta and waits until it is ready. It fails while the host has no route, and says so in its log.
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
        // It may have ended by itself.
        let _ = pasta.kill().and_then(|()| pasta.wait());
    }
}
