//! Invalid files, interrupted and concurrent deployments, and containers that fail to start.

use crate::applications::Fixture;
use crate::applications::updates::site;
use acceptance::children::ChildGuard;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::answer;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::time::Duration;

pub const CASES: &[Case<Fixture>] = &[
    case("a wrong file changes nothing, and says where it is wrong", wrong_files),
    case("a container that ends says why, with its last words", last_words),
    case("an application runs on when the daemon dies", daemon_dies),
    full("services that are no longer in the files are told and removed", orphans),
    full("a bad version fails each time, and the last release comes back", failed_again),
    full("a privileged service starts without a device that is not plugged in", unplugged_device),
    full("a single machine ignores the constraints that it does not meet", unmet_constraints),
    full("what is external must be there", external),
    full("an update that was interrupted is taken back when asked", taken_back),
    full("a port goes from one service to another, and back", passed_on),
    full("services swap the ports of their node, and one goes to the mesh", swapped_on_the_node),
    full("a name and an address go from one service to another in two steps", handed_on),
    full("a dry run takes an image that is yet to be built", unbuilt),
];

/// Cases that are also run on three nodes.
pub const SHARED_CASES: &[Case<Fixture>] = &[
    full("the second of two deployments waits or is refused", two_at_once),
    full("a refusal of managers or nodes names the line of the file, and changes nothing", refusals),
    full("services swap their ports, and pass them on", swapped),
    full("a folder that other nodes may lack is told before anything starts", lacking),
    full("an external volume must be there, and stays", external_volume),
    full("what one node refuses may run on another one", elsewhere),
    full("a container that no node can run is told soon", homeless),
    full("processors are reserved where nodes can be chosen", cpus),
];

fn wrong_files(bench: &Fixture) {
    for (text, told) in [
        ("services: {a: {image: sample:1, prots: ['80']}}", "compose.yaml:1:"),
        (
            "services: {a: {image: sample:1}, b: {image: sample:1, gpus: all}}",
            "services.b.gpus: could not select",
        ),
        (
            "services: {a: {image: sample:1, networks: [n]}}\nnetworks: {n: {external: true}}",
            "network n not found",
        ),
        (
            "services: {a: {image: sample:1, secrets: [s]}}\nsecrets: {s: {file: ./none}}",
            "none cannot be read",
        ),
        ("services: {a: {image: sample:1, ipc: mine}}", "ipc"),
        ("web: {image: sample:1}", "must be defined under `services:`"),
        ("services: {a: {image: 'localhost:1/none:1'}}", "localhost:1/none"),
    ] {
        let answer = bench.try_up(text, &[]);
        assert!(answer.code != 0 && answer.err.contains(told), "{text}: {}", answer.err);
        assert!(answer.err.contains("compose.yaml:"), "{text} has no line: {}", answer.err);
        let left = bench.nodes.docker(1).ok("ps -aq");
        assert_eq!(left, "", "{text} has started something");
    }
}

/// Returns all cluster objects with their specs.
fn objects(bench: &Fixture) -> Vec<String> {
    let docker = bench.nodes.docker(1);
    let kinds = ["services", "secrets", "configs", "networks"];
    let all = kinds.iter().flat_map(|kind| docker.list(kind).unwrap_or_else(|e| panic!("{kind}: {e}")));
    let all = all.filter(|one| one["Scope"] != "local");
    let mut all: Vec<String> = all.map(|one| format!("{} {}", one["Name"], one["Spec"])).collect();
    all.sort();
    all
}

