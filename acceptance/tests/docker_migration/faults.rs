//! Migrations that are refused, fail or are interrupted.

use crate::docker_migration::machine::{Kind, Machine};
use acceptance::wait;
use std::io::{BufRead, BufReader};

pub fn obstacles((): &()) {
    let machine = Machine::new(Kind::Debian);
    let (docker, gantry) = (machine.docker(), machine.gantry());
    machine.import_sample();
    machine.nodes.import_quick_to_stop(1);
    let run = "run -d --stop-signal KILL";
    docker.ok(&format!("{run} --name twin sample:1"));
    docker.ok(&format!("{run} --name passing --rm sample:1"));
    docker.ok(&format!("{run} --name user -v data:/data sample:1"));
    docker.ok(&format!("{run} --name fine -p 8080:80 sample:1"));
    docker.ok("run --rm -v far:/far sample:1 touch /far/file");
    docker.ok(&format!(
        "{run} --name sideways -v {}/volumes/far/_data:/far sample:1",
        machine.root().display()
    ));
    gantry.ok("create --name twin -v data:/data sample:1");
    let before = machine.fingerprint();

    let refused = gantry.fails(&machine.line("--yes --skip nothing")).out;
    for expected in [
        "container twin: a container with this name already exists in Gantry",
        "container passing runs with --rm",
        "volume data: a volume with this name already exists in Gantry",
        "container user: it needs volume data, which is not being migrated",
        "--skip nothing: Docker has no object with this name",
    ] {
        assert!(refused.contains(expected), "{expected} is missing in {refused}");
    }
    let skip = "--skip twin --skip passing --skip data --skip user";
    assert!(gantry.fails(&machine.line(skip)).out.contains("Nothing was changed"), "nobody has agreed");
    let firewall =
        "table ip own { chain input { type filter hook input priority 0; tcp dport 8080 drop; }; }";
    machine.nodes.sh(1, &format!("nft '{firewall}'"));
    machine.until("the plan lists the port that the firewall would block", || {
        let plan = machine.migrate(&format!("--dry-run {skip}"));
        wait::that(plan.contains("port 8080/tcp is blocked by the nftables table ip own"), plan)
    });
    machine.nodes.sh(1, "nft delete table ip own");
    let own = gantry.fails(&format!("migrate docker --from {}", gantry.socket().display()));
    assert!(own.err.contains("served by Gantry itself"), "{}", own.err);
    let running = gantry.fails(&format!("migrate docker --data-root {}", machine.root().display()));
    assert!(
        running.err.contains("is not responding. Specify that daemon's socket with --from"),
        "{}",
        running.err
    );
    assert!(gantry.fails("migrate --finish --yes").err.contains("nothing has been migrated"));
    assert_eq!(machine.fingerprint(), before);

    machine.migrate(&format!("--yes {skip}"));
    machine.answers("http://NODE1:8080/");
    assert!(gantry.fails(&machine.line("--yes")).err.contains("an earlier migration has not been finalized"));
    assert!(gantry.ok("migrate --finish --yes").contains("some objects were not migrated"));
    gantry.ok("restart sideways");
    assert_eq!(gantry.ok("exec sideways ls /far"), "file", "the volume's old path still leads to it");
    std::fs::remove_file(docker.socket()).expect("the link");
    machine.start_docker();
    assert_eq!(docker.ok("ps -a --format {{.Names}}"), "user\ntwin", "Docker has what was left with it");
    docker.ok("start user");
}

pub fn failure((): &()) {
    let machine = Machine::new(Kind::Debian);
    let docker = machine.docker();
    machine.import_sample();
    docker.ok("run -d --stop-signal KILL --name fine -p 8080:80 sample:1");
    // This container only runs in a Docker cgroup.
    let script = "grep -q docker /proc/self/cgroup || exit 9; sleep 1000";
    docker.ok_args(&[
        "run",
        "-d",
        "--stop-signal=KILL",
        "--cgroupns=host",
        "--name=picky",
        "sample:1",
        "sh",
        "-c",
        script,
    ]);
    let failed = machine.gantry().fails(&machine.line("--yes")).err;
    assert!(
        failed.contains("(rolled back to Docker): failed to run container picky: it exited with code 9"),
        "{failed}"
    );
    assert_eq!((machine.engine(), docker.ok("ps --format {{.Names}}")), ("docker", "picky\nfine".to_owned()));
    machine.answers("http://NODE1:8080/");
    machine.gantry_is_empty();
}

/// Progress messages at which the daemon is killed.
const STEPS: [&str; 5] = [
    "Copying",
    "Stopping Docker's containers",
    "Stopping Docker.",
    "Creating networks",
    "Waiting for workloads",
];

pub fn kills((): &()) {
    let machine = Machine::new(Kind::Debian);
    let (docker, gantry) = (machine.docker(), machine.gantry());
    machine.import_sample();
    docker.ok("network create net");
    docker.ok("run -d --stop-signal KILL --name web --network net -p 8080:80 -v data:/data --restart always sample:1");
    docker.ok("run -d --stop-timeout 1 --name deaf -p 8081:80 sample:1");
    docker.ok("exec web touch /data/file");
    let works = || {
        let engine =
            machine.until("one engine has everything", || match gantry.ok("migrate --format json") {
                status if status == "null" => Ok("docker"),
                status if status.contains("switched") || status.contains("finished") => Ok("gantry"),
                status => Err(status),
            });
        assert_eq!(machine.engine(), engine);
        assert_eq!(docker.ok("exec web ls /data"), "file");
        machine.answers("http://NODE1:8080/");
        machine.answers("http://NODE1:8081/");
        if engine == "docker" {
            machine.gantry_is_empty();
        }
        engine
    };
    // Kills the client, optionally killing the daemon first.
    let interrupt = |line: &str, step: &str, also_daemon: bool| {
        let mut client = gantry.spawn(line);
        let mut lines =
            BufReader::new(client.stdout.take().expect("its output")).lines().map_while(Result::ok);
        assert!(lines.any(|line| line.contains(step)), "no step {step:?}");
        if also_daemon {
            machine.nodes.kill_daemon(1);
        }
        let _ended = client.kill().and_then(|()| client.wait());
        if also_daemon {
            machine.nodes.start_daemon(1);
        }
    };
    for step in STEPS {
        interrupt(&machine.line("--yes"), step, true);
        if works() == "gantry" {
            gantry.ok("migrate --back --yes");
        }
    }
    interrupt(&machine.line("--yes"), "Stopping Docker's containers", false);
    assert_eq!(works(), "gantry", "the switch goes on without its client");
    interrupt("migrate --back --yes", "Starting Docker", true);
    assert_eq!(works(), "docker");
    machine.migrate("--yes");
    interrupt("migrate --finish --yes", "", true);
    machine
        .until("the migration is finished", || wait::that(gantry.ok("migrate").contains("was finished"), ""));
    assert_eq!(works(), "gantry");
}
