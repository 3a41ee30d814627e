//! Standby copies of btrfs volumes.

use super::{Members, await_alert};
use crate::applications::Fixture;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case, full};
use acceptance::wait;

pub const CASES: &[Case<Fixture>] = &[
    case("a copy is promoted when its volume's node is lost, and the old data is set aside", promoted),
    full("a copy follows growth, restarts, a revert, a move, a drain and down", follows),
    full("a copy survives the replacement of its member", replaced),
];

const VOLUME: &str = "app_data-1";
/// The member starts on node 2. Node 1 runs the commands.
const FILE: &str = "
services:
  db:
    image: sample:1
    volumes: [data:/data]
    x-gantry: {stateful: true}
volumes:
  data:
    driver_opts: {filesystem: btrfs, size: 256m}
";

/// Deploys the member on node 2, with a copy on node 3.
fn deploy(fixture: &Fixture) -> Members<'_> {
    let (nodes, gantry) = (&fixture.nodes, fixture.gantry());
    let set = |availability: &str| {
        for number in [1, 3] {
            gantry.ok(&format!("node update --availability {availability} {}", nodes.hostname(number)));
        }
    };
    set("pause");
    fixture.up(FILE);
    set("active");
    gantry.ok(&format!("node update --label-add zone=other {}", nodes.hostname(3)));
    let db = Members::new(nodes, "app_db");
    db.sh(1, "echo one > /data/row; chown 999:998 /data");
    gantry.ok(&format!("volume standby create --interval 1s {VOLUME}"));
    await_copy(nodes, 3, "one");
    await_listed(nodes, "{{.StandbyNode}}:{{.Copied}}", &format!("{}:", nodes.hostname(3)));
    await_listed(nodes, "{{.Copied}}", "ago");
    db
}

fn await_listed(nodes: &Nodes, format: &str, expected: &str) {
    wait::until(&format!("the standby shows {expected}"), WAIT_TIMEOUT * 2, || {
        let listed = nodes.cli(1).ok(&format!("volume standby ls --format {format}"));
        wait::that(listed.contains(expected), listed)
    });
}

fn data_dir(nodes: &Nodes, number: usize) -> String {
    nodes.docker(number).ok("info --format {{.DockerRootDir}}")
}

fn await_output(nodes: &Nodes, number: usize, script: &str, expected: &str) {
    let script = format!("cd {}; {script}", data_dir(nodes, number));
    wait::until(&format!("{script} prints {expected:?} on node {number}"), WAIT_TIMEOUT * 2, || {
        let output = nodes.try_sh(number, &script);
        wait::that(
            output.out.trim() == expected,
            format!("{output:?}\n{}", nodes.cli(1).ok("volume standby ls")),
        )
    });
}

/// Waits until the recorded snapshot on a node has `row`.
fn await_copy(nodes: &Nodes, number: usize, row: &str) {
    let recorded = "$(grep -o '.standby-[0-9a-f]*' standby/*/standby.json)";
    await_output(nodes, number, &format!("cat standby/*/fs/*/snapshots/{recorded}/live/_data/row"), row);
}

fn lose(nodes: &Nodes, number: usize) {
    nodes.kill_daemon(number);
    wait::until("the node is down", WAIT_TIMEOUT * 2, || {
        let state =
            nodes.cli(1).try_run(["node", "inspect", "--format={{.Status.State}}", &nodes.hostname(number)]);
        wait::that(state.out.trim() == "down", format!("{state:?}"))
    });
}

/// Returns the content of `row` in the only set-aside volume of a node.
fn set_aside_row(nodes: &Nodes, number: usize) -> String {
    let kept = wait::until("the data is set aside", WAIT_TIMEOUT * 2, || {
        let names = nodes.cli(number).ok("volume ls -q --filter name=replaced");
        wait::that(!names.is_empty(), "no volume").map(|()| names)
    });
    nodes.cli(number).ok("volume prune --all --force");
    assert!(nodes.cli(1).ok("volume ls -q --cluster").contains(&kept));
    nodes.cli(number).ok(&format!("run --rm -v {kept}:/v sample:1 cat /v/row"))
}

