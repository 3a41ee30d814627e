//! `gantry up --snapshot` and `gantry rollback --with-data`.

use crate::applications::Fixture;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::random::Random;
use acceptance::suite::{Case, case, full};
use acceptance::wait;

pub const CASES: &[Case<Fixture>] = &[
    case("a rollback returns the code and the data, and can be undone", rollback),
    full("a snapshot shows one moment with every way of copying", one_moment),
    full("a snapshot that cannot be taken deploys nothing", refusals),
    full("a rollback whose version fails says how to get the newer data back", failed_version),
    full("copies keep their owner, and nothing can take their place", ownership),
    full("a service cannot be removed while its data is replaced", interference),
    full("snapshots expire by count and for lack of space", expiry),
    full("a power cut during a rollback leaves the old data or the new", power_cuts),
];

pub const CLUSTER_CASES: &[Case<Fixture>] = &[full("a move says that it leaves the snapshots behind", moved)];

/// The migration writes its version to a volume, a directory and a file.
fn file(version: u32) -> String {
    format!(
        "
services:
  migrate:
    image: sample:1
    command: [sh, -c, 'echo {version} | tee -a /data/rows /files/rows /sqlite; sync']
    volumes: &mounts [data:/data, empty:/empty, ./files:/files, ./sqlite:/sqlite]
  web:
    image: sample:1
    environment: {{VERSION: '{version}'}}
    volumes: *mounts
    restart: always
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
volumes: {{data: {{}}, empty: {{}}}}
"
    )
}

fn up(fixture: &Fixture, text: &str) {
    let result = fixture.try_up(text, &["--snapshot"]);
    assert_eq!(result.code, 0, "{result:?}");
}

/// Returns the running version, and the migrations that each kind of data has had.
fn state(fixture: &Fixture) -> String {
    let script = "echo $VERSION $(for f in /data/rows /files/rows /sqlite; do tr -d '\n' < $f; echo; done)";
    wait::until("the service runs", WAIT_TIMEOUT, || {
        let read = fixture.compose(&["exec", "-T", "web", "sh", "-c", script]);
        wait::that(read.code == 0, read.err).map(|()| read.out.trim().to_owned())
    })
}

fn snapshots(fixture: &Fixture) -> usize {
    fixture.gantry().ok("volume ls -q --filter name=app_data.snapshot-").lines().count()
}

fn rollback(fixture: &Fixture) {
    fixture.write("sqlite", "");
    up(fixture, &file(1));
    up(fixture, &file(2));
    fixture.gantry().ok("volume prune --all --force");
    assert_eq!((state(fixture).as_str(), snapshots(fixture)), ("2 12 12 12", 1));
    let refused = fixture.compose(&["rollback", "--with-data"]);
    assert!(refused.code != 0 && refused.err.contains("ago") && refused.err.contains("--yes"), "{refused:?}");
    fixture.done(&["rollback", "--with-data", "--yes"]);
    assert_eq!(state(fixture), "1 11 11 11");
    fixture.done(&["rollback", "--with-data", "--yes"]);
    assert_eq!(state(fixture), "2 122 122 122");
    let refused = fixture.gantry().fails("service rollback app_web").err;
    assert!(refused.contains("it was stopped before its last update"), "{refused}");
    let copy = fixture.gantry().ok("volume ls -q --filter name=app_data.snapshot-");
    let written =
        fixture.gantry().fails(&format!("run --rm -v {copy}:/data sample:1 busybox touch /data/new"));
    assert!(written.err.contains("Read-only file system"), "{written:?}");

    fixture.up(&file(3));
    let refused = fixture.compose(&["rollback", "--with-data", "--yes"]).err;
    assert!(refused.contains("release 5, which replaced it, was deployed without a snapshot"), "{refused}");
}

