//! Measures pods over the CRI, against containerd with runc. `cri.py` is the client of both.

use crate::kubernetes::{self, Node, Runtime};
use std::process::Command;

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    kubernetes::requirement()?;
    let sides = [(Runtime::Containerd, ""), (Runtime::Cri, ""), (Runtime::Cri, "--cri-cadvisor=false")];
    let nodes = sides.map(|(runtime, flags)| {
        let mut node = Node::first(runtime);
        flags.clone_into(&mut node.flags);
        node.start_runtime();
        node
    });
    let [program, arguments @ ..] = nodes[0].client_script(include_str!("cri.py"));
    let status = Command::new(program).args(arguments).args(nodes.iter().map(|node| node.path(""))).status();
    let status = status.map_err(|e| format!("start the client: {e}"))?;
    if status.success() { Ok(()) } else { Err(format!("the client failed: {status}")) }
}