fn refusals(bench: &Fixture) {
    bench.up("name: other\nservices: {web: {image: sample:1, ports: ['8110:80']}}");
    if !bench.is_cluster() {
        let taken = bench.try_up("services: {a: {image: sample:1, container_name: other-web-1}}", &[]);
        assert!(taken.err.contains("services.a.container_name: the container name"), "{}", taken.err);
    }
    // Distribute the image to every node. The copies have no tag.
    let image = bench.nodes.docker(1).ok("image inspect --format {{.Id}} sample:1");
    bench.up("name: each\nservices: {web: {image: sample:1, deploy: {mode: global}}}");
    for number in 1..=bench.nodes.all().len() {
        bench.nodes.docker(number).ok(&format!("run -d --name plain -p 8111:80 {image}"));
    }
    let are_refused = || {
        let before = objects(bench);
        for (key, told) in [
            ("ports: ['8110:80']", "compose.yaml:6:5: services.b.ports: port '8110' is already in use"),
            ("mem_limit: 1m", "compose.yaml:6:16: services.b.mem_limit: invalid memory value"),
            ("networks: [n]", "compose.yaml:8:12: networks.n: "),
            ("cap_add: [NOPE]", "compose.yaml:6:5: services.b.cap_add: unknown capability"),
            ("runtime: nope", "services.b.runtime: unknown or invalid runtime"),
            ("devices: ['/dev/nope:/dev/x']", "services.b.devices: error gathering device"),
            ("stop_signal: SIGNOPE", "services.b.stop_signal: "),
            ("working_dir: here", "services.b.working_dir: "),
            ("sysctls: {vm.swappiness: 1}", "services.b.sysctls: "),
            ("sysctls: {net.no.such: 1}", "services.b.sysctls: sysctl 'net.no.such' does not exist"),
            ("sysctls: {net.core.somaxconn: many}", "services.b.sysctls: invalid value \"many\""),
            ("sysctls: {kernel.shmmax: many}", "services.b.sysctls: invalid value \"many\""),
            (
                "sysctls: {net.ipv4.conf.eth0.rp_filtr: 2}",
                "services.b.sysctls: sysctl 'net.ipv4.conf.eth0.rp_filtr' does not",
            ),
            ("ipc: 'container:plain'", "services.b.ipc: container:plain was not created with"),
            ("tmpfs: ['/t:size=much']", "services.b.tmpfs: invalid options for tmpfs at /t"),
            ("network_mode: 'container:nope'", "services.b.network_mode: container:nope does not exist"),
            ("volumes_from: ['container:nope:ro']", "services.b.volumes_from: container:nope does not exist"),
            ("networks: [lan]", "services.b.networks: the network's parent link nope0 does not exist"),
            ("ports: [{target: 80, published: 8111, mode: host}]", "services.b.ports: "),
            ("deploy: {placement: {constraints: [node.hostname == no]}}", "services.b.deploy: no node meets"),
            (
                "networks: {fixed: {ipv4_address: 10.98.0.5}}",
                "services.b.networks: address 10.98.0.5 is not in",
            ),
            (
                "networks: {fixed: {ipv4_address: 10.97.0.1}}",
                "services.b.networks: address 10.97.0.1 is the gateway",
            ),
            ("cpuset: '4000'", "services.b.cpuset: "),
            ("logging: {driver: nope}", "services.b.logging: "),
            ("volumes: ['data:/v']", "services.b.volumes: "),
        ] {
            // A standalone node ignores constraints that it cannot satisfy.
            if key.contains("constraints") && !bench.is_cluster() {
                continue;
            }
            let text = format!(
                "services:
  a: {{image: sample:1, secrets: [s], environment: [NEW=1]}}
  b:
    image: sample:1
    depends_on: [a]
    {key}
secrets: {{s: {{environment: PATH}}}}
networks: {{n: {{driver: unknown}}, fixed: {{ipam: {{config: [{{subnet: 10.97.0.0/24}}]}}}},
  lan: {{driver: macvlan, driver_opts: {{parent: nope0}}}}}}
volumes: {{data: {{driver: nope}}}}
"
            );
            for flag in ["--dry-run", "--remove-orphans"] {
                let answer = bench.try_up(&text, &[flag]);
                assert!(answer.code != 0 && answer.err.contains(told), "{key} {flag}: {}", answer.err);
            }
            assert_eq!(objects(bench), before, "{key} has changed something");
        }
    };
    are_refused();
    bench.up("services: {a: {image: sample:1}, old: {image: sample:1}}");
    are_refused();
    // Only the port changes; the container configuration stays the same.
    let on = |port: u16| {
        format!(
            "services: {{a: {{image: sample:1, ports: [{{target: 80, published: {port}, mode: host}}]}}}}"
        )
    };
    bench.up(&on(8112));
    let (before, moved) = (objects(bench), bench.try_up(&on(8111), &[]));
    assert!(moved.err.contains("services.a.ports: "), "{}", moved.err);
    let rival =
        ", b: {image: sample:1, ports: [{target: 80, published: 8112, mode: host}], deploy: {mode: global}}}";
    let both = bench.try_up(&format!("{}{rival}", on(8112).strip_suffix('}').unwrap_or_default()), &[]);
    assert!(
        both.err.contains("services.b.ports: service app_a also publishes host port 8112"),
        "{}",
        both.err
    );
    assert_eq!(objects(bench), before);
}

