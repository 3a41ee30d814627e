//! Behavior that Docker Compose users expect, and regression tests for problems found by outside testers.

use crate::applications::Fixture;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

pub const CASES: &[Case<Fixture>] = &[
    case("a one-off service runs once at each up", jobs),
    full("a health check may call its own service and others that wait for it", mutual_checks),
    full("a failed job holds up only those that wait for it, and is tried again", failed_job),
    full("services and containers of this machine share a network", own_network),
    full("a port that somebody uses is not taken away", ports_in_use),
    full("a command runs in a container like those of a service", single),
    full("services stop and start", stop_and_start),
    full("files keep their permissions", permissions),
    full("what can't be changed is refused, and the rest is replaced", replacements),
    full("down removes what is left of an application", leftovers),
    case("containers have the names and labels of docker compose", labels),
    full("a program that has ended runs again with the next up", ended),
];

/// Cases that are also run on three nodes.
pub const SHARED_CASES: &[Case<Fixture>] = &[
    full("with Swarm's lifecycle, an unhealthy or stopped container is replaced", replaced),
    full("a program listens at the name of its service", own_name),
    full("a container has the MAC and link-local addresses that it asks for", link_addresses),
    full("ports and filters mean what they mean on one host", one_host),
    full("interfaces have the order of the networks", interfaces),
];

const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a service that serves /etc over HTTP, with the extra keys in `more`.
fn server(more: &str) -> String {
    format!("{{image: sample:1, command: [/bin/busybox, httpd, -f, -p, '80', -h, /etc]{more}}}")
}

/// Returns the name, state and error of each task.
fn history(bench: &Fixture) -> String {
    bench.compose(&["ps", "-a", "--no-trunc", "--format", "{{.Name}} {{.State}} {{.Error}}"]).out
}

fn replaced(bench: &Fixture) {
    let check = ", healthcheck: {test: 'test ! -e /sick', interval: 200ms, retries: 2}";
    let lifecycle = ", x-gantry: {lifecycle: swarm}";
    // The process exits with 0 on SIGTERM, which must not count as successful completion.
    let program = "trap \"exit 0\" TERM; while :; do sleep 0.1; done";
    bench.up(&format!(
        "services: {{a: {{image: sample:1, command: [sh, -c, '{program}'], stop_signal: SIGTERM{check}{lifecycle}}}}}"
    ));
    bench.exec("a", &["touch", "/sick"]);
    wait::until("the sick container is replaced", WAIT_TIMEOUT, || {
        let history = history(bench);
        let is_new = history.lines().any(|line| line.trim() == "app-a-1 running")
            && history.contains("unhealthy container");
        wait::that(is_new, history)
    });
    bench.docker_of("app-a-1").ok("stop app-a-1");
    wait::until("the stopped container is replaced", WAIT_TIMEOUT, || {
        let history = history(bench);
        let is_new = history.contains("running") && history.contains("stopped outside the orchestrator");
        wait::that(is_new, history)
    });
}

fn jobs(bench: &Fixture) {
    for version in ["one", "two", "two", "three"] {
        bench.up(&format!(
            "services:
  migrate: {{image: sample:1, command: [sh, -c, 'echo {version} >> /data/log'], volumes: ['data:/data'], ports: ['9229']}}
  web:
    image: sample:1
    volumes: ['data:/data']
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
volumes: {{data: {{}}}}
"
        ));
    }
    assert_eq!(bench.exec("web", &["cat", "/data/log"]), "one\ntwo\ntwo\nthree");
    wait::until("the migration is listed as done", WAIT_TIMEOUT, || {
        let listed = bench.compose(&["ls", "--format", "{{.Containers}}"]).out;
        wait::that(listed.trim() == "1/1 (1 done)", listed)
    });
}

fn mutual_checks(bench: &Fixture) {
    let check = |other: &str| {
        format!(", healthcheck: {{test: 'wget -qO- http://{other}/hostname', interval: 200ms, timeout: 1s}}")
    };
    bench.up(&format!("services:\n  a: {}\n  b: {}\n", server(&check("b")), server(&check("a"))));
    assert!(
        !bench.exec("a", &["wget", "-qO-", "http://app-b-1/hostname"]).is_empty(),
        "a name of docker compose"
    );
}

