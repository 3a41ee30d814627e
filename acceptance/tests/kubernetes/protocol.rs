//! The CRI without a kubelet: filters, error codes, idempotence, races and cleanup. See `protocol.py`.

use acceptance::kubernetes::{Node, Runtime, node_program};
use acceptance::suite::{Case, full};
use acceptance::wait;
use serde_json::json;
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<()>] = &[
    full("the_daemon_follows_the_cri_protocol", |()| check(Runtime::Daemon, "")),
    full("gantry_cri_follows_the_cri_protocol", |()| check(Runtime::Cri, "--cri-cadvisor=false")),
];

fn check(runtime: Runtime, flags: &str) {
    let mut node = Node::first(runtime);
    flags.clone_into(&mut node.flags);
    node.push("numeric:1", &json!({"User": "1000:2000"}));
    node.push("named:1", &json!({"User": "nobody"}));
    node.start_private_registry();
    node.write_script("kubeadm", &format!("exec {} \"$@\"", node_program("kubeadm")));
    node.write("password", acceptance::private_registry::PASSWORD);
    node.write("cri.proto", include_str!("../../../crates/node/cri/proto/cri.proto"));
    let [program, arguments @ ..] = node.client_script(include_str!("protocol.py"));
    node.start_runtime();
    wait::stdout_within(node.command(program).args(arguments), Duration::from_secs(600));
}