fn handed_on(bench: &Fixture) {
    let text = |names: [u8; 2], addresses: [u8; 2]| {
        let service = |key: &str, at: usize| {
            let (name, address) = (names[at], addresses[at]);
            format!(
                "  {key}: {{image: sample:1, container_name: name{name}, networks: {{n: {{ipv4_address: 10.96.0.{address}}}}}}}\n"
            )
        };
        let networks = "networks: {n: {ipam: {config: [{subnet: 10.96.0.0/24}]}}}";
        format!("services:\n{}{}{networks}", service("a", 0), service("b", 1))
    };
    bench.up(&text([1, 2], [101, 102]));
    let before = objects(bench);
    let scaled = bench.nodes.docker(1).try_run(["service", "scale", "-d", "app_a=2"]);
    assert!(scaled.err.contains("cannot share the address 10.96.0.101"), "{}", scaled.err);
    for (wrong, key) in
        [(text([2, 1], [101, 102]), "a.container_name: "), (text([1, 2], [102, 101]), "a.networks: ")]
    {
        let answer = bench.try_up(&wrong, &[]);
        assert!(
            answer.err.contains(key) && answer.err.contains("update that service first"),
            "{}",
            answer.err
        );
        assert_eq!(objects(bench), before);
    }
    bench.up(&text([1, 3], [101, 103]));
    bench.up(&text([2, 3], [102, 103]));
    let service =
        bench.nodes.docker(1).inspect("name2")["Config"]["Labels"]["com.docker.compose.service"].clone();
    assert_eq!(service, "a");
    // Without a static IP, the old and new containers overlap. The new one must not inherit the old name.
    for name in ["first", "second"] {
        bench.up(&format!("name: renamed\nservices: {{a: {{image: sample:1, container_name: {name}}}}}"));
    }
    let scaled = bench.compose(&["scale", "a=2"]);
    assert!(scaled.err.contains("cannot share the name second"), "{}", scaled.err);
    wait::until("only the new one runs", WAIT_TIMEOUT, || {
        let names = bench
            .nodes
            .docker(1)
            .ok("ps --format {{.Names}} --filter label=com.docker.compose.project=renamed");
        wait::that(names == "second", names)
    });
}

fn unbuilt(bench: &Fixture) {
    bench.write("Dockerfile", "FROM sample:1\n");
    bench.write("compose.yaml", "services: {a: {build: .}}");
    let told = bench.done(&["up", "--dry-run"]);
    assert!(told.contains("image app-a") && told.contains("create service a"), "{told}");
}

fn passed_on(bench: &Fixture) {
    let owner = || bench.nodes.docker(1).ok("service ls --format {{.Name}}{{.Ports}}");
    bench.up("services: {old: {image: sample:1, ports: ['8110:80']}}");
    bench.write("compose.yaml", "services: {new: {image: sample:1, ports: ['8110:80']}}");
    bench.done(&["up", "--remove-orphans"]);
    assert_eq!(owner(), "app_new*:8110->80/tcp");
    bench.done(&["rollback"]);
    assert_eq!(owner(), "app_old*:8110->80/tcp");
    // Neither service is rejected when the other takes the first port of the range.
    let ranged = "{image: sample:1, ports: ['8111-8112:80']}";
    bench.up(&format!("services: {{a: {ranged}, b: {ranged}}}"));
}

