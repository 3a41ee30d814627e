//! Compares `gantry volume move` with `rsync -aHAXS` between the same nodes, while the service keeps
//! rewriting 1% of its files.

use super::table;
use crate::children::ChildGuard;
use crate::cluster::{WAIT_TIMEOUT, running};
use crate::nodes::Nodes;
use crate::wait;
use jiff::Timestamp;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Volume size in MiB when `--count` is not given. Each file is 1 MiB.
pub const DEFAULT_MEBIBYTES: usize = 2048;
const SOURCE: usize = 2;
const TARGET: usize = 3;
const RSYNC_PORT: u16 = 8730;

/// Runs the benchmark and prints the results.
pub fn run(mebibytes: usize) -> Result<(), String> {
    let nodes = Nodes::up(3);
    for node in [SOURCE, TARGET] {
        nodes.import_quick_to_stop(node);
        nodes.docker(node).ok(if node == SOURCE { "volume create data" } else { "volume create rsync" });
    }
    let content = |node: usize, volume: &str| {
        PathBuf::from(nodes.docker(node).ok_args(&[
            "volume",
            "inspect",
            "--format",
            "{{.Mountpoint}}",
            volume,
        ]))
    };
    let (source, copy) = (content(SOURCE, "data"), content(TARGET, "rsync"));
    fill(&source, mebibytes).map_err(|e| format!("fill the volume: {e}"))?;
    let script = format!(
        "while :; do for file in $(seq 1 100 {mebibytes}); do dd if=/dev/urandom of=/data/$file bs=1M count=1 conv=notrunc 2> /dev/null; done; sleep 1; done"
    );
    let create = "service create -d --no-resolve-image --name db --mount src=data,dst=/data sample:1 sh -c";
    nodes.docker(1).ok_args(&create.split(' ').chain([script.as_str()]).collect::<Vec<_>>());
    running(&nodes, 1, "db", 1);
    let (_, old) = nodes.container_of("db");

    let baseline = || {
        let times = rsync(&nodes, &source, &copy)?;
        let emptied = std::fs::remove_dir_all(&copy).and_then(|()| std::fs::create_dir(&copy));
        emptied.map(|()| times).map_err(|e| format!("remove rsync's copy: {e}"))
    };
    // In a VM, the first copy also pays for the host's lazy allocation of memory and disk blocks.
    let (copied, synced) = baseline()?.min(baseline()?);
    rustix::fs::sync();
    let begun = Instant::now();
    nodes.cli(1).ok(&format!("volume move data {}", nodes.hostname(TARGET)));
    let moved = begun.elapsed();
    let time = |node: usize, id: &str, field: &str| {
        let text = nodes.docker(node).ok(&format!("inspect --format {{{{.State.{field}}}}} {id}"));
        text.parse::<Timestamp>().map_err(|e| format!("read {field} of {id}: {e}"))
    };
    let started = time(TARGET, &nodes.container_of("db").1, "StartedAt")?;
    let down = started.duration_since(time(SOURCE, &old, "FinishedAt")?).unsigned_abs();

    println!("{mebibytes} files of 1 MiB");
    let rows = [
        ("rsync -aHAXS", copied, ""),
        ("the same, until the disk has it", synced, ""),
        ("gantry volume move", moved, "1.5"),
        ("from the old container's end to the new one's start", down, "0.2"),
    ];
    let row = |(name, took, target): (&str, Duration, &str)| {
        let (seconds, ratio) = (took.as_secs_f64(), took.div_duration_f64(copied));
        vec![name.to_owned(), format!("{seconds:.2}"), format!("{ratio:.2}"), target.to_owned()]
    };
    table(&["case", "seconds", "share of rsync's time", "target"], &rows.map(row));
    Ok(())
}

fn fill(dir: &Path, files: usize) -> std::io::Result<()> {
    let mut content = vec![0; 1 << 20];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut content)?;
    for file in 1..=files {
        content.rotate_left(1);
        std::fs::write(dir.join(file.to_string()), &content)?;
    }
    Ok(())
}

/// Returns rsync's duration without and with flushing to disk. A volume move includes the flush.
fn rsync(nodes: &Nodes, source: &Path, copy: &Path) -> Result<(Duration, Duration), String> {
    let config = nodes.path("rsyncd.conf");
    let module = format!(
        "[copy]\npath = {}\nuid = 0\ngid = 0\nuse chroot = no\nread only = no\nreverse lookup = no\n",
        copy.display()
    );
    std::fs::write(&config, module).map_err(|e| format!("write rsync's configuration: {e}"))?;
    let mut server = Command::new("rsync");
    server.args([
        "--daemon",
        "--no-detach",
        &format!("--port={RSYNC_PORT}"),
        &format!("--config={}", config.display()),
    ]);
    server.stdin(Stdio::null());
    let _server = ChildGuard(vec![nodes.spawn_on(TARGET, server)]);
    let address = format!("{}:{RSYNC_PORT}", nodes.address(TARGET));
    wait::until("rsync listens", WAIT_TIMEOUT, || {
        nodes.connect_on(SOURCE, &address).map_err(|e| e.to_string())
    });
    let mut client = Command::new("rsync");
    client.args([
        "-aHAXS",
        "--numeric-ids",
        &format!("{}/", source.display()),
        &format!("rsync://{address}/copy/"),
    ]);
    rustix::fs::sync();
    let begun = Instant::now();
    let status = nodes.spawn_on(SOURCE, client).wait().map_err(|e| format!("wait for rsync: {e}"))?;
    let copied = begun.elapsed();
    rustix::fs::sync();
    if status.success() { Ok((copied, begun.elapsed())) } else { Err(format!("rsync: {status}")) }
}
