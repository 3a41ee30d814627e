//! Tests that attestations are pushed with their image. Requires root to preserve file ownership in layers.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::support::{Server, busybox_tar, image, push, store};
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::Response;
use gantry_http_client::fetch;
use gantry_images::{Statement, Statements, Store};
use gantry_model::reference::Reference;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;

/// Creates an image with provenance and SBOM attestations.
async fn stated(store: &Arc<Store>, name: &Reference) {
    let id = image(store, vec![busybox_tar(1_000)], name).await;
    let (store, name) = (Arc::clone(store), name.clone());
    let put = move || {
        let image = store.image(&id).expect("the image");
        let kinds = ["https://slsa.dev/provenance/v1", "https://spdx.dev/Document"];
        let all = kinds.map(|kind| Statement { kind: kind.to_owned(), predicate: json!({"of": kind}) });
        let statements = Statements { all: all.into(), are_asked: true };
        store.put_built(&image.config, &image.record.layers, &[name], &statements).expect("recorded")
    };
    tokio::task::spawn_blocking(put).await.expect("a thread");
}

async fn get(address: SocketAddr, path: &str) -> Value {
    let mut answer = fetch(&format!("http://{address}/v2/{path}"), &Default::default()).await.expect(path);
    let mut text = String::new();
    answer.read_to_string(&mut text).await.expect("text");
    serde_json::from_str(&text).expect("JSON")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_gets_one_set_of_statements_about_an_image() {
    let server = Server::start().await;
    let (_dir, store) = store();
    let name = server.reference("team/app:1");
    stated(&store, &name).await;
    for other in ["team/app:1", "team/app:2", "moved:1", "moved:1"] {
        let other = server.reference(other);
        store.tag(&name.to_string(), &other).expect("a name");
        let pushed = push(&store, &other).await;
        assert_eq!(pushed.unstated, None);
        let path = other.path();
        let list = get(server.address, &format!("{path}/referrers/{}", pushed.digest)).await;
        let entries = list["manifests"].as_array().expect("a list");
        assert_eq!(entries.len(), 2, "{list:#}");
        for entry in entries {
            let digest = |value: &Value| value["digest"].as_str().unwrap_or_default().to_owned();
            let manifest = get(server.address, &format!("{path}/manifests/{}", digest(entry))).await;
            let blob = digest(&manifest["layers"][0]);
            let statement = get(server.address, &format!("{path}/blobs/{blob}")).await;
            assert_eq!(statement["predicateType"], entry["annotations"]["in-toto.io/predicate-type"]);
            assert_eq!(statement["predicate"]["of"], statement["predicateType"]);
            let subject = &statement["subject"][0];
            assert_eq!(subject["digest"]["sha256"], pushed.digest.hex());
            assert!(subject["name"].as_str().is_some_and(|name| name.contains(path)), "{subject}");
        }
    }
}

/// Simulates a registry that has every blob and accepts only image manifests.
async fn strict(request: Request) -> Response {
    let body = to_bytes(request.into_body(), 1 << 20).await.expect("a body");
    let is_about_another =
        serde_json::from_slice::<Value>(&body).is_ok_and(|text| !text["subject"].is_null());
    let status = if is_about_another { 400 } else { 201 };
    let text = json!({"errors": [{"code": "MANIFEST_INVALID", "message": "artifacts are not allowed"}]});
    Response::builder().status(status).body(Body::from(text.to_string())).expect("an answer")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_reaches_a_registry_that_refuses_what_is_stated() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(strict)).await });
    let (_dir, store) = store();
    let name = Reference::parse(&format!("{address}/app:1")).expect("a name");
    stated(&store, &name).await;
    let reason = push(&store, &name).await.unstated.expect("a sentence for the user");
    assert!(
        reason.contains("The image was pushed") && reason.contains("artifacts are not allowed"),
        "{reason}"
    );
}
