//! Benchmarks the registry's S3 backend: pulls from MinIO versus local storage, and memory usage under
//! concurrent pushes.

mod message;
mod sink;

use super::images::{expect, large};
use super::{median_ms, table, timed};
use crate::children::ChildGuard;
use crate::nodes::{Nodes, gantry};
use crate::object_store::{ObjectStore, Transport};
use crate::random::Random;
use crate::wait;
use gantry_model::digest::Digest;
use message::Message;
use sha2::{Digest as _, Sha256};
use std::io::{self, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const ROUNDS: usize = 5;
const CLIENTS: u8 = 50;
/// Blobs are built from 1 MB chunks.
const CHUNK_SIZE: usize = 1_000_000;
/// The name, registry port and flags of each storage configuration.
const BACKENDS: [(&str, u16, &[&str]); 3] = [
    ("folder", 5601, &[]),
    ("S3, redirected", 5602, &["--storage=s3://tests/one"]),
    ("S3, through the registry", 5603, &["--storage=s3://tests/two", "--no-redirect"]),
];

/// Runs both benchmarks and prints the results.
pub fn run() -> Result<(), String> {
    pulls().and(pushes())
}

/// A blob of repeated chunks, plus a final byte that makes its digest unique.
#[derive(Clone)]
struct Blob {
    piece: Vec<u8>,
    pieces: usize,
    hashed: Sha256,
}

impl Blob {
    fn new(pieces: usize) -> Blob {
        let mut random = Random::new(1);
        let piece: Vec<u8> = (0..CHUNK_SIZE).map(|_| random.below(256) as u8).collect();
        let hashed = (0..pieces).fold(Sha256::new(), |hasher, _| hasher.chain_update(&piece));
        Blob { piece, pieces, hashed }
    }

    /// Pushes the blob like Docker does, sending the digest last.
    fn push(&self, connection: TcpStream, last: u8) -> io::Result<Digest> {
        let digest = Digest::from_bytes(self.hashed.clone().chain_update([last]).finalize().into());
        let mut link = BufReader::new(connection);
        message::ask(link.get_mut(), "POST", "/v2/bench/blobs/uploads/", "x", 0)?;
        let location = Message::read(&mut link)?.with_status("202")?.header("location").to_owned();
        message::ask(link.get_mut(), "PATCH", &location, "x", self.pieces * CHUNK_SIZE + 1)?;
        (0..self.pieces).try_for_each(|_| link.get_mut().write_all(&self.piece))?;
        link.get_mut().write_all(&[last])?;
        Message::read(&mut link)?.with_status("202")?;
        message::ask(link.get_mut(), "PUT", &format!("{location}?digest={digest}"), "x", 0)?;
        Message::read(&mut link)?.with_status("201").map(|_| digest)
    }
}

/// Fetches a URL, following a redirect.
fn fetch(nodes: &Nodes, url: &str) -> io::Result<u64> {
    let (host, path) = url.trim_start_matches("http://").split_once('/').unwrap_or_default();
    let mut link = BufReader::with_capacity(CHUNK_SIZE, nodes.connect_on(1, host)?);
    message::ask(link.get_mut(), "GET", &format!("/{path}"), host, 0)?;
    let answer = Message::read(&mut link)?;
    match answer.header("location") {
        "" => Ok(answer.with_status("200")?.length),
        next => fetch(nodes, next),
    }
}

/// Measures image pulls and blob downloads.
pub fn pulls() -> Result<(), String> {
    let nodes = Nodes::up(1);
    let store = ObjectStore::start(&nodes, Transport::Plain);
    let _registries = BACKENDS.map(|(_, port, flags)| store.registry(&nodes, port, flags));
    let (docker, archive, blob) = (nodes.docker(1), nodes.path("large.tar"), Blob::new(500));
    std::fs::write(&archive, large()?).map_err(|e| format!("write {}: {e}", archive.display()))?;
    expect(docker, &["import", &archive.display().to_string(), "large"])?;
    let mut targets = Vec::new();
    for (_, port, _) in BACKENDS {
        let (host, name) = (format!("127.0.0.1:{port}"), format!("127.0.0.1:{port}/large:1"));
        [&["tag", "large", &name][..], &["push", &name], &["rmi", &name]]
            .iter()
            .try_for_each(|it| expect(docker, it))?;
        let digest = nodes.connect_on(1, &host).and_then(|connection| blob.push(connection, 0));
        let digest = digest.map_err(|e| format!("push a blob to {host}: {e}"))?;
        targets.push((name, format!("http://{host}/v2/bench/blobs/{digest}"), Vec::new(), Vec::new()));
    }
    expect(docker, &["rmi", "large"])?;
    for _ in 0..ROUNDS {
        for (name, url, pulls, downloads) in &mut targets {
            pulls.push(timed(|| expect(docker, &["pull", "-q", name]))?);
            expect(docker, &["rmi", name])?;
            downloads.push(timed(|| fetch(&nodes, url).map_err(|e| format!("fetch {url}: {e}")))?);
        }
    }
    let times: Vec<_> =
        targets.iter_mut().map(|(.., pulls, downloads)| (median_ms(pulls), median_ms(downloads))).collect();
    let row = |((way, ..), (pull, download)): (&(&str, u16, &[&str]), &(f64, f64))| {
        let metrics =
            [(*pull, 0), (times[0].0 / pull, 2), (500_000.0 / download, 0), (times[0].1 / download, 2)];
        [(*way).to_owned()]
            .into_iter()
            .chain(metrics.map(|(value, digits)| format!("{value:.digits$}")))
            .collect()
    };
    println!(
        "pull of a 200 MB image (goal: 0.8 of the folder's rate), and download of 500 MB that are thrown away;"
    );
    println!("MinIO on the same machine, medians of {ROUNDS} rounds in turn");
    let head = ["storage", "pull, ms", "rate / folder's", "download, MB/s", "rate / folder's"];
    table(&head, &BACKENDS.iter().zip(&times).map(row).collect::<Vec<_>>());
    Ok(())
}

/// Returns a field of `/proc/PID/status` in megabytes.
fn megabytes(process: u32, name: &str) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let value = status
        .lines()
        .find_map(|line| line.strip_prefix(name)?.split_whitespace().nth(1)?.parse::<f64>().ok());
    value.unwrap_or_default() * 1024.0 / 1e6
}

