//! Cluster volumes with the stock Docker CLI, on the driver in `csi_driver.py` and on GlusterFS.

use super::await_alert;
use crate::dashboard::{Dashboard, browse};
use acceptance::children::ChildGuard;
use acceptance::cluster::{WAIT_TIMEOUT, running};
use acceptance::docker::Docker;
use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, plugin, wait};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub const CASES: &[Case<()>] = &[
    case("a cluster volume follows its service, and is deleted only on request", life_cycle),
    full("a driver that hangs, fails or mounts nothing blocks only its own service, and says so", faults),
    full("a team uses its cluster volume, and a node that leaves unmounts it", teams),
    full("a managed CSI plugin gives each member of an application its own volume", managed),
    full("PostgreSQL on GlusterFS moves only after its writer is fenced, and loses no commit", gluster),
    full("the dashboard shows cluster volumes, standby copies, reservations and backups", dashboard),
];

const DRIVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stateful/csi_driver.py");
const CREATE: &str = "volume create --driver disks --type mount";
const LOG_START: &str = "hostname >> /data/starts; exec sleep 1000";

/// Nodes that each have their own CSI sockets.
struct Site {
    // The processes end first, so that they release the nodes' mounts.
    processes: ChildGuard,
    nodes: Nodes,
    store: PathBuf,
}

impl Site {
    fn new(count: usize) -> Self {
        let setup = Setup::new(count);
        let (plugins, store) = (setup.path("plugins"), setup.path("store"));
        for directory in [plugins.join("csi"), store.join("volumes")] {
            fs::create_dir_all(directory).expect("create a directory");
        }
        let nodes =
            setup.flags(&[&format!("--plugin-dir={}", plugins.display()), "--plugin-timeout=20"]).up();
        for number in 1..=count {
            nodes.import_quick_to_stop(number);
            nodes.sh(number, &format!("mount -t tmpfs sockets {}/csi", plugins.display()));
        }
        if count == 1 {
            nodes.docker(1).ok(&format!("swarm init --advertise-addr {}", nodes.address(1)));
        }
        Self { processes: ChildGuard(Vec::new()), nodes, store }
    }

    /// Runs a script on a node, in a PID namespace that ends everything the script starts.
    fn spawn(&mut self, number: usize, flags: &[&str], script: &str) {
        let holder = self.nodes.playground().node(number).expect("a node").holder().to_string();
        let mut command = Command::new("nsenter");
        command.args(["-t", &holder, "-m", "-n", "unshare", "--pid", "--kill-child"]).args(flags);
        self.processes.0.push(command.args(["sh", "-ec", script]).spawn().expect("start a script"));
    }

    fn driver_command(&self, number: usize, zone: &str) -> String {
        let (socket, store) = (self.nodes.path("plugins/csi/disks.sock"), self.store.display());
        format!("/usr/bin/python3 -B {DRIVER} {} n{number} {zone} {store}", socket.display())
    }

    fn start_driver(&mut self, number: usize, zone: &str) {
        self.spawn(number, &[], &self.driver_command(number, zone));
    }

    fn create_service(&self, name: &str, volume: &str, flags: &str, script: &str) {
        let line = format!(
            "service create -d --no-resolve-image --name {name} --hostname {{{{.Node.Hostname}}}} --restart-delay 1s \
             --mount type=cluster,src={volume},dst=/data {flags} {IMAGE} sh -c"
        );
        self.nodes.docker(1).ok_args(&Vec::from_iter(line.split_whitespace().chain([script])));
    }

    /// Waits until a command of Gantry's CLI prints `text`.
    fn await_output(&self, line: &str, text: &str) {
        wait::until(&format!("`{line}` shows {text:?}"), WAIT_TIMEOUT * 2, || {
            let output = self.nodes.cli(1).try_run(line.split(' '));
            let output = output.out + &output.err;
            wait::that(output.contains(text), output)
        });
    }