fn swapped(bench: &Fixture) {
    let text = |a: u16, b: u16| {
        let service = |name, port| {
            format!("  {name}:\n    image: sample:1\n    hostname: is-{name}\n    ports: ['{port}:80']\n")
        };
        format!("services:\n{}{}    depends_on: [a]\n", service("a", a), service("b", b))
    };
    let answer_at = |a: u16, b: u16| {
        for (port, name) in [(a, "is-a"), (b, "is-b")] {
            let page = bench.nodes.from_outside(&format!("http://NODE1:{port}/"));
            assert!(page.contains(name), "{port}: {page}");
        }
    };
    let told = bench.up(&text(8101, 8102));
    assert!(
        told.contains("app deployed as release 1: created a, b") && told.contains("b is available at "),
        "{told}"
    );
    let containers = bench.done(&["ps", "-q"]);
    for (a, b) in [(8102, 8101), (8101, 8103), (8103, 8104)] {
        bench.write("compose.yaml", &text(a, b));
        assert!(bench.done(&["up", "--dry-run"]).contains(&format!(" -> {a}:80\n")));
        let told = bench.up(&text(a, b));
        assert!(told.contains(": updated a, b") && told.contains(&format!(":{a}\n")), "{told}");
        answer_at(a, b);
    }
    bench.done(&["rollback", "2"]);
    answer_at(8102, 8101);
    assert_eq!(bench.done(&["ps", "-q"]), containers, "a port is no reason for another container");
    let refusal = bench.try_up(&text(8101, 8101), &[]);
    assert!(refusal.code != 0 && refusal.err.contains("services.b.ports: port 8101"), "{}", refusal.err);
    answer_at(8102, 8101);
    // A service that fails and is rolled back still gets a port.
    let failed = bench.try_up(&(text(8101, 8102) + "    command: ['false']\n    expose: ['80']\n"), &[]);
    let is_told = failed.err.contains("failed and was rolled back")
        && failed.err.contains("Published ports were moved");
    assert!(failed.code != 0 && is_told, "{}", failed.err);
    answer_at(8101, 8102);
    bench.done(&["rollback"]);
    answer_at(8102, 8101);
}

fn swapped_on_the_node(bench: &Fixture) {
    let text = |a: &str, b: &str| {
        let service = |name, port| {
            format!("  {name}: {{image: sample:1, hostname: is-{name}, ports: [{{target: 80, {port}}}]}}\n")
        };
        format!("services:\n{}{}", service("a", a), service("b", b))
    };
    let [one, two] = [8105, 8106].map(|port| format!("published: {port}, mode: host"));
    let has = |port: u16, name: &str| {
        wait::until("the port has its service", WAIT_TIMEOUT, || {
            let page = bench.nodes.try_from_outside(&format!("http://NODE1:{port}/"))?;
            wait::that(page.contains(name), page)
        });
    };
    bench.up(&text(&one, &two));
    bench.up(&text(&two, &one));
    has(8105, "is-b");
    bench.up(&text("published: 8106", &one));
    has(8106, "is-a");
    bench.done(&["rollback", "1"]);
    has(8106, "is-b");
    has(8105, "is-a");
    bench.write("compose.yaml", "services: {c: {image: sample:1, hostname: is-c, ports: ['8105:80']}}");
    bench.done(&["up", "--remove-orphans"]);
    has(8105, "is-c");
}

fn lacking(bench: &Fixture) {
    let shared = bench.write("../shared/file", "there").with_file_name("");
    let text = |mount: &str| {
        format!("services:\n  a: {{image: sample:1, volumes: ['/etc/passwd:/p:ro', {mount}]}}\n")
    };
    if bench.is_cluster() {
        let remote = bench.gantry().with("GANTRY_REMOTE", "1");
        for mount in ["'../shared:/d'".to_owned(), format!("'{}:/d'", shared.display())] {
            let answer =
                remote.fails(&format!("up -f {}", bench.write("compose.yaml", &text(&mount)).display()));
            let told =
                ["compose.yaml:2:", "cannot determine which node has host path", "node.hostname == NAME"];
            assert!(told.iter().all(|part| answer.err.contains(part)), "{}", answer.err);
            assert!(!answer.err.contains("passwd"), "each node has it: {}", answer.err);
            assert_eq!(bench.nodes.docker(1).ok("service ls -q"), "");
        }
        let told =
            bench.up(&text("{type: bind, source: ../shared, target: /d, bind: {create_host_path: false}}"));
        assert!(told.contains("will not start on nodes that lack"), "{told}");
    } else {
        let told = bench.up(&text("'../shared:/d'"));
        assert!(!told.contains("WARNING"), "{told}");
    }
    assert_eq!(bench.exec("a", &["cat", "/d/file"]), "there");
}

