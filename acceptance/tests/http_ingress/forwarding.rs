//! What the reverse proxy forwards, compared with Traefik and Caddy, and how long it waits for its peers.

use crate::http_ingress::{answers, python};
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, full};
use acceptance::{fixtures, wait};
use std::process::Command;

pub const CASES: &[Case<Nodes>] = &[
    full("the proxy forwards what both Traefik and Caddy forward", differential)
        .requires(fixtures::micromamba),
    full("downloads and uploads continue after a pause of 100 seconds", paused_transfers),
];

fn differential(nodes: &Nodes) {
    let traefik = fixtures::conda(&["traefik=3.6.12"]).join("bin/traefik");
    let caddy = fixtures::conda(&["caddy=2.11.2"]).join("bin/caddy");
    let _backend = python::service(nodes, "backend", "differential.py")
        .flags("--label gantry.http.host=http1.example")
        .flag("--label", "traefik.http.routers.http2.rule=Host(`http2.example`)")
        .flags("--label traefik.http.routers.http2.service=http2")
        .flags("--label traefik.http.services.http2.loadbalancer.server.scheme=h2c")
        .flag("--label", "traefik.http.routers.compress.rule=Host(`compress.example`)")
        .flags("--label traefik.http.routers.compress.service=http1")
        .flags("--label traefik.http.services.http1.loadbalancer.server.port=80")
        .flags("--label traefik.http.routers.compress.middlewares=compress")
        .flags("--label traefik.http.middlewares.compress.compress=true")
        .create();
    let gantry = format!("{}:80", nodes.address(2));
    println!("{}", wait::stdout(python::visit("differential.py").arg(&gantry).args([traefik, caddy])));
    // Unlike the generated requests, curl sends the target with Huffman coding.
    let mut curl = Command::new("curl");
    curl.args(["-fsSg", "--noproxy", "*", "--http2-prior-knowledge", "-H", "Host: http1.example"]);
    wait::stdout(curl.arg(format!("http://{gantry}/api/v1/query?query=up{{job=\"api\"}}")));
}

fn paused_transfers(nodes: &Nodes) {
    let _files =
        python::service(nodes, "files", "paused.py").flags("--label gantry.http.host=files.example").create();
    answers(nodes, "files.example");
    // The task is on the first node, so the relay between the nodes is paused too.
    wait::stdout(python::visit("paused.py").arg(nodes.address(2).to_string()).arg("files.example"));
}
