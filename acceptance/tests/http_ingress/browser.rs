//! A real browser and a real application at the two ends of the reverse proxy.

use crate::http_ingress::{ask, python};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::{Nodes, Setup};
use acceptance::suite::{Case, full};
use acceptance::{fixtures, wait};
use std::process::Command;

pub const CASES: &[Case<Nodes>] = &[full(
    "Chromium logs in to Django over HTTPS, with compression and an HTTP and an HTTPS backend",
    django_login,
)];

/// Starts the nodes in a network namespace that other tests do not change.
pub fn up() -> Nodes {
    fixtures::isolate_network();
    Setup::new(2).up()
}

fn django_login(nodes: &Nodes) {
    let hosts = ["plain.example", "tls.example"];
    let backend = rcgen::generate_simple_self_signed([hosts[1].to_owned()]).expect("a certificate");
    let file = nodes.path("backend.pem");
    std::fs::write(&file, backend.cert.pem() + &backend.signing_key.serialize_pem())
        .expect("write the certificate");
    nodes.docker(1).ok(&format!("secret create backend.pem {}", file.display()));
    let django = |name: &str| {
        let labels = format!("--label gantry.http.host={name}.example --label gantry.http.port=8000");
        python::service(nodes, name, "django_admin.py").flags(&labels)
    };
    let _plain = django("plain").flags("--label gantry.http.compress=true").create();
    nodes.cli(1).ok("ingress middleware set gzip compress.encodings=gzip");
    let _tls = django("tls")
        .flags("--label gantry.http.middlewares=gzip")
        .flags("--secret backend.pem --label gantry.http.scheme=https")
        .flag("--label", &format!("gantry.http.backend-tls.ca={}", backend.cert.pem()))
        .create();
    for host in hosts {
        wait::until("Django serves its login page", WAIT_TIMEOUT, || ask(nodes, 2, host, "admin/login/"));
    }
    let mut browser = Command::new("node");
    browser.env("NODE_PATH", fixtures::npm("playwright", &["playwright-core@1.66.1"]).join("node_modules"));
    browser.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/http_ingress/django_login.mjs"));
    wait::stdout(browser.arg(nodes.address(2).to_string()).args([hosts[0], "zstd", hosts[1], "gzip"]));
}
