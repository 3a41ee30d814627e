//! The keeper: the process that holds the namespaces of a daemon without root, and keeps pasta running.
//!
//! ```text
//! daemon                         keeper
//!   │ ◄──────────────── done ──── │ has its user and mount namespaces
//!   │ ids mapped: done ─────────► │ makes the node's network namespace, starts pasta, writes its note
//!   │ ◄──────────────── done ──── │ stays until the note is gone
//! ```

use super::{Folder, Result, RootlessError, failed};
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
const WATCH: Duration = Duration::from_secs(1);
/// How long pasta may take to start.
const PATIENCE: Duration = Duration::from_secs(10);

/// The node gets an address of its own, so containers reach the host at its addresses. They don't reach its loopback link,
/// and pasta leads no port in either direction.
const PASTA: &str = "--foreground --quiet --config-net --no-map-gw --ns-ifname uplink --mtu 1500 \
                     --address 10.0.2.100 --netmask 24 --gateway 10.0.2.2 -t none -u none -T none -U none";

/// `gantry keeper FOLDER`.
pub fn main(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let Some(folder) = args.next().map(|path| Folder(path.into())) else {
        eprintln!("usage: gantry keeper FOLDER (the daemon starts it)");
        return ExitCode::from(2);
    };
    match begin(&folder) {
        Ok(pasta) => {
            report(DONE);
            keep(&folder, pasta);
            ExitCode::SUCCESS
        }
        Err(error) => {
            report(&crate::http::error::chain(&error));
            ExitCode::FAILURE
        }
    }
}

fn report(line: &str) {
    // The daemon may be gone.
    let _ = writeln!(io::stdout(), "{line}");
}

fn begin(folder: &Folder) -> Result<Option<Child>> {
    // Signals to the daemon's terminal must not end it.
    rustix::process::setsid().map_err(failed("make a session"))?;
    let act = "make a user namespace (the host may forbid it by user.max_user_namespaces or AppArmor)";
    namespace::unshare(Namespaces::USER | Namespaces::MOUNT).map_err(failed(act))?;
    report(DONE);
    if io::stdin().lines().next().and_then(io::Result::ok).as_deref() != Some(DONE) {
        return Err(RootlessError::Program("daemon", "it has mapped no ids".to_owned()));
    }
    make_network(folder).map_err(failed("make the node's network namespace"))?;
    let pid = std::process::id().cast_signed();
    let note = format!("{pid} {}", process::start_time(pid).unwrap_or_default());
    std::fs::write(folder.note(), note).map_err(failed(format!("write {}", folder.note().display())))?;
    Ok(start_pasta(folder))
}

fn make_network(folder: &Folder) -> io::Result<()> {
    // This also ends the pasta of a keeper that was killed.
    netns::delete(&folder.netns()).map_err(io::Error::other)?;
    let loopback = || Socket::route()?.request(change(1, Change { up: Some(true), ..Change::default() }));
    let (_, up) = NetNs::create(&folder.netns(), loopback).map_err(io::Error::other)?;
    up.map(drop).map_err(io::Error::other)
}

/// Starts pasta and waits until it is ready. It fails while the host has no route, and says so in its log.
fn start_pasta(folder: &Folder) -> Option<Child> {
    let _none = std::fs::remove_file(folder.pasta());
    let mut command = Command::new(crate::start::in_path("pasta")?);
    command
        .args(PASTA.split_whitespace())
        .arg("--pid")
        .arg(folder.pasta())
        .arg("--netns")
        .arg(folder.netns());
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(std::fs::File::create(folder.log()).ok()?);
    let (mut pasta, begun) = (command.spawn().ok()?, Instant::now());
    while folder.trouble().is_some() && runs(&mut pasta) && begun.elapsed() < PATIENCE {
        std::thread::sleep(Duration::from_millis(5));
    }
    Some(pasta)
}

fn runs(child: &mut Child) -> bool {
    matches!(child.try_wait(), Ok(None))
}

fn keep(folder: &Folder, mut pasta: Option<Child>) {
    while folder.keeper().is_some_and(|(pid, _)| pid == std::process::id().cast_signed()) {
        if !pasta.as_mut().is_some_and(runs) {
            pasta = start_pasta(folder);
        }
        std::thread::sleep(WATCH);
    }
    if let Some(mut pasta) = pasta {
        // It may have ended by itself.
        let _ = pasta.kill().and_then(|()| pasta.wait());
    }
}
