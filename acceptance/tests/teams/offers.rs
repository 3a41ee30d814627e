//! The external scheduler API, tested with raw requests and with the example scheduler.

use crate::teams::{has, shows};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::http::{self, Response};
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

pub const CASES: &[Case<Nodes>] = &[
    case(
        "a scheduler gets offers within its quota, launches and kills, and hears of it at any manager",
        by_hand,
    ),
    full(
        "the example places a batch while another scheduler hoards offers, and while the leader dies",
        example,
    ),
    full("reserved resources and volumes outlive tasks, their scheduler and the leader", reservations),
];
const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/scheduler.py");
const STATEFUL_EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/stateful_scheduler.py");

/// The events of a subscription.
struct Events(BufReader<UnixStream>);

impl Events {
    fn subscribe(nodes: &Nodes, number: usize, scheduler: &str, wish: &Value) -> Self {
        let mut stream = UnixStream::connect(nodes.docker(number).socket()).expect("the socket");
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a time limit");
        let (body, kind) = (wish.to_string(), "Content-Type: application/json");
        // Use HTTP/1.0 to avoid chunked encoding.
        let head = format!("POST /gantry/schedulers/{scheduler}/subscribe HTTP/1.0\r\n{kind}");
        write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).expect("a request");
        Self(BufReader::new(stream))
    }

    /// Returns the next event that matches `fields`.
    fn next(&mut self, fields: Value) -> Value {
        let (began, mut passed) = (Instant::now(), Vec::new());
        for line in (&mut self.0).lines().map_while(Result::ok).take_while(|_| began.elapsed() < WAIT_TIMEOUT)
        {
            let event: Value = serde_json::from_str(&line).unwrap_or_default();
            if fields.as_object().into_iter().flatten().all(|(key, value)| event[key] == *value) {
                return event;
            }
            passed.push(line);
        }
        panic!("no event has {fields}: {passed:#?}");
    }
}

fn ask(nodes: &Nodes, number: usize, method: &str, path: &str, body: Value) -> Response {
    http::request(
        nodes.docker(number).socket(),
        method,
        &format!("/gantry/schedulers/own/{path}"),
        &body.to_string(),
    )
}

fn task(name: &str, megabytes: i64, command: &[&str]) -> Value {
    let resources = json!({"Reservations": {"MemoryBytes": megabytes << 20}});
    let container = json!({"Image": IMAGE, "Command": command});
    json!({"Name": name, "TaskTemplate": {"ContainerSpec": container, "Resources": resources}})
}

fn by_hand(nodes: &Nodes) {
    nodes.cli(1).ok("team create lab");
    nodes.cli(1).ok("quota create lab --memory 100m");
    nodes.docker(1).ok("node update --label-add gantry.team=lab node3");
    let (wish, offer) = (json!({"Owner": "lab"}), json!({"Type": "offer"}));
    let mut events = Events::subscribe(nodes, 2, "own", &wish);
    let first = events.next(offer.clone());
    assert_eq!(
        json!([first["Hostname"], first["Reserved"], first["MemoryBytes"]]),
        json!(["node3", true, 100 << 20])
    );
    assert_eq!(
        ask(nodes, 2, "POST", "decline", json!({"Offer": first["ID"], "RefuseSeconds": 3600})).status,
        204
    );
    let accept = |offer: &Value, tasks: Value| {
        ask(nodes, 2, "POST", "accept", json!({"Offer": offer["ID"], "Tasks": tasks}))
    };
    let tasks =
        json!([task("long", 50, &["/sample-server"]), task("bad", 50, &["/sample-server", "exit", "3"])]);
    assert_eq!(accept(&first, tasks.clone()).status, 409);
    let greedy = accept(&events.next(offer.clone()), json!([task("a", 60, &[]), task("b", 60, &[])]));
    has(&greedy.body, &["quota of lab exceeded: memory limit is 100MiB, with 120MiB requested"]);

    let good = events.next(offer);
    assert_ne!(good["Hostname"], "node3");
    assert_eq!(accept(&good, tasks).status, 201);
    events.next(json!({"Name": "bad", "State": "failed", "ExitCode": 3, "NodeID": good["NodeID"]}));
    assert_eq!(ask(nodes, 1, "DELETE", "tasks/long", json!({})).status, 409);

    let mut elsewhere = Events::subscribe(nodes, 3, "own", &wish);
    let known = elsewhere.next(json!({"Type": "subscribed"}));
    assert_eq!(json!([known["Tasks"][0]["State"], known["Tasks"][1]["Name"]]), json!(["failed", "long"]));
    assert_eq!(ask(nodes, 1, "POST", "tasks/long/kill", json!({})).status, 204);
    elsewhere.next(json!({"Name": "long", "State": "killed"}));
    assert_eq!(ask(nodes, 1, "DELETE", "tasks/bad", json!({})).status, 204);
    assert_eq!(ask(nodes, 3, "GET", "tasks/bad", json!({})).status, 404);

    Events::subscribe(nodes, 2, "own", &wish).next(json!({"Type": "subscribed"}));
    has(&events.next(json!({"Type": "error"})).to_string(), &["opened a newer subscription"]);
}

