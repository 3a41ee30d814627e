//! Tests of receiving directories, including from malicious clients.

use super::backend::Files;
use super::fake_session::{FakeSession, Script, entry, honest, packet, stubborn};
use crate::proto::moby::filesync::v1::packet::Type;
use crate::session::{Selection, SessionError, Sessions, Violation};
use tonic::Status;

async fn receive(directory: Script) -> Result<Files, SessionError> {
    let session = FakeSession { directory, ..FakeSession::default() }.open(&Sessions::default(), "s").await;
    let mut files = Files::default();
    session.receive(&Selection::default(), &mut files).await.map(|()| files)
}

async fn violation(
    packets: fn() -> Vec<Result<crate::proto::moby::filesync::v1::Packet, Status>>,
) -> Violation {
    match receive(stubborn(packets)).await {
        Err(SessionError::Violation { source, .. }) => source,
        other => panic!("the client sent what it must not, and this came of it: {other:?}"),
    }
}

#[tokio::test]
async fn files_come_with_their_content() {
    let files = receive(honest(&[("a", "one"), ("b", ""), ("c", "three")])).await.unwrap();
    assert_eq!(files.text("a").as_deref(), Some("one"));
    assert_eq!(files.text("b").as_deref(), Some(""));
    assert_eq!(files.text("c").as_deref(), Some("three"));
}

#[tokio::test]
async fn an_empty_directory_is_complete_at_once() {
    assert!(receive(honest(&[])).await.unwrap().0.is_empty());
}

#[tokio::test]
async fn what_does_not_belong_there_is_refused() {
    assert!(matches!(violation(|| vec![entry("../a", 0, 1)]).await, Violation::Disorder(_)));
    assert_eq!(violation(|| vec![packet(Type::Data, 0, b"x")]).await, Violation::Unasked);
    assert_eq!(violation(|| vec![packet(Type::Fin, 0, b"")]).await, Violation::Message);
    assert_eq!(violation(|| vec![packet(Type::Req, 0, b"")]).await, Violation::Message);
    // The first empty `Stat` ends the listing, so a second one is invalid.
    let two_ends = || vec![packet(Type::Stat, 0, b""), packet(Type::Stat, 0, b"")];
    assert_eq!(violation(two_ends).await, Violation::Message);
    // Content is never requested for a directory.
    let dir = || vec![entry("a", 1 << 31, 0), packet(Type::Data, 0, b"x")];
    assert_eq!(violation(dir).await, Violation::Unasked);
}

#[tokio::test]
async fn a_client_s_own_error_is_told() {
    let result = receive(stubborn(|| vec![packet(Type::Err, 0, b"open a: permission denied")])).await;
    let error = result.unwrap_err().to_string();
    assert_eq!(error, r#"failed to receive the directory "": client error: open a: permission denied"#);
}

#[tokio::test]
async fn broken_error_details_do_no_harm() {
    let refuse = || {
        let mut status = Status::not_found("no access allowed to dir");
        status.metadata_mut().insert("grpc-status-details-bin-x", "a".parse().unwrap());
        vec![Err(status)]
    };
    assert!(matches!(receive(stubborn(refuse)).await, Err(SessionError::Client { .. })));
}
