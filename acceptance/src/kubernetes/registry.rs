//! The registries on the first node, and the BusyBox images in them.

use super::{Node, TIMEOUT, merged};
use crate::image::{self, Rootfs};
use crate::private_registry::{ANNA, PASSWORD};
use crate::{nodes, wait};
use gantry_model::digest::Digest;
use serde_json::{Value, json};
use std::process::Command;

/// The registry that anyone may use.
pub const REGISTRY: &str = "10.77.0.1:5000";
/// The registry of [`Node::start_private_registry`].
pub const PRIVATE_REGISTRY: &str = "10.77.0.1:5001";
/// An image with all of BusyBox.
pub const IMAGE: &str = "10.77.0.1:5000/busybox:1";

impl Node {
    pub(super) fn start_registry(&self) {
        self.serve(REGISTRY, "--data registry");
        self.push("busybox:1", &json!({}));
    }

    /// Starts a registry for the user `anna`, with the image `private:1`.
    pub fn start_private_registry(&self) {
        self.write("users", ANNA);
        self.serve(PRIVATE_REGISTRY, "--data private-registry --htpasswd users");
        self.push_to(&format!("anna:{PASSWORD}@{PRIVATE_REGISTRY}"), "private:1", &json!({}));
    }

    fn serve(&self, address: &str, flags: &str) {
        self.start("registry", &format!("{} registry --listen {address} {flags}", nodes::gantry().display()));
        wait::until("the registry answers", TIMEOUT, || {
            let answer = self.try_sh(&format!("curl -sS http://{address}/v2/"));
            wait::that(answer.code == 0, self.read("registry.log"))
        });
    }

    /// Pushes BusyBox to [`REGISTRY`] as `REPOSITORY:TAG`, with these fields in the image's configuration.
    /// Each name gets its own image ID.
    pub fn push(&self, name: &str, config: &Value) {
        self.push_to(REGISTRY, name, config);
    }

    fn push_to(&self, registry: &str, name: &str, config: &Value) {
        let (repository, tag) = name.split_once(':').expect("the name has a tag");
        let upload = |method: &str, path: &str, media_type: &str, content: &[u8]| {
            self.write("upload", content);
            let url = format!("http://{registry}/v2/{repository}/{path}");
            let header = format!("Content-Type: {media_type}");
            let sent = self.curl(&["-X", method, "-H", &header, "--data-binary", "@upload", &url]);
            sent.unwrap_or_else(|e| panic!("{method} {url}: {e}"));
        };
        let blob = |media_type: &str, content: &[u8]| {
            let digest = Digest::from_content(content).to_string();
            upload("POST", &format!("blobs/uploads/?digest={digest}"), "application/octet-stream", content);
            json!({"mediaType": media_type, "digest": digest, "size": content.len()})
        };
        let applets = wait::stdout(Command::new(image::busybox()).arg("--list"));
        let applets: Vec<&str> = applets.lines().filter(|applet| *applet != "busybox").collect();
        let layer = blob("application/vnd.oci.image.layer.v1.tar", &Rootfs::with_busybox(&applets).finish());
        let config = json!({
            "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
            "os": "linux",
            "config": merged(json!({"Env": ["PATH=/bin"], "Cmd": ["sh"], "Labels": {"name": name}}), config),
            "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]},
        });
        let config = blob("application/vnd.oci.image.config.v1+json", config.to_string().as_bytes());
        let media_type = "application/vnd.oci.image.manifest.v1+json";
        let manifest =
            json!({"schemaVersion": 2, "mediaType": media_type, "config": config, "layers": [layer]});
        upload("PUT", &format!("manifests/{tag}"), media_type, manifest.to_string().as_bytes());
    }
}
