//! Compares pulls, `docker logs` and idle memory usage with the latest Docker.
//!
//! `GANTRY_BENCH_PERCENT` scales the workloads down for testing the benchmark itself.

use super::dockerd::{Dockerd, children};
use super::memory::{MemoryKind, processes_with, sum};
use super::{api, engine, images, median_ms, table, timed};
use crate::docker::Docker;
use crate::fake_registry::{FakeRegistry, Layer};
use crate::nodes::Nodes;
use crate::{forky, image};
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::Duration;

const ROUNDS: usize = 3;
const IMAGES: usize = 10;
const LOG_BYTES: usize = 1_000_000_000;
const LOG_LINE: &str = r#"192.0.2.17 - - [25/Dec/2026:18:04:05 +0000] "GET /api/orders/184467?expand=items HTTP/1.1" 200 5123 "https://shop.example/cart" "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0""#;
const CONTAINERS: usize = 1000;
/// Number of clients that start or remove containers concurrently.
const CLIENTS: usize = 4;
/// Time allowed for both daemons to release memory after starting containers.
const SETTLE_DELAY: Duration = Duration::from_secs(15);

/// Runs all three benchmarks and prints the results.
pub fn run() -> Result<(), String> {
    [pulls(), logs(), idle()].into_iter().collect()
}

/// A Gantry node and the latest dockerd, running side by side.
pub(super) struct Pair {
    /// Must be dropped before `nodes`, because it runs in the node's network namespace.
    dockerd: Dockerd,
    pub nodes: Nodes,
    /// Clients for Gantry and Docker, in that order, using the same CLI binary.
    pub sides: [Docker; 2],
    version: String,
}

impl Pair {
    pub fn start() -> Result<Pair, String> {
        let (tree, nodes) = (forky::docker(), Nodes::up(1));
        let netns = nodes.playground().netns(1).map_err(|e| e.to_string())?;
        let dockerd = Dockerd::start_from(&tree, &netns, &nodes.registry())?;
        let own = nodes.docker(1).by(tree.join("usr/bin/docker"));
        let sides = [own.clone(), own.at(&dockerd.socket())];
        let version = format!("Docker {}", sides[1].ok("version --format {{.Server.Version}}"));
        let archive = nodes.path("bench.tar");
        std::fs::write(&archive, image::sample_rootfs()).map_err(|e| format!("write an archive: {e}"))?;
        sides.iter().try_for_each(|side| engine::import(side.socket(), &archive, &nodes.path("config")))?;
        Ok(Pair { dockerd, nodes, sides, version })
    }

    /// Returns the command-line substring that identifies each engine's processes.
    pub fn marks(&self) -> [String; 2] {
        // Shim command lines include the containerd socket, which is next to dockerd's.
        [self.nodes.run_dir(1), self.dockerd.socket().with_file_name("")]
            .map(|path| path.display().to_string())
    }

    /// Prints a table in which each row has a name, Gantry's result and Docker's result.
    pub fn print(&self, rows: &[(&str, [f64; 2])], goal: &str) {
        let row = |(name, [own, other]): &(&str, [f64; 2])| {
            vec![
                (*name).to_owned(),
                format!("{own:.0}"),
                format!("{other:.0}"),
                format!("{:.3}", own / other),
            ]
        };
        let ratio = format!("Gantry / Docker (goal: {goal})");
        table(&["what", "Gantry", &self.version, &ratio], &rows.iter().map(row).collect::<Vec<_>>());
    }

    /// Runs `work` on each engine alternately and returns the median times in milliseconds. `after` is not
    /// timed.
    fn in_turn(
        &self,
        work: impl Fn(&Docker) -> Result<(), String>,
        after: impl Fn(&Docker),
    ) -> Result<[f64; 2], String> {
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            for (side, times) in self.sides.iter().zip(&mut times) {
                // Flush dirty pages so that neither engine pays for the other's writes.
                rustix::fs::sync();
                times.push(timed(|| work(side))?);
                after(side);
            }
        }
        Ok(times.map(|mut times| median_ms(&mut times)))
    }
}

fn scaled(amount: usize) -> usize {
    let percent = std::env::var("GANTRY_BENCH_PERCENT").ok().and_then(|text| text.parse().ok());
    amount * percent.unwrap_or(100) / 100
}

/// Measures pulling ten images, each with two shared layers and one unique layer.
pub fn pulls() -> Result<(), String> {
    let pair = Pair::start()?;
    let shares: Vec<usize> =
        [70_000_000, 40_000_000].into_iter().chain([9_000_000; IMAGES]).map(scaled).collect();
    // Large files would not fit in any layer.
    let files = images::of_this_machine(usize::MAX, 2_000_000)?;
    let archives = deal(&files, &shares).map_err(|e| format!("make layers: {e}"))?;
    let layers: Vec<Layer> = archives.iter().map(|archive| Layer::packed(archive)).collect();
    let registry = FakeRegistry::start(&pair.nodes);
    let add = |(number, own)| registry.add(&format!("app{number}"), &[&layers[0], &layers[1], own]);
    let names: Vec<String> = layers[2..].iter().enumerate().map(add).collect();
    let pull = |side: &Docker, name: &String| images::expect(side, &["pull", "-q", name]);
    let remove = |side: &Docker| drop(side.ok(&format!("rmi {}", names.join(" "))));
    let in_a_row = pair.in_turn(|side| names.iter().try_for_each(|name| pull(side, name)), remove)?;
    let at_once =
        pair.in_turn(|side| together(IMAGES, IMAGES, |number| pull(side, &names[number])), remove)?;
    let megabytes = |archives: &[Vec<u8>]| archives.iter().map(Vec::len).sum::<usize>() / 1_000_000;
    let (common, own) = (megabytes(&archives[..2]), megabytes(&archives[2..]));
    println!(
        "pull of {IMAGES} images with {common} MB in common and {own} MB more in all, gzip, over loopback"
    );
    pair.print(&[("one after the other, ms", in_a_row), ("all at once, ms", at_once)], "0.4 at most");
    Ok(())
}

