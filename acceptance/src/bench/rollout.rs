//! Compares the distribution of images with that of the older `gantry` at `GANTRY_BEFORE`.

use super::{median_ms, table, timed};
use crate::image::{Image, filled_rootfs};
use crate::nodes::{Nodes, Setup, gantry};
use crate::registry_link::{self, RegistryLink};
use crate::{cluster, wait};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The number of files in the 80 MB image when `--count` is not given.
pub const DEFAULT_FILES: usize = 8_000;
const NODES: usize = 8;
const IMAGE_BYTES: usize = 80_000_000;
const LAYER_BYTES: usize = 200_000_000;
const LAYER_FILES: usize = 20_000;
const PULL_ROUNDS: usize = 7;
const TIMEOUT: Duration = Duration::from_mins(10);

/// Runs all parts of the benchmark and prints the results.
pub fn run(files: usize) -> Result<(), String> {
    time(files)?;
    let builds = builds()?;
    let received = [rebuilt_layer(&builds[0])?, rebuilt_layer(&builds[1])?];
    print(&[
        ("200 MB with 1% of its files changed: MB to each node", received, "0.05"),
        ("a pull on a single node (ms)", single_pulls(&builds, files)?, "1"),
    ]);
    Ok(())
}

/// Measures only the rollout of an image with `files` files, and prints the results.
pub fn time(files: usize) -> Result<(), String> {
    let builds = builds()?;
    let (old, new) = (rollout(&builds[0], files)?, rollout(&builds[1], files)?);
    print(&[
        (&format!("80 MB in {files} files, until eight tasks run (s)"), [old.seconds, new.seconds], "0.25"),
        ("floor: `docker pull` on all nodes without the slow link (s)", [old.floor, new.floor], ""),
        ("copies from the registry", [old.copies, new.copies], "1.3 copies"),
    ]);
    Ok(())
}

fn builds() -> Result<[PathBuf; 2], String> {
    let before = std::env::var_os("GANTRY_BEFORE").ok_or("GANTRY_BEFORE must name the older gantry")?;
    Ok([before.into(), gantry()])
}

fn print(rows: &[(&str, [f64; 2], &str)]) {
    let row = |&(name, [old, new], target): &(&str, [f64; 2], &str)| {
        vec![
            name.into(),
            format!("{old:.1}"),
            format!("{new:.1}"),
            format!("{:.3}", new / old),
            target.into(),
        ]
    };
    table(&["case", "before", "now", "ratio", "target"], &Vec::from_iter(rows.iter().map(row)));
}

fn up(build: &Path, count: usize) -> Nodes {
    Setup::new(count).flags(&[registry_link::FLAG]).run_by(build.to_owned()).up()
}

fn import(nodes: &Nodes, name: &str, rootfs: &[u8]) {
    let image = Image::new(rootfs).change(r#"CMD ["/bin/sleep", "100000"]"#);
    image.change("STOPSIGNAL SIGKILL").import(nodes.docker(1), name);
}

/// Puts the 80 MB image into the registry, and on no node.
fn publish(nodes: &Nodes, files: usize) -> String {
    let name = format!("{}/app:1", nodes.registry());
    import(nodes, &name, &filled_rootfs(files, IMAGE_BYTES / files.max(1), 0));
    nodes.docker(1).ok(&format!("push {name}"));
    nodes.docker(1).ok(&format!("rmi {name}"));
    name
}

struct Rollout {
    seconds: f64,
    /// The seconds that this machine needs to store the image on all nodes.
    floor: f64,
    copies: f64,
}

fn rollout(build: &Path, files: usize) -> Result<Rollout, String> {
    let nodes = up(build, NODES);
    let (docker, link, name) = (nodes.docker(1), RegistryLink::start(&nodes, 100), publish(&nodes, files));
    let on_all = |line: &str| {
        let spawned = Vec::from_iter(nodes.all().iter().map(|docker| docker.spawn(line)));
        spawned.into_iter().try_for_each(|mut child| match wait::finish(&mut child) {
            Ok(output) if output.status.success() => Ok(()),
            other => Err(format!("docker {line}: {other:?}")),
        })
    };
    rustix::fs::sync();
    let took = timed(|| {
        docker.ok(&format!("service create -d --name web --mode global {}/app:1", link.host));
        wait::until("all tasks run", TIMEOUT, || {
            let tasks = docker.list("tasks")?;
            wait::that(tasks.iter().filter(|task| task["Status"]["State"] == "running").count() == NODES, "")
        });
        Ok(())
    })?;
    let sent = link.take_bytes();
    cluster::remove(&nodes, "web");
    on_all("image prune -af")?;
    rustix::fs::sync();
    let floor = timed(|| on_all(&format!("pull -q {name}")))?;
    docker.ok("image prune -af");
    docker.ok(&format!("pull {}/app:1", link.host));
    let copies = sent as f64 / link.take_bytes() as f64;
    Ok(Rollout { seconds: took.as_secs_f64(), floor: floor.as_secs_f64(), copies })
}

/// Returns the most megabytes that a node receives for the second version of a layer.
fn rebuilt_layer(build: &Path) -> Result<f64, String> {
    let nodes = up(build, NODES);
    let file = nodes.path("compose.yaml");
    std::fs::write(&file, "services: {web: {image: 'built:1', deploy: {mode: global}}}")
        .map_err(|e| format!("write {}: {e}", file.display()))?;
    let deploy = |version| {
        import(&nodes, "built:1", &filled_rootfs(LAYER_FILES, LAYER_BYTES / LAYER_FILES, version));
        let before = Vec::from_iter((2..=NODES).map(|number| nodes.received_bytes(number)));
        let mut up = nodes.docker(1).by(build.to_owned()).command(["up", "-p", "shop", "-f"]);
        wait::stdout_within(up.arg(&file), TIMEOUT);
        (2..=NODES).zip(before).map(|(number, before)| nodes.received_bytes(number) - before).max()
    };
    deploy(1);
    Ok(deploy(2).unwrap_or_default() as f64 / 1e6)
}

/// Returns the median time of `docker pull` for each build, in milliseconds.
fn single_pulls(builds: &[PathBuf; 2], files: usize) -> Result<[f64; 2], String> {
    let sides = builds.each_ref().map(|build| up(build, 1));
    let (names, mut times) = (sides.each_ref().map(|nodes| publish(nodes, files)), [Vec::new(), Vec::new()]);
    for _ in 0..PULL_ROUNDS {
        for ((nodes, name), times) in sides.iter().zip(&names).zip(&mut times) {
            rustix::fs::sync();
            times.push(timed(|| Ok(nodes.docker(1).ok(&format!("pull {name}"))))?);
            nodes.docker(1).ok(&format!("rmi {name}"));
        }
    }
    Ok(times.map(|mut times| median_ms(&mut times)))
}