fn promoted(fixture: &Fixture) {
    let (nodes, gantry, db) = (&fixture.nodes, fixture.gantry(), deploy(fixture));
    let (address, promote) = (db.sh(1, "hostname -i"), format!("volume promote --force {VOLUME}"));
    db.sh(1, "echo two > /data/row");
    await_copy(nodes, 3, "two");
    await_output(nodes, 3, "grep -o 'is_incremental.:true' standby/*/standby.json | wc -l", "1");
    await_output(nodes, 3, "findmnt -no OPTIONS standby/*/fs | grep -o nodev", "nodev");
    let unconfirmed = format!("volume promote {VOLUME}");
    for line in [&promote, &unconfirmed, &format!("volume bind {VOLUME} {}", nodes.hostname(3))] {
        let refused = gantry.fails(line);
        assert!(
            refused.err.contains("still uses the volume") && refused.out.trim().is_empty(),
            "{refused:?}"
        );
    }

    let old = format!("{}/volumes/{VOLUME}/_data/row", data_dir(nodes, 2));
    lose(nodes, 2);
    nodes.sh(2, &format!("echo late > {old}"));
    await_listed(nodes, "{{.Message}}", "lost the connection");
    assert!(gantry.fails(&unconfirmed).out.contains("has all writes up to"));
    let record = nodes.docker(1).get(&format!("gantry/resources/volume/{VOLUME}")).expect("the record");
    assert_eq!(record["Spec"]["NodeID"], nodes.docker(1).inspect(&nodes.hostname(2))["ID"]);
    assert!(gantry.ok(&promote).contains("has all writes up to"));
    db.await_ready(1, WAIT_TIMEOUT * 2);
    assert_eq!(db.container(1).0, 3);
    assert_eq!(db.sh(1, "cat /data/row; stat -c %u /data; hostname -i"), format!("two\n999\n{address}"));
    db.sh(1, "echo three > /data/row");
    await_copy(nodes, 1, "three");

    nodes.start_daemon(2);
    assert_eq!(set_aside_row(nodes, 2), "late");
    assert_eq!(nodes.cli(2).ok("ps -q"), "");
    nodes.cli(2).fails(&format!("volume inspect {VOLUME}"));
    assert_eq!(db.sh(1, "cat /data/row"), "three");
}

fn follows(fixture: &Fixture) {
    let (nodes, gantry, db) = (&fixture.nodes, fixture.gantry(), deploy(fixture));
    let write = |row: &str, standby: usize| {
        db.sh(1, &format!("echo {row} > /data/row"));
        await_copy(nodes, standby, row);
    };
    nodes.cli(2).ok(&format!("volume snapshot create {VOLUME} first"));
    nodes.cli(2).ok(&format!("volume resize {VOLUME} 400m"));
    db.sh(1, "dd if=/dev/urandom of=/data/large bs=1M count=260");
    // Interrupt the transfer on either side.
    for number in [3, 2] {
        nodes.kill_daemon(number);
        nodes.start_daemon(number);
    }
    write("grown", 3);
    await_output(nodes, 3, "ls -A standby/*/fs/*/snapshots | wc -l", "1");
    await_output(
        nodes,
        3,
        "cat standby/*/fs/*/snapshots/.s*/live/_data/large | md5sum",
        &db.sh(1, "md5sum < /data/large"),
    );

    let nested = format!("{}/volumes/{VOLUME}/_data/nested", data_dir(nodes, 2));
    nodes.sh(2, &format!("btrfs subvolume create {nested}"));
    await_listed(nodes, "{{.Message}}", "is a btrfs subvolume");
    wait::until("the copy is overdue", WAIT_TIMEOUT * 4, || {
        let alerts = nodes.docker(1).get("gantry/alerts")?.to_string();
        wait::that(alerts.contains("StandbyOverdue"), alerts)
    });
    nodes.sh(2, &format!("btrfs subvolume delete {nested}"));
    await_alert(nodes, "StandbyOverdue", false);

    db.sh(1, "rm /data/large");
    fixture.done(&["stop"]);
    let replaced = nodes.cli(2).ok(&format!("volume snapshot restore {VOLUME} first"));
    await_copy(nodes, 3, "one");
    for snapshot in ["first", replaced.rsplit(' ').next().expect("a name")] {
        nodes.cli(2).ok(&format!("volume snapshot rm {VOLUME} {snapshot}"));
    }
    fixture.up(FILE);

    gantry.ok(&format!("volume move {VOLUME} {}", nodes.hostname(1)));
    write("moved", 3);
    gantry.ok(&format!("node update --availability drain {}", nodes.hostname(3)));
    write("drained", 2);
    await_output(nodes, 3, "ls standby volumes", "standby:\n\nvolumes:");

    gantry.ok(&format!("volume standby rm {VOLUME}"));
    await_output(nodes, 2, "ls standby", "");
    await_output(nodes, 1, "ls -A volumes/*/fs/*/snapshots", "");
    gantry.ok(&format!("volume standby create {VOLUME}"));
    await_copy(nodes, 2, "drained");
    fixture.done(&["down", "--volumes"]);
    await_output(nodes, 2, "ls standby", "");
    assert_eq!(gantry.ok("volume standby ls -q"), "");
}

fn replaced(fixture: &Fixture) {
    let (nodes, db) = (&fixture.nodes, deploy(fixture));
    lose(nodes, 2);
    fixture.gantry().ok("member replace --force app_db db-1");
    assert_eq!(set_aside_row(nodes, 3), "one");
    assert_eq!(db.sh(1, "ls /data"), "");
}