fn taken_back(bench: &Fixture) {
    let version = |number: u32| {
        let common = format!("image: sample:1, environment: [VERSION={number}]");
        format!(
            "services:
  first: {{{common}, healthcheck: {{test: 'true', interval: 100ms}}}}
  slow:
    {{{common}, depends_on: {{first: {{condition: service_healthy}}}},
     healthcheck: {{test: 'test $$VERSION = 1', interval: 100ms, start_period: 10m}}}}
  web: {{{common}, depends_on: {{slow: {{condition: service_healthy}}}}}}
"
        )
    };
    bench.up(&version(1));
    let file = bench.write("compose.yaml", &version(2)).display().to_string();
    let update = ChildGuard(vec![bench.gantry().spawn(&format!("up -f {file}"))]);
    let docker = bench.nodes.docker(1);
    let versions = || {
        let ids = docker.ok("ps -q").replace('\n', " ");
        let shown = docker.try_run(format!("inspect --format {{{{.Config.Env}}}} {ids}").split(' ')).out;
        (shown.matches("VERSION=1").count(), shown.matches("VERSION=2").count())
    };
    wait::until("one service is new, and the next one is on its way", WAIT_TIMEOUT, || {
        let versions = versions();
        wait::that(versions == (2, 2), format!("{versions:?}"))
    });
    drop(update);
    bench.done(&["rollback"]);
    for service in ["first", "slow", "web"] {
        assert_eq!(bench.exec(service, &["sh", "-c", "echo $VERSION"]), "1", "{service}");
    }
    wait::until("nothing of the update is left", WAIT_TIMEOUT, || {
        let versions = versions();
        wait::that(versions == (3, 0), format!("{versions:?}"))
    });
}

fn last_words(bench: &Fixture) {
    // Without a port to probe, the task would count as running until the managers learn of its exit.
    let text = "services:
  a: {image: sample:1, command: [sh, -c, 'echo no configuration found; exit 4'], restart: 'no', expose: ['80']}
";
    let answer = bench.try_up(text, &[]);
    assert_eq!(answer.code, 1);
    assert!(answer.err.contains("a | no configuration found"), "{}", answer.err);
    assert!(answer.err.contains("service a: task: non-zero exit (4)"), "{}", answer.err);
}

fn two_at_once(bench: &Fixture) {
    // The first deployment blocks until the test makes the container healthy.
    let slow = "services:
  slow:
    image: sample:1
    command: sleep 1000
    healthcheck: {test: test -f /ready, interval: 100ms, start_period: 10m, start_interval: 200ms}
";
    let file = bench.write("compose.yaml", slow).display().to_string();
    let mut clients = ChildGuard(vec![bench.gantry().spawn(&format!("up -f {file}"))]);
    let (node, id) =
        wait::until("the first one has begun", WAIT_TIMEOUT, || bench.nodes.try_container_of("app_slow"));
    // The second client connects to a different manager.
    let other = bench.nodes.cli(bench.nodes.all().len());
    let refused = other.try_run(["up", "-f", &file, "--no-wait-for-others"]);
    assert!(refused.code == 1 && refused.err.contains("is already being deployed"), "{}", refused.err);
    let path = bench.nodes.path("app/told");
    let errors = std::fs::File::create(&path).unwrap_or_else(|e| panic!("make {}: {e}", path.display()));
    let second = other.command(["up", "-f", &file]).stderr(errors).spawn();
    clients.0.push(second.unwrap_or_else(|e| panic!("start the second one: {e}")));
    let told = || std::fs::read_to_string(&path).unwrap_or_default();
    wait::until("the second one waits", WAIT_TIMEOUT, || {
        let told = told();
        wait::that(told.contains("waiting for the deployment of app that root started"), told)
    });
    bench.nodes.docker(node).ok(&format!("exec {id} touch /ready"));
    for client in &mut clients.0 {
        let ended = answer(wait::finish(client).unwrap_or_else(|e| panic!("wait for a client: {e}")));
        assert_eq!(ended.code, 0, "{}{}", ended.err, told());
    }
}

fn daemon_dies(bench: &Fixture) {
    bench.up(&site("one"));
    let id = bench.nodes.docker(1).ok("ps -q --no-trunc");
    bench.nodes.kill_daemon(1);
    assert_eq!(bench.nodes.from_outside("http://NODE1:8080/"), "one");
    bench.nodes.start_daemon(1);
    let again = bench.up(&site("one"));
    assert!(again.contains("web: running"), "{again}");
    assert_eq!(bench.nodes.docker(1).ok("ps -q --no-trunc"), id, "it is still the same container");
}

fn orphans(bench: &Fixture) {
    bench.up("services: {a: {image: sample:1}, b: {image: sample:1}}");
    let told = bench.up("services: {a: {image: sample:1}}");
    assert!(told.contains("not in the Compose files: b"), "{told}");
    let listed = |flag: &str| bench.compose(&["ps", "--services", flag]).out;
    assert_eq!((listed("--orphans"), listed("--orphans=false")), ("a\nb\n".to_owned(), "a\n".to_owned()));
    let answer = bench.try_up("services: {a: {image: sample:1}}", &["--remove-orphans"]);
    assert_eq!(answer.code, 0, "{}", answer.err);
    assert_eq!(bench.nodes.docker(1).ok("service ls --format {{.Name}}"), "app_a");
}

