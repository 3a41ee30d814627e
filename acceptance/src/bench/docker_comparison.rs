//! What somebody notices who switches from the newest Docker: pulls, `docker logs`, and the memory of idle containers.
//!
//! `GANTRY_BENCH_PERCENT` makes everything smaller, to try the benchmark itself.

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
/// Clients that start or remove containers at the same time.
const CLIENTS: usize = 4;
/// Within this time both daemons give back the memory that the starts needed, if they ever do.
const SETTLE_DELAY: Duration = Duration::from_secs(15);

/// Measures all three, and prints the results.
pub fn run() -> Result<(), String> {
    [pulls(), logs(), idle()].into_iter().collect()
}

/// A node with the newest dockerd beside it.
pub(super) struct Pair {
    /// Ends before the node, in whose network it runs.
    dockerd: Dockerd,
    pub nodes: Nodes,
    /// The same client for Gantry and for Docker.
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

    /// What stands in the command lines of each side's own processes.
    pub fn marks(&self) -> [String; 2] {
        // Shims name the socket of their containerd, which lies beside that of dockerd.
        [self.nodes.run_dir(1), self.dockerd.socket().with_file_name("")]
            .map(|path| path.display().to_string())
    }

    /// Prints rows of a name, Gantry's figure and Docker's.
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

    /// The median milliseconds of some work on each side, in turn. `after` is not counted.
    fn in_turn(
        &self,
        work: impl Fn(&Docker) -> Result<(), String>,
        after: impl Fn(&Docker),
    ) -> Result<[f64; 2], String> {
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            for (side, times) in self.sides.iter().zip(&mut times) {
                // Nobody pays for what the other side has left to write.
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

/// Ten images with two layers in common, and one of their own each.
pub fn pulls() -> Result<(), String> {
    let pair = Pair::start()?;
    let shares: Vec<usize> =
        [70_000_000, 40_000_000].into_iter().chain([9_000_000; IMAGES]).map(scaled).collect();
    // Large files would fit into no layer.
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

/// Deals the files of an archive to several of at most these sizes, each to the one with the most room.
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

/// Does some work for each number, with so many threads.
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

/// A gigabyte of a web server's lines, in plain files of the same size on both sides.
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

/// Checks that a side has the whole log.
fn check_length(side: &Docker, bytes: usize) -> Result<(), String> {
    let mut client = side.spawn("logs chatty");
    let read =
        client.stdout.take().map_or(Ok(0), |mut output| std::io::copy(&mut output, &mut std::io::sink()));
    match client.wait().and(read).map_err(|e| format!("read the log: {e}"))? {
        read if read == bytes as u64 => Ok(()),
        read => Err(format!("the log has {read} bytes instead of {bytes}")),
    }
}

/// All processes of each engine with a thousand sleeping containers, without the containers' own.
pub fn idle() -> Result<(), String> {
    let (pair, count) = (Pair::start()?, scaled(CONTAINERS));
    let mut metrics = [[0.0; 2]; 2];
    for (index, (side, mark)) in pair.sides.iter().zip(pair.marks()).enumerate() {
        let ask = |method: &str, path: String, body: &Value| {
            api::call(side.socket(), method, &path, body).map(drop)
        };
        // Docker's default bridge here has too few addresses, and networks cost only the kernel's memory.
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
