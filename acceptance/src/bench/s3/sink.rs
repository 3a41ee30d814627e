//! A minimal fake S3 server for pushes. It stores only the size of large objects.

use super::message::Message;
use std::collections::HashMap;
use std::io::{self, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

#[derive(Default)]
struct Bucket {
    /// The size and first bytes of each object.
    objects: HashMap<String, (u64, Vec<u8>)>,
    /// Part sizes by object key. Each key has at most one multipart upload.
    parts: HashMap<String, HashMap<String, u64>>,
}

/// Serves on loopback until the process exits.
pub fn start() -> io::Result<SocketAddr> {
    let (listener, bucket) = (TcpListener::bind("127.0.0.1:0")?, Arc::new(Mutex::default()));
    let address = listener.local_addr();
    std::thread::spawn(move || {
        for connection in listener.incoming().flatten() {
            let bucket = Arc::clone(&bucket);
            std::thread::spawn(move || serve(connection, &bucket));
        }
    });
    address
}

fn serve(connection: TcpStream, bucket: &Mutex<Bucket>) -> io::Result<()> {
    let mut link = BufReader::with_capacity(256 << 10, connection);
    loop {
        let request = Message::read(&mut link)?;
        let found = bucket.lock().expect("a lock").answer(request);
        let status = if found.is_some() { "200 OK" } else { "404 Not Found" };
        let (length, body) = found.unwrap_or_default();
        let about = "ETag: \"0\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT";
        let head = format!("HTTP/1.1 {status}\r\n{about}\r\nContent-Length: {length}\r\n\r\n");
        link.get_mut().write_all(&[head.as_bytes(), &body].concat())?;
    }
}

impl Bucket {
    /// Returns the response length and body, or `None` if a parameter or object is missing.
    fn answer(&mut self, request: Message) -> Option<(u64, Vec<u8>)> {
        let (key, query) = request.words.get(1)?.split_once('?')?;
        let parameter =
            |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        let text = |text: &str| Some((text.len() as u64, text.into()));
        let source = self.objects.get(request.header("x-amz-copy-source")).cloned();
        match (request.words[0].as_str(), parameter("uploadId"), parameter("partNumber")) {
            ("GET", ..) => return self.objects.get(key).cloned(),
            ("HEAD", ..) => return Some((self.objects.get(key)?.0, Vec::new())),
            ("POST", None, _) => {
                return text(
                    "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>",
                );
            }
            ("POST", ..) => drop(
                self.objects.insert(key.to_owned(), (self.parts.remove(key)?.values().sum(), Vec::new())),
            ),
            ("PUT", _, Some(number)) => {
                let range =
                    request.header("x-amz-copy-source-range").trim_start_matches("bytes=").split_once('-');
                let copied = range.and_then(|(first, last)| {
                    Some(last.parse::<u64>().ok()? + 1 - first.parse::<u64>().ok()?)
                });
                self.parts
                    .entry(key.to_owned())
                    .or_default()
                    .insert(number.to_owned(), copied.unwrap_or(request.length));
            }
            ("PUT", ..) => {
                drop(self.objects.insert(key.to_owned(), source.unwrap_or((request.length, request.body))))
            }
            _ => drop(self.objects.remove(key)),
        }
        text("<CopyPartResult><ETag>0</ETag></CopyPartResult>")
    }
}
