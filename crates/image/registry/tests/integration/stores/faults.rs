//! Tests that no acknowledged write is lost when S3 returns 503, is slow, drops parts or responses, or serves
//! stale listings.

use std::collections::HashSet;

use tokio_util::sync::CancellationToken;

use super::*;
use crate::support::noise;
use crate::support::proxy::Fault;

#[tokio::test]
async fn single_failures_of_each_request_are_not_noticed() {
    let faults: [fn() -> Fault; 2] = [|| Fault::Refuse(503, "SlowDown"), || Fault::DropAnswer];
    for fault in faults {
        let (server, bucket) = on_bucket("").await;
        let mut failed = HashSet::new();
        // Identify the operation without the time-dependent signature parameters.
        bucket.proxy.set(move |line| {
            let operation: String =
                line.split(['?', '&']).filter(|part| !part.starts_with("X-Amz")).collect();
            if failed.insert(operation) { fault() } else { Fault::None }
        });
        let layer = noise(PART_SIZE + 1);
        server.push("a", "1", &layer).await;
        server.pull("a", "1", &layer).await;
    }
}

#[tokio::test]
async fn an_outage_is_told_and_an_upload_goes_on_after_it() {
    let (server, bucket) = on_bucket("attempts=2").await;
    server.push("a", "1", b"before").await;
    let (blob, location) = (noise(PART_SIZE + 1), server.begin("a").await);
    let last = format!("{location}?digest={}", Digest::from_content(&blob));
    bucket.proxy.at(&["partNumber"], || Fault::Refuse(503, "SlowDown"));
    assert_eq!(server.send("PATCH", &location, &[], &blob).await.status, 202);
    let refused = server.send("PUT", &last, &[], b"").await;
    assert!(refused.status == 503 && refused.message().contains("write a part of"), "{}", refused.message());

    bucket.proxy.set(|_| Fault::Refuse(503, "SlowDown"));
    for path in
        ["a/manifests/1", &format!("a/blobs/{}", Digest::from_content(b"before")), "a/tags/list", "_catalog"]
    {
        let answer = server.get(path).await;
        let message = answer.message();
        assert_eq!((answer.status, answer.code().as_str()), (503, "UNAVAILABLE"), "{path}");
        assert!(
            message.starts_with("the registry's bucket is unavailable: ") && message.contains("s3://tests/"),
            "{message}"
        );
        assert!(
            message.ends_with("(2 attempts): the server returned 503 Service Unavailable: SlowDown"),
            "{message}"
        );
    }
    // A registry starts during an outage, too.
    drop(Server::open(at(&bucket, "attempts=1")).await.expect("a registry"));

    bucket.proxy.heal();
    assert_eq!(server.send("PUT", &last, &[], b"").await.status, 201);
    assert!(server.get(&format!("a/blobs/{}", Digest::from_content(&blob))).await.body == blob);
    server.pull("a", "1", b"before").await;
}

#[tokio::test]
async fn a_collection_that_cannot_read_something_removes_nothing() {
    let (server, bucket) = on_bucket("attempts=1").await;
    let digest = server.push("a", "1", b"layer").await;
    let manifest = format!("/blobs/sha256/{}", digest.hex());
    for words in
        [&["GET", &manifest][..], &["GET", "/_manifests/"], &["/_tags/1"], &["prefix=", "/repositories/a/"]]
    {
        for status in [503, 403] {
            bucket.proxy.at(words, move || Fault::Refuse(status, "No"));
            server.collect(Duration::ZERO).await.expect_err("it has not seen everything");
        }
    }
    bucket.proxy.heal();
    server.pull("a", "1", b"layer").await;
}

#[tokio::test]
async fn a_bucket_that_does_not_answer_is_named() {
    let (server, bucket) = on_bucket("").await;
    server.push("a", "1", b"layer").await;
    let never = CancellationToken::new();
    bucket.proxy.set(move |_| Fault::Hold(never.clone()));
    let hasty = RegistryConfig { role: gantry_registry::Role::ReadOnly, ..at(&bucket, "timeout=100ms") };
    let answer = Server::open(hasty).await.expect("a registry").get("a/manifests/1").await;
    assert!(
        answer.status == 503 && answer.message().ends_with("no response within 100ms"),
        "{}",
        answer.message()
    );
}

#[tokio::test]
async fn a_slow_collection_stops_neither_pushes_nor_pulls() {
    let (server, bucket) = on_bucket("").await;
    let server = Arc::new(server);
    server.push("a", "1", b"kept").await;
    let garbage = server.put_blob("a", b"garbage").await;
    let (removal, go_on) =
        (["DELETE", &format!("/blobs/sha256/{}", garbage.hex())], CancellationToken::new());
    bucket.proxy.once(&removal, Fault::Hold(go_on.clone()));
    let (collector, pusher) = (Arc::clone(&server), Arc::clone(&server));
    let collecting = tokio::spawn(async move { collector.collect(Duration::ZERO).await });
    until("the removal has begun", async || bucket.proxy.count(&removal) == 1).await;
    // Only a push of the same blob has to wait.
    let again = tokio::spawn(async move { pusher.put_blob("b", b"garbage").await });
    server.push("a", "2", b"new").await;
    server.pull("a", "1", b"kept").await;
    assert!(!collecting.is_finished() && !again.is_finished());
    go_on.cancel();
    assert_eq!(collecting.await.expect("task").expect("collect").blobs, 1);
    again.await.expect("task");
    assert_eq!(server.get(&format!("b/blobs/{garbage}")).await.body, b"garbage");
    server.pull("a", "2", b"new").await;
}

