//! A minimal daemon for trying this crate with stock Docker clients.
//!
//! Run `cargo run -p gantry-buildkit --example mock /tmp/mock.sock`, then
//! `docker -H unix:///tmp/mock.sock build .`

mod backend;
mod step;

use backend::Mock;
use gantry_buildkit::{Server, SessionHandshake};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONNECTION, UPGRADE};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use tokio::net::UnixListener;

const VERSION: &str =
    r#"{"Version":"28.5.2","ApiVersion":"1.51","MinAPIVersion":"1.24","Os":"linux","Arch":"amd64"}"#;
const INFO: &str = r#"{"Name":"mock","OSType":"linux","Architecture":"x86_64"}"#;

#[tokio::main]
async fn main() -> std::io::Result<()> {
    tracing_subscriber::fmt().with_env_filter("gantry_buildkit=debug").with_writer(std::io::stderr).init();
    let path = std::env::args().nth(1).unwrap_or_else(|| "/tmp/gantry-buildkit-mock.sock".to_owned());
    let _ = std::fs::remove_file(&path);
    let listener = UnixListener::bind(&path)?;
    let server = Server::new(Mock::default());
    println!("listening on {path}");
    loop {
        let (connection, _) = listener.accept().await?;
        let server = server.clone();
        tokio::spawn(async move {
            let service = service_fn(move |request| answer(server.clone(), request));
            let http = hyper::server::conn::http1::Builder::new();
            let served = http.serve_connection(TokioIo::new(connection), service).with_upgrades().await;
            if let Err(error) = served {
                eprintln!("connection: {error}");
            }
        });
    }
}

async fn answer(
    server: Server<Mock>,
    mut request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let path = request.uri().path().to_owned();
    eprintln!("{} {path}", request.method());
    let end = path.rsplit('/').next().unwrap_or_default();
    if end == "grpc" || end == "session" {
        let offer = SessionHandshake::read(request.headers());
        let upgraded = hyper::upgrade::on(&mut request);
        let is_session = end == "session";
        tokio::spawn(async move {
            let Ok(connection) = upgraded.await.map(TokioIo::new) else { return };
            if is_session {
                let served = server.sessions().serve(connection, offer).await;
                eprintln!("session ended: {served:?}");
            } else {
                server.serve(connection).await;
            }
        });
        let head = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS);
        return Ok(head.header(CONNECTION, "Upgrade").header(UPGRADE, "h2c").body(Full::default()).unwrap());
    }
    let (status, body) = match end {
        "_ping" => (200, "OK"),
        "version" => (200, VERSION),
        "info" => (200, INFO),
        _ => (404, r#"{"message":"the mock has no such page"}"#),
    };
    let response = Response::builder()
        .status(status)
        .header("Api-Version", "1.51")
        .header("Ostype", "linux")
        .header("Builder-Version", "2")
        .header("Content-Type", "application/json")
        .body(Full::from(body));
    Ok(response.unwrap())
}