fn failed_job(bench: &Fixture) {
    let text = |command: &str| {
        format!(
            "services:
  job: {{image: sample:1, command: ['{command}'], restart: 'no'}}
  db: {{image: sample:1, healthcheck: {{test: 'true', interval: 300ms}}}}
  web: {{image: sample:1, depends_on: {{db: {{condition: service_healthy}}}}}}
  after: {{image: sample:1, depends_on: {{job: {{condition: service_completed_successfully}}}}}}
"
        )
    };
    let answer = bench.try_up(&text("false"), &[]);
    assert_eq!(answer.code, 1);
    assert!(answer.err.contains("service job: task: non-zero exit (1)"), "{}", answer.err);
    assert!(answer.err.contains("not started because a dependency failed: after"), "{}", answer.err);
    let running = bench.compose(&["ps"]).out;
    assert!(running.contains("app-web-1") && running.contains("app-db-1"), "{running}");
    bench.up(&text("true"));
    // Migration jobs often inherit the application image's health check.
    bench.up(&text("true").replace("restart: 'no'", "restart: 'no', healthcheck: {test: 'false'}"));
    // A failed job is not rolled back, and deploying a subset of the services does not report the rest as
    // orphans.
    let answer = bench.try_up(&text("false"), &["--no-deps", "job"]);
    assert!(answer.code == 1 && answer.err.contains("non-zero exit (1)"), "{}", answer.err);
    assert!(!answer.err.contains("are not in the Compose files"), "{}", answer.err);
}

fn own_network(bench: &Fixture) {
    let docker = bench.nodes.docker(1);
    docker.ok("network create proxy");
    docker.ok("run -d --name old --network proxy sample:1 /bin/busybox httpd -f -p 80 -h /etc");
    let web = server(", networks: [proxy]");
    bench.up(&format!("services: {{web: {web}}}\nnetworks: {{proxy: {{external: true}}}}"));
    let old = bench.exec("web", &["wget", "-qO-", "http://old/hostname"]);
    assert!(!old.is_empty());
    assert!(!docker.ok("exec old wget -qO- http://web/hostname").is_empty());
}

fn ports_in_use(bench: &Fixture) {
    let text = |port: u16| format!("services: {{web: {}}}", server(&format!(", ports: ['{port}:80']")));
    let program = bench.nodes.listen_on(1, "0.0.0.0:8081");
    let answer = bench.try_up(&text(8081), &[]);
    assert!(answer.code == 1 && answer.err.contains("0.0.0.0:8081/tcp"), "{}", answer.err);
    drop(program);
    bench.nodes.docker(1).ok("run -d -p 8082:80 sample:1");
    let answer = bench.try_up(&text(8082), &[]);
    assert!(answer.code == 1 && answer.err.contains("port is already allocated"), "{}", answer.err);
    bench.up(&text(8081));
    assert!(!bench.nodes.from_outside("http://NODE1:8081/hostname").is_empty());
    bench.up(&text(8081).replace("hostname", "x"));
}

fn single(bench: &Fixture) {
    bench.write(
        "compose.yaml",
        &format!(
            "services:
  db: {}
  app:
    image: sample:1
    environment: {{MODE: normal, KEPT: 'yes'}}
    volumes: ['data:/data']
    secrets: [key]
    depends_on: [db]
secrets: {{key: {{environment: PATH}}}}
volumes: {{data: {{}}}}
",
            server("")
        ),
    );
    let run = |words: &[&str]| bench.compose(&[&["run", "-T", "--rm", "-q"], words].concat());
    let answer = run(&[
        "-e",
        "MODE=test",
        "-w",
        "/data",
        "app",
        "sh",
        "-c",
        "echo $MODE $KEPT $PWD; touch kept; exit 3",
    ]);
    assert_eq!((answer.out.trim(), answer.code), ("test yes /data", 3), "{}", answer.err);
    let answer =
        run(&["app", "sh", "-c", "ls /data; test -s /run/secrets/key && wget -qO- http://db/hostname"]);
    assert!(answer.code == 0 && answer.out.starts_with("kept\n"), "{} {}", answer.out, answer.err);
    let left = bench.nodes.docker(1).ok("ps -a --format {{.Names}}");
    assert_eq!(left, "app-db-1", "only what the service needs");
}

fn stop_and_start(bench: &Fixture) {
    let text = format!("name: app\nservices: {{a: {}, b: {}}}", server(", scale: 2"), server(""));
    bench.up(&text);
    let listed = || bench.compose(&["ls", "--format", "{{.Name}} {{.Containers}}"]).out.trim().to_owned();
    assert_eq!(listed(), "app 3/3");
    let succeeds = |words: &[&str]| {
        let answer = bench.compose(words);
        assert_eq!(answer.code, 0, "{words:?}: {}", answer.err);
    };
    succeeds(&["stop", "a"]);
    assert_eq!(bench.nodes.docker(1).ok("ps --format {{.Names}}"), "app-b-1");
    succeeds(&["start"]);
    assert_eq!(listed(), "app 3/3");
    succeeds(&["stop"]);
    bench.up(&text);
    assert_eq!(listed(), "app 3/3");
}

