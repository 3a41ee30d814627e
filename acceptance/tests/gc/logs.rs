//! Rotated logs are compressed and read back transparently.

use crate::gc::Server;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::Docker;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;

pub const CASES: &[Case<()>] = &[
    case("old logs are compressed, and read like new ones", |()| compressed()),
    full("a log has no hole while it rotates, is compressed, and the daemon is killed", |()| under_fire()),
];

fn log_path(docker: &Docker, container: &str) -> PathBuf {
    docker.inspect(container)["LogPath"].as_str().expect("a path").into()
}

/// Returns the suffixes of a log's rotated files, in order.
fn rotated(path: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(path.parent().expect("a folder")).expect("the folder").flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut endings: Vec<String> =
        names.filter_map(|name| Some(name.split_once(".log.")?.1.to_owned())).collect();
    endings.sort();
    endings
}

/// Asserts that the lines are consecutive numbers, and returns the first and last.
#[track_caller]
fn span(output: &str) -> (u64, u64) {
    let numbers: Vec<u64> = output.lines().map(|line| line.parse().expect("a number")).collect();
    let hole = numbers.windows(2).find(|pair| pair[1] != pair[0] + 1);
    assert_eq!(hole, None);
    (*numbers.first().expect("a line"), *numbers.last().expect("a line"))
}

fn compressed() {
    let server = Server::start(64, "");
    let (docker, image) = (server.docker(), server.pull("chatty", 1));
    let run = "run --network none --log-opt max-size=200k --log-opt max-file=4 --name";
    docker.ok(&format!("{run} plain --log-opt compress=false {image} seq 10000"));
    docker.ok(&format!("{run} packed {image} seq 10000"));
    let path = log_path(docker, "packed");
    wait::until("all old files are compressed", WAIT_TIMEOUT, || {
        wait::that(rotated(&path) == ["1.gz", "2.gz", "3.gz"], rotated(&path).join(" "))
    });
    assert_eq!(rotated(&log_path(docker, "plain")), ["1", "2", "3"]);

    let oldest = format!("{}.3.gz", path.display());
    let unpacked = wait::output(Command::new("zcat").arg(&oldest)).expect("zcat");
    assert!(unpacked.status.success() && unpacked.stdout.starts_with(br#"{"log":"1\n""#));
    assert!(std::fs::metadata(oldest).expect("the file").len() < unpacked.stdout.len() as u64 / 4);
    assert_eq!(span(&docker.ok("logs -f packed")), (1, 10000));
    assert_eq!(span(&docker.ok("logs --tail 7000 packed")), (3001, 10000));
    let stamped = docker.ok("logs -t packed");
    let (time, _) = stamped.lines().nth(499).and_then(|line| line.split_once(' ')).expect("a time");
    assert_eq!(span(&docker.ok(&format!("logs --since {time} packed"))), (500, 10000));
}

fn under_fire() {
    let server = Server::start(64, "");
    let (docker, image) = (server.docker(), server.pull("chatty", 1));
    let script = "i=0; until [ -e /end ]; do seq $((i+1)) $((i+50)); i=$((i+50)); sleep 0.05; done";
    let run = "run -d --name endless --network none --log-opt max-size=10k --log-opt max-file=1000";
    docker.ok_args(&run.split(' ').chain([image.as_str(), "sh", "-c", script]).collect::<Vec<_>>());
    let path = log_path(docker, "endless");
    let packed = || rotated(&path).iter().filter(|ending| ending.ends_with(".gz")).count();
    let read_until = |what: &str, holds: &dyn Fn() -> bool| {
        wait::until(what, WAIT_TIMEOUT, || {
            let output = docker.ok("logs endless");
            wait::that(!output.is_empty() && span(&output).0 == 1 && holds(), rotated(&path).join(" "))
        });
    };
    read_until("the compression begins", &|| packed() > 0);
    server.nodes.kill_daemon(1);
    server.nodes.start_daemon(1);
    let mut follower = docker.spawn("logs -f --tail 2000 endless");
    std::thread::scope(|scope| {
        let followed = scope.spawn(|| wait::finish(&mut follower).expect("the follower"));
        let before = packed();
        // The log follower must be stopped even after a panic.
        let read = catch_unwind(AssertUnwindSafe(|| {
            read_until("the next daemon compresses", &|| packed() > before)
        }));
        docker.try_run(["exec", "endless", "touch", "/end"]);
        assert!(read.is_ok());
        let followed = String::from_utf8(followed.join().expect("no panic").stdout).expect("text");
        assert_eq!(span(&followed).1, span(&docker.ok("logs endless")).1);
    });
}
