//! Tests the client against misbehaving registries: wrong digests, wrong lengths, broken connections and
//! rejected credentials. Requires root to preserve file ownership in layers.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use crate::support::{self, busybox_tar, pull, store};
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use gantry_http_client::fetch;
use gantry_images::{PullOptions, RegistryAuth};
use gantry_model::digest::Digest;
use gantry_model::reference::Reference;
use serde_json::json;

/// A registry that serves a fixed response for each path.
#[derive(Default)]
struct FakeRegistry {
    files: HashMap<String, (String, Vec<u8>)>,
    /// A path whose first response is truncated after the given number of bytes.
    cut: Mutex<Option<(String, usize)>>,
    /// Required from every client: `user:password` in base64.
    basic: Option<&'static str>,
    /// The bearer token that clients must present.
    token: Option<&'static str>,
    requests: AtomicUsize,
    /// Number of requests to reject with status 429 and `Retry-After`.
    busy: AtomicUsize,
    retry_after: u64,
}

async fn answer(State(liar): State<Arc<FakeRegistry>>, request: Request) -> Response {
    liar.requests.fetch_add(1, Ordering::SeqCst);
    let path = request.uri().path().to_owned();
    let header =
        |name: &str| request.headers().get(name).and_then(|v| v.to_str().ok()).unwrap_or("").to_owned();
    let authorization = header("authorization");
    let host = header("host");
    if path == "/token" {
        let body = json!({"token": liar.token, "scope": request.uri().query()}).to_string();
        return Response::new(Body::from(body));
    }
    let refused = |challenge: String| {
        let body =
            json!({"errors": [{"code": "UNAUTHORIZED", "message": "authentication required"}]}).to_string();
        let response = Response::builder().status(401).header("WWW-Authenticate", challenge);
        response.body(Body::from(body)).expect("response")
    };
    if liar.busy.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok() {
        let body = json!({"errors": [{"code": "TOOMANYREQUESTS", "message": "slow down"}]}).to_string();
        let response = Response::builder().status(429).header("Retry-After", liar.retry_after);
        return response.body(Body::from(body)).expect("response");
    }
    if let Some(basic) = liar.basic
        && authorization != format!("Basic {basic}")
    {
        return refused("Basic realm=\"x\"".to_owned());
    }
    if let Some(token) = liar.token
        && authorization != format!("Bearer {token}")
    {
        return refused(format!("Bearer realm=\"http://{host}/token\",service=\"liar\""));
    }
    let Some((media_type, content)) = liar.files.get(&path) else {
        return Response::builder().status(404).body(Body::empty()).expect("response");
    };
    let range = header("range");
    let start: usize = range.trim_start_matches("bytes=").trim_end_matches('-').parse().unwrap_or(0);
    let length = content.len();
    let mut body = content[start.min(length)..].to_vec();
    let mut response =
        Response::builder().header("Content-Type", media_type).header("Content-Length", body.len());
    if !range.is_empty() {
        response =
            response.status(206).header("Content-Range", format!("bytes {start}-{}/{length}", length - 1));
    }
    let cut = liar.cut.lock().expect("lock").take_if(|(cut, _)| *cut == path);
    if let Some((_, keep)) = cut {
        body.truncate(keep);
        let broken = futures_util::stream::iter([Ok(body), Err(std::io::Error::other("cut"))]);
        return response.body(Body::from_stream(broken)).expect("response");
    }
    response.body(Body::from(body)).expect("response")
}

async fn serve(liar: FakeRegistry) -> (Arc<FakeRegistry>, SocketAddr) {
    let liar = Arc::new(liar);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let address = listener.local_addr().expect("address");
    let router = axum::Router::new().fallback(answer).with_state(Arc::clone(&liar));
    tokio::spawn(async move { axum::serve(listener, router).await });
    (liar, address)
}

struct TestImage {
    liar: FakeRegistry,
    layer: String,
}