fn one_moment(fixture: &Fixture) {
    // The volumes have reflinks, one is a btrfs volume, and the project is on another file system.
    let (nodes, gantry) = (&fixture.nodes, fixture.gantry());
    let (image, volumes) = (nodes.path("xfs.img"), gantry.ok("info --format {{.DockerRootDir}}"));
    nodes.kill_daemon(1);
    nodes.sh(1, &format!(
        "truncate -s 2G {0}; mkfs.xfs -q -m reflink=1 {0}; cp -a {volumes} {0}.old; mount -o loop {0} {volumes}; cp -aT {0}.old {volumes}",
        image.display()
    ));
    nodes.start_daemon(1);
    let file = |version: u32| {
        format!(
            "
services:
  writer:
    image: sample:1
    command: [sh, -c, 'test -e /a/log && exec sleep 999; while true; do for d in a b c; do echo >> /$$d/log; done; done']
    environment: {{VERSION: '{version}'}}
    volumes: [reflink:/a, subvolume:/b, ./plain:/c]
volumes: {{reflink: {{}}, subvolume: {{driver_opts: {{filesystem: btrfs, size: 256m}}}}}}
"
        )
    };
    up(fixture, &file(1));
    let count = || {
        let counts = fixture.exec("writer", &["sh", "-c", "for d in a b c; do wc -l < /$d/log; done"]);
        Vec::from_iter(counts.lines().map(|line| line.parse::<u64>().expect("a number")))
    };
    up(fixture, &file(2));
    let last = count();
    fixture.done(&["rollback", "--with-data", "--yes"]);
    let [a, b, c] = count()[..] else { panic!("three counts") };
    assert!(c > 0 && a >= b && b >= c && a <= c + 1 && a < last[0], "{a} {b} {c} {last:?}");
}

fn refusals(fixture: &Fixture) {
    fixture.nodes.move_to_disks("600M");
    fixture.nodes.import_quick_to_stop(1);
    let gantry = fixture.gantry();
    fixture.write("sqlite", "");
    up(fixture, &file(1));
    let refuse = |cause: &str| {
        let result = fixture.try_up(&format!("x-gantry: {{snapshot: true}}{}", file(2)), &[]);
        assert!(result.code != 0 && result.err.contains(cause), "{result:?}");
        assert_eq!((state(fixture).as_str(), snapshots(fixture)), ("1 1 1 1", 0));
    };
    gantry.ok("service create --name other --mount source=app_data,target=/data sample:1");
    refuse("another application also writes to volume app_data");
    gantry.ok("service rm other");
    wait::until("it is gone", WAIT_TIMEOUT, || {
        wait::that(gantry.ok("ps -aq --filter name=other").is_empty(), "it is not")
    });
    gantry.ok("run -d --name stray -v app_data:/data sample:1");
    refuse("container stray is writing to volume app_data");
    gantry.ok("rm -f stray");
    fixture.exec("web", &["sh", "-c", "yes | head -c 330000000 > /data/large"]);
    refuse("does not fit");

    // The failed releases have changed nothing, so the next snapshot still has the data of the first.
    fixture.exec("web", &["rm", "/data/large"]);
    up(fixture, &file(2));
    gantry.ok("run -d --name reader -v app_data:/data:ro sample:1");
    let (roll_back, started) = (
        || fixture.compose(&["rollback", "--with-data", "--yes", "1"]).err,
        || super::started_at(fixture, "app_web"),
    );
    let (before, failure) = (started(), roll_back());
    assert!(failure.contains("First stop container reader") && started() == before, "{failure}");
    gantry.ok("rm -f reader");
    let last = fixture.compose(&["releases", "-q"]).out.lines().next().unwrap_or_default().to_owned();
    let refused = fixture.compose(&["rollback", "--with-data", "--yes", &last]).err;
    assert!(refused.contains("before it changed anything"), "{refused}");
    // The last part cannot be swapped.
    let failure =
        super::while_immutable(fixture, &fixture.nodes.path("app/sqlite").display().to_string(), roll_back);
    assert!(failure.contains("not permitted") && failure.contains("has its previous data"), "{failure}");
    // The migration runs again when the services start.
    let found = state(fixture);
    assert!(found.starts_with("2 ") && found.split(' ').skip(1).all(|it| it.starts_with("12")), "{found}");
    fixture.done(&["rollback", "--with-data", "--yes", "1"]);
    assert_eq!(state(fixture), "1 11 11 11");
    fixture.nodes.sh(1, &format!("rm -r {}.replaced-*", fixture.nodes.path("app/files").display()));
    let failure = fixture.compose(&["rollback", "--with-data", "--yes"]).err;
    assert!(failure.contains("which had the data that was set aside, has been removed"), "{failure}");
}

