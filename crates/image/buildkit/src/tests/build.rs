//! Tests of complete builds, with client calls in expected and unexpected order.

use super::backend::Mock;
use super::client::{Client, solve_request, within};
use super::fake_session::{FakeSession, honest};
use crate::progress::CANCELED;
use crate::proto::gantry::buildkit::{BytesMessage, Status as WireStatus};
use crate::proto::moby::buildkit::v1::frontend::result::Result as Refs;
use crate::proto::moby::buildkit::v1::frontend::{Ref, Result as Wire, ReturnRequest, SolveRequest};
use crate::proto::moby::buildkit::v1::{Exporter, SolveRequest as SolveRequestOfControl, Vertex};
use crate::server::Server;
use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _, TryStreamExt as _};
use std::collections::BTreeMap;
use std::io;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::{CopyToBytes, SinkWriter, StreamReader};
use tokio_util::sync::PollSender;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Status};

async fn server(dockerfile: &'static [(&'static str, &'static str)]) -> Server<Mock> {
    let server = Server::new(Mock::default());
    let offered = FakeSession { directory: honest(dockerfile), secret: Some("geheim") };
    offered.open(server.sessions(), "s").await;
    server
}

/// Calls `Solve` and then `Return`, like a client-side frontend.
async fn solve_and_return(client: &Client, build: &str) -> Result<Ref, Status> {
    let mut bridge = client.bridge.clone();
    let solved = bridge.solve(within(build, SolveRequest::default())).await?.into_inner().result.unwrap();
    let Some(Refs::Ref(result)) = solved.result.clone() else { panic!("one platform gives one result") };
    let returned = ReturnRequest { result: Some(solved), error: None };
    bridge.r#return(within(build, returned)).await?;
    Ok(result)
}

#[tokio::test]
async fn calls_of_a_build_may_come_before_it() {
    let server = server(&[("Dockerfile", "FROM a\nRUN secret s\n")]).await;
    let client = Client::new(&server).await;
    let mut control = client.control.clone();
    let late = async {
        // The runtime is single-threaded, so yielding lets the other calls arrive first.
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        control.solve(solve_request("b")).await
    };
    let (steps, returned, answer) = tokio::join!(client.steps("b"), solve_and_return(&client, "b"), late);
    assert!(returned.is_ok());
    assert_eq!(answer.unwrap().into_inner().exporter_response["image.name"], "docker.io/library/a:latest");
    assert_eq!(steps.len(), 4);
    assert!(steps.iter().all(|step| step.completed.is_some() && step.error.is_empty()));
}

#[tokio::test]
async fn the_status_of_a_build_can_be_asked_just_after_its_end() {
    let server = server(&[("Dockerfile", "FROM a\n")]).await;
    let client = Client::new(&server).await;
    let mut control = client.control.clone();
    let (answer, _) = tokio::join!(control.solve(solve_request("b")), solve_and_return(&client, "b"));
    assert!(answer.is_ok());
    assert_eq!(client.steps("b").await.len(), 3);
    let refused = SolveRequestOfControl { exporters: vec![Exporter::default()], ..solve_request("c") };
    assert!(control.solve(refused).await.is_err());
    assert!(client.steps("c").await.is_empty());
}

#[tokio::test]
async fn a_build_stops_when_its_client_goes() {
    let server = server(&[("Dockerfile", "RUN sleep 1000\n")]).await;
    let (client, watcher) = (Client::new(&server).await, Client::new(&server).await);
    let build = tokio::spawn(async move {
        let mut control = client.control.clone();
        tokio::join!(control.solve(solve_request("b")), solve_and_return(&client, "b")).0.is_ok()
    });
    let is_sleeping = |step: &Vertex| step.name.contains("sleep") && step.started.is_some();
    let steps = watcher.steps_until("b", is_sleeping, || build.abort()).await;
    assert!(steps.iter().any(|step| step.name.contains("sleep") && step.error == CANCELED), "{steps:?}");
    server.space().stop().await;
}

