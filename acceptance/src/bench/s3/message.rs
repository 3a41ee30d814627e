//! HTTP/1.1 requests and responses delimited by `Content-Length`.

use std::io::{self, BufRead, Read, Write};

/// Body bytes beyond this limit are discarded.
const MAX_BODY_BYTES: u64 = 4096;

/// A fully received HTTP message.
#[derive(Debug)]
pub struct Message {
    /// The space-separated fields of the request or status line.
    pub words: Vec<String>,
    headers: Vec<(String, String)>,
    /// Body length in bytes.
    pub length: u64,
    /// The first bytes of the body.
    pub body: Vec<u8>,
}

impl Message {
    pub fn read(link: &mut impl BufRead) -> io::Result<Message> {
        let lines = link.lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
        let lines: Vec<String> = lines.collect::<io::Result<_>>()?;
        let (first, rest) = lines.split_first().ok_or(io::ErrorKind::UnexpectedEof)?;
        let headers = rest.iter().filter_map(|line| line.split_once(": "));
        let headers = headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
        let words = first.split(' ').map(str::to_owned).collect();
        let mut message = Message { words, headers, length: 0, body: Vec::new() };
        message.length = message.header("content-length").parse().unwrap_or(0);
        let mut body = link.take(message.length);
        (&mut body).take(MAX_BODY_BYTES).read_to_end(&mut message.body)?;
        while body.limit() > 0 {
            match body.fill_buf()?.len() {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => body.consume(count),
            }
        }
        Ok(message)
    }

    /// Returns a header's value, or an empty string if it is absent.
    pub fn header(&self, name: &str) -> &str {
        self.headers.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    /// Returns the message if it is a response with `status`, or an error otherwise.
    pub fn with_status(self, status: &str) -> io::Result<Message> {
        match self.words.get(1).is_some_and(|found| found == status) {
            true => Ok(self),
            false => Err(io::Error::other(format!(
                "{}: {}",
                self.words.join(" "),
                String::from_utf8_lossy(&self.body)
            ))),
        }
    }
}

/// Writes a request line and headers.
pub fn ask(link: &mut impl Write, method: &str, path: &str, host: &str, length: usize) -> io::Result<()> {
    link.write_all(
        format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\n\r\n").as_bytes(),
    )
}