fn failed_again(bench: &Fixture) {
    let version = |web: &str, worker: &str| {
        format!(
            "services:
  web: {{image: sample:1, command: [sh, -c, '{web}']}}
  worker: {{image: sample:1, command: [sleep, '{worker}']}}"
        )
    };
    bench.up(&version("sleep 1000", "1001"));
    bench.up(&version("sleep 1000", "1002"));
    for is_first in [true, false] {
        let answer = bench.try_up(&version("exit 5", "1003"), &[]);
        assert_eq!(answer.code, 1, "{}", answer.err);
        assert!(answer.err.contains("failed and was rolled back: task: non-zero exit (5)"), "{}", answer.err);
        assert_eq!(answer.err.contains("gantry rollback"), is_first, "the worker is new: {}", answer.err);
    }
    let back = bench.compose(&["rollback"]);
    assert_eq!(back.code, 0, "{}", back.err);
    let worker = bench.nodes.docker(1).ok("inspect --format {{.Config.Cmd}} app-worker-1");
    assert_eq!(worker, "[sleep 1002]", "the last release was good");
    let listed = bench.done(&["releases", "--format", "{{.Number}} {{.State}} {{.User}} {{.Reason}}"]);
    let failed =
        "failed root service web: the new version failed and was rolled back: task: non-zero exit (5)";
    assert_eq!(
        listed,
        format!("5 current root \n4 {failed}\n3 {failed}\n2 succeeded root \n1 succeeded root")
    );
    assert_eq!(
        bench.nodes.docker(1).ok("exec app-web-1 echo named"),
        "named",
        "the survivor has its name back"
    );
}

fn unplugged_device(bench: &Fixture) {
    bench.up("services: {a: {image: sample:1, privileged: true, devices: [/dev/unplugged]}}");
}

fn unmet_constraints(bench: &Fixture) {
    let pin = format!("node.hostname == {}", bench.nodes.hostname(1));
    let text = format!(
        "services: {{a: {{image: sample:1, deploy: {{placement: {{constraints: [node.role == worker, {pin}]}}}}}}}}"
    );
    // The node object does not exist during the first `up`, but does during the second.
    for _ in 0..2 {
        let warnings = bench.up(&text);
        assert!(warnings.contains("\"node.role == worker\" is ignored"), "{warnings}");
        let service =
            bench.nodes.docker(1).get("services/app_a").unwrap_or_else(|e| panic!("the service: {e}"));
        assert_eq!(service["Spec"]["TaskTemplate"]["Placement"]["Constraints"], serde_json::json!([pin]));
    }
}

fn homeless(bench: &Fixture) {
    let text = "services: {a: {image: sample:1, deploy: {resources: {reservations: {memory: 9000g}}}}}";
    if !bench.is_cluster() {
        let warnings = bench.up(text);
        assert!(warnings.contains("reservations.memory: on a single machine"), "{warnings}");
        let container = bench.nodes.docker(1).inspect("app-a-1");
        assert_eq!(container["HostConfig"]["MemoryReservation"], 9000_i64 << 30);
        return;
    }
    let begun = std::time::Instant::now();
    let answer = bench.try_up(text, &[]);
    assert!(
        answer.code == 1
            && answer.err.contains("compose.yaml:1:")
            && answer.err.contains("insufficient resources"),
        "{}",
        answer.err
    );
    assert!(begun.elapsed() < Duration::from_secs(20));
}

fn cpus(bench: &Fixture) {
    let text = |cpus: &str| {
        format!(
            "services: {{a: {{image: sample:1, deploy: {{resources: {{reservations: {{cpus: '{cpus}'}}}}}}}}}}"
        )
    };
    if !bench.is_cluster() {
        // Compose files may request more CPUs than the host has.
        bench.up(&text("500"));
        return;
    }
    let file = bench.write("compose.yaml", &text("500")).display().to_string();
    let waiting = ChildGuard(vec![bench.gantry().spawn(&format!("up -f {file}"))]);
    wait::until("no node has so many", WAIT_TIMEOUT, || {
        let tasks = format!("{:?}", bench.nodes.docker(1).list("tasks")?);
        wait::that(tasks.contains("insufficient resources on 3 nodes"), tasks)
    });
    drop(waiting);
    let replaced = bench.try_up(&text("0.5"), &["--replace"]);
    assert_eq!(replaced.code, 0, "{}", replaced.err);
}