fn failed_version(fixture: &Fixture) {
    fixture.write("sqlite", "");
    up(fixture, &file(1).replace("echo 1 |", "test ! -s /sqlite || exit 1; echo 1 |"));
    up(fixture, &file(2));
    // Neither a stop nor a drained node changes which release is meant.
    fixture.done(&["stop"]);
    fixture.gantry().ok("node update --availability drain node1");
    let refused = fixture.compose(&["rollback", "--with-data", "--yes"]).err;
    assert!(refused.contains("release 1: node node1, which has the data, takes no new tasks"), "{refused}");
    fixture.gantry().ok("node update --availability active node1");

    for arguments in [&["rollback", "--with-data", "--yes"][..], &["rollback"], &["up"], &["up", "web"]] {
        let failed = fixture.compose(arguments);
        assert!(failed.code != 0 && failed.err.contains("run `gantry rollback --with-data 2`"), "{failed:?}");
        assert!(!failed.err.contains("`gantry rollback`"), "{failed:?}");
    }
    let refused = fixture.gantry().fails("service rollback app_migrate").err;
    assert!(refused.contains("run `gantry rollback --with-data 2`"), "{refused}");
    fixture.done(&["rollback", "--with-data", "--yes", "2"]);
    assert_eq!(state(fixture), "2 122 122 122");
    fixture.up(&file(3));
}

fn ownership(fixture: &Fixture) {
    let gantry = fixture.gantry();
    let file = |version: u32, mounts: &str| {
        format!(
            "{{volumes: {{data: {{labels: {{team: red}}}}, old: {{}}}},
              services: {{web: {{image: 'sample:1', environment: [VERSION={version}], volumes: [{mounts}]}}}}}}"
        )
    };
    up(fixture, &file(1, "data:/data, old:/old"));
    up(fixture, &file(2, "data:/data, old:/old"));
    fixture.done(&["rollback", "--with-data", "--yes"]);
    let copies = gantry.ok("volume ls -q --filter label=team=red --filter name=app_data.");
    let copies = Vec::from_iter(copies.lines().filter(|name| *name != "app_data"));
    assert_eq!(copies.len(), 2, "{copies:?}");
    for name in copies {
        gantry.ok(&format!("volume rm {name}"));
        assert!(gantry.fails(&format!("volume create {name}")).err.contains("is reserved"));
    }

    up(fixture, &file(4, "data:/data"));
    gantry
        .ok("ps -aq --filter volume=app_old")
        .lines()
        .for_each(|id| drop(gantry.ok(&format!("rm -f {id}"))));
    gantry.ok("volume rm --force app_old");
    gantry.ok("volume create --label com.docker.compose.project=app app_old");
    wait::until("the rollback is refused", WAIT_TIMEOUT, || {
        let result = fixture.compose(&["rollback", "--with-data", "--dry-run"]);
        wait::that(result.err.contains("volume app_old has been removed or replaced"), result.err)
    });

    fixture.done(&["down"]);
    let before = snapshots(fixture);
    for version in 1..=2 {
        up(fixture, &file(version, "data:/data"));
    }
    assert!(before > 0 && snapshots(fixture) == before + 1, "a later application has deleted them");
}

fn interference(fixture: &Fixture) {
    let file = |version: u32| {
        format!(
            "{{volumes: {{data: {{}}}}, services: {{web: {{image: 'sample:1', environment: [VERSION={version}],
              volumes: ['data:/data'], stop_signal: SIGCONT, stop_grace_period: 3s}}}}}}"
        )
    };
    (1..=2).for_each(|version| up(fixture, &file(version)));
    let mut rollback = fixture.gantry().spawn("rollback --project-name app --with-data --yes --quiet");
    wait::until("the services stop", WAIT_TIMEOUT, || {
        let status = fixture.nodes.docker(1).get("gantry/applications/app")?;
        wait::that(status.to_string().contains("stop_services"), status.to_string())
    });
    let refused = fixture.gantry().fails("service rm app_web").err;
    assert!(refused.contains("while a rollback replaces its data"), "{refused}");
    assert!(rollback.wait().expect("the rollback").success());
}

fn moved(fixture: &Fixture) {
    let file = |version: u32| {
        format!(
            "{{volumes: {{data: {{}}}}, services: {{web: {{image: 'sample:1', environment: [VERSION={version}], volumes: ['data:/data']}}}}}}"
        )
    };
    (1..=2).for_each(|version| up(fixture, &file(version)));
    wait::until("the snapshot is reported", WAIT_TIMEOUT, || {
        let result = fixture.compose(&["rollback", "--with-data", "--dry-run"]);
        wait::that(result.code == 0, result.err)
    });
    let moved = fixture.gantry().with_input("volume move app_data", b"");
    assert!(moved.code == 0 && moved.err.contains("snapshots of application app do not move"), "{moved:?}");
    let refused = fixture.compose(&["rollback", "--with-data", "--yes"]).err;
    assert!(refused.contains("has moved to another node"), "{refused}");
}

