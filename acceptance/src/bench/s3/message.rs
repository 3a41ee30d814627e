//! A message is a request or an answer of HTTP/1.1 whose head says its length.

use std::io::{self, BufRead, Read, Write};

/// Longer bodies are thrown away.
const MAX_BODY_BYTES: u64 = 4096;

/// A message that was read to its end.
#[derive(Debug)]
pub struct Message {
    /// The words of its first line.
    pub words: Vec<String>,
    headers: Vec<(String, String)>,
    /// The length of its body.
    pub length: u64,
    /// The beginning of its body.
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

    /// The value of a header; empty if there is none.
    pub fn header(&self, name: &str) -> &str {
        self.headers.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    /// Fails unless it is an answer with this status.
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

/// Writes the head of a request.
pub fn ask(link: &mut impl Write, method: &str, path: &str, host: &str, length: usize) -> io::Result<()> {
    link.write_all(
        format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\n\r\n").as_bytes(),
    )
}
