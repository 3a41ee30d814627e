//! Tests one writer and multiple readers sharing a bucket.

use gantry_registry::Role;
use gantry_s3::Condition;

use super::*;

#[tokio::test]
async fn a_second_writer_is_refused_and_readers_are_not() {
    let (first, bucket) = on_bucket("").await;
    let refusal = Server::open(at(&bucket, "")).await.err().expect("refused").to_string();
    assert!(
        refusal.contains(&first.dir().display().to_string()) && refusal.contains("--read-only"),
        "{refusal}"
    );
    let reader =
        Server::open(RegistryConfig { role: Role::ReadOnly, ..at(&bucket, "") }).await.expect("a reader");
    first.push("a", "1", b"layer").await;
    reader.pull("a", "1", b"layer").await;
    for (method, path) in [("POST", "/v2/a/blobs/uploads/"), ("DELETE", "/v2/a/manifests/1")] {
        assert_eq!(reader.send(method, path, &[], b"").await.status, 405);
    }
    reader.collect(Duration::ZERO).await.expect_err("it only reads");
    first.end().await;
    let next = Server::open(at(&bucket, "")).await.expect("the lease is free at once");
    next.pull("a", "1", b"layer").await;
}

#[tokio::test]
async fn a_registry_that_has_died_is_followed_at_once_from_its_own_directory() {
    let (dead, bucket) = on_bucket("").await;
    let (dir, setup) = (dead.dir().to_owned(), at(&bucket, ""));
    let next = tokio::task::spawn_blocking(move || gantry_registry::Registry::open_with(dir, setup));
    next.await.expect("task").expect("the lease is its own");
}

#[tokio::test]
async fn a_registry_whose_lease_has_lapsed_is_replaced_and_only_reads() {
    let (first, bucket) = on_bucket("").await;
    first.push("a", "1", b"layer").await;
    let key = format!("{}lease", bucket.prefix);
    let mut lease: serde_json::Value =
        serde_json::from_slice(&bucket.direct.get(&key).await.expect("get").expect("a lease").content)
            .expect("JSON");
    lease["seconds"] = json!(0);
    let mut second = None;
    // Retry, because the first registry may renew its lease concurrently.
    until("a successor starts", async || {
        bucket.direct.put(&key, lease.to_string().into(), Condition::Always).await.expect("put");
        second = Server::open(at(&bucket, "")).await.ok();
        second.is_some()
    })
    .await;
    let second = second.expect("a successor");
    let pending = second.put_blob("a", b"pending").await;
    let refusal = first.collect(Duration::ZERO).await.expect_err("deposed").to_string();
    assert!(refusal.contains("has taken over the storage"), "{refusal}");
    assert_eq!(first.send("POST", "/v2/a/blobs/uploads/", &[], b"").await.status, 503);
    first.pull("a", "1", b"layer").await;
    first.end().await;
    assert!(second.has_blob("a", &pending).await);
    assert!(
        Server::open(at(&bucket, "")).await.is_err(),
        "the first has not removed the lease of the second"
    );
}

#[tokio::test]
async fn a_missing_bucket_and_a_newer_layout_are_refused() {
    let bucket = TestBucket::new().await;
    let missing =
        gantry_s3::Address::parse(&bucket.address("").as_str().replace("s3://tests", "s3://missing"));
    let refusal = Server::open(RegistryConfig { bucket: missing.ok(), ..RegistryConfig::default() })
        .await
        .err()
        .expect("refused");
    assert!(refusal.to_string().contains("NoSuchBucket"), "{refusal}");
    let key = format!("{}repositories/_format", bucket.prefix);
    bucket.direct.put(&key, "2".into(), Condition::Always).await.expect("put");
    let refusal = gantry_model::error::chain(&Server::open(at(&bucket, "")).await.err().expect("refused"));
    assert!(refusal.contains("format 2 is newer"), "{refusal}");
}
