//! Version fields, and the features and responses that depend on the Engine API version.

use acceptance::children::ChildGuard;
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full};
use acceptance::{docker, fixtures, http, wait};
use gantry_model::subnet::Subnet;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    case("responses_follow_the_requested_api_version", responses_follow_the_requested_api_version),
    full(
        "disk_usage_totals_match_those_that_the_cli_computes",
        disk_usage_totals_match_those_that_the_cli_computes,
    )
    .requires(fixtures::micromamba),
    case(
        "an_unspecified_subnet_requests_a_size_and_its_usage_is_reported",
        an_unspecified_subnet_requests_a_size_and_its_usage_is_reported,
    ),
    case(
        "services_have_swap_limits_and_an_ingress_virtual_ip",
        services_have_swap_limits_and_an_ingress_virtual_ip,
    )
    .requires(fixtures::micromamba),
    full("cadvisor_reports_containers_by_name", cadvisor_reports_containers_by_name),
];

/// Debian 11 is the last release with cAdvisor.
const CADVISOR_PATH: &str = "pool/main/c/cadvisor/cadvisor_0.38.7%2bds1-2%2bb7_amd64.deb";
const CADVISOR_DIGEST: &str = "SHA256:42d4fa456d31caa972bd2686f993c43ccbc4c784009b6104b538e69af8615e14";

fn get(nodes: &Nodes, path: &str) -> Value {
    let response = http::request(nodes.docker(1).socket(), "GET", path, "");
    assert_eq!(response.status, 200, "{path}: {}", response.body);
    response.json()
}

fn responses_follow_the_requested_api_version(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("run -d --name box --mac-address 02:00:00:00:00:09 {IMAGE} sleep 300"));
    for (path, pointer, before, after) in [
        ("containers/box/json", "/NetworkSettings/IPAddress", true, false),
        ("containers/box/json", "/NetworkSettings/HairpinMode", true, false),
        ("containers/box/json", "/Config/MacAddress", true, false),
        ("containers/json", "/0/Health/Status", false, true),
        ("containers/box/stats?stream=0&one-shot=1", "/os_type", true, true),
        ("networks/bridge", "/Status/IPAM/Subnets", false, true),
        ("system/df", "/Images/0", true, true),
        ("system/df", "/ImageUsage/TotalSize", false, true),
        ("system/df", "/ImageUsage/Items", false, false),
        ("system/df?verbose=1", "/Images", true, false),
        ("system/df?verbose=1", "/ContainerUsage/Items/0", false, true),
        ("system/df?type=volume", "/ImageUsage", false, false),
    ] {
        let has = |minor: u16| get(nodes, &format!("/v1.{minor}/{path}")).pointer(pointer).is_some();
        assert_eq!([51, 52, 54].map(has), [before, after, after], "{path} {pointer}");
    }
    let until = &docker.get("info").expect("get the daemon's time")["SystemTime"];
    for (minor, accept, content_type, start) in [
        (51, "*/*", "json", "{\"status\""),
        (52, "*/*", "jsonl", "{\"Type\""),
        (54, "application/x-ndjson, application/jsonl", "x-ndjson", "{\"Type\""),
        (54, "application/jsonl;q=0.5, application/json-seq", "json-seq", "\x1e{\"Type\""),
    ] {
        let filters = "%7B%22type%22:%5B%22container%22%5D%7D";
        let path =
            format!("/v1.{minor}/events?filters={filters}&since=1&until={}", until.as_str().expect("a time"));
        let events = http::request_with(docker.socket(), &format!("Accept: {accept}\r\n"), "GET", &path, "");
        assert!(events.head.contains(&format!(": application/{content_type}\r")), "{events:?}");
        assert!(events.body.starts_with(start), "{events:?}");
    }
    for client in [docker, &nodes.cli(1)] {
        assert_eq!(client.ok("version -f {{.Server.Version}}"), "29.5.2");
        assert_eq!(client.ok("info -f {{.ServerVersion}}"), "29.5.2");
        assert!(client.ok("version").contains(env!("CARGO_PKG_VERSION")));
    }
}

fn disk_usage_totals_match_those_that_the_cli_computes(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("run -d {IMAGE} sleep 300"));
    docker.ok_args(&[
        "run",
        "--name=done",
        "-v",
        "/data",
        IMAGE,
        "sh",
        "-c",
        "seq 9999 >/a; seq 999 >/data/a",
    ]);
    docker.ok_args(&["run", "--rm", "-v", "unused:/data", IMAGE, "sh", "-c", "seq 5000 >/data/a"]);
    docker.ok("commit --no-pause done unused");
    assert_eq!(docker.ok("system df"), docker.with("DOCKER_API_VERSION", "1.51").ok("system df"));
    assert!(get(nodes, "/images/json?shared-size=1")[0]["SharedSize"].as_i64() > Some(0));
    assert!(docker.ok("system df -v").contains("unused"));
}

