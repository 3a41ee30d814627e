//! Routes TLS connections by server name (SNI), with optional TLS passthrough.

use super::serve_http;
use super::write_timeout::WriteTimeout;
use crate::client::Client;
use crate::tcp;
use crate::tls::ACME_ALPN;
use crate::worker::Worker;
use gantry_model::proxy_protocol;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

const CLIENT_HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum ClientHello size: twice the largest TLS record.
const MAX_CLIENT_HELLO_LEN: usize = 32 << 10;

/// What a client asks for.
struct ClientHello {
    bytes: Vec<u8>,
    server_name: Option<String>,
    is_acme_challenge: bool,
}

/// Serves an incoming TLS connection. If the requested server name (SNI) is the dashboard's or matches a TCP
/// route, the connection is passed on. Otherwise it is served as HTTPS.
pub async fn serve(worker: Rc<Worker>, mut stream: TcpStream, client: Client) -> io::Result<()> {
    let hello = timeout(CLIENT_HELLO_TIMEOUT, read_client_hello(&mut stream)).await??;
    let (table, name) = (worker.shared.table(), hello.server_name.as_deref());
    let is_dashboard = name.is_some_and(|name| table.defaults.dashboard.has(name));
    if is_dashboard && !hello.is_acme_challenge {
        let mut daemon =
            timeout(CLIENT_HELLO_TIMEOUT, UnixStream::connect(&table.dashboard_socket)).await??;
        drop(table);
        daemon
            .write_all(&[proxy_protocol::encode(client.address, stream.local_addr()?), hello.bytes].concat())
            .await?;
        return tokio::io::copy_bidirectional(&mut WriteTimeout::new(stream), &mut daemon).await.map(drop);
    }
    let is_reserved = name.is_some_and(|name| table.defaults.dashboard.owns(name));
    let wanted = table.tcp(name).filter(|_| !is_reserved).cloned();
    drop(table);
    let (read, write) = stream.into_split();
    let mut whole = tokio::io::join(io::Cursor::new(hello.bytes).chain(read), WriteTimeout::new(write));
    if let Some(wanted) = wanted.as_ref().filter(|wanted| !wanted.route.ends_tls) {
        return tcp::pass(&worker, &mut whole, &wanted.service, &wanted.route.target).await;
    }
    let mut stream = timeout(CLIENT_HELLO_TIMEOUT, worker.tls.0.accept(whole)).await??;
    if let Some(wanted) = wanted {
        return tcp::pass(&worker, &mut stream, &wanted.service, &wanted.route.target).await;
    }
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    serve_http(worker, Box::new(stream), client, is_http2).await
}

async fn read_client_hello(stream: &mut TcpStream) -> io::Result<ClientHello> {
    let mut bytes = Vec::with_capacity(1024);
    let mut acceptor = rustls::server::Acceptor::default();
    loop {
        let before = bytes.len();
        if before >= MAX_CLIENT_HELLO_LEN || stream.read_buf(&mut bytes).await? == 0 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut new = &bytes[before..];
        while !new.is_empty() {
            acceptor.read_tls(&mut new)?;
        }
        match acceptor.accept() {
            Ok(Some(accepted)) => {
                let hello = accepted.client_hello();
                let server_name = hello.server_name().map(str::to_ascii_lowercase);
                let is_acme_challenge = hello.alpn().is_some_and(|mut names| names.any(|it| it == ACME_ALPN));
                return Ok(ClientHello { bytes, server_name, is_acme_challenge });
            }
            Ok(None) => {}
            Err((error, _)) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        }
    }
}