    fn sh(&self, service: &str, script: &str) -> String {
        running(&self.nodes, 1, service, 1);
        let (node, id) = self.nodes.container_of(service);
        self.nodes.docker(node).ok_args(&["exec", &id, "sh", "-ec", script])
    }

    fn calls(&self) -> String {
        fs::read_to_string(self.store.join("calls")).expect("read the driver's log")
    }
}

fn dashboard(_: &()) {
    const FILE: &str = "
services:
  db:
    image: sample:1
    volumes: [data:/data]
    deploy: {replicas: 2}
    healthcheck: {test: echo role=replica, interval: 1s}
    x-gantry: {stateful: true, backup: true}
volumes:
  data:
    driver_opts: {filesystem: btrfs, size: 256m}
";
    // Chromium aborts its requests when another test adds a network interface.
    fixtures::isolate_network();
    let mut site = Site::new(2);
    (1..=2).for_each(|number| site.start_driver(number, "a"));
    let (nodes, gantry) = (&site.nodes, site.nodes.cli(1));
    gantry.ok(&format!("node update --label-add gantry.disk=2g {}", nodes.hostname(1)));
    fs::create_dir(nodes.path("backups")).expect("create the destination");
    gantry.ok(&format!("backup init --password-file {0}/password {0}/backups", nodes.path("").display()));
    let deployed = gantry.with_input("up --quiet --project-name app --file -", FILE.as_bytes());
    assert_eq!(deployed.code, 0, "{}", deployed.err);
    gantry.ok("backup create app_db");
    gantry.ok("volume standby create --interval 5s app_data-1");
    gantry.ok(&format!("{CREATE} --required-bytes 1G shared"));
    site.create_service("writer", "shared", "", LOG_START);
    gantry.with_input("secret create key -", b"hunter2");
    gantry.ok(&format!("{CREATE} --secret password=key denied"));
    browse("storage", &Dashboard::open(nodes, "").address);
}

fn teams(_: &()) {
    let mut site = Site::new(1);
    site.start_driver(1, "a");
    let nodes = &site.nodes;
    let [shop, other] = ["shop", "other"].map(|team| {
        nodes.cli(1).ok(&format!("team create {team} --allow use,kind=plugin,name=disks"));
        let grants = format!("--only deployer,team={team} --only use,kind=plugin,name=disks");
        nodes.docker(1).at(Path::new(&nodes.cli(1).ok(&format!("socket create {team} {grants}"))))
    });
    shop.ok(&format!("{CREATE} data"));
    let create = format!(
        "service create -d --no-resolve-image --name db --mount type=cluster,src=data,dst=/d {IMAGE}"
    );
    assert!(other.fails(&create).err.contains("permission denied"));
    assert!(other.fails("volume create --label gantry.size=9000t big").err.contains("only administrators"));
    shop.ok(&create);
    shop.ok("service update -d --force db");
    wait::until("the team writes to its volume", WAIT_TIMEOUT, || {
        let output = shop.try_run(["exec", &nodes.try_container_of("db")?.1, "busybox", "touch", "/d/file"]);
        wait::that(output.code == 0, output.err)
    });

    other.ok(&format!("{CREATE} future-1"));
    site.create_service("members", "future-{{.Task.Slot}}", "", LOG_START);
    site.await_output("service ps --no-trunc members", "belongs to another team");

    running(nodes, 1, "db", 1);
    let is_mounted = || nodes.sh(1, "cat /proc/mounts").contains("/csi/published/");
    wait::until("the volume is mounted", WAIT_TIMEOUT, || wait::that(is_mounted(), "it is not"));
    nodes.docker(1).ok("swarm leave --force");
    assert!(!nodes.sh(1, "cat /proc/mounts").contains(&format!("{}/csi/", nodes.run_dir(1).display())));
}

