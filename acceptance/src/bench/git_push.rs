//! Compares the time from a push to the start of its build with the `gantry` at `GANTRY_BEFORE`.
//!
//! The build's first step downloads a URL from this process, which notes the time and refuses it.

use super::previous_build::{row, sides};
use super::{median_ms, table};
use crate::children::ChildGuard;
use crate::docker::Docker;
use crate::nodes::Nodes;
use crate::wait;
use rustix::net::sockopt;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const ROUNDS: usize = 5;
const FILES: usize = 20_000;
const FILE_SIZE: usize = 10_000;
const TIMEOUT: Duration = Duration::from_mins(5);

fn git(dir: &Path, line: &str) {
    let mut git = Command::new("git");
    git.current_dir(dir).args([
        "-c",
        "user.name=Test",
        "-c",
        "user.email=test@example.org",
        "-c",
        "gc.auto=0",
    ]);
    wait::stdout_within(git.args(line.split(' ')), TIMEOUT);
}

/// Writes hexadecimal text, which compresses to about half.
fn create_repository(dir: &Path) -> io::Result<()> {
    let (mut random, mut bytes) = (std::fs::File::open("/dev/urandom")?, vec![0; FILE_SIZE]);
    for number in 0..FILES {
        let parent = dir.join(format!("files/{}", number / 100));
        std::fs::create_dir_all(&parent)?;
        random.read_exact(&mut bytes)?;
        let text = Vec::from_iter(bytes.iter().map(|byte| b"0123456789abcdef"[usize::from(byte % 16)]));
        std::fs::write(parent.join(number.to_string()), text)?;
    }
    std::fs::write(dir.join("compose.yaml"), "services: {web: {build: .}}")?;
    ["init -q --initial-branch=main", "add .", "commit -qm first", "gc -q"]
        .iter()
        .for_each(|line| git(dir, line));
    Ok(())
}

/// Commits a change, has the node check the repository, and returns the time until the build has started.
fn push(nodes: &Nodes, cli: &Docker, dir: &Path, command: &str) -> io::Result<Duration> {
    let listener = TcpListener::bind((nodes.outside_address(), 0))?;
    // This limits `accept`.
    sockopt::set_socket_timeout(&listener, sockopt::Timeout::Recv, Some(TIMEOUT))?;
    std::fs::write(
        dir.join("Dockerfile"),
        format!("FROM scratch\nADD http://{}/ /file\n", listener.local_addr()?),
    )?;
    ["add Dockerfile", "commit -qm change"].iter().for_each(|line| git(dir, line));
    let (start, mut client) = (Instant::now(), ChildGuard(vec![cli.spawn(command)]));
    let (mut request, _) = listener.accept()?;
    let elapsed = start.elapsed();
    request.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n")?;
    drop(listener);
    client.0[0].wait().map(|_| elapsed)
}

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let (sides, mut rows) = (sides()?, Vec::new());
    let (dir, mut servers) = (sides[0].path("large"), ChildGuard(Vec::new()));
    let before = std::env::var_os("GANTRY_BEFORE").unwrap_or_default();
    let clients = [sides[0].docker(1).by(before.into()), sides[1].cli(1)];
    let mut measure = || -> io::Result<()> {
        create_repository(&dir)?;
        for (nodes, cli) in sides.iter().zip(&clients) {
            let address = TcpListener::bind((nodes.outside_address(), 0))?.local_addr()?;
            // `git daemon` would start this as a child, which outlives it.
            let programs = wait::stdout(Command::new("git").arg("--exec-path"));
            let mut daemon = Command::new(Path::new(programs.trim()).join("git-daemon"));
            daemon.args(["--export-all", &format!("--base-path={}", sides[0].path("").display())]);
            servers.0.push(
                daemon
                    .args([format!("--listen={}", address.ip()), format!("--port={}", address.port())])
                    .spawn()?,
            );
            wait::until("the server listens", TIMEOUT, || {
                TcpStream::connect(address).map_err(|e| e.to_string())
            });
            push(nodes, cli, &dir, &format!("git add --poll 0 large git://{address}/large"))?;
        }
        // The first step starts only when the builder has received the whole context.
        for (case, ignored) in [("all files in the context", ""), ("an empty context", "files")] {
            std::fs::write(dir.join(".dockerignore"), ignored)?;
            git(&dir, "add .dockerignore");
            let mut times = [Vec::new(), Vec::new()];
            for _ in 0..ROUNDS {
                for ((nodes, cli), times) in sides.iter().zip(&clients).zip(&mut times) {
                    times.push(push(nodes, cli, &dir, "git redeploy large")?);
                }
            }
            let [before, now] = times.map(|mut times| median_ms(&mut times));
            rows.push(row(case, before, now));
        }
        Ok(())
    };
    measure().map_err(|error| error.to_string())?;
    let case = format!("push to {} MB in {FILES} files, median of {ROUNDS}", FILES * FILE_SIZE / 1_000_000);
    table(&[&case, "before ms", "now ms", "ratio"], &rows);
    Ok(())
}