fn permissions(bench: &Fixture) {
    let script = bench.write("run.sh", "#!/bin/sh\nexec sleep 1000\n");
    let key = bench.write("key", "secret");
    for (path, mode) in [(script, 0o755), (key, 0o600)] {
        let set = std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode));
        set.unwrap_or_else(|e| panic!("chmod {}: {e}", path.display()));
    }
    bench.up("services:
  a: {image: sample:1, command: /run.sh, configs: [{source: run, target: /run.sh}], secrets: [key]}
configs: {run: {file: ./run.sh}}
secrets: {key: {file: ./key}}
");
    assert_eq!(bench.exec("a", &["stat", "-c", "%a", "/run.sh", "/run/secrets/key"]), "755\n600");
    let names = bench.nodes.docker(1).ok("config ls --format {{.Name}}");
    assert!(names.contains("app_run-"), "{names}");
}

fn replacements(bench: &Fixture) {
    let net = |subnet: &str| {
        format!(
            "services: {{a: {}}}\nnetworks: {{default: {{ipam: {{config: [{{subnet: {subnet}}}]}}}}}}",
            server("")
        )
    };
    bench.up(&net("10.77.1.0/24"));
    let answer = bench.try_up(&net("10.78.1.0/24"), &[]);
    assert!(answer.code == 1 && answer.err.contains("network app_default"), "{}", answer.err);
    assert!(bench.compose(&["ps", "--status", "running"]).out.contains("app-a-1"), "it runs on");
    assert_eq!(bench.compose(&["down"]).code, 0);
    let ports = server(", ports: ['8083:80']");
    bench.up(&format!("services: {{old: {ports}}}"));
    let answer = bench.try_up(&format!("services: {{new: {ports}}}"), &["--remove-orphans"]);
    assert_eq!(answer.code, 0, "the new service gets the port of the old one: {}", answer.err);
    bench.up(&format!("services: {{new: {}}}", server(", ports: ['8083:80'], deploy: {mode: global}")));
    assert!(!bench.nodes.from_outside("http://NODE1:8083/hostname").is_empty());
    // The next `up` reverts manual changes.
    let docker = bench.nodes.docker(1);
    docker.ok("service update -d --env-add BY=hand app_new");
    bench.up(&format!("services: {{new: {}}}", server(", ports: ['8083:80'], deploy: {mode: global}")));
    let env = docker.ok("service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Env}} app_new");
    assert_eq!(env, "[]");
}

fn leftovers(bench: &Fixture) {
    let docker = bench.nodes.docker(1);
    bench.up(&format!(
        "services: {{a: {}}}\nvolumes: {{data: {{}}}}\nsecrets: {{s: {{environment: PATH}}}}",
        server(", volumes: ['data:/d'], secrets: [s]")
    ));
    let kept = bench.compose(&["run", "-T", "-q", "--no-deps", "a", "true"]);
    assert_eq!(kept.code, 0, "{}", kept.err);
    // Simulate an interrupted `down`.
    docker.ok("service rm app_a");
    let down = bench.compose(&["down", "--volumes"]);
    assert_eq!(down.code, 0, "{}", down.err);
    assert_eq!(docker.ok("ps -aq") + &docker.ok("volume ls -q"), "");
    assert_eq!(docker.ok("network ls -q --filter name=app_default"), "");
    assert_eq!(docker.ok("secret ls -q") + &docker.ok("config ls -q"), "");
}

fn labels(bench: &Fixture) {
    bench.up(&format!("services: {{a: {}}}", server(", scale: 2")));
    // These select the containers for `docker compose ps`, `ls`, `exec` and `logs`.
    let filters = ["project=app", "service=a", "oneoff=False", "config-hash", "project.config_files"];
    let filters: Vec<String> =
        filters.iter().map(|filter| format!("--filter label=com.docker.compose.{filter}")).collect();
    let line = format!("ps --format {{{{.Names}}}} {}", filters.join(" "));
    let mut names: Vec<String> = bench.nodes.docker(1).ok(&line).lines().map(str::to_owned).collect();
    names.sort();
    assert_eq!(names, ["app-a-1", "app-a-2"]);
}

fn own_name(bench: &Fixture) {
    let program = "/bin/busybox httpd -f -p \"$(/sample-server dns web | head -1)\":80 -h /etc";
    bench.up(&format!(
        "services:
  web: {{image: sample:1, command: [sh, -c, '{program}'], expose: ['80']}}
  other: {{image: sample:1, command: [sleep, '1000']}}"
    ));
    assert_ne!(bench.exec("other", &["/sample-server", "get", "http://web/hostname"]), "");
    let exposed = bench.docker_of("app-web-1").ok("inspect --format {{.Config.ExposedPorts}} app-web-1");
    assert_eq!(exposed, "map[80/tcp:{}]");
}

