//! Rootless mode.

use crate::isolation::{await_text, refuses};
use acceptance::machine::{HOST, Machine, Owner, ROUTER_ADDRESS, USER};
use acceptance::sandbox::finish;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::time::Duration;

pub const CASES: &[Case<()>] = &[
    case("an ordinary user has networks, ports and ping, also while the daemon is away", networks),
    full("files keep their owners without root", owners),
    full("an ordinary user runs an application, and is told what needs root", limits),
];

/// Creates more UDP clients than the port forwarder has slots. Each sends to the host's second address and
/// accepts replies only from there.
const UDP_CLIENTS_SCRIPT: &str = "import socket
for port in range(20000, 21500):
    with socket.socket(type=socket.SOCK_DGRAM) as asker:
        asker.settimeout(10)
        asker.bind(('127.0.0.1', port))
        asker.connect(('127.0.0.2', 8082))
        asker.send(b'hello')
        assert b'text=hello' in asker.recv(999)
";

fn get(machine: &Machine, address: &str) -> String {
    machine.try_sh(&format!("bin/sample-server get http://{address}/health")).out
}

/// Kills the processes whose command line matches `pattern`.
fn kill(machine: &Machine, pattern: &str) {
    machine.sh(&format!("kill -KILL $(grep -laz '{pattern}' /proc/[0-9]*/cmdline | cut -d/ -f3)"));
}

fn networks((): &()) {
    let mut machine = Machine::up(Owner::User, "");
    let docker = machine.docker.clone();
    docker.ok("network create net");
    docker.ok("run -d --name web --network net -p 8080:80 -p 127.0.0.1:8081:80 -p 8082:80/udp sample:1");
    let pid = docker.inspect("web")["State"]["Pid"].to_string();
    assert_eq!(machine.sh(&format!("stat -c %u /proc/{pid}")), USER);
    await_text("ok", || get(&machine, "127.0.0.1:8081"));
    let from_far =
        |line: &str| machine.try_sh(&format!("nsenter --net=/run/netns/far bin/sample-server {line}"));
    assert!(from_far(&format!("get http://{HOST}:8080/")).out.contains("host="));
    assert_ne!(from_far(&format!("get http://{HOST}:8081/")).code, 0, "it is published for the host alone");
    assert!(from_far(&format!("udp {HOST}:8082 hello")).out.contains("text=hello"));
    machine.write("askers.py", UDP_CLIENTS_SCRIPT);
    machine.sh("python3 askers.py");
    let client = format!(
        "ping -c1 {ROUTER_ADDRESS} > /dev/null; wget -qO- web/health {ROUTER_ADDRESS}/health {HOST}:8080/health"
    );
    assert_eq!(machine.run("--network net", &client), "ok\nok\nok");
    assert_eq!(machine.run("--user 1000", crate::isolation::users::PRINT_PING_GROUPS), "0 65536");
    assert_eq!(machine.run("--network host", "wget -qO- 127.0.0.1:8081/health"), "ok");
    refuses(&docker, "run --rm -p 8080:80 sample:1 true", "port is already allocated");

    machine.stop("KILL");
    assert_eq!(get(&machine, "127.0.0.1:8080"), "ok\n");
    machine.start();
    assert_eq!(docker.inspect("web")["State"]["Pid"].to_string(), pid);
    kill(&machine, "^forwarder$");
    kill(&machine, "^--config-net$");
    await_text("ok", || get(&machine, "127.0.0.1:8080"));
    await_text("ok", || {
        docker.try_run(["exec", "web", "wget", "-qO-", &format!("{ROUTER_ADDRESS}/health")]).out
    });
    docker.ok("restart web");
    await_text("ok", || get(&machine, "127.0.0.1:8080"));

    docker.ok("rm -f web");
    machine.stop("TERM");
    wait::until("nothing of the user is left", Duration::from_secs(20), || {
        let left = machine.try_sh(&format!("ps -o args= -u {USER}")).out;
        wait::that(left.is_empty(), left)
    });
}

fn owners((): &()) {
    let machine = Machine::up(Owner::User, "");
    crate::isolation::users::owners(&machine);
    let file = "user/.local/share/gantry/volumes/data/_data/file";
    assert_eq!(machine.sh(&format!("stat -c %u:%g {file}")), "200069:300028");
    let own = finish(machine.of_user().args(["gantry", "ps", "--format", "{{.Names}}"]));
    assert_eq!(own.out, "box\n", "the client finds the user's daemon: {}", own.err);
}

fn limits((): &()) {
    let stranger = Machine::new(Owner::User, "");
    stranger.write("subuid", "");
    let answer = finish(&mut stranger.daemon());
    assert!(
        answer.code != 0 && answer.err.contains("Add an entry such as tenant:100000:65536 to /etc/subuid"),
        "{}",
        answer.err
    );

    let doctor = |machine: &Machine| finish(machine.of_user().args(["gantry", "doctor"]));
    let told = doctor(&stranger);
    assert!(told.code == 1 && told.out.contains("/etc/subuid has no entry for tenant"), "{told:?}");

    let mut machine = Machine::up(Owner::User, "");
    machine.stop("TERM");
    machine.write("user/.config/gantry/daemon.json", r#"{"log-driver": "local"}"#);
    machine.start();
    let (docker, told) = (&machine.docker, doctor(&machine));
    assert!(told.code == 0 && told.out.contains("rootless pasta"), "{told:?}");
    crate::isolation::users::shares_ipc(&machine);
    let info = docker.try_run(["info"]);
    assert!(info.out.contains("Logging Driver: local"), "it reads the user's settings: {info:?}");
    assert!(info.out.contains("rootless") && info.err.contains("No cgroups"), "{info:?}");
    docker.ok("run -d --name box sample:1");
    for line in ["run -m 64m sample:1", "update --cpus 1 box", "pause box", "top box"] {
        refuses(docker, line, "no cgroups are delegated");
    }
    refuses(docker, "run -p 80:80 sample:1", "ip_unprivileged_port_start");
    refuses(docker, "create --storage-opt size=1G sample:1", "quotas are not supported in rootless mode");
    refuses(docker, "swarm init", "need root");
    let text = "services: {web: {image: 'sample:1', ports: ['8080:80']}}";
    machine.cli().ok(&format!("up -f {}", machine.write("app/compose.yaml", text)));
    await_text("ok", || get(&machine, &format!("{HOST}:8080")));
}
