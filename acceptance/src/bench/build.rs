//! Compares `docker build`, `import` and `commit` on Gantry and on Debian's latest Docker.

use super::dockerd::Dockerd;
use super::engine::import;
use super::{images, median_ms, table, timed};
use crate::docker::Docker;
use crate::nodes::Nodes;
use crate::{fixtures, forky, image};
use std::path::{Path, PathBuf};
use std::time::Duration;

const ROUNDS: usize = 5;
/// The large build context has `DIRS` directories, each with `FILES` 100-byte files.
const DIRS: usize = 200;
const FILES: usize = 100;

const CASES: [&str; 10] = [
    "20 steps, all run",
    "20 steps, all cached",
    "one file changed, 4 of 20 steps run",
    "20 000 files, first time",
    "20 000 files, all cached",
    "one of 20 000 files changed",
    "docker import of 200 MB in large files",
    "docker commit of the same",
    "docker import of a Debian system",
    "docker commit of the same",
];

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let tree = forky::docker();
    let debian = fixtures::debian("python3");
    let nodes = Nodes::up(1);
    let netns = nodes.playground().netns(1).map_err(|e| e.to_string())?;
    let dockerd = Dockerd::start_from(&tree, &netns, &nodes.registry())?;
    let plugins = serde_json::json!({"cliPluginsExtraDirs": [tree.join("usr/libexec/docker/cli-plugins")]});
    write(&nodes.path("config.json"), &plugins.to_string())?;
    let archives = [(image::sample_rootfs(), "small.tar"), (images::large()?, "large.tar")];
    for (content, name) in &archives {
        std::fs::write(nodes.path(name), content).map_err(|e| format!("write {name}: {e}"))?;
    }
    let client = |socket: &Path| Docker::new(socket, &nodes.path("")).by(tree.join("usr/bin/docker"));
    let mut sides = Vec::new();
    for (name, socket) in [("gantry", nodes.docker(1).socket().to_owned()), ("docker", dockerd.socket())] {
        import(&socket, &nodes.path("small.tar"), &nodes.path(""))?;
        sides.push(Side::new(client(&socket), nodes.path(name))?);
    }
    let own = Docker::new(nodes.docker(1).socket(), &nodes.path("")).by(crate::nodes::gantry());
    let mut cached = Vec::new();
    for round in 0..ROUNDS {
        for side in &mut sides {
            // Background work after a build is charged to the same engine's next case.
            side.many_files(round)?;
            side.twenty_steps(round)?;
            side.layers(6, &nodes.path("large.tar"))?;
            side.layers(8, &debian)?;
        }
        let small = sides[0].dir.join("small").display().to_string();
        cached.push(timed(|| expect(&own, &["build", "-t", "small", &small]))?);
    }
    let [gantry, docker] = sides.as_mut_slice() else { return Err("there are two sides".to_owned()) };
    let rows = CASES.iter().enumerate().map(|(case, name)| {
        let (own, other) = (median_ms(&mut gantry.times[case]), median_ms(&mut docker.times[case]));
        vec![(*name).to_owned(), format!("{own:.0}"), format!("{other:.0}"), format!("{:.2}", own / other)]
    });
    println!("builds by the stock client, {ROUNDS} rounds in turn, medians in ms");
    table(&["case", "gantry", "docker", "gantry's part of it"], &rows.collect::<Vec<_>>());
    println!("`gantry build`, 20 steps, all cached: {:.0} ms", median_ms(&mut cached));
    println!(
        "the archive of 200 MB has {}, and Debian's {}",
        size(&nodes.path("large.tar"))?,
        size(&debian)?
    );
    Ok(())
}

fn size(archive: &Path) -> Result<String, String> {
    let bytes = read(archive)?;
    let entries = tar::Archive::new(bytes.as_slice()).entries().map_or(0, Iterator::count);
    Ok(format!("{entries} entries in {} MB", bytes.len() / 1_000_000))
}

