//! Retention rules and how their decisions are reported.

use crate::gc::{MB, Server, busybox, exists, has, setup};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::Docker;
use acceptance::fake_registry::{FakeRegistry, Layer};
use acceptance::suite::{Case, case, full};
use acceptance::{http, wait};

pub const CASES: &[Case<()>] = &[
    full("what is old goes, and what somebody wants stays with a reason", |()| by_age()),
    case("a pull makes room first, also while a build runs", |()| room_for_a_pull()),
    full("a disk that others fill is told of early, and loses nothing of today", |()| warning()),
    full("a worker keeps what services, jobs and releases may need again", |()| on_a_worker()),
];

/// Settings that expire everything immediately but disable automatic garbage collection.
const ALL_OLD: &str = "enabled=false image-age=1ns container-age=1ns volume-age=1ns build-cache-age=1ns";

fn explanation(gantry: &Docker) -> String {
    gantry.ok_args(&["system", "gc", "--explain", "--format", "{{.Name}} {{.Decision}}: {{.Reason}}"])
}

/// Returns all `action` events so far. Uses an absolute `--until`, because relative times are truncated to
/// seconds.
fn events(docker: &Docker, action: &str) -> String {
    docker.ok(&format!("events --since 1h --until {} --filter event={action}", jiff::Timestamp::now()))
}

/// Runs a container that writes into a new anonymous volume, and removes it. Returns the volume.
fn left_volume(docker: &Docker, image: &str) -> String {
    let id = docker.ok(&format!("create --network none -v /data {image} touch /data/file"));
    docker.ok(&format!("start -a {id}"));
    let volume = docker.inspect(&id)["Mounts"][0]["Name"].as_str().expect("a volume").to_owned();
    docker.ok(&format!("rm {id}"));
    volume
}

/// Creates objects that must be retained and returns their expected `--explain` lines.
fn wanted_things(server: &Server) -> Vec<String> {
    let (docker, image) = (server.docker(), server.pull("served", 1));
    let make = |verb: &str, flags: &str| {
        let id = docker.ok(&format!("{verb} --network none {flags} {image} sleep 1000"));
        docker.inspect(&id)["Name"].as_str().expect("a name")[1..].to_owned()
    };
    let (paused, giver) = (make("run -d", ""), make("create", ""));
    docker.ok(&format!("pause {paused}"));
    docker.ok(&format!("rename {} renamed", make("create", "")));
    docker.ok(&format!("tag {} mine:1", server.pull("retagged", 1)));
    docker.ok(&format!("commit {giver} committed:1"));
    docker.ok("volume create named");
    let linked = left_volume(docker, &image);
    let place = docker.inspect(&linked)["Mountpoint"].as_str().expect("a path").to_owned();
    std::fs::remove_dir_all(&place).expect("removed");
    std::os::unix::fs::symlink(server.context(""), place).expect("a link");
    let bound = left_volume(docker, &image);
    let path = docker.inspect(&bound)["Mountpoint"].as_str().expect("a path").to_owned();
    let reasons = [
        (make("run -d", &format!("-v {path}:/data")), "it is running"),
        (bound, "the volume's directory is mounted by a container or by another volume"),
        (make("run -d", ""), "it is running"),
        (paused, "it is paused"),
        // `sleep sleep` fails, so the container alternates between restarting and running.
        (make("run -d", "--restart always --entrypoint sleep"), "it is r"),
        (make("create", "--restart unless-stopped"), "it has a restart policy"),
        (make("create", "--label com.docker.compose.project=shop"), "it belongs to a Compose project"),
        (make("create", "--label tier=db"), "it has the label tier=db"),
        (make("create", &format!("--name pet --volumes-from {giver}")), "it has a name"),
        (giver, "another container refers to it"),
        ("renamed".to_owned(), "it has a name"),
        (image.clone(), "in use by a container"),
        ("127.0.0.1:5999/retagged:1".to_owned(), "the image's tag is not known to exist in a registry"),
        ("committed:1".to_owned(), "the image's tag is not known to exist in a registry"),
        ("named".to_owned(), "it has a name"),
        (linked, "its data is stored externally"),
    ];
    reasons.map(|(name, reason)| format!("{name} keep: {reason}")).into()
}