/// A scheduler process that is killed on drop.
struct SchedulerProcess(Child);

impl Drop for SchedulerProcess {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn example(nodes: &Nodes) {
    assert!(std::fs::read_to_string(EXAMPLE).expect("the example").lines().count() <= 100);
    let leader = nodes.leader();
    let other = leader % 3 + 1;
    // Keep tasks off the leader, whose daemon will be down and unable to report their exits.
    nodes.docker(1).ok(&format!("node update --availability pause node{leader}"));
    nodes.cli(1).ok("team create lab");
    nodes.cli(1).ok("quota create lab --cpu 0.5");
    let mut hoarder = Events::subscribe(nodes, other, "hoarder", &json!({}));
    hoarder.next(json!({"Type": "offer"}));

    // The quota allows two parts at a time. The first two block, so the batch is in progress when the leader
    // dies.
    let script = "[ $PART -gt 1 ] || until [ -e /go ]; do sleep 0.1; done";
    let mut command = Command::new("/usr/bin/python3");
    command.arg(EXAMPLE).stdout(Stdio::piped()).stderr(Stdio::piped());
    for number in [leader, other] {
        command.arg("--socket").arg(nodes.docker(number).socket());
    }
    command.args(["--owner", "lab", "--count", "6", IMAGE, "sh", "-c", script]);
    let mut scheduler = SchedulerProcess(command.spawn().expect("python3"));
    let containers = || {
        let of = |number: usize| (number, nodes.docker(number).ok("ps -q"));
        let lists: Vec<(usize, String)> = (1..=3).filter(|number| *number != leader).map(of).collect();
        let ids = lists.iter().flat_map(|(number, ids)| ids.lines().map(|id| (*number, id.to_owned())));
        ids.collect::<Vec<_>>()
    };
    wait::until("two parts run", WAIT_TIMEOUT, || wait::that(containers().len() == 2, "they do not"));
    shows(nodes, "quota ls --format {{.CPU}}", &["0.5 / 0.5"]);

