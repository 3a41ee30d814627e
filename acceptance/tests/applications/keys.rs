//! Compose keys that have no equivalent in Docker's service spec, or that need a real container to verify.

use crate::applications::Fixture;
use acceptance::docker::answer;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use serde_json::Value;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

pub const CASES: &[Case<Fixture>] = &[
    case("services can do what containers can do", like_a_container),
    full("a port on one address answers only there", one_address),
    full("a service shares the network of another one, also after an update", shared_network),
    full("hooks run after the start and before the end", hooks),
    full("volumes without names stay with their container", nameless_volumes),
    case("secrets come from files and variables, and never into the environment", secrets),
    full("configs and secrets may be folders, and empty", dirs),
    full("long names are no obstacle", long_names),
    full("devices, programs and containers outside the file are used", outside),
    case("language models come from Docker's plug-in", models),
    case("images are built, also those that others are built on", builds),
];

fn like_a_container(bench: &Fixture) {
    bench.up("services:
  a:
    image: sample:1
    command: sleep 1000
    container_name: mine
    hostname: host-a
    privileged: true
    shm_size: 32m
    pid: host
    devices: ['/dev/null:/dev/other']
    tmpfs: ['/scratch:size=1m']
    security_opt: ['no-new-privileges:true']
    mem_limit: 64m
    extra_hosts: ['db:10.0.0.9']
    environment: {BRACES: '{{x}}'}
    sysctls: {net.ipv4.ip_default_ttl: 77}
    ulimits: {nofile: {soft: 100, hard: 200}}
    labels: {mine: '{{y}}'}
  plain: {image: sample:1, command: sleep 1000}
");
    let found = bench.docker_of("mine").inspect("mine");
    let host = &found["HostConfig"];
    assert_eq!((&host["Privileged"], &host["PidMode"]), (&true.into(), &"host".into()), "{host}");
    assert_eq!((&host["ShmSize"], &host["Memory"]), (&33554432.into(), &67108864.into()), "{host}");
    assert_eq!(found["Config"]["Labels"]["mine"], "{{y}}");
    assert_eq!(found["Config"]["Labels"]["com.docker.compose.service"], "a");
    assert_eq!(bench.exec("a", &["hostname"]), "host-a");
    assert_eq!(
        bench.exec("a", &["sh", "-c", "echo $BRACES; ulimit -n; test -c /dev/other && echo device"]),
        "{{x}}\n100\ndevice"
    );
    assert!(bench.exec("a", &["df", "/scratch"]).contains("1024"));
    assert!(bench.exec("a", &["cat", "/etc/hosts"]).contains("10.0.0.9"));
    let script = "mkdir /m; /bin/busybox mount -t tmpfs none /m 2>/dev/null && echo mounts; \
        cat /proc/sys/net/ipv4/ip_default_ttl; grep NoNewPrivs /proc/self/status";
    assert_eq!(bench.exec("a", &["sh", "-c", script]), "mounts\n77\nNoNewPrivs:\t1");
    assert_eq!(bench.exec("plain", &["sh", "-c", script]), "64\nNoNewPrivs:\t0");
    let own = std::fs::read_link("/proc/self/ns/pid").expect("a namespace").display().to_string();
    let processes = |service| bench.exec(service, &["/bin/busybox", "readlink", "/proc/self/ns/pid"]);
    assert_eq!(processes("a"), own);
    assert_ne!(processes("plain"), own);
}

fn one_address(bench: &Fixture) {
    bench.up("services:
  web:
    image: sample:1
    ports: ['127.0.0.1:8080:80', '8081:80']
");
    assert!(!bench.nodes.on_node(1, "http://127.0.0.1:8080/").is_empty());
    assert!(!bench.nodes.from_outside("http://NODE1:8081/").is_empty());
    let refused = bench.nodes.try_from_outside("http://NODE1:8080/").expect_err("a refusal");
    assert!(refused.contains("refused"), "{refused}");
}

fn shared_network(bench: &Fixture) {
    let text = |version: &str| {
        format!(
            "services:
  vpn:
    image: sample:1
    ports: ['8081:81']
    environment: {{VERSION: '{version}'}}
  app:
    image: sample:1
    command: [/bin/busybox, httpd, -f, -p, '81', -h, /etc]
    network_mode: service:vpn
    restart: always
"
        )
    };
    let is_shared = || {
        let answer = bench.compose(&["exec", "-T", "app", "wget", "-qO-", "http://127.0.0.1/"]);
        wait::that(answer.code == 0, answer.err)
    };
    let begun = Instant::now();
    bench.up(&text("1"));
    // The port belongs to the other service, so the deployment must not wait for it.
    assert!(begun.elapsed() < Duration::from_secs(20), "it took {:?}", begun.elapsed());
    wait::until("both are one host", Duration::from_secs(10), is_shared);
    bench.up(&text("2"));
    wait::until("they are again", Duration::from_secs(20), is_shared);
}

fn hooks(bench: &Fixture) {
    let text = "services:
  a:
    image: sample:1
    command: sleep 1000
    volumes: ['log:/log']
    post_start: [{command: [sh, -c, 'echo started >> /log/a']}]
    pre_stop:
      - {command: [sh, -c, 'echo stopping >> /log/a; grep CapEff /proc/self/status > /log/rights; chmod 777 /log'], privileged: true}
      - {command: [sh, -c, 'echo $$(id -u) $$WHO > who'], user: '1000', working_dir: /log, environment: [WHO=me]}
volumes: {log: {}}
";
    bench.up(text);
    assert_eq!(bench.exec("a", &["cat", "/log/a"]), "started");
    let restarted = bench.compose(&["restart", "-q"]);
    assert_eq!(restarted.code, 0, "{}", restarted.err);
    assert_eq!(bench.exec("a", &["cat", "/log/a"]), "started\nstopping\nstarted");
    assert_eq!(bench.exec("a", &["cat", "/log/who"]), "1000 me");
    assert!(bench.exec("a", &["cat", "/log/rights"]).contains("000001ff"), "all but what the machine lacks");
    let broken = text.replace("echo started >> /log/a", "echo oh no; exit 3");
    let answer = bench.try_up(&broken, &[]);
    assert!(answer.code == 1 && answer.err.contains("exit code 3: oh no"), "{}", answer.err);
}

fn nameless_volumes(bench: &Fixture) {
    let text = |version: &str| {
        format!(
            "services:
  a:
    image: sample:1
    command: sleep 1000
    volumes: [/data]
    environment: {{VERSION: '{version}'}}
"
        )
    };
    bench.up(&text("1"));
    bench.exec("a", &["touch", "/data/kept"]);
    bench.up(&text("2"));
    assert_eq!(bench.exec("a", &["sh", "-c", "echo $VERSION; ls /data"]), "2\nkept");
    assert_eq!(bench.compose(&["down"]).code, 0);
    bench.up(&text("3"));
    assert_eq!(bench.exec("a", &["ls", "/data"]), "kept");
    assert_eq!(bench.compose(&["down", "--volumes"]).code, 0);
    for docker in bench.nodes.all() {
        assert_eq!(docker.ok("volume ls -q"), "");
    }
}

fn secrets(bench: &Fixture) {
    bench.write("token.txt", "from a file");
    let text = "services:
  a:
    image: sample:1
    command: sleep 1000
    secrets: [token, {source: variable, target: other, mode: 0400}]
secrets:
  token: {file: ./token.txt}
  variable: {environment: HOME}
";
    bench.up(text);
    assert_eq!(bench.exec("a", &["cat", "/run/secrets/token"]), "from a file");
    let home = std::env::var("HOME").unwrap_or_default();
    assert_eq!(bench.exec("a", &["cat", "/run/secrets/other"]), home);
    assert!(!bench.exec("a", &["env"]).contains("from a file"));
    bench.write("token.txt", "another");
    bench.up(text);
    assert_eq!(bench.exec("a", &["cat", "/run/secrets/token"]), "another");
    // The old secret is kept for rollbacks and removed with the application.
    assert_eq!(bench.compose(&["down"]).code, 0);
    assert_eq!(bench.nodes.docker(1).list("secrets").map(|all| all.len()), Ok(0));
}

fn dirs(bench: &Fixture) {
    for (path, text) in
        [("conf/a.conf", "one"), ("conf/more/b.conf", "two"), ("conf/empty", ""), ("nothing", "")]
    {
        bench.write(path, text);
    }
    let made = std::fs::create_dir_all(bench.nodes.path("app/conf/sites/enabled"));
    made.and_then(|()| std::fs::create_dir(bench.nodes.path("app/bare"))).expect("empty folders");
    let text = "services:
  a:
    image: sample:1
    command: sleep 1000
    configs: [{source: conf, target: /etc/conf.d}, {source: nothing, target: /nothing}, {source: bare, target: /bare}]
    secrets: [conf, nothing]
configs: {conf: {file: ./conf}, nothing: {file: ./nothing}, bare: {file: ./bare}}
secrets: {conf: {file: ./conf}, nothing: {file: ./nothing}}
";
    bench.up(text);
    for dir in ["/etc/conf.d", "/run/secrets/conf"] {
        let script = format!("cd {dir}; cat a.conf more/b.conf; stat -c %s empty; find . -type f | wc -l");
        assert_eq!(bench.exec("a", &["sh", "-c", &script]), "onetwo0\n3", "{dir}");
        assert_eq!(bench.exec("a", &["ls", "-A", &format!("{dir}/sites/enabled")]), "", "an empty folder");
    }
    assert_eq!(bench.exec("a", &["ls", "-A", "/bare"]), "");
    assert_eq!(bench.exec("a", &["stat", "-c", "%s", "/nothing", "/run/secrets/nothing"]), "0\n0");
    bench.write("conf/more/b.conf", "three");
    bench.up(text);
    assert_eq!(bench.exec("a", &["cat", "/etc/conf.d/more/b.conf"]), "three");
}

fn long_names(bench: &Fixture) {
    let (one, other) = ("a".repeat(58), format!("{}-b", "a".repeat(56)));
    let project = "p".repeat(50);
    bench.up(&format!(
        "name: {project}
services:
  {one}: {{image: sample:1, configs: [c], secrets: [s]}}
  {other}: {{image: sample:1, command: sleep 1000}}
configs: {{c: {{content: x}}}}
secrets: {{s: {{environment: PATH}}}}
"
    ));
    assert_ne!(bench.exec(&other, &["/sample-server", "get", &format!("http://{one}/")]), "");
    let name = format!("{project}-{one}-1");
    let labels = &bench.docker_of(&name).inspect(&name)["Config"]["Labels"];
    assert_eq!(labels["com.docker.compose.service"], one);
    let scaled = bench.compose(&["scale", &format!("{other}=2")]);
    assert_eq!(scaled.code, 0, "{}", scaled.err);
    assert_eq!(bench.compose(&["ps", "-q"]).out.lines().count(), 3);
    assert!(bench.compose(&["releases"]).out.contains('1'));
    assert_eq!(bench.compose(&["down"]).code, 0);
}

/// A vendor-style CDI spec file.
struct CdiSpec(PathBuf);

impl CdiSpec {
    fn new(bench: &Fixture) -> Self {
        let path = bench.devices.path().join("gpu.yaml");
        let text = "cdiVersion: 0.6.0
kind: gantry.test/gpu
devices:
- {name: '0', containerEdits: {env: [GPU=0], deviceNodes: [{path: /dev/gpu0, hostPath: /dev/null}]}}
";
        std::fs::write(&path, text).unwrap_or_else(|e| panic!("write {}: {e}", path.display()));
        Self(path)
    }
}

impl Drop for CdiSpec {
    fn drop(&mut self) {
        let _removed = std::fs::remove_file(&self.0);
    }
}

/// Writes a script that logs its arguments.
fn program(bench: &Fixture, name: &str, text: &str) -> PathBuf {
    let path = bench.write(name, &format!("#!/bin/sh\necho \"$@\" >> $0.log\n{text}\n"));
    let runs = std::fs::set_permissions(&path, Permissions::from_mode(0o755));
    runs.unwrap_or_else(|e| panic!("make {} a program: {e}", path.display()));
    path
}

fn outside(bench: &Fixture) {
    let program = program(
        bench,
        "bin/cloud",
        "case $4 in up) echo '{\"type\":\"setenv\",\"message\":\"URL=db://far\"}';; esac",
    );
    bench.ensure_swarm();
    let vendor = CdiSpec::new(bench);
    await_devices(bench, &["gantry.test/gpu=0"]);
    let text = "services:
  db: {provider: {type: cloud, options: {size: 5}}}
  a:
    image: sample:1
    command: sleep 1000
    depends_on: [db]
    gpus: all
    volumes: ['/var/run/docker.sock:/api.sock']
    deploy: {placement: {constraints: [node.role == manager]}}
  counted: {image: sample:1, command: sleep 1000, gpus: [{count: 1, capabilities: [gpu], options: {a: b}}]}
  named: {image: sample:1, command: sleep 1000, gpus: [{driver: cdi, device_ids: ['gantry.test/gpu=0']}]}
  reserved: {image: sample:1, command: sleep 1000, deploy: {resources: {reservations: {devices: [{count: 1, capabilities: [gpu]}]}}}}
";
    let file = bench.write("compose.yaml", text).display().to_string();
    let path =
        format!("{}:{}", bench.nodes.path("app/bin").display(), std::env::var("PATH").unwrap_or_default());
    let gantry = |operation: &str| {
        let mut command = bench.gantry().command(operation.split(' ').chain(["-f", &file]));
        let output =
            wait::output(command.env("PATH", &path)).unwrap_or_else(|e| panic!("gantry {operation}: {e}"));
        let answer = answer(output);
        assert_eq!(answer.code, 0, "{}", answer.err);
        answer.out + &answer.err
    };
    gantry("up");
    let planned = gantry("up --dry-run");
    assert!(planned.contains("the provider of db") && planned.contains("keep   service a"), "{planned}");
    assert_eq!(
        bench.exec(
            "a",
            &["sh", "-c", "echo $DB_URL; grep -c GPU=0 /proc/1/environ; test -c /dev/gpu0 && test -S /api.sock && echo there"]
        ),
        "db://far\n1\nthere"
    );
    for service in ["counted", "named", "reserved"] {
        assert_eq!(bench.exec(service, &["ls", "/dev/gpu0"]), "/dev/gpu0");
    }
    let requests =
        bench.docker_of("app-counted-1").inspect("app-counted-1")["HostConfig"]["DeviceRequests"].take();
    assert_eq!(requests[0]["Options"]["a"], "b");
    let alone = gantry("up --no-deps a");
    assert!(alone.contains("nothing has changed"), "{alone}");
    gantry("down");
    let called = std::fs::read_to_string(program.with_extension("log")).unwrap_or_default();
    assert_eq!(
        called,
        "compose metadata
compose --project-name app up --size=5 db
compose metadata
compose --project-name app up --size=5 db
compose metadata
compose --project-name app down --size=5 db
"
    );
    drop(vendor);
    await_devices(bench, &[]);
}

/// Waits until every node has reported exactly the `wanted` devices to the managers.
fn await_devices(bench: &Fixture, wanted: &[&str]) {
    wait::until("each node has told of its devices", Duration::from_secs(20), || {
        let nodes = bench.nodes.docker(1).list("nodes")?;
        let has_them = |node: &Value| {
            let told = node["Description"]["Engine"]["GantryDevices"].as_array().into_iter().flatten();
            told.filter_map(Value::as_str).eq(wanted.iter().copied())
        };
        wait::that(nodes.iter().all(has_them), format!("{nodes:?}"))
    });
}

fn models(bench: &Fixture) {
    let text = "services:
  a:
    image: sample:1
    command: sleep 1000
    models: {big-one: {endpoint_var: AI}, small: {model_var: WHICH}}
models:
  big-one: {model: ai/big, context_size: 1024, runtime_flags: [--fast]}
  small: {model: 'ai/small:1', name: little}
";
    let file = bench.write("compose.yaml", text).display().to_string();
    let up = || {
        let mut command = bench.gantry().command(["up", "-f", &file]);
        let output = wait::output(command.env("DOCKER_CONFIG", bench.nodes.path("app/docker")));
        answer(output.unwrap_or_else(|e| panic!("gantry up: {e}")))
    };
    let refused = up();
    assert!(refused.code != 0 && refused.err.contains("docker-model-plugin"), "{}", refused.err);
    let plugin = program(
        bench,
        "docker/cli-plugins/docker-model",
        "case $1 in
status) echo '{\"running\":true,\"endpoint\":\"http://10.9.9.9:12434/engines/v1/\"}';;
ls) echo '[{\"id\":\"sha256:1\",\"tags\":[\"ai/small:1\"]}]';;
esac",
    );
    let done = up();
    assert_eq!(done.code, 0, "{}", done.err);
    let variables = bench.exec("a", &["sh", "-c", "echo $AI $BIG_ONE_MODEL $SMALL_URL $WHICH"]);
    let endpoint = "http://10.9.9.9:12434/engines/v1/";
    assert_eq!(variables, format!("{endpoint} ai/big {endpoint} ai/small:1"));
    let called = std::fs::read_to_string(plugin.with_extension("log")).unwrap_or_default();
    assert_eq!(
        called,
        "status --json
ls --json
pull ai/big
configure --context-size 1024 ai/big -- --fast
configure ai/small:1
"
    );
}

fn builds(bench: &Fixture) {
    bench.write("web/Dockerfile", "FROM base\nCOPY page /page\n");
    bench.write("web/page", "one");
    let text = "services:
  base:
    build: {dockerfile_inline: \"FROM sample:1\\nRUN echo base > /base\\n\"}
    command: ['true']
  web:
    build: {context: ./web, additional_contexts: {base: 'service:base'}}
";
    bench.up(text);
    assert_eq!(bench.exec("web", &["cat", "/base", "/page"]), "base\none");
    bench.write("web/page", "two");
    bench.up(text);
    assert_eq!(bench.exec("web", &["cat", "/page"]), "one", "what is there is not built again");
    let answer = bench.try_up(text, &["--build"]);
    assert_eq!(answer.code, 0, "{}", answer.err);
    assert_eq!(bench.exec("web", &["cat", "/page"]), "two");
}
