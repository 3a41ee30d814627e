//! One connection to the game: a request, or a player.

use super::websocket;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;

/// The longest request.
const MAX_REQUEST_BYTES: usize = 8192;

/// A connection with all that the server knows of it. One that does not read its answers is closed, so no output waits here.
pub struct Client {
    pub stream: TcpStream,
    /// How many messages it has sent; `None` before it is a WebSocket.
    pub moves: Option<u64>,
    /// The beginning of a request or a message.
    pub input: Vec<u8>,
}

/// What follows from the input of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Stay,
    Leave,
    /// It was Gantry, which asks for the hand-over.
    HandOver,
}

impl Client {
    /// Reads what has come, and answers it.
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