fn elsewhere(bench: &Fixture) {
    let text = |constraint: &str| {
        format!(
            "services: {{a: {{image: sample:1, volumes: ['data:/v'], deploy: {{placement: {{constraints: ['{constraint}']}}}}}}}}
volumes: {{data: {{driver_opts: {{type: tmpfs, device: tmpfs}}}}}}"
        )
    };
    let count = bench.nodes.all().len();
    // Test both the node that receives the request and a remote one.
    for number in [1, count] {
        let (docker, host) = (bench.nodes.docker(number), bench.nodes.hostname(number));
        docker.ok("volume create app_data");
        let there = bench.try_up(&text(&format!("node.hostname == {host}")), &["--dry-run"]);
        let is_told = there.err.contains("services.a.volumes: create app_data: conflict");
        assert!(there.code != 0 && is_told, "{}", there.err);
        let anywhere = bench.try_up(&text("node.platform.os == linux"), &["--dry-run"]);
        assert_eq!(anywhere.code == 0, bench.is_cluster(), "{}", anywhere.err);
        docker.ok("volume rm app_data");
    }
    // The scheduler does not know which node has the container, so it tries each node once.
    for number in [1, count] {
        let docker = bench.nodes.docker(number);
        bench.up("name: each\nservices: {web: {image: sample:1, deploy: {mode: global}}}");
        // The copies of an image have no tag.
        let image = bench.nodes.docker(1).ok("image inspect --format {{.Id}} sample:1");
        docker.ok(&format!("run -d --name only{number} {image}"));
        bench.up(&format!(
            "services: {{s{number}: {{image: sample:1, command: sleep 1000, pid: 'container:only{number}'}}}}"
        ));
        if count == 1 {
            break;
        }
    }
}

fn external_volume(bench: &Fixture) {
    let last = bench.nodes.all().len();
    let text = format!(
        "services:
  a: {{image: sample:1, volumes: ['data:/d'], deploy: {{placement: {{constraints: [node.hostname == {}]}}}}}}
volumes: {{data: {{external: true, name: precious}}}}",
        bench.nodes.hostname(last)
    );
    let answer = bench.try_up(&text, &[]);
    assert!(answer.code != 0 && answer.err.contains("volume precious not found"), "{}", answer.err);
    let docker = bench.nodes.docker(last);
    docker.ok("volume create precious");
    bench.up(&text);
    bench.exec("a", &["touch", "/d/kept"]);
    bench.done(&["down", "--volumes"]);
    let dir = docker.ok("volume inspect --format {{.Mountpoint}} precious");
    assert!(std::path::Path::new(&dir).join("kept").exists(), "{dir}");
}

fn external(bench: &Fixture) {
    let docker = bench.nodes.docker(1);
    docker.ok("network create --subnet 10.99.7.0/24 lan");
    let overlaps = "services: {b: {image: sample:1, networks: [n]}}
networks: {n: {ipam: {config: [{subnet: 10.99.0.0/16}]}}}";
    let answer = bench.try_up(overlaps, &[]);
    assert!(
        answer.code != 0
            && answer.err.contains("overlaps with 10.99.7.0/24, which is a subnet of network lan"),
        "{}",
        answer.err
    );
    bench.up("services: {b: {image: sample:1, networks: {lan: {ipv4_address: 10.99.7.50}}}}
networks: {lan: {external: true}}");
    let shown = "{{.NetworkSettings.Networks.lan.IPAddress}}";
    assert_eq!(docker.ok(&format!("inspect --format {shown} app-b-1")), "10.99.7.50");
    let uplink = bench.nodes.uplink(1);
    bench.up(&format!(
        "services: {{c: {{image: sample:1, networks: {{wire: {{ipv4_address: 10.98.7.60}}}}}}}}
networks: {{wire: {{driver: macvlan, driver_opts: {{parent: {uplink}}}, ipam: {{config: [{{subnet: 10.98.7.0/24}}]}}}}}}",
    ));
    let shown = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    assert_eq!(docker.ok_args(&["inspect", "--format", shown, "app-c-1"]), "10.98.7.60");
}
