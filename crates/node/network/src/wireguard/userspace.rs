//! Starts and configures wireguard-go, for kernels without WireGuard. The protocol is described at
//! <https://www.wireguard.com/xplatform/>.

use gantry_linux::netlink::wireguard::{Key, Update};
use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const PROGRAM: &str = "wireguard-go";
/// Timeout for the process to start listening, and to answer a request.
const TIMEOUT: Duration = Duration::from_secs(5);

fn connect(device: &str) -> io::Result<UnixStream> {
    UnixStream::connect(format!("/var/run/wireguard/{device}.sock"))
}

/// Starts a process that creates `device` in the calling thread's network namespace. The process outlives the
/// daemon, and exits when the device is deleted.
pub fn start(device: &str, log: &Path) -> io::Result<()> {
    let mut command = Command::new(PROGRAM);
    command.args(["--foreground", device]).current_dir("/").process_group(0);
    // The process prints an advertisement unless this variable is set too.
    command.env("WG_PROCESS_FOREGROUND", "1").env("LOG_LEVEL", "silent");
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(std::fs::File::create(log)?);
    let mut child = command.spawn().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => io::Error::other(format!(
            "this node's kernel does not support WireGuard, and {PROGRAM} is not installed. Load the \
             wireguard module, or install the {PROGRAM} package"
        )),
        _ => error,
    })?;
    let deadline = Instant::now() + TIMEOUT;
    while connect(device).is_err() {
        if Instant::now() > deadline {
            child.kill()?;
        }
        if let Some(status) = child.try_wait()? {
            return Err(io::Error::other(format!(
                "{PROGRAM} failed to start ({status}); see {}",
                log.display()
            )));
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    std::thread::spawn(move || child.wait());
    Ok(())
}

/// Applies `update` to a running process.
pub fn configure(device: &str, update: &Update) -> io::Result<()> {
    let hex = |key: &Key| key.iter().fold(String::new(), |text, byte| text + &format!("{byte:02x}"));
    let mut request = String::from("set=1\n");
    if let Some((key, port)) = &update.identity {
        let _ = writeln!(request, "private_key={}\nlisten_port={port}", hex(key));
    }
    for (key, peer) in &update.peers {
        let _ = writeln!(request, "public_key={}", hex(key));
        let _ = match peer {
            None => writeln!(request, "remove=true"),
            Some(peer) => writeln!(
                request,
                "endpoint={}\nreplace_allowed_ips=true\nallowed_ip={}/32\npersistent_keepalive_interval={}",
                peer.endpoint, peer.address, peer.keepalive
            ),
        };
    }
    let mut stream = connect(device)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    writeln!(stream, "{request}")?;
    let mut reply = String::new();
    BufReader::new(stream).read_line(&mut reply)?;
    match reply.trim().strip_prefix("errno=").and_then(|code| code.parse::<i32>().ok()) {
        Some(0) => Ok(()),
        Some(code) => Err(io::Error::from_raw_os_error(code.saturating_abs())),
        None => Err(io::Error::other(format!("{PROGRAM} sent an invalid reply"))),
    }
}
