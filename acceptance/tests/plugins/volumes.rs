//! Unmanaged (legacy) volume plugins.

use crate::plugins::{Fixture, PluginProcess, WAIT_TIMEOUT};
use acceptance::children::ChildGuard;
use acceptance::suite::{Case, case, full};
use acceptance::{cluster, wait};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;

const MOUNT: &str = "VolumeDriver.Mount";
const UNMOUNT: &str = "VolumeDriver.Unmount";

pub const CASES: &[Case<()>] = &[
    case("a volume of a plug-in is created, filled, used, copied from and removed", whole_life),
    full("volumes that were made or removed elsewhere are seen, and never pruned", made_elsewhere),
    full("a plug-in that hangs, lies, dies or floods holds up only its own volumes", faults),
    full("each mount is undone, whether the daemon or the plug-in was away", undone),
    full("a removal that hangs or fails loses no volume, and does not hold up the daemon", removals),
    full("sockets and files of other users are refused", owners),
    full("a service finds its global volume on whichever node it runs", in_a_cluster),
    full("a singleton is the only writer of its global volume, even if its node is cut off", singleton),
];

fn start(bench: &Fixture, scope: &str) -> (PluginProcess, PathBuf) {
    let store = bench.nodes.path("store");
    (bench.start("volume", "shelf", &[&store.display().to_string(), scope]), store)
}

fn ids(calls: Vec<Value>) -> BTreeSet<String> {
    calls.iter().map(|call| call["ID"].to_string()).collect()
}

fn whole_life(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    let (docker, (plugin, store)) = (bench.docker(), start(&bench, "local"));
    bench.refuses("volume create -d absent data", &["absent", "not found"]);
    bench.refuses(
        "volume create -d shelf -o mode=x data",
        &["plugin shelf: VolumeDriver.Create: invalid literal"],
    );
    docker.ok("volume create -d shelf -o mode=700 --label a=b data");
    assert_eq!(plugin.calls("VolumeDriver.Create")[1], json!({ "Name": "data", "Opts": { "mode": "700" } }));
    assert_eq!(docker.ok("run --rm -v data:/etc sample:1 head -c5 /etc/passwd"), "root:");
    assert!(store.join("data/passwd").exists(), "the image's files are its first content");
    let volume = docker.inspect("data");
    let seen = json!([volume["Driver"], volume["Scope"], volume["Labels"]["a"], volume["Mountpoint"]]);
    assert_eq!(seen, json!(["shelf", "local", "b", store.join("data")]));
    assert!(volume["Status"]["files"].as_u64() > Some(0), "{volume}");
    assert!(docker.ok("info --format {{.Plugins.Volume}}").contains("shelf"));

    std::fs::create_dir(store.join("data/part")).unwrap();
    docker.ok("run --name box --mount src=data,dst=/d,volume-subpath=part sample:1 touch /d/made");
    docker.ok(&format!("cp box:/d/made {}", bench.nodes.path("copied").display()));
    assert_eq!(docker.inspect("box")["Mounts"][0]["Driver"], "shelf");
    bench.refuses("volume rm data", &["in use"]);
    docker.ok("rm box");
    docker.ok("run --rm --volume-driver shelf -v /anonymous sample:1 true");
    assert_eq!(ids(plugin.calls(MOUNT)), ids(plugin.calls(UNMOUNT)));
    docker.ok("volume rm data");
    wait::until("both are removed", WAIT_TIMEOUT, || {
        wait::that(store.read_dir().unwrap().count() == 0, "some are left")
    });
}

fn made_elsewhere(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    let (docker, (plugin, store)) = (bench.docker(), start(&bench, "global"));
    std::fs::create_dir(store.join("theirs")).unwrap();
    std::fs::write(store.join("theirs/note"), "from afar").unwrap();
    assert_eq!(docker.ok("volume ls --format {{.Name}},{{.Driver}},{{.Scope}}"), "theirs,shelf,global");
    drop(plugin);
    bench.refuses("run --rm -v theirs:/d sample:1 true", &["plugin shelf", "connect to"]);
    let _plugin = start(&bench, "global");
    assert_eq!(docker.ok("run --rm -v theirs:/d sample:1 cat /d/note"), "from afar");
    docker.ok("volume prune -af");
    assert_eq!(docker.ok("volume ls -q"), "theirs");
    std::fs::remove_dir_all(store.join("theirs")).unwrap();
    assert_eq!(docker.ok("volume ls -q"), "");
    bench.refuses("volume inspect theirs", &["no such volume"]);
    docker.ok("volume rm theirs");
}

