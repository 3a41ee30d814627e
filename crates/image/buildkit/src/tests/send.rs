//! Tests of sending build outputs to a client.

use crate::session::{Session, SessionError, SessionHandshake, Sessions};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::io;
use tokio::sync::mpsc;

/// Opens a raw HTTP/2 session that reports each call's body size, or `None` if the call was aborted.
async fn open(sessions: &Sessions) -> (Session, mpsc::UnboundedReceiver<Option<usize>>) {
    let (sender, calls) = mpsc::unbounded_channel();
    let (client, daemon) = tokio::io::duplex(1024);
    let service = service_fn(move |request: Request<Incoming>| {
        let sender = sender.clone();
        async move {
            let body = request.into_body().collect().await;
            let _ = sender.send(body.ok().map(|body| body.to_bytes().len()));
            Response::builder().header("grpc-status", "0").body(String::new())
        }
    });
    let http = Builder::new(TokioExecutor::new());
    tokio::spawn(http.serve_connection(TokioIo::new(client), service));
    let (serving, offer) = (sessions.clone(), SessionHandshake::read(&super::fake_session::headers("s")));
    tokio::spawn(async move { serving.serve(daemon, offer).await });
    (sessions.wait("s").await.unwrap(), calls)
}

#[tokio::test]
async fn a_file_that_breaks_off_is_not_taken_for_whole() {
    let (session, mut calls) = open(&Sessions::default()).await;
    let part = || Ok(Bytes::from_static(b"part"));
    session.send_file(0, stream::iter([part(), part()])).await.unwrap();
    // Each 4-byte payload has a 5-byte gRPC prefix and a 2-byte field header.
    assert_eq!(calls.recv().await, Some(Some(22)));
    let breaks = stream::once(async {
        // The runtime is single-threaded, so yielding lets the first chunk arrive.
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        Err(io::Error::other("disk"))
    });
    let broken = session.send_file(0, stream::iter([part()]).chain(breaks)).await;
    assert!(matches!(broken, Err(SessionError::Local { .. })));
    assert_eq!(calls.recv().await, Some(None));
}

#[tokio::test]
async fn a_session_ends_with_its_connection() {
    let sessions = Sessions::default();
    let (client, daemon) = tokio::io::duplex(1024);
    let offer = SessionHandshake::read(&super::fake_session::headers("s"));
    let serving = tokio::spawn({
        let sessions = sessions.clone();
        async move { sessions.serve(daemon, offer).await }
    });
    let session = sessions.wait("s").await.unwrap();
    drop(client);
    session.ended().await;
    assert!(serving.await.unwrap().is_ok());
    assert!(session.secret("a").await.is_err());
}
