//! A minimal blocking D-Bus client: connect, authenticate, call methods and wait for signals.
//!
//! A full client library would be larger than the runtime itself. The wire format follows the D-Bus
//! Specification 0.43, "Message Protocol" and "Authentication Protocol". All reads and writes have a timeout.

mod message;
mod value;

use std::{
    collections::VecDeque,
    io::{self, Read, Write},
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixStream},
    },
    time::Duration,
};

pub use message::{Kind, Message};
pub use value::Value;

/// A D-Bus connection or method call error.
#[derive(Debug, thiserror::Error)]
pub enum DbusError {
    /// The bus address is malformed or uses an unsupported transport.
    #[error("invalid D-Bus address {0:?}: expected unix:path=… or unix:abstract=…")]
    Address(String),
    /// The bus cannot be reached, or closed the connection.
    #[error("failed to communicate with the bus at {address}")]
    Io {
        /// The bus address.
        address: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The bus rejected authentication.
    #[error("the bus at {address} rejected authentication: {answer:?}")]
    Refused {
        /// The bus address.
        address: String,
        /// The response to the `AUTH` command.
        answer: String,
    },
    /// The received bytes are not a valid message.
    #[error("the bus at {address} sent an invalid message: {problem}")]
    Garbled {
        /// The bus address.
        address: String,
        /// The reason why the message is invalid.
        problem: &'static str,
    },
    /// The service returned an error.
    #[error("{member}: {text}")]
    Remote {
        /// The called method.
        member: String,
        /// Name of the error, such as `org.freedesktop.systemd1.UnitExists`.
        name: String,
        /// The service's error message.
        text: String,
    },
}

/// Maximum accepted message size in bytes. The specification allows 128 MiB, but the replies used here are a
/// few KiB.
const MAX_MESSAGE_LEN: usize = 4 << 20;

/// Timeout for a reply, matching systemd's own job timeout.
const REPLY_TIMEOUT: Duration = Duration::from_secs(90);

/// A connection to a bus, or directly to a service.
#[derive(Debug)]
pub struct Connection {
    address: String,
    stream: UnixStream,
    serial: u32,
    /// Messages queued while the caller was waiting for a different message.
    waiting: VecDeque<Message>,
}

impl Connection {
    /// Connects to the first working address in a semicolon-separated list and authenticates as the effective
    /// user.
    ///
    /// # Errors
    ///
    /// Returns the last error if every address is invalid, is unreachable or rejects authentication.
    pub fn open(addresses: &str) -> Result<Connection, DbusError> {
        Self::open_with_timeout(addresses, REPLY_TIMEOUT)
    }

