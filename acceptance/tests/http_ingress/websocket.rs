//! WebSocket, with a real client and real servers.

use crate::http_ingress::python;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case};
use acceptance::wait;
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

pub const CASES: &[Case<Nodes>] =
    &[case("a WebSocket carries large messages, and lives on while another task is removed", lives_on)];

fn lives_on(nodes: &Nodes) {
    let chat = python::service(nodes, "chat", "websocket.py").replicas(2);
    let chat = chat.flags("--label gantry.http.host=chat.example").create();
    let mut client = python::visit("websocket.py");
    client.args([&nodes.address(2).to_string(), "chat.example"]);
    let mut client = client.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a client");
    let mut connected = String::new();
    let told = BufReader::new(client.stdout.take().expect("its output")).read_line(&mut connected);
    told.unwrap_or_else(|e| panic!("read to which tasks the client has connections: {e}"));
    nodes.docker(1).ok("service scale -d chat=1");
    let left = wait::until("one task is removed", WAIT_TIMEOUT, || {
        let left = chat.containers();
        left.first().filter(|_| left.len() == 1).cloned().ok_or(format!("{left:?}"))
    });
    assert!(connected.contains(&left), "{left} is not one of {connected:?}");
    let told = writeln!(client.stdin.take().expect("its input"), "{left}");
    told.unwrap_or_else(|e| panic!("tell the client which task is left: {e}"));
    let ended = wait::finish(&mut client).unwrap_or_else(|e| panic!("wait for the client: {e}"));
    assert!(ended.status.success(), "the client has said why");
}