fn life_cycle(_: &()) {
    let mut site = Site::new(3);
    [(1, "a"), (2, "b"), (3, "b")].into_iter().for_each(|(number, zone)| site.start_driver(number, zone));
    let (nodes, docker) = (&site.nodes, site.nodes.docker(1));
    docker.ok(&format!("node demote {}", nodes.hostname(3)));
    assert!(docker.fails("volume create --driver disks --scope single raw").err.contains("--type mount"));
    docker.with_input("secret create key -", b"right");
    for number in 1..=3 {
        site.await_output(&format!("node inspect {}", nodes.hostname(number)), "CSIInfo");
    }
    for line in ["volume create --driver disks x", &format!("create --volume-driver disks -v x:/x {IMAGE}")] {
        let error = docker.fails(line).err;
        assert!(error.contains("it is a CSI driver") && error.contains("--type mount"), "{error}");
    }
    docker.ok(&format!(
        "{CREATE} --group g --secret password=key --topology-required zone=b --required-bytes 1G my.data"
    ));
    site.create_service("db", "group:g", "", LOG_START);
    let first = site.sh("db", "cat /data/starts");
    assert_ne!(first, nodes.hostname(1));
    let listed = docker.ok("volume ls --cluster");
    assert!(listed.contains("my.data") && listed.contains("in use (1 node)"), "{listed}");
    assert_eq!(docker.inspect("my.data")["ClusterVolume"]["PublishStatus"][0]["State"], "published");

    docker.ok(&format!("node update --availability drain {first}"));
    let second = if first == nodes.hostname(2) { nodes.hostname(3) } else { nodes.hostname(2) };
    site.await_output("service exec db cat /data/starts", &format!("{first}\n{second}\n"));
    docker.ok(&format!("node update --availability active {first}"));

    let (worker, is_refused) = (nodes.docker(3), |node: &Docker, line: &str| {
        let error = node.fails(line).err;
        assert!(error.contains("it is a cluster volume"), "{line}: {error}");
    });
    for node in [docker, worker] {
        is_refused(node, "volume create my.data");
        is_refused(node, "create -v my.data:/data any");
    }
    is_refused(&nodes.cli(3), "volume clone other my.data");
    assert!(docker.fails("volume rm -f my.data").err.contains("must be drained first"));
    assert!(docker.fails("secret rm key").err.contains("in use by cluster volume my.data"));
    docker.ok("volume update --availability drain my.data");
    site.await_output("service ps --no-trunc db", "cluster volume my.data is drained");
    docker.ok("service rm db");
    site.await_output("volume ls --cluster", "created");
    docker.ok("volume prune -af");
    assert!(!site.calls().contains("DeleteVolume"));
    docker.ok("volume rm my.data");
    site.await_output("volume inspect my.data", "no such volume");
    assert_eq!(fs::read_dir(site.store.join("volumes")).expect("list the volumes").count(), 0);
    let calls = site.calls();
    let methods = Vec::from_iter(calls.lines().filter_map(|line| line.split(' ').nth(1)));
    let on_node = ["NodeStageVolume", "NodePublishVolume", "NodeUnpublishVolume", "NodeUnstageVolume"];
    assert_eq!(methods, [&["CreateVolume"][..], &on_node, &on_node, &["DeleteVolume"]].concat());

    // The worker has to ask for a volume that it does not use. Without managers, it knows its own.
    docker.ok(&format!("{CREATE} --scope multi --sharing all --topology-required zone=b shared"));
    is_refused(worker, "volume create shared");
    site.create_service(
        "web",
        "shared",
        &format!("--constraint node.hostname=={}", nodes.hostname(3)),
        LOG_START,
    );
    running(nodes, 1, "web", 1);
    (1..=2).for_each(|number| nodes.kill_daemon(number));
    is_refused(worker, "create -v shared:/data any");
    worker.ok(&format!("run --rm -v own:/data {IMAGE} sh -c :"));
}