/// Measures concurrent pushes of 1 GB (or `GANTRY_MEGABYTES`) each. The bucket discards the data, which would
/// not fit on disk.
pub fn pushes() -> Result<(), String> {
    let failed = |e: io::Error| format!("push to a registry on S3: {e}");
    let (dir, bucket) = (tempfile::tempdir().map_err(failed)?, sink::start().map_err(failed)?);
    let address = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).map_err(failed)?;
    let mut command = Command::new(gantry());
    command.args([
        "registry",
        &format!("--listen={address}"),
        &format!("--storage=s3://b?endpoint=http://{bucket}"),
    ]);
    command.arg("--data").arg(dir.path()).envs([("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")]);
    let registry = ChildGuard(vec![command.stdout(Stdio::null()).spawn().map_err(failed)?]);
    wait::until("the registry listens", Duration::from_secs(60), || {
        TcpStream::connect(address).map_err(failed)
    });
    let pieces = std::env::var("GANTRY_MEGABYTES").ok().and_then(|text| text.parse().ok()).unwrap_or(1000);
    let (process, blob) = (registry.0[0].id(), &Blob::new(pieces));
    let (idle, began, mut anonymous) = (megabytes(process, "VmRSS"), Instant::now(), 0.0_f64);
    std::thread::scope(|scope| {
        let push = |client| scope.spawn(move || blob.push(TcpStream::connect(address)?, client));
        let clients: Vec<_> = (0..CLIENTS).map(push).collect();
        while !clients.iter().all(|client| client.is_finished()) {
            anonymous = anonymous.max(megabytes(process, "RssAnon"));
            std::thread::sleep(Duration::from_millis(100));
        }
        clients.into_iter().try_for_each(|client| client.join().expect("a client").map(drop))
    })
    .map_err(failed)?;
    println!("\n{CLIENTS} clients push {pieces} MB each at once (goal: 64 MB)");
    let metrics = [idle, megabytes(process, "VmHWM"), anonymous, began.elapsed().as_secs_f64()];
    let head =
        ["resident before, MB", "resident at most, MB", "of that not the program's file, MB", "seconds"];
    table(&head, &[metrics.map(|figure| format!("{figure:.1}")).to_vec()]);
    Ok(())
}
