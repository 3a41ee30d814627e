//! Reads the PROXY protocol header from the connection of a trusted load balancer.

use crate::proxy_protocol::{self, MAX_HEADER_LEN, Parsed};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// Consumes the header, if there is one, and returns the client's address from it.
pub async fn read(stream: &mut TcpStream) -> io::Result<Option<SocketAddr>> {
    let mut buffer = vec![0; MAX_HEADER_LEN];
    loop {
        let count = stream.peek(&mut buffer).await?;
        match proxy_protocol::parse(&buffer[..count]).map_err(io::Error::other)? {
            Parsed::Header { source, len } => {
                return stream.read_exact(&mut buffer[..len]).await.map(|_| source);
            }
            Parsed::Absent => return Ok(None),
            Parsed::Incomplete if count == 0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            // The socket stays readable after a peek, so it cannot signal that more data has arrived.
            Parsed::Incomplete => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
}