fn faults(_: &()) {
    let mut site = Site::new(1);
    site.start_driver(1, "a");
    let (nodes, docker) = (&site.nodes, site.nodes.docker(1));
    let fault = |method: &str| site.store.join(format!("bad.{method}"));
    let inject = |method: &str, text: &str| fs::write(fault(method), text).expect("inject a fault");
    let repair = |method: &str| fs::remove_file(fault(method)).expect("remove a fault");
    docker.with_input("secret create key -", b"hunter2");
    docker.ok(&format!("{CREATE} --secret password=key --availability drain denied"));
    site.await_output("volume ls --cluster", "wrong: {'password': '[redacted]'}");
    assert!(!nodes.daemon_log(1).contains("hunter2"));
    docker.ok("volume rm denied");

    docker.ok(&format!("{CREATE} -o zone=b --topology-required zone=a astray"));
    let reason = "created it in zone=b, outside the required topology zone=a";
    site.await_output("volume ls --cluster", reason);
    site.create_service("misled", "astray", "", LOG_START);
    site.await_output("service ps --no-trunc misled", reason);
    docker.ok("service rm misled");
    docker.ok("volume update --availability drain astray");
    // No node is in that zone to delete it.
    site.await_output("volume rm astray", "cannot delete it");
    docker.ok("volume rm -f astray");

    inject("NodeStageVolume", "hang");
    docker.ok(&format!("{CREATE} -o fault=bad slow"));
    site.create_service("stuck", "slow", "", LOG_START);
    site.await_output("service ps --no-trunc stuck", "CSI driver disks has not responded");
    nodes.cli(1).ok("volume create --driver disks --type mount fast");
    site.create_service("fine", "fast", "", LOG_START);
    assert_eq!(site.sh("fine", "wc -l < /data/starts"), "1");
    await_alert(nodes, "ClusterVolumeFails", true);
    site.await_output("volume inspect slow", "cannot mount it on node");

    inject("NodePublishVolume", "skip");
    repair("NodeStageVolume");
    site.await_output("service ps --no-trunc stuck", "nothing is mounted at");
    repair("NodePublishVolume");
    site.await_output("service exec stuck wc -l /data/starts", "1 /data/starts");
    await_alert(nodes, "ClusterVolumeFails", false);

    let container = nodes.container_of("fine");
    nodes.kill_daemon(1);
    nodes.start_daemon(1);
    assert_eq!(
        (site.sh("fine", "wc -l < /data/starts"), nodes.container_of("fine")),
        ("1".into(), container)
    );

    inject("DeleteVolume", "the array is offline");
    docker.ok("service rm stuck");
    nodes.cli(1).ok("volume update --availability drain slow");
    site.await_output("volume rm slow", "cannot delete it: plugin disks: DeleteVolume: the array is offline");
    docker.ok("volume rm -f slow");
    site.await_output("volume inspect slow", "no such volume");
}

