//! Routes TLS connections by server name (SNI), with optional TLS passthrough.

use super::serve_http;
use super::write_timeout::WriteTimeout;
use crate::client::Client;
use crate::tcp;
use crate::worker::Worker;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

const CLIENT_HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum ClientHello size: twice the largest TLS record.
const MAX_CLIENT_HELLO_LEN: usize = 32 << 10;

/// Serves an incoming TLS connection. If the requested server name (SNI) matches a TCP route, the connection
/// is passed to that route. If no TCP route matches, the connection is served as HTTPS.
pub async fn serve(worker: Rc<Worker>, mut stream: TcpStream, client: Client) -> io::Result<()> {
    let (greeting, name) = timeout(CLIENT_HELLO_TIMEOUT, read_client_hello(&mut stream)).await??;
    let table = worker.shared.table();
    let wanted = table.tcp(name.as_deref()).cloned();
    drop(table);
    let (read, write) = stream.into_split();
    let mut whole = tokio::io::join(io::Cursor::new(greeting).chain(read), WriteTimeout::new(write));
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

/// Reads a complete ClientHello and returns its bytes and server name.
async fn read_client_hello(stream: &mut TcpStream) -> io::Result<(Vec<u8>, Option<String>)> {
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
                let name = accepted.client_hello().server_name().map(str::to_ascii_lowercase);
                return Ok((bytes, name));
            }
            Ok(None) => {}
            Err((error, _)) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        }
    }
}