fn expiry(fixture: &Fixture) {
    fixture.nodes.move_to_disks("600M");
    fixture.nodes.import_quick_to_stop(1);
    fixture.write("sqlite", "");
    (1..=5).for_each(|version| up(fixture, &file(version)));
    // The migration runs again, and its script may have changed.
    up(fixture, &file(5));
    let listed = fixture.compose(&["releases", "--format", "{{.Number}}:{{.Snapshot}}"]).out;
    assert!(listed.starts_with("6:\n5:20") && listed.contains("2:unavailable\n1:unavailable"), "{listed}");
    assert_eq!(snapshots(fixture), 3);
    let refused = fixture.compose(&["rollback", "--with-data", "--yes", "1"]).err;
    assert!(refused.contains("has expired"), "{refused}");

    fixture.compose(&["exec", "-T", "web", "sh", "-c", "cat /dev/zero > /data/large"]);
    wait::until("the snapshots are deleted", 2 * WAIT_TIMEOUT, || {
        wait::that(snapshots(fixture) == 0, "they are not")
    });
    let events = fixture.gantry().ok("events --since 1 --until 0s --filter event=expire");
    assert!(events.contains("of application app, because disk space is short"), "{events}");
}

fn power_cuts(fixture: &Fixture) {
    let nodes = &fixture.nodes;
    nodes.move_to_disks("2G");
    nodes.import_quick_to_stop(1);
    let file = |version: u32| {
        format!(
            "
services:
  web: {{image: 'sample:1', restart: always, environment: {{VERSION: '{version}'}}, volumes: [one:/a, two:/b, ./c:/c]}}
volumes: {{one: {{}}, two: {{}}}}
"
        )
    };
    let write = |text: &str| {
        fixture.exec("web", &["sh", "-c", &format!("echo {text} | tee /a/row /b/row /c/row; sync")])
    };
    let last = || {
        let status = nodes.docker(1).get("gantry/applications/app")?;
        Ok::<_, String>(
            status["Deployments"].as_array().and_then(|all| all.last()).cloned().unwrap_or_default(),
        )
    };
    let mut random = Random::new(acceptance::random::seed(1));
    let compose = nodes.path("app/compose.yaml").display().to_string();
    for (round, stage) in
        (0..).zip(["snapshot", "copy_data", "stop_services", "swap_data", "swap_data", "services"])
    {
        fixture.up(&file(2 * round));
        write("old");
        let words = if stage == "snapshot" {
            fixture.write("compose.yaml", &file(2 * round + 1));
            vec!["up", "--snapshot"]
        } else {
            up(fixture, &file(2 * round + 1));
            write("new");
            vec!["rollback", "--with-data", "--yes"]
        };
        let generation = last().expect("a deployment")["Generation"].clone();
        let mut command = fixture.gantry().command(["compose", "-f", &compose].into_iter().chain(words));
        let mut client = command.stderr(std::process::Stdio::null()).spawn().expect("run gantry");
        // The stages are too short for `wait::until`.
        let deadline = std::time::Instant::now() + WAIT_TIMEOUT;
        while last().is_ok_and(|it| {
            it["Generation"] == generation || it["Stage"] != stage && it["State"] == "running"
        }) {
            assert!(std::time::Instant::now() < deadline, "{stage} has not begun");
        }
        // This delay randomizes the point of the cut; it is not synchronization.
        std::thread::sleep(std::time::Duration::from_millis(random.below(30)));
        nodes.cut_power(&[1]);
        drop((client.kill(), client.wait()));
        nodes.boot(1);
        let ended = wait::until("the deployment has ended", 2 * WAIT_TIMEOUT, || {
            last().and_then(|it| wait::that(it["State"] != "running", it.to_string()).map(|()| it))
        });
        println!("  cut at {stage}: the deployment has {} at {}", ended["State"], ended["Stage"]);
        let expected = match (stage, ended["Stage"] == "services") {
            ("snapshot", is_deployed) => format!("{} old old old", 2 * round + u32::from(is_deployed)),
            (_, true) => format!("{} old old old", 2 * round),
            (_, false) => format!("{} new new new", 2 * round + 1),
        };
        let found = wait::until("the service runs", WAIT_TIMEOUT, || {
            let read = fixture.compose(&[
                "exec",
                "-T",
                "web",
                "sh",
                "-c",
                "echo $VERSION $(cat /a/row /b/row /c/row)",
            ]);
            wait::that(read.code == 0, read.err).map(|()| read.out)
        });
        assert_eq!(found.trim(), expected, "cut at {stage}: {ended}");
    }
}