    /// Like [`Connection::open`], with a custom timeout for each read and write.
    ///
    /// # Errors
    ///
    /// Fails like [`Connection::open`].
    pub fn open_with_timeout(addresses: &str, timeout: Duration) -> Result<Connection, DbusError> {
        let mut failure = DbusError::Address(addresses.to_owned());
        for address in addresses.split(';').filter(|address| !address.is_empty()) {
            match Connection::open_one(address, timeout) {
                Ok(connection) => return Ok(connection),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    fn open_one(address: &str, timeout: Duration) -> Result<Connection, DbusError> {
        let place = parse_address(address).ok_or_else(|| DbusError::Address(address.to_owned()))?;
        let fail = |source| DbusError::Io { address: address.to_owned(), source };
        let stream = place.and_then(|place| UnixStream::connect_addr(&place)).map_err(fail)?;
        stream.set_read_timeout(Some(timeout)).map_err(fail)?;
        stream.set_write_timeout(Some(timeout)).map_err(fail)?;
        let mut connection =
            Connection { address: address.to_owned(), stream, serial: 0, waiting: VecDeque::new() };
        connection.authenticate()?;
        Ok(connection)
    }

    fn authenticate(&mut self) -> Result<(), DbusError> {
        // The exchange starts with a NUL byte. The EXTERNAL mechanism takes the decimal UID, hex-encoded.
        let uid = rustix::process::geteuid().as_raw().to_string();
        let hex: String = uid.bytes().map(|byte| format!("{byte:02x}")).collect();
        self.write(format!("\0AUTH EXTERNAL {hex}\r\n").as_bytes())?;
        let mut answer = Vec::new();
        let mut byte = [0_u8];
        while !answer.ends_with(b"\r\n") && answer.len() < 512 {
            self.read(&mut byte)?;
            answer.push(byte[0]);
        }
        if !answer.starts_with(b"OK ") {
            let answer = String::from_utf8_lossy(&answer).trim().to_owned();
            return Err(DbusError::Refused { address: self.address.clone(), answer });
        }
        self.write(b"BEGIN\r\n")
    }

    /// Registers with the bus and returns the assigned unique name. This must be the first call on a bus
    /// connection.
    ///
    /// # Errors
    ///
    /// Fails like [`Connection::call`], for example if the connection is already registered.
    pub fn hello(&mut self) -> Result<String, DbusError> {
        let answer = self.call(&Message::bus_call("Hello"))?;
        Ok(answer.first().and_then(Value::as_str).unwrap_or_default().to_owned())
    }

    /// Calls a method and returns the body of the reply.
    ///
    /// # Errors
    ///
    /// Returns [`DbusError::Remote`] for an error reply. Also fails if the connection breaks or times out, or
    /// a message is malformed.
    pub fn call(&mut self, call: &Message) -> Result<Vec<Value>, DbusError> {
        let serial = self.send(call)?;
        loop {
            let message = self.receive()?;
            match message.kind {
                Kind::Return if message.reply_serial == serial => return Ok(message.body),
                Kind::Error if message.reply_serial == serial => {
                    let text = message.body.first().and_then(Value::as_str).unwrap_or(&message.error);
                    return Err(DbusError::Remote {
                        member: call.member.clone(),
                        text: text.to_owned(),
                        name: message.error.clone(),
                    });
                }
                _ => self.waiting.push_back(message),
            }
        }
    }

    /// Waits for the next incoming message, such as a signal. Replies that [`Connection::call`] has already
    /// handled are not returned.
    ///
    /// # Errors
    ///
    /// Fails if the connection breaks or times out, or the message is malformed.
    pub fn next_message(&mut self) -> Result<Message, DbusError> {
        match self.waiting.pop_front() {
            Some(message) => Ok(message),
            None => self.receive(),
        }
    }

    /// Sends a message and returns its serial number.
    ///
    /// # Errors
    ///
    /// Fails if the connection is closed or the write times out.
    pub fn send(&mut self, message: &Message) -> Result<u32, DbusError> {
        self.serial += 1;
        let bytes = message.encode(self.serial);
        self.write(&bytes)?;
        Ok(self.serial)
    }

    fn receive(&mut self) -> Result<Message, DbusError> {
        let mut head = [0_u8; 16];
        self.read(&mut head)?;
        let garbled = |problem| DbusError::Garbled { address: self.address.clone(), problem };
        let length = message::length(&head).ok_or_else(|| garbled("malformed header"))?;
        if length > MAX_MESSAGE_LEN {
            return Err(garbled("size limit exceeded"));
        }
        let mut bytes = head.to_vec();
        bytes.resize(length, 0);
        self.read(&mut bytes[16..])?;
        Message::decode(&bytes)
            .ok_or_else(|| DbusError::Garbled { address: self.address.clone(), problem: "malformed fields" })
    }

    fn read(&mut self, bytes: &mut [u8]) -> Result<(), DbusError> {
        let result = self.stream.read_exact(bytes);
        result.map_err(|source| DbusError::Io { address: self.address.clone(), source })
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), DbusError> {
        let result = self.stream.write_all(bytes);
        result.map_err(|source| DbusError::Io { address: self.address.clone(), source })
    }
}

/// Parses `unix:path=/x` or `unix:abstract=x`, decoding `%XX` escapes and ignoring other keys.
fn parse_address(address: &str) -> Option<io::Result<SocketAddr>> {
    let keys = address.strip_prefix("unix:")?;
    keys.split(',').find_map(|pair| match pair.split_once('=')? {
        ("path", path) => Some(SocketAddr::from_pathname(unescape(path)?)),
        ("abstract", name) => Some(SocketAddr::from_abstract_name(unescape(name)?)),
        _ => None,
    })
}

fn unescape(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        bytes.push(u8::from_str_radix(part.get(..2)?, 16).ok()?);
        bytes.extend(part.as_bytes().get(2..)?);
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_unix_sockets_with_escapes() {
        let path = |text: &str| parse_address(text).unwrap().unwrap().as_pathname().unwrap().to_owned();
        assert_eq!(path("unix:path=/run/a%20b,guid=1"), std::path::Path::new("/run/a b"));
        assert!(parse_address("unix:abstract=x").unwrap().unwrap().as_abstract_name().is_some());
        assert!(parse_address("tcp:host=x").is_none() && parse_address("unix:guid=1").is_none());
        assert_eq!(unescape("%zz"), None);
    }
}
