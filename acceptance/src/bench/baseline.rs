//! A mock daemon that measures the lower bound on latency for any engine driven by the Docker CLI.
//!
//! It serves canned responses to `docker run --rm` and `docker exec`, and runs `true` without mounts,
//! cgroups, network interfaces, filters or persistent state.

use crate::docker::Docker;
use crate::image;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::process::Command;
use tempfile::TempDir;

/// How the mock daemon handles a start request.
#[derive(Debug, Clone, Copy)]
pub enum StartMode {
    /// Does nothing, so only client overhead is measured.
    Nothing,
    /// Runs the command as a child process.
    Process,
    /// Runs the command as a child process in a new network namespace.
    Namespace,
}

/// A mock daemon whose thread runs until the benchmark exits.
pub struct MockDaemon {
    dir: TempDir,
}

impl MockDaemon {
    /// Starts a mock daemon on a temporary socket.
    pub fn new(start: StartMode) -> Result<MockDaemon, String> {
        let dir = tempfile::tempdir().map_err(|e| format!("make a folder for the mock daemon: {e}"))?;
        let listener = UnixListener::bind(dir.path().join("socket"))
            .map_err(|e| format!("listen as the mock daemon: {e}"))?;
        std::thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                // Errors surface in the client, which fails when it gets no response.
                std::thread::spawn(move || serve(&connection, start));
            }
        });
        Ok(MockDaemon { dir })
    }

    /// Returns a copy of `docker` that connects to the mock daemon.
    pub fn client(&self, docker: &Docker) -> Docker {
        docker.at(&self.dir.path().join("socket"))
    }
}

/// The union of all response fields that the client reads.
const RESPONSE_BODY: &str =
    r#"{"Id":"mock","Warnings":[],"StatusCode":0,"ExitCode":0,"State":{"Running":true}}"#;

fn serve(mut connection: &UnixStream, start: StartMode) -> io::Result<()> {
    let mut requests = BufReader::new(connection);
    while let Some(line) = next(&mut requests)? {
        let path = line.split([' ', '?']).nth(1).unwrap_or_default();
        if path.ends_with("/start") {
            run(start)?;
        }
        if path.ends_with("/attach") || path.ends_with("/exec/mock/start") {
            return connection
                .write_all(b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n");
        }
        let body = if line.starts_with("HEAD") { "" } else { RESPONSE_BODY };
        let head = "HTTP/1.1 200 OK\r\nApi-Version: 1.41\r\nOstype: linux\r\nContent-Type: application/json";
        connection.write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())?;
    }
    Ok(())
}

/// Reads a request and returns its request line.
fn next(requests: &mut impl BufRead) -> io::Result<Option<String>> {
    let head = requests.lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
    let head = head.collect::<io::Result<Vec<_>>>()?;
    let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    io::copy(&mut requests.take(length.unwrap_or(0)), &mut io::sink())?;
    Ok(head.into_iter().next())
}

fn run(start: StartMode) -> io::Result<()> {
    match start {
        StartMode::Nothing => return Ok(()),
        StartMode::Process => {}
        // The namespace is destroyed when this connection's thread exits.
        StartMode::Namespace => gantry_linux::netns::unshare_network().map_err(io::Error::other)?,
    }
    // This is the image's own /bin/true.
    let status = Command::new(image::busybox()).arg0("true").status()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}