#[tokio::test]
async fn a_removal_without_an_answer_cannot_take_a_later_push_along() {
    let (server, bucket) = on_bucket("").await;
    let digest = server.put_blob("a", b"garbage").await;
    bucket.proxy.once(&["DELETE", "/blobs/sha256/"], Fault::Refuse(504, ""));
    assert_eq!(server.collect(Duration::ZERO).await.expect("collect").blobs, 1);
    let again = server.send("POST", &format!("/v2/a/blobs/uploads/?digest={digest}"), &[], b"garbage").await;
    assert!(
        again.status == 503 && again.message().contains("an earlier delete request got no response"),
        "{}",
        again.message()
    );
}

#[tokio::test]
async fn a_lost_part_is_never_acknowledged_as_a_blob() {
    let (server, bucket) = on_bucket("").await;
    let blob = noise(PART_SIZE + 1);
    let path = format!("/v2/a/blobs/uploads/?digest={}", Digest::from_content(&blob));
    let without_last = |list: Vec<u8>| {
        let list = String::from_utf8(list).expect("text");
        format!("{}</CompleteMultipartUpload>", &list[..list.rfind("<Part>").expect("a part")]).into_bytes()
    };
    // The server either detects the missing part or completes the upload without it.
    for (words, fault) in
        [(["PUT", "partNumber=1"], Fault::Swallow), (["POST", "uploadId"], Fault::Tamper(without_last))]
    {
        bucket.proxy.once(&words, fault);
        let answer = server.send("POST", &path, &[], &blob).await;
        assert!(answer.status == 500 && answer.message().contains("has lost a part"), "{}", answer.message());
        assert_eq!(bucket.names("blobs/sha256").await, [""; 0]);
    }
    let digest = server.put_blob("a", &blob).await;
    assert!(server.get(&format!("a/blobs/{digest}")).await.body == blob);
    until("the parts are freed", async || bucket.unfinished().await == 0).await;
}

#[tokio::test]
async fn a_failure_with_the_status_200_is_one() {
    let (server, bucket) = on_bucket("").await;
    bucket.proxy.once(&["POST", "uploadId"], Fault::Refuse(200, "InternalError"));
    let blob = noise(PART_SIZE + 1);
    let digest = server.put_blob("a", &blob).await;
    assert!(server.get(&format!("a/blobs/{digest}")).await.body == blob);
}

#[tokio::test]
async fn a_download_goes_on_where_it_broke() {
    let (server, bucket) = on_bucket("").await;
    let blob = noise(300_000);
    let digest = server.put_blob("a", &blob).await;
    bucket.proxy.at(&["GET", "/blobs/sha256/"], || Fault::Cut(120_000));
    assert!(server.get(&format!("a/blobs/{digest}")).await.body == blob);
    assert!(bucket.proxy.count(&["GET", "/blobs/sha256/"]) >= 3);
}

const EMPTY_LISTING: &[u8] = b"<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>";

#[tokio::test]
async fn late_lists_hide_nothing_from_clients_or_from_the_collector() {
    let (server, bucket) = on_bucket("").await;
    let late = || Fault::Rewrite(Box::new(|_| EMPTY_LISTING.to_vec()));
    // Listings show the blobs but not the records that reference them.
    bucket.proxy.at(&["list-type", "/repositories/"], late);
    server.push("team/a", "1", b"layer").await;
    assert_eq!(server.get("team/a/tags/list").await.json()["tags"], json!(["1"]));
    assert_eq!(server.get("_catalog").await.json()["repositories"], json!(["team/a"]));
    assert_eq!(server.collect(Duration::ZERO).await.expect("collect"), GcReport::default());

    // After a restart, the registry relies on listings alone, and they still show only the blobs.
    let server = server.restart(at(&bucket, "")).await;
    bucket.proxy.set(move |line| {
        if line.contains("list-type") && !line.contains("/blobs/") { late() } else { Fault::None }
    });
    let refusal = server.collect(Duration::ZERO).await.expect_err("it waits").to_string();
    assert!(
        refusal.starts_with("garbage collection is postponed because bucket listings are stale"),
        "{refusal}"
    );
    server.pull("team/a", "1", b"layer").await;
    bucket.proxy.heal();
    assert_eq!(server.collect(Duration::ZERO).await.expect("collect"), GcReport::default());
    assert_eq!(bucket.names("marks").await.len(), 1);
}

#[tokio::test]
async fn a_list_that_is_cut_short_is_not_taken_for_complete() {
    let (server, bucket) = on_bucket("").await;
    server.push("a", "1", b"layer").await;
    let server = server.restart(at(&bucket, "")).await;
    let endless = b"<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
    for answer in [&endless[..], b"<html>Welcome</html>", b"<ListBucketResult>"] {
        bucket
            .proxy
            .at(&["list-type", "/_manifests/"], move || Fault::Rewrite(Box::new(move |_| answer.to_vec())));
        server.collect(Duration::ZERO).await.expect_err("it has not seen everything");
    }
    server.pull("a", "1", b"layer").await;
}
