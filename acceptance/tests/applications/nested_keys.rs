//! Nested Compose keys: verifies the effect of mount, port, health check, hook and build options.

use crate::applications::Fixture;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use serde_json::{Value, json};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub const CASES: &[Case<Fixture>] = &[
    case("control groups and disks have their limits", groups),
    full("a program may have real time where the kernel gives it", real_time),
    full("generic resources that no node offers are told before anything starts", generic),
    full("an image is pulled again when it is old", refreshed),
    full("what the storage can't do is refused", storage),
    full("devices that are mapped have a place and permissions", devices),
    full("devices are reserved by what they can do", reserved),
    case("mounts have their options", mounts),
    case("the jobs section has manual and scheduled triggers", jobs),
    full("a half-closed connection to a virtual IP gets its reply after a minute", half_closed),
    full("images that are mounted come to each node", mounted_images),
    full("services with a container on each node stop and start", global),
    full("a container is shared that another service is yet to make", coming),
    full("a program that ends starts again as its restart policy says", restarts),
    full("a service of the API can do what a container can do", by_api),
    full("checks, hooks and dependencies have their options", conditions),
    case("files include others, extend them and read variables", files),
    case("volumes, secrets and configs have their names, labels and drivers", resources),
    case("ports and attachments have their options", ports),
    full("builds have privileges, agents and caches", builds),
];

const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a container's `HostConfig`.
fn host(bench: &Fixture, container: &str) -> Value {
    bench.docker_of(container).inspect(container)["HostConfig"].take()
}

