//! Requests from outside the cluster. Each uses a new connection and has a timeout.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs, UdpSocket};
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Sends a GET request. Returns the body or an error message.
pub fn get(url: &str) -> Result<String, String> {
    let rest = url.strip_prefix("http://").ok_or_else(|| format!("{url:?} does not begin with http://"))?;
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    get_at(host, host, path)
}

/// Sends a GET request to `address` with `host` in the `Host` header.
pub fn get_at(address: &str, host: &str, path: &str) -> Result<String, String> {
    get_within(REQUEST_TIMEOUT, address, host, path)
}

/// Like [`get_at`], with a custom timeout.
pub fn get_within(timeout: Duration, address: &str, host: &str, path: &str) -> Result<String, String> {
    send(timeout, address, host, &format!("GET /{path} HTTP/1.1\r\n"), "")
}

/// Like [`get_at`] for the root path, with an additional header line.
pub fn get_with_header(address: &str, host: &str, header: &str) -> Result<String, String> {
    send(REQUEST_TIMEOUT, address, host, &format!("GET / HTTP/1.1\r\n{header}\r\n"), "")
}

/// Sends a POST request to `address` with `host` in the `Host` header.
pub fn post_at(address: &str, host: &str, path: &str, body: &str) -> Result<String, String> {
    let length = body.len();
    let line = format!("POST /{path} HTTP/1.1\r\nContent-Length: {length}\r\n");
    send(Duration::from_secs(30), address, host, &line, body)
}

/// Sends a request. `lines` holds the request line and any extra headers.
fn send(timeout: Duration, address: &str, host: &str, lines: &str, body: &str) -> Result<String, String> {
    let fail = |e: std::io::Error| format!("{host}: {e}");
    let target =
        address.to_socket_addrs().map_err(fail)?.next().ok_or_else(|| format!("{host}: no address"))?;
    let mut stream = TcpStream::connect_timeout(&target, REQUEST_TIMEOUT).map_err(fail)?;
    stream.set_read_timeout(Some(timeout)).map_err(fail)?;
    let request = format!("{lines}Host: {host}\r\nConnection: close\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).map_err(fail)?;
    let mut text = String::new();
    stream.read_to_string(&mut text).map_err(fail)?;
    let (head, body) =
        text.split_once("\r\n\r\n").ok_or_else(|| format!("{host}: no HTTP answer: {text:?}"))?;
    let is_chunked = head.to_ascii_lowercase().contains("transfer-encoding: chunked");
    let body = if is_chunked { unchunked(body) } else { body.to_owned() };
    if head.contains(" 200 ") {
        Ok(body)
    } else {
        Err(format!("{}: {}", head.lines().next().unwrap_or_default(), body.trim()))
    }
}

/// Decodes a chunked body, stopping at the first incomplete chunk.
fn unchunked(mut rest: &str) -> String {
    let mut body = String::new();
    while let Some((size, more)) = rest.split_once("\r\n") {
        let piece = usize::from_str_radix(size, 16).ok().filter(|size| *size > 0);
        let Some((piece, more)) = piece.and_then(|size| more.split_at_checked(size)) else { break };
        body.push_str(piece);
        rest = more.trim_start_matches("\r\n");
    }
    body
}

/// Sends a datagram and returns the reply. Replies from other addresses are ignored.
pub fn udp(address: &str, text: &str) -> Result<String, String> {
    let fail = |e: std::io::Error| format!("{address}: {e}");
    let socket = UdpSocket::bind("0.0.0.0:0").map_err(fail)?;
    socket.set_read_timeout(Some(REQUEST_TIMEOUT)).map_err(fail)?;
    socket.connect(address).map_err(fail)?;
    socket.send(text.as_bytes()).map_err(fail)?;
    let mut buffer = [0u8; 2048];
    let length = socket.recv(&mut buffer).map_err(fail)?;
    Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
}
