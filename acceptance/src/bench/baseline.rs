//! The floor is the time below which no engine gets with the stock client. A mock daemon shows it. It answers the requests of
//! `docker run --rm` and `docker exec` from memory, and starts `true` without mounts, cgroups, links, filters or records.

use crate::docker::Docker;
use crate::image;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::process::Command;
use tempfile::TempDir;

/// What the mock does for a start.
#[derive(Debug, Clone, Copy)]
pub enum StartMode {
    /// Nothing, so all time is the client's.
    Nothing,
    /// It runs the program as its own child.
    Process,
    /// The same in a new network namespace.
    Namespace,
}

/// A mock daemon. Its thread ends with the benchmark's process.
pub struct MockDaemon {
    dir: TempDir,
}

impl MockDaemon {
    /// Listens on a socket of its own.
    pub fn new(start: StartMode) -> Result<MockDaemon, String> {
        let dir = tempfile::tempdir().map_err(|e| format!("make a folder for the mock daemon: {e}"))?;
        let listener = UnixListener::bind(dir.path().join("socket"))
            .map_err(|e| format!("listen as the mock daemon: {e}"))?;
        std::thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                // After an error the client misses its answer, and fails.
                std::thread::spawn(move || serve(&connection, start));
            }
        });
        Ok(MockDaemon { dir })
    }

    /// The same client, with the mock as its daemon.
    pub fn client(&self, docker: &Docker) -> Docker {
        docker.at(&self.dir.path().join("socket"))
    }
}

/// Has the fields of all answers that the client reads.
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

/// Reads a request, and gives its first line.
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
        // It ends with the thread of this connection.
        StartMode::Namespace => gantry_linux::netns::unshare_network().map_err(io::Error::other)?,
    }
    // This is the image's own /bin/true.
    let status = Command::new(image::busybox()).arg0("true").status()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}