fn faults(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    let (docker, (plugin, _)) = (bench.docker(), start(&bench, "local"));
    docker.ok("volume create -d shelf data");
    docker.ok("create --name box -v data:/d sample:1 true");
    for (fault, reason) in [
        ("huge", "exceeds 8 MiB"),
        (r#"{"Mountpoint":"/tmp/.."}"#, "the host's root"),
        (r#"{"Mountpoint":"relative"}"#, "not a valid mount point"),
        (r#"{"Mountpoint":"/no/such/place"}"#, "No such file"),
        (r#"{"Mountpoint":7}"#, "invalid response"),
    ] {
        let _fault = plugin.fault(MOUNT, fault);
        bench.refuses("start box", &["plugin shelf: VolumeDriver.Mount", reason]);
    }
    let (before, hang) = (plugin.calls(MOUNT).len(), plugin.fault(MOUNT, "hang"));
    let mut held_up = docker.spawn("start box");
    plugin.await_calls(MOUNT, before + 1);
    docker.ok("run --rm --network none -v /other sample:1 true");
    let said = String::from_utf8(wait::finish(&mut held_up).unwrap().stderr).unwrap();
    assert!(said.contains("plugin shelf: VolumeDriver.Mount: no response within 4 s"), "{said}");
    drop(hang);
    assert_eq!(
        ids(plugin.calls(MOUNT)),
        ids(plugin.calls(UNMOUNT)),
        "each of them may have mounted something"
    );

    let _die = plugin.fault(MOUNT, "die");
    bench.refuses("start box", &["plugin shelf: VolumeDriver.Mount: incomplete response"]);
    let listed = bench.nodes.cli(1).try_run(["volume", "ls", "-q"]);
    assert!(listed.out == "data\n" && listed.err.contains("plugin shelf"), "{}{}", listed.out, listed.err);
    docker.ok("run --rm -v named:/d sample:1 true");
    docker.ok("rm box");
    bench.refuses("volume rm data", &["plugin shelf: VolumeDriver.Remove: failed to connect to"]);
    docker.ok("volume rm -f data");
    assert_eq!(docker.ok("volume ls -q"), "named");
}

fn undone(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    let (docker, (plugin, _)) = (bench.docker(), start(&bench, "local"));
    docker.ok("run -d --name stays --volume-driver shelf -v data:/d sample:1");
    docker.ok("create --name cut -v data:/d sample:1");
    let hang = plugin.fault(MOUNT, "hang");
    let mut cut = docker.spawn("start cut");
    let mounts = plugin.await_calls(MOUNT, 2);
    bench.restart();
    drop((hang, wait::finish(&mut cut)));
    assert_eq!(plugin.await_calls(UNMOUNT, 1), mounts[1..], "only the mount of the start that was cut off");

    drop(plugin);
    docker.ok("rm -f stays");
    bench.restart();
    let (plugin, _) = start(&bench, "local");
    assert_eq!(ids(plugin.await_calls(UNMOUNT, 2)), ids(plugin.calls(MOUNT)));
}

fn removals(_: &()) {
    const REMOVE: &str = "VolumeDriver.Remove";
    let bench = Fixture::new(&["--plugin-timeout=100"]).with_image();
    let (docker, (plugin, store)) = (bench.docker(), start(&bench, "local"));
    docker.ok("volume create -d shelf data");
    let away = [REMOVE, "VolumeDriver.Get"].map(|method| plugin.fault(method, r#"{"Err":"no storage"}"#));
    bench.refuses("volume rm data", &["no storage"]);
    drop(away);

    let hang = plugin.fault(REMOVE, "hang");
    let given_up = ChildGuard(vec![docker.spawn("volume rm data")]);
    plugin.await_calls(REMOVE, 2);
    drop(given_up);
    let mut user = docker.spawn("run --volume-driver shelf -v data:/d sample:1 touch /d/new");
    docker.ok("run --rm sample:1 true");
    drop(hang);
    assert!(wait::finish(&mut user).unwrap().status.success() && store.join("data/new").exists());

    docker.ok("run -d --rm --name box --volume-driver shelf -v /anonymous sample:1");
    let pid = docker.inspect("box")["State"]["Pid"].to_string();
    bench.nodes.kill_daemon(1);
    let hang = plugin.fault(REMOVE, "hang");
    assert!(std::process::Command::new("kill").args(["-KILL", &pid]).status().unwrap().success());
    bench.nodes.start_daemon(1);
    plugin.await_calls(REMOVE, 3);
    drop(hang);
    wait::until("it is removed", WAIT_TIMEOUT, || {
        wait::that(docker.ok("volume ls -q") == "data", "it is listed")
    });
}

fn owners(_: &()) {
    let bench = Fixture::new(&[]);
    let (plugin, _) = start(&bench, "local");
    let specification = bench.dir.path().join("named.spec");
    std::fs::write(&specification, format!("unix://{}\n", plugin.socket.display())).unwrap();
    bench.docker().ok("volume create -d named one");
    let dir = acceptance::plugin::write(&bench.nodes.path("other"), &acceptance::plugin::volumes());
    bench.refuses(&format!("plugin create shelf {dir}"), &["plugin shelf already exists"]);
    std::os::unix::fs::chown(&plugin.socket, Some(1234), None).unwrap();
    for driver in ["shelf", "named"] {
        bench.refuses(&format!("volume create -d {driver} two"), &[driver, "owned by user 1234"]);
    }
    std::os::unix::fs::chown(&specification, Some(4321), None).unwrap();
    bench.refuses("volume create -d named two", &["named.spec", "owned by user 4321"]);
    assert_eq!(plugin.calls("VolumeDriver.Create").len(), 1);
}

fn in_a_cluster(_: &()) {
    let bench = Fixture::with_nodes(2, &[]).with_image();
    let docker = bench.docker();
    let mount = "type=volume,src=state,dst=/d,volume-driver=shelf";
    let script = "hostname >>/d/nodes; exec sleep 1000";
    let create =
        ["service", "create", "-d", "--name", "s", "--no-resolve-image", "--hostname", "{{.Node.Hostname}}"];
    let first = format!("node.hostname=={}", bench.nodes.hostname(1));
    docker.ok_args(
        &[&create[..], &["--constraint", &first, "--mount", mount, "sample:1", "sh", "-c", script]].concat(),
    );
    wait::until("the task says what it lacks", WAIT_TIMEOUT, || {
        let told = docker.ok("service ps --no-trunc s");
        wait::that(told.contains("missing plugin on 2 nodes: volume driver shelf"), told)
    });
    bench.refuses(
        "service create -d --no-resolve-image --log-driver syslog --log-opt adress=x sample:1",
        &["unknown log opt 'adress'"],
    );
    let (_plugin, store) = start(&bench, "global");
    cluster::running(&bench.nodes, 1, "s", 1);
    docker.ok(&format!(
        "service update -d --constraint-rm {first} --constraint-add {} s",
        first.replace("==", "!=")
    ));
    wait::until("both nodes have written", WAIT_TIMEOUT, || {
        let text = std::fs::read_to_string(store.join("state/nodes")).unwrap_or_default();
        wait::that(text == format!("{}\n{}\n", bench.nodes.hostname(1), bench.nodes.hostname(2)), text)
    });
}

fn singleton(_: &()) {
    let bench = Fixture::with_nodes(3, &[]).with_image();
    let (nodes, (_plugin, store)) = (&bench.nodes, start(&bench, "global"));
    let line = "service create -d --name s --no-resolve-image --hostname {{.Node.Hostname}} -l gantry.singleton=true \
                --mount type=volume,src=state,dst=/d,volume-driver=shelf sample:1 sh -c";
    let script = "while sleep 0.05; do hostname >>/d/nodes; done";
    bench.docker().ok_args(&Vec::from_iter(line.split_whitespace().chain([script])));
    cluster::running(nodes, 1, "s", 1);
    let old = nodes.container_of("s").0;
    // The plugin's socket and storage stay reachable from the node.
    nodes.playground().set_link(old, false).expect("cut the node off");
    let mut writers = wait::until("another node writes", WAIT_TIMEOUT * 2, || {
        let text = std::fs::read_to_string(store.join("state/nodes")).unwrap_or_default();
        let others = text.lines().filter(|line| *line != nodes.hostname(old)).count();
        wait::that(others >= 20, "not yet").map(|()| Vec::from_iter(text.lines().map(str::to_owned)))
    });
    writers.dedup();
    assert_eq!(writers.len(), 2, "{writers:?}");
}