fn ended(bench: &Fixture) {
    let text = "services: {db: {image: sample:1, command: [sh, -c, 'until rm /end; do sleep 0.1; done']}}";
    bench.up(text);
    // The container may exit before the exec returns.
    bench.compose(&["exec", "-T", "db", "touch", "/end"]);
    // `ps` queries the node, but `up` queries the managers, which learn of the exit later.
    wait::until("it ends", WAIT_TIMEOUT, || {
        let tasks = bench.nodes.docker(1).list("tasks")?;
        let has_ended = tasks.iter().any(|task| task["Status"]["State"] == "complete");
        let history = history(bench);
        wait::that(has_ended && !history.contains("running"), history)
    });
    bench.up(text);
    assert!(history(bench).contains("running"), "others may need it");
}

fn one_host(bench: &Fixture) {
    bench.write("deny.json", r#"{"defaultAction":"SCMP_ACT_ALLOW","syscalls":[{"names":["mkdir","mkdirat"],"action":"SCMP_ACT_ERRNO"}]}"#);
    let told = bench.up(
        "services:
  a: {image: sample:1, ports: ['8081:80'], networks: [inside]}
  b: {image: sample:1, ports: ['8082:80'], networks: [local]}
  c: {image: sample:1, command: [sleep, '1000'], security_opt: ['seccomp=./deny.json', 'systempaths=unconfined']}
networks:
  inside: {internal: true}
  local: {driver_opts: {com.docker.network.bridge.host_binding_ipv4: 127.0.0.1}}",
    );
    assert!(told.contains("services.a.ports"), "{told}");
    for port in [8081, 8082] {
        assert!(bench.nodes.try_from_outside(&format!("http://NODE1:{port}/")).is_err(), "{port} is open");
    }
    let refused = bench.compose(&["exec", "-T", "c", "mkdir", "/x"]);
    assert!(refused.err.contains("not permitted"), "{}", refused.err);
    let masked = "inspect --format {{.HostConfig.MaskedPaths}}{{.HostConfig.ReadonlyPaths}} app-c-1";
    assert_eq!(bench.docker_of("app-c-1").ok(masked), "[][]");
}

fn link_addresses(bench: &Fixture) {
    let place =
        format!("deploy: {{placement: {{constraints: [node.hostname == {}]}}}}", bench.nodes.hostname(1));
    bench.nodes.docker(1).ok("network create lan");
    let text = format!(
        "services:
  a: {{image: sample:1, mac_address: '02:42:ac:11:00:99', networks: [lan], {place}}}
  b:
    image: sample:1
    networks:
      default: {{link_local_ips: [169.254.8.8], mac_address: '02:42:ac:11:00:97', priority: 1}}
      wire: {{mac_address: '02:42:ac:11:00:98'}}
    {place}
  c: {{image: sample:1, networks: {{default: {{link_local_ips: [169.254.8.9]}}}}, {place}}}
networks:
  lan: {{external: true}}
  wire: {{driver: macvlan, driver_opts: {{parent: {}}}, ipam: {{config: [{{subnet: 10.98.8.0/24}}]}}}}
",
        bench.nodes.uplink(1)
    );
    let refused = bench.try_up(&text.replace("networks: [lan]", "networks: [lan], scale: 2"), &[]);
    assert!(refused.err.contains("services.a.mac_address: multiple containers"), "{}", refused.err);
    let told = bench.up(&text);
    assert!(told.contains("services.b.networks.default.mac_address: overlay networks derive"), "{told}");
    assert_eq!(
        told.contains("default.link_local_ips: these addresses are only reachable"),
        bench.is_cluster(),
        "{told}"
    );
    assert_eq!(bench.exec("a", &["cat", "/sys/class/net/eth0/address"]), "02:42:ac:11:00:99");
    let links = bench.exec("b", &["ip", "link"]);
    assert!(links.contains("02:42:ac:11:00:98") && !links.contains("02:42:ac:11:00:97"), "{links}");
    assert_ne!(bench.exec("c", &["/sample-server", "get", "http://169.254.8.8/"]), "");
}

fn interfaces(bench: &Fixture) {
    bench.up(
        "services: {n: {image: sample:1, networks: {n1: , n2: {priority: 5}, n3: }}}
networks: {n1: {ipam: {config: [{subnet: 10.97.1.0/24}]}}, n2: {ipam: {config: [{subnet: 10.97.2.0/24}]}}, n3: {ipam: {config: [{subnet: 10.97.3.0/24}]}}}",
    );
    let route = bench.exec(
        "n",
        &["sh", "-c", "for i in 0 1 2; do ip -4 addr show eth$i | grep -o 'inet 10.97.[0-9]'; done"],
    );
    let addresses: Vec<&str> = route.split_whitespace().filter(|word| *word != "inet").collect();
    assert_eq!(addresses, ["10.97.2", "10.97.1", "10.97.3"]);
}
