//! gRPC, with a real client and a real server.

use crate::http_ingress::{certificates, python};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::Nodes;
use acceptance::service::Service;
use acceptance::suite::{Case, case, full};
use acceptance::wait;

pub const CASES: &[Case<Nodes>] = &[
    case("gRPC calls of each kind go through, with and without TLS", each_kind),
    full("gRPC calls and streams may be silent for 130 seconds", silent_calls),
];

fn start_server(nodes: &Nodes) -> Service<'_> {
    let calls = python::service(nodes, "calls", "calls.py");
    let labels = "--label gantry.http.host=calls.example --label gantry.http.scheme=h2c";
    let calls = calls.flags(labels).flags("--label gantry.http.port=50051").create();
    wait::until("the host is known", WAIT_TIMEOUT, || {
        match crate::http_ingress::ask(nodes, 2, "calls.example", "") {
            Err(reason) if reason.contains("404") => Err(reason),
            _ => Ok(()),
        }
    });
    calls
}

fn silent_calls(nodes: &Nodes) {
    let _calls = start_server(nodes);
    let certificate = certificates::bring(nodes, "calls.example");
    let address = nodes.address(2).to_string();
    wait::stdout(python::visit("calls.py").args([&address, "calls.example"]).arg(certificate).arg("130"));
}

fn each_kind(nodes: &Nodes) {
    let calls = start_server(nodes);
    let address = nodes.address(2).to_string();
    wait::stdout(python::visit("calls.py").args([&address, "calls.example"]));
    let certificate = certificates::bring(nodes, "calls.example");
    wait::stdout(python::visit("calls.py").args([&address, "calls.example"]).arg(certificate));
    drop(calls);
    nodes.docker(1).ok("secret rm calls.example");
}
