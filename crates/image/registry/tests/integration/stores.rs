//! Tests the registry with S3 storage (including fault injection), as a cache and with replicas.

mod cache;
mod faults;
mod replication;
mod sharing;
mod uploads;

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::support::s3::TestBucket;
use crate::support::{self, Server, TestResponse};
use gantry_images::oci::OCI_MANIFEST;
use gantry_model::digest::Digest;
use gantry_registry::problem::Problem;
use gantry_registry::{GcReport, Options, RegistryConfig, Retention};
use serde_json::json;

/// Multipart upload part size in bytes.
const PART_SIZE: usize = 5 << 20;
const HOUR: Duration = Duration::from_secs(3600);

/// Starts a registry without redirects on a new bucket, adding `parameters` to the bucket URL.
async fn on_bucket(parameters: &str) -> (Server, Arc<TestBucket>) {
    let bucket = Arc::new(TestBucket::new().await);
    (Server::open(at(&bucket, parameters)).await.expect("a registry"), bucket)
}

fn at(bucket: &TestBucket, parameters: &str) -> RegistryConfig {
    let options = Options { redirect: false, ..Options::default() };
    RegistryConfig { options, bucket: Some(bucket.address(parameters)), ..RegistryConfig::default() }
}

/// Builds a single-layer manifest.
fn manifest(layer: &[u8]) -> Vec<u8> {
    let blob = |kind: &str, content: &[u8]| json!({"mediaType": format!("application/vnd.oci.image.{kind}"), "digest": Digest::from_content(content), "size": content.len()});
    let (config, layer) = (blob("config.v1+json", b"{}"), blob("layer.v1.tar", layer));
    json!({"schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": config, "layers": [layer]})
        .to_string()
        .into()
}

impl Server {
    /// Pushes an image of one layer.
    async fn push(&self, name: &str, tag: &str, layer: &[u8]) -> Digest {
        self.put_blob(name, b"{}").await;
        self.put_blob(name, layer).await;
        self.put_manifest(name, tag, OCI_MANIFEST, &manifest(layer)).await
    }

    async fn put_manifest(&self, name: &str, selector: &str, kind: &str, text: &[u8]) -> Digest {
        let answer = self
            .send("PUT", &format!("/v2/{name}/manifests/{selector}"), &[("Content-Type", kind)], text)
            .await;
        assert_eq!(answer.status, 201, "{}", answer.message());
        Digest::from_content(text)
    }

    async fn get(&self, path: &str) -> TestResponse {
        self.send("GET", &format!("/v2/{path}"), &[], b"").await
    }

    async fn delete(&self, path: &str) {
        assert_eq!(self.send("DELETE", &format!("/v2/{path}"), &[], b"").await.status, 202);
    }

    /// Asserts that `selector` resolves to a complete image with `layer`.
    async fn pull(&self, name: &str, selector: &str, layer: &[u8]) {
        let found = self.get(&format!("{name}/manifests/{selector}")).await;
        assert!(found.body == manifest(layer), "{name}:{selector}: {}", String::from_utf8_lossy(&found.body));
        for content in [&b"{}"[..], layer] {
            let blob = self.get(&format!("{name}/blobs/{}", Digest::from_content(content))).await;
            assert!(blob.body == content, "a blob of {name}:{selector}: {} {}", blob.status, blob.message());
        }
    }

    /// Starts an upload and returns its URL.
    async fn begin(&self, name: &str) -> String {
        self.send("POST", &format!("/v2/{name}/blobs/uploads/"), &[], b"").await.header("Location").to_owned()
    }

    /// Garbage-collects all untagged content.
    async fn collect(&self, grace: Duration) -> Result<GcReport, Problem> {
        let registry = Arc::clone(&self.registry);
        let collect = move || registry.collect_by(grace, Some(Retention::default()));
        tokio::task::spawn_blocking(collect).await.expect("task")
    }
}

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition().await {
        assert!(Instant::now() < deadline, "it did not come about that {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