/// Splits an archive into archives of at most the sizes in `shares`. Each file is added to the one with the
/// most space left.
fn deal(archive: &[u8], shares: &[usize]) -> std::io::Result<Vec<Vec<u8>>> {
    let mut hands: Vec<_> =
        shares.iter().map(|share| (*share as u64, tar::Builder::new(Vec::new()))).collect();
    for entry in tar::Archive::new(archive).entries()? {
        let entry = entry?;
        let widest = hands.iter_mut().max_by_key(|(room, _)| *room);
        let Some((room, hand)) = widest.filter(|(room, _)| *room >= entry.size()) else { continue };
        *room -= entry.size();
        let (mut header, path) = (entry.header().clone(), entry.path()?.into_owned());
        hand.append_data(&mut header, path, entry)?;
    }
    hands.into_iter().map(|(_, hand)| hand.into_inner()).collect()
}

/// Processes the indices `0..count` on `threads` threads.
fn together(
    threads: usize,
    count: usize,
    work: impl Fn(usize) -> Result<(), String> + Sync,
) -> Result<(), String> {
    std::thread::scope(|scope| {
        let work = &work;
        let spawn = |first| scope.spawn(move || (first..count).step_by(threads).try_for_each(work));
        let all: Vec<_> = (0..threads).map(spawn).collect();
        all.into_iter().try_for_each(|one| one.join().map_err(|_| "a client panicked".to_owned())?)
    })
}

/// Measures reading 1 GB of access logs, stored in uncompressed files of the same size by both engines.
pub fn logs() -> Result<(), String> {
    let pair = Pair::start()?;
    let lines = scaled(LOG_BYTES) / (LOG_LINE.len() + 1);
    let (bytes, script) = (lines * (LOG_LINE.len() + 1), format!("yes '{LOG_LINE}' | head -n {lines}"));
    let run = "run -d --name chatty --network none --log-opt max-size=200m --log-opt max-file=20 --log-opt compress=false";
    for side in &pair.sides {
        side.ok_args(&run.split(' ').chain(["bench:1", "/bin/sh", "-c", &script]).collect::<Vec<_>>());
    }
    for side in &pair.sides {
        side.ok("wait chatty");
        check_length(side, bytes)?;
    }
    let read = |side: &Docker| {
        let status = side.command(["logs", "chatty"]).stdout(Stdio::null()).status();
        status
            .is_ok_and(|status| status.success())
            .then_some(())
            .ok_or_else(|| "docker logs failed".to_owned())
    };
    let rates = pair.in_turn(read, |_| ())?.map(|ms| bytes as f64 / 1000.0 / ms);
    println!("docker logs > /dev/null of {} MB in {lines} lines", bytes / 1_000_000);
    pair.print(&[("MB in a second", rates)], "3 at least");
    Ok(())
}

/// Checks that an engine returns the complete log.
fn check_length(side: &Docker, bytes: usize) -> Result<(), String> {
    let mut client = side.spawn("logs chatty");
    let read =
        client.stdout.take().map_or(Ok(0), |mut output| std::io::copy(&mut output, &mut std::io::sink()));
    match client.wait().and(read).map_err(|e| format!("read the log: {e}"))? {
        read if read == bytes as u64 => Ok(()),
        read => Err(format!("the log has {read} bytes instead of {bytes}")),
    }
}

/// Measures each engine's total memory with 1,000 idle containers, excluding the container processes.
pub fn idle() -> Result<(), String> {
    let (pair, count) = (Pair::start()?, scaled(CONTAINERS));
    let mut metrics = [[0.0; 2]; 2];
    for (index, (side, mark)) in pair.sides.iter().zip(pair.marks()).enumerate() {
        let ask = |method: &str, path: String, body: &Value| {
            api::call(side.socket(), method, &path, body).map(drop)
        };
        // Docker's default bridge has too few addresses here, and networking only uses kernel memory.
        let config =
            json!({"Image": "bench:1", "Cmd": ["/bin/sleep", "3600"], "HostConfig": {"NetworkMode": "none"}});
        let started = together(CLIENTS, count, |number| {
            ask("POST", format!("/containers/create?name=idle{number}"), &config)?;
            ask("POST", format!("/containers/idle{number}/start"), &Value::Null)
        });
        std::thread::sleep(SETTLE_DELAY);
        let processes = processes_with(&mark);
        let parents = processes.iter().filter(|pid| !children(**pid).is_empty()).count();
        metrics[0][index] = sum(&processes, MemoryKind::Proportional) as f64 / 1024.0;
        metrics[1][index] = sum(&processes, MemoryKind::Resident) as f64 / 1024.0;
        let remove = |number| ask("DELETE", format!("/containers/idle{number}?force=1"), &Value::Null);
        started.and(together(CLIENTS, count, remove))?;
        if parents < count {
            return Err(format!("only {parents} processes were found beside {count} containers"));
        }
    }
    println!("daemons, monitors and shims with {count} containers that sleep");
    let names = ["MiB, common pages counted once (PSS)", "MiB, common pages counted in each process (RSS)"];
    pair.print(&[(names[0], metrics[0]), (names[1], metrics[1])], "0.125 at most");
    Ok(())
}