/// A parent cgroup for containers, removed on drop once it is empty.
struct ParentCgroup(&'static str);

impl ParentCgroup {
    fn dirs(&self) -> impl Iterator<Item = PathBuf> {
        let all = std::fs::read_dir("/sys/fs/cgroup").into_iter().flatten().flatten();
        all.map(|controller| controller.path())
            .chain([PathBuf::from("/sys/fs/cgroup")])
            .map(|above| above.join(self.0))
    }
}

impl Drop for ParentCgroup {
    fn drop(&mut self) {
        let begun = Instant::now();
        // The cgroups of containers that just exited may still be busy.
        for dir in self.dirs().collect::<Vec<_>>() {
            while dir.exists() && std::fs::remove_dir(&dir).is_err() && begun.elapsed() < WAIT_TIMEOUT {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
    }
}

fn groups(bench: &Fixture) {
    let _group = ParentCgroup("gantry-acceptance");
    bench.up("services:
  a:
    image: sample:1
    command: sleep 1000
    cgroup: host
    cgroup_parent: /gantry-acceptance
    cpus: 0.5
    blkio_config:
      weight: 300
      weight_device: [{path: /dev/loop0, weight: 200}]
      device_read_iops: [{path: /dev/loop0, rate: 100}]
      device_write_bps: [{path: /dev/loop0, rate: 1mb}]
      device_write_iops: [{path: /dev/loop0, rate: 200}]
");
    let path = bench.exec("a", &["cat", "/proc/self/cgroup"]);
    assert!(path.contains("/gantry-acceptance/"), "{path}");
    let host = host(bench, "app-a-1");
    // Weights need an I/O scheduler that the kernel may lack. Like Docker, the node then ignores them.
    let asked = bench.nodes.docker(1).get("services/app_a").expect("the service");
    let asked = &asked["Spec"]["TaskTemplate"]["ContainerSpec"]["GantryHostConfig"];
    assert_eq!(asked["BlkioWeight"], 300);
    assert_eq!(asked["BlkioWeightDevice"], json!([{"Path": "/dev/loop0", "Weight": 200}]));
    assert_eq!(host["BlkioDeviceReadIOps"], json!([{"Path": "/dev/loop0", "Rate": 100}]));
    assert_eq!(host["BlkioDeviceWriteBps"], json!([{"Path": "/dev/loop0", "Rate": 1 << 20}]));
    assert_eq!(host["BlkioDeviceWriteIOps"], json!([{"Path": "/dev/loop0", "Rate": 200}]));
    assert_eq!(bench.compose(&["down"]).code, 0);
}

fn real_time(bench: &Fixture) {
    let text = "services:
  a:
    image: sample:1
    command: sleep 1000
    cgroup_parent: /gantry-acceptance-soon
    cpu_rt_period: 1000000
    cpu_rt_runtime: 1000
";
    let group = ParentCgroup("gantry-acceptance-soon");
    let share = Path::new("/sys/fs/cgroup/cpu").join(group.0).join("cpu.rt_runtime_us");
    if !Path::new("/sys/fs/cgroup/cpu/cpu.rt_runtime_us").exists() {
        let answer = bench.try_up(text, &[]);
        assert!(answer.code != 0 && answer.err.contains("real-time"), "{}", answer.err);
        return;
    }
    // The parent cgroup needs a real-time budget first.
    let given = std::fs::create_dir(share.with_file_name("")).and_then(|()| std::fs::write(&share, "10000"));
    given.unwrap_or_else(|e| panic!("write {}: {e}", share.display()));
    bench.up(text);
    let host = host(bench, "app-a-1");
    assert_eq!((&host["CpuRealtimePeriod"], &host["CpuRealtimeRuntime"]), (&1_000_000.into(), &1000.into()));
    assert_eq!(bench.compose(&["down"]).code, 0);
}

fn generic(bench: &Fixture) {
    let answer = bench.try_up(
        "services:
  a:
    image: sample:1
    deploy: {resources: {reservations: {generic_resources: [{discrete_resource_spec: {kind: gpu, value: 2}}]}}}
",
        &[],
    );
    let told =
        "compose.yaml:4:41: services.a.deploy.resources.reservations.generic_resources: no node offers";
    assert!(answer.code != 0 && answer.err.contains(told), "{}", answer.err);
    assert_eq!(bench.nodes.docker(1).ok("ps -aq"), "");
}

fn refreshed(bench: &Fixture) {
    let name = format!("{}/fresh:1", bench.nodes.registry());
    let docker = bench.nodes.docker(1);
    let publish = |text: &str| {
        let recipe = bench.write("fresh/Dockerfile", &format!("FROM sample:1\nRUN echo {text} > /version\n"));
        let dir = recipe.parent().unwrap_or(&recipe).display().to_string();
        bench.gantry().ok(&format!("build -q --push -t {name} {dir}"));
    };
    publish("one");
    docker.ok(&format!("pull -q {name}"));
    let text = |age: &str| {
        format!(
            "services:
  a: {{image: '{name}', command: sleep 1000, pull_policy: refresh, pull_refresh_after: {age}}}
"
        )
    };
    bench.up(&text("1h"));
    assert_eq!(bench.exec("a", &["cat", "/version"]), "one");
    // Simulate another machine pushing a new version.
    let old = docker.ok(&format!("image inspect --format {{{{.Id}}}} {name}"));
    publish("two");
    docker.ok(&format!("tag {old} {name}"));
    bench.up(&text("1h"));
    assert_eq!(bench.exec("a", &["cat", "/version"]), "one", "it is young enough");
    bench.up(&text("1ms"));
    assert_eq!(bench.exec("a", &["cat", "/version"]), "two");
    bench.compose(&["down"]);
    docker.ok(&format!("rmi -f {name}"));
}

fn storage(bench: &Fixture) {
    let answer = bench.try_up("services: {a: {image: sample:1, storage_opt: {size: 1G}}}", &[]);
    // Quota enforcement is tested in a VM (`cargo xtask vm engine`).
    assert!(answer.code != 0 && answer.err.contains("does not enforce project quotas"), "{}", answer.err);
    bench.compose(&["down"]);
    let answer = bench.try_up("services: {a: {image: sample:1, storage_opt: {colour: red}}}", &[]);
    assert!(answer.code != 0 && answer.err.contains("services.a.storage_opt.colour"), "{}", answer.err);
}

fn devices(bench: &Fixture) {
    bench.up("services:
  a:
    image: sample:1
    command: sleep 1000
    devices: [{source: /dev/null, target: /dev/nothing, permissions: r}]
");
    let wanted =
        json!([{"PathOnHost": "/dev/null", "PathInContainer": "/dev/nothing", "CgroupPermissions": "r"}]);
    assert_eq!(host(bench, "app-a-1")["Devices"], wanted);
    assert_eq!(bench.exec("a", &["sh", "-c", "test -c /dev/nothing && echo there"]), "there");
}

fn reserved(bench: &Fixture) {
    let answer = bench.try_up(
        "services:
  a:
    image: sample:1
    deploy: {resources: {reservations: {devices: [{capabilities: [gpu], driver: nobody, device_ids: ['7'], options: {a: b}}]}}}
",
        &[],
    );
    assert!(
        answer.code != 0
            && answer.err.contains("compose.yaml:4:41: services.a.deploy.resources.reservations.devices"),
        "{}",
        answer.err
    );
}

fn mounts(bench: &Fixture) {
    let dir = bench.write("shared/inside/file", "x");
    let dir = dir.parent().and_then(|inside| inside.parent()).unwrap_or(&dir).display().to_string();
    bench.up(&format!(
        "services:
  seed:
    image: sample:1
    command: [sh, -c, 'mkdir -p /data/part; echo kept > /data/part/file']
    volumes: ['data:/data']
    restart: 'no'
    deploy: {{placement: {{constraints: [node.hostname == {node}]}}}}
  a:
    image: sample:1
    command: sleep 1000
    depends_on: {{seed: {{condition: service_completed_successfully}}}}
    volumes:
      - {{type: volume, source: data, target: /part, read_only: true, volume: {{subpath: part, nocopy: true, labels: {{of: mount}}}}}}
      - {{type: tmpfs, target: /memory, tmpfs: {{size: 1048576, mode: 0700}}}}
      - {{type: image, source: 'sample:1', target: /other, image: {{subpath: etc}}}}
      - type: bind
        source: {dir}
        target: /shared
        consistency: cached
        bind: {{propagation: rprivate, create_host_path: false, recursive: readonly, selinux: z}}
        read_only: true
    deploy: {{placement: {{constraints: [node.hostname == {node}]}}}}
volumes: {{data: {{}}}}
",
        node = bench.nodes.hostname(1)
    ));
    let script = "cat /part/file; touch /part/x 2>&1 | grep -c only; stat -c %a /memory; df -k /memory | tail -1 | awk '{print $2}'; \
        test -f /other/passwd && cat /shared/inside/file";
    assert_eq!(bench.exec("a", &["sh", "-c", script]), "kept\n1\n700\n1024\nx");
}

fn mounted_images(bench: &Fixture) {
    let far = format!("{}/mounted:1", bench.nodes.registry());
    let build = |flags: &str, text: &str| {
        let recipe = bench.write("data/Dockerfile", &format!("FROM sample:1\nRUN echo {text} > /version\n"));
        bench.gantry().ok(&format!("build -q {flags} {}", recipe.parent().unwrap_or(&recipe).display()));
    };
    build(&format!("--push -t {far}"), "far");
    bench.nodes.docker(1).ok(&format!("rmi {far}"));
    let text = format!(
        "services:
  a:
    image: sample:1
    command: sleep 1000
    volumes: [{{type: image, source: 'near:1', target: /near}}, {{type: image, source: '{far}', target: /far}}]
    deploy: {{mode: global}}
"
    );
    let missing = bench.try_up(&text, &["--pull", "never"]);
    assert!(missing.code != 0 && missing.err.contains("is not present on this node"), "{}", missing.err);
    for version in ["one", "two"] {
        build("-t near:1", version);
        bench.up(&text);
        assert_eq!(bench.exec("a", &["cat", "/near/version", "/far/version"]), format!("{version}\nfar"));
    }
    for docker in bench.nodes.all() {
        docker.ok("container prune -f");
        docker.ok("image prune -f");
    }
    bench.done(&["rollback", "-q"]);
    assert_eq!(bench.exec("a", &["cat", "/near/version"]), "one", "a release keeps the image");
}

fn global(bench: &Fixture) {
    let text = "services:
  a: {image: sample:1, deploy: {mode: global}}
  timed: {image: sample:1, command: 'true', deploy: {mode: global}, x-gantry: {schedule: '0 3 1 1 *'}}
  once: {image: sample:1, command: 'true', deploy: {mode: replicated-job}}
";
    let count = bench.nodes.all().len();
    let is = |containers: usize, job: &str| {
        let of_node =
            |number| bench.nodes.docker(number).ok("ps -q --filter label=com.docker.compose.service=a");
        assert_eq!((1..=count).map(|number| of_node(number).lines().count()).sum::<usize>(), containers);
        wait::until(&format!("the job is {job}"), WAIT_TIMEOUT, || {
            let jobs = bench.gantry().ok("job ls");
            wait::that(jobs.contains("app_timed") && jobs.contains("stopped") == (job == "stopped"), jobs)
        });
    };
    bench.write("compose.yaml", text);
    bench.done(&["create"]);
    is(0, "stopped");
    for start in [&["start"][..], &["up"], &["up", "--no-recreate"], &["restart", "a", "timed"]] {
        bench.done(start);
        bench.done(&["rm", "-f", "timed"]);
        is(count, "scheduled");
        bench.done(&["stop"]);
        is(0, "stopped");
    }
}

fn jobs(bench: &Fixture) {
    let text = "services:
  db: {image: sample:1}
jobs:
  schema: {image: sample:1, command: echo schema, triggers: {manual: true}, depends_on: [db]}
  seed:
    image: sample:1
    command: [sh, -c, 'echo seed; exit 3']
    triggers: {manual: true}
    depends_on: {schema: {condition: service_completed_successfully}}
  tick:
    image: sample:1
    command: 'true'
    triggers:
      manual: false
      schedule: [{cron: '* * * * * *', timezone: Europe/Paris, concurrency: queue, missed_fires: skip}]
";
    bench.write("compose.yaml", text);
    assert!(bench.compose(&["run", "tick"]).err.contains("manual: false"));
    assert!(!bench.gantry().try_run(["job", "ls"]).out.contains("app_tick"));
    let seed = bench.compose(&["run", "seed"]);
    assert_eq!((seed.code, seed.out.as_str()), (3, "schema\nseed\n"), "{}", seed.err);
    assert_eq!(bench.exec("db", &["echo", "up"]), "up");
    assert_eq!(bench.done(&["run", "--rm", "--no-deps", "seed", "echo", "other"]), "other");
    bench.up(text);
    wait::until("the schedule has fired", WAIT_TIMEOUT, || {
        let runs = bench.gantry().ok("job history app_tick");
        wait::that(runs.contains("succeeded"), runs)
    });
    assert_eq!(bench.gantry().ok("job history app_seed").matches("failed").count(), 1);
    for refused in
        [bench.compose(&["run", "tick", "true"]), bench.gantry().try_run(["job", "run", "app_tick"])]
    {
        assert!(refused.code != 0 && refused.err.contains("manual: false"), "{refused:?}");
    }
    bench.done(&["down"]);
    assert!(!bench.gantry().ok("job ls").contains("app_"));
}

fn half_closed(bench: &Fixture) {
    // The kernel's default timeout for such a connection is 60 seconds.
    bench.up("services:
  server: {image: sample:1, command: [nc, -ll, -p, '7', -e, sh, -c, 'cat; sleep 70; echo reply']}
  client: {image: sample:1}
");
    let script = "(echo request | timeout 100 nc server 7 > /tmp/out) > /dev/null 2>&1 &";
    bench.exec("client", &["sh", "-c", script]);
    wait::until("the reply arrives", Duration::from_secs(100), || {
        let received = bench.exec("client", &["cat", "/tmp/out"]);
        wait::that(received == "request\nreply", received)
    });
}

fn coming(bench: &Fixture) {
    let node =
        format!("deploy: {{placement: {{constraints: [node.hostname == {}]}}}}", bench.nodes.hostname(1));
    bench.up(&format!(
        "services:
  a: {{image: sample:1, container_name: owner, {node}}}
  b: {{image: sample:1, {node}}}
  c: {{image: sample:1, command: sleep 1000, network_mode: 'container:owner', pid: 'container:app-b-1', {node},
    depends_on: {{a: {{condition: service_healthy}}, b: {{condition: service_healthy}}}}}}
"
    ));
}

fn restarts(bench: &Fixture) {
    let service = |name: &str, restart: &str, code: u8| {
        let program = format!("until rm /end; do sleep 0.05; done; exit {code}");
        format!("  {name}: {{image: sample:1, command: [sh, -c, '{program}'], restart: '{restart}'}}\n")
    };
    let all = [
        ("never", "no", 1, false),
        ("failed", "on-failure:3", 1, true),
        ("done", "on-failure", 0, false),
        ("always", "always", 0, true),
        ("unless", "unless-stopped", 0, true),
    ];
    let services = all.map(|(name, restart, code, _)| service(name, restart, code)).concat();
    bench.up(&format!("services:\n{services}"));
    let tasks =
        |name: &str| bench.gantry().ok(&format!("service ps --format {{{{.DesiredState}}}} app_{name}"));
    // Stop the non-restarting services first, so the managers have handled them by the time the others
    // restart.
    for starts_again in [false, true] {
        for (name, ..) in all.iter().filter(|one| one.3 == starts_again) {
            bench.compose(&["exec", "-T", name, "touch", "/end"]);
            wait::until(&format!("{name} has ended"), WAIT_TIMEOUT, || {
                let tasks = tasks(name);
                wait::that(tasks == if starts_again { "Running\nShutdown" } else { "Shutdown" }, tasks)
            });
        }
    }
    assert_eq!([tasks("never"), tasks("done")], ["Shutdown"; 2]);
    let failed = bench.nodes.docker(1).get("services/app_failed").expect("the service");
    assert_eq!(failed["Spec"]["TaskTemplate"]["RestartPolicy"]["MaxAttempts"], 3);
}

fn by_api(bench: &Fixture) {
    bench.up("services: {a: {image: sample:1}}");
    let docker = bench.nodes.docker(1);
    let host = json!({"Privileged": true, "ShmSize": 1 << 20, "PidMode": "host"});
    let here = format!("node.hostname == {}", bench.nodes.hostname(1));
    let template = json!({"ContainerSpec": {"Image": "sample:1", "GantryHostConfig": host}, "Placement": {"Constraints": [here]}});
    docker
        .call("POST", "services/create", &json!({"Name": "raw", "TaskTemplate": template}))
        .expect("a service");
    let id = wait::until("its container runs", WAIT_TIMEOUT, || {
        Some(docker.ok("ps -q --filter name=raw.1")).filter(|id| !id.is_empty()).ok_or_else(String::new)
    });
    let made = docker.inspect(&id)["HostConfig"].take();
    for (key, value) in host.as_object().into_iter().flatten() {
        assert_eq!(made[key], *value, "{key}");
    }
}

fn conditions(bench: &Fixture) {
    let text = |version: &str| {
        format!(
            "services:
  db:
    image: sample:1
    command: sleep 1000
    environment: {{VERSION: '{version}'}}
    healthcheck: {{test: [CMD, 'true'], interval: 30s, timeout: 2s, retries: 4, start_period: 10s, start_interval: 200ms}}
  web:
    image: sample:1
    command: sleep 1000
    depends_on: {{db: {{condition: service_healthy, restart: true}}, extra: {{condition: service_started, required: false}}}}
    healthcheck: {{disable: true}}
    post_start:
      - command: [sh, -c, 'echo $$(id -u) $$PWD $$WHO > /tmp/hook']
        user: '1000'
        working_dir: /tmp
        environment: [WHO=me]
      - {{command: [sh, -c, 'grep CapEff /proc/self/status > /tmp/rights'], privileged: true}}
  extra: {{image: sample:1, profiles: [never]}}
"
        )
    };
    bench.up(&text("1"));
    let check = bench.docker_of("app-db-1").inspect("app-db-1")["Config"]["Healthcheck"].take();
    let second = 1_000_000_000_i64;
    assert_eq!(
        check,
        json!({"Test": ["CMD", "true"], "Interval": 30 * second, "Timeout": 2 * second, "Retries": 4,
            "StartPeriod": 10 * second, "StartInterval": second / 5})
    );
    assert_eq!(bench.exec("web", &["cat", "/tmp/hook"]), "1000 /tmp me");
    let rights = bench.exec("web", &["cat", "/tmp/rights"]);
    assert!(rights.contains("000001ff"), "all but what the machine lacks: {rights}");
    let web = bench.docker_of("app-web-1").inspect("app-web-1");
    assert_eq!(web["Config"]["Healthcheck"]["Test"], json!(["NONE"]));
    bench.up(&text("2"));
    wait::until("web starts again with its database", WAIT_TIMEOUT, || {
        let now = bench.docker_of("app-web-1").inspect("app-web-1")["Id"].take();
        wait::that(now != web["Id"], format!("{now}"))
    });
}

fn files(bench: &Fixture) {
    bench.write(
        "tools/parts.yaml",
        "services: {tool: {image: 'sample:${TAG}', command: sleep 1000, env_file: own.env}}",
    );
    bench.write("tools/tag.env", "TAG=1\n");
    bench.write("tools/own.env", "OWN=yes\n");
    bench
        .write("base.yaml", "services: {base: {image: sample:1, command: sleep 1000, labels: {from: base}}}");
    bench.write("raw.env", "PRICE=$5\n");
    bench.up("version: '3.9'
name: app
x-any: thing
include: [{path: tools/parts.yaml, env_file: tools/tag.env, project_directory: tools}]
services:
  a:
    extends: {file: base.yaml, service: base}
    env_file: [{path: raw.env, format: raw}, {path: none.env, required: false}]
  debug: {image: sample:1, profiles: [debug]}
");
    assert_eq!(bench.exec("tool", &["sh", "-c", "echo $OWN"]), "yes");
    assert_eq!(bench.exec("a", &["sh", "-c", "echo $PRICE"]), "$5");
    assert_eq!(bench.docker_of("app-a-1").inspect("app-a-1")["Config"]["Labels"]["from"], "base");
    assert_eq!(bench.compose(&["ps", "-q"]).out.lines().count(), 2);
}

fn resources(bench: &Fixture) {
    let docker = bench.nodes.docker(1);
    bench.write("greeting", "I am {{.Task.Slot}}");
    // Configs require a cluster, which the first `up` creates.
    bench.up("services: {first: {image: sample:1}}");
    docker.with_input("config create given -", b"from outside");
    docker.with_input("secret create given -", b"a word");
    docker.ok("network create -d overlay country");
    docker.ok("volume create outside");
    bench.up("services:
  a:
    image: sample:1
    command: sleep 1000
    volumes: ['memory:/memory', 'old:/old:ro']
    networks: [n, wide]
    secrets: [token, pass, {source: greeting, target: /run/greeting, uid: '5', gid: '6', mode: 0440}]
    configs: [{source: home, target: /at-home}, {source: foreign, target: /foreign}]
volumes:
  memory: {name: chosen, driver: local, driver_opts: {type: tmpfs, device: tmpfs, o: size=1m}, labels: {of: volume}}
  old: {external: {name: outside}}
networks:
  n: {name: town, driver: overlay, enable_ipv4: true, ipam: {driver: default, options: {a: b}}}
  wide: {external: {name: country}}
secrets:
  token: {name: chosen-token, environment: PATH, labels: {of: secret}}
  greeting: {file: ./greeting, template_driver: golang}
  pass: {external: {name: given}}
configs:
  home: {name: chosen-home, environment: HOME, labels: {of: config}}
  foreign: {external: {name: given}}
");
    let script = "df -k /memory | tail -1 | awk '{print $2}'; cat /run/greeting /foreign; echo; stat -c '%a %u %g' /run/greeting; \
        test \"$(cat /run/secrets/token)\" && cat /at-home /run/secrets/pass";
    let home = std::env::var("HOME").unwrap_or_default();
    assert_eq!(
        bench.exec("a", &["sh", "-c", script]),
        format!("1024\nI am 1from outside\n440 5 6\n{home}a word")
    );
    let of = |kind: &str, name: &str, path: &str| {
        let all = docker.list(kind).unwrap_or_default();
        let found =
            all.iter().find(|one| one["Spec"]["Name"].as_str().is_some_and(|found| found.starts_with(name)));
        found.map(|one| one["Spec"]["Labels"][path].clone()).unwrap_or_default()
    };
    assert_eq!(
        (of("secrets", "chosen-token", "of"), of("configs", "chosen-home", "of")),
        ("secret".into(), "config".into())
    );
    let there = bench.docker_of("app-a-1");
    assert_eq!(there.ok("volume inspect --format {{.Labels.of}} chosen"), "volume");
    let network = docker.get("networks/town").unwrap_or_default();
    assert_eq!((&network["Driver"], &network["EnableIPv4"]), (&"overlay".into(), &true.into()), "{network}");
    let refused = bench.try_up(
        "services: {a: {image: sample:1, secrets: [s]}}
secrets: {s: {driver: vault, driver_opts: {a: b}, file: ./greeting}}
",
        &[],
    );
    assert!(refused.code != 0 && refused.err.contains("secrets.s.driver"), "{}", refused.err);
}

fn ports(bench: &Fixture) {
    bench.up("services:
  a:
    image: sample:1
    ports: [{name: page, target: 80, published: '8120', host_ip: 127.0.0.1, protocol: tcp, app_protocol: http, mode: ingress}]
    networks:
      n: {aliases: [x], ipv6_address: 'fd00:97::99', driver_opts: {a: b}, gw_priority: 1}
networks:
  n: {enable_ipv6: true, ipam: {config: [{subnet: 10.96.7.0/24}, {subnet: 'fd00:97::/64'}]}}
");
    let address = bench.exec("a", &["ip", "-6", "addr"]);
    assert!(address.contains("fd00:97::99"), "{address}");
    let (node, _) = bench.nodes.container_of("app_a");
    assert!(!bench.nodes.on_node(node, "http://127.0.0.1:8120/").is_empty());
    assert!(bench.nodes.try_from_outside(&format!("http://NODE{node}:8120/")).is_err());
}

fn builds(bench: &Fixture) {
    let agent = bench.write("agent/none", "").with_file_name("socket");
    let _agent = UnixListener::bind(&agent).unwrap_or_else(|e| panic!("listen at {}: {e}", agent.display()));
    let cache = agent.with_file_name("cache");
    bench.write(
        "src/Dockerfile",
        "FROM sample:1
RUN --mount=type=ssh test -S $SSH_AUTH_SOCK && echo agent > /made
RUN --security=insecure mkdir /x && mount -t tmpfs none /x && echo privileged >> /made
",
    );
    let told = bench.up(&format!(
        "services:
  a:
    command: sleep 1000
    build:
      context: src
      ssh: ['default={}']
      privileged: true
      entitlements: [network.host]
      cache_to: ['type=local,dest={}']
      pull: false
      isolation: default
",
        agent.display(),
        cache.display()
    ));
    assert_eq!(bench.exec("a", &["cat", "/made"]), "agent\nprivileged");
    assert!(cache.join("index.json").exists(), "{told}");
}