fn managed(_: &()) {
    let site = Site::new(1);
    let (nodes, docker) = (&site.nodes, site.nodes.docker(1));
    let command =
        ["/usr/bin/python3", "-B", "/driver.py", "/run/docker/plugins/p.sock", "n1", "none", "/store"];
    let mut config = plugin::config("csinode", &command);
    config["interface"]["types"] = json!(["docker.csicontroller/1.0", "docker.csinode/1.0"]);
    config["propagatedMount"] = "/data/published".into();
    config["linux"] = json!({"capabilities": ["CAP_SYS_ADMIN"]});
    let mounts =
        [plugin::mount(Path::new(DRIVER), "/driver.py", "ro"), plugin::mount(&site.store, "/store", "rw")];
    config["mounts"].as_array_mut().expect("mounts").extend(mounts);
    docker.ok(&format!("plugin create disks {}", plugin::write(&nodes.path("plugin"), &config)));
    docker.ok("plugin enable disks");
    site.await_output(&format!("node inspect {}", nodes.hostname(1)), "CSIInfo");
    let error = docker.fails(&format!("{CREATE} --topology-required zone=a zoned")).err;
    assert!(error.contains("does not support topology constraints"), "{error}");
    assert!(docker.fails("volume create --driver disks x").err.contains("--type mount"));
    for slot in 1..=2 {
        docker.ok(&format!("{CREATE} --label com.docker.compose.project=app data-{slot}"));
    }
    let service = json!({
        "image": IMAGE,
        "command": ["sh", "-c", LOG_START],
        "volumes": [{"type": "cluster", "source": "data-{{.Task.Slot}}", "target": "/data"}],
        "deploy": {"replicas": 2},
        "x-gantry": {"stateful": true},
    });
    let file = nodes.path("compose.yaml");
    fs::write(&file, json!({"name": "app", "services": {"db": service}}).to_string())
        .expect("write the file");
    for command in ["up -d", "down --volumes", "up -d"] {
        nodes.cli(1).ok(&format!("compose -f {} {command}", file.display()));
    }
    wait::until("each member has started twice on its volume", WAIT_TIMEOUT, || {
        let volumes = fs::read_dir(site.store.join("volumes")).expect("list the volumes").flatten();
        let mut starts = Vec::from_iter(volumes.flat_map(|it| fs::read_to_string(it.path().join("starts"))));
        starts.sort();
        wait::that(starts == ["db-1\ndb-1\n", "db-2\ndb-2\n"], format!("{starts:?}"))
    });

    // A plugin that is also a volume driver has other mounts in its propagated directory.
    let mounts = nodes.sh(1, "cut -d' ' -f2 /proc/mounts");
    let (propagated, _) =
        mounts.lines().find_map(|path| path.split_once("/.csi/")).expect("a published volume");
    nodes.sh(1, &format!("mkdir {propagated}/plain; mount -t tmpfs plain {propagated}/plain"));
    docker.ok("swarm leave --force");
    let mounts = nodes.sh(1, "cat /proc/mounts");
    assert!(mounts.contains(&format!("{propagated}/plain")) && !mounts.contains("/.csi/"), "{mounts}");
}

/// Starts a GlusterFS volume with a replica on each of three nodes, and the drivers on top of it.
fn start_gluster(site: &mut Site) {
    let [second, third] = [2, 3].map(|number| site.nodes.address(number));
    let brick =
        |number| format!("{}:{}{number}", site.nodes.address(number), site.nodes.path("brick").display());
    let bricks = [1, 2, 3].map(brick).join(" ");
    let ready = site.nodes.path("gluster-ready").display().to_string();
    let create = format!(
        "retry() {{ until gluster --mode=script \"$@\"; do sleep 0.5; done; }}
         retry peer probe {second}; retry peer probe {third}
         retry volume create v replica 3 {bricks} force
         retry volume set v group db-workload; retry volume set v network.ping-timeout 10
         retry volume start v; touch {ready}"
    );
    for number in 1..=3 {
        let state = site.nodes.path(&format!("gluster{number}")).display().to_string();
        let script = format!(
            "exec > {state}.log 2>&1; mkdir {state}; cp -r /var/lib/glusterd/groups {state}
             mount --bind /dev/null /etc/resolv.conf # Reverse lookups would each wait for a timeout.
             mount --bind {state} /var/lib/glusterd; mount -t tmpfs run /run; mount -t tmpfs log /var/log/glusterfs
             glusterd --no-daemon & {}
             wait",
            if number == 1 { &create } else { "" }
        );
        site.spawn(number, &["--mount-proc"], &script);
    }
    wait::until("GlusterFS has started", WAIT_TIMEOUT * 4, || {
        let log = fs::read_to_string(site.nodes.path("gluster1.log")).unwrap_or_default();
        wait::that(Path::new(&ready).exists(), log)
    });
    for number in 1..=3 {
        let (store, driver) = (site.store.display(), site.driver_command(number, "a"));
        let script = format!(
            "mount -t tmpfs log /var/log/glusterfs; glusterfs -s localhost --volfile-id v {store}/volumes; {driver} v"
        );
        site.spawn(number, &[], &script);
    }
}

/// Processes that are stopped until this is dropped.
struct Stopped(Vec<String>);

