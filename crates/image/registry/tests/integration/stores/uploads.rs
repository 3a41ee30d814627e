//! Tests uploading and downloading large blobs with S3 storage.

use tokio::io::AsyncWriteExt;

use super::*;
use crate::support::noise;
use crate::support::proxy::Fault;

#[tokio::test]
async fn chunks_of_any_size_become_parts_and_an_upload_goes_on_where_it_broke() {
    let (server, bucket) = on_bucket("").await;
    // A blob larger than four parts also uses a multipart copy.
    let blob = noise(4 * PART_SIZE + 17);
    let (digest, location) = (Digest::from_content(&blob), server.begin("a").await);
    assert_eq!(server.send("PATCH", &location, &[], &blob[..3]).await.status, 202);
    let mut client = tokio::net::TcpStream::connect(server.address).await.expect("connect");
    let head = format!("PATCH {location} HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n", blob.len() - 3);
    client.write_all(&[head.as_bytes(), &blob[3..PART_SIZE + 100]].concat()).await.expect("write");
    until("a part has left", async || bucket.proxy.count(&["partNumber=1"]) == 1).await;
    drop(client);
    let mut status = None;
    until("the upload is free again", async || {
        status.insert(server.send("GET", &location, &[], b"").await).status == 204
    })
    .await;
    let next = status.expect("a status").header("Range")[2..].parse::<usize>().expect("a number") + 1;
    assert!(next > PART_SIZE, "{next}");
    let range = format!("{next}-{}", blob.len() - 1);
    assert_eq!(
        server.send("PATCH", &location, &[("Content-Range", &range)], &blob[next..]).await.status,
        202
    );
    assert!(!server.has_blob("a", &digest).await);
    let done = server.send("PUT", &format!("{location}?digest={digest}"), &[], b"").await;
    assert_eq!(done.status, 201, "{}", done.message());
    assert!(server.get(&format!("a/blobs/{digest}")).await.body == blob);
    assert_eq!(bucket.proxy.count(&["PUT", "/blobs/sha256/", "partNumber"]), 2);
    assert_eq!((bucket.names("uploads").await.len(), bucket.unfinished().await), (0, 0));
}

#[tokio::test]
async fn a_digest_that_is_told_first_saves_the_copy_and_is_not_believed() {
    let (server, bucket) = on_bucket("").await;
    let blob = noise(PART_SIZE + 1);
    let digest = server.put_blob("a", &blob).await;
    assert_eq!((bucket.proxy.count(&["partNumber"]), bucket.proxy.count(&["/uploads/"])), (2, 0));
    let other = vec![7; PART_SIZE + 1];
    let lie = server.send("POST", &format!("/v2/b/blobs/uploads/?digest={digest}"), &[], &other).await;
    assert_eq!(lie.code(), "DIGEST_INVALID");
    // The parts target the key of the announced digest; the client then commits with the real digest.
    let location = server.begin("b").await;
    let mut client = tokio::net::TcpStream::connect(server.address).await.expect("connect");
    let head = format!(
        "PUT {location}?digest={digest} HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n",
        2 * PART_SIZE
    );
    client.write_all(&[head.as_bytes(), &other].concat()).await.expect("write");
    until("its part has left", async || bucket.proxy.count(&["POST", "uploads="]) == 3).await;
    drop(client);
    until("the upload is free again", async || server.send("GET", &location, &[], b"").await.status == 204)
        .await;
    let turned =
        server.send("PUT", &format!("{location}?digest={}", Digest::from_content(&other)), &[], b"").await;
    assert_eq!(turned.code(), "BLOB_UPLOAD_INVALID");
    assert!(server.get(&format!("a/blobs/{digest}")).await.body == blob);
    until("the parts are freed", async || bucket.unfinished().await == 0).await;
}

#[tokio::test]
async fn clients_are_sent_to_the_bucket_with_a_signed_address() {
    let bucket = TestBucket::new().await;
    let server = Server::open(RegistryConfig { options: Options::default(), ..at(&bucket, "") })
        .await
        .expect("a registry");
    let digest = server.put_blob("a", b"0123456789").await;
    let path = format!("/v2/a/blobs/{digest}");
    let sent = server.send("GET", &path, &[], b"").await;
    let location = sent.header("Location");
    assert!(
        sent.status == 307 && location.contains("X-Amz-Signature=") && !location.contains("geheim"),
        "{location}"
    );
    let part = support::send(bucket.proxy.address, "GET", location, &[("Range", "bytes=3-5")], b"").await;
    assert_eq!((part.status, &part.body[..]), (206, &b"345"[..]));
    assert_eq!(server.send("HEAD", &path, &[], b"").await.header("Content-Length"), "10");
    assert_eq!(server.send("GET", &path, &[("Range", "bytes=0-1,5-6")], b"").await.status, 206);
    assert_eq!(server.get(&format!("b/blobs/{digest}")).await.status, 404);
}

#[tokio::test]
async fn a_collection_removes_abandoned_uploads_and_no_others() {
    let (server, bucket) = on_bucket("attempts=1").await;
    let blob = noise(PART_SIZE + 1);
    let (given_up, living) = (server.begin("a").await, server.begin("a").await);
    for location in [&given_up, &living] {
        assert_eq!(server.send("PATCH", location, &[], &blob).await.status, 202);
    }
    // Simulate the leftovers of a crash: uploaded parts and a staged upload that was never copied.
    bucket.proxy.at(&["DELETE", "uploadId"], || Fault::Drop);
    assert_eq!(server.send("DELETE", &given_up, &[], b"").await.status, 204);
    until("the abort is lost", async || bucket.proxy.count(&["DELETE", "uploadId"]) == 1).await;
    bucket.proxy.heal();
    for name in ["f".repeat(32), "of-somebody-else".to_owned()] {
        let key = format!("{}uploads/{name}", bucket.prefix);
        bucket.direct.put(&key, "x".into(), gantry_s3::Condition::Always).await.expect("put");
    }
    let (key, runtime) = (format!("{}backup", bucket.prefix), tokio::runtime::Handle::current());
    let mut foreign = gantry_s3::Writer::new(&bucket.direct, key, std::env::temp_dir(), runtime);
    assert_eq!(
        foreign.write(&blob).await.expect("write") + foreign.write(b"x").await.expect("write"),
        PART_SIZE + 1
    );
    assert_eq!(bucket.unfinished().await, 3);
    assert_eq!(server.collect(HOUR).await.expect("collect").uploads, 2);
    assert_eq!(
        (bucket.names("uploads").await, bucket.unfinished().await),
        (vec!["of-somebody-else".to_owned()], 2)
    );
    foreign.finish().await.expect("the other upload goes on");
    let done =
        server.send("PUT", &format!("{living}?digest={}", Digest::from_content(&blob)), &[], b"").await;
    assert_eq!(done.status, 201, "{}", done.message());
}
