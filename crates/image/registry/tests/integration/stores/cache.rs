//! Tests the pull-through cache.

use gantry_registry::{Access, AuthMethod, Remote, RemoteConfig, Role, ServeOptions, Users};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::support::proxy::{Fault, Proxy};
use crate::support::{StorageKind, noise, test_both_storages};

test_both_storages!(
    what_was_pulled_is_served_when_the_upstream_is_gone,
    clients_share_one_download_and_read_while_it_runs
);

fn cache_role(proxy: &Proxy, keep: Duration) -> Role {
    Role::Cache { upstream: Remote::parse(&proxy.address.to_string()).expect("a remote"), keep }
}

/// Starts an upstream, a proxy in front of it, and a cache.
async fn three(on: StorageKind, keep: Duration) -> (Server, Proxy, Server) {
    let upstream = Server::start().await;
    let proxy = Proxy::before(upstream.address).await;
    let cache =
        Server::on(on, RegistryConfig { role: cache_role(&proxy, keep), ..RegistryConfig::default() }).await;
    (upstream, proxy, cache)
}

async fn what_was_pulled_is_served_when_the_upstream_is_gone(on: StorageKind) {
    let (upstream, proxy, cache) = three(on, HOUR).await;
    let first = upstream.push("team/a", "1", b"first").await;
    upstream.push("team/a", "never-pulled", b"other").await;
    for _ in 0..2 {
        cache.pull("team/a", "1", b"first").await;
    }
    assert_eq!((proxy.count(&["GET", "/blobs/"]), proxy.count(&["GET", "/manifests/"])), (2, 1));
    upstream.push("team/a", "1", b"second").await;
    // On a busy machine the upstream may be too slow once.
    until("the tag moves", async || cache.get("team/a/manifests/1").await.body == manifest(b"second")).await;
    cache.pull("team/a", "1", b"second").await;
    let all = json!(["1", "never-pulled"]);
    until("all tags are listed", async || cache.get("team/a/tags/list").await.json()["tags"] == all).await;
    assert_eq!(cache.get("team/a/manifests/none").await.code(), "MANIFEST_UNKNOWN");
    // A blob is served only from repositories that contain it upstream.
    assert_eq!(
        cache.get(&format!("b/blobs/{}", Digest::from_content(b"first"))).await.code(),
        "BLOB_UNKNOWN"
    );
    assert_eq!(cache.send("POST", "/v2/team/a/blobs/uploads/", &[], b"").await.status, 405);
    assert_eq!(cache.collect(Duration::ZERO).await.expect("collect").blobs, 0);

    proxy.set(|_| Fault::Refuse(501, ""));
    cache.pull("team/a", "1", b"second").await;
    cache.pull("team/a", &first.to_string(), b"first").await;
    assert_eq!(cache.get("team/a/tags/list").await.json()["tags"], json!(["1"]));
    let missing = cache.get("team/a/manifests/never-pulled").await;
    let waits = format!("the upstream registry {} is unavailable", proxy.address);
    assert!(missing.status == 503 && missing.message().starts_with(&waits), "{}", missing.message());

    proxy.heal();
    upstream.delete("team/a/manifests/1").await;
    until("the tag is gone", async || cache.get("team/a/manifests/1").await.status == 404).await;
}

#[tokio::test]
async fn an_upstream_that_does_not_answer_is_not_waited_for() {
    let (upstream, proxy, cache) = three(StorageKind::Dir, HOUR).await;
    upstream.push("a", "1", b"layer").await;
    cache.pull("a", "1", b"layer").await;
    let never = CancellationToken::new();
    proxy.set(move |_| Fault::Hold(never.clone()));
    cache.pull("a", "1", b"layer").await;
    assert!(proxy.count(&["HEAD"]) <= 1, "it has not waited for the repetition");
}