impl Stopped {
    fn new(pids: Vec<String>) -> Self {
        wait::stdout(Command::new("kill").arg("-STOP").args(&pids));
        Self(pids)
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        let _some_have_ended = Command::new("kill").arg("-CONT").args(&self.0).output();
    }
}

fn gluster(_: &()) {
    const BIN: &str = "/usr/lib/postgresql/15/bin";
    let mut site = Site::new(3);
    start_gluster(&mut site);
    let (nodes, log) = (&site.nodes, site.nodes.path("commits"));
    nodes.sh(1, &format!("touch {0}; chmod 666 {0}", log.display()));
    nodes.docker(1).ok(&format!("{CREATE} data"));
    let host = [("/usr", "/usr"), ("/usr/lib", "/lib"), ("/usr/lib64", "/lib64")];
    let host = host
        .map(|(source, target)| format!("--mount type=bind,src={source},dst={target},readonly"))
        .join(" ");
    let flags = format!(
        "{host} --mount type=bind,src={},dst=/commits --user postgres -l gantry.pin=false",
        log.display()
    );
    let psql = format!("{BIN}/psql -h /tmp -qAt");
    // The client runs next to the server, so it keeps writing for as long as the server can.
    let script = format!(
        "test -e /data/pg || {BIN}/initdb -N --no-locale -k -D /data/pg
         while sleep 0.2; do
           n=$({psql} -c 'create table if not exists t (n serial)' -c 'insert into t default values returning n') &&
             echo $(hostname) $n >> /commits
         done 2> /dev/null &
         exec {BIN}/postgres -D /data/pg -k /tmp -c jit=off"
    );
    site.create_service("db", "data", &flags, &script);
    let commits = || fs::read_to_string(&log).expect("read the commits");
    let await_writer = |old: usize| {
        wait::until("another node commits", WAIT_TIMEOUT * 8, || {
            let all = commits();
            let writes = |number: &usize| {
                all.lines().rev().take_while(|line| line.starts_with(&nodes.hostname(*number))).count() >= 5
            };
            let tasks = || nodes.docker(old % 3 + 1).try_run(["service", "ps", "--no-trunc", "db"]).out;
            (1..=3).filter(|number| *number != old).find(writes).ok_or_else(tasks)
        })
    };
    let await_cleanup = |number: usize| {
        wait::until("the old node has unmounted the volume", WAIT_TIMEOUT * 2, || {
            let mounts = nodes.sh(number, "cat /proc/self/mounts");
            wait::that(!mounts.contains("/csi/staged/"), site.calls())
        });
    };

    // The storage stays reachable, so only the fence keeps the old server from writing.
    let first = await_writer(0);
    let id = nodes.docker(first).ok("ps -q --filter label=com.docker.swarm.service.name=db");
    let pid = nodes.docker(first).inspect(&id)["State"]["Pid"].to_string();
    let monitor = wait::stdout(Command::new("ps").args(["-o", "ppid=", "-p", &pid]));
    let stopped = Stopped::new(vec![monitor.trim().to_owned()]);
    nodes.kill_daemon(first);
    let second = await_writer(first);
    drop(stopped);
    nodes.start_daemon(first);
    await_cleanup(first);

    nodes.playground().set_link(second, false).expect("cut the node off");
    let third = await_writer(second);
    nodes.playground().set_link(second, true).expect("reconnect the node");
    await_cleanup(second);

    let all = commits();
    let (mut writers, acknowledged): (Vec<&str>, Vec<&str>) =
        all.lines().filter_map(|it| it.split_once(' ')).unzip();
    writers.dedup();
    assert_eq!(writers, [first, second, third].map(|number| nodes.hostname(number)), "writers took turns");
    let rows = site.sh("db", &format!("{psql} -c 'select n from t'"));
    let lost = Vec::from_iter(acknowledged.iter().filter(|n| !rows.lines().any(|row| row == **n)));
    assert!(lost.is_empty(), "{lost:?} of {} commits are lost", acknowledged.len());
}
