//! Twenty typical applications, each started on one node from the same Compose file with both
//! `docker compose` and `gantry up`. Debian packages stand in for the official images, which are unavailable
//! in tests.

use crate::builds::docker_cli;
use acceptance::docker::Docker;
use acceptance::nodes::{Nodes, Setup};
use acceptance::suite::{Case, Suite, case};
use acceptance::{fixtures, wait};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Duration;

const CASES: &[Case<Fixture>] = &[
    case("a database with backups", |bench| bench.runs("backups")),
    case("a load balancer", |bench| bench.runs("balancer")),
    case("a batch of work", |bench| bench.runs("batch")),
    case("a blog that is built", |bench| bench.runs("blog")),
    case("an API with a cache", |bench| bench.runs("cache")),
    case("a CI runner", |bench| bench.runs("ci-runner")),
    case("a collector of metrics", |bench| bench.runs("dashboard")),
    case("a file server", |bench| bench.runs("files")),
    case("a cluster of etcd", |bench| bench.runs("key-value-cluster")),
    case("a broker with sensors", |bench| bench.runs("messages")),
    case("an API with migrations", |bench| bench.runs("migrations")),
    case("monitoring of the host", |bench| bench.runs("monitoring")),
    case("an application of several files", |bench| bench.runs("parts")),
    case("a PHP site", |bench| bench.runs("php")),
    case("a database with a standby", |bench| bench.runs("replication")),
    case("a program that shares memory", |bench| bench.runs("schedule")),
    case("a shop", |bench| bench.runs("shop")),
    case("a service behind a gateway", |bench| bench.runs("sidecar")),
    case("three tiers of networks", |bench| bench.runs("tiers")),
    case("a wiki", |bench| bench.runs("wiki")),
    case("Prometheus reads the figures of a node", metrics),
];

/// Daemon flag that enables the metrics endpoint.
const METRICS: &str = "--metrics-addr=127.0.0.1:9323";

/// Timeout for an application to respond.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The servers that the applications use.
const PACKAGES: &str = "postgresql,redis-server,nginx-light,memcached,mariadb-server,haproxy,prometheus,\
    prometheus-node-exporter,mosquitto,mosquitto-clients,etcd-server,lighttpd,php-cgi,gunicorn,rsync,curl,procps,\
    python3-flask,python3-redis,python3-psycopg2,python3-pymysql";

/// The images from `images/Dockerfile`, with the tags that the applications use.
const IMAGES: [&str; 12] = [
    "postgres:15",
    "redis:7",
    "nginx:1",
    "memcached:1",
    "mariadb:10",
    "haproxy:2",
    "prometheus:latest",
    "node-exporter:latest",
    "mosquitto:2",
    "etcd:3",
    "python:3",
    "debian:12",
];

/// A node with the images, and the stock client.
struct Fixture {
    nodes: Nodes,
    stock: PathBuf,
}

/// Returns a path under `tests/everyday`.
fn beside(name: &str) -> String {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/everyday").join(name).display().to_string()
}

impl Fixture {
    fn new() -> Self {
        let nodes = Setup::new(1).flags(&[METRICS]).up();
        nodes.import_sample(1);
        nodes.docker(1).ok(&format!("import {} servers", fixtures::debian(PACKAGES).display()));
        for image in IMAGES {
            let target = image.split(':').next().unwrap_or(image);
            nodes.cli(1).ok(&format!("build -q --target {target} -t {image} {}", beside("images")));
        }
        Self { nodes, stock: docker_cli::clients() }
    }

    /// Returns the Docker CLI with the Compose plugin.
    fn docker(&self) -> Docker {
        docker_cli::configure(&self.nodes.path("config.json"), &self.stock);
        self.nodes.docker(1).by(self.stock.join("docker"))
    }

    /// Starts the application with each client and verifies it against its `check` file, which gives a URL
    /// path and the expected response text.
    fn runs(&self, name: &str) {
        let dir = beside(&format!("applications/{name}"));
        let check = std::fs::read_to_string(format!("{dir}/check"));
        let check = check.unwrap_or_else(|e| panic!("read the check of {name}: {e}"));
        let (path, wanted) = check.trim_end().split_once('\n').unwrap_or_else(|| panic!("{name}: {check:?}"));
        let url = format!("http://NODE1:8080{path}");
        let answers = || {
            wait::until("the application answers", WAIT_TIMEOUT, || {
                let answer = self.nodes.try_from_outside(&url)?;
                wait::that(answer.contains(wanted), answer)
            });
        };
        let file = format!("-f {dir}/compose.yaml");
        self.docker().ok(&format!("compose {file} up -d"));
        answers();
        self.docker().ok(&format!("compose {file} down -v -t 1"));
        self.nodes.cli(1).ok(&format!("up -q {file}"));
        answers();
        self.nodes.cli(1).ok(&format!("down -q -v -t 1 {file}"));
    }
}

fn metrics(bench: &Fixture) {
    let file = bench.nodes.path("figures.yaml");
    let text = "services:
  web: {image: 'sample:1', scale: 2}
  scraper:
    image: prometheus
    network_mode: host
    configs: [{source: scraper, target: /etc/prometheus/prometheus.yml}]
configs:
  scraper:
    content: |
      global: {scrape_interval: 1s}
      scrape_configs: [{job_name: gantry, static_configs: [{targets: ['127.0.0.1:9323']}]}]
";
    std::fs::write(&file, text).unwrap_or_else(|e| panic!("write {}: {e}", file.display()));
    let (gantry, file) = (bench.nodes.cli(1), file.display());
    gantry.ok(&format!("up -q -p figures -f {file}"));
    let is = |query: &str, wanted: fn(f64) -> bool| {
        wait::until(query, WAIT_TIMEOUT, || {
            let url = format!("http://NODE1:9090/api/v1/query?query={query}");
            let answer: Value =
                serde_json::from_str(&bench.nodes.try_from_outside(&url)?).map_err(|e| e.to_string())?;
            let value = answer["data"]["result"][0]["value"][1].as_str().and_then(|text| text.parse().ok());
            wait::that(value.is_some_and(wanted), answer.to_string())
        });
    };
    is("up", |up| up == 1.0);
    is("gantry_containers%7Bstate=%22running%22%7D", |count| count >= 1.0);
    is("container_memory_working_set_bytes%7Bname=%22figures-scraper-1%22%7D", |bytes| bytes > 1e6);
    is("process_resident_memory_bytes", |bytes| bytes > 1e6);
    is("gantry_service_tasks_running%7Bservice=%22figures_web%22%7D", |count| count == 2.0);
    is("gantry_raft_is_leader", |leads| leads == 1.0);
    is("gantry_registry_repositories", |count| count >= 0.0);
    is("gantry_network_containers%7Bnetwork=%22figures_default%22%7D", |count| count == 2.0);
    let traffic = "container_network_receive_bytes_total*on(instance,id,interface)group_left(network)\
        gantry_network_interface_info%7Bnetwork=%22figures_default%22%7D";
    is(&format!("count({traffic})"), |count| count == 2.0);
    gantry.ok(&format!("down -q -v -p figures -f {file}"));
}

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add_with("everyday", Fixture::new, &[CASES], |case| {
        case.in_full_tier().requires(fixtures::micromamba)
    });
}
