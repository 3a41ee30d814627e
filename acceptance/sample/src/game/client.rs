//! A game connection: either a plain HTTP request or a player's WebSocket.

use super::websocket;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;

const MAX_REQUEST_BYTES: usize = 8192;

/// Per-connection state. There is no output buffer, because clients that stop reading are disconnected.
pub struct Client {
    pub stream: TcpStream,
    /// Number of messages received, or `None` before the WebSocket upgrade.
    pub moves: Option<u64>,
    /// A partially received request or message.
    pub input: Vec<u8>,
}

/// The server's next step after processing a client's input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Stay,
    Leave,
    /// Gantry requested a handover.
    HandOver,
}

impl Client {
    /// Reads the available input and responds to it.
    pub fn handle_input(&mut self, counter: &mut u64, version: &str) -> io::Result<Action> {
        let mut buffer = [0; 2048];
        match self.stream.read(&mut buffer) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Action::Stay),
            Ok(count @ 1..) if self.input.len() < MAX_REQUEST_BYTES => self.input.extend(&buffer[..count]),
            _ => return Ok(Action::Leave),
        }
        let Some(moves) = &mut self.moves else { return self.request(counter, version) };
        while let Some(opcode) = websocket::take_frame(&mut self.input)? {
            match opcode {
                websocket::CLOSE => return Ok(Action::Leave),
                websocket::TEXT => {
                    (*counter, *moves) = (*counter + 1, *moves + 1);
                    let answer = format!("counter={counter} moves={moves} version={version}");
                    self.stream.write_all(&websocket::text(&answer))?;
                }
                _ => {}
            }
        }
        Ok(Action::Stay)
    }

    fn request(&mut self, counter: &mut u64, version: &str) -> io::Result<Action> {
        let Some(end) = self.input.windows(4).position(|four| four == b"\r\n\r\n") else {
            return Ok(Action::Stay);
        };
        let head = String::from_utf8_lossy(&self.input[..end]).into_owned();
        let header = |name: &str| {
            let mut headers = head.lines().filter_map(|line| line.split_once(':'));
            headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
        };
        if self.input.len() - end - 4 < header("content-length").and_then(|n| n.parse().ok()).unwrap_or(0) {
            return Ok(Action::Stay);
        }
        self.input.clear();
        if let Some(key) = header("sec-websocket-key") {
            self.moves = Some(0);
            return self
                .stream
                .write_all(websocket::handshake_response(key).as_bytes())
                .map(|()| Action::Stay);
        }
        let is_local = self.stream.peer_addr()?.ip().to_canonical().is_loopback();
        let (wish, body) = if head.starts_with("POST /handover ") && is_local {
            (Action::HandOver, String::new())
        } else {
            *counter += 1;
            (Action::Leave, format!("counter={counter} version={version}\n"))
        };
        let answer =
            format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
        self.stream.write_all(answer.as_bytes()).map(|()| wish)
    }
}
