//! Services that are configured by labels and daemon.json: routes, an ACME certificate, autoscaling and a
//! scheduled job.

use crate::http_ingress::certificates::{PEBBLE, VALIDITY_SECS, handshake, pebble};
use acceptance::children::ChildGuard;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::{request, wait};
use serde_json::{Value, json};

const TLS_HOST: &str = "www.shop.example";
/// A non-default port, so TLS works only if daemon.json is honored.
const TLS_PORT: u16 = 8443;
const ACCESS_LOG: &str = "access.log";

/// Gives the daemons the daemon.json that the services need.
pub fn with_config(setup: Setup) -> Setup {
    let config = json!({
        "http-ingress-tls-listen": TLS_PORT.to_string(),
        "http-ingress-access-log": setup.path(ACCESS_LOG),
    });
    let file = setup.path("daemon.json");
    std::fs::write(&file, config.to_string()).expect("write daemon.json");
    setup.flags(&["--config-file", &file.display().to_string()])
}

/// The services, which are removed with the cluster.
pub struct LabeledServices<'a> {
    nodes: &'a Nodes,
    /// The PEM of the certificate that was ordered before the upgrade.
    certificate: String,
    _acme_server: ChildGuard,
}

impl<'a> LabeledServices<'a> {
    /// Creates the services, and waits until every node serves the certificate. The first node must have the
    /// image, and must be the leader, because only it reaches the ACME server.
    pub fn create(nodes: &'a Nodes) -> Self {
        let acme_server = pebble(nodes, VALIDITY_SECS);
        nodes.cli(1).ok(&format!("ingress update --acme-email admin@shop.example --acme-server {PEBBLE}"));
        let constraint = format!("--constraint=node.hostname=={}", nodes.hostname(1));
        let create = |name: &str, labels: &[&str], command: &[&str]| {
            let mut args = vec!["service", "create", "-d", "--no-resolve-image", &constraint, "--name", name];
            args.extend(labels.iter().flat_map(|label| ["--label", *label]));
            args.push(IMAGE);
            args.extend(command);
            nodes.docker(1).ok_args(&args);
        };
        create("site", &[&format!("gantry.http.host={TLS_HOST}")], &[]);
        let scaled = [
            "gantry.http.host=rare.example",
            "gantry.http.tls=off",
            "gantry.scale.min=0",
            "gantry.scale.max=2",
            "gantry.scale.idle=2s",
            "gantry.scale.calm=1s",
        ];
        create("rare", &scaled, &[]);
        create("tick", &["gantry.job.schedule=@every 5s"], &["/sample-server", "exit", "0"]);
        let [certificate, ..] = [1, 2, 3].map(|node| {
            wait::until(&format!("node {node} has a certificate"), 2 * WAIT_TIMEOUT, || {
                let text = handshake(nodes, node, TLS_PORT, TLS_HOST)?;
                if text.contains("Pebble") { Ok(pem(&text)) } else { Err(text) }
            })
        });
        Self { nodes, certificate, _acme_server: acme_server }
    }

    /// Asserts that every node still serves the original certificate, byte for byte.
    pub fn assert_same_certificate(&self) {
        for node in 1..=3 {
            let text = wait::until(&format!("node {node} accepts TLS"), WAIT_TIMEOUT, || {
                handshake(self.nodes, node, TLS_PORT, TLS_HOST)
            });
            assert_eq!(pem(&text), self.certificate, "node {node} serves another certificate:\n{text}");
        }
    }

    /// Waits until the current build tracks the certificate. Most leaders cannot reach the ACME server, so a
    /// needless order would show up here as a failure, and not as another certificate.
    pub fn await_certificate_resource(&self) {
        wait::until("the certificate is adopted without an order", WAIT_TIMEOUT, || {
            let resource = self.nodes.docker(1).get(&format!("gantry/resources/certificate/{TLS_HOST}"))?;
            let status = &resource["Status"];
            let has_secret = status["Secret"].as_str().is_some_and(|name| !name.is_empty());
            wait::that(has_secret && status["Failures"] == 0, resource.to_string())
        });
    }

    /// Asserts that the route, the access log, the autoscaler and the job work. `stage` must be new in each
    /// call.
    pub fn assert_working(&self, stage: &str) {
        let (nodes, docker) = (self.nodes, self.nodes.docker(1));
        let runs = || docker.list("gantry/jobs/tick/runs");
        let number = |run: &Value| run["Number"].as_u64();
        let last_run = wait::until("the runs are listed", WAIT_TIMEOUT, runs).iter().filter_map(number).max();

        // The previous call has left the service without tasks, so the first request must wake it.
        for node in 1..=3 {
            let (address, path) = (format!("{}:80", nodes.address(node)), format!("{stage}-{node}"));
            wait::until(&format!("{stage}: node {node} routes a request"), 2 * WAIT_TIMEOUT, || {
                request::get_within(WAIT_TIMEOUT, &address, "rare.example", &path)
            });
            wait::until(&format!("{stage}: node {node} logs the request"), WAIT_TIMEOUT, || {
                let log = std::fs::read_to_string(nodes.path(ACCESS_LOG)).map_err(|e| e.to_string())?;
                wait::that(log.contains(&path), log)
            });
        }
        wait::until(&format!("{stage}: the idle service is scaled to zero"), 2 * WAIT_TIMEOUT, || {
            let service = docker.get("services/rare")?;
            wait::that(service["GantryScale"]["Replicas"] == 0, service["GantryScale"].to_string())
        });
        wait::until(&format!("{stage}: a new run of the job succeeds"), WAIT_TIMEOUT, || {
            let runs = runs()?;
            let has_succeeded = runs.iter().any(|run| number(run) > last_run && run["State"] == "succeeded");
            wait::that(has_succeeded, format!("{runs:?}"))
        });
    }
}

/// Extracts the certificate from the output of [`handshake`].
fn pem(text: &str) -> String {
    let (_, rest) = text.split_once("-----BEGIN CERTIFICATE-----").expect("a certificate");
    rest.split_once("-----END CERTIFICATE-----").expect("a whole certificate").0.to_owned()
}