fn by_age() {
    let server = Server::start(128, &format!("{ALL_OLD} keep-labels=tier=db"));
    let (docker, gantry) = (server.docker(), server.nodes.cli(1));
    let wanted = wanted_things(&server);
    let (unused, pinned) = (server.pull("unused", 10 * MB), server.pull("pinned", 1));
    let (forgotten, volume) = (docker.ok(&format!("create {pinned}")), left_volume(docker, &pinned));
    let context = server.context(&format!("FROM {unused}\nRUN --mount=type=cache,target=/c touch /c/x /y"));
    let built = gantry.ok(&format!("build -q {context}"));
    let garbage = [
        ("image", &unused),
        ("image", &pinned),
        ("image", &built),
        ("container", &forgotten),
        ("volume", &volume),
    ];

    has(&gantry.ok("system gc --dry-run"), &[&unused, "build-cache", "Would reclaim 2"]);
    has(
        &gantry.ok("system df"),
        &["Local Volumes", "\nremove ", "\nkeep ", "it has a restart policy", "% full"],
    );
    assert!(garbage.iter().all(|(kind, name)| exists(docker, kind, name)));
    let before = server.disk.used();
    has(&gantry.ok("system gc"), &[&unused, "removed", "Reclaimed 2"]);
    assert!(garbage.iter().all(|(kind, name)| !exists(docker, kind, name)), "{}", explanation(&gantry));
    assert!(server.disk.used() + 14 <= before, "{before} % before, and {} % now", server.disk.used());

    // The remaining objects and their retention reasons survive a daemon restart.
    let events = events(docker, "collect");
    has(&events, &[&format!("name={unused}"), &format!("container collect {forgotten}"), "builder collect"]);
    let metrics = http::request(docker.socket(), "GET", "/metrics", "").body;
    has(&metrics, &[r#"gantry_gc_removed_total{kind="image"} 3"#]);
    server.nodes.kill_daemon(1);
    server.nodes.start_daemon(1);
    let explained = explanation(&gantry);
    has(&explained, &wanted.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(explained.lines().count(), wanted.len(), "{explained}");
    docker.ok("run --rm --network none mine:1 cat /retagged");
}

fn room_for_a_pull() {
    // The high watermark is never exceeded, so only the pull can trigger garbage collection.
    let server = Server::start(128, "high=100 low=95 min-age=0s");
    let (docker, gantry) = (server.docker(), server.nodes.cli(1));
    let base = server.pull("base-of-a-build", 8 * MB);
    let context = server.context(&format!("FROM {base}\nRUN echo begun; sleep 1000"));
    let mut build = gantry.spawn(&format!("build {context}"));
    wait::until("the build has its base", WAIT_TIMEOUT, || {
        let explained = explanation(&gantry);
        wait::that(explained.contains(&format!("{base} keep: in use by a build")), explained)
    });
    let old: Vec<String> = (0..5).map(|number| server.pull(&format!("old{number}"), 8 * MB)).collect();
    docker.ok(&format!("run --rm --network none {}", old[0]));
    assert!(server.disk.used() > 75);

    let large = server.pull("large", 20 * MB);
    let is_here = |image: &String| exists(docker, "image", image);
    assert!(!is_here(&old[1]), "the longest unused goes");
    assert!([&base, &old[0], &old[4], &large].into_iter().all(is_here), "{}", explanation(&gantry));
    assert!(build.try_wait().expect("the client").is_none(), "the build goes on");
    build.kill().and_then(|()| build.wait()).expect("the end of the client");
}

fn warning() {
    let server = Server::start(128, "interval=200ms");
    let (docker, gantry) = (server.docker(), server.nodes.cli(1));
    let (unused, pinned) = (server.pull("unused", MB), server.pull("pinned", MB));
    let (container, volume) = (docker.ok(&format!("create {pinned}")), left_volume(docker, &pinned));
    let warnings = || docker.get("info").map(|info| info["Warnings"].to_string());
    assert!(!warnings().expect("info").contains("is filling up"));

    let ballast = server.disk.fill(78);
    wait::until("an alert and an event", WAIT_TIMEOUT, || {
        let told = docker.get("gantry/alerts")?.to_string() + &events(docker, "disk-filling");
        wait::that(told.contains("DiskFilling") && told.contains("daemon disk-filling"), told)
    });
    has(&warnings().expect("info"), &["is filling up"]);
    has(&gantry.try_run(["doctor"]).out, &["daemon disk", "gantry system df"]);

    std::fs::remove_file(&ballast).expect("removed");
    server.disk.fill(97);
    has(&gantry.ok("system gc --all"), &["Reclaimed 0B"]);
    let all = [("image", &unused), ("image", &pinned), ("container", &container), ("volume", &volume)];
    assert!(all.iter().all(|(kind, name)| exists(docker, kind, name)));
    std::fs::remove_file(ballast).expect("removed");
    assert!(!warnings().expect("info").contains("is filling up"));
}

fn on_a_worker() {
    let nodes = setup(2, ALL_OLD).up();
    let (registry, base) = (FakeRegistry::start(&nodes), busybox());
    let (manager, worker) = (nodes.cli(1), nodes.cli(2));
    manager.ok(&format!("node demote {}", nodes.hostname(2)));
    wait::until("the second node is a worker", WAIT_TIMEOUT, || {
        wait::that(worker.list("nodes").is_err(), "it manages")
    });
    let images = ["now", "before", "nightly", "released", "unused"];
    let images = images.map(|name| registry.add(name, &[&base, &Layer::of_size(name, 1)]));
    let [now, before, nightly, released, unused] = &images;
    images.iter().for_each(|image| drop(worker.ok(&format!("pull {image}"))));
    manager.ok(&format!("service create -d --name web --replicas 0 {before}"));
    manager.ok(&format!("service update -d --image {now} web"));
    manager.ok(&format!("job create -d --name night -s @yearly {nightly}"));
    let file = nodes.path("compose.yaml");
    let text = format!("name: shop\nservices: {{app: {{image: '{released}', scale: 0}}}}");
    std::fs::write(&file, text).expect("a Compose file");
    manager.ok(&format!("up -f {}", file.display()));
    manager.ok("service rm shop_app");

    let reasons = [
        (now, "service web"),
        (before, "a rollback of web"),
        (nightly, "job night"),
        (released, "a release of shop_app"),
    ];
    wait::until("the worker collects", WAIT_TIMEOUT, || {
        worker.ok("system gc --all");
        wait::that(!exists(&worker, "image", unused), explanation(&worker))
    });
    let explained = explanation(&worker);
    reasons.iter().for_each(|(image, who)| has(&explained, &[&format!("{image} keep: {who} needs it")]));

    manager.ok("service rm web");
    nodes.kill_daemon(1);
    worker.ok("system gc --all");
    has(&explanation(&worker), &[&format!("{now} keep: cannot check whether a service needs it")]);
    nodes.start_daemon(1);
    wait::until("the images of the removed service go", WAIT_TIMEOUT, || {
        worker.ok("system gc");
        wait::that(!exists(&worker, "image", now) && !exists(&worker, "image", before), explanation(&worker))
    });
    assert!(exists(&worker, "image", nightly));
}