#[tokio::test]
async fn a_fault_of_the_builder_is_only_an_error() {
    let server = server(&[("Dockerfile", "RUN panic\n")]).await;
    let client = Client::new(&server).await;
    let mut control = client.control.clone();
    let (steps, _, answer) =
        tokio::join!(client.steps("b"), solve_and_return(&client, "b"), control.solve(solve_request("b")));
    assert!(answer.unwrap_err().message().contains("the builder panicked"));
    assert!(steps.iter().all(|step| step.completed.is_some()));
}

#[tokio::test]
async fn an_error_that_the_client_returns_is_the_build_s() {
    let server = server(&[]).await;
    let client = Client::new(&server).await;
    let (mut control, mut bridge) = (client.control.clone(), client.bridge.clone());
    let error = WireStatus { code: 2, message: "no".to_owned(), details: Vec::new() };
    let returned = ReturnRequest { result: None, error: Some(error) };
    let (answer, _) = tokio::join!(control.solve(solve_request("b")), bridge.r#return(within("b", returned)));
    let status = answer.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::Unknown, "no"));
}

#[tokio::test]
async fn a_client_that_only_asks_for_capabilities_gets_an_empty_answer() {
    let server = server(&[]).await;
    let client = Client::new(&server).await;
    let (mut control, mut bridge) = (client.control.clone(), client.bridge.clone());
    let empty = Wire { result: Some(Refs::Ref(Ref::default())), metadata: BTreeMap::new() };
    let returned = ReturnRequest { result: Some(empty), error: None };
    let (answer, _) = tokio::join!(control.solve(solve_request("b")), bridge.r#return(within("b", returned)));
    assert!(answer.unwrap().into_inner().exporter_response.is_empty());
}

#[tokio::test]
async fn the_result_of_one_build_goes_into_another() {
    let server = server(&[("Dockerfile", "RUN inputs\n")]).await;
    let client = Client::new(&server).await;
    let mut control = client.control.clone();
    let first = async {
        let mut bridge = client.bridge.clone();
        let solved = bridge.solve(within("one", SolveRequest::default())).await.unwrap().into_inner().result;
        let Some(Refs::Ref(base)) = solved.clone().unwrap().result else { panic!("one result") };
        let inputs = BTreeMap::from([("x".to_owned(), base.def.unwrap())]);
        let second = SolveRequest { frontend_inputs: inputs, ..SolveRequest::default() };
        let mut other = client.control.clone();
        let _build = tokio::spawn(async move { other.solve(solve_request("two")).await.is_ok() });
        bridge.solve(within("two", second)).await.unwrap();
        bridge.r#return(within("one", ReturnRequest { result: solved, error: None })).await.unwrap();
    };
    let (answer, ()) = tokio::join!(control.solve(solve_request("one")), first);
    assert!(answer.is_ok());
}

#[tokio::test]
async fn a_session_may_come_through_the_builder_s_own_connection() {
    let server = Server::new(Mock::default());
    let client = Client::new(&server).await;
    let (sender, receiver) = mpsc::channel::<Bytes>(4);
    let mut request = Request::new(ReceiverStream::new(receiver).map(|data| BytesMessage { data }));
    *request.metadata_mut() = MetadataMap::from_headers(super::fake_session::headers("t"));
    let incoming = client.control.clone().session(request).await.unwrap().into_inner();
    let read = StreamReader::new(incoming.map_ok(|message| message.data).map_err(io::Error::other));
    let write = PollSender::new(sender).sink_map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe));
    let offered = FakeSession { secret: Some("geheim"), ..FakeSession::default() };
    let serving =
        tokio::spawn(offered.serve(tokio::io::join(read, SinkWriter::new(CopyToBytes::new(write)))));
    let session = server.sessions().wait("t").await.unwrap();
    assert_eq!(session.secret("a").await.unwrap().unwrap().reveal(), b"geheim");
    serving.abort();
    session.ended().await;
}
