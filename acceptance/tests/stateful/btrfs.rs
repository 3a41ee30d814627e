//! btrfs volumes: sizes, snapshots, clones, moves, backups and QoS classes.

use super::backups::Destination;
use super::{Members, await_alert};
use crate::applications::Fixture;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::time::{Duration, Instant};

pub const CASES: &[Case<Fixture>] = &[
    case("a volume has a size, grows in use, and has snapshots and clones", snapshots),
    full("a volume is mounted again after a reboot, and is missing if that fails", reboot),
    full("a backup reads a snapshot without stopping the service", backup),
    full("a volume's QoS class limits that volume only", class).serial(),
    full("a nearly full volume raises an alert", nearly_full),
];
pub const CLUSTER_CASES: &[Case<Fixture>] = &[
    full("a member moves with its volume and address", moved),
    full("volumes reserve disk space for as long as they exist", reserved),
];

const FILE: &str = "
services:
  db:
    image: sample:1
    volumes: [data:/data]
    x-gantry: {stateful: true}
volumes:
  data:
    driver_opts: {filesystem: btrfs, size: 300m, compression: zstd}
";

fn size_in_mib(db: Members<'_>) -> String {
    db.sh(1, "df -m /data | awk 'END {print $2}'")
}

fn snapshots(fixture: &Fixture) {
    let (db, gantry) = (Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    let read = |volume: &str| gantry.ok(&format!("run --rm -v {volume}:/v sample:1 cat /v/row"));
    fixture.up(FILE);
    // The zeros fit only because they are compressed.
    db.sh(1, "echo one > /data/row; dd if=/dev/zero of=/data/zeros bs=1M count=320; rm /data/zeros");
    assert_eq!(size_in_mib(db), "300");
    gantry.ok("volume resize app_data-1 400m");
    assert_eq!(size_in_mib(db), "400");
    assert!(gantry.fails("volume resize app_data-1 350m").err.contains("cannot shrink"));
    assert!(
        gantry
            .fails("volume create -o filesystem=btrfs -o size=900t big")
            .err
            .contains("are free on this node")
    );

    gantry.ok("volume snapshot create app_data-1 first");
    db.sh(1, "echo two > /data/row");
    gantry.ok("volume clone --snapshot first app_data-1 old");
    gantry.ok("volume clone app_data-1 new");
    assert!(gantry.fails("volume clone app_data-1 new").err.contains("exists"));
    assert!(gantry.fails("volume snapshot restore app_data-1 first").err.contains("it is mounted"));
    fixture.done(&["stop"]);
    gantry.ok("volume snapshot restore app_data-1 first");
    fixture.up(&FILE.replace("300m", "500m"));
    assert_eq!([db.sh(1, "cat /data/row"), size_in_mib(db)], ["one", "500"]);
    let kept = gantry.ok("volume snapshot ls --format {{.Path}} app_data-1");
    assert_eq!(fixture.nodes.sh(1, &format!("cat {}/row", kept.lines().last().expect("a snapshot"))), "two");

    let data = gantry.ok("volume inspect --format {{.Mountpoint}} app_data-1");
    fixture.nodes.sh(1, &format!("btrfs subvolume create {data}/nested"));
    assert!(gantry.fails("volume snapshot create app_data-1").err.contains("\"/nested\" in the volume"));
    fixture.done(&["down", "--volumes"]);
    assert_eq!([read("old"), read("new")], ["one", "two"]);
    let device = fixture
        .nodes
        .sh(1, &format!("findmnt -no SOURCE {}", volume_dir(&data).replace("app_data-1", "old/fs")));
    assert_eq!(fixture.nodes.sh(1, &format!("losetup -nO AUTOCLEAR {device}")).trim(), "1");
    gantry.ok("volume rm old new");
    assert_eq!(fixture.nodes.sh(1, "grep -c '/\\(volumes\\|leaving\\)/.* btrfs ' /proc/mounts || true"), "0");
}

/// Returns the directory of the btrfs volume that has this `Mountpoint`.
fn volume_dir(mountpoint: &str) -> &str {
    mountpoint.split_once("/fs/").expect("the mount point is not a symbolic link").0
}

fn reboot(fixture: &Fixture) {
    let (nodes, db) = (&fixture.nodes, Members::new(&fixture.nodes, "app_db"));
    fixture.up(FILE);
    db.sh(1, "echo one > /data/row");
    let data = fixture.gantry().ok("volume inspect --format {{.Mountpoint}} app_data-1");
    let reboot = |script: &str| {
        nodes.kill_daemon(1);
        nodes.sh(1, &format!("cd {}; {script}", volume_dir(&data)));
        nodes.start_daemon(1);
    };
    fixture.done(&["stop"]);
    reboot("cat _data/row; umount fs; mv image away");
    fixture.gantry().ok("service scale -d app_db=1");
    acceptance::wait::until("the member waits", acceptance::cluster::WAIT_TIMEOUT, || {
        let message = db.list()?.remove(0).message;
        acceptance::wait::that(message.contains("is missing on node"), message)
    });
    reboot("mv away image");
    assert_eq!(db.sh(1, "cat /data/row"), "one");
}

fn backup(fixture: &Fixture) {
    let (db, gantry) = (Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    let destination = Destination::new(fixture);
    fixture.up(&FILE.replace("stateful: true", "stateful: true, backup: true"));
    db.sh(1, "echo one > /data/row; chown 999:998 /data");
    let container = db.container(1);
    gantry.ok("backup create app_db");
    assert_eq!(db.container(1), container);
    assert_eq!(destination.restic("applications/app/app_db", "dump latest /app_data-1/_data/row"), "one");

    db.sh(1, "echo two > /data/row");
    gantry.ok("backup restore --force app_db");
    assert_eq!([db.sh(1, "cat /data/row; stat -c %u /data"), size_in_mib(db)], ["one\n999", "300"]);
    let kept = gantry.ok("volume ls -q --filter name=replaced");
    gantry.ok("volume prune --all --force");
    assert_eq!(gantry.ok("volume ls -q --cluster"), format!("app_data-1\n{kept}"));
    assert_eq!(gantry.ok(&format!("run --rm -v {kept}:/v sample:1 cat /v/row")), "two");
}

fn class(fixture: &Fixture) {
    let (db, gantry) = (Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    gantry.ok("qos-class create slow --disk-rate 512k");
    let file = FILE.replace("data:/data", "data:/data, other:/other").replace(", compression: zstd", "");
    let other = "other: {driver_opts: {filesystem: btrfs, size: 256m}}";
    fixture.up(&format!("{file}    labels: {{gantry.class: slow}}\n  {other}\n"));
    // 2 MiB take four seconds.
    let is_slow = |arguments: &str| {
        let begun = Instant::now();
        db.sh(1, &format!("busybox dd bs=64k count=32 {arguments}"));
        begun.elapsed() > Duration::from_secs(3)
    };
    let writes_slowly = |dir: &str| is_slow(&format!("if=/dev/urandom of={dir}/file oflag=direct"));
    assert_eq!([writes_slowly("/data"), writes_slowly("/other")], [true, false]);
    gantry.ok(&format!("update --cpu-shares 512 {}", db.container(1).1));
    assert!(is_slow("if=/data/file of=/dev/null iflag=direct"));

    assert!(gantry.fails("qos-class rm slow").err.contains("app_db"));
    let old = db.container(1);
    gantry.ok("qos-class update slow --disk-rate 1g");
    acceptance::wait::until("the member restarts", acceptance::cluster::WAIT_TIMEOUT, || {
        acceptance::wait::that(db.container(1) != old, "the old container")
    });
    assert!(!writes_slowly("/data"));

    let create = |options: &str| {
        format!(
            "service create -d --name plain --mount src=plain,dst=/v,volume-label=gantry.class={options} \
             sample:1"
        )
    };
    assert!(gantry.fails(&create("gold")).err.contains("neither disk-rate nor disk-iops"));
    assert!(gantry.fails(&create("slow,volume-opt=size=1g")).err.contains("filesystem=btrfs"));
    assert!(gantry.fails("volume create --label gantry.class=slow v").err.contains("only to services"));
    gantry.ok(&create("slow"));
    acceptance::wait::until("the node refuses", acceptance::cluster::WAIT_TIMEOUT, || {
        let tasks = gantry.ok("service ps --no-trunc plain");
        acceptance::wait::that(tasks.contains("cannot apply QoS class slow to volume plain"), tasks)
    });
}

fn nearly_full(fixture: &Fixture) {
    let db = Members::new(&fixture.nodes, "app_db");
    fixture.up(&FILE.replace(", compression: zstd", ""));
    db.sh(1, "dd if=/dev/zero of=/data/zeros bs=1M count=280 || true; sync /data/zeros");
    await_alert(&fixture.nodes, "VolumeFull", true);
    fixture.gantry().ok("volume resize app_data-1 400m");
    await_alert(&fixture.nodes, "VolumeFull", false);
}

fn moved(fixture: &Fixture) {
    let (nodes, db) = (&fixture.nodes, Members::new(&fixture.nodes, "app_db"));
    fixture.up(FILE);
    db.sh(1, "echo one > /data/row");
    let (home, address) = (db.container(1).0, db.sh(1, "hostname -i"));
    let target = home % 3 + 1;
    let command = format!("volume move app_data-1 {}", nodes.hostname(target));
    assert!(nodes.cli(target).fails("volume snapshot create app_data-1").err.contains("gantry --node"));
    nodes.cli(home).ok("volume snapshot create app_data-1 first");
    assert!(fixture.gantry().fails(&command).err.contains("has snapshots"));
    nodes.cli(home).ok("volume snapshot rm app_data-1 first");
    fixture.gantry().ok(&command);
    assert_eq!(
        [db.sh(1, "cat /data/row; hostname -i"), size_in_mib(db)],
        [format!("one\n{address}"), "300".into()]
    );
    assert_eq!(db.container(1).0, target);
    nodes.cli(target).ok("volume snapshot create app_data-1");
}

fn reserved(fixture: &Fixture) {
    let (db, gantry) = (Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    let (host, other) = (fixture.nodes.hostname(1), fixture.nodes.hostname(2));
    let await_output = |line: &str, text: &str| {
        wait::until(text, WAIT_TIMEOUT, || {
            let output = gantry.ok(line).split_whitespace().collect::<Vec<_>>().join(" ");
            wait::that(output.contains(text), output)
        });
    };
    let inspect = format!("node inspect --pretty {host}");
    assert!(
        fixture.nodes.docker(1).get("nodes/self").expect("the node")["GantryDiskCapacity"].as_i64() > Some(0)
    );
    for (number, size) in [(1, "550m"), (2, "200m"), (3, "200m")] {
        gantry.ok(&format!("node update --label-add gantry.disk={size} {}", fixture.nodes.hostname(number)));
    }
    fixture.up(FILE);
    assert_eq!(db.container(1).0, 1);
    gantry.ok("volume clone app_data-1 copy");
    gantry.ok("volume resize app_data-1 400m");
    await_output(&inspect, "Reserved Disk: 400MiB");
    for line in [format!("volume move app_data-1 {other}"), "member replace --force app_db db-1".to_owned()] {
        let error = gantry.fails(&line).err;
        assert!(error.contains("need 400MiB of disk space"), "{error}");
    }

    fixture.done(&["down"]);
    gantry.ok("service create -d --no-resolve-image --name next --mount src=next,dst=/data,volume-label=gantry.size=300m sample:1");
    await_output("service ps --no-trunc next", "insufficient unreserved disk space for volumes on 3 nodes");
    wait::until("the volumes are removed", WAIT_TIMEOUT, || {
        let removed = gantry.try_run(["volume", "rm", "--force", "app_data-1", "copy"]);
        wait::that(removed.code == 0, removed.err)
    });
    await_output("service ls", "1/1");
    await_output(&inspect, "Reserved Disk: 300MiB");
}