fn an_unspecified_subnet_requests_a_size_and_its_usage_is_reported(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("swarm init --advertise-addr {}", nodes.address(1)));
    for (driver, flags) in [("bridge", ""), ("overlay", "--attachable")] {
        let create = format!("network create -d {driver} {flags}");
        // The search has to skip this network's /64.
        docker.ok(&format!("{create} --ipv6 large-{driver}"));
        docker.ok(&format!("{create} --ipv6 --subnet 0.0.0.0/27 --subnet ::/120 small-{driver}"));
        docker.ok(&format!("run -d --network small-{driver} {IMAGE} sleep 300"));
        let network = get(nodes, &format!("/networks/small-{driver}"));
        for (index, prefix, used, free) in [(0, 27, 4, 28), (1, 120, 3, 253)] {
            let text = network["IPAM"]["Config"][index]["Subnet"].as_str().expect("a subnet");
            let subnet = Subnet::parse(text).expect("a valid subnet");
            assert!(subnet.prefix() == prefix && !subnet.address().is_unspecified(), "{network}");
            assert_eq!(
                network["Status"]["IPAM"]["Subnets"][text],
                json!({"IPsInUse": used, "DynamicIPsAvailable": free})
            );
        }
        let error = docker.fails(&format!("{create} --subnet 0.0.0.0/27 --gateway 0.0.0.9 bad")).err;
        assert!(error.contains("needs a specific subnet"), "{error}");
        docker.fails(&format!("{create} --subnet 0.0.0.0/8 too-large"));
    }
}

fn services_have_swap_limits_and_an_ingress_virtual_ip(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("swarm init --advertise-addr {}", nodes.address(1)));
    let create = "service create -d --no-resolve-image --name web -p 8075:80 --memory-swap 32m";
    assert!(docker.fails(&format!("{create} {IMAGE}")).err.contains("memory"));
    docker.ok(&format!("{create} --limit-memory 64m --memory-swappiness 7 {IMAGE}"));
    let (_, container) =
        wait::until("the task runs", Duration::from_secs(60), || nodes.try_container_of("web"));
    assert_eq!(docker.inspect(&container)["HostConfig"]["MemorySwap"], 96 << 20);
    let virtual_ip = &get(nodes, "/services/web")["Endpoint"]["VirtualIPs"][0];
    assert_eq!(virtual_ip["NetworkID"], docker.inspect("ingress")["Id"]);
    let swap = || {
        let resources = &get(nodes, "/services/web")["Spec"]["TaskTemplate"]["Resources"];
        (resources["SwapBytes"].as_i64(), resources["MemorySwappiness"].as_i64())
    };
    docker.by(docker::older_executable()).ok("service update -d --label-add a=b web");
    assert_eq!(swap(), (Some(32 << 20), Some(7)));
    let gantry = nodes.cli(1);
    assert!(gantry.fails("service update -d --memory-swappiness 101 web").err.contains("0 to 100"));
    gantry.ok("service update -d --memory-swap -1 --memory-swappiness -1 web");
    assert_eq!(swap(), (Some(-1), None));
}

fn cadvisor() -> PathBuf {
    let root = fixtures::cached("cadvisor", CADVISOR_DIGEST, |root| {
        let (package, mut download) = (root.with_extension("deb"), Command::new("/usr/lib/apt/apt-helper"));
        download.args([
            "-o",
            "APT::Sandbox::User=root",
            "download-file",
            &format!("{}/{CADVISOR_PATH}", acceptance::forky::mirror()),
        ]);
        wait::stdout(download.arg(&package).arg(CADVISOR_DIGEST));
        wait::stdout(Command::new("dpkg").arg("-x").arg(&package).arg(root));
    });
    root.join("usr/bin/cadvisor")
}

fn cadvisor_reports_containers_by_name(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("run -d --name earlier {IMAGE} sleep 300"));
    let mut command = Command::new(cadvisor());
    command.args(["--docker_only", "--logtostderr", "--listen_ip=127.0.0.1", "--port=18080"]);
    command.arg(format!("--docker=unix://{}", docker.socket().display()));
    let _cadvisor = ChildGuard(vec![nodes.spawn_on(1, command)]);
    let await_metrics = |name: &str| {
        wait::until(&format!("cAdvisor reports {name}"), Duration::from_secs(60), || {
            nodes.connect_on(1, "127.0.0.1:18080").map_err(|error| error.to_string())?;
            let metrics = nodes.on_node(1, "http://127.0.0.1:18080/metrics");
            let mut series = metrics.lines().filter(|line| line.starts_with("container_memory_usage_bytes"));
            wait::that(series.any(|line| line.contains(&format!("name=\"{name}\""))), "no such series")
        });
    };
    await_metrics("earlier");
    docker.ok(&format!("run -d --name later {IMAGE} sleep 300"));
    await_metrics("later");
}