/// Builds a valid image with one gzip layer. `bend` may modify the documents before they are hashed.
fn made(bend: impl FnOnce(&mut serde_json::Value, &mut serde_json::Value)) -> TestImage {
    use std::io::Write;
    let tar = busybox_tar(500_000);
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(&tar).expect("gzip");
    let packed = encoder.finish().expect("gzip");
    let mut config = json!({"architecture": "amd64", "os": "linux", "config": {},
        "rootfs": {"type": "layers", "diff_ids": [Digest::from_content(&tar)]}});
    let mut manifest = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": {"mediaType": "application/vnd.oci.image.config.v1+json"},
        "layers": [{"mediaType": "application/vnd.oci.image.layer.v1.tar+gzip", "digest": Digest::from_content(&packed), "size": packed.len()}]});
    bend(&mut config, &mut manifest);
    let config = config.to_string().into_bytes();
    manifest["config"]["digest"] = json!(Digest::from_content(&config));
    manifest["config"]["size"] = json!(config.len());
    let layer = format!("/v2/app/blobs/{}", Digest::from_content(&packed));
    let mut liar = FakeRegistry::default();
    let plain = "application/octet-stream".to_owned();
    liar.files.insert(format!("/v2/app/blobs/{}", Digest::from_content(&config)), (plain.clone(), config));
    liar.files.insert(layer.clone(), (plain, packed));
    let media_type = "application/vnd.oci.image.manifest.v1+json".to_owned();
    liar.files.insert("/v2/app/manifests/latest".to_owned(), (media_type, manifest.to_string().into_bytes()));
    TestImage { liar, layer }
}

fn reference(address: SocketAddr) -> Reference {
    Reference::parse(&format!("{address}/app")).expect("reference")
}

