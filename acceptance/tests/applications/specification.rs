//! Verifies that the Compose Specification keys not covered by other tests take effect.

use crate::applications::Fixture;
use acceptance::suite::{Case, case};
use serde_json::{Value, json};

pub const CASES: &[Case<Fixture>] = &[
    case("limits, devices and namespaces arrive", limits),
    case("programs, users, names and files arrive", programs),
    case("services use what others have", company),
    case("rules for updates, restarts and places arrive", rules),
    case("networks have the addresses and options that were asked for", networks),
    case("builds follow their settings", builds),
    case("what has no effect is told with its line", told),
];

/// Asserts that `found` has every field of `wanted` with the same value.
fn assert_fields(found: &Value, wanted: &Value) {
    for (key, value) in wanted.as_object().into_iter().flatten() {
        assert_eq!(&found[key], value, "{key}");
    }
}

fn limits(bench: &Fixture) {
    bench.up("services:
  a:
    image: sample:1
    command: sleep 1000
    annotations: {org.example.note: kept}
    blkio_config: {device_read_bps: [{path: /dev/loop0, rate: 1mb}]}
    cgroup: private
    cpu_shares: 512
    cpu_period: 100000
    cpu_quota: 50000
    cpuset: '0'
    device_cgroup_rules: ['c 1:3 mr']
    group_add: ['77']
    mem_limit: 64m
    mem_reservation: 32m
    mem_swappiness: 5
    memswap_limit: 128m
    oom_kill_disable: false
    oom_score_adj: 50
    pids_limit: 40
    runtime: runc
    userns_mode: host
    uts: host
    ipc: shareable
");
    let found = bench.docker_of("app-a-1").inspect("app-a-1");
    assert_fields(
        &found["HostConfig"],
        &json!({
            "Annotations": {"org.example.note": "kept"},
            "BlkioDeviceReadBps": [{"Path": "/dev/loop0", "Rate": 1_048_576}],
            "CgroupnsMode": "private",
            "CpuShares": 512,
            "CpuPeriod": 100_000,
            "CpuQuota": 50_000,
            "CpusetCpus": "0",
            "DeviceCgroupRules": ["c 1:3 mr"],
            "GroupAdd": ["77"],
            "Memory": 64 << 20,
            "MemoryReservation": 32 << 20,
            "MemorySwappiness": 5,
            "MemorySwap": 128 << 20,
            "OomScoreAdj": 50,
            "PidsLimit": 40,
            "Runtime": "runc",
            "UsernsMode": "host",
            "UTSMode": "host",
            "IpcMode": "shareable",
        }),
    );
    assert_eq!(bench.exec("a", &["nproc"]), "1");
}

fn programs(bench: &Fixture) {
    bench.write("vars.env", "FROM_FILE=yes\n");
    bench.write("labels", "from.file=yes\n");
    bench.up("services:
  a:
    image: sample:1
    entrypoint: [sh, -c, 'exec sleep 1000', name]
    command: [argument]
    working_dir: /tmp
    user: '1000'
    hostname: box
    domainname: example.test
    dns: [192.0.2.1]
    dns_opt: ['ndots:3']
    dns_search: [x.test]
    env_file: [vars.env]
    label_file: labels
    cap_add: [NET_ADMIN]
    cap_drop: [ALL]
    init: true
    read_only: true
    tty: true
    stdin_open: true
    stop_signal: SIGKILL
    stop_grace_period: 3s
    platform: linux/amd64
    pull_policy: never
    logging: {driver: json-file, options: {max-size: 1m}}
    attach: false
    configs: [{source: greeting, target: /greeting}]
configs: {greeting: {content: 'I am {{.Task.Slot}}', template_driver: golang}}
");
    let found = bench.docker_of("app-a-1").inspect("app-a-1");
    assert_fields(
        &found["Config"],
        &json!({
            "Entrypoint": ["sh", "-c", "exec sleep 1000", "name"],
            "Cmd": ["argument"],
            "WorkingDir": "/tmp",
            "User": "1000",
            "Hostname": "box",
            "Domainname": "example.test",
            "Tty": true,
            "OpenStdin": true,
            "StopSignal": "SIGKILL",
            "StopTimeout": 3,
        }),
    );
    assert_fields(
        &found["HostConfig"],
        &json!({
            "Dns": ["192.0.2.1"],
            "DnsOptions": ["ndots:3"],
            "DnsSearch": ["x.test"],
            "Init": true,
            "ReadonlyRootfs": true,
            "LogConfig": {"Type": "json-file", "Config": {"max-size": "1m"}},
        }),
    );
    assert_eq!(found["Config"]["Labels"]["from.file"], "yes");
    let script = "echo $FROM_FILE; cat /greeting; echo; grep CapBnd /proc/self/status";
    assert_eq!(bench.exec("a", &["sh", "-c", script]), "yes\nI am 1\nCapBnd:\t0000000000001000");
}

fn company(bench: &Fixture) {
    bench.ensure_swarm();
    bench.nodes.docker(1).ok("network create -d overlay --attachable street");
    bench.nodes.docker(1).ok("run -d --name neighbour --network street sample:1");
    bench.up("services:
  store: {image: sample:1, command: sleep 1000, volumes: ['data:/data'], post_start: [{command: touch /data/kept}]}
  a:
    image: sample:1
    command: sleep 1000
    volumes_from: ['store:ro']
    use_api_socket: true
    depends_on: [store]
  b:
    image: sample:1
    command: sleep 1000
    links: ['store:shop']
    external_links: ['neighbour:friend']
    networks: {street: {priority: 5}, default: }
    deploy: {placement: {constraints: [node.role == manager]}}
volumes: {data: {}}
networks: {street: {external: true}}
");
    assert_eq!(
        bench.exec(
            "a",
            &["sh", "-c", "ls /data; touch /data/x 2>&1 | grep -c only; test -S /var/run/docker.sock"]
        ),
        "kept\n1"
    );
    assert_ne!(bench.exec("b", &["/sample-server", "dns", "shop"]), "");
    assert_ne!(bench.exec("b", &["/sample-server", "get", "http://friend/"]), "");
}

fn rules(bench: &Fixture) {
    bench.up("services:
  a:
    image: sample:1
    command: sleep 1000
    deploy:
      mode: replicated
      replicas: 2
      endpoint_mode: dnsrr
      labels: {of: service}
      update_config: {parallelism: 2, delay: 1s, failure_action: continue, monitor: 500ms, max_failure_ratio: 0.5, order: stop-first}
      rollback_config: {parallelism: 3, delay: 2s, failure_action: pause, monitor: 600ms, max_failure_ratio: 0.25, order: start-first}
      restart_policy: {condition: any, delay: 1s, max_attempts: 7, window: 9s}
      placement: {constraints: [node.platform.os == linux], preferences: [{spread: node.labels.zone}], max_replicas_per_node: 2}
      resources:
        limits: {cpus: '0.5', memory: 64m, pids: 30}
        reservations: {memory: 16m}
");
    let found = bench.nodes.docker(1).get("services/app_a").unwrap_or_else(|e| panic!("the service: {e}"));
    let spec = &found["Spec"];
    let second = 1_000_000_000_i64;
    assert_eq!((&spec["Labels"]["of"], &spec["EndpointSpec"]["Mode"]), (&json!("service"), &json!("dnsrr")));
    assert_eq!(
        spec["UpdateConfig"],
        json!({"Parallelism": 2, "Delay": second, "FailureAction": "continue", "Monitor": second / 2,
            "MaxFailureRatio": 0.5, "Order": "stop-first"})
    );
    assert_eq!(
        spec["RollbackConfig"],
        json!({"Parallelism": 3, "Delay": 2 * second, "FailureAction": "pause", "Monitor": 600_000_000,
            "MaxFailureRatio": 0.25, "Order": "start-first"})
    );
    let task = &spec["TaskTemplate"];
    assert_eq!(
        task["RestartPolicy"],
        json!({"Condition": "any", "Delay": second, "MaxAttempts": 7, "Window": 9 * second})
    );
    assert_fields(
        &task["Placement"],
        &json!({"Constraints": ["node.platform.os == linux"], "MaxReplicas": 2,
            "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}]}),
    );
    assert_fields(
        &task["Resources"]["Limits"],
        &json!({"NanoCPUs": second / 2, "MemoryBytes": 64 << 20, "Pids": 30}),
    );
    let reserved = task["Resources"]["Reservations"]["MemoryBytes"].as_i64();
    assert_eq!(reserved, bench.is_cluster().then_some(16 << 20));
}

fn networks(bench: &Fixture) {
    bench.up("services:
  a: {image: sample:1, command: sleep 1000, networks: {n: {ipv4_address: 10.96.1.200, interface_name: lan0, aliases: [other]}}}
  b: {image: sample:1, command: sleep 1000, networks: [n]}
networks:
  n:
    enable_ipv6: true
    attachable: true
    labels: {of: network}
    driver_opts: {com.docker.network.driver.mtu: '1400'}
    ipam:
      config:
        - {subnet: 10.96.1.0/24, ip_range: 10.96.1.64/26, gateway: 10.96.1.5, aux_addresses: {printer: 10.96.1.65}}
        - {subnet: 'fd00:96::/64'}
");
    let found = bench.nodes.docker(1).get("networks/app_n").unwrap_or_else(|e| panic!("the network: {e}"));
    assert_fields(&found, &json!({"Attachable": true, "EnableIPv6": true}));
    assert_eq!(found["Labels"]["of"], "network");
    let address = bench.exec("a", &["ip", "addr", "show", "lan0"]);
    assert!(address.contains("10.96.1.200/24") && address.contains("mtu 1400"), "{address}");
    let other = bench.exec("b", &["ip", "addr", "show", "eth0"]);
    let last =
        other.split("inet 10.96.1.").nth(1).and_then(|rest| rest.split('/').next()?.parse::<u8>().ok());
    let last = last.filter(|last| (64..128).contains(last) && *last != 65).expect(&other);
    let virtual_ips =
        bench.nodes.docker(1).ok("service inspect --format {{.Endpoint.VirtualIPs}} app_a app_b");
    assert!(virtual_ips.contains("10.96.1.") && !virtual_ips.contains(&format!("10.96.1.{last}/")));
    assert!(other.contains("fd00:96::"), "{other}");
    assert_ne!(bench.exec("b", &["/sample-server", "dns", "other"]), "");
}

fn builds(bench: &Fixture) {
    bench.write("src/Dockerfile.other", "FROM sample:1 AS first
ARG WHO
RUN --mount=type=secret,id=token --mount=type=secret,id=other echo \"$WHO $(cat /run/secrets/*) $(ulimit -n) $(ulimit -Hn)\" > /made; grep db /etc/hosts >> /made; df /dev/shm | tail -1 >> /made
FROM first AS last
RUN false
");
    bench.write("token", "secret");
    bench.up("services:
  a:
    image: built:1
    command: sleep 1000
    build:
      context: src
      dockerfile: Dockerfile.other
      target: first
      args: {WHO: me}
      labels: {of: image}
      tags: ['built:2']
      secrets: [token, {source: token, target: other, uid: '1', gid: '1', mode: 0400}]
      ulimits: {nofile: {soft: 123, hard: 456}, core: 0}
      shm_size: 8m
      extra_hosts: ['db:10.0.0.9']
      network: none
      no_cache: true
      platforms: [linux/amd64]
      provenance: false
      sbom: false
      cache_from: ['localhost:1/built:0']
secrets: {token: {file: token}}
");
    let made = bench.exec("a", &["cat", "/made"]);
    assert!(made.starts_with("me secretsecret 123 456\n"), "{made}");
    assert!(made.contains("10.0.0.9") && made.contains(" 8192 "), "{made}");
    let docker = bench.nodes.docker(1);
    assert_eq!(docker.ok("image inspect --format {{.Config.Labels.of}} built:2"), "image");
}

fn told(bench: &Fixture) {
    let said = bench.up(&"services:
  a:
    image: sample:1
    command: sleep 1000
    cpu_count: 2
    cpu_percent: 50
    isolation: hyperv
    mac_address: '02:42:ac:11:00:99'
    credential_spec: {file: x, config: y, registry: z}
    volumes: ['./no-such-file.conf:/etc/some.conf']
    deploy: {placement: {constraints: [node.hostname == NODE]}}
"
    .replace("NODE", &bench.nodes.hostname(1)));
    assert!(
        said.contains("no-such-file.conf does not exist and will be created as an empty directory"),
        "{said}"
    );
    for (line, key) in
        [(5, "cpu_count"), (6, "cpu_percent"), (7, "isolation"), (8, "mac_address"), (9, "credential_spec")]
    {
        let is_told =
            said.lines().any(|text| text.contains(&format!("compose.yaml:{line}:")) && text.contains(key));
        assert!(is_told, "{key}: {said}");
    }
}