/// An engine under test, with its own build contexts.
struct Side {
    docker: Docker,
    dir: PathBuf,
    /// Timings, indexed by case.
    times: Vec<Vec<Duration>>,
}

impl Side {
    fn new(docker: Docker, dir: PathBuf) -> Result<Side, String> {
        for number in 0..8 {
            write(&dir.join(format!("small/f{number}")), &format!("{number}\n"))?;
        }
        write(&dir.join("tree/Dockerfile"), "FROM bench:1\nCOPY . /c\n")?;
        for (above, file) in (0..DIRS).flat_map(|above| (0..FILES).map(move |file| (above, file))) {
            let content = format!("{:.<99}\n", format!("{} {above} {file} ", dir.display()));
            write(&dir.join(format!("tree/d{above:03}/f{file:02}")), &content)?;
        }
        Ok(Side { docker, dir, times: vec![Vec::new(); CASES.len()] })
    }

    fn time(&mut self, case: usize, arguments: &[&str]) -> Result<(), String> {
        let docker = &self.docker;
        self.times[case].push(timed(|| expect(docker, arguments))?);
        Ok(())
    }

    fn twenty_steps(&mut self, round: usize) -> Result<(), String> {
        let small = self.dir.join("small");
        let mut text = format!("FROM bench:1\nWORKDIR /w\nRUN echo {round} >/n\n");
        for step in 0..7 {
            text += &format!("COPY f{step} /w/\nRUN echo {step} >/r{step}\n");
        }
        text += "COPY f7 /w/\nRUN echo 0 >/s0\nRUN echo 1 >/s1\nRUN echo 2 >/s2\n";
        write(&small.join("Dockerfile"), &text)?;
        write(&small.join("f7"), &format!("start {round}\n"))?;
        let (at, changed) = (small.display().to_string(), small.join("f7"));
        self.time(0, &["build", "-t", "small", &at])?;
        // Client overhead dominates here, and its variance exceeds the difference between the engines.
        for _ in 0..ROUNDS {
            self.time(1, &["build", "-t", "small", &at])?;
        }
        write(&changed, &format!("changed {round}\n"))?;
        self.time(2, &["build", "-t", "small", &at])
    }

    fn many_files(&mut self, round: usize) -> Result<(), String> {
        let tree = self.dir.join("tree");
        let (at, changed) = (tree.display().to_string(), tree.join("d100/f50"));
        if round == 0 {
            self.time(3, &["build", "-t", "tree", &at])?;
        }
        self.time(4, &["build", "-t", "tree", &at])?;
        write(&changed, &format!("changed {round}\n"))?;
        self.time(5, &["build", "-t", "tree", &at])
    }

    /// Times importing an archive (as `case`) and committing the same files (as `case + 1`).
    fn layers(&mut self, case: usize, archive: &Path) -> Result<(), String> {
        self.time(case, &["import", &archive.display().to_string(), "large:1"])?;
        // Put the same files in the container's writable layer.
        expect(&self.docker, &["create", "--name", "changed", "bench:1", "/bin/true"])?;
        let unpacked = self.docker.with_input("cp - changed:/home", &read(archive)?);
        if unpacked.code != 0 {
            return Err(format!("docker cp: {}", unpacked.err));
        }
        self.time(case + 1, &["commit", "changed", "changed:1"])?;
        expect(&self.docker, &["rm", "changed"])?;
        expect(&self.docker, &["rmi", "large:1", "changed:1"])
    }
}

fn expect(docker: &Docker, arguments: &[&str]) -> Result<(), String> {
    let answer = docker.try_run(arguments);
    if answer.code == 0 { Ok(()) } else { Err(format!("docker {}: {}", arguments.join(" "), answer.err)) }
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    let made = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    made.and_then(|()| std::fs::write(path, text)).map_err(|e| format!("write {}: {e}", path.display()))
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|e| format!("read {}: {e}", path.display()))
}