    nodes.kill_daemon(leader);
    wait::until("the batch has ended", WAIT_TIMEOUT * 3, || {
        for (number, container) in containers() {
            // The container may exit before the exec returns.
            nodes.docker(number).try_run(["exec", &container, "sh", "-c", ": > /go"]);
        }
        wait::that(matches!(scheduler.0.try_wait(), Ok(Some(_))), "it goes on")
    });
    let output = wait::finish(&mut scheduler.0).expect("its end");
    nodes.start_daemon(leader);
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    has(&said, &["part 0 is finished", "6 of 6 parts have finished"]);
    assert!(output.status.success(), "{said}");
    assert_eq!(nodes.docker(other).list("gantry/schedulers/batch/tasks"), Ok(Vec::new()));
}

fn reservations(nodes: &Nodes) {
    let leader = nodes.leader();
    let (home, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let (docker, gantry) = (nodes.docker(home), nodes.cli(other));
    for number in 1..=3 {
        let disk = if number == home { "600m" } else { "100m" };
        docker.ok(&format!("node update --label-add gantry.disk={disk} node{number}"));
    }
    gantry.ok("team create lab");
    gantry.ok("quota create lab --storage 1g");
    let start = |arguments: &[&str]| {
        let mut command = Command::new("/usr/bin/python3");
        command.arg(STATEFUL_EXAMPLE).arg("--socket").arg(nodes.docker(other).socket());
        SchedulerProcess(command.args(["--owner", "lab"]).args(arguments).spawn().expect("python3"))
    };
    let serve = ["--filesystem", "btrfs", IMAGE, "sh", "-c", "echo start >> /data/log; exec /sample-server"];
    let await_starts = |count: usize| {
        wait::until(&format!("the server has started {count} times"), WAIT_TIMEOUT * 2, || {
            let container = docker.ok("ps -q");
            let log = docker.try_run(["exec", &container, "cat", "/data/log"]).out;
            wait::that(log.lines().count() == count, log).map(|()| container)
        })
    };
    let reserved = || docker.get("nodes/self").expect("the node")["GantryReserved"].clone();
    let all =
        json!({"NanoCPUs": 250_000_000, "MemoryBytes": 64 << 20, "DiskBytes": 512 << 20, "Ports": [20000]});

    let scheduler = start(&serve);
    let container = await_starts(1);
    has(&docker.ok(&format!("port {container}")), &[":20000"]);
    has(&gantry.fails("resource rm reservation store-1").err, &["store_store-1"]);
    docker.ok(&format!("kill {container}"));
    let container = await_starts(2);
    drop(scheduler);
    docker.ok(&format!("kill {container}"));
    wait::until("the task is acknowledged", WAIT_TIMEOUT, || {
        let path = "/gantry/schedulers/store/tasks/store-1";
        let answer = http::request(docker.socket(), "DELETE", path, "");
        wait::that(answer.status == 404 && docker.ok("ps -aq").is_empty(), answer.body)
    });
    nodes.kill_daemon(leader);
    wait::until("another node leads", WAIT_TIMEOUT, || {
        let pruned = docker.try_run(["volume", "prune", "--all", "--force"]);
        wait::that(pruned.code == 0, pruned.err)
    });
    nodes.start_daemon(leader);
    has(&docker.fails("volume rm --force store-1").err, &["in use by reservation store-1"]);
    has(&gantry.fails(&format!("volume bind store-1 node{other}")).err, &["belongs to reservation store-1"]);
    // As with a service's volume, an administrator can mount it on its node, and is refused elsewhere.
    assert_eq!(
        docker.ok(&format!("run --rm -l gantry.team=lab -v store-1:/data {IMAGE} cat /data/log")),
        "start\nstart"
    );
    let elsewhere = gantry.fails(&format!("run --rm -l gantry.team=lab -v store-1:/data {IMAGE} sh -c :"));
    has(&elsewhere.err, &[&format!("volume store-1 is on node node{home}")]);
    assert_eq!(reserved(), all);
    has(&gantry.ok("quota ls"), &["512MiB / 1GiB"]);
    let host = json!({"Type": "offer", "Hostname": format!("node{home}")});
    let offer = Events::subscribe(nodes, other, "other", &json!({})).next(host);
    assert_eq!(
        json!([offer["DiskBytes"], offer["Ports"], offer["Reservations"]]),
        json!([88 << 20, [[20001, 29999]], {}])
    );

    let scheduler = start(&serve);
    await_starts(3);
    drop(scheduler);
    let mut remover = start(&["--remove"]);
    wait::until("the server is removed", WAIT_TIMEOUT * 2, || {
        wait::that(remover.0.try_wait().is_ok_and(|it| it.is_some_and(|it| it.success())), "it goes on")
    });
    assert_eq!((docker.ok("volume ls -q"), gantry.ok("resource ls -q reservation")), Default::default());
    wait::until("the space is free", WAIT_TIMEOUT, || {
        wait::that(reserved()["DiskBytes"] == 0, reserved().to_string())
    });
}
