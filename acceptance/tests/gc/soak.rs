//! Simulates a year on a CI server, as fast as the daemon allows.
//!
//! Each day has ten jobs, two at a time, each with a single-use image. Most jobs do not clean up. Some images
//! are used daily, one weekly, and one by a service with no tasks. `GANTRY_YEAR=1` runs the full year on a 2
//! GB disk. The default is six weeks on a disk one eighth that size.

use crate::gc::{MB, Server, exists};
use acceptance::bench::api::call;
use acceptance::docker::Docker;
use acceptance::fake_registry::{FakeRegistry, Layer};
use acceptance::suite::{Case, full};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub const CASES: &[Case<()>] =
    &[full("in a year of a CI server the disk never fills, and nothing wanted is pulled twice", |()| play())];

const RUNNERS: usize = 2;
const JOBS_OF_A_RUNNER: usize = 5;
/// Ages are scaled down because a simulated day takes under a second. The watermarks keep their defaults.
const SETTINGS: &str = "min-age=0s scratch-min-age=0s volume-age=1s interval=5s";

fn play() {
    let is_whole = std::env::var_os("GANTRY_YEAR").is_some();
    let (days, megabytes, layer) = if is_whole { (365, 2048, 3 * MB / 2) } else { (42, 256, 2 * MB / 3) };
    let server = Server::start(megabytes, SETTINGS);
    let docker = server.docker();
    docker.ok(&format!("swarm init --advertise-addr {}", server.nodes.address(1)));
    let [resting, weekly] = ["resting", "weekly"].map(|name| server.pull(name, layer));
    docker.ok(&format!("service create -d --name resting --replicas 0 {resting}"));
    docker.ok_args(&[
        "run",
        "--rm",
        "--network=none",
        "-v",
        "results:/r",
        &weekly,
        "sh",
        "-c",
        "echo kept >/r/f",
    ]);
    let daily = ["compiler", "database"].map(|name| server.offer(name, 2 * layer));

    let fullest = watching(&server, || {
        for day in 0..days {
            play_day(&server, day, layer, &daily);
            if day % 7 == 0 {
                let context = server.context(&format!("FROM {weekly}\nRUN seq {day} 100000 > /built"));
                server.nodes.cli(1).ok(&format!("build -q -t app:latest {context}"));
            }
        }
    });

    let (pulled, left) =
        (days * RUNNERS * JOBS_OF_A_RUNNER, docker.list("images/json").expect("images").len());
    let written = pulled * 2 * layer / MB;
    println!(
        "  {days} days, {pulled} images of {written} MB on {megabytes} MB: {fullest} % at most, {left} are left"
    );
    assert!(written > 2 * megabytes && (75..98).contains(&fullest), "the disk was {fullest} % full");
    assert_eq!(server.registry.fetched_twice(), [""; 0]);
    assert!(exists(docker, "image", &resting));
    assert_eq!(docker.ok("run --rm --network none -v results:/r app:latest cat /r/f"), "kept");
}

/// Returns the peak disk usage during `work`, in percent.
fn watching(server: &Server, work: impl FnOnce()) -> u64 {
    /// Stops the sampling on drop, even after a panic.
    struct StopGuard<'a>(&'a AtomicBool);
    impl Drop for StopGuard<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (is_over, disk) = (AtomicBool::new(false), &server.disk);
    std::thread::scope(|scope| {
        let look = || {
            std::thread::sleep(Duration::from_millis(5));
            (!is_over.load(Ordering::Relaxed)).then(|| disk.used())
        };
        let watch = scope.spawn(move || std::iter::from_fn(look).max());
        let over = StopGuard(&is_over);
        work();
        drop(over);
        watch.join().expect("no panic").unwrap_or(0)
    })
}

fn play_day(server: &Server, day: usize, layer: usize, daily: &[String; RUNNERS]) {
    let (docker, registry, base) = (server.docker(), &server.registry, &server.base);
    std::thread::scope(|scope| {
        for (runner, tool) in daily.iter().enumerate() {
            scope.spawn(move || {
                run(docker, tool, "true", Some("?v=1"));
                for job in 0..JOBS_OF_A_RUNNER {
                    one_job(docker, registry, base, &format!("job{day}-{runner}-{job}"), job, layer);
                }
            });
        }
    });
}

fn one_job(docker: &Docker, registry: &FakeRegistry, base: &Layer, name: &str, number: usize, size: usize) {
    let layer = Layer::of_size(name, size);
    let image = registry.add(name, &[base, &layer]);
    let script = format!("cat /{name} >/dev/null && seq 5000 >/scratch/out && seq 5000 >/tmp/out && seq 20");
    // One job in five cleans up, one leaves its volume, and the others leave their containers, too.
    run(docker, &image, &script, ["?v=1", ""].get(number).copied());
    registry.forget(&layer);
}

/// Runs a script like `docker run`, pulling the image if it is missing. `removal` is the query string for
/// deleting the container, or `None` to keep it.
fn run(docker: &Docker, image: &str, script: &str, removal: Option<&str>) {
    let ask = |method: &str, path: &str, body: &Value| call(docker.socket(), method, path, body);
    let must = |method: &str, path: &str| {
        ask(method, path, &Value::Null).unwrap_or_else(|reason| panic!("{reason}"))
    };
    let config = json!({
        "Image": image,
        "Cmd": ["sh", "-c", script],
        "Volumes": {"/scratch": {}},
        "HostConfig": {"NetworkMode": "none"},
    });
    let created = ask("POST", "/containers/create", &config).or_else(|_| {
        let told = must("POST", &format!("/images/create?fromImage={image}")).body;
        assert!(!told.contains("errorDetail"), "{told}");
        ask("POST", "/containers/create", &config)
    });
    let id =
        created.unwrap_or_else(|reason| panic!("{reason}")).json()["Id"].as_str().expect("an id").to_owned();
    must("POST", &format!("/containers/{id}/start"));
    assert_eq!(must("POST", &format!("/containers/{id}/wait")).json()["StatusCode"], 0, "{image}");
    if let Some(query) = removal {
        must("DELETE", &format!("/containers/{id}{query}"));
    }
}
