//! A Python client of the CRI, which is generated from Kubernetes' own `api.proto`.

use super::Node;
use crate::{fixtures, forky};
use std::process::Command;

const PACKAGES: [&str; 4] =
    ["grpcio==1.86.1", "grpcio-tools==1.86.1", "protobuf==7.37.1", "typing-extensions==4.16.0"];
const PROTO: &str = "usr/share/gocode/src/k8s.io/cri-api/pkg/apis/runtime/v1/api.proto";

impl Node {
    /// Writes a Python script that can import `client.py`, and returns the command line that runs it. The
    /// command works inside and outside the node.
    pub fn client_script(&self, script: &str) -> [String; 5] {
        let packages = fixtures::built_by("cri-client", |path| {
            let mut pip = Command::new("/usr/bin/python3");
            pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps"]);
            pip.args(["--root-user-action=ignore", "--only-binary=:all:", "--target"]);
            pip.arg(path).args(PACKAGES);
            pip
        });
        let proto = forky::unpacked("cri-api", &["golang-k8s-cri-api-dev"]).join(PROTO);
        self.write("api.proto", std::fs::read(proto).expect("read api.proto"));
        self.write("client.py", include_str!("client.py"));
        self.write("script.py", script);
        let (variable, script) = (format!("PYTHONPATH={}", packages.display()), self.path("script.py"));
        ["env", &variable, "/usr/bin/python3", "-B", &script.to_string_lossy()].map(str::to_owned)
    }
}