async fn clients_share_one_download_and_read_while_it_runs(on: StorageKind) {
    let (upstream, proxy, cache) = three(on, HOUR).await;
    let blob = noise(400_000);
    let (digest, go_on) = (upstream.put_blob("a", &blob).await, CancellationToken::new());
    proxy.once(&["GET", "/blobs/"], Fault::Pause(200_000, go_on.clone()));
    let mut clients = Vec::new();
    for _ in 0..3 {
        let mut client = tokio::net::TcpStream::connect(cache.address).await.expect("connect");
        let head = format!("GET /v2/a/blobs/{digest} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        client.write_all(head.as_bytes()).await.expect("write");
        let mut answer = vec![0; 200_000];
        client.read_exact(&mut answer).await.expect("the first half");
        clients.push((client, answer));
    }
    // The client that triggered the download disconnects.
    clients.remove(0);
    let part = cache.send("GET", &format!("/v2/a/blobs/{digest}"), &[("Range", "bytes=5-9")], b"").await;
    assert_eq!(part.body, blob[5..10]);
    go_on.cancel();
    for (mut client, mut answer) in clients {
        client.read_to_end(&mut answer).await.expect("the rest");
        assert!(answer.ends_with(&blob));
    }
    assert_eq!(proxy.count(&["GET", "/blobs/"]), 1);
}

#[tokio::test]
async fn a_wrong_blob_is_neither_kept_nor_sent_whole_and_a_broken_one_is_resumed() {
    let (upstream, proxy, cache) = three(StorageKind::Dir, HOUR).await;
    let blob = noise(100_000);
    let digest = upstream.put_blob("a", &blob).await;
    proxy.once(&["GET", "/blobs/"], Fault::Rewrite(Box::new(|blob| blob.into_iter().rev().collect())));
    let mut client = tokio::net::TcpStream::connect(cache.address).await.expect("connect");
    let head = format!("GET /v2/a/blobs/{digest} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    client.write_all(head.as_bytes()).await.expect("write");
    let mut answer = Vec::new();
    let _broken = client.read_to_end(&mut answer).await;
    let body = answer.windows(4).position(|four| four == b"\r\n\r\n").map_or(0, |at| answer.len() - at - 4);
    assert!(body < blob.len(), "{body}");
    assert_eq!(cache.blobs_on_disk(), 0);
    proxy.once(&["GET", "/blobs/"], Fault::Cut(60_000));
    until("it is fetched", async || {
        cache.send("HEAD", &format!("/v2/a/blobs/{digest}"), &[], b"").await;
        cache.blobs_on_disk() == 1
    })
    .await;
    assert!(cache.get(&format!("a/blobs/{digest}")).await.body == blob);
}

#[tokio::test]
async fn images_that_nobody_pulls_leave_with_their_tags() {
    let (upstream, _proxy, cache) = three(StorageKind::Dir, HOUR).await;
    let (old, used) = (upstream.push("a", "old", b"old").await, upstream.push("a", "used", b"used").await);
    for (tag, digest) in [("old", old), ("used", used)] {
        cache.pull("a", tag, tag.as_bytes()).await;
        let record = cache.dir().join("repositories/a/_manifests").join(digest.hex());
        let record = std::fs::File::open(record).expect("a record");
        record.set_modified(std::time::SystemTime::now() - 2 * HOUR).expect("an older time");
    }
    cache.pull("a", "used", b"used").await;
    let done = cache.collect(Duration::ZERO).await.expect("collect");
    assert_eq!((done.manifests, done.blobs), (1, 2));
    assert_eq!(cache.registry.tags().expect("tags"), [("a".to_owned(), vec!["used".to_owned()])]);
    cache.pull("a", "old", b"old").await;
}

#[tokio::test]
async fn the_cache_logs_in_and_has_signatures_too() {
    let (upstream, dir) = (Server::start().await, support::scratch());
    let image = upstream.push("a", "1", b"layer").await;
    let mut signature: serde_json::Value = serde_json::from_slice(&manifest(b"layer")).expect("JSON");
    signature["subject"] = json!({"mediaType": OCI_MANIFEST, "digest": image, "size": 1});
    let signature =
        upstream.put_manifest("a", "signed", OCI_MANIFEST, signature.to_string().as_bytes()).await;
    let users = dir.path().join("users");
    std::fs::write(&users, format!("anna:{}\n", bcrypt::hash("geheim", 4).expect("a hash"))).expect("write");
    let access =
        Access { method: AuthMethod::Users(Users::open(&users).expect("users")), ..Access::default() };
    let upstream =
        upstream.restart_behind(RegistryConfig::default(), ServeOptions { tls: None, access }).await;
    let (proxy, credentials) = (Proxy::before(upstream.address).await, dir.path().join("config.json"));
    let with = async |password: &str| {
        let login = json!({"auths": {proxy.address.to_string(): {"username": "anna", "password": password}}});
        std::fs::write(&credentials, login.to_string()).expect("write");
        let remote_config =
            RemoteConfig { credentials: Some(credentials.clone()), ..RemoteConfig::default() };
        Server::on(
            StorageKind::Dir,
            RegistryConfig { role: cache_role(&proxy, HOUR), remote_config, ..RegistryConfig::default() },
        )
        .await
    };
    let refused = with("falsch").await.get("a/manifests/1").await;
    assert!(refused.status == 403 && !refused.message().contains("falsch"), "{}", refused.message());
    let cache = with("geheim").await;
    let listed = cache.get(&format!("a/referrers/{image}")).await;
    assert_eq!(listed.json()["manifests"][0]["digest"], json!(signature));
    cache.pull("a", "1", b"layer").await;
}