/// Asserts that the pull fails and leaves nothing behind, and returns the error.
async fn refused(made: TestImage) -> String {
    let (_, address) = serve(made.liar).await;
    let (dir, store) = store();
    let error = gantry_model::error::chain(&pull(&store, &reference(address)).await.expect_err("refused"));
    assert!(store.list().is_empty());
    let layers = std::fs::read_dir(dir.path().join("layers")).expect("layers").count();
    assert_eq!(layers, 0, "nothing half unpacked is visible");
    assert!(store.content().list().expect("blobs").is_empty(), "no unverified blob");
    error
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_connection_is_resumed() {
    let made = made(|_, _| {});
    *made.liar.cut.lock().expect("lock") = Some((made.layer.clone(), 100_000));
    let (liar, address) = serve(made.liar).await;
    let (_dir, store) = store();
    pull(&store, &reference(address)).await.expect("pull");
    assert!(liar.cut.lock().expect("lock").is_none(), "the connection was cut");
    // Manifest, configuration, layer, rest of the layer.
    assert_eq!(liar.requests.load(Ordering::SeqCst), 4);
}

/// Wraps the image in an index whose entries for `platforms` all point to the same manifest.
fn behind_index(mut made: TestImage, platforms: &[(&str, &str)]) -> TestImage {
    let top = "/v2/app/manifests/latest".to_owned();
    let (media_type, manifest) = made.liar.files.remove(&top).expect("manifest");
    let digest = Digest::from_content(&manifest);
    let entries: Vec<_> = platforms
        .iter()
        .map(|(os, architecture)| {
            json!({"mediaType": media_type, "digest": digest, "size": manifest.len(),
                "platform": {"os": os, "architecture": architecture}})
        })
        .collect();
    made.liar.files.insert(format!("/v2/app/manifests/{digest}"), (media_type, manifest));
    let index = json!({"schemaVersion": 2, "manifests": entries}).to_string().into_bytes();
    made.liar
        .files
        .insert(top, ("application/vnd.docker.distribution.manifest.list.v2+json".to_owned(), index));
    made
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_leads_to_the_platforms_manifest() {
    let host = gantry_model::platform::Platform::host();
    let made = behind_index(
        made(|_, _| {}),
        &[("linux", "mips64le"), ("linux", &host.architecture), ("unknown", "unknown")],
    );
    let index = Digest::from_content(&made.liar.files["/v2/app/manifests/latest"].1);
    let (_, address) = serve(made.liar).await;
    let (_dir, store) = store();
    let name = reference(address);
    let remote = store.remote(&name, None, &Default::default()).await.expect("remote");
    let shown: Vec<String> = remote.platforms.iter().map(ToString::to_string).collect();
    assert_eq!((remote.digest, shown), (index, vec!["linux/mips64le".to_owned(), host.to_string()]));
    let pulled = pull(&store, &name).await.expect("pull");
    assert_eq!(pulled.digest, index);
    let pinned = name.with_digest(index).to_string().replace("/app@", "/app:latest@");
    assert_eq!(store.resolve(&pinned).expect("by tag and digest"), pulled.image);
    store.gc().expect("collect");
    assert!(store.content().has(&index), "the index stays as long as its name");
    let wanted = gantry_model::platform::Platform::parse("linux/s390x").expect("platform");
    let options = PullOptions { platform: Some(wanted), ..PullOptions::default() };
    let error = store.pull(&name, &options, Arc::new(())).await.expect_err("no such platform").to_string();
    assert!(
        error.contains("no matching manifest for linux/s390x") && error.contains("linux/mips64le, linux/"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lies_about_layers_are_refused() {
    let mut other = made(|_, _| {});
    let content = &mut other.liar.files.get_mut(&other.layer).expect("layer").1;
    let last = content.len() - 1;
    content[last / 2] ^= 1;
    let text = refused(other).await;
    assert!(text.contains("layer sha256:"), "{text}");

    let mut longer = made(|_, _| {});
    longer.liar.files.get_mut(&longer.layer).expect("layer").1.extend_from_slice(b"more");
    let text = refused(longer).await;
    assert!(text.contains("the manifest specifies"), "{text}");

    let shorter = made(|_, manifest| {
        let size = manifest["layers"][0]["size"].as_u64().expect("size");
        manifest["layers"][0]["size"] = json!(size + 10);
    });
    let (_, address) = serve(shorter.liar).await;
    let (_dir, store) = store();
    let name = reference(address);
    let text = gantry_model::error::chain(&pull(&store, &name).await.expect_err("refused"));
    assert!(text.contains("the manifest specifies"), "{text}");
    assert!(store.list().is_empty());

    let diff_id = made(|config, _| config["rootfs"]["diff_ids"] = json!([Digest::from_content(b"other")]));
    let text = refused(diff_id).await;
    assert!(text.contains("diff id"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn lies_about_documents_are_refused() {
    let mut config = made(|_, _| {});
    let layer = config.layer.clone();
    let file = config.liar.files.iter_mut().find(|(path, _)| path.contains("/blobs/") && **path != layer);
    file.expect("configuration").1.1.push(b' ');
    let text = refused(config).await;
    assert!(text.contains("does not match its digest"), "{text}");
    let text = refused(made(|config, _| config["rootfs"]["diff_ids"] = json!([]))).await;
    assert!(text.contains("1 in the manifest, 0 in the configuration"), "{text}");
    let text = refused(made(|_, manifest| manifest["schemaVersion"] = json!(1))).await;
    assert!(text.contains("schema version 1"), "{text}");
    let text = refused(made(|_, manifest| {
        manifest["mediaType"] = json!(null);
        manifest["manifests"] = json!([]);
    }))
    .await;
    assert!(text.contains("both an index and a manifest"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn basic_and_token_authentication_work_and_refusals_are_told() {
    let mut basic = made(|_, _| {});
    // "user:secret"
    basic.liar.basic = Some("dXNlcjpzZWNyZXQ=");
    let (_, address) = serve(basic.liar).await;
    let (_dir, first) = store();
    let error =
        gantry_model::error::chain(&pull(&first, &reference(address)).await.expect_err("no credentials"));
    assert!(error.contains("pull access denied") && error.contains("no basic auth credentials"), "{error}");
    let options = PullOptions { auth: Some(RegistryAuth::basic("user", "secret")), ..PullOptions::default() };
    first.pull(&reference(address), &options, Arc::new(())).await.expect("basic");
    let wrong = RegistryAuth::basic("user", "wrong");
    let error =
        gantry_images::login(&address.to_string(), &wrong, &Default::default()).await.expect_err("login");
    assert!(error.to_string().contains("failed with status: 401 Unauthorized"), "{error}");

    let mut token = made(|_, _| {});
    token.liar.token = Some("abc");
    let (_, address) = serve(token.liar).await;
    let (_dir, second) = store();
    pull(&second, &reference(address)).await.expect("anonymous token");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_that_is_not_there_is_named() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
    let address = listener.local_addr().expect("address");
    drop(listener);
    let (_dir, store) = store();
    let error = gantry_model::error::chain(&pull(&store, &reference(address)).await.expect_err("nobody"));
    assert!(error.contains(&format!("connect to {address}")) && error.contains("refused"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_registry_is_asked_again_when_it_wants() {
    let mut made = made(|_, _| {});
    (made.liar.busy, made.liar.retry_after) = (AtomicUsize::new(1), 1);
    let (_, address) = serve(made.liar).await;
    let (_dir, store) = store();
    let start = std::time::Instant::now();
    pull(&store, &reference(address)).await.expect("pull");
    assert!(start.elapsed() >= std::time::Duration::from_secs(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn who_is_to_come_back_much_later_is_told_at_once() {
    let mut made = made(|_, _| {});
    (made.liar.busy, made.liar.retry_after) = (AtomicUsize::new(100), 3600);
    let (liar, address) = serve(made.liar).await;
    let (_dir, store) = store();
    let error = gantry_model::error::chain(&pull(&store, &reference(address)).await.expect_err("busy"));
    assert!(error.contains("slow down") && error.contains("3600 s"), "{error}");
    assert_eq!(liar.requests.load(Ordering::SeqCst), 1, "it is not asked again");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_artifact_is_no_image() {
    let chart = "application/vnd.cncf.helm.config.v1+json";
    let made = made(|_, manifest| manifest["config"]["mediaType"] = json!(chart));
    let error = refused(made).await;
    assert!(error.contains("artifact") && error.contains(chart), "{error}");
}

/// The layer is already unpacked locally, but the registry's blob has different content.
#[tokio::test(flavor = "multi_thread")]
async fn a_blob_that_is_not_the_layer_that_is_here_is_refused() {
    let honest = made(|_, _| {});
    let (media_type, packed) = honest.liar.files[&honest.layer].clone();
    let (_, address) = serve(honest.liar).await;
    let (dir, store) = store();
    pull(&store, &reference(address)).await.expect("pull");
    let cut = packed[..packed.len() - 4].to_vec();
    let other = b"no layer at all".to_vec();
    for blob in [cut, other] {
        let mut lie = made(|_, manifest| {
            manifest["layers"][0]["digest"] = json!(Digest::from_content(&blob));
            manifest["layers"][0]["size"] = json!(blob.len());
        });
        let digest = Digest::from_content(&blob);
        lie.liar.files.insert(format!("/v2/app/blobs/{digest}"), (media_type.clone(), blob.clone()));
        let (_, address) = serve(lie.liar).await;
        pull(&store, &reference(address)).await.expect_err("a lie");
        assert!(!store.content().has(&digest), "it is not kept");
        // The pull must also fail if the blob is already in the content store.
        store.content().put(&blob).expect("put");
        pull(&store, &reference(address)).await.expect_err("a lie");
    }
    assert_eq!(store.list().len(), 1);
    assert_eq!(std::fs::read_dir(dir.path().join("partial")).expect("partial").count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_fetched_by_its_address_and_refusals_are_told() {
    use tokio::io::AsyncReadExt;
    let mut liar = FakeRegistry::default();
    liar.files.insert("/some/file".to_owned(), ("text/plain".to_owned(), b"content".to_vec()));
    let (_, address) = serve(liar).await;
    let config = gantry_http_client::Config::default();
    let mut file = fetch(&format!("http://{address}/some/file"), &config).await.expect("fetch");
    let mut content = Vec::new();
    file.read_to_end(&mut content).await.expect("read");
    assert_eq!(content, b"content");
    for (wrong, told) in [("other", "404"), ("some/file", "only http and https")] {
        let scheme = if wrong == "other" { "http" } else { "ftp" };
        let error = fetch(&format!("{scheme}://{address}/{wrong}"), &config).await.err().expect("refused");
        assert!(error.to_string().contains(told), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_layer_is_pulled_from_where_the_manifest_says() {
    let foreign = "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip";
    let elsewhere = made(|_, _| {});
    let content = elsewhere.liar.files[&elsewhere.layer].clone();
    let mut store_of_layers = FakeRegistry::default();
    store_of_layers.files.insert("/layers/one".to_owned(), content);
    *store_of_layers.cut.lock().expect("lock") = Some(("/layers/one".to_owned(), 100_000));
    let (layers, at) = serve(store_of_layers).await;
    let urls = json!([format!("http://{at}/layers/none"), format!("http://{at}/layers/one")]);
    let mut made = made(|_, manifest| {
        manifest["layers"][0]["mediaType"] = json!(foreign);
        manifest["layers"][0]["urls"] = urls;
    });
    made.liar.files.remove(&made.layer);
    let (_, address) = serve(made.liar).await;
    let (_dir, store) = store();
    pull(&store, &reference(address)).await.expect("pull");
    assert!(layers.cut.lock().expect("lock").is_none(), "it was cut and resumed");
    // The layer is not pushed: other registries receive only its URL.
    let server = support::Server::start().await;
    let name = server.reference("app:1");
    store.tag(&reference(address).familiar(), &name).expect("tag");
    support::push(&store, &name).await;
    let image = store.get(&name.to_string()).expect("image");
    assert!(!server.has_blob("app", &image.record.layers[0].blob.digest).await);
    let (_other, to) = support::store();
    pull(&to, &name).await.expect("pull");
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_may_leave_out_what_go_reads_as_nothing() {
    let made = made(|config, manifest| {
        config["history"] = json!([null]);
        config["rootfs"]["type"] = json!(null);
        config["config"] = json!({"ExposedPorts": {"80/tcp": null}, "Labels": {"a": null}});
        manifest.as_object_mut().expect("object").remove("schemaVersion");
        manifest["annotations"] = json!(null);
        manifest["layers"][0]["size"] = json!(null);
    });
    let (_, address) = serve(made.liar).await;
    let (_dir, store) = store();
    pull(&store, &reference(address)).await.expect("pull");
    let image = store.get(&reference(address).familiar()).expect("image");
    assert!(image.record.layers[0].blob.size > 100_000, "the registry was asked");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_that_offers_a_search_is_searched() {
    let mut liar = FakeRegistry { basic: Some("dTpw"), ..FakeRegistry::default() };
    let found =
        json!({"num_results": 1, "results": [{"name": "team/app", "star_count": 3, "description": null}]});
    let kind = "application/json".to_owned();
    liar.files.insert("/v1/search".to_owned(), (kind, found.to_string().into_bytes()));
    let (_, address) = serve(liar).await;
    let (registries, auth) = (Arc::default(), RegistryAuth::basic("u", "p"));
    let search = gantry_images::client::search;
    let found = search(&format!("{address}/app"), 5, Some(&auth), &registries).await.expect("search");
    assert_eq!((found[0].name.as_str(), found[0].star_count, found[0].is_official), ("team/app", 3, false));
    let (_, without) = serve(FakeRegistry::default()).await;
    let error = search(&format!("{without}/app"), 5, None, &registries).await.expect_err("none").to_string();
    assert!(error.contains("does not support search"), "{error}");
}
