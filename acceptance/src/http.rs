//! Raw HTTP requests to a daemon's socket, including ones that the Docker CLI would never send.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// A parsed HTTP response.
#[derive(Debug, Clone)]
pub struct Response {
    /// Status code.
    pub status: u16,
    /// The status line and the headers.
    pub head: String,
    /// The body, with chunked encoding removed.
    pub body: String,
}

impl Response {
    /// Parses the body as JSON. Returns null if it is invalid.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}

/// Sends one request with a JSON body and reads the whole response.
pub fn request(socket: &Path, method: &str, path: &str, body: &str) -> Response {
    request_with(socket, "", method, path, body)
}

/// Like [`request`], with extra headers. Each header must end with CRLF.
pub fn request_with(socket: &Path, headers: &str, method: &str, path: &str, body: &str) -> Response {
    let mut stream =
        UnixStream::connect(socket).unwrap_or_else(|e| panic!("connect to {}: {e}", socket.display()));
    stream
        .set_read_timeout(Some(Duration::from_secs(30)))
        .unwrap_or_else(|e| panic!("set a time limit: {e}"));
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n{headers}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    // The server may reject an oversized body and close the connection without reading all of it.
    let _early = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body.as_bytes()));
    let mut bytes = Vec::new();
    match stream.read_to_end(&mut bytes) {
        Err(error) if bytes.is_empty() => {
            Response { status: 0, head: String::new(), body: format!("no answer: {error}") }
        }
        _ => parse(&bytes),
    }
}

/// Sends a request to a daemon that may be killed at any time. Returns `None` if the response is incomplete.
pub fn try_request(socket: &Path, method: &str, path: &str, kind: &str, body: &[u8]) -> Option<Response> {
    let mut stream = UnixStream::connect(socket).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(60))).ok()?;
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: docker\r\nConnection: close\r\nContent-Type: {kind}\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let _early = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body));
    let mut bytes = Vec::new();
    // If the connection breaks, the bytes received so far are an incomplete response.
    let _broken = stream.read_to_end(&mut bytes);
    is_whole(&bytes).then(|| parse(&bytes))
}

fn is_whole(bytes: &[u8]) -> bool {
    let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") else { return false };
    let head = String::from_utf8_lossy(&bytes[..end]).to_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length:")?.trim().parse().ok());
    let body = &bytes[end + 4..];
    match length {
        Some(length) => body.len() >= length,
        None if head.contains("transfer-encoding: chunked") => body.ends_with(b"0\r\n\r\n"),
        None => true,
    }
}

fn parse(bytes: &[u8]) -> Response {
    let text = String::from_utf8_lossy(bytes);
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
    let status = head.split(' ').nth(1).and_then(|s| s.parse().ok()).unwrap_or(0);
    let chunked = head.to_ascii_lowercase().contains("transfer-encoding: chunked");
    Response {
        status,
        head: head.to_owned(),
        body: if chunked { join_chunks(body) } else { body.to_owned() },
    }
}

fn join_chunks(mut rest: &str) -> String {
    let mut out = String::new();
    while let Some((size, after)) = rest.split_once("\r\n") {
        let Ok(size) = usize::from_str_radix(size.trim(), 16) else { break };
        if size == 0 || after.len() < size || !after.is_char_boundary(size) {
            break;
        }
        out.push_str(&after[..size]);
        rest = after[size..].trim_start_matches("\r\n");
    }
    out
}
